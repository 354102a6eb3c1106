//! Finds what the security files had at an earlier load and have no longer, and removes it if asked to.
//!
//! The node keeps a list of what its files have put into each realm. An entry leaves the list when neither
//! the files nor the store have it. So what only commands made is never touched, and losing the list removes
//! nothing.

use crate::access::write_secret;
use crate::orders::Orders;
use crate::reply::{Stopping, own_order, value};
use model::security::order::Reply;
use procedures::types::Leftovers;
use security::items::Item;
use security::refusal::Refusal;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::mem::discriminant;
use std::path::Path;
use tokio::task::{JoinSet, spawn_blocking};
use tracing::{info, warn};

/// By realm.
pub type Items = BTreeMap<String, BTreeSet<Item>>;

/// `declared`: what the files have now, all of which is stored.
pub async fn settle(orders: &Orders, mut declared: Items, removes: bool) -> Result<Leftovers, Reply> {
    let file = orders.data_dir.join(FILE);
    let before = spawn_blocking({
        let file = file.clone();
        move || read(&file)
    });
    let before = before.await.unwrap_or_default();
    let mut missing = Vec::new();
    for (realm, items) in &before {
        let is_missing = |item: &&Item| declared.get(realm).is_none_or(|kept| !kept.contains(item));
        missing.extend(items.iter().filter(is_missing).map(|item| (realm.clone(), item.clone())));
    }
    if !missing.is_empty() {
        orders.joined().await;
    }
    let stored = stored(orders, missing).await?;
    let is_named = |(realm, item): &&(String, Item)| {
        item.owner().is_none_or(|owner| stored.binary_search(&(realm.clone(), owner)).is_err())
    };
    let mut named: Vec<_> = stored.iter().filter(is_named).cloned().collect();
    if removes && !named.is_empty() {
        named = with_permits(orders, named).await?;
    }
    let names = named.iter().take(NAMED_MAX).map(|(realm, item)| format!("realm {realm}: {item}"));
    let leftovers = Leftovers { names: names.collect(), count: named.len(), removed: removes };
    let removed = if removes { remove(orders, &named).await } else { Ok(()) };
    if !removes || removed.is_err() {
        for (realm, item) in stored {
            declared.entry(realm).or_default().insert(item);
        }
    }
    if declared != before {
        let write = move || write_secret(&file, &serde_json::to_string(&declared)?);
        if let Ok(Err(error)) = spawn_blocking(write).await {
            warn!(%error, file = FILE, "cannot write it; removals from security files may go unnoticed");
        }
    }
    removed?;
    log(&leftovers);
    Ok(leftovers)
}

fn log(leftovers: &Leftovers) {
    let (count, names) = (leftovers.count, leftovers.names.join("; "));
    match (count, leftovers.removed) {
        (0, _) => {}
        (_, true) => info!(count, names, "removed what the security files no longer have"),
        (_, false) => warn!(
            count,
            names, "no longer in the security files, but still in force; see security.remove_missing"
        ),
    }
}

fn read(file: &Path) -> Items {
    match std::fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Ok(items) => items,
        Err(error) => {
            if error.kind() != ErrorKind::NotFound {
                warn!(%error, file = FILE, "cannot read it; what was taken out of the security files stays");
            }
            Items::new()
        }
    }
}

/// Those that the store has.
async fn stored(orders: &Orders, mut items: Vec<(String, Item)>) -> Result<Vec<(String, Item)>, Reply> {
    let found = orders.handle.view(move |view| {
        let directory = view.control_plane.security().directory();
        items.retain(|(realm, item)| directory.get(realm).is_some_and(|members| item.is_in(members)));
        items
    });
    found.await.ok_or(Stopping.into())
}

/// Adds the grants and denials of users and groups, which go with them whoever has made them.
async fn with_permits(orders: &Orders, items: Vec<(String, Item)>) -> Result<Vec<(String, Item)>, Reply> {
    let all = orders.handle.view(move |view| {
        let (directory, mut all) = (view.control_plane.security().directory(), BTreeSet::new());
        for (realm, item) in items {
            let permits = directory.get(&realm).map(|members| item.permits(members)).unwrap_or_default();
            all.extend(permits.into_iter().chain([item]).map(|item| (realm.clone(), item)));
        }
        Vec::from_iter(all)
    });
    all.await.ok_or(Stopping.into())
}

/// Items of one kind go together, so that they share commits.
async fn remove(orders: &Orders, items: &[(String, Item)]) -> Result<(), Reply> {
    let kinds = items.chunk_by(|one, other| discriminant(&one.1) == discriminant(&other.1));
    for chunk in kinds.flat_map(|kind| kind.chunks(REMOVALS_MAX)) {
        let mut removals = JoinSet::new();
        // Some have gone with their user or group.
        for (realm, item) in stored(orders, chunk.to_vec()).await? {
            let (orders, order) = (orders.clone(), own_order(item.removal(&realm)));
            removals.spawn(async move {
                match value(orders.perform(order).await) {
                    // Another node may have been first.
                    Err(Reply::Failed { uri, text }) if uri != Refusal::not_found("").uri => {
                        Err(Reply::Failed {
                            uri,
                            text: format!("realm {realm}: cannot remove {item}: {text}"),
                        })
                    }
                    _ => Ok(()),
                }
            });
        }
        removals.join_all().await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

/// In the data folder.
const FILE: &str = "objects.loaded";
const NAMED_MAX: usize = 100;
/// Orders at a time.
const REMOVALS_MAX: usize = 128;
