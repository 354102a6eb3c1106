//! Finds the listener and the realm of a client command.
//!
//! Without a listener's URL, the admin endpoint says where the node listens. If that does not answer, the
//! configuration does: clients are served while the control plane is away.

use super::failure::{Failure, Result, Status};
use crate::address::{Address, Protocol};
use crate::commands::{Admin, DEFAULT_REALM};
use crate::contexts::Login;
use base::text;
use codec::topics::Space;
use http_client::Tls;
use model::config::{ClientCertificates, Listener, Transport, UnixSocket};
use model::tls::{certificates, private_key};
use procedures::Procedure;
use procedures::table::{ListRealms, ShowStatus};
use serde_json::Value;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

pub struct Route {
    pub address: Address,
    pub tls: Option<Tls>,
    /// `None`: nobody has named one, and the node does not say which it has.
    pub realm: Option<String>,
    /// How the realm maps MQTT topics to URIs, as far as that is known.
    pub space: Space,
    pub login: Login,
    /// For MQTT; empty: the node assigns one.
    pub client_id: String,
    /// The time for connecting and logging in.
    pub patience: Duration,
}

impl Route {
    pub fn find(admin: &Admin, realm: Option<String>, login: Login, prefers_mqtt: bool) -> Result<Self> {
        let realms = realms(admin);
        let realm = realm.or_else(|| admin.context.realm.clone()).or_else(|| match &realms[..] {
            [] => None,
            [(only, _)] => Some(only.clone()),
            _ => Some(DEFAULT_REALM.to_owned()),
        });
        let space = realms.into_iter().find(|(name, _)| Some(name) == realm.as_ref()).map(|(_, space)| space);
        // MQTT would take an unknown realm for a part of the user's name, and has fewer ways to log in.
        let prefers_mqtt = prefers_mqtt
            && space.as_ref().is_some_and(|space| !space.is_off)
            && login.key.is_none()
            && login.method.is_none();
        let (address, own) = match &admin.context.client_url {
            Some(address) => (address.clone(), None),
            None => choose(admin, realm.as_deref(), &login, prefers_mqtt)?,
        };
        if login.cert.is_some() && !address.is_tls {
            return Err(Status::Usage.because(format_args!("a certificate needs TLS, which {address} lacks")));
        }
        let trusted = || own.map_or_else(|| admin.context.authorities().map_err(Failure::local), Ok);
        let tls = address.is_tls.then(|| with_certificate(trusted()?, &login)).transpose()?;
        Ok(Self {
            address,
            tls,
            realm,
            space: space.unwrap_or_default(),
            login,
            client_id: String::new(),
            patience: OPEN_MAX,
        })
    }
}

fn realms(admin: &Admin) -> Vec<(String, Space)> {
    let Ok(list) = admin.send_within(ListRealms::default().request(), ANSWER_MAX) else {
        let configured = admin.config.realms.iter().filter(|_| admin.is_local());
        return configured.map(|realm| (realm.name.clone(), realm.rules.mqtt().clone())).collect();
    };
    let realm = |realm: &Value| {
        let mut space = Space::default();
        space.is_off = realm["mqtt"] == false;
        space.set_prefix(realm["mqtt_prefix"].as_str().unwrap_or_default()).ok()?;
        for rule in realm["mqtt_payloads"].as_array().into_iter().flatten() {
            space.add_payload(rule.as_str()?.parse().ok()?).ok()?;
        }
        Some((realm["name"].as_str()?.to_owned(), space))
    };
    list["realms"].as_array().into_iter().flatten().filter_map(realm).collect()
}

/// The best listener, and TLS that trusts its certificate if that can be read here.
fn choose(
    admin: &Admin,
    realm: Option<&str>,
    login: &Login,
    prefers_mqtt: bool,
) -> Result<(Address, Option<Tls>)> {
    let remote = admin.context.url.as_ref().filter(|_| !admin.is_local());
    let protocol = |listener: &Listener| match listener.transport {
        _ if listener.echo || listener.proxy_protocol => None,
        Transport::Mqtt | Transport::Auto
            if prefers_mqtt
                && listener.mqtt
                && ["", realm.unwrap_or_default()].contains(&&*listener.mqtt_realm) =>
        {
            Some(Protocol::Mqtt)
        }
        Transport::WebSocket | Transport::Auto => Some(Protocol::WebSocket),
        Transport::RawSocket => Some(Protocol::RawSocket),
        Transport::Mqtt | Transport::Http => None,
    };
    let unfit = |listener: &Listener| match login.cert {
        Some(_) => listener.tls_clients == ClientCertificates::Off,
        None => listener.tls_clients == ClientCertificates::Required,
    };
    let listeners = listeners(admin)?;
    let usable = listeners.iter().filter_map(|listener| Some((listener, protocol(listener)?)));
    let usable = usable.filter(|(listener, _)| remote.is_none() || listener.socket.is_none());
    let (listener, protocol) = usable
        .min_by_key(|(listener, protocol)| {
            (unfit(listener), *protocol != Protocol::Mqtt, listener.socket.is_some())
        })
        .ok_or_else(|| {
            let has_wamp =
                listeners.iter().any(|it| !matches!(it.transport, Transport::Mqtt | Transport::Http));
            Status::NoConnection.because(match has_wamp {
                true => "the node has no listener to use; name one with --url",
                false => "the node has no WAMP listener; add one, or for MQTT give an mqtt:// URL with --url",
            })
        })?;
    let ip = match listener.address {
        SocketAddr::V4(any) if any.ip().is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        SocketAddr::V6(any) if any.ip().is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        address => address.ip(),
    };
    let address = Address {
        protocol,
        // Credentials must not go unencrypted to a node that was named with https.
        is_tls: remote.map_or(!listener.tls_certificate.is_empty(), |url| url.is_tls),
        host: remote.map_or_else(|| ip.to_string(), |url| url.host.clone()),
        port: listener.address.port(),
        path: listener.path.clone(),
        socket: listener.socket.as_ref().map(|socket| socket.path.to_string_lossy().into()),
    };
    let fingerprint = |path: &Path| Some(blake3::hash(&certificates(&read_pem(path).ok()?).ok()?[0]));
    let own: Vec<_> = listener.tls_certificate.iter().filter_map(|path| fingerprint(path)).collect();
    Ok((address, (!own.is_empty()).then(|| Tls::pinned(own))))
}

/// The node tells only transports and addresses. The rest is as configured here, or else the default.
fn listeners(admin: &Admin) -> Result<Vec<Listener>> {
    let mut configured = if admin.is_local() { admin.config.listeners.clone() } else { Vec::new() };
    let status = match admin.send_within(ShowStatus {}.request(), ANSWER_MAX) {
        Ok(status) if !status["data_plane"].is_null() => status,
        Err(error) if !admin.is_local() => return Err(Status::NoConnection.because(error)),
        _ => {
            // Another broker may have the address of an optional one.
            configured.retain(|listener| !listener.optional);
            return Ok(configured);
        }
    };
    let listener = |row: &Value| {
        let (transport, text) = (Transport::from_name(row["transport"].as_str()?)?, row["address"].as_str()?);
        let mut bound = Listener::of(transport);
        match text.strip_prefix("unix:") {
            Some(path) => bound.socket = Some(UnixSocket { path: path.into(), mode: 0 }),
            None => bound.address = text.parse().ok()?,
        }
        let is_it = |it: &Listener| match (&it.socket, &bound.socket) {
            (None, None) => {
                it.address.ip() == bound.address.ip()
                    && [0, bound.address.port()].contains(&it.address.port())
            }
            (one, other) => one.is_some() && other.is_some(),
        };
        Some(match configured.iter().position(|it| it.transport == transport && is_it(it)) {
            Some(at) => Listener { address: bound.address, ..configured.remove(at) },
            None => bound,
        })
    };
    Ok(status["data_plane"]["listeners"].as_array().into_iter().flatten().filter_map(listener).collect())
}

fn with_certificate(tls: Tls, login: &Login) -> Result<Tls> {
    let Some(cert) = &login.cert else { return Ok(tls) };
    let key = login.cert_key.as_ref().unwrap_or(cert);
    let chain = certificates(&read_pem(cert)?).map_err(|error| in_file(cert, error))?;
    let secret = private_key(&read_pem(key)?).map_err(|error| in_file(key, error))?;
    tls.showing(chain, secret).map_err(|error| in_file(key, error))
}

fn read_pem(path: &Path) -> Result<Vec<u8>> {
    let bytes = local::tls::read_file(path).map_err(|error| in_file(path, error))?;
    Ok(text::pem(&bytes).into_owned())
}

fn in_file(path: &Path, error: impl std::fmt::Display) -> Failure {
    Failure::local(format_args!("{}: {error}", path.display()))
}

const OPEN_MAX: Duration = Duration::from_secs(30);
/// A control plane that hangs must not hold up a client for long.
const ANSWER_MAX: Duration = Duration::from_secs(5);
