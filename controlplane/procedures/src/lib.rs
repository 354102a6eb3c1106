//! The control plane's procedures and admin routes, each declared once in [`table`]. Pure.
//!
//! ```text
//!                 ┌▶ a struct of its arguments ─▶ commands build it, handlers get it
//! a declaration ──┼▶ a variant of its service's enum ─▶ the match that calls the handlers
//!                 └▶ permission, routes, paging, shapes ─▶ the router and /openapi.json
//! ```

#[macro_use]
mod arguments;
mod call;
mod declaration;
mod kinds;
mod listing;
mod page;
mod rejection;
mod route;
pub mod table;

pub use arguments::{Field, Procedure, Request};
pub use call::Call;
pub use declaration::{Declaration, Need, Parameter, Route, Section, Service};
pub use kinds::{GROUPS_MAX, Key, Kind};
pub use listing::{Listing, Paging};
pub use page::{IdPage, KeyPage, Page, RESULT_BYTES_MAX, RowPage};
pub use rejection::Rejection;
pub use route::{Layout, Passed};
