//! Users and permissions of realms, in the form that the control plane sends to the data plane.
//!
//! Prototypes are resolved: a [`RealmSecurity`] has everything that holds in its realm but the users, who are
//! many and travel one by one. The messages are MessagePack with named fields, so planes of different builds
//! read each other's: unknown fields are skipped, and missing ones get their default.

pub mod ban;
pub mod certificate;
pub mod change;
pub mod credential;
pub mod dynamic_auth;
pub mod file;
mod jose;
pub mod json;
pub mod jwks;
pub mod method;
pub mod network;
pub mod object;
pub mod opaque;
pub mod order;
pub mod permission;
pub mod placeholder;
pub mod policy;
pub mod rule;
pub mod token;
pub mod wamp_options;

pub use certificate::Certificates;
pub use change::SecurityChange;
pub use credential::Credential;
pub use dynamic_auth::{AuthCallback, Authenticator, Authorizer};
pub use method::Method;
pub use network::Network;
pub use object::{
    ApiKey, Grant, Group, RealmLimits, RealmSecurity, Resource, Roles, Source, User, VerifyingKey, folded,
};
pub use permission::{Permission, PermissionSet};
pub use placeholder::Names;
pub use policy::{Access, Coverage, Policy};
pub use rule::Rule;
pub use wamp_options::{MetaEvents, WampOptions};
