//! Non-blocking stdout and stderr of a running node: a bounded queue and a writer thread for each.
//!
//! A pipe that nobody reads, or a stalled disk below a log file, blocks the thread that writes to it. A node therefore
//! writes only through [`STDOUT`] and [`STDERR`]. Commands write directly, because their output must not be lost.
//!
//! Invariants: no caller waits for a reader, except in [`flush`], for a bounded time; lines keep their order; a line is
//! written whole, or dropped and counted.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, LazyLock, Once};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::metrics::Count;

/// Some ten thousand lines.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// How long a process that ends waits for the reader of its last lines.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(1);

/// The query log, and the addresses that a node announces.
pub static STDOUT: LazyLock<LineQueue> = LazyLock::new(|| LineQueue::new(io::stdout(), QUEUED_BYTES_MAX));
/// The node's log.
pub static STDERR: LazyLock<LineQueue> = LazyLock::new(|| LineQueue::new(io::stderr(), QUEUED_BYTES_MAX));

/// Waits until both streams are written, for at most a second. Call it before the process ends.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_TIME_MAX;
    STDERR.flush_until(deadline);
    STDOUT.flush_until(deadline);
}

/// Sends the messages of panics through [`STDERR`], after the lines that led to them.
pub fn queue_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let (thread, stack) = (std::thread::current(), std::backtrace::Backtrace::capture());
        let name = thread.name().unwrap_or("<unnamed>");
        let mut text = format!("thread '{name}' {panic}\n");
        if stack.status() == std::backtrace::BacktraceStatus::Captured {
            text += &stack.to_string();
        }
        STDERR.push(text.into_bytes());
        // The panic may end the process.
        STDERR.flush_until(Instant::now() + FLUSH_TIME_MAX);
    }));
}

/// A queue of lines in front of a stream. As a writer it takes each call of `write` or `write_fmt` as one line.
pub struct LineQueue {
    shared: Arc<Shared>,
    bytes_max: usize,
    /// The thread starts with the first line.
    start: Once,
}

struct Shared {
    stream: Mutex<Box<dyn Write + Send>>,
    queue: Mutex<Queue>,
    changed: Condvar,
    lost: Count,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// Includes the line that is being written.
    bytes: usize,
}

impl LineQueue {
    fn new(stream: impl Write + Send + 'static, bytes_max: usize) -> Self {
        let shared = Arc::new(Shared {
            stream: Mutex::new(Box::new(stream)),
            queue: Mutex::default(),
            changed: Condvar::new(),
            lost: Count::default(),
        });
        let start = Once::new();
        Self {
            shared,
            bytes_max,
            start,
        }
    }

    /// Queues a line, which includes its line feed, or drops it if the queue is full.
    pub fn push(&self, line: Vec<u8>) {
        self.start.call_once(|| {
            let shared = Arc::clone(&self.shared);
            // The thread ends with the process. Without it the queue fills, and lines are counted as lost.
            let _ = std::thread::Builder::new()
                .name("log".to_owned())
                .spawn(move || shared.write_lines());
        });
        let mut queue = self.shared.queue.lock();
        if queue.bytes >= self.bytes_max {
            self.shared.lost.inc();
            return;
        }
        queue.bytes += line.len();
        queue.lines.push_back(line);
        self.shared.changed.notify_all();
    }

    /// The counter of the lines that did not fit into the queue, or that the stream refused.
    pub(crate) fn lost(&self) -> Count {
        self.shared.lost.clone()
    }

    fn flush_until(&self, deadline: Instant) {
        let mut queue = self.shared.queue.lock();
        self.shared
            .changed
            .wait_while_until(&mut queue, |queue| queue.bytes > 0, deadline);
    }
}

impl Shared {
    fn write_lines(&self) {
        let mut stream = self.stream.lock();
        loop {
            let mut queue = self.queue.lock();
            let Some(line) = queue.lines.pop_front() else {
                self.changed.wait(&mut queue);
                continue;
            };
            drop(queue);
            if stream.write_all(&line).and_then(|()| stream.flush()).is_err() {
                self.lost.inc();
            }
            self.queue.lock().bytes -= line.len();
            self.changed.notify_all();
        }
    }
}

impl Write for &LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line.to_vec());
        Ok(line.len())
    }

    fn write_fmt(&mut self, line: std::fmt::Arguments<'_>) -> io::Result<()> {
        self.push(line.to_string().into_bytes());
        Ok(())
    }

    /// Does not wait: the thread flushes after each line.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl std::fmt::Debug for LineQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LineQueue").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn lines_beyond_the_queue_of_an_unread_pipe_are_dropped_and_counted() {
        let (reader, pipe) = io::pipe().unwrap();
        // Each line is larger than the pipe's buffer, and three fill the queue.
        let line = |letter: &str| letter.repeat(2 << 20);
        let queue = LineQueue::new(pipe, 6 << 20);
        for letter in ["a", "b", "c", "d", "e"] {
            writeln!(&queue, "{}", line(letter)).unwrap();
        }
        queue.flush_until(Instant::now() + Duration::from_millis(10));
        assert_eq!(queue.lost().get(), 2);

        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        assert!(lines.by_ref().take(3).eq(["a", "b", "c"].map(line)));
        queue.flush_until(Instant::now() + LONG);
        writeln!(&queue, "again").unwrap();
        assert_eq!(lines.next().unwrap(), "again");
    }

    #[test]
    fn lines_for_a_closed_pipe_are_counted() {
        let (_, pipe) = io::pipe().unwrap();
        let queue = LineQueue::new(pipe, 100);
        writeln!(&queue, "lost").unwrap();
        queue.flush_until(Instant::now() + LONG);
        assert_eq!(queue.lost().get(), 1);
    }
}
