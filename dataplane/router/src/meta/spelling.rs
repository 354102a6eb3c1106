//! Shows and finds topics in the spelling of MQTT as well as by their URIs.

use base::ids::Match;
use base::pattern::overlap;
use base::uri::{CLOSED_END, OPEN_END};
use codec::topics::Space;

/// A search in either spelling.
pub(super) struct Sought<'a> {
    text: &'a str,
    /// As a part of a URI, if the text is a part of an MQTT topic or filter.
    part: Option<String>,
    /// As a pattern, if it is a whole one.
    pattern: Option<(Match, String)>,
}

impl<'a> Sought<'a> {
    pub fn new(space: &Space, text: &'a str) -> Self {
        let pattern_in = |space: &Space, filter: &str| {
            space.pattern(filter, &mut String::new()).ok().map(|(policy, uri)| (policy, uri.to_owned()))
        };
        let dot = |is_slash: bool| if is_slash { "." } else { "" };
        let part = pattern_in(&Space::default(), text.trim_matches('/')).map(|(_, uri)| {
            [dot(text.starts_with('/')), without_end(&uri), dot(text.ends_with('/'))].concat()
        });
        // Wildcards alone leave only dots, which most URIs have.
        let part = part.filter(|part| part.contains(|char| char != '.'));
        Self { text, part, pattern: pattern_in(space, text) }
    }

    /// Whether a URI or pattern contains the text, or has a topic in common with it.
    pub fn finds(&self, route: (Match, &str)) -> bool {
        route.1.contains(self.text)
            || overlap(route, (Match::Exact, self.text))
            || self.part.as_ref().is_some_and(|part| route.1.contains(part.as_str()))
            || self.pattern.as_ref().is_some_and(|(policy, uri)| overlap(route, (*policy, uri)))
    }
}

/// The MQTT topic or filter that has this URI or wildcard pattern.
pub(super) fn as_mqtt(space: &Space, uri: &str) -> Option<String> {
    let components = without_end(uri).split('.');
    let wildcard = |component: &str| match component {
        "" => Some("+"),
        OPEN_END => Some("#"),
        _ => None,
    };
    let plain: Vec<_> = components.clone().map(|it| wildcard(it).map_or(it, |_| "x")).collect();
    let mut topic = String::new();
    let levels = space.topic(&plain.join("."), &mut topic)?.rsplit('/');
    // The realm's prefix has no levels, so the two are aligned at their ends.
    let mut levels: Vec<_> =
        levels.zip(components.rev()).map(|(it, of)| wildcard(of).unwrap_or(it)).collect();
    levels.reverse();
    Some(levels.join("/"))
}

fn without_end(pattern: &str) -> &str {
    pattern.strip_suffix(CLOSED_END).and_then(|body| body.strip_suffix('.')).unwrap_or(pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_filter_is_shown_as_it_was_written_and_found_by_its_parts() {
        let mut below = Space::default();
        below.set_prefix("iot.home").unwrap();
        for space in [Space::default(), below] {
            for filter in ["a", "+", "#", "+/+", "+/b/#", "/a//b/", "$SYS/#", "wamp/x", "v1.2/a room/+/%2F"] {
                let mut uri = String::new();
                let route = space.pattern(filter, &mut uri).unwrap();
                assert_eq!(as_mqtt(&space, route.1).as_deref(), Some(filter));
                assert!(Sought::new(&space, filter).finds(route), "{filter}");
            }
            let mut uri = String::new();
            let route = space.pattern("v1.2/a room/+/temp", &mut uri).unwrap();
            let finds = |text| Sought::new(&space, text).finds(route);
            assert!(["1.2/a r", "/temp", "room/+/", "v1.2/a room/7/temp", "v1.2/#"].into_iter().all(finds));
            assert!(!["v1/2", "temp/", "+/+"].into_iter().any(finds));
        }
    }
}
