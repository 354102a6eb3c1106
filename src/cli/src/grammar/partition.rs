//! `signalbox partition`: the Raft groups that store persistent MQTT sessions.

use crate::commands::{self, Admin, Output, Wanted};
use crate::grammar::node_id;
use clap::Subcommand;
use procedures::Procedure;
use procedures::table::{PartitionMove, PartitionPause, PartitionRecover, PartitionResume};
use uuid::Uuid;

#[derive(Debug, Subcommand)]
pub enum PartitionCommand {
    /// Show the leader, replicas, lag and size of each partition, and the share of each node
    List,
    /// Move a replica to another node; pause the balancer first, or it may move one back
    Move {
        /// The partition's id, as `list` shows it
        partition: String,
        /// The whole id of the node that gives up its replica
        #[arg(long, value_parser = node_id)]
        from: Uuid,
        /// The whole id of the node that gets it
        #[arg(long, value_parser = node_id)]
        to: Uuid,
    },
    /// Keep the balancer from evening out nodes and from replacing absent ones, as during maintenance
    Pause,
    /// Let the balancer work again
    Resume,
    /// Continue the partitions that have lost a majority of their voters for good, from their best survivors
    ///
    /// Run it on any one node. Make sure first that the lost nodes do not run behind a cut: when they return,
    /// their replicas are discarded.
    Recover {
        /// Confirm that messages and sessions which only the lost nodes had will be gone
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
}

impl PartitionCommand {
    pub fn run(self, admin: &Admin) -> Output {
        let (request, done) = match self {
            Self::List => return commands::partitions::list(admin),
            Self::Move { partition, from, to } => {
                let request = PartitionMove { partition, from: from.into(), to: to.into() }.request();
                (request, "the move has begun; `signalbox partition list` shows it")
            }
            Self::Pause => (PartitionPause {}.request(), "the balancer is paused"),
            Self::Resume => (PartitionResume {}.request(), "the balancer works again"),
            Self::Recover { accept_data_loss } => {
                let recover = PartitionRecover { accept_data_loss: Some(accept_data_loss) };
                (recover.request(), "all partitions have a leader again")
            }
        };
        commands::order(admin, &Wanted::done(request, done))
    }
}
