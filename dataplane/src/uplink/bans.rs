//! Builds the table of bans that the shards and the login thread share.

use base::ids::RealmId;
use model::security::SecurityChange;
use model::security::ban::Bans;
use shard::feed::BanUpdate;

#[derive(Default, Debug)]
pub(super) struct BanTable {
    current: Bans,
    /// Its successor, while the complete set arrives.
    next: Option<BanUpdate>,
}

impl BanTable {
    /// Returns the new table, if there is one. The old one holds until a set is complete.
    pub fn apply(&mut self, change: &SecurityChange) -> Option<BanUpdate> {
        let update = match change {
            SecurityChange::Begin => {
                self.next = Some(BanUpdate::default());
                return None;
            }
            SecurityChange::Bans { realm, bans } => {
                let (realm, is_part_of_set) = (RealmId::of(realm), self.next.is_some());
                let current = || BanUpdate { bans: self.current.clone(), ..BanUpdate::default() };
                let mut update = self.next.take().unwrap_or_else(current);
                bans.iter().for_each(|ban| update.bans.put(realm, ban));
                update.realms.extend(bans.iter().any(|ban| ban.until_ms > 0).then_some(realm));
                if is_part_of_set {
                    self.next = Some(update);
                    return None;
                }
                update
            }
            SecurityChange::End => {
                self.next.take().filter(|it| !it.bans.is_empty() || !self.current.is_empty())?
            }
            _ => return None,
        };
        self.current = update.bans.clone();
        Some(update)
    }
}
