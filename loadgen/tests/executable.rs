//! The executable as scripts use it.

use std::process::Command;

#[test]
fn contradictory_options_exit_with_2_and_a_reason() {
    let output = Command::new(env!("CARGO_BIN_EXE_loadgen-standalone"))
        .args(["rpc", "--tls"])
        .output()
        .expect("it runs");
    let reason = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{reason}");
    assert!(reason.contains("--ca or --insecure") && output.stdout.is_empty(), "{reason}");
}

#[test]
fn a_curve_says_why_it_has_no_node() {
    for (line, status, reason) in [
        ("curve --cores 0", 2, "--cores takes numbers of cores"),
        ("curve --cores 1,5000", 2, "--cores takes numbers of cores"),
        ("curve --signalbox /nonexistent", 1, "name the executable with --signalbox"),
        ("curve --signalbox /bin/false", 1, "the node did not become ready"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen-standalone"));
        let output = command.args(line.split(' ')).output().expect("it runs");
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(status) && text.contains(reason), "{line}: {output:?}");
    }
}
