//! Why an order is refused. The texts are for whoever gave it.

use model::security::order::Reply;
use procedures::Rejection;
use store::db::StoreError;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{text}")]
pub struct Refusal {
    pub uri: &'static str,
    pub text: String,
}

/// One function for each error URI.
macro_rules! refusals {
    ($($(#[$meta:meta])* $name:ident = $uri:literal;)*) => {
        impl Refusal {
            $($(#[$meta])* pub fn $name(text: impl Into<String>) -> Self {
                Self { uri: $uri, text: text.into() }
            })*
        }
    };
}

refusals! {
    no_such_procedure = "wamp.error.no_such_procedure";
    not_authorized = "wamp.error.not_authorized";
    invalid_argument = "wamp.error.invalid_argument";
    already_exists = "signalbox.error.already_exists";
    not_found = "signalbox.error.not_found";
    /// Users are left in a realm that is to be deleted.
    active_users = "signalbox.error.active_users";
    /// The object has fields that do not go together, or that nobody knows.
    invalid_data = "signalbox.error.invalid_data";
    invalid_value = "signalbox.error.invalid_value";
    missing_required_value = "signalbox.error.missing_required_value";
    property_range_limit = "signalbox.error.property_range_limit";
    no_such_groups = "signalbox.error.no_such_groups";
    no_such_users = "signalbox.error.no_such_users";
    unknown_roles = "signalbox.error.unknown_roles";
    bad_signature = "signalbox.error.bad_signature";
    too_many_requests = "signalbox.error.too_many_requests";
    unavailable = "wamp.error.unavailable";
}

impl Refusal {
    /// Names the entry of a list that was refused; `at` counts from 0.
    #[must_use]
    pub fn of_entry(self, list: &str, at: usize) -> Self {
        Self { text: format!("{list}, entry {}: {}", at + 1, self.text), ..self }
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Object(_) => Self::invalid_value(error.to_string()),
            _ => Self::unavailable(error.to_string()),
        }
    }
}

impl From<Rejection> for Refusal {
    fn from(Rejection { uri, text }: Rejection) -> Self {
        Self { uri, text }
    }
}

impl From<Refusal> for Reply {
    fn from(refusal: Refusal) -> Self {
        Self::Failed { uri: refusal.uri.to_owned(), text: refusal.text }
    }
}
