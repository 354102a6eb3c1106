//! API specifications of the HTTP gateway, in Bondy's format (docs/reference/api-specs.md).
//!
//! ```text
//! JSON ─▶ Spec ─▶ Table ─find─▶ Route ─▶ Operation ─▶ Action ─▶ (result or error) ─▶ Reply
//! ```
//! Invariants: everything that does not depend on a request is computed at load; data of a request is never
//! read as an expression; loading and evaluating are bounded in depth and work.

mod action;
mod budget;
mod context;
mod error;
mod expr;
mod field;
mod form;
mod forward;
mod function;
mod headers;
mod media;
mod method;
mod openapi;
mod operation;
mod page;
mod pattern;
mod route;
mod scope;
mod security;
mod source;
mod spec;
mod status;
mod syntax;
mod table;
mod url;

pub use action::{Action, Document, Wamp, WampRequest};
pub use context::{Context, Input, Values};
pub use error::{EvalError, SpecError};
pub use expr::Expr;
pub use form::{Charset, Form, FormError, parse_form};
pub use forward::{Forward, ForwardRequest};
pub use headers::{HOP_BY_HOP, Headers};
pub use media::{Media, negotiate};
pub use method::Method;
pub use operation::{Operation, Reply};
pub use route::{Resource, Route};
pub use security::{Endpoint, Security};
pub use source::SPEC_BYTES_MAX;
pub use spec::Spec;
pub use status::{STATUSES, status_of};
pub use table::Table;
pub use url::normalize;
