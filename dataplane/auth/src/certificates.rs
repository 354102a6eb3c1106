//! Logins with a client certificate, which the listener has verified.

use super::values::{Hello, Outcome};
use super::{Auth, Now, admit, is_name, sources};
use base::uri::is_forbidden_char;
use identity::{Evidence, GroupSource};
use model::security::{Certificates, Method, RealmSecurity, User, certificate, folded};

impl Auth {
    /// Admits the stored user that the certificate names, or else its name if the realm allows that. `None`:
    /// the client's other methods get their turn.
    pub(super) fn by_certificate(
        &self,
        now: Now,
        hello: &Hello,
        security: &RealmSecurity,
    ) -> Option<Outcome> {
        let der = hello.client.certificate.as_deref()?;
        let stored = certificate::names(der).iter().find_map(|name| self.directory.user(security, name));
        let outcome = match stored {
            Some(user) => self.admit_stored(hello, security, user),
            None => admit_unstored(hello, security, security.certificates.as_ref()?, der),
        };
        outcome
            .inspect_err(|cause| self.log_cause(now, hello, format_args!("refused a certificate: {cause}")))
            .ok()
    }

    fn admit_stored(&self, hello: &Hello, security: &RealmSecurity, user: User) -> Result<Outcome, String> {
        if user.is_disabled {
            return Err(format!("user {:?} is disabled", user.name));
        }
        let is_own =
            |authid: &str| self.directory.user(security, authid).is_some_and(|it| it.name == user.name);
        check(hello, security, &user, is_own)?;
        Ok(admit(hello, Method::Tls, user, Vec::new()))
    }
}

fn admit_unstored(
    hello: &Hello,
    security: &RealmSecurity,
    settings: &Certificates,
    der: &[u8],
) -> Result<Outcome, String> {
    if !settings.issuer.is_empty() && certificate::issuer(der).as_ref() != Some(&settings.issuer) {
        return Err(format!("its issuer is not {:?} (certificates.issuer)", settings.issuer));
    }
    let field = settings.name_from;
    let name = certificate::name(der, field).filter(|name| is_free(security, name)).ok_or_else(|| {
        format!(
            "its {} is missing, invalid, reserved or that of a group (certificates.name_from)",
            field.name()
        )
    })?;
    let user = User { name, groups: settings.groups.clone(), ..User::default() };
    check(hello, security, &user, |authid| folded(authid) == folded(&user.name))?;
    Ok(admit(hello, Method::Tls, user, Vec::new()).with_user(|user| {
        (user.evidence, user.is_stored) = (Evidence::of_certificate(settings), false);
        if user.source == GroupSource::Record {
            user.source = GroupSource::Token;
        }
    }))
}

/// `is_own`: whether a name that the client gives is the user's.
fn check(
    hello: &Hello,
    security: &RealmSecurity,
    user: &User,
    is_own: impl Fn(&str) -> bool,
) -> Result<(), String> {
    if !hello.authid.as_deref().is_none_or(is_own) {
        return Err(format!("it names {:?}, but the client gives another user name", user.name));
    }
    if !sources::allows(security, Method::Tls, (&user.name, &user.groups), hello.client.ip) {
        return Err(format!(
            "the realm's authmethods or sources do not allow {:?} the method tls here",
            user.name
        ));
    }
    Ok(())
}

/// Whether a name is well-formed, and means nothing else in grants, sources and the meta API.
fn is_free(security: &RealmSecurity, name: &str) -> bool {
    let lower = folded(name);
    is_name(name)
        && name.trim() == name
        && !name.contains(|char| char != ' ' && is_forbidden_char(char))
        && !RESERVED.contains(&&*lower)
        && security.groups.iter().all(|group| folded(&group.name) != lower)
}

const RESERVED: [&str; 3] = ["all", "anonymous", "signalbox-bridge"];
