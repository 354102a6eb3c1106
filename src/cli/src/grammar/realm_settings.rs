//! Commands that change one security setting of a realm.

use super::fleets::CertificateArgs;
use crate::commands::Wanted;
use clap::{Args, Subcommand};
use procedures::Procedure;
use procedures::table::{DecisionsClear, RealmUpdate};
use serde_json::{Map, Value, json};

#[derive(Debug, Subcommand)]
pub enum SettingCommand {
    /// Have a procedure decide over the logins of users that the realm does not store
    Authenticator {
        #[command(flatten)]
        procedure: ProcedureArgs,
        /// Methods that it decides, such as ticket,wampcra; without it, ticket
        #[arg(long, value_name = "METHODS", value_delimiter = ',', conflicts_with = "off")]
        methods: Vec<String>,
    },
    /// Have a procedure decide over requests that no grant allows and no denial forbids
    Authorizer {
        #[command(flatten)]
        procedure: ProcedureArgs,
        /// Groups whose requests it decides, or "all"
        #[arg(long, value_delimiter = ',', required_unless_present = "off", conflicts_with = "off")]
        roles: Vec<String>,
    },
    /// Let clients with a certificate log in although the realm does not store their user
    Certificates {
        name: String,
        #[command(flatten)]
        certificates: CertificateArgs,
    },
    /// Accept subscriptions by patterns that no grant covers; they deliver only what is granted
    WideSubscriptions {
        name: String,
        /// Refuse them again
        #[arg(long)]
        off: bool,
    },
    /// Make all nodes forget what a realm's deciding procedures said; what gets no new yes is revoked
    ClearDecisions { name: String },
    /// Limit the sessions and requests of a realm on each node; 0 is no limit, and omitted limits stay
    Limits {
        name: String,
        #[command(flatten)]
        limits: LimitArgs,
    },
}

#[derive(Debug, Args)]
pub struct ProcedureArgs {
    /// The realm
    name: String,
    #[arg(required_unless_present = "off")]
    procedure: Option<String>,
    /// The realm in which the procedure is registered, if it is another one
    #[arg(long, value_name = "REALM")]
    in_realm: Option<String>,
    /// No answer within this time is a refusal; without it, 5000
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<u32>,
    /// How long an answer with cache: true is used again; without it, 60000
    #[arg(long, value_name = "MS")]
    cache_ms: Option<u32>,
    /// Ask no procedure any more
    #[arg(long, conflicts_with_all = ["procedure", "in_realm", "timeout_ms", "cache_ms"])]
    off: bool,
}

#[derive(Debug, Args)]
#[group(required = true)]
pub struct LimitArgs {
    /// Sessions of the realm
    #[arg(long, value_name = "COUNT", conflicts_with = "off")]
    sessions_max: Option<u32>,
    /// Sessions of one user
    #[arg(long, value_name = "COUNT", conflicts_with = "off")]
    user_sessions_max: Option<u32>,
    /// Requests a second of the realm
    #[arg(long, value_name = "RATE", conflicts_with = "off")]
    message_rate_max: Option<u32>,
    /// Requests a second of one user
    #[arg(long, value_name = "RATE", conflicts_with = "off")]
    user_message_rate_max: Option<u32>,
    /// Shortest name of a new user; 3 by default
    #[arg(long, value_name = "BYTES", conflicts_with = "off")]
    username_bytes_min: Option<u32>,
    /// Shortest new password; 6 by default
    #[arg(long, value_name = "BYTES", conflicts_with = "off")]
    password_bytes_min: Option<u32>,
    /// Remove all limits that the realm has set
    #[arg(long)]
    off: bool,
}

impl SettingCommand {
    pub fn order(self) -> Wanted {
        match self {
            Self::Authenticator { procedure, methods } => {
                procedure.order("authenticator", "authmethods", &methods)
            }
            Self::Authorizer { procedure, roles } => procedure.order("authorizer", "roles", &roles),
            Self::Certificates { name, certificates } => {
                update(&name, "certificates", certificates.setting())
            }
            Self::WideSubscriptions { name, off } => {
                update(&name, "wide_subscriptions", (!off).then_some(true.into()))
            }
            Self::ClearDecisions { name } => {
                Wanted::done(DecisionsClear {}.in_realm(&name), format!("decisions of realm {name} cleared"))
            }
            Self::Limits { name, limits } => {
                let all = [
                    ("sessions_max", limits.sessions_max),
                    ("user_sessions_max", limits.user_sessions_max),
                    ("message_rate_max", limits.message_rate_max),
                    ("user_message_rate_max", limits.user_message_rate_max),
                    ("username_bytes_min", limits.username_bytes_min),
                    ("password_bytes_min", limits.password_bytes_min),
                ];
                let given: Map<_, _> = all
                    .into_iter()
                    .filter_map(|(key, limit)| Some((key.to_owned(), limit?.into())))
                    .collect();
                update(&name, "limits", (!limits.off).then(|| given.into()))
            }
        }
    }
}

impl ProcedureArgs {
    fn order(self, field: &str, list: &str, names: &[String]) -> Wanted {
        let setting = json!({
            "procedure": self.procedure, "realm": self.in_realm, list: names,
            "timeout_ms": self.timeout_ms, "cache_ms": self.cache_ms,
        });
        update(&self.name, field, (!self.off).then_some(setting))
    }
}

fn update(realm: &str, field: &str, value: Option<Value>) -> Wanted {
    let text = format!("{field} of realm {realm} {}", if value.is_some() { "set" } else { "removed" });
    Wanted::done(RealmUpdate { settings: json!({ field: value }) }.in_realm(realm), text)
}
