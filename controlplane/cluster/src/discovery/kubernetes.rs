//! Nodes as the endpoints of a headless service of Kubernetes: the EndpointSlices of its name, from the API
//! of the cluster this node runs in (API group `discovery.k8s.io/v1`).
//!
//! Endpoints count whether they are ready or not: a node becomes ready by joining. The token is read for each
//! look-up, because Kubernetes changes it.

use crate::swim::SEEDS_MAX;
use http::{Method, StatusCode, header};
use http_client::{Connection, Request, Tls};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde::Deserialize;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use tokio::net::TcpStream;

/// Why the endpoints are not known.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("KUBERNETES_SERVICE_HOST is not set: this process does not run in a pod of Kubernetes")]
    Outside,
    #[error("cannot read {}: {source}; is a service account mounted?", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{} has no certificate of an authority", path.display())]
    Authority { path: PathBuf },
    #[error("KUBERNETES_SERVICE_HOST {host:?} is no host")]
    Host { host: String },
    #[error("cannot reach the API of Kubernetes at {host}:{port}: {source}")]
    Connect { host: String, port: u16, source: io::Error },
    #[error("the API of Kubernetes does not speak HTTP: {0}")]
    Http(String),
    #[error(
        "the API of Kubernetes does not accept the token of the service account (401); is {} up to \
         date?",
        token.display()
    )]
    Unauthorized { token: PathBuf },
    #[error(
        "the service account may not list endpointslices of {namespace:?} (403); give it a Role with the \
         verb list on endpointslices of discovery.k8s.io"
    )]
    Forbidden { namespace: String },
    #[error(
        "the API of Kubernetes knows no endpointslices of {namespace:?} (404); they came with Kubernetes 1.21"
    )]
    NotFound { namespace: String },
    #[error("the list of endpointslices changes faster than the API of Kubernetes gives it out (410)")]
    Expired,
    #[error("the API of Kubernetes answers {0}")]
    Status(StatusCode),
    #[error("the answer of the API of Kubernetes is too long or breaks off")]
    Body,
    #[error("the answer of the API of Kubernetes is no list of endpointslices")]
    Content(#[source] serde_json::Error),
    #[error("{namespace}/{service} has no endpoints; is there a headless service of this name?")]
    Empty { namespace: String, service: String },
}

/// The API and the service whose endpoints are the nodes.
#[derive(Clone, Debug)]
pub struct Api {
    pub host: String,
    pub port: u16,
    /// Of the service account; without its line end.
    pub token: PathBuf,
    /// Certificates of the authorities that vouch for the API.
    pub authorities: PathBuf,
    pub namespace: String,
    pub service: String,
    /// Of the nodes.
    pub node_port: u16,
}

impl Api {
    /// From the environment of a pod. `service` is `namespace/service:port`; the configuration has checked
    /// it.
    pub fn of_pod(service: &str) -> Result<Self, ApiError> {
        let host = std::env::var("KUBERNETES_SERVICE_HOST").map_err(|_| ApiError::Outside)?;
        let port = std::env::var("KUBERNETES_SERVICE_PORT").ok().and_then(|port| port.parse().ok());
        let (namespace, rest) = service.split_once('/').unwrap_or(("default", service));
        let (service, node_port) = rest.split_once(':').unwrap_or((rest, ""));
        let file = |name| PathBuf::from(ACCOUNT).join(name);
        Ok(Self {
            host,
            port: port.unwrap_or(443),
            token: file("token"),
            authorities: file("ca.crt"),
            namespace: namespace.to_owned(),
            service: service.to_owned(),
            node_port: node_port.parse().unwrap_or_default(),
        })
    }

    /// Reads the whole list, part by part, and anew when it expires meanwhile.
    pub async fn look(&self) -> Result<Vec<SocketAddr>, ApiError> {
        for _ in 0..READS_MAX {
            match self.read_list().await {
                Err(ApiError::Expired) => {}
                Ok(found) if found.is_empty() => {
                    let (namespace, service) = (self.namespace.clone(), self.service.clone());
                    return Err(ApiError::Empty { namespace, service });
                }
                read => return read,
            }
        }
        Err(ApiError::Expired)
    }

    async fn read_list(&self) -> Result<Vec<SocketAddr>, ApiError> {
        let (mut found, mut rest) = (vec![], String::new());
        loop {
            let list: SliceList =
                serde_json::from_slice(&self.fetch(&rest).await?).map_err(ApiError::Content)?;
            rest = list.metadata.rest.clone().unwrap_or_default();
            found.extend(endpoints(list, self.node_port));
            if rest.is_empty() || found.len() >= SEEDS_MAX {
                found.truncate(SEEDS_MAX);
                return Ok(found);
            }
        }
    }

    /// Fetches one page of the list. `rest` is the continuation token of the previous page, if any.
    async fn fetch(&self, rest: &str) -> Result<Vec<u8>, ApiError> {
        let tls = self.tls()?;
        let token = self.read(&self.token)?;
        if !Tls::is_host(&self.host) {
            return Err(ApiError::Host { host: self.host.clone() });
        }
        let failed = |source| ApiError::Connect { host: self.host.clone(), port: self.port, source };
        let stream =
            TcpStream::connect((self.host.trim_matches(['[', ']']), self.port)).await.map_err(failed)?;
        let mut connection = Connection::open(stream, &self.host, Some(&tls)).await.map_err(failed)?;
        let response = connection.send(self.request(token.trim(), rest)?).await;
        let response = response.map_err(|error| ApiError::Http(error.to_string()))?;
        self.check(response.status)?;
        response.body.read(ANSWER_BYTES_MAX).await.map_err(|_| ApiError::Body)
    }

    fn request(&self, token: &str, rest: &str) -> Result<Request, ApiError> {
        let mut path = format!(
            "/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices\
             ?labelSelector=kubernetes.io%2Fservice-name%3D{}&limit=100",
            self.namespace, self.service
        );
        if !rest.is_empty() {
            path.push_str("&continue=");
            path.extend(percent_encode(rest.as_bytes(), ESCAPED));
        }
        let request = http_client::request(Method::GET, &format!("{}:{}", self.host, self.port), &path)
            .header(header::AUTHORIZATION, format!("Bearer {token}"))
            .header(header::ACCEPT, "application/json");
        request.body(Default::default()).map_err(|error| ApiError::Http(error.to_string()))
    }

    fn check(&self, status: StatusCode) -> Result<(), ApiError> {
        let namespace = || self.namespace.clone();
        match status {
            StatusCode::OK => Ok(()),
            StatusCode::UNAUTHORIZED => Err(ApiError::Unauthorized { token: self.token.clone() }),
            StatusCode::FORBIDDEN => Err(ApiError::Forbidden { namespace: namespace() }),
            StatusCode::GONE => Err(ApiError::Expired),
            StatusCode::NOT_FOUND => Err(ApiError::NotFound { namespace: namespace() }),
            status => Err(ApiError::Status(status)),
        }
    }

    fn tls(&self) -> Result<Tls, ApiError> {
        let tls = Tls::with_authorities(self.read(&self.authorities)?.as_bytes());
        tls.ok_or_else(|| ApiError::Authority { path: self.authorities.clone() })
    }

    fn read(&self, path: &PathBuf) -> Result<String, ApiError> {
        let failed = |source| ApiError::File { path: path.clone(), source };
        let bytes = std::fs::metadata(path).map_err(failed)?.len();
        if bytes > FILE_BYTES_MAX {
            return Err(failed(io::Error::other(format!("it has {bytes} bytes"))));
        }
        std::fs::read_to_string(path).map_err(failed)
    }
}

/// The fields of an EndpointSliceList that discovery uses.
#[derive(Deserialize)]
struct SliceList {
    #[serde(default)]
    metadata: ListMeta,
    #[serde(default)]
    items: Vec<Slice>,
}

#[derive(Default, Deserialize)]
struct ListMeta {
    /// The token to request the next part; empty: this is the last one.
    #[serde(rename = "continue")]
    rest: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Slice {
    #[serde(default)]
    address_type: String,
    /// An empty list is left out or null.
    endpoints: Option<Vec<Endpoint>>,
}

#[derive(Deserialize)]
struct Endpoint {
    #[serde(default)]
    addresses: Vec<String>,
}

fn endpoints(list: SliceList, port: u16) -> impl Iterator<Item = SocketAddr> {
    let slices = list.items.into_iter().filter(|slice| slice.address_type != "FQDN");
    let endpoints = slices.flat_map(|slice| slice.endpoints.unwrap_or_default());
    let addresses = endpoints.flat_map(|endpoint| endpoint.addresses);
    let ips = addresses.filter_map(|address| address.parse::<IpAddr>().ok());
    ips.map(move |ip| SocketAddr::new(ip, port))
}

/// As in the query of a URL (RFC 3986, 2.1 and 2.3).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Where a pod has its service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const ANSWER_BYTES_MAX: usize = 1 << 20;
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Times that a list is read which expires before its end.
const READS_MAX: usize = 3;

#[cfg(test)]
mod tests;
