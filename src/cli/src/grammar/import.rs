//! `signalbox import`

use crate::grammar::InRealm;
use clap::{ArgGroup, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Add the users of a password file with their hashes, and the rules of an ACL file as grants
    #[command(group(ArgGroup::new("files").args(["passwords", "acl"]).required(true).multiple(true)))]
    Mosquitto {
        /// The password_file of mosquitto.conf
        #[arg(long, value_name = "FILE")]
        passwords: Option<PathBuf>,
        /// The acl_file of mosquitto.conf; without it, every user may read and write every topic
        #[arg(long, value_name = "FILE")]
        acl: Option<PathBuf>,
        /// Only show what would be imported, and what would not
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        at: InRealm,
    },
    /// Add the realms, roles and static users of a Crossbar.io node
    Crossbar {
        /// Its configuration in JSON or YAML, usually .crossbar/config.json
        file: PathBuf,
        /// Only show what would be imported, and what would not
        #[arg(long)]
        dry_run: bool,
    },
}
