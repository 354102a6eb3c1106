//! The settings that contradict a node's roles.

use super::cluster::Discovery;
use super::consensus::Consensus;
use super::file::Config;
use super::listener::Listener;
use super::node::ROLES;
use super::reader::Source;
use super::value::Value;

impl Config {
    /// Whether the node runs a bridge process.
    pub fn runs_bridge(&self) -> bool {
        self.roles.bridges() && self.outbound.needs_bridge()
    }
}

pub(super) fn check(config: &Config, source: &Source<'_>) {
    let (roles, root) = (config.roles, source.root());
    if !roles.serves_clients() && root.sections(Listener::TABLE).is_some_and(|all| !all.is_empty()) {
        root.refuse("listener", "a listener", "none while roles lacks \"clients\"");
    }
    let expected = config.consensus.bootstrap_expect;
    if !roles.votes() && expected > 0 {
        let allowed = "0 while roles lacks \"voter\"";
        source.section(Consensus::TABLE).refuse_beside(
            "bootstrap_expect",
            &[],
            expected.to_string(),
            allowed,
        );
    }
    if config.cluster.discovery != Discovery::None {
        return;
    }
    for (name, is_missing) in [
        ("clients", !roles.serves_clients()),
        ("storage", !roles.stores()),
        ("bridge", !roles.bridges() && config.outbound.needs_bridge()),
    ] {
        if is_missing {
            let allowed =
                format!("a list with \"{name}\": while cluster.discovery is \"none\", no other node has it");
            root.refuse("roles", roles.show(&ROLES), allowed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Applies, changes};
    use crate::roles::{Roles, Tags};
    use std::path::Path;

    const CLUSTER: &str = "cluster = { discovery = \"multicast\", key_file = \"k\" }";
    const WEBHOOK: &str = "[[webhook]]\nname = \"a\"\ntopic = \"a\"\nurl = \"https://a.example\"";

    fn read(text: &str) -> Result<Config, String> {
        Config::parse(text, Path::new("a.toml")).map_err(|errors| errors.to_string())
    }

    fn refused(text: &str) -> String {
        read(text).expect_err(text)
    }

    #[test]
    fn a_node_has_all_roles_by_default_and_a_seed_no_listener() {
        assert_eq!((Config::default().roles, Config::default().tags), (Roles::ALL, Tags::default()));
        let seed = read(&format!("roles = []\n{CLUSTER}")).expect("a seed");
        assert_eq!((seed.roles, seed.listeners), (Roles::NONE, vec![]));
        let bridge = format!("roles = [\"bridge\"]\n{CLUSTER}\nbridge.answer_max = \"8MiB\"");
        assert_eq!(read(&bridge).map(|config| config.message_max()), Ok(8 << 20));
        read(&format!("roles = []\nlistener = []\n{CLUSTER}")).expect("no listener");
    }

    #[test]
    fn wrong_names_are_refused() {
        assert!(refused("roles = [\"seed\"]").starts_with("a.toml:1: roles: found \"seed\", allowed: "));
        assert!(refused("tags = [\"a b\"]").starts_with("a.toml:1: tags: found \"a b\", allowed: "));
    }

    #[test]
    fn settings_that_contradict_the_roles_are_refused() {
        assert_eq!(
            refused(&format!("roles = [\"bridge\"]\n{CLUSTER}\n[[listener]]")),
            "a.toml:3: listener: found a listener, allowed: none while roles lacks \"clients\""
        );
        assert_eq!(
            refused(&format!("roles = []\n{CLUSTER}\nconsensus.bootstrap_expect = 3")),
            "a.toml:3: consensus.bootstrap_expect: found 3, allowed: 0 while roles lacks \"voter\""
        );
    }

    #[test]
    fn a_standalone_node_has_every_role_that_it_needs() {
        assert!(refused("roles = [\"storage\"]").contains("allowed: a list with \"clients\""));
        assert!(refused("roles = [\"clients\"]").contains("allowed: a list with \"storage\""));
        let both = "roles = [\"clients\", \"storage\"]";
        read(both).expect(both);
        assert!(refused(&format!("{both}\n{WEBHOOK}")).contains("allowed: a list with \"bridge\""));
    }

    #[test]
    fn only_a_node_with_the_role_runs_a_bridge() {
        assert!(read(WEBHOOK).expect("a webhook").runs_bridge());
        let text = format!("roles = [\"clients\"]\n{CLUSTER}\n{WEBHOOK}");
        let (config, remarks) = Config::read(&text, Path::new("a.toml")).expect(&text);
        assert!(!config.runs_bridge());
        assert!(remarks[0].to_string().starts_with("a.toml:1: roles: without \"bridge\""), "{remarks:?}");
    }

    #[test]
    fn tags_change_at_a_reload_and_roles_at_a_restart() {
        let new = read("roles = [\"clients\", \"storage\"]\ntags = [\"eu\"]").expect("valid");
        let found = changes(&Config::default().settings(), &new.settings());
        let found: Vec<_> = found.iter().map(|change| (change.key.as_str(), change.applies)).collect();
        assert_eq!(found, [("roles", Applies::Both), ("tags", Applies::Now)]);
    }
}
