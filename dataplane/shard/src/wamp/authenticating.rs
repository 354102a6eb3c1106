//! Reads the credentials in HELLO and AUTHENTICATE, and sends CHALLENGE.

use crate::conn::conns::Conns;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::session::errors::Cause;
use crate::session::joining::{Former, Joining};
use auth::cryptosign::unhex;
use auth::values::{Hello, Proof, Refusal, Step};
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use codec::wamp::{Dict, OwnedValue, Serializer, Value};
use identity::{NAME_BYTES_MAX, Slot};
use model::security::Method;
use router::context::Context;

/// Methods that a client can offer; more are ignored.
const METHODS_MAX: usize = 32;
/// Longest `authextra` that an authenticator is told.
const AUTHEXTRA_BYTES_MAX: usize = 4 << 10;
/// Values of `authrole` that ask for no particular role.
const ALL_ROLES: [&str; 3] = ["", "all", "default"];

/// Asks whether the client may log in.
pub(super) fn begin_login(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    details: &Dict<'_>,
    joining: Joining,
    former: Former,
) {
    let mut methods = Vec::new();
    if let Some(Value::List(offered)) = details.get("authmethods") {
        for method in offered.iter().take(METHODS_MAX).filter_map(|it| it.as_str().and_then(Method::named)) {
            // Each is looked for in all sources of the realm.
            if !methods.contains(&method) {
                methods.push(method);
            }
        }
        if methods.is_empty() && offered.iter().next().is_some() {
            return sessions.refuse_login(slot, Refusal::NoMethod);
        }
    }
    let extra = match details.get("authextra") {
        Some(Value::Dict(extra)) => extra,
        _ => Dict::empty(details.serializer()),
    };
    // They are kept until the client answers, so strangers could fill the memory with long ones.
    let texts = [
        ("authid", text(details, "authid")),
        ("authrole", text(details, "authrole")),
        ("authextra.nonce", text(&extra, "nonce")),
        ("authextra.channel_binding", text(&extra, "channel_binding")),
    ];
    let is_long = |text: &Option<String>| text.as_ref().is_some_and(|text| text.len() > NAME_BYTES_MAX);
    if let Some((key, _)) = texts.iter().find(|(_, text)| is_long(text)) {
        let text = format!("HELLO.Details.{key} may have {NAME_BYTES_MAX} bytes");
        return sessions.abort(slot, Cause::Violation, &text);
    }
    let [authid, authrole, nonce, channel_binding] = texts.map(|(_, text)| text);
    let (session, tls) = ((joining.realm, joining.id), sessions.conn(slot).tls_identity());
    sessions.begin_login(slot, joining, former, authid.as_deref().unwrap_or_default());
    let mut hello = Hello {
        authid: authid.filter(|authid| !authid.is_empty()),
        authrole: authrole.filter(|role| !ALL_ROLES.contains(&role.as_str())),
        methods,
        pubkey: text(&extra, "pubkey").and_then(|key| unhex(&key)?.try_into().ok()),
        nonce,
        channel_binding,
        authextra: (extra.bytes().len() <= AUTHEXTRA_BYTES_MAX)
            .then(|| extra.to_owned().to_bytes(Serializer::MsgPack)),
        may_move: true,
        ..*sessions.hello(slot, session, tls)
    };
    hello.client.credentials = sessions.router.cx.clients.take_credentials(slot);
    sessions.request_login(slot, Step::Hello(Box::new(hello)));
}

/// Passes on the answer to a challenge, which can be answered once.
pub(super) fn prove(sessions: &mut Sessions<impl Frontends>, slot: Slot, signature: &str, extra: &Dict<'_>) {
    let login = sessions.conn(slot).login.as_mut();
    let Some(challenge) = login.and_then(|login| login.challenge.take()) else {
        return sessions.violation(slot, "AUTHENTICATE without a CHALLENGE");
    };
    let proof = Proof {
        signature: signature.to_owned(),
        nonce: text(extra, "nonce"),
        channel_binding: text(extra, "channel_binding"),
        cbind_data: text(extra, "cbind_data"),
    };
    sessions.request_login(slot, Step::Authenticate(challenge, proof));
}

fn text(dict: &Dict<'_>, key: &str) -> Option<String> {
    dict.get(key)?.as_str().map(str::to_owned)
}

pub(crate) fn challenge(cx: &mut Context<Conns>, slot: Slot, method: &str, extra: &OwnedValue) {
    let entries = extra.as_dict().unwrap_or_default();
    let fields: Vec<_> = entries.iter().map(|(key, value)| (key.as_str(), Field::Value(value))).collect();
    cx.clients.reply(&mut cx.env, slot, |serializer, out| {
        encode::uri_dict(serializer, out, code::CHALLENGE, method, &fields);
    });
}
