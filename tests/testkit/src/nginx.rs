//! nginx as one process whose files are all in one folder.

use std::path::Path;
use std::process::Command;

pub const PROGRAM: &str = "/usr/sbin/nginx";

/// The command that runs it with these directives in its `http` block.
pub fn command(folder: &Path, directives: &str) -> Command {
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|of| format!("{of}_temp_path {of};"));
    let text = format!(
        "daemon off; master_process off; pid pid; error_log stderr; events {{}}\n\
         http {{ access_log off; {} {directives} }}",
        paths.concat()
    );
    std::fs::write(folder.join("nginx.conf"), text).expect("the configuration of nginx");
    let mut command = Command::new(PROGRAM);
    command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(folder);
    command
}
