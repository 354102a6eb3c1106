//! `signalbox consensus`: the core that decides over locks, consistent names and keys.

use crate::commands::{self, Show, Wanted};
use crate::grammar::node_id;
use clap::Subcommand;
use model::config::Config;
use serde_json::json;
use std::process::ExitCode;
use uuid::Uuid;

#[derive(Debug, Subcommand)]
pub enum ConsensusCommand {
    /// Show the role of the running node, the leader, and the members of the core
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Make another voter the leader
    Transfer {
        /// The id of the voter; without one, the leader chooses
        #[arg(value_parser = node_id)]
        node: Option<Uuid>,
    },
    /// Take a voter or standby out of the core; if it runs, it stays out until it is restarted
    Remove {
        /// The node's whole id, as `status` shows it
        #[arg(value_parser = node_id)]
        node: Uuid,
    },
    /// Make the running node the only voter, after a majority of the voters is lost for good
    ///
    /// Run it on one node only: the survivor whose `status` shows the greatest last index. The other nodes
    /// join it by themselves. Make sure first that the lost nodes do not run behind a cut.
    Recover {
        /// Confirm that writes which only the lost nodes had will be gone
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
}

impl ConsensusCommand {
    pub fn run(self, config: &Config) -> ExitCode {
        let (procedure, args, kwargs, done) = match self {
            Self::Status { json } => return commands::consensus::status(config, json),
            Self::Transfer { node } => {
                let kwargs = json!({ "node": node.map(|node| node.to_string()) });
                ("consensus.transfer", json!([]), kwargs, "leadership is handed over")
            }
            Self::Remove { node } => {
                ("consensus.remove", json!([node.to_string()]), json!({}), "the node is out of the core")
            }
            Self::Recover { accept_data_loss } => {
                let kwargs = json!({ "accept_data_loss": accept_data_loss });
                (
                    "consensus.recover",
                    json!([]),
                    kwargs,
                    "this node is the only voter; the others will join it",
                )
            }
        };
        let show = Show::Done(done.to_owned());
        commands::order(config, &Wanted { procedure, args, kwargs, show, json: false })
    }
}
