//! The TraceQL query engine: parsing, planning and evaluation over chunks of spans.
//!
//! Data flows one way: text → [`parse()`] → [`ast::Query`] → [`SearchPlan`] → [`search_chunk`] per chunk →
//! [`answer::TopTraces`]. Nothing here opens a file, reads a clock or starts a thread: the executor (the `search`
//! crate) supplies chunks ([`source::Chunk`]) and calls these functions from any number of threads.
//!
//! # For the executor
//! ```text
//! let query = query::parse(text)?;
//! let plan = SearchPlan::new(&query, request)?;
//! let mut top = TopTraces::new(request.limit);
//! let mut joins = BTreeMap::new();                       // trace id → earliest start seen
//! for chunk in chunks, newest first {
//!     if !plan.may_match(&chunk, has_split) { continue; }            // before columns are fetched
//!     let finds = search_chunk(&plan, &chunk, &|id| split.contains(id), top.floor(), &budget)?;
//!     finds.traces → top.push(..)
//!     finds.split  → joins
//! }
//! for trace in joins, newest first {
//!     if Place::new(seen_start, id) > top.floor() { continue; }      // can no longer be in the result
//!     let whole = every span of it, from every chunk, once, as one chunk;
//!     search_chunk(&plan, &whole, &|_| false, top.floor(), &budget)?.traces → top.push(..)
//! }
//! ```
//! Metrics queries work the same way with [`metrics::MetricsPlan`], [`metrics::metrics_chunk`],
//! [`metrics::MetricsPartial::merge`] and [`metrics::MetricsPartial::finish`]. Split traces are returned only if the
//! plan needs whole traces; otherwise a span that is stored in two chunks is counted where it is seen first. Tag
//! suggestions ([`tags::collect_tag_names`], [`tags::collect_tag_values`]) process each chunk independently.
//!
//! The split set must hold every trace of which the chunk has only a part, whether the rest is in another block,
//! another row group or a head; false positives are allowed. A trace is in the window if any of its spans is, so a
//! chunk outside the window still matters if it holds parts of traces that are also in chunks inside it: `has_split`
//! indicates this.
//!
//! Invariants:
//! - the result depends neither on how spans are divided into chunks nor on the order in which chunks are searched;
//! - the [`budget::Budget`] is checked once per column and trace, and every [`budget::BATCH`] rows in row-by-row loops,
//!   and inside costly predicates (`interrupt`);
//! - recursion is bounded by [`limits::DEPTH_MAX`].

pub mod advice;
pub mod answer;
pub mod ast;
pub mod budget;
mod check;
mod chunk_weights;
pub mod classification;
pub mod codec;
pub mod counting;
mod elements;
pub mod engine;
pub mod error;
pub mod field;
pub mod flat;
#[doc(hidden)]
pub mod fuzzing;
pub mod interrupt;
mod lenient;
mod lex;
pub mod limits;
pub mod links;
pub mod matcher;
pub mod metrics;
mod parse;
pub mod pattern;
mod pick;
mod plan;
mod predicate;
mod prefilter;
pub mod prices;
mod print;
pub mod reason;
pub mod rowset;
mod selector;
pub mod shorthand;
pub mod source;
pub mod source_label;
pub mod tags;
pub mod templates;
pub mod trace_reader;
pub mod value;
pub mod view;
mod walk;
pub mod words;

pub use engine::pipeline::Marks;
pub use engine::search::{ChunkFinds, Find, Finds, InspectedCounts, SplitCandidate, search_chunk};
pub use error::{Error, Kind, Result};
pub use lenient::parse_lenient;
pub use lex::counted_bytes;
pub use parse::parse_field;
pub use pattern::cost::check_patterns;
pub use pick::{Levels, SpanPick, pick_spans};
pub use plan::{SearchPlan, SearchRequest};
pub use prefilter::Prefilter;
pub use selector::TraceSelector;

use model::TraceId;

/// Parses a query and type-checks it.
///
/// Errors: [`Error::Parse`] with line and column, or [`Error::Invalid`] quoting the part at fault.
///
/// ```
/// let query = query::parse("{span.http.status_code>=500&&duration>100ms}|count()>2").unwrap();
/// assert_eq!(query.to_string(), "{ span.http.status_code >= 500 && duration > 100ms } | count() > 2");
/// let error = query::parse("{ nam = 1 }").unwrap_err();
/// assert_eq!(error.to_string(), "parse error at line 1, col 3: unknown identifier: nam, did you mean name?");
/// ```
pub fn parse(text: &str) -> Result<ast::Query> {
    let query = parse::parse_query(text)?;
    check::check_query(&query).map_err(|error| check::located(text, error))?;
    Ok(query)
}

/// The search for spans that contain `text` in any value.
///
/// ```
/// assert_eq!(query::any_value_search("ORD-4711 (\"a\")"), r#"{ .* =~ ".*ORD-4711 \\(\"a\"\\).*" }"#);
/// ```
pub fn any_value_search(text: &str) -> String {
    search_containing(&regex_literal(text))
}

/// A word also begins after the escape of a separator in a URL or in JSON. The index has such a word together with the escape's
/// letters, so each escape may cost a lookup.
pub const WORD_START: &str = r"(\b|%2[02CFcf]|%3[ADad]|%0[Aa]|\\[nt])";

/// The search for spans that have `text` as whole words in any value, which word indexes answer. A UUID, or its 32 digits, is
/// found in both forms and in either case.
///
/// ```
/// assert_eq!(query::whole_word_search("#4711"), r#"{ .* =~ ".*#4711\\b.*" }"#);
/// ```
pub fn whole_word_search(text: &str) -> String {
    let digits = text.replace('-', "");
    if digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let uuid = [0..8, 8..12, 12..16, 16..20, 20..32]
            .map(|part| &digits[part])
            .join("-");
        if text == digits || text == uuid {
            // The dashes mark a UUID whatever precedes it, which saves the lookups for escapes.
            let start = if text == digits { WORD_START } else { r"\b" };
            return search_containing(&format!(r"(?i:{start}{digits}|{uuid})\b"));
        }
    }
    let is_in_word = |c: char| c.is_ascii_alphanumeric();
    let before = if text.starts_with(is_in_word) { WORD_START } else { "" };
    let after = if text.ends_with(is_in_word) { r"\b" } else { "" };
    search_containing(&format!("{before}{}{after}", regex_literal(text)))
}

/// The part of a regular expression that matches exactly `text`. [`value::Static`] then quotes the whole pattern.
///
/// ```
/// assert_eq!(query::regex_literal("GET /v1.0/{id}"), r"GET /v1\.0/\{id\}");
/// ```
pub fn regex_literal(text: &str) -> String {
    let with_backslash = |c| r"\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]);
    text.chars().flat_map(with_backslash).collect()
}

fn search_containing(pattern: &str) -> String {
    format!("{{ .* =~ {} }}", value::Static::str(&format!(".*{pattern}.*")))
}

/// A regular expression as TraceQL takes it, in the syntax of the `regex` crate.
pub fn translate_pattern(written: &str) -> String {
    pattern::Pattern::new(written).text().to_owned()
}

/// Parses a query without type checking. For tools that print and format.
pub fn parse_unchecked(text: &str) -> Result<ast::Query> {
    parse::parse_query(text)
}

/// The first half of [`search_chunk`]: finds the matching traces without reading their result columns. For callers that scan
/// many chunks, where newer matches displace most of the earlier ones.
///
/// Errors: as [`search_chunk`].
pub fn find_traces(
    plan: &SearchPlan,
    chunk: &dyn source::Chunk,
    is_split: &dyn Fn(&TraceId) -> bool,
    floor: Option<answer::Place>,
    budget: &budget::Budget,
) -> Result<Finds> {
    find_traces_among(plan, chunk, is_split, floor, None, budget)
}

/// [`find_traces`] for the traces whose ordinals are in `among`. `None` stands for all.
pub fn find_traces_among(
    plan: &SearchPlan,
    chunk: &dyn source::Chunk,
    is_split: &dyn Fn(&TraceId) -> bool,
    floor: Option<answer::Place>,
    among: Option<&rowset::RowSet>,
    budget: &budget::Budget,
) -> Result<Finds> {
    let ctx = engine::context::Context::new(chunk, budget).with(&plan.bindings);
    engine::search::find(plan, &ctx, is_split, floor, among)
}

/// The second half: reads the result columns for the matches of [`find_traces`], newest first. `chunk` must hold the same
/// rows as before. The results are charged to the budget until the caller releases them.
///
/// Errors: as [`search_chunk`].
pub fn show_finds(
    plan: &SearchPlan,
    chunk: &dyn source::Chunk,
    finds: Vec<Find>,
    budget: &budget::Budget,
) -> Result<Vec<answer::TraceMatch>> {
    let ctx = engine::context::Context::new(chunk, budget).with(&plan.bindings);
    engine::search::show_finds(plan, &ctx, finds)
}

/// The parts of a preorder chunk that [`show_finds`] will read, for prefetching.
pub fn expected_of_finds() -> source::ExpectedReads {
    engine::search::expected_of_finds(true)
}
