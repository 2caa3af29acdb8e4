//! Reporting of skipped tests, so that no test is skipped silently.
//!
//! The line goes directly to stderr, bypassing the test harness's capture, and to the file named by [`SKIPPED_LIST`],
//! which `.ci/run` prints at its end.

use std::fs::OpenOptions;
use std::io::Write as _;

/// Environment variable: where to append one line per skipped test.
pub const SKIPPED_LIST: &str = "VIVACE_SKIPPED_LIST";

/// The reason why a test's prerequisite is unavailable on this machine.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unavailable(pub String);

impl Unavailable {
    /// Prefixes `error` with the name of the unavailable thing.
    pub fn because(what: &str, error: impl std::fmt::Display) -> Self {
        Self(format!("{what}: {error:#}"))
    }
}

/// Writes `SKIPPED: <test>: <reason>`.
pub fn skipped(test: &str, reason: &Unavailable) {
    let line = format!("SKIPPED: {test}: {}\n", reason.0.replace('\n', " "));
    // A closed stderr or a full disk must not fail a test that did not run anyway.
    let _ = std::io::stderr().write_all(line.as_bytes());
    if let Some(path) = std::env::var_os(SKIPPED_LIST)
        && let Ok(mut file) = OpenOptions::new().create(true).append(true).open(path)
    {
        let _ = file.write_all(line.as_bytes());
    }
}
