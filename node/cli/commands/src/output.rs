//! Standard output and standard error of the commands.
//!
//! Commands print text from spans, files and servers, which must not control the terminal. [`EscapingWriter`] and [`eprint_line`] escape
//! all but its line breaks. A command that lays out such text in lines or columns escapes it first, with [`terminal::line`].

use std::fmt::Display;
use std::io::{ErrorKind, Result, Write};

use quoting::terminal;

/// Prints a message, or an error with its causes, on standard error.
pub fn eprint_line(message: impl Display) {
    eprintln!("{}", terminal::lines(&format!("{message:#}")));
}

/// A writer of text for a terminal. Each write must consist of whole characters.
#[derive(Debug)]
pub struct EscapingWriter<W>(pub W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        let text = terminal::lines(&String::from_utf8_lossy(bytes));
        self.0.write_all(text.as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<()> {
        self.0.flush()
    }
}

/// A writer that ignores a broken pipe, as when the output is piped to `head`. Later output is dropped without an
/// error, because a command that also changes something must not stop half-way.
#[derive(Debug)]
pub struct Output<W>(pub W);

impl<W: Write> Write for Output<W> {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        match self.0.write(bytes) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(bytes.len()),
            result => result,
        }
    }

    fn flush(&mut self) -> Result<()> {
        match self.0.flush() {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
            result => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Broken(ErrorKind);

    impl Write for Broken {
        fn write(&mut self, _: &[u8]) -> Result<usize> {
            Err(self.0.into())
        }
        fn flush(&mut self) -> Result<()> {
            Err(self.0.into())
        }
    }

    #[test]
    fn only_line_breaks_reach_the_terminal() {
        let mut out = EscapingWriter(Vec::new());
        writeln!(out, "a\u{1b}]0;title\u{7}\nb\u{202e}").unwrap();
        assert_eq!(out.0, b"a\\u001b]0;title\\u0007\nb\\u202e\n");
    }

    #[test]
    fn a_broken_pipe_is_ignored_and_a_full_disk_is_an_error() {
        let mut closed = Output(Broken(ErrorKind::BrokenPipe));
        assert!(writeln!(closed, "a line").and_then(|()| closed.flush()).is_ok());
        let mut full = Output(Broken(ErrorKind::StorageFull));
        assert!(writeln!(full, "a line").is_err() && full.flush().is_err());
    }
}
