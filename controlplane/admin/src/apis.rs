//! Loads API specifications from requests and from the files of the configuration.

use crate::answer::Failure;
use crate::orders::Orders;
use crate::reply::{invalid, own_order, value};
use crate::request::read_bounded;
use apispec::SPEC_BYTES_MAX;
use axum::body::Body;
use base::text;
use model::config::RealmConfig;
use model::security::order::{Asker, Reply};
use procedures::Procedure;
use procedures::table::ApiLoad;
use procedures::types::{ApiSummary, Raw};
use std::path::PathBuf;
use store::api::Api;

/// The body is passed on as text, so that errors name the sender's own lines.
pub async fn post(orders: &Orders, asker: Asker, body: Body) -> Result<Raw<ApiSummary>, Failure> {
    let bytes = read_bounded(body, SPEC_BYTES_MAX).await?;
    let source = text::decode(&bytes).map_err(|error| invalid(format!("the body: {error}")))?;
    let load = ApiLoad { specification: source.into(), configured: None };
    Ok(value(orders.perform(load.request().order(asker)).await)?.into())
}

/// `realms`: those of the configuration, which may not be in force yet.
pub async fn load_configured(
    orders: &Orders,
    files: Vec<(PathBuf, Api)>,
    realms: &[RealmConfig],
) -> Result<(), Reply> {
    for (path, Api { spec, .. }) in &files {
        orders.joined().await;
        let name = spec.realm.clone();
        let is_known = orders.handle.view(move |view| view.node.catalog().get(&name).is_some()).await;
        if is_known == Some(false) && !realms.iter().any(|realm| realm.name == spec.realm) {
            return Err(invalid(format!("{}: there is no realm {:?}", path.display(), spec.realm)));
        }
    }
    orders.handle.configure_apis(files.iter().map(|(_, api)| api.spec.id.clone()).collect()).await;
    for (path, api) in files {
        let order = own_order(ApiLoad { specification: api.source.into(), configured: Some(true) }.request());
        if let Reply::Failed { uri, text } = orders.perform(order).await {
            return Err(Reply::Failed { uri, text: format!("{}: {text}", path.display()) });
        }
    }
    Ok(())
}
