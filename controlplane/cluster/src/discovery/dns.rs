//! Nodes by one name of the DNS: all its addresses with a port, or its SRV records (RFC 2782), whose
//! priorities and weights do not count, because every node is asked.

use crate::discovery::error::DiscoveryError;
use crate::discovery::lookup::{Found, LOOKUP_MAX, merge, within};
use crate::discovery::names::Names;
use crate::swim::SEEDS_MAX;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::ResolverConfig;
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;
use std::net::SocketAddr;

pub struct Dns {
    target: Target,
    /// Addresses of the names in the SRV records.
    services: Names,
    /// None: as the system is configured at the time.
    config: Option<ResolverConfig>,
}

enum Target {
    Host { name: String, port: u16 },
    Service(String),
}

impl Dns {
    /// `text` is `host:port`, or `_service._udp.domain`; the configuration has checked it. None: it is
    /// neither.
    pub fn new(text: &str) -> Option<Self> {
        let target = if text.starts_with('_') {
            Target::Service(text.to_owned())
        } else {
            let (name, port) = text.rsplit_once(':')?;
            Target::Host { name: name.to_owned(), port: port.parse().ok()? }
        };
        Some(Self { target, services: Names::default(), config: None })
    }

    /// Returns the addresses found, and the error of a partial failure. Results of services are also sent to
    /// `found` as they arrive.
    pub async fn look(
        &mut self,
        found: &Found,
    ) -> Result<(Vec<SocketAddr>, Option<DiscoveryError>), DiscoveryError> {
        // A new resolver has no stale cache and the current system configuration.
        let resolver = self.resolver()?;
        match &self.target {
            Target::Host { name, port } => {
                let all = within(LOOKUP_MAX, addresses(&resolver, name, *port)).await?;
                Ok((merge(all), None))
            }
            Target::Service(name) => {
                let services = within(LOOKUP_MAX, services(&resolver, name)).await?;
                let resolve = |service: String| {
                    let resolver = resolver.clone();
                    async move {
                        let (name, port) = service.rsplit_once(':').expect("services() names a port");
                        let port = port.parse().expect("services() names a port");
                        addresses(&resolver, name, port).await
                    }
                };
                let error = self.services.look(services, found, resolve).await;
                Ok((self.services.all(), error))
            }
        }
    }

    fn resolver(&self) -> Result<TokioResolver, DiscoveryError> {
        let builder = match &self.config {
            None => TokioResolver::builder_tokio().map_err(DiscoveryError::Resolver)?,
            Some(config) => {
                TokioResolver::builder_with_config(config.clone(), TokioRuntimeProvider::default())
            }
        };
        builder.build().map_err(DiscoveryError::Resolver)
    }
}

async fn addresses(
    resolver: &TokioResolver,
    name: &str,
    port: u16,
) -> Result<Vec<SocketAddr>, DiscoveryError> {
    let found = resolver.lookup_ip(name).await.map_err(|source| failed(name, source))?;
    let found: Vec<_> = found.iter().take(SEEDS_MAX).map(|ip| SocketAddr::new(ip, port)).collect();
    if found.is_empty() {
        return Err(DiscoveryError::NoRecords { name: name.to_owned(), records: "A or AAAA record" });
    }
    Ok(found)
}

/// `host:port` of each SRV record.
async fn services(resolver: &TokioResolver, name: &str) -> Result<Vec<String>, DiscoveryError> {
    let found = resolver.srv_lookup(name).await.map_err(|source| failed(name, source))?;
    let mut all = vec![];
    for record in found.answers().iter().take(SEEDS_MAX) {
        let RData::SRV(service) = &record.data else { continue };
        // RFC 2782: a target of "." says that there is no such service.
        if service.target.is_root() || service.port == 0 {
            continue;
        }
        all.push(format!("{}:{}", service.target.to_utf8(), service.port));
    }
    if all.is_empty() {
        return Err(DiscoveryError::NoRecords { name: name.to_owned(), records: "SRV record" });
    }
    Ok(all)
}

fn failed(name: &str, source: NetError) -> DiscoveryError {
    DiscoveryError::Name { name: name.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ProtocolConfig};
    use std::net::{IpAddr, Ipv4Addr};
    use tokio::net::UdpSocket;
    use tokio::sync::mpsc;

    const A: u16 = 1;
    const AAAA: u16 = 28;
    const SRV: u16 = 33;
    const SILENT: &str = "silent.example.test";

    /// Name, type and data of a record.
    type Zone = Vec<(&'static str, u16, Vec<u8>)>;

    fn labels(name: &str) -> Vec<u8> {
        let mut bytes = vec![];
        for label in name.split('.').filter(|label| !label.is_empty()) {
            bytes.push(label.len() as u8);
            bytes.extend_from_slice(label.as_bytes());
        }
        bytes.push(0);
        bytes
    }

    /// Priority, weight, port, target.
    fn service(port: u16, target: &str) -> Vec<u8> {
        let mut data = vec![0, 1, 0, 5];
        data.extend_from_slice(&port.to_be_bytes());
        data.extend(labels(target));
        data
    }

    /// Answers questions from `zone`, and with "no such name" otherwise (RFC 1035, section 4.1); not at all
    /// those about [`SILENT`].
    fn answer(query: &[u8], zone: &Zone) -> Option<Vec<u8>> {
        let mut at = 12;
        let mut name = vec![];
        while query[at] != 0 {
            let length = usize::from(query[at]);
            name.push(String::from_utf8_lossy(&query[at + 1..at + 1 + length]).to_lowercase());
            at += 1 + length;
        }
        let question = &query[12..at + 5];
        let kind = u16::from_be_bytes([query[at + 1], query[at + 2]]);
        let name = name.join(".");
        if name == SILENT {
            return None;
        }
        let of_name: Vec<_> = zone.iter().filter(|(owner, ..)| *owner == name).collect();
        let found: Vec<_> = of_name.iter().filter(|(_, of, _)| *of == kind).collect();
        let code = if of_name.is_empty() { 3 } else { 0 };
        let mut out = [&query[..2], &[0x81, 0x80 | code, 0, 1, 0, found.len() as u8, 0, 0, 0, 0]].concat();
        out.extend_from_slice(question);
        for (_, kind, data) in found {
            out.extend([0xc0, 12]);
            out.extend_from_slice(&kind.to_be_bytes());
            out.extend([0, 1, 0, 0, 0, 60]);
            out.extend_from_slice(&(data.len() as u16).to_be_bytes());
            out.extend_from_slice(data);
        }
        Some(out)
    }

    async fn serve(zone: Zone) -> ResolverConfig {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut connection = ConnectionConfig::new(ProtocolConfig::Udp);
        connection.port = socket.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut query = [0; 512];
            while let Ok((bytes, from)) = socket.recv_from(&mut query).await {
                if let Some(answer) = answer(&query[..bytes], &zone) {
                    let _ = socket.send_to(&answer, from).await;
                }
            }
        });
        let server = NameServerConfig::new(IpAddr::V4(Ipv4Addr::LOCALHOST), true, vec![connection]);
        ResolverConfig::from_parts(None, vec![], vec![server])
    }

    async fn dns(text: &str, zone: Zone) -> Dns {
        let mut dns = Dns::new(text).expect("a good name");
        dns.config = Some(serve(zone).await);
        dns
    }

    async fn look(
        text: &str,
        zone: Zone,
    ) -> Result<(Vec<SocketAddr>, Option<DiscoveryError>), DiscoveryError> {
        let (sender, _seeds) = mpsc::channel(8);
        dns(text, zone).await.look(&sender).await
    }

    fn nodes() -> Zone {
        let v6 = [0x20, 1, 0xd, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9];
        vec![
            ("nodes.example.test", A, vec![10, 0, 0, 1]),
            ("nodes.example.test", A, vec![10, 0, 0, 2]),
            ("nodes.example.test", AAAA, v6.to_vec()),
            ("_signalbox._udp.example.test", SRV, service(7_001, "a.example.test")),
            ("_signalbox._udp.example.test", SRV, service(7_002, "b.example.test")),
            ("_signalbox._udp.example.test", SRV, service(7_003, "gone.example.test")),
            ("a.example.test", A, vec![10, 0, 0, 3]),
            ("b.example.test", A, vec![10, 0, 0, 4]),
            ("_none._udp.example.test", SRV, service(0, "")),
        ]
    }

    #[tokio::test]
    async fn every_address_of_a_name_counts() {
        let (found, _) = look("nodes.example.test:7000", nodes()).await.unwrap();
        let expected = ["10.0.0.1:7000", "10.0.0.2:7000", "[2001:db8::9]:7000"];
        assert_eq!(found, expected.map(|text| text.parse::<SocketAddr>().unwrap()));
    }

    #[tokio::test]
    async fn services_have_ports_of_their_own_and_one_that_is_gone_does_not_hide_the_others() {
        let (found, error) = look("_signalbox._udp.example.test", nodes()).await.unwrap();
        assert_eq!(found, ["10.0.0.3:7001", "10.0.0.4:7002"].map(|text| text.parse::<SocketAddr>().unwrap()));
        assert!(error.is_some_and(|error| error.to_string().contains("gone.example.test")));
    }

    #[tokio::test]
    async fn a_service_whose_name_server_is_silent_does_not_hold_up_the_others() {
        let service = ("_signalbox._udp.example.test", SRV, service(7_004, SILENT));
        let zone = std::iter::once(service).chain(nodes()).collect();
        let mut dns = dns("_signalbox._udp.example.test", zone).await;
        let (sender, mut seeds) = mpsc::channel(8);
        let expected = ["10.0.0.3:7001", "10.0.0.4:7002"].map(|text| text.parse::<SocketAddr>().unwrap());
        tokio::select! {
            () = async { while seeds.recv().await.expect("it looks") != expected {} } => {}
            _ = dns.look(&sender) => panic!("the silent one has not answered"),
        }
    }

    #[tokio::test]
    async fn what_is_not_there_is_named() {
        for (text, part) in [
            ("nothing.example.test:1", "nothing.example.test"),
            ("_other._udp.example.test", "_other._udp.example.test"),
            ("_none._udp.example.test", "has no SRV record"),
        ] {
            let error = look(text, nodes()).await.unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    #[tokio::test]
    async fn the_hosts_file_counts() {
        let (found, _) = look("localhost:5", vec![]).await.unwrap();
        assert!(found.contains(&"127.0.0.1:5".parse().unwrap()), "{found:?}");
    }
}
