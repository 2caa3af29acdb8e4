//! A progress bar on standard error, if that is a terminal.

use std::io::{self, IsTerminal as _, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const WIDTH: usize = 30;
const REDRAW_EVERY: Duration = Duration::from_millis(250);
const CLEAR_LINE: &str = "\r\x1b[K";

#[derive(PartialEq, Eq)]
enum State {
    Drawing,
    /// The output is in the middle of a line.
    Paused,
    Ended,
}

/// The bar is shown until this is dropped. Output that is written through it replaces the bar's line.
pub(super) struct ProgressBar<W> {
    out: W,
    state: Arc<Mutex<State>>,
}

impl<W> ProgressBar<W> {
    /// `describe` turns the elapsed time into the share that is done, and a text.
    pub(super) fn show(out: W, describe: impl Fn(Duration) -> (f64, String) + Send + 'static) -> Self {
        let is_shown = io::stderr().is_terminal();
        let state = Arc::new(Mutex::new(if is_shown { State::Drawing } else { State::Ended }));
        let (shared, begun) = (Arc::clone(&state), Instant::now());
        let draw = move || {
            let state = shared.lock();
            if *state == State::Drawing {
                let (share, text) = describe(begun.elapsed());
                eprint!("{CLEAR_LINE}{}  {text}", bar(share));
            }
            *state != State::Ended
        };
        tokio::spawn(async move {
            while draw() {
                tokio::time::sleep(REDRAW_EVERY).await;
            }
        });
        Self { out, state }
    }
}

fn bar(share: f64) -> String {
    let share = share.clamp(0.0, 1.0);
    let filled = "#".repeat((share * WIDTH as f64) as usize);
    format!("[{filled:-<WIDTH$}] {:3.0} %", share * 100.0)
}

impl<W: Write> Write for ProgressBar<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        if *state == State::Drawing {
            eprint!("{CLEAR_LINE}");
        }
        self.out.write_all(bytes)?;
        if *state != State::Ended {
            *state = if bytes.ends_with(b"\n") {
                State::Drawing
            } else {
                State::Paused
            };
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl<W> Drop for ProgressBar<W> {
    fn drop(&mut self) {
        if std::mem::replace(&mut *self.state.lock(), State::Ended) == State::Drawing {
            eprint!("{CLEAR_LINE}");
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_bar_has_one_width_for_any_share() {
        assert_eq!(super::bar(0.5), "[###############---------------]  50 %");
        assert_eq!(super::bar(7.0), "[##############################] 100 %");
    }
}
