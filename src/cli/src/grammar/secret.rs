//! Passwords for commands: from the terminal, standard input or a file, and never from an argument, which
//! every user of the machine can see.

use clap::Args;
use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
pub struct Secret {
    /// Read the password from the first line of standard input
    #[arg(long, conflicts_with_all = ["password_file", "no_password"])]
    password_stdin: bool,
    /// Read the password from the first line of a file
    #[arg(long, value_name = "FILE", conflicts_with = "no_password")]
    password_file: Option<PathBuf>,
    /// Set no password
    #[arg(long)]
    no_password: bool,
}

impl Secret {
    /// `has_other`: no password is asked for, because there are other credentials.
    pub fn read_unless(&self, has_other: bool) -> io::Result<Option<String>> {
        if let Some(file) = &self.password_file {
            return read_file(file).map(Some);
        }
        if self.password_stdin {
            return first_line(io::stdin().lock()).map(Some);
        }
        if self.no_password || has_other {
            return Ok(None);
        }
        if !io::stdin().is_terminal() {
            let text =
                "there is no terminal to ask for the password; use --password-stdin or --password-file";
            return Err(io::Error::other(text));
        }
        let password = ask("password: ")?;
        if ask("again: ")? != password {
            return Err(io::Error::other("the passwords differ"));
        }
        Ok(Some(password))
    }
}

/// The first line of a file.
pub(super) fn read_file(file: &Path) -> io::Result<String> {
    let error = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", file.display()));
    File::open(file).and_then(first_line).map_err(error)
}

pub(super) fn first_line(from: impl Read) -> io::Result<String> {
    let mut line = String::new();
    io::BufReader::new(from.take(BYTES_MAX)).read_line(&mut line)?;
    let line = line.trim_end_matches(['\r', '\n']);
    if line.is_empty() { Err(io::Error::other("the password is empty")) } else { Ok(line.to_owned()) }
}

/// Asks on the terminal, which does not show what is typed.
pub(super) fn ask(prompt: &str) -> io::Result<String> {
    let mut terminal = File::options().read(true).write(true).open("/dev/tty")?;
    terminal.write_all(prompt.as_bytes())?;
    let fd = terminal.as_raw_fd();
    // SAFETY: `termios` is plain data, and the calls take a descriptor that is open and pointers to it.
    let shown = unsafe {
        let mut shown: libc::termios = std::mem::zeroed();
        if libc::tcgetattr(fd, &raw mut shown) != 0 {
            return Err(io::Error::last_os_error());
        }
        let hidden = libc::termios { c_lflag: shown.c_lflag & !libc::ECHO, ..shown };
        if libc::tcsetattr(fd, libc::TCSAFLUSH, &raw const hidden) != 0 {
            return Err(io::Error::last_os_error());
        }
        shown
    };
    let line = first_line(&terminal);
    // SAFETY: as above.
    unsafe { libc::tcsetattr(fd, libc::TCSAFLUSH, &raw const shown) };
    terminal.write_all(b"\n")?;
    line
}

/// Enough for a token with many claims.
const BYTES_MAX: u64 = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_one_line() {
        assert_eq!(first_line(&b"a b\r\nc"[..]).unwrap(), "a b");
        assert!(first_line(&b"\nc"[..]).is_err());
    }
}
