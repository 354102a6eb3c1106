//! A realm's setting for certificates without stored users, read from JSON.

use crate::data::Data;
use crate::names::BYTES_MAX;
use crate::refusal::Refusal;
use model::security::Certificates;
use model::security::certificate::NameField;
use procedures::GROUPS_MAX;
use serde_json::Value;

pub fn parse(value: Value) -> Result<Certificates, Refusal> {
    let mut data = Data::new("realm's certificates setting", value)?;
    let groups = data.texts("groups", GROUPS_MAX)?.unwrap_or_default();
    let unknown = || Refusal::invalid_value(format!("name_from is one of {}", NameField::NAMES.join(", ")));
    let name_from = match data.text("name_from", BYTES_MAX)?.as_deref() {
        None | Some("") => NameField::default(),
        Some(name) => NameField::from_name(name).ok_or_else(unknown)?,
    };
    let issuer = data.text("issuer", BYTES_MAX)?.unwrap_or_default();
    let bind_client_id = data.flag("bind_client_id")?.unwrap_or(false);
    data.end()?;
    Ok(Certificates { groups, name_from, issuer, bind_client_id })
}
