//! A request to a route of a specification, as its expressions see it.

use crate::gateway::connection::Exchange;
use crate::gateway::login::{Member, after_scheme};
use crate::service::frontends::Frontends;
use apispec::{Context, Input, Route, parse_form};
use codec::http::Request;
use codec::wamp::OwnedValue;
use identity::Origin;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) struct Incoming<'a> {
    pub head: &'a Request<'a>,
    pub(super) route: &'a Route,
    /// The normalized path.
    pub path: &'a str,
    pub body: &'a [u8],
    pub(super) peer: Origin,
    pub(super) is_tls: bool,
    /// A browser sent it for a page of another origin that the listener does not name.
    pub(super) is_foreign: bool,
    pub id: u64,
    /// The decoded body, if an expression reads it.
    pub content: Option<OwnedValue>,
    /// The decoded query, if an expression of the operation reads it.
    pub(super) query: Option<OwnedValue>,
    /// `None` if the route needs no session.
    pub member: Option<Rc<Member>>,
}

impl<F: Frontends> Exchange<'_, F> {
    /// A request before its login and body.
    pub fn incoming<'a>(&mut self, head: &'a Request<'a>, route: &'a Route, path: &'a str) -> Incoming<'a> {
        let (id, is_foreign) = (self.env().global_id(), self.state.style.is_foreign);
        let (peer, is_tls) = (self.conn().origin, self.conn().tls.is_some());
        let (body, content, query, member) = (&[], None, None, None);
        Incoming { head, route, path, body, peer, is_tls, is_foreign, id, content, query, member }
    }
}

impl Context for Incoming<'_> {
    fn input(&self, input: Input) -> Option<Cow<'_, OwnedValue>> {
        Some(Cow::Owned(match input {
            Input::Id => self.id.to_string().into(),
            Input::Method => self.head.method.into(),
            Input::Scheme => if self.is_tls { "https" } else { "http" }.into(),
            Input::Peer | Input::Peername => self.peer.to_string().into(),
            Input::Path => self.path.into(),
            Input::Host => self.host_and_port().0.into(),
            Input::Port => self.host_and_port().1.into(),
            Input::Headers => self.headers(),
            Input::Language => self.language().into(),
            Input::QueryString => self.head.query.into(),
            Input::QueryParams if self.query.is_some() => return self.query.as_ref().map(Cow::Borrowed),
            Input::QueryParams => parse_form(self.head.query.as_bytes()),
            Input::Bindings => self.route.bindings(self.head.host, self.path),
            Input::Body => return self.content.as_ref().map(Cow::Borrowed),
            Input::BodyLength => self.body.len().into(),
            Input::Security => self.security()?,
            Input::Result | Input::Error => return None,
        }))
    }
}

impl Incoming<'_> {
    fn host_and_port(&self) -> (&str, u16) {
        let named = self.head.host.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        named.unwrap_or((self.head.host, if self.is_tls { 443 } else { 80 }))
    }

    fn language(&self) -> &str {
        self.route.language(self.head.header("accept-language"))
    }

    /// All headers but the credentials that a browser has added for a foreign page.
    fn headers(&self) -> OwnedValue {
        let mut headers = BTreeMap::<String, String>::new();
        for (name, value) in self.head.headers() {
            let name = name.to_ascii_lowercase();
            let is_ambient =
                name == "cookie" || name == "authorization" && after_scheme(&value, "basic").is_some();
            if !(is_ambient && self.is_foreign) {
                let separator = if name == "cookie" { "; " } else { ", " };
                let entry = headers.entry(name).and_modify(|all| all.push_str(separator));
                entry.or_default().push_str(&value);
            }
        }
        OwnedValue::dict(headers)
    }

    fn security(&self) -> Option<OwnedValue> {
        let Member { session, identity, authextra, .. } = self.member.as_deref()?;
        let user = identity.user.as_deref();
        let groups = user.into_iter().flat_map(|user| user.groups.iter().map(String::as_str));
        let meta = authextra.get("meta").cloned();
        let authid = OwnedValue::from(&*identity.authid);
        let client = authextra.get("client_id").unwrap_or(&authid).clone();
        Some(OwnedValue::dict([
            ("realm_uri", (*self.route.realm).into()),
            ("session", (*session).into()),
            ("client_id", client),
            ("username", authid.clone()),
            ("authid", authid),
            ("authmethod", identity.authmethod().into()),
            ("groups", OwnedValue::list(groups)),
            ("locale", self.language().into()),
            ("meta", meta.unwrap_or(OwnedValue::Dict(Vec::new()))),
        ]))
    }
}
