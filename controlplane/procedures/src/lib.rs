//! The control plane's procedures and admin routes, each declared once in [`table`]. Pure.
//!
//! ```text
//!                 ┌▶ a struct of its arguments ─▶ commands build it, handlers get it
//! a declaration ──┼▶ a variant of its service's enum ─▶ the match that calls the handlers
//!                 ├▶ the type of its result, from `types` ─▶ handlers return it, commands read it
//!                 └▶ permission, audit, routes, schemas ─▶ the router and /openapi.json
//! ```

#[macro_use]
mod arguments;
mod call;
mod declaration;
#[macro_use]
mod json;
mod kinds;
mod listing;
mod page;
mod rejection;
mod route;
pub mod table;
pub mod types;

pub use arguments::{Field, Procedure, Request};
pub use call::Call;
pub use declaration::{Audit, Declaration, Need, Parameter, Route, Section, Service};
pub use json::{Returns, SchemaOf};
pub use kinds::{GROUPS_MAX, Key, Kind, Scalar};
pub use listing::Listing;
pub use page::{IdPage, KeyPage, Page, RESULT_BYTES_MAX, RowPage};
pub use rejection::Rejection;
pub use route::{Layout, Passed};
