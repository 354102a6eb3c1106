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
