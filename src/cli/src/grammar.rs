//! The command line.

mod api;
mod ban;
mod consensus;
mod context;
mod coordination;
mod fleets;
pub mod import;
mod login;
pub mod messaging;
mod options;
mod partition;
mod realm_settings;
pub mod retained;
mod secret;
mod security;
mod webhook;

pub use options::{Error, Options};
pub use secret::Secret;
pub use security::{
    ApiKeyCommand, GrantCommand, GroupCommand, InRealm, SessionCommand, SourceCommand, TicketCommand,
    TokenCommand, UserCommand, realm_secure, realm_show,
};

use base::ids::Match;
use clap::{Args, Parser, Subcommand, ValueEnum};
use model::config::RealmConfig;
use model::history::History;
use model::rules::{Rules, RulesError, Traffic};
use model::snapshot::Anonymous;
use std::path::{Path, PathBuf};

/// A masterless, clustered application router: WAMP clients call procedures and publish events.
#[derive(Debug, Parser)]
#[command(name = "signalbox", version, after_help = EXAMPLES, disable_help_subcommand = true)]
pub struct Cli {
    #[command(flatten)]
    pub options: Options,
    /// Without a command: run.
    #[command(subcommand)]
    pub command: Option<Command>,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node: the control plane, which starts the data plane and starts it again when it dies
    Run,
    /// Run the control plane alone
    Control,
    /// Run the data plane alone; it waits for the control plane's routing table
    Data,
    /// Run the bridge alone: it sends the HTTP requests of upstreams, services and webhooks
    Bridge,
    #[command(flatten)]
    Messaging(messaging::MessagingCommand),
    /// Check a configuration file, or print the default
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Keep the addresses and credentials of nodes under names
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Show what the running node does
    Status,
    /// Show a live table of the cores of the running node, and the nodes of its cluster
    ///
    /// BUSY is the CPU time of the shard. CROSS is the share of its output that goes to other shards. P99 is
    /// the time from the start of a message's turn until its sends are ready.
    Top {
        /// Seconds between two tables
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=3_600))]
        interval: u64,
        /// Print so many tables and end [default: 1 if the output is no terminal]
        #[arg(long)]
        count: Option<u64>,
    },
    /// Make the running node read its configuration again; shows what changed and what needs a restart
    Reload,
    /// Use renewed certificates
    #[command(subcommand)]
    Tls(TlsCommand),
    /// Restart a part of the running node
    #[command(subcommand)]
    Restart(RestartCommand),
    /// Add, list or remove realms of the running node
    #[command(subcommand)]
    Realm(RealmCommand),
    /// Add, list, change or remove users of a realm
    #[command(subcommand)]
    User(UserCommand),
    /// Add, list or remove groups of users; for groups of sessions, see `session-group`
    #[command(subcommand)]
    Group(GroupCommand),
    /// Add, list or remove networks from where users may log in
    #[command(subcommand)]
    Source(SourceCommand),
    /// Add, list or remove what users and groups may do
    #[command(subcommand)]
    Grant(GrantCommand),
    /// List or end sessions of the whole cluster
    #[command(subcommand)]
    Session(SessionCommand),
    /// Keep users, client ids or addresses out for a time; list clients that flap
    #[command(subcommand)]
    Ban(ban::BanCommand),
    /// Make, list and remove the API keys of users
    #[command(subcommand)]
    ApiKey(ApiKeyCommand),
    /// Make tickets for logins, or make them void
    #[command(subcommand)]
    Ticket(TicketCommand),
    /// Add, list or remove bearer tokens of the admin endpoint
    #[command(subcommand)]
    Token(TokenCommand),
    #[command(flatten)]
    Coordination(coordination::CoordinationCommand),
    /// Check, load, list or remove specifications of the API gateway
    #[command(subcommand)]
    Api(api::ApiCommand),
    /// Bring the users and permissions of mosquitto or Crossbar.io along
    #[command(subcommand)]
    Import(import::ImportCommand),
    /// List, show and remove retained messages
    #[command(subcommand)]
    Retained(retained::RetainedCommand),
    /// Show the webhooks of the running node, list their failed events, or send those again
    #[command(subcommand)]
    Webhook(webhook::WebhookCommand),
    /// Copy the store of the running node, check a copy, or put one back while the node is stopped
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Show the cluster and its nodes, join another node, leave, or forget a node that is gone
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Show the consensus core, change its leader, remove a member, or recover from a lost majority
    #[command(subcommand)]
    Consensus(consensus::ConsensusCommand),
    /// Show the partitions of persistent MQTT sessions, move a replica, pause the balancer, or recover
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Repair the store of a node whose control plane is stopped
    #[command(subcommand)]
    Store(StoreCommand),
    /// Print the version
    Version,
    /// Print the completions of the command line for a shell
    Completions { shell: clap_complete::Shell },
    /// Write the manual pages to a folder
    Manual { folder: PathBuf },
}

#[derive(Debug, Subcommand)]
pub enum TlsCommand {
    /// Read certificates, keys and authorities again, with the rest of the configuration; open sessions stay
    Reload,
}

#[derive(Debug, Subcommand)]
pub enum RestartCommand {
    /// Drain the data plane and start it with the configuration as it is now; returns when clients are served
    /// again
    Data,
}

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Name all mistakes of a file, and what would keep a node with it from starting on this machine
    Check {
        file: Option<PathBuf>,
        /// The file is for another machine: only warn of CPUs, addresses and files that this one does not
        /// have
        #[arg(long)]
        elsewhere: bool,
    },
    /// Print the default configuration, every key explained
    Default,
}

#[derive(Debug, Subcommand)]
pub enum RealmCommand {
    /// Add a realm, or replace one that was added before; options that are left out have their defaults. It
    /// is usable at once and survives restarts
    Add(RealmArgs),
    /// List the realms of the configuration and those that were added
    List,
    /// Show who may log in to a realm, and how
    Show { name: String },
    /// Have grants decide what sessions of a realm may do: what is not granted is forbidden
    Secure {
        name: String,
        /// Methods of authentication that clients may use, the preferred first, such as wampcra,ticket
        #[arg(long, value_name = "METHODS", value_delimiter = ',')]
        methods: Vec<String>,
        /// Allow everything again
        #[arg(long, conflicts_with = "methods")]
        off: bool,
    },
    /// Add or overwrite realms with their users, groups, sources and grants from security files
    Load {
        /// TOML, or Bondy's JSON if the name ends in .json
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    #[command(flatten)]
    Setting(realm_settings::SettingCommand),
    /// Remove a realm that was added; its sessions are closed
    Remove { name: String },
}

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// List the nodes as the running node sees them
    Members,
    /// Show how far the running node has joined, and whether all nodes hold the same data
    Status,
    /// List the objects that two nodes changed at the same time, and the value that is used
    Conflicts,
    /// Ask a node for membership until it answers; for seeds that no configuration has
    Join {
        /// Host and port of cluster.address there, such as 10.0.0.1:18083
        #[arg(value_name = "HOST:PORT", value_parser = target)]
        target: String,
    },
    /// Send clients away from full nodes until all nodes have about as many
    ///
    /// The clients reconnect, and their load balancer picks a node. Interrupting the command ends the moves.
    Rebalance {
        /// Sessions to end each second, in the whole cluster
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
        rate: u64,
        /// Only show the sessions of each node, and how many would move
        #[arg(long)]
        dry_run: bool,
    },
    /// Move all replicas to other nodes and leave the cluster; the running node goes on alone
    Leave,
    /// Remove a node that is down or has left from the running node's list
    ///
    /// Its replicas are replaced. A partition whose majority is forgotten goes on with what the other nodes
    /// have, so never forget nodes that may still run behind a cut.
    Forget {
        /// The node's whole id, as `members` shows it
        #[arg(value_parser = node_id)]
        node: uuid::Uuid,
    },
}

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Copy the store while the node runs; without a file, to backups in its data folder
    Create { file: Option<PathBuf> },
    /// Read everything in a copy
    Verify { file: PathBuf },
    /// Put a copy in the place of the store, which is kept under another name. The node must be stopped
    Restore {
        file: PathBuf,
        /// Restore locks and the raft store too, with this node as the only voter. Use it only when no
        /// other node has them
        #[arg(long)]
        consensus: bool,
        /// Restore persistent MQTT sessions too. Messages that were queued then are delivered again
        #[arg(long)]
        mqtt: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Set an unusable store aside under a name with the time; the next start makes a new one
    Reset,
}

#[derive(Debug, Args)]
pub struct RealmArgs {
    /// A WAMP URI, not below "wamp."
    #[arg(value_parser = realm_name)]
    name: String,
    /// Enforce every rule of the specification instead of accepting what real clients send
    #[arg(long)]
    strict: bool,
    /// Allow only 0-9, a-z and _ in the components of URIs
    #[arg(long)]
    uri_strict: bool,
    /// Who may join without credentials
    #[arg(long, value_enum, default_value_t = Who::Loopback)]
    anonymous: Who,
    /// TOML file with features_off, bounds, mqtt keys and [[role]], as in a [[realm]] of the configuration
    #[arg(long, value_name = "FILE", value_parser = rules)]
    rules: Option<Rules>,
    /// Only nodes with this tag serve the realm's clients and store its partitions
    #[arg(long, value_name = "TAG", value_parser = node_tag)]
    node_tag: Option<String>,
    /// Shared registrations and subscriptions prefer the sender's node, then its failure domain
    #[arg(long)]
    prefer_local: bool,
    /// Keep the events of a topic for wamp.subscription.get_events; "prefix:" or "wildcard:" before it makes
    /// it a pattern. May be given more than once
    #[arg(long, value_name = "TOPIC", value_parser = history)]
    history: Vec<History>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Who {
    Nobody,
    /// Clients on this machine
    Loopback,
    Anybody,
}

fn node_id(text: &str) -> Result<uuid::Uuid, &'static str> {
    text.parse().map_err(|_| "not a whole id, as `signalbox cluster members` shows it")
}

impl TryFrom<RealmArgs> for RealmConfig {
    type Error = RulesError;

    fn try_from(args: RealmArgs) -> Result<Self, RulesError> {
        let anonymous = match args.anonymous {
            Who::Nobody => Anonymous::Nobody,
            Who::Loopback => Anonymous::Loopback,
            Who::Anybody => Anonymous::Anybody,
        };
        let rules = args.rules.unwrap_or_default();
        let Traffic { node_tag, prefer_local } = rules.traffic().clone();
        let rules = rules.with_traffic(Traffic {
            node_tag: args.node_tag.unwrap_or(node_tag),
            prefer_local: args.prefer_local || prefer_local,
        })?;
        let (name, strict, uri_strict) = (args.name, args.strict, args.uri_strict);
        Ok(Self { name, strict, uri_strict, anonymous, rules, histories: args.history })
    }
}

fn target(text: &str) -> Result<String, String> {
    let is_target = text
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0));
    if is_target { Ok(text.to_owned()) } else { Err("allowed: HOST:PORT, such as 10.0.0.1:18083".to_owned()) }
}

fn rules(file: &str) -> Result<Rules, String> {
    let file = Path::new(file);
    let text = options::read(file).map_err(|error| error.to_string())?;
    Rules::parse(&text, file).map_err(|error| error.to_string())
}

fn node_tag(text: &str) -> Result<String, String> {
    if !text.is_empty() {
        model::roles::check_tag(text).map_err(|error| error.to_string())?;
    }
    Ok(text.to_owned())
}

fn realm_name(text: &str) -> Result<String, String> {
    if RealmConfig::is_valid_name(text) {
        return Ok(text.to_owned());
    }
    Err("allowed: a WAMP URI, such as com.example.app, not below \"wamp.\"".to_owned())
}

fn history(text: &str) -> Result<History, String> {
    let named = |policy: Match| Some((policy, text.strip_prefix(policy.name())?.strip_prefix(':')?));
    let (policy, uri) = Match::ALL.into_iter().find_map(named).unwrap_or((Match::Exact, text));
    let mut histories = [History::of(policy, uri)];
    History::check_all(&mut histories).map_err(|error| error.to_string())?;
    let [history] = histories;
    Ok(history)
}

const EXAMPLES: &str = "\
Examples:
  signalbox                                  run a node on loopback with the embedded default
  signalbox --cores 0-3 --data-dir /srv/sb   the same on four cores, its data elsewhere
  signalbox config default > signalbox.toml  write the default configuration to a file and edit it
  signalbox config check signalbox.toml      find mistakes in it
  signalbox run --config signalbox.toml      run a node with it
  signalbox status                           what the running node does
  signalbox sub 'sensors/#'                  print what MQTT devices publish
  signalbox pub com.example.news hello       publish an event
  signalbox call com.example.add 2 3         call a procedure
  signalbox reload                           apply changes of its configuration
  signalbox restart data                     the same for those that need new shards or listeners
  signalbox realm add com.example.app        open a realm without a restart
  signalbox cluster members                  the nodes of the cluster as the running node sees them

Signals: SIGTERM and SIGINT drain (sessions end, connections close) and exit. \
SIGHUP reads the configuration again.";

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;
    use model::config::Cores;
    use model::rules::Bound;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn options_may_follow_the_command() {
        let cli = Cli::try_parse_from(["signalbox", "data", "--config", "a.toml", "--cores", "0-1"]).unwrap();
        assert!(matches!(cli.command, Some(Command::Data)));
        assert_eq!(cli.options.config, Some(PathBuf::from("a.toml")));
        assert_eq!(cli.options.cores, Some(Cores::List(vec![0, 1])));
    }

    #[test]
    fn the_data_plane_is_started_with_the_options_that_were_given() {
        let options = |arguments: &[&str]| Cli::try_parse_from(arguments).unwrap().options.of_data_plane();
        assert_eq!(options(&["signalbox"]), ["data"]);
        let given = ["signalbox", "run", "--config", "a.toml", "--data-dir", "d", "--cores", "0,1,3"];
        let expected = ["data", "--config", "a.toml", "--data-dir", "d", "--cores", "0-1,3"];
        assert_eq!(options(&given), expected);
    }

    #[test]
    fn wrong_arguments_are_refused() {
        for wrong in [
            &["signalbox", "--cores", "x"][..],
            &["signalbox", "--cores", "0-128"],
            &["signalbox", "realm", "add", "wamp.x"],
            &["signalbox", "realm", "add", "a", "--anonymous", "all"],
            &["signalbox", "realm", "add", "a", "--rules", "/nonexistent/rules.toml"],
            &["signalbox", "realm"],
            &["signalbox", "restart"],
            &["signalbox", "cluster", "join", "10.0.0.1"],
            &["signalbox", "cluster", "forget", "x"],
            &["signalbox", "fly"],
        ] {
            assert!(Cli::try_parse_from(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn rules_of_a_realm_come_from_a_file() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        std::io::Write::write_all(&mut file, b"uri_max = 64\n[[role]]\nname = \"a\"\nfeatures_off = []")
            .unwrap();
        let path = file.path().to_str().unwrap();
        let cli = Cli::try_parse_from(["signalbox", "realm", "add", "a", "--rules", path]).unwrap();
        let Some(Command::Realm(RealmCommand::Add(args))) = cli.command else { panic!("another") };
        let rules = RealmConfig::try_from(args).unwrap().rules;
        assert_eq!((rules.bounds.get(Bound::Uri), rules.roles()[0].name.as_str()), (64, "a"));
    }
}
