//! Builds the router from the declarations, and passes each request to its handler.

use crate::access::{self, Gate};
use crate::answer::{Failure, fail};
use crate::console::events::{self, Console};
use crate::console::page;
use crate::first::FirstAdmin;
use crate::messages::client::TestClient;
use crate::messages::watch;
use crate::node::Node;
use crate::openapi::{self, JSON};
use crate::orders::Orders;
use crate::reply::{Stopping, invalid, value};
use crate::request::{Client, read_body};
use crate::{apis, arguments, changes, cluster, consensus, cores, files, livez, pages, realms, tokens};
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use base::uri::order_name;
use model::security::json;
use model::security::order::{Asker, Order};
use procedures::table::{self, Endpoint as E};
use procedures::types::Call;
use procedures::{Declaration, Need, Passed, Rejection, Request, Route, Service};
use serde_json::Value;
use std::sync::Arc;
use tokio::sync::Mutex;

pub struct Parts {
    pub node: Node,
    pub orders: Orders,
    pub gate: Gate,
    pub first: FirstAdmin,
    pub console: Arc<Console>,
    pub test_client: TestClient,
    /// Held while a security file is loaded.
    pub loading: Arc<Mutex<()>>,
}

pub fn router(parts: &Arc<Parts>) -> Router {
    let mut routes: Vec<_> = table::routes().collect();
    // This is the order of the `Allow` header.
    routes
        .sort_by_key(|(_, route)| ["GET", "POST", "PUT", "DELETE"].iter().position(|it| *it == route.method));
    let mut router = Router::new();
    for (declaration, route) in routes {
        let method = route.method.parse::<Method>().ok().and_then(|method| method.try_into().ok());
        let handler = axum::routing::on(method.expect("routes have standard methods"), serve);
        let mut handler = handler.with_state((Arc::clone(parts), declaration, route));
        if declaration.need != Need::Nothing {
            let state = (parts.gate.clone(), declaration.need);
            handler = handler.route_layer(from_fn_with_state(state, access::check));
        }
        router = router.route(route.path, handler);
    }
    router.layer(map_response(errors_as_json))
}

/// The handler of all routes. Those that need no token have no `asker`.
async fn serve(
    State((parts, declaration, route)): State<(Arc<Parts>, &'static Declaration, &'static Route)>,
    Extension(client): Extension<Client>,
    asker: Option<Extension<Asker>>,
    path: Result<Path<Vec<(String, String)>>, PathRejection>,
    request: axum::extract::Request,
) -> Result<Response, Failure> {
    let ((head, mut body), layout) = (request.into_parts(), declaration.layout(route));
    let (query, is_endpoint) =
        (head.uri.query().unwrap_or_default(), declaration.service == Service::Endpoint);
    // Probes, scrapers and browsers add parameters of their own.
    let is_lenient = declaration.need == Need::Nothing && route.method == "GET" || route.path == "/metrics";
    let has_keywords = layout.passed == Passed::Keywords && !is_endpoint;
    if !is_lenient {
        arguments::check_query(query, (!has_keywords).then_some(layout.query()))?;
        if !has_keywords && !layout.has_body {
            arguments::check_empty(std::mem::take(&mut body)).await?;
        }
    }
    let Path(path) = path.map_err(|rejection| fail(rejection.status(), rejection.body_text()))?;
    let args = path.into_iter().zip(&layout.path).map(|((_, part), it)| arguments::typed(part, Some(it)));
    let (args, asker): (Vec<_>, _) = (args.collect(), asker.unwrap_or_default().0);
    if is_endpoint {
        let endpoint = E::parse(declaration, &args, &arguments::parse_query(query, layout.query()))?;
        return dispatch(&parts, endpoint, (asker, client), head.headers, body).await;
    }
    let (args, kwargs) = arguments::read(&layout, args, query, body).await?;
    let reply = parts.orders.perform(Request { declaration, args, kwargs }.order(asker)).await;
    Ok(Json(value(reply)?).into_response())
}

async fn dispatch(
    Parts { node, orders, gate, first, console, test_client, loading }: &Parts,
    endpoint: E,
    (asker, client): (Asker, Client),
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Failure> {
    let result = match endpoint {
        E::ShowIndex(..) => return Ok(pages::index(&headers)),
        E::PingNode(..) => return Ok("pong".into_response()),
        E::CheckReady(..) => return pages::ready(&node.handle).await,
        E::CheckHealth(..) => return livez::livez(node).await,
        E::ShowMetrics(..) => return pages::metrics(node).await,
        E::ShowOpenApi(..) => return Ok(([(CONTENT_TYPE, JSON)], openapi::DOCUMENT.as_str()).into_response()),
        E::GetAsset(it, _) => return page::asset(&it.version, &it.file),
        E::GetFolderAsset(it, _) => return page::asset(&it.version, &format!("{}/{}", it.folder, it.file)),
        E::FollowEvents(..) => {
            return events::follow(Arc::clone(console), gate.clone(), asker, client, headers);
        }
        E::TestSubscribe(it, _) => {
            return Ok(watch::subscribe(test_client, gate.clone(), (asker, client, headers), it).await?);
        }
        E::TestPublish(_, to) => to.encode(test_client.publish(&asker, &read_body(body).await?).await?),
        E::TestInvoke(_, to) => to.encode(test_client.call(&asker, &read_body(body).await?).await?),
        E::ShowStatus(_, to) => to.encode(pages::status(node).await?),
        E::ShowCores(_, to) => to.encode(node.handle.view(cores::report).await.ok_or(Stopping)?),
        E::ReloadConfig(_, to) => to.encode(changes::reload(node.reload.clone(), &asker).await?),
        E::RestartData(_, to) => to.encode(changes::restart_data(node).await?),
        E::CallProcedure(_, to) => to.encode(call(orders, asker, &read_body(body).await?).await?),
        E::ShowCluster(_, to) => to.encode(cluster::show(node).await?),
        E::ListConflicts(it, to) => to.encode(cluster::conflicts(&node.store, &asker, it).await?),
        E::JoinCluster(_, to) => to.encode(cluster::join(node, &read_body(body).await?).await?),
        E::LeaveCluster(_, to) => to.encode(cluster::leave(node.clone()).await?),
        E::ForgetNode(it, to) => to.encode(cluster::forget(node, &it.node).await?),
        E::ShowConsensus(_, to) => to.encode(consensus::show(&node.coordination).await?),
        E::ListRealms(it, to) => to.encode(realms::list(&node.handle, asker, it.page).await?),
        E::ShowRealm(it, to) => to.encode(realms::get(&node.handle, &asker, it.realm).await?),
        E::PutRealm(it, to) => to.encode(realms::put(&node.handle, &asker, it.realm, body).await?),
        E::RemoveRealm(it, to) => to.encode(realms::remove(&node.handle, &asker, it).await?),
        E::LoadSecurity(_, to) => to.encode(files::post(orders.clone(), loading, asker, body).await?),
        E::UploadApi(_, to) => to.encode(apis::post(orders, asker, body).await?),
        E::SetFirstPassword(_, to) => {
            to.encode(first.set_password(orders, client, &read_body(body).await?).await?)
        }
        E::ShowCaller(_, to) => to.encode(tokens::caller(asker)),
    };
    Ok(Json(result).into_response())
}

/// Gives the errors of the router the form of all others.
async fn errors_as_json(uri: Uri, response: Response) -> Result<Response, Failure> {
    let status = response.status();
    let is_json = response.headers().get(CONTENT_TYPE).is_some_and(|media_type| media_type == JSON);
    Err(match status {
        _ if status < StatusCode::BAD_REQUEST || is_json => return Ok(response),
        StatusCode::SERVICE_UNAVAILABLE if uri.path() == openapi::READY => return Ok(response),
        StatusCode::NOT_FOUND => fail(status, "there is no such page; see /openapi.json"),
        StatusCode::METHOD_NOT_ALLOWED => fail(status, "this page takes other methods; see the Allow header"),
        _ => {
            fail(status, String::from_utf8_lossy(&read_body(response.into_body()).await.unwrap_or_default()))
        }
    })
}

/// Calls any procedure.
async fn call(orders: &Orders, asker: Asker, body: &[u8]) -> Result<Value, Failure> {
    let Call { procedure, args, kwargs } =
        json::parse(body).map_err(|it| invalid(format!("the body: {it}")))?;
    let name = order_name(&procedure).ok_or_else(|| Rejection::unknown_procedure(&procedure))?;
    let (args, kwargs) = (Value::from(args).to_string(), Value::from(kwargs).to_string());
    Ok(value(orders.perform(Order { asker, procedure: name.to_owned(), args, kwargs }).await)?)
}
