//! Rules between values, once each value is within its own bounds.

use super::cluster::{Cluster, Discovery, Relay, is_reachable};
use super::file::Config;
use super::listener::Listener;
use super::node::{Admin, Memory};
use super::reader::{Section, Source};
use super::realm::REALM;
use super::session::{Limits, SlowReceiver};
use super::units::{Bytes, Time};
use super::{roles, tls};
use std::collections::HashSet;
use std::net::SocketAddr;

/// Records every rule that is broken, at the key to change, or at its table when the key is not written.
pub(super) fn check(config: &Config, source: &Source<'_>) {
    queues(config, source);
    memory(config, source);
    addresses(config, source);
    realms(config, source);
    cluster(config, source);
    config.consensus.check(config.cluster.discovery != Discovery::None, source);
    roles::check(config, source);
    tls::check_pairs(&source.section(Admin::TABLE), &config.admin.tls_certificate, &config.admin.tls_key);
}

/// The queue of a connection has room for two of the largest messages, so that one can follow another. The
/// reserve has room for a reply of that size, so that a full queue of events does not close the sessions of
/// callers.
fn queues(config: &Config, source: &Source<'_>) {
    let slow = source.section(SlowReceiver::TABLE);
    let written = source.root().sections(Listener::TABLE).unwrap_or_default();
    if written.iter().any(|section| section.is_wrong("message_max")) {
        return;
    }
    let longest = u64::from(config.message_max());
    for (name, value, least) in [
        ("queue_max", config.slow_receiver.queue_max, 2 * longest),
        ("reply_reserve", config.slow_receiver.reply_reserve, longest),
    ] {
        if u64::from(value) < least {
            let (least, longest) = (Bytes(least), Bytes(longest));
            let allowed = format!("at least {least} with a listener.message_max of {longest}");
            slow.refuse_beside(name, &[], Bytes(value.into()).to_string(), allowed);
        }
    }
}

/// A shard's part of the memory has room for a connection at its bound.
fn memory(config: &Config, source: &Source<'_>) {
    let (limits, slow) = (source.section(Limits::TABLE), source.section(SlowReceiver::TABLE));
    let (memory, max) = (source.section(Memory::TABLE), Bytes(config.memory.max));
    for (name, value) in [
        ("retained_memory_max", config.limits.retained_memory_max),
        ("history_memory_max", config.limits.history_memory_max),
    ] {
        if value > max.0 {
            let allowed = format!("at most memory.max, {max}");
            limits.refuse_beside(name, &[(memory, "max")], Bytes(value).to_string(), allowed);
        }
    }
    let least = config.memory_min();
    if max.0 < least {
        let others = [(slow, "queue_max"), (slow, "reply_reserve"), (source.root(), "cores")];
        let least = Bytes(least);
        let allowed =
            format!("at least slow_receiver.queue_max and reply_reserve together, each shard: {least}");
        memory.refuse_beside("max", &others, max.to_string(), allowed);
    }
}

/// No two sockets bind the same address. Port 0 is the kernel's choice and never taken twice.
fn addresses(config: &Config, source: &Source<'_>) {
    let written: Vec<Section<'_>> = source.root().sections(Listener::TABLE).unwrap_or_default();
    // An invalid address was replaced by its default, which must not count.
    let is_known = |index: usize| {
        written.get(index).is_none_or(|section| !section.is_wrong("address") && !section.is_wrong("socket"))
    };
    let known: Vec<_> = config.listeners.iter().enumerate().filter(|(index, _)| is_known(*index)).collect();
    for (at, (index, listener)) in known.iter().enumerate() {
        let is_taken = known[..at].iter().any(|(_, other)| want_the_same(listener, other));
        let Some(section) = written.get(*index).filter(|_| is_taken) else { continue };
        match &listener.socket {
            Some(socket) => {
                let path = socket.path.display().to_string();
                section.refuse("socket", path, "a socket that no other listener has");
            }
            None => {
                let allowed = "an address and port that no other listener has, or port 0";
                section.refuse("address", listener.address.to_string(), allowed);
            }
        }
    }
    let admin = config.admin.address;
    let mut of_ip = known.iter().filter(|(_, listener)| listener.socket.is_none());
    if of_ip.any(|(_, listener)| overlap(listener.address, admin)) {
        let allowed = "an address and port that no listener has, or port 0";
        source.section(Admin::TABLE).refuse_beside("address", &[], admin.to_string(), allowed);
    }
}

fn want_the_same(a: &Listener, b: &Listener) -> bool {
    match (&a.socket, &b.socket) {
        (None, None) => overlap(a.address, b.address),
        (Some(a), Some(b)) => a.path == b.path,
        _ => false,
    }
}

/// True when one socket bound to `a` and one to `b` would take each other's connections.
fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    // [::] is for IPv4 too, but leaves it to 0.0.0.0 ([`Config::serves_both`]).
    let covers = |wide: SocketAddr, narrow: SocketAddr| {
        wide.ip().is_unspecified()
            && (wide.is_ipv4() == narrow.is_ipv4() || wide.is_ipv6() && !narrow.ip().is_unspecified())
    };
    let same = a.ip() == b.ip() || covers(a, b) || covers(b, a);
    a.port() == b.port() && a.port() != 0 && same
}

fn realms(config: &Config, source: &Source<'_>) {
    let written = source.root().sections(REALM).unwrap_or_default();
    let realms_max = config.limits.realms_max;
    if config.realms.len() > realms_max as usize {
        let found = format!("{} realms", config.realms.len());
        let allowed = format!("at most limits.realms_max, {realms_max}");
        source.root().refuse_beside(
            "realm",
            &[(source.section(Limits::TABLE), "realms_max")],
            found,
            allowed,
        );
    }
    let mut seen = HashSet::new();
    for (realm, section) in config.realms.iter().zip(&written) {
        if !realm.name.is_empty() && !seen.insert(realm.name.as_str()) {
            section.refuse("name", format!("{:?} again", realm.name), "each name once");
        }
    }
}

/// A node in a cluster can find others, and they can reach it.
fn cluster(config: &Config, source: &Source<'_>) {
    let cluster = &config.cluster;
    let section = source.section(Cluster::TABLE);
    let refuse = |name, others: &[&str], found: String, allowed: &str| {
        let others: Vec<_> = others.iter().map(|name| (section, *name)).collect();
        section.refuse_beside(name, &others, found, allowed);
    };
    if cluster.probe_timeout * 2 > cluster.probe_interval {
        let allowed =
            format!("at most half of cluster.probe_interval, which is {}", Time(cluster.probe_interval));
        refuse("probe_timeout", &["probe_interval"], Time(cluster.probe_timeout).to_string(), &allowed);
    }
    if cluster.discovery == Discovery::None {
        return;
    }
    let keys = "in a cluster: a file with a key of 64 hexadecimal digits (openssl rand -hex 32)";
    for (name, is_missing, allowed) in [
        (
            "seeds",
            cluster.discovery == Discovery::Static && cluster.seeds.is_empty(),
            "with discovery static: one seed or more",
        ),
        (
            "dns",
            cluster.discovery == Discovery::Dns && cluster.dns.is_empty(),
            "with discovery dns: a host and a port",
        ),
        (
            "kubernetes",
            cluster.discovery == Discovery::Kubernetes && cluster.kubernetes.is_empty(),
            "with discovery kubernetes: namespace/service:port",
        ),
        ("key_file", cluster.key_file.as_os_str().is_empty(), keys),
    ] {
        if is_missing {
            refuse(name, &[], "nothing".to_owned(), allowed);
        }
    }
    let group = cluster.multicast;
    if cluster.discovery == Discovery::Multicast {
        if !(group.is_ipv4() && group.ip().is_multicast() && group.port() != 0) {
            let allowed =
                "with discovery multicast: a group of IPv4, 224.0.0.0 to 239.255.255.255, and a port";
            refuse("multicast", &[], group.to_string(), allowed);
        } else if cluster.address.ip().is_unspecified() && cluster.address.port() == group.port() {
            let allowed = "with a cluster.address of all addresses: another port than its port";
            refuse("multicast", &["address"], group.to_string(), allowed);
        }
    }
    if cluster.address.port() == 0 {
        refuse("address", &[], cluster.address.to_string(), "in a cluster: a port that is not 0");
    } else if !is_reachable(cluster.advertised()) {
        let allowed =
            "with this cluster.address: an IP address and a port at which other nodes reach this one";
        refuse("advertise", &["address"], "nothing".to_owned(), allowed);
    }
    relay(config, source);
}

/// TLS of the relay has all its files.
fn relay(config: &Config, source: &Source<'_>) {
    let (relay, files) = (&config.relay, config.relay.tls_files());
    for (name, _) in files.iter().filter(|(_, path)| relay.tls && path.as_os_str().is_empty()) {
        let section = source.section(Relay::TABLE);
        section.refuse_beside(name, &[], "nothing", "with relay.tls: the path of a PEM file");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn refused(text: &str) -> String {
        Config::parse(text, Path::new("test.toml")).expect_err(text).to_string()
    }

    fn accepted(text: &str) {
        Config::parse(text, Path::new("test.toml")).expect(text);
    }

    #[test]
    fn queues_hold_two_of_the_largest_messages() {
        assert_eq!(
            refused(
                "[[listener]]\nmessage_max = \"4MiB\"\n[slow_receiver]\nqueue_max = \"7MiB\"\n\
                 reply_reserve = \"4MiB\""
            ),
            "test.toml:4: slow_receiver.queue_max: found 7MiB, allowed: at least 8MiB with a \
             listener.message_max of 4MiB"
        );
        assert_eq!(
            refused("[slow_receiver]\nreply_reserve = \"512KiB\""),
            "test.toml:2: slow_receiver.reply_reserve: found 512KiB, allowed: at least 1MiB with a \
             listener.message_max of 1MiB"
        );
        accepted(
            "slow_receiver = { queue_max = \"8MiB\", reply_reserve = \"4MiB\" }\n[[listener]]\n\
             message_max = \"4MiB\"",
        );
    }

    #[test]
    fn memory_holds_one_connection_at_its_bound_on_every_shard() {
        let text = "[slow_receiver]\nqueue_max = \"16MiB\"\n[memory]\nmax = \"16MiB\"";
        assert!(refused(text).starts_with("test.toml:4: memory.max: found 16MiB, allowed: at least "));
        assert_eq!(
            refused("cores = \"0-3\"\nmemory.max = \"19MiB\""),
            "test.toml:2: memory.max: found 19MiB, allowed: at least slow_receiver.queue_max and \
             reply_reserve together, each shard: 20MiB"
        );
        accepted("cores = \"0-3\"\nmemory.max = \"20MiB\"");
    }

    #[test]
    fn no_two_sockets_want_the_same_address() {
        let two = |a: &str, b: &str| format!("listener = [{{address = \"{a}\"}},\n{{address = \"{b}\"}}]");
        assert!(
            refused(&two("127.0.0.1:9", "127.0.0.1:9"))
                .starts_with("test.toml:2: listener.address: found 127")
        );
        refused(&two("0.0.0.0:9", "127.0.0.1:9"));
        refused(&two("127.0.0.1:9", "[::]:9"));
        refused(&two("[::1]:9", "[::]:9"));
        accepted(&two("[::1]:9", "127.0.0.1:9"));
        accepted(&two("[::1]:9", "0.0.0.0:9"));
        accepted(&two("[::]:9", "0.0.0.0:9"));
        accepted(&two("127.0.0.1:0", "127.0.0.1:0"));
        accepted(&two("127.0.0.1:9", "127.0.0.2:9"));
        assert_eq!(
            refused("[admin]\naddress = \"0.0.0.0:18080\""),
            "test.toml:2: admin.address: found 0.0.0.0:18080, allowed: an address and port that no listener \
             has, or port 0"
        );
    }

    #[test]
    fn a_listener_has_an_address_or_a_socket_of_its_own() {
        accepted("[[listener]]\nsocket = \"/run/a\"\n[[listener]]\nsocket = \"/run/b\"\nmode = \"0660\"");
        accepted("[[listener]]\nsocket = \"/run/a\"\n[admin]\naddress = \"127.0.0.1:18080\"");
        assert_eq!(
            refused("[[listener]]\nsocket = \"/run/a\"\n[[listener]]\nsocket = \"/run/a\""),
            "test.toml:4: listener.socket: found /run/a, allowed: a socket that no other listener has"
        );
        assert_eq!(
            refused("[[listener]]\nsocket = \"a\"\naddress = \"127.0.0.1:9\""),
            "test.toml:2: listener.socket: found an address and a socket, allowed: one of them"
        );
        for mode in ["66", "1777", "0o600", "680", "00600", ""] {
            let text = refused(&format!("[[listener]]\nsocket = \"a\"\nmode = \"{mode}\""));
            assert!(text.starts_with("test.toml:3: listener.mode: found "), "{text}");
        }
        let long = "x".repeat(108);
        assert!(
            refused(&format!("[[listener]]\nsocket = \"{long}\""))
                .starts_with("test.toml:2: listener.socket")
        );
    }

    #[test]
    fn realms_have_different_names_and_are_bounded() {
        assert_eq!(
            refused("[[realm]]\nname = \"a\"\n[[realm]]\nname = \"a\""),
            "test.toml:4: realm.name: found \"a\" again, allowed: each name once"
        );
        let text = "realm = [{name = \"a\"}, {name = \"b\"}]\nlimits.realms_max = 1";
        assert!(refused(text).starts_with("test.toml:1: realm: found 2 realms, "));
    }

    #[test]
    fn a_cluster_has_seeds_keys_and_an_address_others_reach() {
        let with = |text: &str| format!("[cluster]\n{text}");
        let refused = |text: &str| refused(&with(text));
        assert!(refused("discovery = \"static\"").starts_with("test.toml:1: cluster.seeds: found nothing, "));
        assert!(refused("discovery = \"dns\"").starts_with("test.toml:1: cluster.dns: found nothing, "));
        let seeds = "discovery = \"static\"\nseeds = [\"a:1\"]\n";
        assert!(refused(seeds).starts_with("test.toml:1: cluster.key_file: found nothing, "));
        let keys = format!("{seeds}key_file = \"k\"\n");
        accepted(&with(&keys));
        let any = refused(&format!("{keys}address = \"0.0.0.0:7\""));
        assert!(any.starts_with("test.toml:1: cluster.advertise: found nothing, "), "{any}");
        accepted(&with(&format!("{keys}address = \"0.0.0.0:7\"\nadvertise = \"10.0.0.1:7\"")));
        let zero = refused(&format!("{keys}address = \"10.0.0.1:0\""));
        assert!(zero.starts_with("test.toml:5: cluster.address: found 10.0.0.1:0, "), "{zero}");
        let group = |text: &str| format!("discovery = \"multicast\"\nkey_file = \"k\"\n{text}");
        accepted(&with(&group("")));
        for bad in
            ["multicast = \"10.0.0.1:5\"", "multicast = \"239.1.1.1:0\"", "multicast = \"[ff02::1]:5\""]
        {
            assert!(refused(&group(bad)).starts_with("test.toml:4: cluster.multicast: found "), "{bad}");
        }
        let all = refused(&group("address = \"0.0.0.0:18083\"\nadvertise = \"10.0.0.1:18083\""));
        assert!(all.contains("another port than its port"), "{all}");
        let idle = refused(&format!("{keys}[relay]\nidle_timeout = \"5s\""));
        assert!(idle.contains("relay.idle_timeout: found \"5s\", allowed: 0s, or 30s to 1d"), "{idle}");
        let tls = refused(&format!("{keys}[relay]\ntls = true\ntls_key = \"k\""));
        assert!(tls.starts_with("test.toml:5: relay.tls_certificate: found nothing, "), "{tls}");
        assert_eq!(
            refused("probe_timeout = \"200ms\""),
            "test.toml:2: cluster.probe_timeout: found 200ms, allowed: at most half of \
             cluster.probe_interval, which is 250ms"
        );
    }
}
