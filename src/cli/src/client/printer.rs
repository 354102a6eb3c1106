//! Standard output, written by a thread of its own.

use super::failure::{Failure, Result, Status};
use super::values::json;
use codec::wamp::OwnedValue;
use std::io::{self, BufWriter, Write};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, oneshot};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    Text,
    Json,
    Raw,
}

pub struct Printer {
    pub form: Form,
    queue: mpsc::Sender<Vec<u8>>,
    outcome: oneshot::Receiver<io::Result<()>>,
}

impl Printer {
    pub fn start(form: Form) -> Self {
        let ((queue, queued), (done, outcome)) = (mpsc::channel(QUEUED_MAX), oneshot::channel());
        std::thread::spawn(move || done.send(write_all(queued)));
        Self { form, queue, outcome }
    }

    /// Waits while the reader is behind. After an error, [`Printer::finish`] tells whether it is one.
    pub async fn print(&self, bytes: Vec<u8>) -> Result {
        self.queue.send(bytes).await.map_err(|_| Status::Done.because(""))
    }

    pub async fn line(&self, text: String) -> Result {
        self.print((text + "\n").into_bytes()).await
    }

    pub async fn object(&self, fields: impl IntoIterator<Item = (&'static str, OwnedValue)>) -> Result {
        self.line(json(&OwnedValue::dict(fields))).await
    }

    /// Returns when nothing more can be printed.
    pub async fn closed(&self) {
        tokio::select! {
            () = self.queue.closed() => {}
            () = reader_gone() => {}
        }
    }

    /// Returns when all is written.
    pub async fn finish(self) -> Result {
        drop(self.queue);
        match self.outcome.await {
            Ok(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => {
                Err(Failure::local(format_args!("cannot write standard output: {error}")))
            }
            _ => Ok(()),
        }
    }
}

/// Returns when standard output is a pipe without a reader, as after `head` has ended.
async fn reader_gone() {
    // SAFETY: standard output stays open, and is never redirected, for as long as the process runs.
    if let Ok(out) = unsafe { AsyncFd::register_with_interest(io::stdout(), Interest::ERROR) }
        && out.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

fn write_all(mut queued: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    let mut out = BufWriter::new(io::stdout());
    while let Some(bytes) = queued.blocking_recv() {
        out.write_all(&bytes)?;
        if queued.is_empty() {
            out.flush()?;
        }
    }
    out.flush()
}

const QUEUED_MAX: usize = 64;
