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
    List,
    /// Print a specification
    Show { id: String },
    /// Stop serving a specification
    Remove { id: String },
}

impl ApiCommand {
    pub fn run(self, options: &Options) -> Result<Output, Error> {
        let wanted = match self {
            Self::Check { files } => return Ok(apis::check(&files, options.json)),
            Self::Load { files } => return Ok(apis::load(&options.admin()?, &files)),
            Self::List => Wanted { request: ApiList::default().request(), show: Show::Table(COLUMNS) },
            Self::Show { id } => Wanted { request: ApiGet { id }.request(), show: Show::Json },
            Self::Remove { id } => {
                Wanted::done(ApiDelete { id: id.clone() }.request(), format!("{id} is removed"))
            }
        };
        Ok(commands::order(&options.admin()?, &wanted))
    }
}

const COLUMNS: &[(&str, &str)] =
    &[("ID", "id"), ("REALM", "realm_uri"), ("HOST", "host"), ("ROUTES", "routes"), ("ORIGIN", "origin")];
