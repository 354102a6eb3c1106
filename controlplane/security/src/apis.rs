//! Procedures about API specifications. The administrator of one realm sees and changes only that realm's.

use crate::plan::{Call, Context, Plan, Put, Write, shown};
use crate::refusal::Refusal;
use crate::route_overlap::overlapping_route;
use apispec::Spec;
use procedures::table::ApiList;
use serde_json::{Value, json};
use store::api::{Api, Apis};
use store::record::RECORD_BYTES_MAX;
use store::value::Kind;

pub fn put(
    context: Context<'_>,
    call: &Call,
    specification: Value,
    configured: Option<bool>,
    mode: Put,
) -> Result<Plan, Refusal> {
    let source = match specification {
        Value::String(text) => text,
        object => object.to_string(),
    };
    let api = Api::parse(source).map_err(|error| Refusal::invalid_data(error.to_string()))?;
    let (apis, spec) = (context.directory.apis(), &api.spec);
    if !may_see(call, spec) {
        return Err(Refusal::not_authorized(format!("you may administer realm {:?} only", call.asker.realm)));
    }
    let before = apis.stored().get(&spec.id);
    if before.is_some_and(|before| mode == Put::Add || !may_see(call, &before.spec)) {
        return Err(Refusal::already_exists(format!("there is a specification {:?}", spec.id)));
    }
    let answer = summary(apis, spec);
    if before.is_some_and(|before| before.source == api.source) {
        return Ok(Plan::answer(answer));
    }
    let is_configured = call.asker.is_operator && configured == Some(true);
    if !is_configured {
        check_unlocked(apis, &spec.id)?;
        context.check_realm(&spec.realm)?;
    }
    check_room(apis, call, &api)?;
    if !call.asker.is_operator
        && let Some(route) = overlapping_route(spec, apis.specs().map(AsRef::as_ref))
    {
        return Err(Refusal::not_authorized(format!(
            "the path {route:?} overlaps one that other realms use"
        )));
    }
    // The files were checked against each other, and a route may move from one to another.
    let mut others = apis.specs().filter(|other| !(is_configured && apis.is_configured(&other.id)));
    if let Some(clash) = others.find_map(|other| spec.clash(other)) {
        return Err(Refusal::already_exists(clash.to_string()));
    }
    let bytes = api.encode();
    if bytes.len() > STORED_BYTES_MAX {
        let text = format!("the specification has over {STORED_BYTES_MAX} bytes when compressed; split it");
        return Err(Refusal::property_range_limit(text));
    }
    Ok(write(&spec.id, Some(bytes), answer))
}

fn check_room(apis: &Apis, call: &Call, api: &Api) -> Result<(), Refusal> {
    let others = apis.stored().values().filter(|other| other.spec.id != api.spec.id);
    let check = |others: Vec<&Api>, (count_max, bytes_max): (usize, usize), whose: &str| {
        let bytes = api.source.len() + others.iter().map(|other| other.source.len()).sum::<usize>();
        if others.len() < count_max && bytes <= bytes_max {
            return Ok(());
        }
        let text = format!("a {whose} can have {count_max} specifications with {bytes_max} bytes in all");
        Err(Refusal::property_range_limit(text))
    };
    if !call.asker.is_operator {
        check(others.clone().filter(|other| may_see(call, &other.spec)).collect(), REALM_MAX, "realm")?;
    }
    check(others.collect(), CLUSTER_MAX, "cluster")
}

fn check_unlocked(apis: &Apis, id: &str) -> Result<(), Refusal> {
    if apis.is_configured(id) {
        return Err(Refusal::invalid_value(format!("specification {id:?} is in api.files; change it there")));
    }
    Ok(())
}

pub fn delete(context: Context<'_>, call: &Call, id: &str) -> Result<Plan, Refusal> {
    let id = &find(context, call, id)?.spec.id;
    check_unlocked(context.directory.apis(), id)?;
    Ok(write(id, None, Value::Null))
}

pub fn get(context: Context<'_>, call: &Call, id: &str) -> Result<Plan, Refusal> {
    let source = find(context, call, id)?.source.trim_start_matches('\u{feff}');
    serde_json::from_str(source).map(Plan::answer).map_err(|error| Refusal::invalid_data(error.to_string()))
}

/// Specifications that two nodes accepted at the same time may clash.
pub fn info(context: Context<'_>, call: &Call, id: &str) -> Result<Plan, Refusal> {
    let (apis, spec) = (context.directory.apis(), &find(context, call, id)?.spec);
    let mut info = summary(apis, spec);
    info["paths"] = spec.routes.iter().map(|route| route.pattern.as_str()).collect();
    info["clashes"] = apis.specs().filter_map(|other| Some(spec.clash(other)?.to_string())).collect();
    Ok(Plan::answer(info))
}

pub fn list(context: Context<'_>, call: &Call, it: ApiList) -> Result<Plan, Refusal> {
    let (apis, page) = (context.directory.apis(), &it.page);
    let realm = it.realm.as_ref();
    let specs =
        apis.specs().filter(|spec| may_see(call, spec) && realm.is_none_or(|realm| *realm == spec.realm));
    Ok(Plan::answer(
        page.select(specs.map(|spec| (&spec.id, spec))).map(|spec| summary(apis, spec)).collect(),
    ))
}

fn find<'a>(context: Context<'a>, call: &Call, id: &str) -> Result<&'a Api, Refusal> {
    let found = context.directory.apis().stored().get(id).filter(|api| may_see(call, &api.spec));
    found.ok_or_else(|| Refusal::not_found(format!("there is no specification {:?}", shown(id))))
}

fn may_see(call: &Call, spec: &Spec) -> bool {
    call.asker.is_operator || spec.realm == call.asker.realm
}

fn summary(apis: &Apis, spec: &Spec) -> Value {
    json!({
        "id": spec.id, "name": spec.name, "realm_uri": spec.realm, "host": spec.host,
        "routes": spec.routes.len(), "origin": if apis.is_configured(&spec.id) { "config" } else { "store" },
    })
}

fn write(id: &str, bytes: Option<Vec<u8>>, answer: Value) -> Plan {
    Plan { writes: vec![Write { kind: Kind::Api, key: id.to_owned(), bytes }], ..Plan::answer(answer) }
}

/// Specifications and their bytes: of the cluster, and as far as the administrator of one realm may go.
const CLUSTER_MAX: (usize, usize) = (1_000, 32 << 20);
const REALM_MAX: (usize, usize) = (32, 2 << 20);
/// Leaves room for the history of the record.
const STORED_BYTES_MAX: usize = RECORD_BYTES_MAX - (40 << 10);
