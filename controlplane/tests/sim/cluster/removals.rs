//! Checks that removals from users and groups persist, unless a writer that saw the removal undoes it.

use security::directory::Directory;
use std::collections::BTreeSet;
use store::db::memory::Memory;
use store::document::{Document, REMOVALS_MAX};
use store::hlc::Hlc;
use store::record::Object;

#[derive(Default)]
pub struct Removals {
    /// By object and field, with the stamp.
    fields: BTreeSet<(String, String, Hlc)>,
    /// Objects that were deleted once; who creates them again has seen that.
    deleted: BTreeSet<String>,
}

impl Removals {
    /// A disk holds this record, written by its own node. Returns how many fields it removes.
    pub fn note(&mut self, record: &[u8]) -> u64 {
        let object = Object::decode(record).expect("a sound record");
        let Some(value) = object.resolved().filter(|_| object.kind.is_document()) else { return 0 };
        let name = name(&object);
        let Some(bytes) = value.bytes else {
            self.deleted.insert(name);
            return 0;
        };
        let document = Document::decode(&bytes).expect("our own");
        let removed = document.removals().filter(|(_, stamps)| stamps.contains(&value.hlc));
        let removed: Vec<_> = removed.map(|(field, _)| (name.clone(), field.to_owned(), value.hlc)).collect();
        let count = removed.len() as u64;
        self.fields.extend(removed);
        count
    }

    pub fn check(&self, disk: &Memory) -> Result<(), String> {
        for object in documents(disk) {
            let name = name(&object);
            let bytes = object.resolved().and_then(|value| value.bytes);
            let Some(bytes) = bytes.filter(|_| !self.deleted.contains(&name)) else { continue };
            let document = Document::decode(&bytes).expect("our own");
            for (field, seen) in document.removals().filter(|(field, _)| document.has(field)) {
                let is_its =
                    |removal: &&(String, String, Hlc)| (&removal.0, removal.1.as_str()) == (&name, field);
                let is_unseen = |stamp: &Hlc| {
                    !seen.contains(stamp) && (seen.len() < REMOVALS_MAX || seen.first() < Some(stamp))
                };
                if let Some(removal) = self.fields.iter().filter(is_its).find(|removal| is_unseen(&removal.2))
                {
                    return Err(format!("{removal:?} was taken away and is back"));
                }
            }
        }
        Ok(())
    }
}

/// The users and rules that a disk holds.
pub fn directory(disk: &Memory) -> Directory {
    let mut directory = Directory::default();
    for object in documents(disk) {
        directory.follow(&object).expect("our own");
    }
    directory
}

fn documents(disk: &Memory) -> Vec<Object> {
    let disk = disk.disk();
    let objects = disk.objects.values().map(|record| Object::decode(record).expect("a sound record"));
    objects.filter(|object| object.kind.is_document()).collect()
}

fn name(object: &Object) -> String {
    format!("{} {}", object.kind.name(), object.key)
}
