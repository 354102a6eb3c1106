//! Procedures about API specifications. The administrator of one realm sees and changes only that realm's.

use crate::plan::{Draft, Put, Write, shown};
use crate::refusal::Refusal;
use crate::route_overlap::overlapping_route;
use apispec::Spec;
use model::security::order::Asker;
use procedures::table::{ApiList, ApiLoad};
use procedures::types::{ApiSummary, Object, Origin};
use serde_json::Value;
use store::api::{Api, Apis};
use store::record::RECORD_BYTES_MAX;
use store::value::Kind;

pub fn put(draft: &mut Draft<'_>, it: ApiLoad, mode: Put) -> Result<ApiSummary, Refusal> {
    let source = match it.specification {
        Value::String(text) => text,
        object => object.to_string(),
    };
    let api = Api::parse(source).map_err(|error| Refusal::invalid_data(error.to_string()))?;
    let (apis, spec) = (draft.directory.apis(), &api.spec);
    if !may_see(draft.asker, spec) {
        return Err(Refusal::not_authorized(format!(
            "you may administer realm {:?} only",
            draft.asker.realm
        )));
    }
    let before = apis.stored().get(&spec.id);
    if before.is_some_and(|before| mode == Put::Add || !may_see(draft.asker, &before.spec)) {
        return Err(Refusal::already_exists(format!("there is a specification {:?}", spec.id)));
    }
    let answer = summary(apis, spec);
    if before.is_some_and(|before| before.source == api.source) {
        return Ok(answer);
    }
    let is_configured = draft.asker.is_operator && it.configured == Some(true);
    if !is_configured {
        check_unlocked(apis, &spec.id)?;
        draft.check_realm(&spec.realm)?;
    }
    check_room(apis, draft.asker, &api)?;
    if !draft.asker.is_operator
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
    draft.whole = Some(Write { kind: Kind::Api, key: spec.id.clone(), bytes: Some(bytes) });
    Ok(answer)
}

fn check_room(apis: &Apis, asker: &Asker, api: &Api) -> Result<(), Refusal> {
    let others = apis.stored().values().filter(|other| other.spec.id != api.spec.id);
    let check = |others: Vec<&Api>, (count_max, bytes_max): (usize, usize), whose: &str| {
        let bytes = api.source.len() + others.iter().map(|other| other.source.len()).sum::<usize>();
        if others.len() < count_max && bytes <= bytes_max {
            return Ok(());
        }
        let text = format!("a {whose} can have {count_max} specifications with {bytes_max} bytes in all");
        Err(Refusal::property_range_limit(text))
    };
    if !asker.is_operator {
        check(others.clone().filter(|other| may_see(asker, &other.spec)).collect(), REALM_MAX, "realm")?;
    }
    check(others.collect(), CLUSTER_MAX, "cluster")
}

fn check_unlocked(apis: &Apis, id: &str) -> Result<(), Refusal> {
    if apis.is_configured(id) {
        return Err(Refusal::invalid_value(format!("specification {id:?} is in api.files; change it there")));
    }
    Ok(())
}

pub fn delete(draft: &mut Draft<'_>, id: &str) -> Result<(), Refusal> {
    let id = &find(draft, id)?.spec.id;
    check_unlocked(draft.directory.apis(), id)?;
    draft.whole = Some(Write { kind: Kind::Api, key: id.clone(), bytes: None });
    Ok(())
}

pub fn get(draft: &Draft<'_>, id: &str) -> Result<Object, Refusal> {
    let source = find(draft, id)?.source.trim_start_matches('\u{feff}');
    source.parse::<Value>().map(Object::from).map_err(|error| Refusal::invalid_data(error.to_string()))
}

/// Specifications that two nodes accepted at the same time may clash.
pub fn info(draft: &Draft<'_>, id: &str) -> Result<ApiSummary, Refusal> {
    let (apis, spec) = (draft.directory.apis(), &find(draft, id)?.spec);
    let paths = spec.routes.iter().map(|route| route.pattern.as_str().to_owned()).collect();
    let clashes = apis.specs().filter_map(|other| Some(spec.clash(other)?.to_string())).collect();
    Ok(ApiSummary { paths: Some(paths), clashes: Some(clashes), ..summary(apis, spec) })
}

pub fn list(draft: &Draft<'_>, ApiList { page, realm }: ApiList) -> Vec<ApiSummary> {
    let apis = draft.directory.apis();
    let specs = apis.specs().filter(|spec| realm.as_ref().is_none_or(|realm| *realm == spec.realm));
    let specs = specs.filter(|spec| may_see(draft.asker, spec)).map(|spec| (&spec.id, spec));
    page.select(specs).map(|spec| summary(apis, spec)).collect()
}

fn find<'a>(draft: &Draft<'a>, id: &str) -> Result<&'a Api, Refusal> {
    let found = draft.directory.apis().stored().get(id).filter(|api| may_see(draft.asker, &api.spec));
    found.ok_or_else(|| Refusal::not_found(format!("there is no specification {:?}", shown(id))))
}

fn may_see(asker: &Asker, spec: &Spec) -> bool {
    asker.is_operator || spec.realm == asker.realm
}

fn summary(apis: &Apis, spec: &Spec) -> ApiSummary {
    ApiSummary {
        id: spec.id.clone(),
        name: spec.name.clone(),
        realm_uri: spec.realm.clone(),
        host: spec.host.clone(),
        routes: spec.routes.len(),
        origin: if apis.is_configured(&spec.id) { Origin::Config } else { Origin::Store },
        paths: None,
        clashes: None,
    }
}

/// Specifications and their bytes: of the cluster, and as far as the administrator of one realm may go.
const CLUSTER_MAX: (usize, usize) = (1_000, 32 << 20);
const REALM_MAX: (usize, usize) = (32, 2 << 20);
/// Leaves room for the history of the record.
const STORED_BYTES_MAX: usize = RECORD_BYTES_MAX - (40 << 10);
