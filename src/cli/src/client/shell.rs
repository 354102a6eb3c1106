//! The commands of `signalbox reply --command`.
//!
//! Invariants: the shell parses only the operator's line, and gets a caller's text as parameters and input; a
//! command that is cancelled, too slow or too wordy is killed with all its children.

use super::failure::expiry;
use super::values::{Arguments, Reading, json, plain};
use crate::contexts::{PASSWORD_VARIABLE, TICKET_VARIABLE, TOKEN_VARIABLE};
use crate::grammar::messaging::Reply;
use base::limits::MESSAGE_BYTES_MAX;
use base::uri::wamp;
use codec::topics::Format;
use codec::wamp::OwnedValue;
use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub struct Shell {
    /// The calls that run or wait, by request.
    open: HashMap<u64, Task>,
    open_max: usize,
    turns: Arc<Semaphore>,
    timeout: Duration,
    reading: Reading,
    sender: mpsc::Sender<(u64, Answer)>,
    answers: mpsc::Receiver<(u64, Answer)>,
}

pub struct Job {
    pub line: String,
    pub procedure: String,
    pub arguments: Arguments,
    /// Each line of output is a progressive result.
    pub by_lines: bool,
}

pub enum Answer {
    Progress(Arguments),
    Result(Arguments),
    Error(&'static str, String),
}

/// Ends when it is dropped.
struct Task(JoinHandle<()>);

/// The leader of a process group, which is killed when this is dropped before its end.
struct Group(Child);

impl Shell {
    pub fn new(args: &Reply) -> Self {
        let ((sender, answers), running_max) = (mpsc::channel(ANSWERS_MAX), usize::from(args.concurrency));
        Self {
            open: HashMap::new(),
            open_max: running_max + WAITING_MAX,
            turns: Arc::new(Semaphore::new(running_max)),
            timeout: args.timeout,
            reading: args.content.reading(),
            sender,
            answers,
        }
    }

    pub fn is_busy(&self) -> bool {
        !self.open.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.open.len() >= self.open_max
    }

    pub fn start(&mut self, request: u64, job: Job) {
        let (turns, sender, timeout, reading) =
            (self.turns.clone(), self.sender.clone(), self.timeout, self.reading);
        let task = tokio::spawn(async move {
            let _turn = turns.acquire().await;
            let answer = tokio::select! {
                answer = job.run(reading, request, &sender) => {
                    answer.unwrap_or_else(|error| Answer::Error(RUNTIME_ERROR, error.to_string()))
                }
                () = expiry(Instant::now(), timeout) => {
                    Answer::Error(wamp::TIMEOUT, "the command took too long".into())
                }
            };
            let _ = sender.send((request, answer)).await;
        });
        self.open.insert(request, Task(task));
    }

    /// False if the call has ended.
    pub fn cancel(&mut self, request: u64) -> bool {
        self.open.remove(&request).is_some()
    }

    /// The next answer to a call that is open. Cancel safe.
    pub async fn next(&mut self) -> (u64, Answer) {
        loop {
            let (request, answer) = self.answers.recv().await.expect("the shell keeps a sender");
            if self.open.contains_key(&request) {
                if !matches!(answer, Answer::Progress(_)) {
                    self.open.remove(&request);
                }
                return (request, answer);
            }
        }
    }
}

impl Job {
    async fn run(
        self,
        reading: Reading,
        request: u64,
        sender: &mpsc::Sender<(u64, Answer)>,
    ) -> io::Result<Answer> {
        let mut group = Group(self.command().spawn()?);
        let (mut stdin, stdout) = group.0.stdin.take().zip(group.0.stdout.take()).expect("both are piped");
        let (input, mut stdout) = (self.arguments.payload(Format::Bytes), BufReader::new(stdout));
        // A command need not read its input.
        let _feeding = Task(tokio::spawn(async move { _ = stdin.write_all(&input).await }));
        let mut result = Arguments::default();
        while let Some(output) = read(&mut stdout, self.by_lines).await? {
            let value = Arguments::one(value(reading, &output));
            if self.by_lines {
                _ = sender.send((request, Answer::Progress(value))).await
            } else {
                result = value
            }
        }
        match group.0.wait().await? {
            status if status.success() => Ok(Answer::Result(result)),
            status => Err(io::Error::other(format!("the command failed with {status}"))),
        }
    }

    fn command(&self) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "--", &self.line, "signalbox"]);
        command.args(self.arguments.args.iter().take(PARAMETERS_MAX).map(|value| passable(plain(value))));
        command.env("SIGNALBOX_PROCEDURE", passable(self.procedure.clone().into_bytes()));
        command.env("SIGNALBOX_KWARGS", passable(json(&self.arguments.kwargs.clone().into()).into_bytes()));
        for secret in [PASSWORD_VARIABLE, TICKET_VARIABLE, TOKEN_VARIABLE] {
            command.env_remove(secret);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        command
    }
}

/// The next line, or all the rest.
async fn read(stdout: &mut BufReader<ChildStdout>, by_lines: bool) -> io::Result<Option<Vec<u8>>> {
    let (mut bytes, mut bounded) = (Vec::new(), stdout.take(MESSAGE_BYTES_MAX as u64 + 1));
    match if by_lines {
        bounded.read_until(b'\n', &mut bytes).await?
    } else {
        bounded.read_to_end(&mut bytes).await?
    } {
        0 => Ok(None),
        1..=MESSAGE_BYTES_MAX => Ok(Some(bytes)),
        _ => Err(io::Error::other(format!("the command wrote more than {MESSAGE_BYTES_MAX} bytes"))),
    }
}

/// Text loses its last newline.
fn value(reading: Reading, output: &[u8]) -> OwnedValue {
    match reading.value(output) {
        OwnedValue::Str(text) if text.as_bytes() == output => text.strip_suffix('\n').unwrap_or(&text).into(),
        value => value,
    }
}

/// Empty if `exec` could not pass it.
fn passable(bytes: Vec<u8>) -> OsString {
    if bytes.len() > PARAMETER_BYTES_MAX || bytes.contains(&0) {
        OsString::new()
    } else {
        OsString::from_vec(bytes)
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(pid) = self.0.id() {
            // SAFETY: the call takes no pointer. The child has not been reaped, so the id is still its own.
            unsafe { libc::killpg(pid as libc::pid_t, libc::SIGKILL) };
        }
    }
}

/// What Autobahn reports for an exception.
const RUNTIME_ERROR: &str = "wamp.error.runtime_error";
/// Calls that wait for a command to end.
const WAITING_MAX: usize = 256;
const ANSWERS_MAX: usize = 16;
const PARAMETERS_MAX: usize = 256;
/// Linux passes less than 128 KiB in one argument.
const PARAMETER_BYTES_MAX: usize = 64 << 10;
