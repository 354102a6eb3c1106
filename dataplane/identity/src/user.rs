//! The identity of a session and the part of it disclosed to peers.
//!
//! Callees request the caller's identity at REGISTER, which the caller's shard does not know. So the identity
//! travels with every call. That of an anonymous session follows from its id and takes no bytes.

use crate::evidence::{Evidence, Revocation};
use codec::wamp::encode::Field;
use codec::wamp::{OwnedValue, Serializer};
use model::security::{Access, Method, Names, Policy, User, folded};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum length of authid and authrole, in bytes.
pub const NAME_BYTES_MAX: usize = 256;
/// Maximum length of a packed [`Disclosed`]: `session u64 │ length u16 │ authid │ length u16 │ authrole`.
pub const DISCLOSED_BYTES_MAX: usize = 8 + 2 * (2 + NAME_BYTES_MAX);

const ANONYMOUS: &str = "anonymous";
/// The role of a user without groups.
pub const USER: &str = "user";
/// The authmethod of the bridge, which no login can result in.
const BRIDGE: &str = "bridge";

/// Keys that identify a caller (WAMP, advanced profile, "Caller Identification").
pub const CALLER: [&str; 3] = ["caller", "caller_authid", "caller_authrole"];

/// The result of a successful login.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdmittedUser {
    pub authid: String,
    pub authrole: String,
    pub method: Method,
    pub provider: &'static str,
    pub groups: Arc<[String]>,
    /// If the client chose one of its groups: all of them, whose denials still count. Else empty.
    pub all_groups: Arc<[String]>,
    pub source: GroupSource,
    /// When the session ends, in milliseconds since 1970-01-01 UTC.
    pub expires_ms: Option<u64>,
    /// The `extra` of an authenticator in MessagePack, for the authoriser; else empty.
    pub extra: Box<[u8]>,
    pub evidence: Evidence,
    /// The authid is a user name like those of stored users: it is in lower case, and named in any case.
    pub is_stored: bool,
}

/// Where the groups of a session come from.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum GroupSource {
    /// The user's record.
    #[default]
    Record,
    /// The client chose one of them.
    Chosen,
    /// A token or an authenticator.
    Token,
}

/// A client's identity as established at login.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    pub authid: Box<str>,
    pub authrole: Cow<'static, str>,
    /// `None` for anonymous sessions.
    pub user: Option<Box<UserLogin>>,
    /// The name under which peers see an anonymous session with a name or role of its own. Nobody has checked
    /// it, so it stays apart from the `authid` that rights, filters and owners go by.
    pub shown_authid: Option<Box<str>>,
}

/// The state that only a user's session has. It is separate because most idle sessions are anonymous.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct UserLogin {
    pub authmethod: &'static str,
    pub authprovider: &'static str,
    /// The groups that the session acts for, without the groups of these groups: see
    /// [`Policy::all_groups`].
    pub groups: Arc<[String]>,
    /// See [`AdmittedUser::all_groups`].
    pub all_groups: Arc<[String]>,
    pub source: GroupSource,
    /// When the session ends, in milliseconds since 1970-01-01 UTC.
    pub expires_ms: Option<u64>,
    /// See [`AdmittedUser::extra`].
    pub extra: Box<[u8]>,
    pub evidence: Evidence,
    /// See [`AdmittedUser::is_stored`].
    pub is_stored: bool,
}

impl Identity {
    /// The identity of an unauthenticated client, whose authid is derived from the session id.
    pub fn anonymous(session: u64) -> Self {
        let authid = anonymous_authid(session).into();
        Self { authid, authrole: ANONYMOUS.into(), user: None, shown_authid: None }
    }

    /// An anonymous session with another name or role. `None` if it has neither.
    pub fn named_anonymous(session: u64, authid: Option<&str>, authrole: Option<&str>) -> Option<Self> {
        let usual = authid.or(authrole).map(|_| Self::anonymous(session))?;
        let shown_authid = Some(authid.unwrap_or(&usual.authid).into());
        Some(Self { shown_authid, authrole: authrole.unwrap_or(ANONYMOUS).to_owned().into(), ..usual })
    }

    /// The authid for peers and people.
    #[inline]
    pub fn shown_authid(&self) -> &str {
        self.shown_authid.as_deref().unwrap_or(&self.authid)
    }

    /// Whether all that is disclosed about the session follows from its id.
    #[inline]
    pub fn is_implied(&self) -> bool {
        self.user.is_none() && self.shown_authid.is_none()
    }

    #[inline]
    pub fn is_anonymous(&self) -> bool {
        self.user.is_none()
    }

    /// The identity of sessions on the private socket of the bridge. Grants do not apply to them.
    pub fn bridge() -> Self {
        let login = UserLogin {
            authmethod: BRIDGE,
            authprovider: "static",
            source: GroupSource::Token,
            ..UserLogin::default()
        };
        let user = Some(Box::new(login));
        Self { authid: "signalbox-bridge".into(), authrole: BRIDGE.into(), user, shown_authid: None }
    }

    pub fn is_bridge(&self) -> bool {
        self.authmethod() == BRIDGE
    }

    pub fn authmethod(&self) -> &'static str {
        self.user.as_ref().map_or(ANONYMOUS, |user| user.authmethod)
    }

    pub fn authprovider(&self) -> &'static str {
        self.user.as_ref().map_or("static", |user| user.authprovider)
    }

    /// The user who has logged in.
    pub fn of_user(user: AdmittedUser) -> Self {
        let login = UserLogin {
            authmethod: user.method.name(),
            authprovider: user.provider,
            groups: user.groups,
            all_groups: user.all_groups,
            source: user.source,
            expires_ms: user.expires_ms,
            extra: user.extra,
            evidence: user.evidence,
            is_stored: user.is_stored,
        };
        let (authid, authrole) = (user.authid.into(), user.authrole.into());
        Self { authid, authrole, user: Some(Box::new(login)), shown_authid: None }
    }

    pub fn name(&self) -> UserName<'_> {
        UserName { authid: &self.authid, is_stored: self.user.as_ref().is_some_and(|user| user.is_stored) }
    }

    /// The name under which its client ids, stored sessions and limits are kept.
    pub fn owner(&self) -> String {
        match &self.user {
            None => String::new(),
            Some(user) if matches!(user.evidence, Evidence::Token { .. } | Evidence::Certificate(_)) => {
                self.authid.to_string()
            }
            Some(_) => folded(&self.authid),
        }
    }

    /// Checks the login against the new record of the stored user `name`, which is its authid in lower case.
    pub fn check_record(&self, name: &str, record: Option<&User>) -> Result<(), Revocation> {
        match (self.user.as_ref().filter(|_| !self.is_bridge()), record) {
            (Some(login), Some(user)) => login.evidence.check_user(user),
            (Some(_), None) if *self.authid == *name => Err(Revocation::User),
            _ => Ok(()),
        }
    }

    /// The authenticator's `extra`; empty for other sessions.
    pub fn authextra(&self) -> OwnedValue {
        let extra =
            self.user.as_ref().and_then(|user| OwnedValue::decode(Serializer::MsgPack, &user.extra).ok());
        extra.unwrap_or(OwnedValue::Dict(Vec::new()))
    }

    /// The same user after its record has got these groups.
    pub fn with_groups(&self, groups: &Arc<[String]>) -> Self {
        let mut changed = self.clone();
        let Some(user) = &mut changed.user else { return changed };
        user.is_stored = true;
        if user.source == GroupSource::Chosen {
            user.all_groups = groups.clone();
        }
        match user.source {
            GroupSource::Record => user.groups = groups.clone(),
            GroupSource::Chosen if user.groups.iter().all(|group| groups.contains(group)) => {}
            GroupSource::Chosen => user.groups = Arc::new([]),
            GroupSource::Token => {}
        }
        changed.authrole = role_of(&user.groups).to_owned().into();
        changed
    }

    /// The session's permissions. Call again when the policy's version changes.
    pub fn access(&self, policy: &Policy, client_id: &str) -> Access {
        // An anonymous session's authid is made up or chosen, and must not be taken for a user's.
        let user = if self.authmethod() == ANONYMOUS { "" } else { &*self.authid };
        let all = self.user.as_ref().map(|user| policy.all_groups(&user.all_groups)).unwrap_or_default();
        policy.access_within(Names { user, client_id }, &self.all_groups(policy), &all)
    }

    /// Whether the session acts for one of these groups, which need not be stored; `all` is any.
    pub fn has_any_role(&self, policy: &Policy, roles: &[String]) -> bool {
        match &self.user {
            Some(user) => policy.has_any_role(&user.groups, roles),
            None => policy.has_any_role(&[ANONYMOUS.to_owned()], roles),
        }
    }

    fn all_groups(&self, policy: &Policy) -> BTreeSet<String> {
        match &self.user {
            Some(user) => policy.all_groups(&user.groups),
            None => {
                let mut groups = policy.all_groups(&[ANONYMOUS.to_owned()]);
                groups.insert(ANONYMOUS.to_owned());
                groups
            }
        }
    }

    pub fn disclosed(&self, session: u64) -> Disclosed<'_> {
        Disclosed { session, authid: Cow::Borrowed(self.shown_authid()), authrole: &self.authrole }
    }

    /// The identity to send with a call; empty for anonymous sessions.
    #[inline]
    pub fn pack_for_call(&self, session: u64) -> Vec<u8> {
        let mut packed = Vec::new();
        if !self.is_anonymous() {
            self.disclosed(session).pack(&mut packed);
        }
        packed
    }
}

/// An authid as commands, filters and options of messages name it: a stored user in any case, all others
/// exactly.
#[derive(Clone, Copy, Debug)]
pub struct UserName<'a> {
    pub authid: &'a str,
    pub is_stored: bool,
}

impl UserName<'_> {
    pub fn is(self, name: &str) -> bool {
        name == self.authid
            || self.is_stored && order(name, self.authid).is_eq() && folded(name) == self.authid
    }

    /// Prepares names for [`UserName::is_in`].
    pub fn sort(names: &mut [&str]) {
        names.sort_unstable_by(|one, other| order(one, other));
    }

    pub fn is_in(self, names: &[&str]) -> bool {
        let first = names.partition_point(|name| order(name, self.authid).is_lt());
        names[first..].iter().take_while(|name| order(name, self.authid).is_eq()).any(|name| self.is(name))
    }
}

/// An order in which a name and its [`folded`] form are equal. That has two forms of the sigma.
fn order(one: &str, other: &str) -> Ordering {
    let lower = |letter: char| letter.to_lowercase().map(|it| if it == '\u{3c2}' { '\u{3c3}' } else { it });
    one.chars().flat_map(lower).cmp(other.chars().flat_map(lower))
}

/// The role that stands for these groups.
pub fn role_of(groups: &[String]) -> &str {
    groups.first().map_or(USER, String::as_str)
}

fn anonymous_authid(session: u64) -> String {
    format!("{session:x}")
}

/// The part of an identity that peers may see.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Disclosed<'a> {
    pub session: u64,
    pub authid: Cow<'a, str>,
    pub authrole: &'a str,
}

impl<'a> Disclosed<'a> {
    fn anonymous(session: u64) -> Self {
        Self { session, authid: anonymous_authid(session).into(), authrole: ANONYMOUS }
    }

    /// Reads the result of [`Identity::pack_for_call`].
    pub fn of_caller(session: u64, packed: &'a [u8]) -> Self {
        Self::unpack(packed).unwrap_or_else(|| Self::anonymous(session))
    }

    /// Writes at most [`DISCLOSED_BYTES_MAX`] bytes, truncating longer names, which login does not accept.
    pub fn pack(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.session.to_le_bytes());
        for name in [&*self.authid, self.authrole] {
            let end = (0..=name.len().min(NAME_BYTES_MAX)).rev().find(|end| name.is_char_boundary(*end));
            let name = &name[..end.unwrap_or_default()];
            out.extend_from_slice(&(name.len() as u16).to_le_bytes());
            out.extend_from_slice(name.as_bytes());
        }
    }

    /// `None` if the bytes, which may come from another node, are malformed.
    pub fn unpack(packed: &'a [u8]) -> Option<Self> {
        let (session, mut rest) = packed.split_first_chunk::<8>()?;
        let mut name = || {
            let (length, after) = rest.split_first_chunk::<2>()?;
            let length = usize::from(u16::from_le_bytes(*length));
            let (name, after) = after.split_at_checked(length)?;
            rest = after;
            (length <= NAME_BYTES_MAX).then(|| std::str::from_utf8(name).ok()).flatten()
        };
        let (authid, authrole) = (name()?, name()?);
        let session = u64::from_le_bytes(*session);
        rest.is_empty().then_some(Self { session, authid: Cow::Borrowed(authid), authrole })
    }

    /// The identity as message details with these keys.
    pub fn fields<'b>(&'b self, keys: [&'static str; 3]) -> [(&'static str, Field<'b>); 3] {
        let [session, authid, authrole] = keys;
        [
            (session, Field::UInt(self.session)),
            (authid, Field::Str(&self.authid)),
            (authrole, Field::Str(self.authrole)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::security::{Group, RealmSecurity};

    fn known() -> Identity {
        Identity {
            shown_authid: None,
            authid: "joe".into(),
            authrole: Cow::Owned("fr\u{f6}ntend".to_owned()),
            user: Some(Box::new(UserLogin { authmethod: "ticket", ..UserLogin::default() })),
        }
    }

    #[test]
    fn disclosed_identities_read_back() {
        let (known, mut packed) = (known(), Vec::new());
        known.disclosed(7).pack(&mut packed);
        assert_eq!(Disclosed::unpack(&packed), Some(known.disclosed(7)));
        assert_eq!(known.pack_for_call(7), packed);
        assert_eq!(Disclosed::of_caller(7, &packed), known.disclosed(7));
        for cut in 0..packed.len() {
            assert_eq!(Disclosed::unpack(&packed[..cut]), None);
        }
        packed.push(0);
        assert_eq!(Disclosed::unpack(&packed), None);
    }

    #[test]
    fn an_anonymous_caller_is_its_session() {
        let identity = Identity::anonymous(0xbeef);
        assert!(identity.is_anonymous() && identity.pack_for_call(0xbeef).is_empty());
        assert_eq!(Disclosed::of_caller(0xbeef, &[]), identity.disclosed(0xbeef));
    }

    #[test]
    fn groups_have_groups() {
        let group = |name: &str, groups: &[&str]| Group {
            name: name.into(),
            groups: groups.iter().map(|&name| name.into()).collect(),
            ..Group::default()
        };
        let groups = vec![group("staff", &["all"]), group("all", &[]), group("anonymous", &["all"])];
        let policy = Policy::new(Arc::new(RealmSecurity { groups, ..RealmSecurity::default() }));
        let mut user = known();
        user.user.as_mut().unwrap().groups = Arc::new(["staff".into()]);
        assert_eq!(user.all_groups(&policy), ["staff", "all"].map(str::to_owned).into());
        let anonymous = Identity::anonymous(1);
        assert_eq!(anonymous.all_groups(&policy), ["anonymous", "all"].map(str::to_owned).into());
        assert_eq!(anonymous.all_groups(&Policy::default()), ["anonymous".to_owned()].into());
    }

    #[test]
    fn only_stored_users_are_named_in_any_case() {
        let mut names = ["Zoe", "ANN", "bob", "\u{39f}\u{3a3}"];
        UserName::sort(&mut names);
        for (authid, is_stored, is_named) in [
            ("ann", true, true),
            ("zoe", true, true),
            ("\u{3bf}\u{3c2}", true, true),
            ("an", true, false),
            ("ann", false, false),
            ("ANN", false, true),
            ("Bob", false, false),
        ] {
            assert_eq!(UserName { authid, is_stored }.is_in(&names), is_named, "{authid}");
        }
    }

    #[test]
    fn names_are_bounded() {
        let long = Identity { authid: "\u{f6}".repeat(NAME_BYTES_MAX).into(), ..known() };
        let packed = long.pack_for_call(1);
        assert!(packed.len() <= DISCLOSED_BYTES_MAX);
        assert_eq!(Disclosed::unpack(&packed).unwrap().authid.len(), NAME_BYTES_MAX);
        let mut lies = 1_u64.to_le_bytes().to_vec();
        for name in ["x".repeat(NAME_BYTES_MAX + 1), String::new()] {
            lies.extend_from_slice(&(name.len() as u16).to_le_bytes());
            lies.extend_from_slice(name.as_bytes());
        }
        assert_eq!(Disclosed::unpack(&lies), None);
    }
}
