//! Finds the names of objects by something else that they have, such as the grants of a role.

use std::collections::BTreeSet;

#[derive(Default, Debug)]
pub struct Index(BTreeSet<(String, String)>);

impl Index {
    pub const fn new() -> Self {
        Self(BTreeSet::new())
    }

    /// Moves a name from one key to another; none: it is not in the index.
    pub fn update(&mut self, name: &str, before: Option<&str>, after: Option<&str>) {
        if let Some(key) = before {
            self.0.remove(&(key.to_owned(), name.to_owned()));
        }
        self.0.extend(after.map(|key| (key.to_owned(), name.to_owned())));
    }

    pub fn get<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a String> + use<'a> {
        let key = key.to_owned();
        let from = self.0.range((key.clone(), String::new())..);
        from.take_while(move |(other, _)| *other == key).map(|(_, name)| name)
    }
}
