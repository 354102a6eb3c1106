//! The Grafana dashboard and the alert rules ask for series that a cluster has.

use serde_json::Value;
use testkit::cluster::Cluster;
use testkit::{eventually, http};

#[test]
fn dashboard_and_alerts_name_only_metrics_and_labels_that_exist() {
    let dashboard: Value = serde_json::from_str(include_str!("../../deploy/grafana/signalbox.json")).unwrap();
    let targets =
        dashboard["panels"].as_array().unwrap().iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    let mut texts: Vec<_> = targets.map(|target| target["expr"].as_str().unwrap()).collect();
    texts.push(include_str!("../../deploy/prometheus/alerts.yml"));
    let selectors: Vec<_> =
        texts.iter().flat_map(|text| text.match_indices("signalbox_").map(|(at, _)| &text[at..])).collect();
    assert!(selectors.len() > 30);

    let cluster = Cluster::start(2, "");
    let metrics = eventually("shards and links have reported", || {
        let text = http::get(cluster.nodes[0].admin()?, "/metrics").ok()?.body;
        (text.contains("\nsignalbox_sessions{") && text.contains("\nsignalbox_cluster_link_rtt_seconds{"))
            .then_some(text)
    });
    for selector in selectors {
        let name = selector.split(|char: char| !char.is_ascii_alphanumeric() && char != '_').next().unwrap();
        let labels = selector[name.len()..].strip_prefix('{').and_then(|rest| rest.split('}').next());
        let exact: Vec<_> =
            labels.unwrap_or_default().split(',').filter(|label| !label.contains(['~', '!'])).collect();
        let fits = |line: &str| {
            line.split(['{', ' ']).next() == Some(name) && exact.iter().all(|label| line.contains(label))
        };
        assert!(metrics.lines().any(fits), "/metrics lacks {name} {exact:?}");
    }
}
