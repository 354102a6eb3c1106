//! Contexts, `--url`, `--json` and the default realm.

use super::{bare, feed, run, words};
use serde_json::json;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use testkit::tls::{Authority, Folder};
use testkit::{Node, Setup, Wire};

#[test]
fn a_context_keeps_addresses_and_credentials_to_itself() {
    let node =
        Node::with(Setup { admin: "open = false".into(), ..Setup::tables("[[realm]]\nname = \"shop\"") });
    let (folder, local) = (Folder::new(), |line: &str| run(node.command(&words(line))));
    let sb = |line: &str| {
        let mut command = bare(&words(line));
        command.env("HOME", folder.path()).current_dir(folder.path());
        command
    };
    let (url, listener) = (format!("http://{}", node.admin().unwrap()), node.address(Wire::PLAIN));
    let token = local("token add laptop").text();
    folder.write("token", &token);
    folder.write("ca.pem", &Authority::new().pem);
    let added = feed(node.command(&words("user add ann --password-stdin")), b"correct horse").text();
    assert_eq!(added, "user ann added to realm shop\n");
    let add =
        format!("context add lab --url {url} --token-file token --ca ca.pem --user ann --password-stdin");
    feed(sb(&add), b"correct horse").text();
    run(sb(&format!("context add edge --client-url rs://{listener} --realm shop"))).text();
    let file = folder.path().join(".config/signalbox/contexts.json");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    assert_eq!(run(sb("user list --context lab --json")).json()[0][0]["username"], "ann");
    run(sb("status --context edge")).fails(1, "admin endpoint");
    run(sb("status --context none")).fails(78, "no context");
    run(sb("context use lab")).text();
    local("realm secure shop").text();
    run(sb("grant add ann publish a")).text();
    run(sb("pub a 1")).text();
    run(sb("pub a 1 --context edge")).fails(4, "");
    // Another user gets the password of the environment, and never that of the context.
    feed(node.command(&words("user add bob --password-stdin")), b"battery staple").text();
    local("grant add bob publish a").text();
    run(sb("pub a 1 --user bob")).fails(2, "no password for bob");
    let mut command = sb("pub a 1 --user bob");
    command.env("SIGNALBOX_PASSWORD", "battery staple");
    run(command).text();
    // The credentials of the context in use stay away from an address that the command names.
    run(sb(&format!("user list --url {url}"))).fails(1, "SIGNALBOX_TOKEN");
    run(sb(&format!("pub a 1 --realm shop --url rs://{listener}"))).fails(4, "");
    let mut command = sb("group list");
    command.env("SIGNALBOX_URL", &url).env("SIGNALBOX_TOKEN", &token);
    run(command).text();
    local(&format!("user list --url {url}")).text();
    run(sb(&format!("store reset --url {url}"))).fails(2, "this machine");

    let shown = run(sb("context show --json")).json().remove(0);
    assert_eq!(
        (&shown["secrets"], &shown["ca"]),
        (&json!(["token", "password"]), &json!(folder.path().join("ca.pem")))
    );
    for line in ["context list", "context list --json", "context show lab"] {
        let text = run(sb(line)).text();
        assert!(text.contains(&url) && !text.contains("horse") && !text.contains(token.trim()), "{text}");
    }

    for (line, pointer) in [
        ("status", "/ready"),
        ("reload", "/changed"),
        ("version", "/version"),
        ("cluster status", "/configured"),
        ("cluster rebalance --dry-run", "/to_move"),
        ("backup create", "/file"),
        ("token add other", "/token"),
        ("realm add more", "/name"),
    ] {
        let values = run(sb(&format!("{line} --json"))).json();
        assert!(values.len() == 1 && values[0].pointer(pointer).is_some(), "{line}: {values:?}");
    }
    run(sb("user list")).fails(1, "name another with --realm");

    fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
    run(sb("status")).fails(78, "chmod 600");
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    run(sb("context remove lab")).text();
    assert!(!fs::read_to_string(&file).unwrap().contains("horse"));
    run(sb("context show")).fails(1, "no context is in use");
}
