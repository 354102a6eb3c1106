//! Parses the options and details of requests. A known key with a value of the wrong type is a protocol
//! violation in a strict realm and ignored in a compatible one. Null counts as absent in both.

use crate::session::request::{Request, name_of};
use base::ids::Match;
use codec::trace::WAMP_PARENT;
use codec::wamp::{Dict, Value};
use model::share::Invoke;
use router::mesh::{CancelMode, Terms, Wish};
use router::values::options::{BadOption, RegisterOptions, is_text, key_hash, key_number};

/// The options of one message.
#[derive(Clone, Copy)]
struct Options<'a> {
    message: &'static str,
    dict: &'a Dict<'a>,
    strict: bool,
}

impl Options<'_> {
    fn bad<T>(self, key: &str, allowed: &str) -> Result<T, BadOption> {
        Err(BadOption(format!("{}.Options.{key} must be {allowed}", self.message)))
    }

    fn flag(self, key: &str, default: bool) -> Result<bool, BadOption> {
        match self.dict.get(key) {
            Some(Value::Bool(value)) => Ok(value),
            Some(_) if self.strict => self.bad(key, "a boolean"),
            _ => Ok(default),
        }
    }

    /// A number; 0 if absent.
    fn number(self, key: &str, allowed: &str) -> Result<u32, BadOption> {
        match self.dict.get(key) {
            Some(Value::UInt(value)) => Ok(u32::try_from(value).unwrap_or(u32::MAX)),
            Some(_) if self.strict => self.bad(key, allowed),
            _ => Ok(0),
        }
    }
}

/// Reads the options of CALL except for routing keys and passthru attributes.
#[inline]
pub(super) fn call_terms(dict: &Dict<'_>, strict: bool) -> Result<Terms, BadOption> {
    if dict.is_empty() {
        return Ok(Terms::default());
    }
    let options = Options { message: "CALL", dict, strict };
    let set = |on: bool, flag: u8| if on { flag } else { 0 };
    let flags = set(options.flag("receive_progress", false)?, Terms::RECEIVE_PROGRESS)
        | set(options.flag("progress", false)?, Terms::PROGRESS)
        | set(options.flag("disclose_me", false)?, Terms::DISCLOSE);
    Ok(Terms { flags, timeout_ms: options.number("timeout", "milliseconds")?, session: 0 })
}

/// Reads the routing key of a CALL, which selects a callee of a shared registration, and whether only that
/// callee may get the call (WAMP, advanced profile, "Sharded Registration"): flags of [`Terms`] and a hash.
/// [`Terms::WATCHED`] tells of a trace context, which spares other calls a search for it.
pub(super) fn call_key(dict: &Dict<'_>, strict: bool) -> Result<(u8, u64), BadOption> {
    let options = Options { message: "CALL", dict, strict };
    let (mut flags, mut hash) = (0, 0);
    for (key, value) in dict.iter() {
        match (&*key, value) {
            ("runmode" | "rkey" | "_routing_key", Value::Null) => {}
            ("runmode", mode) if is_text(&mode, "partition") => flags |= Terms::PARTITION,
            ("runmode", _) if strict => return options.bad("runmode", "\"partition\""),
            (WAMP_PARENT, _) => flags |= Terms::WATCHED,
            ("_routing_key", _) if flags & Terms::KEYED != 0 => {}
            ("rkey" | "_routing_key", value) => match key_hash(&value) {
                Some(found) => (flags, hash) = (flags | Terms::KEYED, found),
                None if strict => return options.bad(&key, "a string or an integer"),
                None => {}
            },
            _ => {}
        }
    }
    Ok((flags, hash))
}

/// Whether a YIELD is a progressive result.
#[inline]
pub(crate) fn is_progress(dict: &Dict<'_>, strict: bool) -> Result<bool, BadOption> {
    Options { message: "YIELD", dict, strict }.flag("progress", false)
}

/// Reads the options of REGISTER except for the matching policy.
fn register_options(dict: &Dict<'_>, strict: bool) -> Result<RegisterOptions, BadOption> {
    if dict.is_empty() {
        return Ok(RegisterOptions::default());
    }
    let options = Options { message: "REGISTER", dict, strict };
    Ok(RegisterOptions {
        disclose_caller: options.flag("disclose_caller", false)?,
        forward_timeout: options.flag("forward_timeout", false)?,
        wish: Wish {
            invoke: invoke(options)?,
            concurrency: match options.number("concurrency", "a number from 0 on")? {
                0 => options.number("x_concurrency", "a number from 0 on")?,
                bound => bound,
            },
            force: options.flag("force_reregister", false)?,
            prefer_local: options.flag("_prefer_local", true)?,
        },
    })
}

/// The invocation policy (WAMP, advanced profile, "Shared Registration").
fn invoke(options: Options<'_>) -> Result<Invoke, BadOption> {
    match options.dict.get("invoke") {
        Some(Value::Str(name)) => match Invoke::named(&name) {
            Some(invoke) => Ok(invoke),
            // Refused even in compatible realms: another policy would send calls to the wrong callees.
            None => options.bad("invoke", "a policy such as \"single\", \"roundrobin\" or \"random\""),
        },
        Some(_) if options.strict => options.bad("invoke", "a policy such as \"single\""),
        _ => Ok(Invoke::Single),
    }
}

impl Request<'_> {
    pub fn register_options(&self, strict: bool) -> Result<RegisterOptions, BadOption> {
        register_options(self.options, strict)
    }

    /// Whether a subscription wants retained events, and the hash of its node key.
    pub fn subscribe_options(&self, strict: bool) -> Result<(bool, Option<u64>), BadOption> {
        let options = Options { message: "SUBSCRIBE", dict: self.options, strict };
        let get_retained = options.flag("get_retained", false)?;
        match self.options.get("nkey") {
            Some(Value::Str(text)) => Ok((get_retained, Some(key_number(text.as_bytes())))),
            Some(_) if strict => options.bad("nkey", "a string"),
            _ => Ok((get_retained, None)),
        }
    }

    /// The matching policy of a subscription or registration.
    pub fn policy(&self, strict: bool) -> Result<Match, BadOption> {
        let options = Options { message: name_of(self.verb), dict: self.options, strict };
        match self.options.get("match") {
            Some(Value::Str(name)) if *name == *"exact" => Ok(Match::Exact),
            Some(Value::Str(name)) if *name == *"prefix" => Ok(Match::Prefix),
            Some(Value::Str(name)) if *name == *"wildcard" => Ok(Match::Wildcard),
            // Other names are refused even in compatible realms, because another policy would deliver the
            // wrong events.
            Some(value) if strict || matches!(value, Value::Str(_)) => {
                options.bad("match", "\"exact\", \"prefix\" or \"wildcard\"")
            }
            _ => Ok(Match::Exact),
        }
    }
}

/// CANCEL.Options.mode; `killnowait` by default.
pub(crate) fn cancel_mode(dict: &Dict<'_>, strict: bool) -> Result<CancelMode, BadOption> {
    let Some(value) = dict.get("mode") else { return Ok(CancelMode::KillNoWait) };
    let options = Options { message: "CANCEL", dict, strict };
    let modes = [CancelMode::Skip, CancelMode::Kill, CancelMode::KillNoWait];
    match modes.into_iter().find(|mode| is_text(&value, mode.name())) {
        None if strict => options.bad("mode", "\"skip\", \"kill\" or \"killnowait\""),
        mode => Ok(mode.unwrap_or(CancelMode::KillNoWait)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codec::wamp::{Message, Serializer, decode};
    use model::share::routing_key;

    fn with<T>(options: &str, read: impl FnOnce(&Dict<'_>) -> T) -> T {
        let call = format!("[48, 1, {options}, \"a.b\"]");
        match decode(Serializer::Json, call.as_bytes()).expect("a message") {
            Message::Call { options, .. } => read(&options),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn wrong_types_are_refused_in_strict_realms_only() {
        let text = r#"{"receive_progress": true, "timeout": 1500, "disclose_me": true}"#;
        let terms = with(text, |dict| call_terms(dict, true)).unwrap();
        assert_eq!((terms.timeout_ms, terms.flags), (1_500, Terms::RECEIVE_PROGRESS | Terms::DISCLOSE));
        let wrong = r#"{"progress": 1, "timeout": "soon"}"#;
        assert_eq!(with(wrong, |dict| call_terms(dict, false)).unwrap(), Terms::default());
        assert!(with(wrong, |dict| call_terms(dict, true)).is_err());
        let long = with(r#"{"timeout": 99999999999}"#, |dict| call_terms(dict, true)).unwrap();
        assert_eq!(long.timeout_ms, u32::MAX);
    }

    #[test]
    fn sharing_options_are_read() {
        let text =
            r#"{"invoke": "qlls", "x_concurrency": 3, "force_reregister": true, "_prefer_local": false}"#;
        let wish = with(text, |dict| register_options(dict, true)).unwrap().wish;
        let expected =
            Wish { invoke: Invoke::LeastLoadedSample, concurrency: 3, force: true, prefer_local: false };
        assert_eq!(wish, expected);
        assert!(with("{}", |dict| register_options(dict, true)).unwrap().wish.is_direct());
        for strict in [false, true] {
            assert!(with(r#"{"invoke": "all"}"#, |dict| register_options(dict, strict)).is_err());
            let odd = with(r#"{"invoke": 3, "concurrency": -1}"#, |dict| register_options(dict, strict));
            assert_eq!(odd.is_err(), strict);
        }
    }

    #[test]
    fn routing_keys_are_text_or_numbers() {
        let read = |text: &str, strict| with(text, |dict| call_key(dict, strict));
        let key = read(r#"{"runmode": "partition", "rkey": "a"}"#, true).unwrap();
        assert_eq!(key, (Terms::KEYED | Terms::PARTITION, routing_key(b"a")));
        assert_eq!(read(r#"{"_routing_key": 12}"#, true).unwrap(), (Terms::KEYED, routing_key(b"12")));
        assert_eq!(read(r#"{"rkey": -1}"#, true).unwrap(), (Terms::KEYED, routing_key(b"-1")));
        for odd in [r#"{"rkey": [1]}"#, r#"{"runmode": "all"}"#] {
            assert!(read(odd, true).is_err());
            assert_eq!(read(odd, false).unwrap(), (0, 0));
        }
    }

    #[test]
    fn cancel_modes_are_read_by_name() {
        for mode in [CancelMode::Skip, CancelMode::Kill, CancelMode::KillNoWait] {
            let read = with(&format!(r#"{{"mode": "{}"}}"#, mode.name()), |dict| cancel_mode(dict, true));
            assert_eq!(read.unwrap(), mode);
            assert_eq!(CancelMode::from_number(mode as u8), Some(mode));
        }
        assert_eq!(with("{}", |dict| cancel_mode(dict, true)).unwrap(), CancelMode::KillNoWait);
        assert!(with(r#"{"mode": "x"}"#, |dict| cancel_mode(dict, true)).is_err());
        assert_eq!(CancelMode::from_number(3), None);
    }
}
