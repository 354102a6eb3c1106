//! The placeholders `${user}` and `${client_id}` in the resources of grants and denials.
//!
//! A resource holds them as the components `#user` and `#client_id`. No URI has a `#`, so a grant that 0.1.0
//! stored with the text `${user}` stays literal, and a node of 0.1.0 matches nothing with ours.
//!
//! Invariants: a placeholder is one whole component, and so is the name that fills it; different names give
//! different components.

use super::object::Resource;
use base::ids::Match;
use base::uri::{OPEN_END, is_reserved, order_name};
use codec::topics::Space;

/// The names of a session. It lacks those that are empty.
#[derive(Clone, Copy, Default, Debug)]
pub struct Names<'a> {
    pub user: &'a str,
    pub client_id: &'a str,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PlaceholderError {
    #[error("the placeholders are ${{user}} and ${{client_id}}; for the plain text ${{ write ${{$}}{{")]
    Unknown,
    #[error("a placeholder must be a whole component of the URI, or a whole level of the topic")]
    Partial,
    #[error("a prefix that ends with a placeholder needs a final dot, or it would match longer names too")]
    OpenPrefix,
}

/// Each placeholder as it is written, and as a resource holds it.
const PLACEHOLDERS: [(&str, &str); 2] = [("${user}", USER), ("${client_id}", CLIENT_ID)];
const USER: &str = "#user";
const CLIENT_ID: &str = "#client_id";
/// A plain `${`.
const ESCAPED: &str = "${$}{";

/// Whether a topic or URI, as it is written, begins with a placeholder.
pub fn leads(text: &str) -> bool {
    PLACEHOLDERS.iter().any(|(written, _)| text.starts_with(written))
}

/// The one component that stands for a name, as if it were a level of an MQTT topic. There is none for a name
/// that cannot be a level, or that would lead into the URIs of the router.
fn component(name: &str, is_first: bool) -> Option<String> {
    let is_of_router =
        || name.starts_with('$') || is_reserved(name) || order_name(&format!("{name}.")) == Some("");
    if name.is_empty() || name.contains('/') || is_first && is_of_router() {
        return None;
    }
    // Only the first level of a topic has rules of its own.
    let lead = if is_first { "" } else { "_/" };
    let mut uri = String::new();
    Some(Space::default().uri(&format!("{lead}{name}"), &mut uri).ok()?[lead.len()..].to_owned())
}

fn is_placeholder(component: &str) -> bool {
    matches!(component, USER | CLIENT_ID)
}

impl Resource {
    /// Reads a valid pattern as an operator writes it.
    ///
    /// # Errors
    /// It has a `${` that is no placeholder, or one in the wrong place.
    pub fn read(policy: Match, written: &str) -> Result<Self, PlaceholderError> {
        let read = |part: &str| match PLACEHOLDERS.iter().find(|(written, _)| part == *written) {
            Some((_, held)) => Ok((*held).to_owned()),
            None if part.split(ESCAPED).all(|text| !text.contains("${")) => Ok(part.replace(ESCAPED, "${")),
            None if PLACEHOLDERS.iter().any(|(written, _)| part.contains(written)) => {
                Err(PlaceholderError::Partial)
            }
            None => Err(PlaceholderError::Unknown),
        };
        let parts = written.split('.').map(read).collect::<Result<Vec<_>, _>>()?;
        if policy == Match::Prefix && parts.last().is_some_and(|last| is_placeholder(last)) {
            return Err(PlaceholderError::OpenPrefix);
        }
        Ok(Self { policy, uri: parts.join(".") })
    }

    /// The reverse of [`Resource::read`].
    pub fn written(&self) -> String {
        let write = |part: &str| match PLACEHOLDERS.iter().find(|(_, held)| part == *held) {
            Some((written, _)) => (*written).to_owned(),
            None => part.replace("${", ESCAPED),
        };
        self.uri.split('.').map(write).collect::<Vec<_>>().join(".")
    }

    pub fn has_placeholders(&self) -> bool {
        self.uri.contains('#') && self.uri.split('.').any(is_placeholder)
    }

    /// The resource for one session. `None`: it lacks a name, or has one that fills no placeholder.
    pub fn filled(&self, names: Names<'_>) -> Option<Self> {
        let fill = |(at, part): (usize, &str)| match part {
            USER => component(names.user, at == 0),
            CLIENT_ID => component(names.client_id, at == 0),
            _ => Some(part.to_owned()),
        };
        let parts = self.uri.split('.').enumerate().map(fill).collect::<Option<Vec<_>>>()?;
        Some(Self { policy: self.policy, uri: parts.join(".") })
    }

    /// A resource without placeholders that includes this one for all names. A denial becomes this wherever
    /// it cannot be filled.
    #[must_use]
    pub fn for_any_name(&self) -> Self {
        if !self.has_placeholders() {
            return self.clone();
        }
        let mut parts: Vec<_> =
            self.uri.split('.').map(|it| if is_placeholder(it) { "" } else { it }).collect();
        if self.policy == Match::Prefix {
            parts.pop();
            parts.extend(["", OPEN_END]);
        }
        Self { policy: Match::Wildcard, uri: parts.join(".") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn filled(written: &str, user: &str) -> Option<String> {
        let resource = Resource::read(Match::Exact, written).unwrap();
        Some(resource.filled(Names { user, client_id: "id" })?.uri)
    }

    #[test]
    fn a_name_fills_one_component_or_none() {
        assert_eq!(filled("a.${user}.${client_id}", "v1.2 b").unwrap(), "a.v1%2E2%20b.id");
        assert_eq!(filled("a.${user}", "${client_id}").unwrap(), "a.${client_id}");
        for name in ["", "a/b", "+", "a+", "#", "#client_id", "\0"] {
            assert_eq!(filled("a.${user}", name), None, "{name:?}");
        }
        for name in ["$SYS", "wamp", "signalbox", "bondy"] {
            assert_eq!(filled("${user}.a", name), None, "{name}");
            assert_eq!(filled("a.${user}", name), Some(format!("a.{name}")));
        }
    }

    #[test]
    fn misplaced_and_unknown_placeholders_are_refused() {
        for (policy, written, error) in [
            (Match::Exact, "a.dev-${user}", PlaceholderError::Partial),
            (Match::Exact, "${user}${client_id}", PlaceholderError::Partial),
            (Match::Exact, "a.${clientid}", PlaceholderError::Unknown),
            (Match::Prefix, "a.${user}", PlaceholderError::OpenPrefix),
        ] {
            assert_eq!(Resource::read(policy, written), Err(error), "{written}");
        }
    }

    #[test]
    fn the_text_of_a_placeholder_that_was_stored_stays_text() {
        let stored = Resource { policy: Match::Exact, uri: "a.${user}".into() };
        assert!(!stored.has_placeholders());
        assert_eq!(stored.written(), "a.${$}{user}");
        assert_eq!(Resource::read(Match::Exact, &stored.written()), Ok(stored));
    }

    const NAME: &str = r"(a|A|\.|/|%|2E|2F|25|\+|#| ){0,3}";

    proptest! {
        #[test]
        fn no_name_reaches_the_uris_of_another(names in prop::array::uniform2(NAME)) {
            for (policy, written) in [(Match::Prefix, "d.${user}."), (Match::Wildcard, "${user}.#")] {
                let resource = Resource::read(policy, written).unwrap();
                let fill = |user: &String| resource.filled(Names { user, client_id: "" });
                let [own, other] = names.each_ref().map(fill);
                let Some(other) = other else { continue };
                let uri = format!("{}x", other.uri.trim_end_matches('#'));
                prop_assert!(other.matches(&uri) && resource.for_any_name().matches(&uri));
                prop_assert_eq!(own.is_some_and(|own| own.matches(&uri)), names[0] == names[1]);
            }
        }
    }
}
