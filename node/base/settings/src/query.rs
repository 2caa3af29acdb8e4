//! Query defaults, timeouts and size limits.
//!
//! Owns [`QuerySettings`]. Defaults follow Tempo where a user can see them. Limits per tenant (ranges, result sizes,
//! concurrency) are in [`crate::limits::Limits`]. There is no end cutoff: a span is found as soon as it is acknowledged.

use crate::origin::{ORIGINS_MAX, is_origin};
use crate::problem::Problems;
use crate::quantity::{ByteSize, Period};
use crate::receivers::{JaegerQuerySettings, ZipkinQuerySettings};
use crate::section::section;

section! {
    /// Queries.
    pub struct QuerySettings {
        /// Longest TraceQL text. A longer query gets 400. With the default, patterns that list values may bring it to 1
        /// MiB.
        expression_bytes_max: ByteSize = ByteSize::kib(128),
        /// Time one search may take. A search that takes longer gets 504.
        search_timeout: Period = Period::secs(30),
        /// Time one metrics query may take.
        metrics_timeout: Period = Period::minutes(1),
        /// Time one trace by id may take.
        trace_timeout: Period = Period::secs(10),
        /// Time a tag name or tag value lookup may scan before it returns a partial result.
        tag_timeout: Period = Period::secs(5),
        /// How far back a search without `start` and `end` looks. Live spans are always searched.
        recent_window: Period = Period::hours(1),
        /// `limit` of a search that names none, in traces.
        search_limit: u32 = 20,
        /// `spss` of a search that names none, in spans per spanset.
        spans_per_spanset: u32 = 3,
        /// Bytes of one answer. A query with a larger answer gets 422. The default does not apply to a trace by id.
        response_bytes_max: ByteSize = ByteSize::mib(50),
        /// Intervals of one metrics answer.
        metrics_intervals_max: u32 = 10_000,
        /// Requests of each side that `/api/compare` reads; beyond it, a sample of the traces by their ids.
        #[serde(skip_serializing_if = "is_default_compare_requests_max")]
        compare_requests_max: u32 = 100_000,
        /// An optional prefix of `/api/...` and of the web UI, as in `/tempo/api/search`, for proxies that do not strip it.
        /// Paths without the prefix work too.
        path_prefix: String = String::new(),
        /// Whether the web UI is served at `/`, and its files at `/ui/`. It uses only the public API at `/api/`.
        ui_enabled: bool = true,
        /// Link from each span in the web UI to its logs; empty for none. The UI fills in `{trace_id}`, `{span_id}`,
        /// `{service}`, `{tenant}`, `{start_ms}`, `{end_ms}`, `{start_iso}`, `{end_iso}`, `{span.KEY}` and `{resource.KEY}`.
        #[serde(skip_serializing_if = "String::is_empty")]
        ui_logs_url: String = String::new(),
        /// Whether `/api/mcp` serves the Model Context Protocol. Query results may then reach a language model.
        mcp_enabled: bool = false,
        /// Origins (`https://host:port`) of web pages that may call `/api/mcp`. Clients other than browsers need no entry,
        /// nor do pages loaded from the host that they call.
        mcp_origins: Vec<String> = Vec::new(),
        /// Searches and metrics queries that run for longer are distributed to the other nodes, each of which scans the blocks
        /// that it has cached. A query that reads few row groups, for example for one service, stays on its node.
        share_after: Period = Period::millis(50),
        /// Queries that run at once on this node, across all tenants.
        concurrent_max: u32 = 64,
        /// Threads that scan. Absent: one per CPU the node may use.
        #[serde(skip_serializing_if = "Option::is_none")]
        threads: Option<u32> = None,
        /// Jaeger's query APIs. Absent: off.
        #[serde(skip_serializing_if = "Option::is_none")]
        jaeger: Option<JaegerQuerySettings> = None,
        /// Zipkin's query API. Absent: off.
        #[serde(skip_serializing_if = "Option::is_none")]
        zipkin: Option<ZipkinQuerySettings> = None,
    }
}

impl QuerySettings {
    /// The longest any query may run.
    pub fn longest(&self) -> Period {
        self.search_timeout.max(self.metrics_timeout).max(self.trace_timeout)
    }

    pub(crate) fn check(&self, problems: &mut Problems) {
        problems.at_least("expression_bytes_max", self.expression_bytes_max, ByteSize(256));
        problems.at_most("expression_bytes_max", self.expression_bytes_max, ByteSize::mib(1));
        for (field, timeout) in [
            ("search_timeout", self.search_timeout),
            ("metrics_timeout", self.metrics_timeout),
            ("trace_timeout", self.trace_timeout),
            ("tag_timeout", self.tag_timeout),
        ] {
            problems.between(field, timeout, Period::millis(10), Period::minutes(30));
        }
        problems.at_most("share_after", self.share_after, Period::minutes(30));
        problems.at_least("recent_window", self.recent_window, Period::minutes(1));
        problems.between("compare_requests_max", self.compare_requests_max, 1_000, 1_000_000);
        problems.at_least("response_bytes_max", self.response_bytes_max, ByteSize::kib(64));
        problems.at_least_one("search_limit", self.search_limit);
        problems.at_least_one("metrics_intervals_max", self.metrics_intervals_max);
        problems.at_least_one("concurrent_max", self.concurrent_max);
        problems.at_least_one("threads", self.threads.unwrap_or(1));
        if let Some(zipkin) = &self.zipkin {
            problems.at_least("zipkin.lookback", zipkin.lookback, Period::secs(1));
        }
        if !is_path_prefix(&self.path_prefix) {
            let message = format!("must be like /tempo, without a trailing slash: {:?}", self.path_prefix);
            problems.add("path_prefix", message);
        }
        if !self.ui_logs_url.is_empty() {
            crate::links::check_address(problems, "ui_logs_url", &self.ui_logs_url);
        }
        problems.names_at_most("mcp_origins", self.mcp_origins.len(), ORIGINS_MAX, "origins");
        for (index, origin) in self.mcp_origins.iter().enumerate() {
            if !is_origin(origin) {
                let message =
                    format!("must be as browsers send it, https://host or https://host:port: {origin:?} is not");
                problems.add(&format!("mcp_origins.{index}"), message);
            }
        }
    }
}

fn is_default_compare_requests_max(value: &u32) -> bool {
    *value == QuerySettings::default().compare_requests_max
}

fn is_path_prefix(text: &str) -> bool {
    let is_plain =
        |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.~".contains(&b));
    text.is_empty()
        || text
            .strip_prefix('/')
            .is_some_and(|parts| parts.split('/').all(is_plain))
}

#[cfg(test)]
mod tests {
    use crate::origin::{ORIGIN_BYTES_MAX, ORIGINS_MAX};
    use crate::parse;

    fn problems_of(origins: &[String]) -> Vec<String> {
        match parse(&format!("query: {{mcp_origins: {origins:?}}}")) {
            Ok(_) => Vec::new(),
            Err(error) => error.problems().iter().map(|problem| problem.field.clone()).collect(),
        }
    }

    #[test]
    fn mcp_origins_must_be_valid_origins() {
        let named = |origin: &str| problems_of(&[origin.to_owned()]);
        for origin in ["https://tools.example", "http://[::1]:8080", "vscode-webview://panel"] {
            assert!(named(origin).is_empty(), "{origin}");
        }
        for origin in [
            "",
            "*",
            "null",
            "tools.example",
            "https://",
            "https://a/",
            "https://*.example",
        ] {
            assert_eq!(named(origin), ["query.mcp_origins.0"], "{origin}");
        }
    }

    #[test]
    fn the_link_to_logs_is_a_web_address() {
        assert!(parse("query: {ui_logs_url: 'https://logs.example/?q={trace_id}'}").is_ok());
        assert!(parse("query: {ui_logs_url: 'logs.example/{trace_id}'}").is_err());
    }

    #[test]
    fn the_path_prefix_is_validated() {
        for (prefix, is_right) in [
            ("", true),
            ("/tempo", true),
            ("/a/b-2", true),
            ("tempo", false),
            ("/", false),
            ("/tempo/", false),
            ("/a?b", false),
        ] {
            assert_eq!(
                parse(&format!("query: {{path_prefix: {prefix:?}}}")).is_ok(),
                is_right,
                "{prefix}"
            );
        }
    }

    #[test]
    fn the_number_and_length_of_origins_are_bounded() {
        for (count, is_right) in [(ORIGINS_MAX - 1, true), (ORIGINS_MAX, true), (ORIGINS_MAX + 1, false)] {
            assert_eq!(
                problems_of(&vec!["https://a".to_owned(); count]).is_empty(),
                is_right,
                "{count}"
            );
        }
        for (length, is_right) in [
            (ORIGIN_BYTES_MAX - 1, true),
            (ORIGIN_BYTES_MAX, true),
            (ORIGIN_BYTES_MAX + 1, false),
        ] {
            let origin = format!("https://{:a<1$}", "", length - 8);
            assert_eq!(problems_of(&[origin]).is_empty(), is_right, "{length}");
        }
    }
}
