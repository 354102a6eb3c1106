//! `signalbox pub`, `sub`, `call` and `reply`.

use super::login::LoginArgs;
use base::ids::Match;
use clap::{Args, Subcommand};
use std::ffi::OsString;
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub enum MessagingCommand {
    /// Publish to a WAMP or MQTT topic
    ///
    /// Without ARG, standard input is the message, unless it is a terminal.
    #[command(after_help = STATUSES)]
    Pub(Box<Pub>),
    /// Print what is published to topics, patterns or MQTT filters
    #[command(after_help = STATUSES)]
    Sub(Box<Sub>),
    /// Call a procedure and print its results, progressive ones as they come
    #[command(after_help = STATUSES)]
    Call(Box<Call>),
    /// Answer the calls of a procedure: with their own arguments, with ARG, or with a command's output
    #[command(after_help = STATUSES)]
    Reply(Box<Reply>),
}

#[derive(Debug, Args)]
pub struct Pub {
    /// A URI such as com.example.news, or an MQTT topic such as sensors/kitchen
    pub topic: String,
    #[command(flatten)]
    pub content: Content,
    /// Publish each line of standard input as a message
    #[arg(short, long, conflicts_with = "stdin")]
    pub lines: bool,
    /// Keep the message for later subscribers
    #[arg(long)]
    pub retain: bool,
    /// For an MQTT topic; with 0 a refusal goes unnoticed
    #[arg(short, long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(..=2))]
    pub qos: u8,
    /// Wait this long for an acknowledgement; 0: for ever
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub spelling: Spelling,
    #[command(flatten)]
    pub joining: Joining,
}

#[derive(Debug, Args)]
pub struct Sub {
    /// A URI, a pattern such as com.example.> or com.*.news, or an MQTT filter such as sensors/#
    #[arg(required = true, value_name = "TOPIC")]
    pub topics: Vec<String>,
    /// Take TOPIC as a URI, and compare by exact, prefix or wildcard
    #[arg(long = "match", value_name = "POLICY", value_parser = policy, conflicts_with = "mqtt")]
    pub policy: Option<Match>,
    /// End after so many messages
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// End after this time; 0: never
    #[arg(long, value_name = "SECONDS", default_value = "0", value_parser = duration)]
    pub timeout: Duration,
    /// The highest QoS at which messages come over MQTT
    #[arg(short, long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=2))]
    pub qos: u8,
    /// Leave out retained messages
    #[arg(long)]
    pub no_retained: bool,
    /// Print only payloads, unescaped, each with a newline unless --count is 1
    #[arg(long)]
    pub raw: bool,
    /// Connect again when the connection is lost
    #[arg(long)]
    pub reconnect: bool,
    #[command(flatten)]
    pub spelling: Spelling,
    #[command(flatten)]
    pub joining: Joining,
}

#[derive(Debug, Args)]
pub struct Call {
    /// A URI such as com.example.add
    pub procedure: String,
    #[command(flatten)]
    pub content: Content,
    /// Make a call for each line of standard input, one after the other
    #[arg(short, long, conflicts_with = "stdin")]
    pub lines: bool,
    /// Cancel a call that takes longer; 0: never
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = duration)]
    pub timeout: Duration,
    /// Print results unescaped, with a newline only between the calls of --lines
    #[arg(long)]
    pub raw: bool,
    #[command(flatten)]
    pub joining: Joining,
}

#[derive(Debug, Args)]
pub struct Reply {
    /// A URI, or a pattern such as com.example.> or com.*.add
    pub procedure: String,
    #[command(flatten)]
    pub content: Content,
    /// Answer with the arguments of the call; this is the default
    #[arg(long, conflicts_with_all = ["args", "keywords", "stdin", "command"])]
    pub echo: bool,
    /// Answer with the output of this line of /bin/sh. It gets the arguments as "$1", "$2", ... and on
    /// standard input
    #[arg(long, value_name = "LINE", conflicts_with_all = ["args", "keywords", "stdin"])]
    pub command: Option<String>,
    /// Send each line of the command's output as a progressive result, if the caller takes those
    #[arg(long, requires = "command")]
    pub progress: bool,
    /// Commands that may run at once
    #[arg(long, value_name = "N", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=256))]
    pub concurrency: u16,
    /// Kill a command that runs longer; 0: never
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = duration)]
    pub timeout: Duration,
    /// Take PROCEDURE as it is, and compare by exact, prefix or wildcard
    #[arg(long = "match", value_name = "POLICY", value_parser = policy)]
    pub policy: Option<Match>,
    /// Share the procedure with other callees, by a policy such as roundrobin
    #[arg(long, value_name = "POLICY")]
    pub invoke: Option<String>,
    /// End after so many calls
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// Connect again when the connection is lost
    #[arg(long)]
    pub reconnect: bool,
    #[command(flatten)]
    pub joining: Joining,
}

#[derive(Debug, Args)]
pub struct Content {
    /// JSON if it parses, and text if not; a last "-" stands for --stdin
    #[arg(value_name = "ARG", allow_negative_numbers = true)]
    pub args: Vec<OsString>,
    /// A keyword argument. May be given more than once
    #[arg(short, long = "kwarg", value_name = "KEY=VALUE", value_parser = keyword)]
    pub keywords: Vec<(String, String)>,
    /// Add all of standard input as the last argument
    #[arg(short, long)]
    pub stdin: bool,
    /// Send text, even if it is JSON
    #[arg(long, conflicts_with = "binary")]
    pub text: bool,
    /// Send bytes, even if they are text
    #[arg(long)]
    pub binary: bool,
}

#[derive(Debug, Args)]
pub struct Spelling {
    /// Take TOPIC as MQTT's, though it has no /, + or #
    #[arg(long, conflicts_with = "wamp")]
    pub mqtt: bool,
    /// Take TOPIC as a URI, though it has a / or +
    #[arg(long)]
    pub wamp: bool,
    /// The MQTT client id [default: one that the node assigns]
    #[arg(short = 'i', long, value_name = "ID")]
    pub client_id: Option<String>,
}

#[derive(Debug, Args)]
pub struct Joining {
    /// The realm to join [default: the context's, the only one, or realm1]
    #[arg(short, long)]
    pub realm: Option<String>,
    #[command(flatten)]
    pub login: LoginArgs,
}

impl Spelling {
    pub fn is_mqtt(&self, topic: &str) -> bool {
        self.mqtt || !self.wamp && looks_like_mqtt(topic)
    }
}

pub(super) fn looks_like_mqtt(topic: &str) -> bool {
    topic.contains(['/', '+', '#'])
}

/// Seconds, or a number with `ms`, `s`, `m` or `h`.
fn duration(text: &str) -> Result<Duration, &'static str> {
    let units = [("ms", 0.001), ("s", 1.0), ("m", 60.0), ("h", 3_600.0), ("", 1.0)];
    let seconds =
        units.into_iter().find_map(|(unit, by)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * by));
    let time = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    time.filter(|time| *time <= TIMEOUT_MAX).ok_or("allowed: a time such as 2.5, 500ms or 10m, up to a year")
}

fn keyword(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.into(), value.into())).ok_or("allowed: KEY=VALUE")
}

/// Without a policy, `a.>` and `a.` are prefixes, and `a.*.c` and `a..c` are wildcards.
pub fn pattern(text: &str, policy: Option<Match>) -> (Match, String) {
    if let Some(policy) = policy {
        return (policy, text.to_owned());
    }
    let (parents, last) = text.split_at(text.rfind('.').map_or(0, |dot| dot + 1));
    if last == ">" || last.is_empty() && !text.contains("..") {
        return (Match::Prefix, parents.to_owned());
    }
    let components: Vec<_> = text.split('.').map(|it| if it == "*" { "" } else { it }).collect();
    (if components.contains(&"") { Match::Wildcard } else { Match::Exact }, components.join("."))
}

pub(super) fn policy(text: &str) -> Result<Match, &'static str> {
    Match::ALL.into_iter().find(|policy| policy.name() == text).ok_or("allowed: exact, prefix or wildcard")
}

const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);
const STATUSES: &str = "Exit status: 0 done, 1 another failure, 2 wrong command line, 3 no connection, \
    4 refused, 5 the callee's error, 6 time-out, 130 interrupted.";
