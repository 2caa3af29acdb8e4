//! Progress on standard error, if that is a terminal.

use std::io::{self, Write};
use std::time::Duration;

use indicatif::ProgressStyle;

const STEPS: u64 = 1_000;
const REDRAW_EVERY: Duration = Duration::from_millis(250);

/// A line in this template of `indicatif`. It appears with its first message, and is cleared when it is dropped.
pub(super) fn line(template: &str) -> indicatif::ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the templates are valid");
    indicatif::ProgressBar::new(STEPS).with_style(style.progress_chars("#-"))
}

/// The bar is shown until this is dropped. Output that is written through it appears above the bar.
pub(super) struct ProgressBar<W: Write> {
    out: W,
    /// A line that is not complete, which the bar would overwrite.
    unfinished: Vec<u8>,
    bar: indicatif::ProgressBar,
}

impl<W: Write> ProgressBar<W> {
    /// `describe` turns the elapsed time into the share that is done, and a text.
    pub(super) fn show(out: W, describe: impl Fn(Duration) -> (f64, String) + Send + 'static) -> Self {
        let bar = line("[{bar:30}] {percent:>3} %  {wide_msg}");
        let shown = bar.clone();
        tokio::spawn(async move {
            while !shown.is_hidden() && !shown.is_finished() {
                let (share, text) = describe(shown.elapsed());
                shown.set_position((share * STEPS as f64) as u64);
                shown.set_message(text);
                tokio::time::sleep(REDRAW_EVERY).await;
            }
        });
        let unfinished = Vec::new();
        Self { out, unfinished, bar }
    }
}

impl<W: Write> Write for ProgressBar<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unfinished.extend_from_slice(bytes);
        if bytes.ends_with(b"\n") {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let text = std::mem::take(&mut self.unfinished);
        self.bar
            .suspend(|| self.out.write_all(&text).and_then(|()| self.out.flush()))
    }
}

impl<W: Write> Drop for ProgressBar<W> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
        // As with `BufWriter`, only a caller that flushes learns of an error.
        let _ = self.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn output_passes_in_whole_lines_and_none_is_lost() {
        let mut out = Vec::new();
        let mut bar = ProgressBar::show(&mut out, |_| (7.0, String::new()));
        for piece in ["one", " line\n", "the rest"] {
            bar.write_all(piece.as_bytes()).unwrap();
        }
        assert_eq!(bar.out, b"one line\n");
        drop(bar);
        assert_eq!(out, b"one line\nthe rest");
    }
}
