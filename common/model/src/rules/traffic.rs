//! The traffic rules of a realm: which nodes serve it, and whether its messages prefer near receivers.

use crate::roles::{TAG_BYTES_MAX, Tags, check_tag};

/// The names of the roles that stand for these rules in the packed form.
const LOCAL_ROLE: &str = "#traffic local";
const TAG_ROLE: &str = "#traffic tag:";
pub(super) const TAG_ROLE_BYTES_MAX: usize = TAG_ROLE.len() + TAG_BYTES_MAX;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Traffic {
    /// Only nodes with this tag serve the realm's clients and store its partitions. Empty: all nodes do.
    pub node_tag: String,
    /// Shared registrations and subscriptions prefer the sender's node, then its failure domain.
    pub prefer_local: bool,
}

impl Traffic {
    /// Whether a text can be a [`node_tag`](Self::node_tag).
    pub fn is_valid_tag(tag: &str) -> bool {
        tag.is_empty() || check_tag(tag).is_ok()
    }

    /// Whether a node with these tags may serve the realm.
    pub fn allows(&self, tags: &Tags) -> bool {
        self.node_tag.is_empty() || tags.contains(&self.node_tag)
    }

    pub(super) fn role_names(&self) -> impl Iterator<Item = String> {
        let tag = (!self.node_tag.is_empty()).then(|| format!("{TAG_ROLE}{}", self.node_tag));
        self.prefer_local.then(|| LOCAL_ROLE.to_owned()).into_iter().chain(tag)
    }

    /// Takes the rule that the name of a role stands for. Returns false if it is an ordinary role.
    pub(super) fn read(&mut self, role: &str) -> bool {
        match role.strip_prefix(TAG_ROLE) {
            Some(tag) if !tag.is_empty() && Self::is_valid_tag(tag) => tag.clone_into(&mut self.node_tag),
            None if role == LOCAL_ROLE => self.prefer_local = true,
            _ => return false,
        }
        true
    }
}
