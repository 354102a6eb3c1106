//! `signalbox retained`

use crate::grammar::InRealm;
use crate::grammar::messaging::{pattern, policy};
use base::ids::Match;
use clap::{Args, Subcommand};
use procedures::table::Topics;

#[derive(Debug, Subcommand)]
pub enum RetainedCommand {
    /// List retained messages, each with the beginning of its payload
    List {
        /// An MQTT filter such as 'sensors/#', a URI, or a pattern such as 'com.example.>' [default: all]
        topic: Option<String>,
        #[command(flatten)]
        spelling: Spelling,
        /// Only topics that contain this text, in any case
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// Stop after so many messages
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        limit: Option<u32>,
        #[command(flatten)]
        at: InRealm,
    },
    /// Print the payload of a retained message
    Get {
        /// An MQTT topic if it has a slash, else a URI
        topic: String,
        /// TOPIC is an MQTT topic even without a slash
        #[arg(long)]
        mqtt: bool,
        #[command(flatten)]
        at: InRealm,
    },
    /// Remove retained messages on all nodes; subscribers are not told
    Remove {
        /// An MQTT topic, a filter such as 'sensors/#', a URI, or a pattern such as 'com.example.>'
        topic: String,
        #[command(flatten)]
        spelling: Spelling,
        #[command(flatten)]
        at: InRealm,
    },
}

#[derive(Debug, Args)]
pub struct Spelling {
    /// How TOPIC matches URIs: exact, prefix or wildcard
    #[arg(long = "match", value_name = "POLICY", value_parser = policy, requires = "topic")]
    pub policy: Option<Match>,
    /// TOPIC is an MQTT topic even without / + or #
    #[arg(long, conflicts_with = "policy", requires = "topic")]
    pub mqtt: bool,
}

impl Spelling {
    /// What a name may mean, the likeliest first. An MQTT topic of one level looks like a URI.
    pub fn readings(&self, name: &str, may_guess_pattern: bool) -> Vec<Topics> {
        let (policy, uri) = pattern(name, self.policy.or((!may_guess_pattern).then_some(Match::Exact)));
        let uri = Topics { uri: Some(uri), r#match: Some(policy.name().to_owned()), topic: None };
        let mqtt = Topics { topic: Some(name.to_owned()), ..Topics::default() };
        match self.policy {
            None if self.mqtt || name.contains(['/', '+', '#']) => vec![mqtt],
            None if policy == Match::Exact => vec![uri, mqtt],
            _ => vec![uri],
        }
    }
}
