//! The servers that the bridge may reach. The names in these tests come from `bridge.hosts`, not from DNS.

use super::server::{Act, Server, by_path};
use super::{assert_refused, fetch, reload, service, start};
use http_client::reach::is_public;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use testkit::tls::{Authority, Folder};

const HOSTS: &str = "[bridge]\nhosts = ['a.test=127.0.0.1', 'b.test=127.0.0.1']\n";

/// This only classifies; it makes no connection.
#[test]
fn special_ranges_are_not_public() {
    let special = "0.0.0.0 127.8.8.8 10.0.0.1 172.16.0.1 172.31.255.255 192.168.0.1 169.254.0.1 100.64.0.1 \
        224.0.0.1 255.255.255.255 :: ::1 fe80::1 fd00::1 ff02::1 ::ffff:10.0.0.1 ::10.0.0.1 64:ff9b::a00:1 \
        2002:7f00:1:: 2001::1";
    let public = "172.32.0.1 100.128.0.1 203.0.113.1 2001:db8::1 ::ffff:203.0.113.1 64:ff9b::cb00:7101";
    for (addresses, expected) in [(special, false), (public, true)] {
        addresses.split(' ').for_each(|ip| assert_eq!(is_public(ip.parse().unwrap()), expected, "{ip}"));
    }
}

#[test]
fn a_name_of_this_machine_is_refused_until_the_configuration_names_it() {
    let server = Server::start(by_path);
    let table = service("s", &format!("http://a.test:{}", server.port), "");
    let (node, mut client) = start(&format!("{HOSTS}allow = []\n{table}"));
    assert_refused(&fetch(&mut client, "s.get", "a"), "bridge.allow");
    assert!(server.take(0).is_empty());
    for (old, new) in [("[]", "['a.test']"), ("['a.test']", "['127.0.0.1/32']")] {
        reload(&node, |text| text.replace(old, new));
        assert_eq!(fetch(&mut client, "s.get", "a")[4]["status"], 200);
    }
    reload(&node, |text| text.replace("127.0.0.1/32", "b.test"));
    assert_refused(&fetch(&mut client, "s.get", "a"), "bridge.allow");
}

#[test]
fn redirects_go_to_named_targets_only_and_without_credentials() {
    let target = Server::start(by_path);
    let [a, b] = ["a", "b"].map(|name| format!("http://{name}.test:{}/open", target.port));
    let bridge = format!("{HOSTS}allow = ['a.test']\nredirect_to = ['{a}', '{b}']\n");
    let server = Server::start(move |seen| {
        let location = match &*seen.target {
            "/named" => format!("{a}/x"),
            "/internal" => b.clone(),
            _ => format!("{a}ed"),
        };
        Act::Answer(307, format!("location: {location}\r\n"), String::new())
    });
    let (_node, mut client) = start(&(bridge + &service("s", &server.url, "headers = ['X-Key: own']")));
    assert_refused(&fetch(&mut client, "s.post", "other"), "bridge.redirect_to");
    assert_refused(&fetch(&mut client, "s.post", "internal"), "bridge.allow");
    assert_eq!(fetch(&mut client, "s.post", "named")[4]["status"], 200);
    let [seen] = &target.take(1)[..] else { panic!("one request") };
    assert!(seen.target == "/open/x" && seen.body == "{}" && !seen.headers.contains_key("x-key"), "{seen:?}");
}

#[test]
fn a_server_must_prove_its_name() {
    let (authority, folder) = (Authority::new(), Folder::new());
    let pair = authority.sign("a.test");
    let chain = vec![CertificateDer::from_pem_slice(pair.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).unwrap();
    let tls = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key).unwrap();
    let server = Server::with(Some(tls.into()), by_path);
    let [a, b] =
        ["a", "b"].map(|it| service(it, &format!("https://{it}.test:{}", server.port), "retries = 0"));
    let file = folder.write("ca.pem", &authority.pem);
    let (_node, mut client) = start(&format!("{HOSTS}allow = ['127.0.0.1/32']\nca_file = {file:?}\n{a}{b}"));
    assert_eq!(fetch(&mut client, "a.get", "x")[4]["status"], 200);
    assert_refused(&fetch(&mut client, "b.get", "x"), "certificate");
}
