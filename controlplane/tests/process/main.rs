//! A whole control plane in the process of the test, with a stand-in for the data plane.

mod node;
mod supervise;
mod support;
