//! The procedures of groups that the shard answers by itself: join, leave and broadcast.

use crate::conn::conns::Conns;
use base::uri::is_valid;
use codec::wamp::{OwnedValue, Value};
use identity::Slot;
use model::coordination::BUSY;
use model::metrics::Counter;
use router::Router;
use router::broker::memberships::{JOINS_OF_SESSION_MAX, JOINS_OF_SHARD_MAX, NAME_BYTES_MAX, topic};
use router::context::Context;
use router::error::{Refused, RouterError, refuse};
use router::meta::Meta;
use router::meta::procedures::Arguments;
use router::meta::query::Part;
use router::values::Calling;
use std::collections::BTreeMap;

/// Answers a permitted call. False: the procedure is none of these.
pub(super) fn serve_group(
    router: &mut Router<Conns>,
    slot: Slot,
    name: &str,
    calling: &Calling<'_>,
) -> Result<bool, Refused> {
    let result = match name {
        "group.join" => join(router, slot, calling)?,
        "group.leave" => leave(router, slot, calling)?,
        "group.broadcast" => broadcast(router, slot, calling, false)?,
        "group.broadcast_local" => broadcast(router, slot, calling, true)?,
        _ => return Ok(false),
    };
    Meta::answer_value(router, calling.caller, Some(&result), &Part::default());
    Ok(true)
}

fn join(router: &mut Router<Conns>, slot: Slot, calling: &Calling<'_>) -> Result<OwnedValue, Refused> {
    let groups = group_names(&mut router.cx, slot, calling)?;
    let (broker, cx) = (&mut router.broker, &mut router.cx);
    if cx.clients.at(slot).is_hosted() {
        return refuse(RouterError::InvalidArgument, "only a WAMP session can join a group");
    }
    if !broker.memberships.has_room(slot, groups.len()) {
        cx.env.metrics.count(Counter::LimitReached);
        let text = format!("a session may hold {JOINS_OF_SESSION_MAX} joins, a core {JOINS_OF_SHARD_MAX}");
        return refuse(RouterError::Custom(BUSY), text);
    }
    Ok(joins(groups.iter().map(|group| (group, broker.join_group(cx, slot, group)))))
}

fn leave(router: &mut Router<Conns>, slot: Slot, calling: &Calling<'_>) -> Result<OwnedValue, Refused> {
    let groups = group_names(&mut router.cx, slot, calling)?;
    let (broker, cx) = (&mut router.broker, &mut router.cx);
    let left: Vec<_> =
        groups.iter().filter_map(|group| Some((group, broker.leave_group(cx, slot, group)?))).collect();
    if left.is_empty() {
        return refuse(RouterError::Custom("signalbox.error.not_found"), "this session is no member");
    }
    Ok(joins(left))
}

fn broadcast(
    router: &mut Router<Conns>,
    slot: Slot,
    calling: &Calling<'_>,
    is_local: bool,
) -> Result<OwnedValue, Refused> {
    let first = calling.payload.first(calling.from);
    if first.is_none() {
        let text = "give the group by position, as the first argument: keywords go to the members";
        return refuse(RouterError::InvalidArgument, text);
    }
    let group = group_name(&mut router.cx, slot, first.as_ref().and_then(Value::as_str))?;
    router.cx.env.metrics.count(Counter::GroupBroadcasts);
    let message = (calling.from, *calling.payload);
    let publication = router.broker.broadcast(&mut router.cx, slot, group, is_local, message);
    Ok(OwnedValue::dict([("publication", publication)]))
}

fn group_names(cx: &mut Context<Conns>, slot: Slot, calling: &Calling<'_>) -> Result<Vec<String>, Refused> {
    let given = Arguments::read(calling.from, *calling.payload)?;
    if given.at(1).is_some() {
        return refuse(RouterError::InvalidArgument, "give several groups as one list");
    }
    let first = given.at(0).or_else(|| given.named("group"));
    let names = first.map(|first| first.as_list().unwrap_or(std::slice::from_ref(first)));
    let Some(names) = names.filter(|names| (1..=GROUPS_MAX).contains(&names.len())) else {
        return refuse(RouterError::InvalidArgument, format!("give a group, or a list of 1 to {GROUPS_MAX}"));
    };
    names.iter().map(|name| group_name(cx, slot, name.as_str()).map(str::to_owned)).collect()
}

fn group_name<'a>(cx: &mut Context<Conns>, slot: Slot, name: Option<&'a str>) -> Result<&'a str, Refused> {
    let rule = cx.routes.uri_rule(cx.clients.session(slot).realm);
    let name = name.filter(|name| name.len() <= NAME_BYTES_MAX && is_valid(&topic(name), rule));
    let text = || format!("a group is a URI of at most {NAME_BYTES_MAX} bytes");

    name.ok_or_else(|| (RouterError::InvalidArgument, text()))
}

/// The result with each group's last count.
fn joins<'a>(counts: impl IntoIterator<Item = (&'a String, u32)>) -> OwnedValue {
    let mut last = BTreeMap::new();
    last.extend(counts.into_iter().map(|(group, count)| (group.clone(), u64::from(count).into())));
    OwnedValue::dict([("joins", OwnedValue::Dict(last.into_iter().collect()))])
}

/// Groups of one call.
const GROUPS_MAX: usize = 128;
