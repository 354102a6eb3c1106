//! The options of MQTT loads, and the topics and filters that follow from them.

use crate::topics::{Below, own_topic};
use clap::{Args, ValueEnum, value_parser};
use codec::mqtt::{Qos, Version};

#[derive(Args, Clone, Default, PartialEq, Eq, Debug)]
pub struct MqttOptions {
    /// [default: 5, with --peer 3.1.1]
    #[arg(long, value_enum, value_name = "VERSION", help_heading = "MQTT")]
    pub mqtt_version: Option<VersionName>,
    /// QoS of all publications and subscriptions.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u8).range(..=2), help_heading = "MQTT")]
    pub qos: u8,
    /// Sessions outlive their connections, so that QoS 1 and 2 go to disk. Needs MQTT 5.
    #[arg(long, help_heading = "MQTT")]
    pub lasting: bool,
    /// Subscribe with a + in place of the second level.
    #[arg(long, help_heading = "MQTT")]
    pub wildcard: bool,
    /// Split each topic into this many. Publishers use them in turn; subscribers have a filter for each.
    #[arg(long, value_name = "N", help_heading = "MQTT")]
    #[arg(value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub subtopics: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum VersionName {
    #[value(name = "3.1")]
    V31,
    #[value(name = "3.1.1")]
    V311,
    #[value(name = "5")]
    V5,
}

impl MqttOptions {
    pub fn version(&self, is_peer: bool) -> Version {
        match self.mqtt_version {
            Some(VersionName::V31) => Version::V31,
            Some(VersionName::V311) => Version::V311,
            None if is_peer => Version::V311,
            Some(VersionName::V5) | None => Version::V5,
        }
    }

    pub fn qos(&self) -> Qos {
        Qos::new(self.qos).unwrap_or_default()
    }

    pub fn topics(&self, prefix: &str, kind: &str, group: u32, below: Below) -> Vec<String> {
        let topic = format!("{prefix}/x/{kind}{group}");
        let Below::Own { publisher, count } = below else { return self.split(topic) };
        (0..count).map(|index| own_topic(&topic, '/', publisher, index, count)).collect()
    }

    pub fn filters(&self, prefix: &str, kind: &str, group: u32, below: Below) -> Vec<String> {
        let filter = format!("{prefix}/{}/{kind}{group}", if self.wildcard { "+" } else { "x" });
        if below == Below::All { vec![filter + "/#"] } else { self.split(filter) }
    }

    fn split(&self, topic: String) -> Vec<String> {
        match self.subtopics {
            Some(count) => (0..count).map(|index| format!("{topic}/{index}")).collect(),
            None => vec![topic],
        }
    }

    pub fn describe(&self, is_peer: bool) -> String {
        let mut parts = vec![format!("MQTT {} QoS {}", self.version(is_peer).name(), self.qos)];
        parts.extend(self.lasting.then(|| "lasting sessions".into()));
        parts.extend(self.wildcard.then(|| "wildcards".into()));
        parts.extend(self.subtopics.map(|count| format!("{count} subtopics")));
        parts.join(", ")
    }
}
