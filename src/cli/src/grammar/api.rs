//! `signalbox api`: the specifications of the API gateway.

use crate::commands::{self, Show, Wanted, apis};
use crate::grammar::{Error, Options};
use clap::Subcommand;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Debug, Subcommand)]
pub enum ApiCommand {
    /// Find mistakes in specifications, and clashes between them, without a node
    Check {
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Serve specifications on all nodes; each replaces the one with its id
    Load {
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// List the specifications
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Print a specification
    Show { id: String },
    /// Stop serving a specification
    Remove { id: String },
}

impl ApiCommand {
    pub fn run(self, options: &Options) -> Result<ExitCode, Error> {
        let (procedure, args, show, json) = match self {
            Self::Check { files } => return Ok(apis::check(&files)),
            Self::Load { files } => return Ok(apis::load(&options.load()?, &files)),
            Self::List { json } => ("http_gateway.api.list", json!([]), Show::Table(COLUMNS), json),
            Self::Show { id } => ("http_gateway.api.get", json!([id]), Show::Fields, true),
            Self::Remove { id } => {
                ("http_gateway.api.delete", json!([id]), Show::Done(format!("{id} is removed")), false)
            }
        };
        Ok(commands::order(&options.load()?, &Wanted { procedure, args, kwargs: json!({}), show, json }))
    }
}

const COLUMNS: &[(&str, &str)] =
    &[("ID", "id"), ("REALM", "realm_uri"), ("HOST", "host"), ("ROUTES", "routes"), ("ORIGIN", "origin")];
