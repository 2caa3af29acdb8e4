//! Searches for a text in any value: as whole words by the index, and as a substring by a scan that shows its progress.

use std::time::Duration;

use anyhow::Context as _;
use jiff::{SignedDuration, Timestamp};
use model::TraceId;
use prost::Message as _;
use settings::Period;
use wire::tempopb::SearchResponse;

use super::{Operation, Output, PROTOBUF, QueryArgs, counted, has_traces, json_of, request, table};
use crate::api_client::{ApiClient, Fetched};
use crate::output::eprint_line;
use crate::time_arg;

/// A block covers up to an hour, so shorter slices would scan it several times.
const FIRST_SLICE: SignedDuration = SignedDuration::from_hours(1);
/// After a slice that took less, the next is twice as long.
const QUICK_SECONDS: u64 = 3;

/// Takes `key=value` pairs as a filter. If that finds nothing they may be a part of a value, such as a URL's query.
pub(super) async fn find_pairs_or_text(
    node: &ApiClient,
    text: String,
    args: &QueryArgs,
    accept: &str,
) -> anyhow::Result<(Operation, Fetched)> {
    if let Some(filter) = query::shorthand::filter_of(&text).filter(|_| !args.substring) {
        let search = Operation::Search(filter.clone());
        let has_values = filter.contains("{ .* =~");
        let found = match has_values {
            true => find_in_retention(node, &search, args, accept).await?,
            false => {
                let (path, parameters) = request(&search, args);
                node.get(&path, &parameters, accept).await?
            }
        };
        if found.missing.is_some() || has_traces(&found, args.output == Output::Json) {
            return Ok((search, found));
        }
        let range = in_parentheses(found.advice);
        eprint_line(format!(
            "no span matches {filter}{range}; looking for the text in all values"
        ));
    }
    let text = query::shorthand::unquoted(&text).unwrap_or(&text).to_owned();
    find_text(node, text, args, accept).await
}

/// Looks a text up as whole words. If that finds nothing, scans for it as a substring.
pub(super) async fn find_text(
    node: &ApiClient,
    text: String,
    args: &QueryArgs,
    accept: &str,
) -> anyhow::Result<(Operation, Fetched)> {
    if !args.substring {
        let found = find_words(node, &text, args, accept).await?;
        if found.missing.is_some() || has_traces(&found, args.output == Output::Json) {
            return Ok((Operation::Words(text), found));
        }
        let range = in_parentheses(found.advice);
        eprint_line(format!(
            "no value has this as whole words{range}; scanning for it inside words"
        ));
    }
    let text = Operation::Text(text);
    let found = scan(node, &text, args, accept).await?;
    Ok((text, found))
}

fn in_parentheses(advice: Option<String>) -> String {
    advice.map(|advice| format!(" ({advice})")).unwrap_or_default()
}

/// A table of the traces that have the UUID of trace `id` as a value, if there are others; and what the answer lacks.
pub(super) async fn mentions(
    node: &ApiClient,
    uuid: &str,
    id: TraceId,
    args: &QueryArgs,
) -> anyhow::Result<(String, Option<String>)> {
    let Fetched { body, missing, .. } = find_words(node, uuid, args, PROTOBUF).await?;
    let mut found = SearchResponse::decode(body)?;
    found
        .traces
        .retain(|trace| TraceId::parse_hex(&trace.trace_id) != Some(id));
    let listed = match found.traces.is_empty() {
        true => String::new(),
        false => format!(
            "\nother traces have this id as a value:\n{}",
            table::print_matches(&found, uuid)
        ),
    };
    Ok((listed, missing))
}

async fn find_words(node: &ApiClient, text: &str, args: &QueryArgs, accept: &str) -> anyhow::Result<Fetched> {
    find_in_retention(node, &Operation::Words(text.to_owned()), args, accept).await
}

/// Searches the whole retention, unless the arguments have a range.
async fn find_in_retention(
    node: &ApiClient,
    search: &Operation,
    args: &QueryArgs,
    accept: &str,
) -> anyhow::Result<Fetched> {
    let mut args = args.clone();
    if args.since.is_none() && args.start.is_none() {
        let settings = node.get("/api/status/ui", &[], "application/json").await?;
        let seconds = json_of(&settings)["search_range_max_seconds"].as_u64();
        let seconds = seconds.context("the node does not report its longest range: pass --since")?;
        args.since = Some(Period::secs(seconds));
    }
    let (path, parameters) = request(search, &args);
    node.get(&path, &parameters, accept).await
}

/// Scans a long range in slices, newest first, until it has enough traces. Each slice has a query's limits to itself.
async fn scan(node: &ApiClient, text: &Operation, args: &QueryArgs, accept: &str) -> anyhow::Result<Fetched> {
    let (now, mut progress) = (time_arg::now(), Progress::new());
    let since = now.saturating_sub(args.since.unwrap_or(Period::hours(1)).duration())?;
    let (start, end) = (
        args.start.unwrap_or(since.max(Timestamp::UNIX_EPOCH)),
        args.end.unwrap_or(now),
    );
    let range = end.duration_since(start);
    // JSON is the node's own answer, and the slowest traces may be anywhere.
    if range <= FIRST_SLICE || args.output == Output::Json || args.slowest || args.limit == 0 {
        let (path, parameters) = request(text, args);
        return progress.during("", node.get(&path, &parameters, accept)).await;
    }
    let (mut all, mut missing, limit) = (SearchResponse::default(), None, args.limit as usize);
    let (mut slice, mut until, mut length) = (args.clone(), end, FIRST_SLICE);
    let mut thinning_note = None;
    while until > start && all.traces.len() < limit {
        let from = until.saturating_sub(length)?.max(start);
        (slice.start, slice.end) = (Some(from), Some(until));
        let percent = 100 * end.duration_since(until).as_secs() / range.as_secs();
        let state = format!("{percent} % of the range, {}, ", counted(all.traces.len(), "trace"));
        let ((path, parameters), before) = (request(text, &slice), progress.seconds);
        let found = progress.during(&state, node.get(&path, &parameters, accept)).await?;
        missing = missing.or(found.missing);
        // The node's advice names the slice, and then any thinning.
        thinning_note = thinning_note.or(found
            .advice
            .and_then(|advice| Some(advice[advice.find("; ")?..].to_owned())));
        let mut traces = SearchResponse::decode(found.body)?.traces;
        traces.retain(|trace| all.traces.iter().all(|known| known.trace_id != trace.trace_id));
        all.traces.extend(traces);
        length = if progress.seconds - before < QUICK_SECONDS {
            length * 2
        } else {
            FIRST_SLICE.max(length / 2)
        };
        until = from;
    }
    all.traces.truncate(limit);
    let body = all.encode_to_vec().into();
    let advice = format!(
        "searched from {start:.0} to {end:.0}{}",
        thinning_note.unwrap_or_default()
    );
    let advice = all.traces.is_empty().then_some(advice);
    Ok(Fetched {
        body,
        missing,
        provisional: None,
        advice,
    })
}

/// A line on a terminal's standard error, from the first second on. Dropping it clears the line.
struct Progress {
    seconds: u64,
    ticks: tokio::time::Interval,
    line: indicatif::ProgressBar,
}

impl Progress {
    fn new() -> Self {
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        ticks.reset();
        let line = crate::progress::line("scanning: {wide_msg}");
        Self {
            seconds: 0,
            ticks,
            line,
        }
    }

    async fn during<T>(&mut self, state: &str, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return done,
                _ = self.ticks.tick() => self.seconds += 1,
            }
            self.line.set_message(format!("{state}{} s", self.seconds));
        }
    }
}
