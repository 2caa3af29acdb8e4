//! A tenant's retention and limits.
//!
//! All of it is pushed to running nodes; nothing here restarts a pod.

use kube::core::Rule;

use super::redaction::{DefaultRule, RedactRule};
use super::sampling::{Sampling, SamplingStrategy};
use super::saved::{Archive, SavedQuery};
use crate::classification::Classification;
use crate::quantity::{Period, Size};
use crate::rule::{INVALID, rule, rules, seconds};
use crate::section::section;

/// The lower bound of a period after which spans are deleted.
pub(crate) fn at_least_an_hour(field: &str) -> Rule {
    rule(
        INVALID,
        &format!(".{field}"),
        "must be at least 1h: a wrong unit would delete everything",
        format!("!has(self.{field}) || ({}) >= 3600", seconds(&format!("self.{field}"))),
    )
}

fn is_default_retention(period: &Period) -> bool {
    *period == Retention::default().default
}

section! {
    /// How long spans are kept.
    #[schemars(extend("x-kubernetes-validations" = rules([
        rule(
            INVALID,
            ".maximum",
            "must not be below default",
            format!(
                "!has(self.maximum) || ({}) >= ({})",
                seconds("self.maximum"),
                seconds("(has(self.default) ? self.default : '14d')")
            ),
        ),
        at_least_an_hour("default"),
        at_least_an_hour("thinAfter"),
    ])))]
    pub struct Retention {
        /// Retention of tenants that set none. Default: 14d. Change: live.
        // The schema has no default, which would hide from the rules that the field was omitted.
        #[serde(skip_serializing_if = "is_default_retention")]
        default: Period = Period::new("14d"),
        /// Longest retention of a TracingTenant; a longer one is clamped, which the tenant's status reports.
        /// Default: no bound. Change: live.
        maximum: Option<Period> = None,
        /// Size budget of all tenants together: above this size the oldest blocks are deleted, but never the blocks of
        /// the last hour. Default: none. Change: live.
        max_bytes: Option<Size> = None,
        /// Size budget of each tenant. A TracingTenant may set a lower retention.maxBytes; a higher one is clamped.
        /// Default: none. Change: live.
        max_bytes_per_tenant: Option<Size> = None,
        /// How long a replaced or expired block stays in the bucket. It must be longer than the longest query. Change:
        /// rolling restart.
        delete_grace: Period = Period::new("1h"),
        /// Age after which only the traces of keep and keepPercent remain; rates and percentiles still count all spans. A value that is
        /// not below the retention switches it off. Default: all traces stay. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        thin_after: Option<Period> = None,
        /// TraceQL searches; a trace that one of them finds stays whole after thinAfter. Default: none. Change: live.
        #[schemars(length(max = 32), inner(length(min = 1, max = 4096)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        keep: Option<Vec<String>> = None,
        /// Percent of all other traces that stay after thinAfter; with 0 and no keep, only summaries stay. Default: none, so
        /// that thinAfter needs keep. Change: live.
        #[schemars(range(min = 0, max = 100))]
        #[serde(skip_serializing_if = "Option::is_none")]
        keep_percent: Option<f64> = None,
        /// TraceQL searches; a trace that one of them finds is hidden, then removed from bucket and logs, which condition Erased
        /// reports. Name the attribute, not the secret. Default: none. Change: live.
        #[schemars(length(max = 32), inner(length(min = 1, max = 4096)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        erase: Option<Vec<String>> = None,
        /// Traces that readers keep beyond the retention. Default: none may be archived. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        archive: Option<Archive> = None,
    }
}

section! {
    /// Ceilings of a TracingTenant's limits. A higher value is clamped, which the tenant's status reports.
    pub struct MaximumLimits {
        /// Ceiling of ingestBytesPerSecond. Default: no bound. Change: live.
        ingest_bytes_per_second: Option<Size> = None,
        /// Ceiling of ingestBurstBytes. Default: the larger of 64Mi and the ceiling of the rate, if that is set. Change: live.
        ingest_burst_bytes: Option<Size> = None,
        /// Ceiling of maxTraceBytes. Default: no bound. Change: live.
        max_trace_bytes: Option<Size> = None,
        /// Ceiling of maxLiveTraces. Default: no bound. Change: live.
        #[schemars(range(min = 1))]
        max_live_traces: Option<i32> = None,
        /// Ceiling of queryConcurrency. Default: no bound. Change: live.
        #[schemars(range(min = 1))]
        query_concurrency: Option<i32> = None,
    }
}

section! {
    /// Default limits of a tenant, per node unless stated otherwise; a TracingTenant overrides them.
    pub struct Limits {
        /// Decompressed OTLP bytes per second that the cluster accepts from a tenant, each node an equal part; above it
        /// 429 with a retry delay. Default: 30M with auth.mode Header, else unlimited. Change:
        /// live.
        ingest_bytes_per_second: Option<Size> = None,
        /// Bytes that may arrive at once above the rate, at each node; a single request larger than this is refused without retry. Default: the
        /// larger of 64Mi and ingestBytesPerSecond. Change: live.
        ingest_burst_bytes: Option<Size> = None,
        /// Bytes of one trace before further spans of it are refused. Change: live.
        max_trace_bytes: Size = Size::new("10Mi"),
        /// Maximum number of a tenant's traces that one shard holds in memory before they are flushed. Default: the
        /// node's, 100000. Change: live.
        #[schemars(range(min = 1, max = 100000000))]
        max_live_traces: Option<i32> = None,
        /// Longest range of a search. Default: the node's, any. Change: live.
        max_search_range: Option<Period> = None,
        /// Queries of a tenant that run at once on a node. Default: the node's, 20. Change: live.
        #[schemars(range(min = 1, max = 10000))]
        query_concurrency: Option<i32> = None,
        /// Sampling of each tenant at ingestion. Default: every trace is kept. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        sampling: Option<Sampling> = None,
        /// Strategies for the SDKs of each tenant, served by receivers.jaeger. Default: none. Change: live.
        #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        sampling_strategies: Vec<SamplingStrategy> = Vec::new(),
        /// The highest limits that a TracingTenant may set.
        maximum: MaximumLimits = MaximumLimits::default(),
        /// Rules that drop, hash or replace secrets before a span of any tenant is stored. Default: none. Change: live.
        #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        redact: Vec<RedactRule> = Vec::new(),
        /// The default rules of redaction that are switched off. The others apply after redact. Default: none. Change: live.
        #[schemars(length(max = 5), extend("x-kubernetes-list-type" = "set"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        redact_disabled: Vec<DefaultRule> = Vec::new(),
        /// Name of a Secret whose key `key` has the key of hash: a line of 32 characters or more, and then any former keys.
        /// Default: none. Change: rolling restart; the Secret's content is reloaded live.
        #[schemars(length(min = 1, max = 253))]
        redact_key_secret_name: Option<String> = None,
        /// Prices of language models, for llm:cost; the first whose model matches counts. Default: none. Change: live.
        #[schemars(length(max = 200), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        prices: Vec<ModelPrice> = Vec::new(),
        /// Corrections of what counts as a request, a call or a failure. Default: the built-in rules. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        classification: Option<Classification> = None,
        /// Saved queries for the readers of every tenant, who cannot change them. Default: none. Change: live.
        #[schemars(length(max = 100), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        saved_queries: Vec<SavedQuery> = Vec::new(),
    }
}

/// The prices of a million tokens of some models, in any one currency.
#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ModelPrice {
    /// A value of llm:model; * stands for any text. Required. Change: live.
    #[schemars(length(min = 1, max = 128))]
    pub model: String,
    /// The price of a million input tokens. Required. Change: live.
    #[schemars(range(min = 0, max = 1000000000))]
    pub input: f64,
    /// The price of a million output tokens. Required. Change: live.
    #[schemars(range(min = 0, max = 1000000000))]
    pub output: f64,
    /// The price of a million input tokens from the provider's cache. Default: input. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1000000000))]
    pub cached_input: Option<f64>,
    /// The price of a million input tokens that are written to the provider's cache. Default: input. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1000000000))]
    pub cache_write: Option<f64>,
}
