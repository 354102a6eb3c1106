//! `signalbox ban`

use crate::commands::{Show, Wanted};
use crate::grammar::InRealm;
use clap::{Args, Subcommand};
use procedures::Procedure;
use procedures::table::{BanAdd, BanList, BanRemove, Banned, ConsoleFlapping};
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub enum BanCommand {
    /// Disconnect a user, a client id or an address on all nodes, and keep it out for a time
    Add {
        #[command(flatten)]
        who: Who,
        /// How long, such as 90s, 10m, 12h or 7d
        #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = time)]
        time: Duration,
        /// A note for other operators; the client does not get it
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        #[command(flatten)]
        at: InRealm,
    },
    /// List the bans of a realm
    List(InRealm),
    /// End a ban now
    Remove {
        #[command(flatten)]
        who: Who,
        #[command(flatten)]
        at: InRealm,
    },
    /// List the MQTT clients that connect again and again
    Flapping {
        /// Only those of this realm
        #[arg(short, long)]
        realm: Option<String>,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct Who {
    /// The name or an alias of a user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// An MQTT client id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// An IP address, or a network such as 10.1.0.0/16
    #[arg(long, value_name = "CIDR")]
    address: Option<String>,
}

impl BanCommand {
    pub fn order(self) -> Wanted {
        match self {
            Self::Add { who, time, reason, at } => {
                at.order(BanAdd { who: who.into(), seconds: Some(time.as_secs()), reason }, Show::Banned)
            }
            Self::List(at) => at.order(BanList::default(), Show::Table(BANS)),
            Self::Remove { who, at } => at.done("ban removed".to_owned(), BanRemove { who: who.into() }),
            Self::Flapping { realm } => {
                let request = ConsoleFlapping { realm, ..ConsoleFlapping::default() }.request();
                Wanted { request, show: Show::Table(FLAPPING) }
            }
        }
    }
}

impl From<Who> for Banned {
    fn from(Who { user, client_id, address }: Who) -> Self {
        Self { user, client_id, address }
    }
}

fn time(text: &str) -> Result<Duration, &'static str> {
    model::config::parse_time(text).ok_or("write a number and a unit, such as 90s, 10m, 12h or 7d")
}

const BANS: &[(&str, &str)] =
    &[("KIND", "kind"), ("VALUE", "value"), ("UNTIL", "until"), ("BY", "by"), ("REASON", "reason")];
const FLAPPING: &[(&str, &str)] = &[
    ("REALM", "realm"),
    ("CLIENT ID", "client_id"),
    ("USER", "user"),
    ("ADDRESS", "address"),
    ("CONNECTS", "connects"),
];
