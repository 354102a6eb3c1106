//! `signalbox consensus`: the core that decides over locks, consistent names and keys.

use crate::commands::{self, Admin, Output, Wanted};
use crate::grammar::node_id;
use clap::Subcommand;
use procedures::Procedure;
use procedures::table::{ConsensusRecover, ConsensusRemove, ConsensusTransfer};
use uuid::Uuid;

#[derive(Debug, Subcommand)]
pub enum ConsensusCommand {
    /// Show the role of the running node, the leader, and the members of the core
    Status,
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
    pub fn run(self, admin: &Admin) -> Output {
        let (request, done) = match self {
            Self::Status => return commands::consensus::status(admin),
            Self::Transfer { node } => {
                (ConsensusTransfer { node: node.map(String::from) }.request(), "leadership is handed over")
            }
            Self::Remove { node } => {
                (ConsensusRemove { node: node.into() }.request(), "the node is out of the core")
            }
            Self::Recover { accept_data_loss } => {
                let recover = ConsensusRecover { accept_data_loss: Some(accept_data_loss) };
                (recover.request(), "this node is the only voter; the others will join it")
            }
        };
        commands::order(admin, &Wanted::done(request, done))
    }
}
