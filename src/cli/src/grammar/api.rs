//! `signalbox api`: the specifications of the API gateway.

use crate::commands::{self, Output, Show, Wanted, apis};
use crate::grammar::{Error, Options};
use clap::Subcommand;
use procedures::Procedure;
use procedures::table::{ApiDelete, ApiGet, ApiList};
use std::path::PathBuf;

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
    pub fn run(self, options: &Options) -> Result<Output, Error> {
        let wanted = match self {
            Self::Check { files } => return Ok(apis::check(&files)),
            Self::Load { files } => return Ok(apis::load(&options.load()?, &files)),
            Self::List { json } => {
                Wanted { request: ApiList::default().request(), show: Show::Table(COLUMNS), json }
            }
            Self::Show { id } => Wanted { request: ApiGet { id }.request(), show: Show::Fields, json: true },
            Self::Remove { id } => {
                Wanted::done(ApiDelete { id: id.clone() }.request(), format!("{id} is removed"))
            }
        };
        Ok(commands::order(&options.load()?, &wanted))
    }
}

const COLUMNS: &[(&str, &str)] =
    &[("ID", "id"), ("REALM", "realm_uri"), ("HOST", "host"), ("ROUTES", "routes"), ("ORIGIN", "origin")];
