//! Loads the realms of security files, each by the procedure `realm.load`.

use crate::answer::{Failure, fail};
use crate::fingerprints::Fingerprints;
use crate::orders::Orders;
use crate::reply::{Stopping, invalid, own_order, value};
use crate::request::read_bounded;
use crate::{apis, leftovers};
use axum::body::Body;
use axum::http::StatusCode;
use drivers::reload::LoadFiles;
use local::security_files::BYTES_MAX;
use model::config::RealmConfig;
use model::security::order::{Asker, Order, Reply};
use procedures::Procedure;
use procedures::table::RealmLoad;
use procedures::types::{Leftovers, SecurityLoaded};
use security::files::{self, Declared};
use std::sync::Arc;
use tokio::sync::Mutex;
use tracing::info;

/// Loads the files of the configuration.
pub fn loader(orders: Orders) -> LoadFiles {
    Arc::new(move |files, configured| {
        let orders = orders.clone();
        Box::pin(async move {
            let loaded = async {
                let leftovers = apply(&orders, files.realms, &configured, files.removes_missing).await?;
                apis::load_configured(&orders, files.apis, &configured).await.map(|()| leftovers)
            };
            loaded.await.map_err(|reply| match reply {
                Reply::Failed { text, .. } | Reply::Done { result: text } => text,
            })
        })
    })
}

async fn apply(
    orders: &Orders,
    mut declared: Vec<Declared>,
    configured: &[RealmConfig],
    removes_missing: bool,
) -> Result<Leftovers, Reply> {
    load_configured(orders, &declared, configured).await?;
    let items = declared.iter_mut().map(|one| (one.uri().to_owned(), std::mem::take(&mut one.items)));
    let leftovers = leftovers::settle(orders, items.collect(), removes_missing).await?;
    // A role takes its grants with it, though the files may now mean them for an inherited role.
    if removes_missing && leftovers.count > 0 {
        load_configured(orders, &declared, configured).await?;
    }
    Ok(leftovers)
}

async fn load_configured(
    orders: &Orders,
    declared: &[Declared],
    configured: &[RealmConfig],
) -> Result<(), Reply> {
    if declared.is_empty() {
        return Ok(());
    }
    orders.joined().await;
    let mut fingerprints = Fingerprints::read(&orders.data_dir);
    let (realms, mut changed) = (declared.len(), 0);
    for one in declared {
        let is_configured = configured.iter().any(|realm| realm.name == one.uri());
        let realm = fingerprints.without_known(&orders.handle, one).await;
        let request = RealmLoad { realm, configured: Some(is_configured) }.request();
        changed += load(orders, one, own_order(request)).await?;
        fingerprints.note(&orders.handle, one).await;
    }
    fingerprints.write().await;
    info!(realms, changed, "loaded the security files");
    Ok(())
}

/// Returns the number of objects that were changed.
async fn load(orders: &Orders, one: &Declared, order: Order) -> Result<u64, Reply> {
    match orders.perform_long(order).await {
        Reply::Failed { uri, text } => Err(Reply::Failed { uri, text: format!("{}: {text}", one.place) }),
        done => Ok(value(done)?["changed"].as_u64().unwrap_or(0)),
    }
}

/// `POST /security`: the body is a security file in JSON. `loading` is held while it is loaded.
pub(super) async fn post(
    orders: Orders,
    loading: &Arc<Mutex<()>>,
    asker: Asker,
    body: Body,
) -> Result<SecurityLoaded, Failure> {
    let busy = |_| fail(StatusCode::TOO_MANY_REQUESTS, "another file is being loaded; try again later");
    let turn = Arc::clone(loading).try_lock_owned().map_err(busy)?;
    let bytes = read_bounded(body, BYTES_MAX).await?;
    // It goes on when the client leaves, so that no half of a file stays.
    let loaded = tokio::spawn(async move {
        let _turn = turn;
        let checked = tokio::task::spawn_blocking(move || {
            let realms =
                model::security::file::from_json(&bytes).map_err(|error| format!("the file: {error}"))?;
            files::check(Declared::all("the file", realms), &[], u32::MAX)
        });
        let declared = checked.await.map_err(|error| invalid(error.to_string()))?.map_err(invalid)?;
        orders.joined().await;
        let mut changed = 0;
        for one in &declared {
            let order =
                RealmLoad { realm: one.realm.clone(), configured: None }.request().order(asker.clone());
            changed += load(&orders, one, order).await?;
        }
        Ok(SecurityLoaded { realms: declared.len(), changed })
    });
    loaded.await.map_err(|_| Stopping)?
}
