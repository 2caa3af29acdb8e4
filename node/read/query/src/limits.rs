//! Fixed limits on the size of a query, each with the reason for its value.
//!
//! Limits on the cost of *executing* a query are in its [`crate::budget::Budget`].

/// Longest query text, in bytes ([`crate::counted_bytes`]). Tempo's default for `max_query_expression_size_bytes`.
pub const QUERY_BYTES_MAX: usize = 128 * 1024;
/// Longest query text with its patterns: room for a list of 10,000 host names.
pub const QUERY_WITH_PATTERNS_BYTES_MAX: usize = 1 << 20;
/// Maximum nesting of brackets and height of an expression tree. Keeps every recursive walk well inside a 2 MiB stack.
pub const DEPTH_MAX: u32 = 64;
/// Maximum number of spanset filters in one query: each costs one bitmap per chunk.
pub const SPANSETS_MAX: usize = 64;
/// Maximum number of pipeline stages in one query, counted over all its pipelines.
pub const STAGES_MAX: usize = 128;
/// Maximum number of regular expressions in one query.
pub const REGEXES_MAX: usize = 16;
/// Maximum characters of an error message, without its position: it might otherwise quote the whole query.
pub const REFUSAL_CHARS_MAX: usize = 300;
/// Compiled program size of one regular expression: `a{1000}{1000}` is refused. Long lists of values are not compiled.
pub const REGEX_BYTES_MAX: usize = 1 << 20;
/// Compiled size of all regular expressions of a client's request.
pub const REGEXES_BYTES_MAX: usize = REGEXES_MAX * REGEX_BYTES_MAX;
/// Classes such as `\pL` in a client's request. Each expands to kilobytes before the compiled size is known.
pub const REGEX_UNICODE_CLASSES_MAX: usize = 256;
/// Characters and ranges in the brackets of a client's request. The library sorts a class again for each.
pub const REGEX_CLASS_MEMBERS_MAX: usize = 5_000;
/// Characters of the classes that ignore case in a client's request: all of Unicode for each of [`REGEXES_MAX`] patterns.
pub const REGEX_FOLDED_CHARS_MAX: usize = 18_000_000;
/// Lazy-DFA cache of one regular expression while it runs, at most.
pub const REGEX_DFA_BYTES_MAX: usize = 8 << 20;
/// Maximum number of `by(...)` attributes of a metrics function, as in Tempo.
pub const METRICS_BY_MAX: usize = 5;
/// Maximum number of `by` fields of `quantile_over_time` and `histogram_over_time`, which add a label of their own.
pub const METRICS_BY_BUCKETED_MAX: usize = 4;
/// Largest `topN` of `compare()`.
pub const COMPARE_TOP_MAX: u32 = 1000;
/// `topN` of `compare()` when it is not given.
pub const COMPARE_TOP_DEFAULT: u32 = 10;
/// Maximum number of quantiles in one `quantile_over_time`.
pub const QUANTILES_MAX: usize = 32;
/// Maximum number of attribute names collected per scope, whatever a request or a setting allows.
pub const TAG_NAMES_MAX: usize = 50_000;
/// Maximum bytes of values collected for one field; Tempo's default for `max_bytes_per_tag_values_query`.
pub const TAG_VALUES_BYTES_MAX: usize = 1_000_000;
/// Maximum number of samples per series of a metrics query, as in Tempo.
pub const INTERVALS_MAX: usize = 10_000;
/// Maximum number of exemplars of a metrics query; Tempo's default for `max_exemplars`.
pub const EXEMPLARS_MAX: usize = 100;
/// Longest string value in search and metrics results. Stack traces and prompts are stored in full and returned in full
/// with their trace, but a result has thousands of values, each of which could be that long.
pub const SHOWN_BYTES_MAX: usize = 2048;
/// Attributes with more distinct values than this are not compared by `compare()`; they are ids, not properties.
pub const COMPARE_VALUES_MAX: usize = 1_000;
/// Maximum number of traces that one query leaves out as too expensive; with more, the query fails.
pub const LEFT_OUT_MAX: u64 = 100;
/// The groups that a metrics scan keeps, to return the largest of them: 20,000 pods, and those of their next release. Beyond that
/// it drops the last by their labels.
pub const RANKED_GROUPS_MAX: usize = 50_000;
