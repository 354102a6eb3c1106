//! Why a call does not reach its handler.

use base::uri::wamp;
use model::security::order::Reply;

#[derive(Debug)]
pub struct Rejection {
    pub uri: &'static str,
    pub text: String,
}

impl Rejection {
    pub fn invalid(text: impl Into<String>) -> Self {
        Self { uri: wamp::INVALID_ARGUMENT, text: text.into() }
    }

    pub fn unknown_key(subject: &str, key: &str, known: &[&str]) -> Self {
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        Self::invalid(format!("{subject} has no key \"{key:.64}\"; it takes {known}"))
    }

    pub fn unknown_procedure(name: &str) -> Self {
        let shown: String = name.chars().take(64).collect();
        Self { uri: wamp::NO_SUCH_PROCEDURE, text: format!("there is no procedure {shown:?}") }
    }
}

impl From<Rejection> for Reply {
    fn from(rejection: Rejection) -> Self {
        Self::failed(rejection.uri, rejection.text)
    }
}
