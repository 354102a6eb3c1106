//! The API gateway and the bridge, on real nodes.

mod logins;
mod specs;

mod bad_requests;
mod bridge;
mod direct;
mod formats;
mod heads;
mod rights;
mod routes;
mod streams;
mod subscriptions;
