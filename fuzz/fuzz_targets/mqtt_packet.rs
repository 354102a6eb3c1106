//! Reads any bytes as an MQTT packet of each version. One that passes must survive being written and read.
//! Also reads them as the pattern of a grant and, in a second line, as a name for its placeholders.
#![no_main]

use base::ids::Match;
use base::uri::{UriRule, is_valid_filter};
use model::security::{Names, Resource};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    for version in codec::mqtt::Version::ALL {
        rig::mqtt::laws::check(bytes, version);
    }
    if let Some((pattern, name)) = str::from_utf8(bytes).ok().and_then(|text| text.split_once('\n')) {
        let policies = Match::ALL.into_iter().filter(|it| is_valid_filter(pattern, *it, UriRule::Loose));
        policies.for_each(|policy| check_grant(policy, pattern, name));
    }
});

fn check_grant(policy: Match, pattern: &str, name: &str) {
    let Ok(resource) = Resource::read(policy, pattern) else { return };
    assert_eq!(resource.written(), pattern);
    if let Some(own) = resource.filled(Names { user: name, client_id: name }) {
        assert!(!own.has_placeholders());
        assert!(own.uri.split('.').map(str::is_empty).eq(pattern.split('.').map(str::is_empty)));
    }
}
