//! The HTTP status of each WAMP error.

use super::function::integer;
use codec::wamp::OwnedValue;

/// The status of an error, unless a specification names another.
pub fn status_of(error: &str) -> u16 {
    let renamed = own_name(error);
    let error = renamed.as_deref().unwrap_or(error);
    STATUSES.iter().find(|(uri, _)| *uri == error).map_or(500, |(_, status)| *status)
}

/// Our name for an error of Bondy.
pub(super) fn own_name(error: &str) -> Option<String> {
    error.strip_prefix("bondy.error.").map(|name| format!("signalbox.error.{name}"))
}

pub(super) fn from_value(value: &OwnedValue) -> Option<u16> {
    u16::try_from(integer(value)?).ok().filter(|status| (200..600).contains(status))
}

pub(super) const EXPECTED: &str = "a status from 200 to 599";

/// Every other error is 500.
pub const STATUSES: &[(&str, u16)] = &[
    ("wamp.error.canceled", 400),
    ("wamp.error.invalid_argument", 400),
    ("wamp.error.invalid_uri", 400),
    ("wamp.error.option_not_allowed", 400),
    ("wamp.error.option_disallowed.disclose_me", 400),
    ("wamp.error.procedure_already_exists", 400),
    ("wamp.error.no_such_role", 400),
    ("signalbox.error.already_exists", 400),
    ("signalbox.error.invalid_data", 400),
    ("signalbox.error.invalid_value", 400),
    ("signalbox.error.missing_required_value", 400),
    ("signalbox.error.no_such_groups", 400),
    ("signalbox.error.no_such_users", 400),
    ("signalbox.error.property_range_limit", 400),
    ("signalbox.error.unknown_roles", 400),
    ("wamp.error.authentication_failed", 401),
    ("wamp.error.no_matching_auth_method", 401),
    ("wamp.error.not_authorized", 403),
    ("wamp.error.not_found", 404),
    ("wamp.error.no_such_session", 404),
    ("signalbox.error.not_found", 404),
    ("signalbox.error.conflict", 409),
    ("signalbox.error.stale_token", 409),
    ("signalbox.error.name_taken", 409),
    ("signalbox.error.name_pending", 409),
    ("signalbox.error.name_rejected", 409),
    ("signalbox.error.too_old", 410),
    ("wamp.error.payload_size_exceeded", 413),
    ("signalbox.error.too_many_requests", 429),
    ("wamp.error.no_such_procedure", 501),
    ("wamp.error.feature_not_supported", 501),
    ("signalbox.error.consensus_disabled", 501),
    ("wamp.error.no_such_realm", 502),
    ("wamp.error.no_such_registration", 502),
    ("wamp.error.no_such_subscription", 502),
    ("wamp.error.no_eligible_callee", 502),
    ("wamp.error.no_available_callee", 502),
    ("wamp.error.network_failure", 502),
    ("wamp.error.unavailable", 503),
    ("signalbox.error.bad_gateway", 503),
    ("signalbox.error.unavailable", 503),
    ("signalbox.error.not_ready", 503),
    ("signalbox.error.interrupted", 503),
    ("wamp.error.timeout", 504),
    ("signalbox.error.timeout", 504),
    ("signalbox.error.outcome_unknown", 504),
    ("signalbox.error.name_timeout", 504),
    ("signalbox.error.store_full", 507),
];
