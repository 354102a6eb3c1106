//! Groups as they are stored, asked for and shown. Fields: `group/NAME` is there or not; `meta` is JSON.

use crate::data::Data;
use crate::refusal::Refusal;
use crate::user::{pack_meta, show_meta};
use model::security::Group;
use procedures::{GROUPS_MAX, types};
use store::document::{Document, Fields};

pub fn read(name: &str, document: &Document) -> Group {
    let groups = document.elements("group/").map(|(name, _)| name.to_owned()).collect();
    Group { name: name.to_owned(), groups, meta: document.text("meta") }
}

pub fn fields(group: &Group) -> Fields {
    let groups = group.groups.iter().map(|name| (format!("group/{name}"), Some(Vec::new())));
    let meta = (!group.meta.is_empty()).then(|| ("meta".to_owned(), Some(group.meta.clone().into_bytes())));
    groups.chain(meta).collect()
}

/// Takes the fields that a client has sent, but not the name.
pub fn change(group: &mut Group, mut data: Data) -> Result<(), Refusal> {
    if let Some(groups) = data.texts("groups", GROUPS_MAX)? {
        group.groups = groups;
    }
    if let Some(meta) = data.take("meta") {
        group.meta = pack_meta(&meta)?;
    }
    data.end()
}

pub fn show(group: &Group) -> types::Group {
    types::Group { name: group.name.clone(), groups: group.groups.clone(), meta: show_meta(&group.meta) }
}
