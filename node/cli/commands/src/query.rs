//! `vivace query`: queries a node over its HTTP API and prints the result in human-readable form.
//!
//! Owns [`QueryArgs`] and [`command`]. The request depends only on the arguments ([`Operation::of`]). Formatting is
//! pure and has its own modules: [`tree`] for traces, [`table`] for searches, names and values, [`chart`] for series.
//! With `-o json` the node's response is printed, indented.

mod chart;
mod expectation;
mod follow;
mod polling;
mod table;
mod text;
pub(crate) mod time;
mod tree;

use std::io::IsTerminal as _;

use clap::{Args, ValueEnum};
use model::TraceId;
use prost::Message;
use query::answer::Order;
use query::ast::{Body, Hint};
use query::shorthand::trace_id_in;
use query::value::Static;
use quoting::terminal;
use settings::Period;
use wire::tempopb;

use self::expectation::ExpectationArgs;
pub use self::expectation::exit_status;
use self::text::{find_pairs_or_text, find_text, mentions};
use super::api_client::{ApiClient, Fetched, escape};
use crate::connect::ConnectArgs;
use crate::output::eprint_line;
use crate::time_arg;

const DEFAULT_SINCE: Period = Period::hours(1);
const JSON: &str = "application/json";
const PROTOBUF: &str = "application/protobuf";

#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Exit status: 0 success, 1 an error or an incomplete answer, 2 wrong arguments, 4 a failed expectation."
)]
pub struct QueryArgs {
    /// A trace id; a TraceQL query; pairs such as `service:cart error=true`; text to find in any attribute; or `explain QUERY`, `tags [SCOPE]`, `values TAG`
    #[arg(required = true, value_name = "WHAT")]
    pub words: Vec<String>,
    /// Address of the query API
    #[arg(
        long,
        env = "VIVACE_QUERY_URL",
        default_value = "http://127.0.0.1:3200",
        value_name = "URL"
    )]
    pub url: String,
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// Tenant, sent as X-Scope-OrgID; `a|b` reads both
    #[arg(long, env = "VIVACE_TENANT")]
    pub tenant: Option<String>,
    #[command(flatten)]
    pub clusters: super::api_client::ClustersArg,
    /// Query this much time before now, or from this time on [default: 1h; for whole words, the retention]
    #[arg(long, conflicts_with = "start", value_name = "TIME", value_parser = time_arg::age)]
    pub since: Option<Period>,
    /// Start of the range: RFC 3339, unix seconds, or an age such as 7d
    #[arg(long, value_name = "TIME", value_parser = time_arg::instant)]
    pub start: Option<jiff::Timestamp>,
    /// End of the range [default: now]
    #[arg(long, visible_alias = "until", value_name = "TIME", value_parser = time_arg::instant)]
    pub end: Option<jiff::Timestamp>,
    /// Maximum number of traces, names or values
    #[arg(long, default_value_t = 20)]
    pub limit: u32,
    /// List the slowest traces of the whole range instead of the newest
    #[arg(long)]
    pub slowest: bool,
    /// Scan for text also inside words, instead of looking it up as whole words first
    #[arg(long)]
    pub substring: bool,
    /// Maximum number of spans per trace of a search
    #[arg(long, default_value_t = 3)]
    pub spss: u32,
    /// Time between samples of a metrics query [default: derived from the range]
    #[arg(long)]
    pub step: Option<Period>,
    /// One value per series over the whole range instead of samples
    #[arg(long)]
    pub instant: bool,
    /// Keep running, and print each new matching trace as it arrives
    #[arg(short, long, conflicts_with_all = ["start", "end", "slowest", "waiting"])]
    pub follow: bool,
    #[command(flatten)]
    pub expectation: ExpectationArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    Text,
    /// The node's JSON response.
    Json,
}

/// The request that the arguments describe.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Operation {
    Trace(TraceId),
    Search(String),
    /// Whole words to find in any attribute, name or status message.
    Words(String),
    /// The same as a substring.
    Text(String),
    Range(String),
    Instant(String),
    Explain(String, Explained),
    Tags(Option<String>),
    Values(String),
}

/// Which kind of query is explained.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Explained {
    Search,
    Metrics,
}

impl Operation {
    fn of(words: &[String], instant: bool) -> anyhow::Result<Self> {
        let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
        // A quoted `explain QUERY` arrives as one argument and means the same as two.
        if let [only] = words.as_slice()
            && let Some((word @ ("explain" | "tags" | "values"), rest)) = only.trim().split_once(' ')
        {
            words = vec![word, rest.trim()];
        }
        match words.as_slice() {
            ["explain", query @ ..] if !query.is_empty() => {
                let query = query.join(" ");
                let kind = if is_metrics(&query) {
                    Explained::Metrics
                } else {
                    Explained::Search
                };
                Ok(Self::Explain(query, kind))
            }
            ["tags"] => Ok(Self::Tags(None)),
            ["tags", scope] => Ok(Self::Tags(Some((*scope).to_owned()))),
            ["values", tag] => Ok(Self::Values((*tag).to_owned())),
            ["explain" | "values"] | ["tags" | "values", ..] => {
                anyhow::bail!("usage: explain QUERY, tags [SCOPE] or values TAG")
            }
            [id] if let Some(id) = trace_id_in(id) => Ok(Self::Trace(id)),
            query => {
                let query = query.join(" ");
                Ok(match (is_metrics(&query), instant) {
                    (false, _) if is_text(&query) => Self::Words(query.trim().to_owned()),
                    (false, _) => Self::Search(query),
                    (true, false) => Self::Range(query),
                    (true, true) => Self::Instant(query),
                })
            }
        }
    }
}

/// Whether this is neither TraceQL nor a mistaken attempt at it, which the node should explain.
fn is_text(typed: &str) -> bool {
    let start = typed.trim_start_matches(|c: char| c == '(' || c.is_whitespace());
    !start.is_empty() && !start.starts_with('{') && query::parse(typed).is_err()
}

/// An invalid query is sent as a search, so that the node reports the error.
fn is_metrics(query: &str) -> bool {
    query::parse(query).is_ok_and(|query| matches!(query.body, Body::Metrics(_)))
}

/// Adds the hint for [`Order::Slowest`]. An invalid query is left for the node to report.
fn slowest_first(text: &str) -> String {
    let Ok(mut query) = query::parse(text) else {
        return text.to_owned();
    };
    query.hints.push(Hint {
        key: Order::SLOWEST_HINT.to_owned(),
        value: Static::Bool(true),
    });
    query.to_string()
}

/// Sends the query and prints the result. The result has colours, so `out` must not escape it again.
///
/// Errors: the node's error message, or why it is unreachable. An incomplete answer is printed and is then an error, so
/// that no script takes it for the whole. Provisional numbers, and lists of names and values, which `--limit` cuts, only get a note.
#[boxed::future(?Send)]
pub async fn command(args: QueryArgs, out: &mut dyn std::io::Write) -> anyhow::Result<()> {
    let mut operation = Operation::of(&args.words, args.instant)?;
    let mut node = ApiClient::new(&args.url, args.tenant.clone(), &args.connect)?.covering(&args.clusters);
    if args.follow {
        return follow::follow(&node, &args, out).await;
    }
    if args.expectation.is_given() {
        return expectation::check(&node, &args, out).await;
    }
    if let Operation::Range(query) | Operation::Instant(query) = &operation {
        node.expects_estimates |= query::parse(query).is_ok_and(|query| query.counts_distinct_values());
    }
    // The API has no protobuf response for instant queries.
    let is_json = args.output == Output::Json || matches!(operation, Operation::Explain(..) | Operation::Instant(_));
    let accept = if is_json { JSON } else { PROTOBUF };
    let mut response;
    if let Operation::Words(text) = operation {
        (operation, response) = find_pairs_or_text(&node, text, &args, accept).await?;
    } else {
        let (path, parameters) = request(&operation, &args);
        response = node.get(&path, &parameters, accept).await?;
    }
    // An order number reads as a trace id without its leading zeros. In JSON, only a UUID is also taken as a value.
    let typed = args.words.concat();
    let is_uuid = typed.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    if matches!(operation, Operation::Trace(_)) && (is_uuid || !is_json) && is_absent(&response, is_json) {
        match find_text(&node, typed.clone(), &args, accept).await {
            Ok(found) if is_uuid || has_traces(&found.1, is_json) => (operation, response) = found,
            Err(error) if is_uuid => return Err(error),
            _ => {}
        }
    }
    let mut missing = missing(&operation, &response, is_json);
    let advice = response.advice.clone();
    let text = match args.output {
        Output::Json => indented(&response.body),
        Output::Text => print(&operation, response, Screen::detect())?,
    };
    out.write_all(text.as_bytes())?;
    if let Some(advice) = advice {
        eprint_line(format!("hint: {advice}"));
    }
    if let (Operation::Trace(id), true) = (&operation, is_uuid) {
        let (others, lack) = mentions(&node, &typed, *id, &args).await?;
        match args.output {
            Output::Json => eprint!("{others}"),
            Output::Text => out.write_all(with_notes(others, lack.clone()).as_bytes())?,
        }
        missing = missing.or(lack);
    }
    match (missing, operation) {
        (None, _) => {}
        (Some(_), Operation::Tags(_) | Operation::Values(_)) if args.output == Output::Text => {}
        (Some(missing), Operation::Tags(_) | Operation::Values(_)) => eprint_line(format!("incomplete: {missing}")),
        (Some(_), _) if args.output == Output::Text => anyhow::bail!("the answer is incomplete"),
        (Some(missing), _) => anyhow::bail!("the answer is incomplete: {missing}"),
    }
    Ok(())
}

fn json_of(response: &Fetched) -> serde_json::Value {
    serde_json::from_slice(&response.body).unwrap_or_default()
}

fn has_traces(response: &Fetched, is_json: bool) -> bool {
    match is_json {
        true => json_of(response)["traces"][0].is_object(),
        false => tempopb::SearchResponse::decode(response.body.clone()).is_ok_and(|found| !found.traces.is_empty()),
    }
}

/// Whether the response to a trace id says that there is no such trace.
fn is_absent(response: &Fetched, is_json: bool) -> bool {
    if is_json {
        let found = json_of(response);
        return found["trace"]["resourceSpans"][0].is_null() && found["message"].as_str().is_none_or(str::is_empty);
    }
    let found = tempopb::TraceByIdResponse::decode(response.body.clone());
    found.is_ok_and(|found| found.message.is_empty() && found.trace.is_none_or(|trace| trace.resource_spans.is_empty()))
}

/// Why a response is partial. The body of a trace or of metrics has reasons that the header lacks.
fn missing(operation: &Operation, response: &Fetched, is_json: bool) -> Option<String> {
    let body = response.body.clone();
    let message = match operation {
        // A complete total has a message if its range was widened.
        Operation::Instant(_) if is_json && json_of(response)["status"] != "PARTIAL" => None,
        Operation::Trace(_) | Operation::Range(_) | Operation::Instant(_) if is_json => {
            json_of(response)["message"].as_str().map(str::to_owned)
        }
        Operation::Trace(_) => tempopb::TraceByIdResponse::decode(body).ok().map(|found| found.message),
        Operation::Range(_) => tempopb::QueryRangeResponse::decode(body)
            .ok()
            .map(|found| found.message),
        _ => None,
    };
    message
        .filter(|message| !message.is_empty() && response.provisional.is_none())
        .or(response.missing.clone())
}

/// Pretty-prints JSON for a terminal; other text is only escaped.
pub(super) fn indented(body: &[u8]) -> String {
    match serde_json::from_slice::<serde_json::Value>(body) {
        Ok(json) => terminal::lines(&format!("{json:#}\n")),
        Err(_) => terminal::lines(&String::from_utf8_lossy(body)),
    }
}

fn print(operation: &Operation, response: Fetched, screen: Screen) -> anyhow::Result<String> {
    let Fetched {
        body,
        missing,
        provisional,
        advice,
    } = response;
    let missing = missing.or(provisional);
    let unless_empty = |message: String| (!message.is_empty()).then_some(message);
    Ok(match operation {
        Operation::Trace(id) => {
            let found = tempopb::TraceByIdResponse::decode(body)?;
            let trace = found.trace.filter(|trace| !trace.resource_spans.is_empty());
            let Some(trace) = trace else {
                let reason = unless_empty(found.message).map(|reason| format!(": {reason}"));
                anyhow::bail!("there is no trace {id}{}", reason.unwrap_or_default());
            };
            with_notes(tree::print(&trace, screen), unless_empty(found.message))
        }
        Operation::Search(_) => with_notes(table::print_search(&Message::decode(body)?), missing),
        Operation::Words(text) | Operation::Text(text) => {
            with_notes(table::print_matches(&Message::decode(body)?, text), missing)
        }
        Operation::Range(_) => {
            let found = tempopb::QueryRangeResponse::decode(body)?;
            with_notes(chart::print(&found, screen), unless_empty(found.message))
        }
        Operation::Instant(_) => {
            let found: tempopb::QueryInstantResponse = tempopb::from_json(&body)?;
            // The message ends in the advice, which is printed as a hint.
            let notes = found
                .message
                .trim_end_matches(&advice.unwrap_or_default())
                .trim_end_matches("; ");
            with_notes(chart::print_instant(&found, screen), unless_empty(notes.to_owned()))
        }
        Operation::Tags(_) => with_notes(table::print_tags(&Message::decode(body)?), missing),
        Operation::Values(_) => with_notes(table::print_values(&Message::decode(body)?), missing),
        Operation::Explain(..) => indented(&body),
    })
}

fn with_notes(mut text: String, notes: Option<String>) -> String {
    if let Some(notes) = notes {
        text.push_str(&format!("\nincomplete: {}\n", terminal::line(&notes)));
    }
    text
}

/// Path and parameters of a query.
fn request(operation: &Operation, args: &QueryArgs) -> (String, Vec<(&'static str, String)>) {
    let since = args.since.unwrap_or(DEFAULT_SINCE);
    let window = match (args.start, args.end) {
        (None, None) => vec![("since", since.to_string())],
        (start, end) => {
            let now = time_arg::now().as_second();
            let since = now.saturating_sub_unsigned(since.duration().as_secs()).max(0);
            // The range includes the present second.
            let end = end.map_or(now + 1, |end| end.as_second() + i64::from(end.subsec_nanosecond() > 0));
            let start = start.map_or(since, |start| start.as_second());
            vec![("start", start.to_string()), ("end", end.to_string())]
        }
    };
    let with = |more: Vec<(&'static str, String)>| [more, window.clone()].concat();
    let limit = ("limit", args.limit.to_string());
    let step = args
        .step
        .map(|step| ("step", step.duration().as_secs_f64().to_string()));
    let search = |query: &str| {
        let query = if args.slowest {
            slowest_first(query)
        } else {
            query.to_owned()
        };
        with(vec![("q", query), limit.clone(), ("spss", args.spss.to_string())])
    };
    let measure = |query: &str| with(std::iter::once(("q", query.to_owned())).chain(step.clone()).collect());
    match operation {
        // No time range: searching all blocks for an id is cheap, and users rarely know a trace's time.
        Operation::Trace(id) => {
            let verdicts = (args.output == Output::Text).then(|| ("classify", "true".to_owned()));
            (format!("/api/v2/traces/{id}"), Vec::from_iter(verdicts))
        }
        Operation::Search(query) => ("/api/search".to_owned(), search(query)),
        Operation::Words(text) => ("/api/search".to_owned(), search(&query::whole_word_search(text))),
        Operation::Text(text) => ("/api/search".to_owned(), search(&query::any_value_search(text))),
        Operation::Range(query) => ("/api/metrics/query_range".to_owned(), measure(query)),
        Operation::Instant(query) => ("/api/metrics/query".to_owned(), measure(query)),
        Operation::Explain(query, kind) => {
            let (path, mut parameters) = match kind {
                Explained::Search => ("/api/search", search(query)),
                Explained::Metrics => ("/api/metrics/query_range", measure(query)),
            };
            parameters.push(("explain", "true".to_owned()));
            (path.to_owned(), parameters)
        }
        Operation::Tags(scope) => {
            let scope = scope.as_ref().map(|scope| ("scope", scope.clone()));
            (
                "/api/v2/search/tags".to_owned(),
                with(scope.into_iter().chain([limit]).collect()),
            )
        }
        Operation::Values(tag) => (format!("/api/v2/search/tag/{}/values", escape(tag)), with(vec![limit])),
    }
}

/// A count with its noun: `1 span`, `2 spans`.
pub(super) fn counted(n: usize, noun: &str) -> String {
    format!("{n} {noun}{}", if n == 1 { "" } else { "s" })
}

/// The terminal's width and colour support.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Screen {
    /// The width in columns.
    pub(crate) width: usize,
    /// Whether to use ANSI colours.
    pub(crate) has_colour: bool,
}

impl Screen {
    fn detect() -> Self {
        let columns = std::env::var("COLUMNS").ok().and_then(|text| text.parse().ok());
        let is_terminal = std::io::stdout().is_terminal();
        Self {
            width: columns.unwrap_or(if is_terminal { 120 } else { 100 }).clamp(60, 400),
            has_colour: is_terminal && std::env::var_os("NO_COLOR").is_none(),
        }
    }

    /// The text in red, if colours are enabled.
    pub(crate) fn red(self, text: &str) -> String {
        if self.has_colour {
            format!("\u{1b}[31m{text}\u{1b}[0m")
        } else {
            text.to_owned()
        }
    }
}

#[cfg(test)]
mod tests;
