//! The field `wamp_opts` of a realm, read from JSON.

use crate::data::Data;
use crate::names::{self, ALL, ANONYMOUS};
use crate::refusal::Refusal;
use model::security::{MetaEvents, WampOptions};
use procedures::GROUPS_MAX;
use serde_json::Value;

pub fn parse(value: Value) -> Result<WampOptions, Refusal> {
    let mut data = Data::new("realm's wamp_opts", value)?;
    let disclose_caller = roles(&mut data, "disclose_caller")?;
    let disclose_publisher = roles(&mut data, "disclose_publisher")?;
    let anonymous_authid = data.flag("anonymous_authid")?.unwrap_or(false);
    let anonymous_role = data.text("anonymous_role", names::BYTES_MAX)?.unwrap_or_default();
    if !["", ANONYMOUS].contains(&anonymous_role.as_str()) {
        names::group(&anonymous_role)?;
    }
    let meta_events = match data.text("meta_events", names::BYTES_MAX)?.as_deref() {
        None | Some("" | "signalbox") => MetaEvents::Signalbox,
        Some("crossbar") => MetaEvents::Crossbar,
        Some(_) => return Err(Refusal::invalid_value("meta_events is \"signalbox\" or \"crossbar\"")),
    };
    data.end()?;
    Ok(WampOptions { disclose_caller, disclose_publisher, anonymous_authid, anonymous_role, meta_events })
}

fn roles(data: &mut Data, key: &str) -> Result<Vec<String>, Refusal> {
    let roles = data.texts(key, GROUPS_MAX)?.unwrap_or_default();
    for role in roles.iter().filter(|role| ![ALL, ANONYMOUS].contains(&role.as_str())) {
        names::group(role)?;
    }
    Ok(roles)
}
