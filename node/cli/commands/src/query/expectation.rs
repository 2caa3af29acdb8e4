//! `vivace query --expect` and `--wait-for`: waits for the spans of a test, and judges whether a search matches them.
//!
//! Invariant: an incomplete answer meets no expectation.

use std::time::Duration;

use clap::{Args, ValueEnum};
use quoting::terminal;
use settings::Period;
use tokio::time::{Instant, sleep};

use super::polling::RepeatedSearch;
use super::{Output, QueryArgs, has_traces};
use crate::api_client::{ApiClient, Fetched};

/// The exit status of a failed expectation. Other errors have 1, and wrong arguments 2.
const EXIT_STATUS: i32 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DEFAULT_WAIT: Period = Period::secs(30);
/// OpenTelemetry's SDKs export every five seconds by default.
const DEFAULT_SETTLE: Period = Period::secs(6);
/// Without any span in the range, the absence of a match proves nothing.
const ANY_SPAN: &str = "{ }";

#[derive(Debug, Clone, Args)]
#[group(skip)]
#[command(group(clap::ArgGroup::new("waiting").multiple(true)))]
pub struct ExpectationArgs {
    /// Exit with 4 unless the search has a match, or unless it has none
    #[arg(long, value_enum, group = "waiting")]
    expect: Option<Expected>,
    /// First wait until this search has a match, and exit with 4 if it gets none [default for `--expect none`: any span]
    #[arg(long, value_name = "SEARCH", group = "waiting")]
    wait_for: Option<String>,
    /// Longest wait for a match of --wait-for, and for one of `--expect match` [default: 30s]
    #[arg(long, value_name = "TIME", requires = "waiting")]
    wait: Option<Period>,
    /// Time for the other services' spans to arrive, after --wait-for has a match [default: 6s]
    #[arg(long, value_name = "TIME", requires = "waiting")]
    settle: Option<Period>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Expected {
    /// At least one trace matches.
    Match,
    /// No trace matches.
    None,
}

impl ExpectationArgs {
    pub(super) fn is_given(&self) -> bool {
        self.expect.is_some() || self.wait_for.is_some()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the expectation has failed: {0}")]
struct FailedExpectation(String);

/// The exit status of a command that has ended with this error.
pub fn exit_status(error: &anyhow::Error) -> i32 {
    if error.is::<FailedExpectation>() {
        EXIT_STATUS
    } else {
        1
    }
}

/// Prints the last answer of the search.
///
/// Errors: [`FailedExpectation`], an incomplete answer, or a failed request.
pub(super) async fn check(node: &ApiClient, args: &QueryArgs, out: &mut dyn std::io::Write) -> anyhow::Result<()> {
    let ExpectationArgs {
        expect,
        wait_for,
        wait,
        settle,
    } = &args.expectation;
    let search = RepeatedSearch::new(node, &args.words, args)?;
    let wait = wait.unwrap_or(DEFAULT_WAIT);
    let is_json = args.output == Output::Json;
    let needs_any_span = *expect == Some(Expected::None);
    if let Some(awaited) = wait_for.as_deref().or(needs_any_span.then_some(ANY_SPAN)) {
        // A mistake in the query is reported before the wait.
        search.ask().await?;
        let arrival = RepeatedSearch::new(node, &[awaited.to_owned()], args)?;
        let answer = poll(&arrival, wait, is_json).await?;
        require_complete(&answer)?;
        if !has_traces(&answer, is_json) {
            let message = format!("no span has matched {} within {wait}", terminal::line(awaited));
            return Err(FailedExpectation(message).into());
        }
        if *expect != Some(Expected::Match) {
            sleep(settle.unwrap_or(DEFAULT_SETTLE).duration()).await;
        }
    }
    let answer = match expect {
        Some(Expected::Match) => poll(&search, wait, is_json).await?,
        Some(Expected::None) | None => search.ask().await?,
    };
    let completeness = require_complete(&answer);
    let has_match = has_traces(&answer, is_json);
    out.write_all(search.text_of(answer)?.as_bytes())?;
    completeness?;
    match (expect, has_match) {
        (Some(Expected::Match), false) => Err(FailedExpectation(format!("no trace has matched within {wait}")).into()),
        (Some(Expected::None), true) => Err(FailedExpectation("a trace matches".to_owned()).into()),
        _ => Ok(()),
    }
}

/// The first complete answer with a match, or else the answer at the end of the wait.
async fn poll(search: &RepeatedSearch<'_>, wait: Period, is_json: bool) -> anyhow::Result<Fetched> {
    let begun = Instant::now();
    loop {
        let is_last = begun.elapsed() >= wait.duration();
        let answer = search.ask().await?;
        if is_last || (has_traces(&answer, is_json) && require_complete(&answer).is_ok()) {
            return Ok(answer);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn require_complete(answer: &Fetched) -> anyhow::Result<()> {
    match answer.missing.as_ref().or(answer.provisional.as_ref()) {
        Some(reason) => anyhow::bail!("the answer is incomplete, so it meets no expectation: {reason}"),
        None => Ok(()),
    }
}
