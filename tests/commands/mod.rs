//! `signalbox pub`, `sub`, `call`, `reply` and `context`, and the options of all commands.

mod contexts;
mod logins;
mod messages;

use serde_json::Value;
use std::fs::File;
use std::io::Write;
use std::process::{Child, Command, Stdio};
use testkit::eventually;

/// A command that runs. Dropped, it is killed.
struct Running {
    child: Child,
    folder: tempfile::TempDir,
}

#[derive(Debug)]
struct Ended {
    status: Option<i32>,
    out: Vec<u8>,
    errors: String,
}

impl Running {
    fn start(mut command: Command, input: &[u8]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let file = |name| File::create(folder.path().join(name)).expect("a file");
        file("in").write_all(input).expect("written");
        command.stdin(File::open(folder.path().join("in")).expect("the input"));
        let child = command.stdout(file("out")).stderr(file("errors")).spawn().expect("the binary runs");
        Self { child, folder }
    }

    /// A `sub` or `reply` that has said that it is ready.
    fn ready(command: Command) -> Self {
        let mut running = Self::start(command, b"");
        eventually("it is ready", || {
            let has_ended = running.child.try_wait().expect("a child").is_some();
            let errors = running.errors();
            let is_ready = errors.contains("subscribed to ") || errors.contains("registered ");
            assert!(is_ready || !has_ended, "{errors}");
            is_ready.then_some(())
        });
        running
    }

    fn errors(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("errors")).expect("text")
    }

    fn end(mut self) -> Ended {
        let status = eventually("it ends", || self.child.try_wait().expect("a child")).code();
        let out = std::fs::read(self.folder.path().join("out")).expect("the output");
        Ended { status, out, errors: self.errors() }
    }

    fn interrupt(self) -> Ended {
        testkit::node::signal(self.child.id(), libc::SIGINT);
        self.end()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}

impl Ended {
    #[track_caller]
    fn text(self) -> String {
        assert_eq!(self.status, Some(0), "{}", self.errors);
        String::from_utf8(self.out).expect("text")
    }

    /// The values of the output, one after the other.
    #[track_caller]
    fn json(self) -> Vec<Value> {
        serde_json::Deserializer::from_str(&self.text()).into_iter().map(|it| it.expect("JSON")).collect()
    }

    #[track_caller]
    fn fails(self, status: i32, words: &str) {
        assert!(self.status == Some(status) && self.errors.contains(words), "{self:?}");
    }
}

fn run(command: Command) -> Ended {
    feed(command, b"")
}

fn feed(command: Command, input: &[u8]) -> Ended {
    Running::start(command, input).end()
}

/// The command without `--config`, in an empty environment.
fn bare(arguments: &[&str]) -> Command {
    let mut command = Command::new(testkit::built::signalbox());
    command.args(arguments).env_clear().stdin(Stdio::null());
    command
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}
