//! Loads API specifications from requests and from the files of the configuration.

use crate::orders::{Orders, invalid, own_order};
use crate::pages::Answer;
use crate::route::{Passed, Route};
use crate::routes::{perform, refusal};
use crate::{Admin, read_bounded};
use apispec::SPEC_BYTES_MAX;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use base::text;
use model::config::RealmConfig;
use model::security::order::{Asker, Order, Reply};
use serde_json::{Map, json};
use std::path::PathBuf;
use store::api::Api;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::calls("GET /api_specs", "http_gateway.api.list", Passed::Keywords, "List APIs")
            .paged()
            .query("realm", "string", "Only those of this realm")
            .answers("[ApiSummary]"),
        Route::handled("POST /api_specs", post, "Load an API").takes("object").answers("ApiSummary"),
        Route::calls("GET /api_specs/{id}", "http_gateway.api.get", Passed::Nothing, "Show an API")
            .answers("object"),
        Route::calls("GET /api_specs/{id}/info", "http_gateway.api.info", Passed::Nothing, "Inspect an API")
            .answers("ApiSummary"),
        Route::calls("DELETE /api_specs/{id}", "http_gateway.api.delete", Passed::Nothing, "Remove an API"),
    ]
}

/// The body is passed on as text, so that errors name the sender's own lines.
async fn post(State(admin): State<Admin>, Extension(asker): Extension<Asker>, body: Body) -> Answer {
    let bytes = read_bounded(body, SPEC_BYTES_MAX).await?;
    let source = text::decode(&bytes).map_err(|error| refusal(invalid(format!("the body: {error}"))))?;
    perform(&admin, asker, LOAD, vec![source.into()], Map::new()).await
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
        let kwargs = json!({ "configured": true }).to_string();
        let order = Order { kwargs, ..own_order(LOAD, &json!([api.source])) };
        if let Reply::Failed { uri, text } = orders.perform(order).await {
            return Err(Reply::Failed { uri, text: format!("{}: {text}", path.display()) });
        }
    }
    Ok(())
}

const LOAD: &str = "http_gateway.api.load";
