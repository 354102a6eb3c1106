//! The parts of the admin endpoint's interface that the commands know too.

use std::time::Duration;

/// The file in the data folder with the token of the node's own operator.
pub const OPERATOR_FILE: &str = "operator.token";
/// How long loading security files may take.
pub const LONG_ORDER_MAX: Duration = Duration::from_secs(3_600);
