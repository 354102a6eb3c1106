//! Applies traces, rate limits, rules and the authorizer of a realm to MQTT's requests.

use crate::conn::mqtt::Stage;
use crate::mqtt::{WithMqtt, client_of, input, publish, subscribe, traffic, wills};
use crate::service::Sessions;
use crate::service::authorizer::{self, Ruling};
use crate::service::held::{Fate, Verdict};
use base::ids::{Match, RouteKind};
use codec::mqtt::{Error, Frame, Reason};
use codec::wamp::{OwnedValue, Payload, Serializer};
use identity::Slot;
use model::features::{Feature, FeatureSet};
use model::security::Permission;
use router::context::Request;

/// Whether a request is new or has waited in its hold queue.
#[derive(Clone, Copy)]
pub(super) enum Turn {
    First,
    Again(Option<Verdict>),
}

/// A publication, or one filter of a SUBSCRIBE.
#[derive(Clone, Copy)]
pub(super) struct Screened<'a> {
    pub what: Request,
    pub policy: Match,
    pub uri: &'a str,
    pub retain: bool,
    pub payload: &'a [u8],
    /// The PUBLISH, to handle again after a wait.
    pub frame: Option<Frame<'a>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Passage {
    /// The grants decide.
    ByGrants,
    /// It is known to be allowed. `disclose`: WAMP subscribers learn who has published.
    Approved { disclose: bool },
    /// It comes again in [`release_held`]. Until then the client's packets wait.
    Waits,
}

/// # Errors
/// The request is refused.
#[inline(never)]
pub(super) fn screen(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    request: &Screened<'_>,
    turn: Turn,
) -> Result<Passage, Error> {
    let Screened { what, policy, uri, retain, payload, frame } = *request;
    let (name, permission) = match what {
        Request::Publish => ("PUBLISH", Permission::Publish),
        Request::Call => ("PUBLISH", Permission::Call),
        _ => ("SUBSCRIBE", Permission::Subscribe),
    };
    let verdict = match turn {
        Turn::First => {
            let bytes = frame.map_or(uri.len(), |frame| frame.body.len());
            sessions.trace(slot, (name, Some(uri)), bytes);
            sessions.renew_rules(slot);
            if let Some(words) = sessions.spend_request(slot) {
                return Err(Error::new(Reason::QUOTA_EXCEEDED, words));
            }
            None
        }
        Turn::Again(verdict) => verdict,
    };
    check_rules(sessions, slot, what, (policy, uri), retain, payload)?;
    let undecided = authorizer::undecided_action(&sessions.router.cx, slot, permission, policy, uri, &[]);
    let Some(mut action) = undecided else {
        let disclose = sessions.session(slot).is_disclosed(permission, uri);
        return Ok(if disclose { Passage::Approved { disclose } } else { Passage::ByGrants });
    };
    if retain {
        action.options = OwnedValue::dict([("retain", true)]).to_bytes(Serializer::MsgPack);
    }
    let fate = match authorizer::is_holding(sessions, slot) {
        true => Fate::Unchecked,
        false => match authorizer::rule_on(sessions, slot, action, frame.is_none(), verdict) {
            Ruling::Allowed { disclose } => return Ok(Passage::Approved { disclose }),
            Ruling::Refused((error, text)) => return Err(traffic::error_of(what, error, &text)),
            Ruling::Asked => Fate::Asked,
        },
    };
    input::hold(&mut sessions.router.cx, slot);
    let packet = frame.map_or_else(Vec::new, |frame| [&[frame.first], frame.body].concat());
    authorizer::hold_back(sessions, slot, &packet, fate);
    Ok(Passage::Waits)
}

pub(super) fn check_rules(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    what: Request,
    (policy, uri): (Match, &str),
    retain: bool,
    payload: &[u8],
) -> Result<(), Error> {
    let features = match policy {
        Match::Exact if retain => FeatureSet::of(Feature::EventRetention),
        Match::Exact => FeatureSet::EMPTY,
        Match::Prefix | Match::Wildcard => FeatureSet::of(Feature::PatternBasedSubscription),
    };
    let rules = &sessions.session(slot).rules;
    let refused = rules.refusal(features, uri, Payload { args: Some(payload), kwargs: None });
    let Some((error, text)) = refused.or_else(|| rules.api_refusal(uri, RouteKind::Topic)) else {
        return Ok(());
    };
    sessions.count_refusal(error);
    Err(traffic::error_of(what, error, &text))
}

/// Goes on with a request that has waited in its hold queue: a will, the PUBLISH in `held`, or a filter.
pub(crate) fn release_held(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    held: &[u8],
    verdict: Option<Verdict>,
) {
    input::release(&mut sessions.router.cx, slot);
    if client_of(sessions, slot).stage == Stage::Claim {
        return wills::admit_will(sessions, slot, verdict);
    }
    let Some((&first, body)) = held.split_first() else {
        return subscribe::continue_filters(sessions, slot, Turn::Again(verdict));
    };
    let outcome =
        publish::handle_message(sessions, slot, Frame { first, body }, &mut &[][..], Turn::Again(verdict));
    traffic::end_packet(sessions, slot, outcome);
}
