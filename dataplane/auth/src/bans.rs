//! Refuses banned clients before their credentials cost anything. The shard checks again once it knows the
//! user, whom a token or certificate may name.

use super::values::{Hello, Presented, Step};
use super::{Auth, Now};
use base::ids::RealmId;
use model::security::ban::Bans;

impl Auth {
    pub fn set_bans(&mut self, bans: Bans) {
        self.bans = bans;
    }

    pub(super) fn is_banned(&self, now: Now, step: &Step) -> bool {
        let (hello, name): (&Hello, _) = match step {
            _ if self.bans.is_empty() => return false,
            // The shard ends the session itself.
            Step::Renew(..) => return false,
            Step::Request(hello, Presented::Basic { user, .. }) => (hello, Some(user)),
            Step::Authenticate(challenge, _) | Step::Decided(challenge, _) => {
                (&challenge.hello, challenge.hello.authid.as_ref())
            }
            Step::Hello(hello)
            | Step::Request(hello, _)
            | Step::Connect(hello, _)
            | Step::Verify(hello, _) => (hello, hello.authid.as_ref()),
        };
        // The name may be an alias.
        let realm = self.directory.realm(&hello.realm);
        let user = name.zip(realm).and_then(|(name, (_, security))| self.directory.user(security, name));
        let name = user.as_ref().map(|user| &user.name).or(name).map(String::as_str);
        let client_id = hello.client.transport.iter().find(|(key, _)| key == "client_id");
        let client_id = client_id.and_then(|(_, id)| id.as_str());
        self.bans.hits((RealmId::of(&hello.realm), now.unix_ms), name, client_id, hello.client.ip)
    }
}
