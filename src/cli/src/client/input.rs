//! The messages that a command line and standard input ask for.

use super::failure::{Failure, Result};
use super::values::{Arguments, Reading};
use crate::grammar::messaging::Content;
use base::limits::MESSAGE_BYTES_MAX;
use std::io::{self, BufRead, Read};
use std::os::unix::ffi::OsStrExt;
use tokio::sync::mpsc;

/// Each message has a piece of standard input, unless that is `None`.
pub type Piece = Option<Vec<u8>>;

pub struct Input(mpsc::Receiver<Result<Piece>>);

impl Input {
    /// One message, or one for each line.
    pub fn start(reads_stdin: bool, by_lines: bool) -> Self {
        let (sender, receiver) = mpsc::channel(PIECES_MAX);
        std::thread::spawn(move || {
            if by_lines {
                let mut lines = std::iter::from_fn(|| read_line().transpose());
                let _ = lines.try_for_each(|line| sender.blocking_send(line.map(Some)));
            } else {
                let _ = sender.blocking_send(if reads_stdin { read_whole() } else { Ok(None) });
            }
        });
        Self(receiver)
    }

    /// `None` after the last one. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<Piece>> {
        self.0.recv().await.transpose()
    }
}

pub fn read_whole() -> Result<Piece> {
    let mut bytes = Vec::new();
    bounded(io::stdin().take(MESSAGE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))?;
    Ok((!bytes.is_empty()).then_some(bytes))
}

fn read_line() -> Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let count = bounded(io::stdin().lock().take(MESSAGE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line))?;
    line.pop_if(|last| *last == b'\n');
    Ok((count > 0).then_some(line))
}

fn bounded(read: io::Result<usize>) -> Result<usize> {
    match read {
        Ok(count @ ..=MESSAGE_BYTES_MAX) => Ok(count),
        Ok(_) => Err(Failure::local(format_args!("a message may have {MESSAGE_BYTES_MAX} bytes"))),
        Err(error) => Err(Failure::local(format_args!("cannot read standard input: {error}"))),
    }
}

impl Content {
    pub fn is_empty(&self) -> bool {
        self.args.is_empty() && self.keywords.is_empty() && !self.stdin
    }

    pub fn reads_stdin(&self) -> bool {
        self.stdin || self.ends_with_dash()
    }

    pub fn reading(&self) -> Reading {
        match (self.text, self.binary) {
            (true, _) => Reading::Text,
            (_, true) => Reading::Binary,
            _ => Reading::JsonOrText,
        }
    }

    pub fn arguments(&self, piece: &Piece) -> Arguments {
        let reading = self.reading();
        let kwargs = self.keywords.iter().map(|(key, value)| (key.clone(), reading.value(value.as_bytes())));
        Arguments {
            args: self.words(piece).map(|word| reading.value(word)).collect(),
            kwargs: kwargs.collect(),
        }
    }

    /// For MQTT: the bytes as they were given, with spaces between the arguments.
    pub fn payload(&self, piece: &Piece) -> Vec<u8> {
        self.words(piece).collect::<Vec<_>>().join(&b' ')
    }

    fn words<'a>(&'a self, piece: &'a Piece) -> impl Iterator<Item = &'a [u8]> {
        let given = &self.args[..self.args.len() - usize::from(self.ends_with_dash())];
        given.iter().map(|word| word.as_bytes()).chain(piece.as_deref())
    }

    fn ends_with_dash(&self) -> bool {
        self.args.last().is_some_and(|last| last == "-")
    }
}

/// Lines that are read ahead.
const PIECES_MAX: usize = 16;
