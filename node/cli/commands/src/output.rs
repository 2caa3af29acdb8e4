//! Standard output of the commands.
//!
//! Owns [`Output`].

use std::io::{ErrorKind, Result, Write};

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
    fn a_broken_pipe_is_ignored_and_a_full_disk_is_an_error() {
        let mut closed = Output(Broken(ErrorKind::BrokenPipe));
        assert!(writeln!(closed, "a line").and_then(|()| closed.flush()).is_ok());
        let mut full = Output(Broken(ErrorKind::StorageFull));
        assert!(writeln!(full, "a line").is_err() && full.flush().is_err());
    }
}
