//! Finds the consecutive publications whose topics have the same receivers.

use crate::routes::Routes;
use crate::routes::resolve::Resolved;
use crate::values::RealmIndex;
use arrayvec::ArrayVec;
use base::ids::RouteKind;
use base::uri::is_same;
use codec::wamp::{BURST_MAX, Plain};

/// The place in the route cache for each message of a series.
pub type SeriesRoutes = ArrayVec<u32, BURST_MAX>;

impl Routes {
    /// Fills `routes` for the first of `events`, which has the route `first`, and for those that form a
    /// series with it. `rights` numbers the publisher's rights, if it is restricted. Returns the route of the
    /// next event, if that was found.
    #[inline]
    pub fn series(
        &self,
        realm: RealmIndex,
        first: u32,
        rights: Option<u64>,
        events: &[Plain<'_>],
        routes: &mut SeriesRoutes,
    ) -> Option<u32> {
        let (mut last, mut route) = (events[0].uri, first);
        let repeats = events.iter().take_while(|event| std::ptr::eq(event.uri, last)).count();
        if repeats > 1 {
            *routes = [first; BURST_MAX].into();
            routes.truncate(repeats);
        } else {
            routes.clear();
            routes.push(first);
        }
        for &Plain { uri, .. } in &events[repeats..] {
            if !std::ptr::eq(uri, last) && !is_same(uri.as_bytes(), last.as_bytes()) {
                match self.like(realm, first, rights, uri) {
                    Ok(found) => (last, route) = (uri, found),
                    Err(next) => return next,
                }
            }
            routes.push(route);
        }
        None
    }

    /// The route of `topic`, if it is known to have the receivers of the route `first` and to be allowed.
    ///
    /// # Errors
    /// The topic's route, if it is cached.
    #[inline(always)]
    pub fn like(
        &self,
        realm: RealmIndex,
        first: u32,
        rights: Option<u64>,
        topic: &str,
    ) -> Result<u32, Option<u32>> {
        let at = self.cache.find(realm, RouteKind::Topic, topic, self.version(realm)).ok_or(None)?;
        let is_allowed = rights.is_none_or(|rights| self.cache.is_allowed(at, rights));
        let is_like = is_allowed && self.cache.at(first as usize).is_like(self.cache.at(at));
        if is_like { Ok(at as u32) } else { Err(Some(at as u32)) }
    }
}

impl Resolved {
    /// Whether publications without options are only delivered and forwarded, unless they are deposited.
    #[inline(always)]
    pub(crate) fn is_plain(&self) -> bool {
        !self.needs_stamp && !self.has_history && self.groups.is_empty()
    }

    #[inline(always)]
    fn is_like(&self, other: &Self) -> bool {
        self.topics.iter().eq(&other.topics)
            && (self.shards, &self.nodes, self.nodes_down) == (other.shards, &other.nodes, other.nodes_down)
            && [self, other].iter().all(|it| it.is_plain() && !it.has_persistent)
    }
}
