//! `vivace query --follow`: prints each matching trace once, as it arrives.
//!
//! Spans arrive late and out of order, so every poll covers the last minutes again, and the traces that were printed are skipped.

use std::collections::HashMap;
use std::io::{ErrorKind, Write};
use std::time::Duration;

use anyhow::Context as _;
use quoting::terminal;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use wire::tempopb::{self, SearchResponse};

use super::polling::{RepeatedSearch, whole_seconds};
use super::{Output, QueryArgs, json_of, table};
use crate::api_client::{ApiClient, Fetched};
use crate::output::eprint_line;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A span that arrives later than this after its end is missed.
const LATENESS_MAX: Duration = Duration::from_mins(2);
/// The traces that one poll asks for. Nobody can read more than these in two minutes.
const POLLED_TRACES_MAX: u32 = 1_000;
/// A trace is forgotten once no answer has listed it for this long.
const REMEMBERED: Duration = Duration::from_mins(10);

/// The traces that answers have listed, each with the time of its last answer.
#[derive(Debug, Default)]
struct SeenTraces(HashMap<String, Instant>);

impl SeenTraces {
    /// The positions of the traces that no earlier answer has listed.
    fn add(&mut self, found: &SearchResponse) -> Vec<usize> {
        let now = Instant::now();
        let mut new = Vec::new();
        for (position, trace) in found.traces.iter().enumerate() {
            if self.0.insert(trace.trace_id.clone(), now).is_none() {
                new.push(position);
            }
        }
        self.0.retain(|_, listed| now - *listed < REMEMBERED);
        new
    }
}

/// Runs until the process is stopped, or until the reader of `out` has left.
///
/// Errors: the first request has failed. Later failures are reported, and the next poll covers their time.
pub(super) async fn follow(node: &ApiClient, args: &QueryArgs, out: &mut dyn Write) -> anyhow::Result<()> {
    let search = RepeatedSearch::new(node, &args.words, args)?;
    let mut polled = QueryArgs {
        limit: POLLED_TRACES_MAX.max(args.limit),
        output: Output::Json,
        ..args.clone()
    };
    let mut seen = SeenTraces::default();
    let mut complete_at = Instant::now();
    let mut answer = Ok(search.ask_with(&polled).await?);
    let mut printed_max = args.limit as usize;
    let mut last_problem = None;
    if args.output == Output::Text {
        writeln!(out, "{}", table::followed_headings())?;
    }
    let mut asked_at = complete_at;
    loop {
        let problem = match answer {
            Ok(answer) => {
                let found: SearchResponse =
                    tempopb::from_json(&answer.body).context("the answer is no search result")?;
                let mut new = seen.add(&found);
                new.truncate(printed_max);
                match print(&answer, &found, &new, args.output, out) {
                    Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(()),
                    outcome => outcome?,
                }
                if answer.missing.is_none() {
                    complete_at = asked_at;
                }
                let is_full = printed_max == usize::MAX && found.traces.len() >= polled.limit as usize;
                let crowded =
                    is_full.then(|| "too many traces match, so some may be skipped; narrow the query".to_owned());
                answer.missing.map(|reason| format!("incomplete: {reason}")).or(crowded)
            }
            Err(error) => Some(format!("{error:#}")),
        };
        if let Some(problem) = problem
            .as_ref()
            .filter(|problem| last_problem.as_ref() != Some(*problem))
        {
            eprint_line(problem);
        }
        last_problem = problem;
        printed_max = usize::MAX;
        // The rest is at least as long as the request, so that following does not keep the node busy.
        sleep(POLL_INTERVAL.max(asked_at.elapsed())).await;
        asked_at = Instant::now();
        polled.since = Some(whole_seconds(
            search.range_length().min(complete_at.elapsed() + LATENESS_MAX),
        ));
        answer = search.ask_with(&polled).await;
    }
}

/// Prints the traces at these positions of the answer, oldest first.
fn print(
    answer: &Fetched,
    found: &SearchResponse,
    positions: &[usize],
    output: Output,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let json = match output {
        Output::Json => json_of(answer),
        Output::Text => Value::Null,
    };
    for &position in positions.iter().rev() {
        let line = match output {
            Output::Json => terminal::line(&json["traces"][position].to_string()),
            Output::Text => table::followed_row(&found.traces[position]),
        };
        writeln!(out, "{line}")?;
    }
    out.flush()
}
