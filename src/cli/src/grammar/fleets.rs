//! The arguments of `grant check` and `realm certificates`.

use super::messaging::{looks_like_mqtt, pattern};
use base::ids::Match;
use clap::Args;
use clap::builder::PossibleValuesParser;
use model::security::certificate::NameField;
use procedures::table::Explain;
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// A user, or "anonymous"
    user: String,
    /// Such as call, publish, subscribe or register
    permission: String,
    /// A URI, a pattern such as com.example.> or com.*.news, or an MQTT topic or filter such as sensors/#
    uri: String,
    /// Take URI as it is, and compare it in this way
    #[arg(long = "match", value_parser = PossibleValuesParser::new(Match::NAMES))]
    policy: Option<String>,
    /// Take URI as MQTT's, though it has no /, + or #
    #[arg(long, conflicts_with = "policy")]
    mqtt: bool,
    /// The client id of an MQTT client
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// A group that a token or an authenticator gives the user. May be given more than once
    #[arg(short, long = "group", value_name = "GROUP")]
    groups: Vec<String>,
}

#[derive(Debug, Args)]
pub struct CertificateArgs {
    /// A group that they belong to. May be given more than once
    #[arg(short, long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Where the user name is; without it, common_name
    #[arg(long, value_name = "FIELD", value_parser = PossibleValuesParser::new(NameField::NAMES))]
    name_from: Option<String>,
    /// Only certificates that an authority with this common name has signed
    #[arg(long, value_name = "NAME")]
    issuer: Option<String>,
    /// MQTT clients with a certificate must use their user name as the client id
    #[arg(long)]
    bind_client_id: bool,
    /// Admit only the certificates of stored users again
    #[arg(long, conflicts_with_all = ["groups", "name_from", "issuer", "bind_client_id"])]
    off: bool,
}

impl CheckArgs {
    pub(super) fn question(self) -> Explain {
        let Self { user, permission, uri, policy, mqtt, client_id, groups } = self;
        let (permission, groups) = (long_name(&permission), (!groups.is_empty()).then(|| groups.join(",")));
        let is_of_topics = matches!(&*permission, "wamp.publish" | "wamp.subscribe");
        let (uri, policy, topic) = match policy {
            Some(policy) => (Some(uri), Some(policy), None),
            None if mqtt || is_of_topics && looks_like_mqtt(&uri) => (None, None, Some(uri)),
            None if matches!(&*permission, "wamp.subscribe" | "wamp.register") => {
                let (policy, uri) = pattern(&uri, None);
                (Some(uri), Some(policy.name().to_owned()), None)
            }
            None => (Some(uri), None, None),
        };
        Explain { user, permission, uri, policy, topic, client_id, groups }
    }
}

impl CertificateArgs {
    pub(super) fn setting(self) -> Option<Value> {
        let Self { groups, name_from, issuer, bind_client_id, off } = self;
        let setting = json!({
            "groups": groups, "name_from": name_from, "issuer": issuer, "bind_client_id": bind_client_id,
        });
        (!off).then_some(setting)
    }
}

/// The full name of a permission.
pub(super) fn long_name(permission: &str) -> String {
    if permission.contains('.') { permission.to_owned() } else { format!("wamp.{permission}") }
}
