//! Keys that have no effect, because another key switches them off.

use super::cluster::{Cluster, Discovery, Relay};
use super::error::Remark;
use super::file::Config;
use super::mqtt::Mqtt;
use super::reader::Source;
use super::tracing::Tracing;

/// Remarks in the order of the tables.
pub(super) fn remarks(config: &Config, source: &Source<'_>) -> Vec<Remark> {
    let mut remarks = Vec::new();
    if !config.roles.bridges() && config.outbound.sends_messages() {
        let text = "without \"bridge\", this node runs none of its webhooks, services and upstreams";
        remarks.push(source.root().remark("roles", text));
    }
    let tracing = &config.outbound.tracing;
    if !tracing.is_on() && *tracing != Tracing::default() {
        let text = "no spans are recorded and no traces are started without it";
        remarks.push(source.section(Tracing::TABLE).remark("endpoint", text));
    }
    if config.mqtt.session_copies > 1 && config.cluster.discovery == Discovery::None {
        let text = "not used while cluster.discovery is \"none\"; sessions are on this node's disk only";
        remarks.push(source.section(Mqtt::TABLE).remark("session_copies", text));
    }
    let (cluster, section) = (&config.cluster, source.section(Cluster::TABLE));
    let ways = [
        ("seeds", "static", Discovery::Static, !cluster.seeds.is_empty()),
        ("dns", "dns", Discovery::Dns, !cluster.dns.is_empty()),
        ("kubernetes", "kubernetes", Discovery::Kubernetes, !cluster.kubernetes.is_empty()),
    ];
    for (key, name, discovery, is_set) in ways {
        if is_set && cluster.discovery != discovery {
            let alone = if cluster.discovery == Discovery::None {
                "; the node is by itself and in no cluster"
            } else {
                ""
            };
            let text = format!("not used without cluster.discovery = \"{name}\"{alone}");
            remarks.push(section.remark(key, text));
        }
    }
    let nowhere = ways.iter().all(|(.., is_set)| !is_set) && cluster.discovery == Discovery::None;
    if nowhere && !cluster.key_file.as_os_str().is_empty() {
        let text = "not used while cluster.discovery is \"none\"; the node is by itself and in no cluster";
        remarks.push(section.remark("key_file", text));
    }
    let (relay, section) = (&config.relay, source.section(Relay::TABLE));
    let files = relay.tls_files();
    if let Some((key, _)) = files.iter().find(|(_, path)| !relay.tls && !path.as_os_str().is_empty()) {
        remarks.push(section.remark(key, "not used without relay.tls = true; relays send in the clear"));
    }
    remarks
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::default_text;
    use std::path::Path;

    fn remarks_of(text: &str) -> Vec<String> {
        let (_, remarks) = Config::read(text, Path::new("a.toml")).expect(text);
        remarks.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_default_text_gives_no_cause() {
        assert_eq!(remarks_of(&default_text()), [""; 0]);
    }

    #[test]
    fn seeds_without_discovery_are_told_with_their_line() {
        assert_eq!(
            remarks_of("[cluster]\n\nseeds = [\"10.0.0.1:18083\"]\nkey_file = \"k\""),
            ["a.toml:3: cluster.seeds: not used without cluster.discovery = \"static\"; the node is by \
                 itself and in no cluster"]
        );
        let multicast = "[cluster]\ndiscovery = \"multicast\"\nkey_file = \"k\"\ndns = \"a.b:1\"";
        assert_eq!(
            remarks_of(multicast),
            ["a.toml:4: cluster.dns: not used without cluster.discovery = \"dns\""]
        );
    }

    #[test]
    fn certificates_without_tls_are_told() {
        let remarks = remarks_of("[relay]\ntls_key = \"k\"\n[cluster]\nkey_file = \"k\"");
        assert!(remarks[0].starts_with("a.toml:4: cluster.key_file: not used while "), "{remarks:?}");
        assert!(
            remarks[1].starts_with("a.toml:2: relay.tls_key: not used without relay.tls = true"),
            "{remarks:?}"
        );
    }
}
