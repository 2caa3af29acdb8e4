//! Limits per tenant: defaults and overrides.
//!
//! Owns [`Limits`], [`LimitsPatch`] and [`LimitSettings`]. Defaults follow Tempo's where users know them. Not here: limits
//! that protect the node regardless of the tenant (listen, memory, wal).

use std::collections::BTreeMap;
use std::path::PathBuf;

use jiff::Timestamp;
use serde::Serialize;

use crate::classification::Classification;
use crate::prices::{self, ModelPrice};
use crate::problem::{Problem, Problems};
use crate::quantity::{ByteSize, Period};
use crate::redaction::{self, NamedRule, RedactRule};
use crate::retention_rules::{inherit_erase, inherit_keep};
use crate::sampling::{self, IngestSampling, SamplingStrategy};
use crate::saved::{self, DeclaredQuery};
use crate::section::{limits, named, section};

/// The minimum retention. A wrong unit ("14s" for "14d") would delete everything, and compaction cannot honour less than an
/// hour.
pub const RETENTION_MIN: Period = Period::hours(1);
/// A longer search stops at its budget instead of failing there.
pub const WEEK: Period = Period::days(7);
/// Longer than the time that timestamps cover.
const ANY_RANGE: Period = Period::days(365_000);
/// The least that a query may scan for each node, unless `query_bytes_max` and `query_spans_max` say otherwise.
pub const QUERY_BYTES_LEAST: ByteSize = ByteSize::gib(2);
pub const QUERY_SPANS_LEAST: u64 = 2_000_000_000;
/// Most queries in `keep`, and in `erase`.
pub const RULES_MAX: usize = 32;
/// The default limits of a tenant's archive. Each snapshot of a backup has a copy of it.
const ARCHIVE_TRACES: u32 = 500;
const ARCHIVE_BYTES: ByteSize = ByteSize::mb(100);

/// The handling of an attribute that is longer than allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Oversize {
    /// The value is cut and counted; the span is kept.
    Truncate,
    /// The span is rejected and reported in `partial_success`.
    Reject,
}

named! { Oversize { Truncate = "truncate", Reject = "reject", } }

limits! {
    /// Limits of one tenant. Zero is refused where it would switch a protection off.
    pub struct Limits, LimitsPatch {
        /// Rate limit: decompressed OTLP bytes per second that the cluster accepts on average. Further requests get 429
        /// with `Retry-After`. Each active node enforces an equal part, so clients should spread their load. Absent: 30
        /// MB with multitenancy; otherwise unlimited, since there is no other tenant to protect.
        ingest_rate: Option<ByteSize> = None,
        /// Decompressed OTLP bytes that may arrive at once above the rate, at each node, if a rate applies. A larger single
        /// request is refused permanently, so the default equals the largest accepted request.
        ingest_burst: ByteSize = ByteSize::mib(64),
        /// Sampling at ingestion, which keeps or drops whole traces before they are stored. A tenant's section replaces the
        /// default one, and `{}` keeps every trace.
        sampling: IngestSampling = IngestSampling::default() => #[serde(skip_serializing_if = "is_unset")],
        /// The strategies for SDKs with Jaeger's remote sampler. Each has `traces_per_second` or `percent`, and optionally
        /// `service` and `operation`. The most specific one applies. A tenant's list replaces the default one.
        sampling_strategies: Vec<SamplingStrategy> = Vec::new() => #[serde(skip_serializing_if = "is_unset")],
        /// Bytes one trace may hold before further spans of it are refused, and beyond which trace by id (v1) answers 422. From
        /// half of it on, attribute values are cut to 2 KiB.
        /// Repeated messages of LLM calls count once, unless the limit is below its default.
        trace_bytes_max: ByteSize = ByteSize::mb(10),
        /// Spans of one trace that a node holds in memory before it refuses further ones.
        trace_spans_max: u32 = 50_000,
        /// Traces that may be live at once in one shard.
        live_traces_max: u32 = 100_000,
        /// Bytes of one attribute value (string or bytes) before `attribute_oversize` applies. Stack traces, SQL and prompts are
        /// kept whole by default.
        attribute_value_bytes_max: ByteSize = ByteSize::mib(2),
        /// Bytes of one attribute key before `attribute_oversize` applies.
        attribute_key_bytes_max: ByteSize = ByteSize(256),
        /// Whether to truncate or reject attributes that exceed the two sizes above.
        attribute_oversize: Oversize = Oversize::Truncate,
        /// Attributes of one span, event, link, scope or resource. Attributes with numbered keys are dropped first.
        attributes_max: u32 = 10_000,
        /// Events of one span.
        events_max: u32 = 1_000,
        /// Links of one span.
        links_max: u32 = 1_000,
        /// Rules that drop, hash or replace secrets before a span is stored. A tenant's list applies together with the default
        /// one.
        redact: Vec<RedactRule> = Vec::new() => #[serde(skip_serializing_if = "is_unset")],
        /// The default rules that are switched off. Every built-in rule but `card-numbers` is one, and applies after `redact`.
        /// A tenant's list replaces the default one.
        redact_disabled: Vec<NamedRule> = Vec::new() => #[serde(skip_serializing_if = "is_unset")],
        /// How long spans are kept after their block ends.
        retention: Period = Period::days(14),
        /// Size budget: bytes of blocks and indexes beyond which the tenant's oldest blocks are deleted. Absent: none.
        retention_bytes_max: Option<ByteSize> = None => #[serde(skip_serializing_if = "is_unset")],
        /// Age after which only the traces of `keep` and `keep_percent` stay. All traces stay if this is absent or not
        /// below `retention`, or if neither `keep` nor `keep_percent` is set.
        thin_after: Option<Period> = None => #[serde(skip_serializing_if = "is_unset")],
        /// TraceQL searches; a trace that one of them finds stays whole after `thin_after`. A tenant's list replaces the
        /// default one, but lines that name one trace always add to the other list.
        keep: Vec<String> = Vec::new() => #[serde(skip_serializing_if = "is_unset")],
        /// Share of all other traces that stays after `thin_after`, from 0 to 100. With 0 and no `keep`, only summaries stay.
        keep_percent: Option<f64> = None => #[serde(skip_serializing_if = "is_unset")],
        /// TraceQL searches; a trace that one of them finds is hidden at once and then removed from the bucket and the logs.
        /// A tenant's list applies together with the default one.
        erase: Vec<String> = Vec::new() => #[serde(skip_serializing_if = "is_unset")],
        /// Whether readers with the role `save` may archive traces, which keeps them beyond `retention` and `thin_after`.
        /// Absent: only on an open node that listens on loopback.
        archive_enabled: Option<bool> = None => #[serde(skip_serializing_if = "is_unset")],
        /// How long an archived trace is kept. A lower value also applies to the traces that are already archived. Absent: 365
        /// days for new ones, while the others keep their time.
        archive_age_max: Option<Period> = None => #[serde(skip_serializing_if = "is_unset")],
        /// Archived traces, 2000 at most; beyond it archiving is refused.
        archive_traces_max: u32 = ARCHIVE_TRACES => #[serde(skip_serializing_if = "is_default_archive_traces")],
        /// OTLP bytes of all archived traces before compression; beyond it archiving is refused.
        archive_bytes_max: ByteSize = ARCHIVE_BYTES => #[serde(skip_serializing_if = "is_default_archive_bytes")],
        /// Saved queries that readers cannot change, each with `name`, `query` and optionally `id`, `since` and `views`. A
        /// tenant's list adds to the default one.
        saved_queries: Vec<DeclaredQuery> = Vec::new() => #[serde(skip_serializing_if = "is_unset")],
        /// Prices of a million tokens for `llm:cost`, each with `model`, `input`, `output` and optionally `cached_input` and `cache_write`. The
        /// first whose `model` matches counts, and a tenant's list comes before the default one.
        prices: Vec<ModelPrice> = Vec::new() => #[serde(skip_serializing_if = "is_unset")],
        /// Corrections of what counts as a request, a call or a failure: `rules`, and the lists `health_checks`, `not_health_checks`,
        /// `failure_codes` and `success_codes`. A tenant's section replaces the default one.
        classification: Classification = Classification::default() => #[serde(skip_serializing_if = "is_unset")],
        /// Queries of this tenant that run at once on one node. Further queries wait in a queue.
        queries_concurrent_max: u32 = 20,
        /// Queries of this tenant that may wait on one node. Further queries get 429.
        queries_queued_max: u32 = 2_000,
        /// Time one query of this tenant may take, unless the timeout of its kind is shorter. A query that takes longer
        /// gets 504.
        query_time_max: Period = Period::minutes(1),
        /// Bytes of blocks one query may read, for each node. A query that needs more gets 422. Absent: 1 GiB for each
        /// minute of the query's time limit and each core of the nodes and scanners, and at least 2 GiB for each node.
        query_bytes_max: Option<ByteSize> = None => #[serde(skip_serializing_if = "is_unset")],
        /// Spans one query may scan, for each node. A query that needs more gets 422. A span counts once for every
        /// filter that it goes through. Absent: a billion for each minute of the query's time limit and each core, and
        /// at least two billion for each node.
        query_spans_max: Option<u64> = None => #[serde(skip_serializing_if = "is_unset")],
        /// Steps that structural operators may take in one trace, about one for each span and operator; a trace that takes more
        /// is left out, and the answer says so.
        query_join_steps_max: u32 = 10_000_000,
        /// Samples one metrics query may compute, before `topk()` and the like. A query that needs more gets 422.
        query_samples_max: u32 = 20_000_000,
        /// Bytes of memory one query may hold at once. A query that needs more gets 422.
        query_memory_max: ByteSize = ByteSize::mib(256),
        /// Bytes of memory all queries of this tenant may hold at once on one node. A query that does not fit gets 422.
        queries_memory_max: ByteSize = ByteSize::mib(384),
        /// Write trace ids in search answers as Tempo does, without leading zeros, instead of with all 32 digits.
        trim_trace_ids: bool = false,
        /// Longest range (`end` - `start`) of a search. By default any: beyond a week, a search stops at its budget.
        search_range_max: Period = ANY_RANGE => #[serde(skip_serializing_if = "is_any_range")],
        /// Beyond this range, summaries answer a metrics query if they can. Any value but the default also refuses longer scans.
        metrics_range_max: Period = Period::hours(24),
        /// Largest `limit` of a search, in traces.
        search_limit_max: u32 = 262_144,
        /// Largest `spss` of a search, in spans per spanset.
        spans_per_spanset_max: u32 = 100,
        /// Bytes of tag values in one answer; further values are left out, and the answer says so.
        tag_values_bytes_max: ByteSize = ByteSize::mb(1),
        /// Tag names in one answer, per scope.
        tag_names_max: u32 = 10_000,
        /// Series in one metrics answer; more make it PARTIAL.
        metrics_series_max: u32 = 10_000,
        /// Largest `exemplars` of a metrics query.
        exemplars_max: u32 = 100,
    }
}

/// Unset fields are not serialized, because the limits' hash must equal that of the last release.
fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn is_default_archive_traces(traces: &u32) -> bool {
    *traces == ARCHIVE_TRACES
}

fn is_default_archive_bytes(bytes: &ByteSize) -> bool {
    *bytes == ARCHIVE_BYTES
}

fn is_any_range(range: &Period) -> bool {
    *range == ANY_RANGE
}

section! {
    /// Default limits and per-tenant overrides. This section is reloaded while the node runs.
    pub struct LimitSettings {
        /// Limits of a tenant that has no override.
        defaults: Limits = Limits::default(),
        /// Overrides by tenant id; each names only the fields that differ. A tenant whose entry is removed keeps its
        /// retention and redaction; `{}` resets them.
        tenants: BTreeMap<String, LimitsPatch> = BTreeMap::new(),
        /// Size budget of all tenants together; beyond it the oldest blocks are deleted, whoever owns them. Absent: none.
        #[serde(skip_serializing_if = "is_unset")]
        retention_bytes_max: Option<ByteSize> = None,
        /// The file with the key of redaction's `hash`: a line of 32 characters or more, the same on all nodes. Further lines
        /// are former keys, whose hashes searches still find.
        #[serde(skip_serializing_if = "is_unset")]
        redact_key_file: Option<PathBuf> = None,
        /// Tenants whose rules are not known. Their senders get 503 and retry, and their stored spans stay readable.
        #[serde(skip_serializing_if = "is_unset")]
        suspended_tenants: Vec<String> = Vec::new(),
        /// Deletes tenants, without a grace period. Each entry has a tenant id and the current time, such as
        /// `shop: 2027-01-09T14:30:00Z`. All blocks that were stored until that time are deleted, and later blocks stay. A time
        /// that is more than ten minutes in the future deletes nothing.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        #[schemars(with = "BTreeMap<String, String>")]
        delete_tenants: BTreeMap<String, Timestamp> = BTreeMap::new(),
        /// A name for the holder of each tenant, which is stored with its policy and reported by the admin API.
        /// The operator recognises a TracingTenant by it after a rebuild.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        tenant_holders: BTreeMap<String, String> = BTreeMap::new(),
    }
}

impl LimitSettings {
    /// The tenant's effective limits; see [`Limits::of_tenant`].
    pub fn of(&self, tenant: &str) -> Limits {
        match self.tenants.get(tenant) {
            Some(patch) => self.defaults.of_tenant(patch),
            None => self.defaults.clone(),
        }
    }

    /// The limits of a query over `tenants`, in any order: the strictest of each. Spans are found as long as any tenant keeps them.
    pub fn of_query<'t>(&self, tenants: impl IntoIterator<Item = &'t str>) -> Limits {
        let each = tenants.into_iter().map(|tenant| self.of(tenant));
        each.reduce(Limits::joined).unwrap_or_else(|| self.defaults.clone())
    }

    /// Whether the cluster or any tenant has a size budget.
    pub fn has_budget(&self) -> bool {
        let mut own = self.tenants.values().map(|patch| patch.retention_bytes_max.flatten());
        self.retention_bytes_max.or(self.defaults.retention_bytes_max).is_some() || own.any(|max| max.is_some())
    }

    /// The tenant's effective `erase`, without a copy of its other limits.
    pub fn erase_rules(&self, tenant: &str) -> Vec<String> {
        let own = self.tenants.get(tenant).and_then(|patch| patch.erase.as_ref());
        inherit_erase(&self.defaults.erase, own.map_or(&[], Vec::as_slice))
    }

    /// The tenant's effective `classification`, likewise.
    pub fn classification(&self, tenant: &str) -> &Classification {
        let own = self.tenants.get(tenant).and_then(|patch| patch.classification.as_ref());
        own.unwrap_or(&self.defaults.classification)
    }

    /// The tenant's effective `sampling`, likewise.
    pub fn sampling(&self, tenant: &str) -> &IngestSampling {
        let own = self.tenants.get(tenant).and_then(|patch| patch.sampling.as_ref());
        own.unwrap_or(&self.defaults.sampling)
    }

    /// The tenant's effective `sampling_strategies`, likewise.
    pub fn sampling_strategies(&self, tenant: &str) -> &[SamplingStrategy] {
        let own = self
            .tenants
            .get(tenant)
            .and_then(|patch| patch.sampling_strategies.as_ref());
        own.unwrap_or(&self.defaults.sampling_strategies)
    }

    /// Whether any tenant has `sampling_strategies`.
    pub fn has_sampling_strategies(&self) -> bool {
        let mut own = self.tenants.values().flat_map(|patch| &patch.sampling_strategies);
        !self.defaults.sampling_strategies.is_empty() || own.any(|strategies| !strategies.is_empty())
    }

    /// Each list of `redact` as written, with the path of its section. The default one comes first.
    pub fn redact_lists(&self) -> impl Iterator<Item = (String, &[RedactRule])> {
        let own = self.tenants.iter();
        let own =
            own.filter_map(|(tenant, patch)| Some((format!("limits.tenants.{tenant}"), patch.redact.as_deref()?)));
        std::iter::once(("limits.defaults".to_owned(), self.defaults.redact.as_slice())).chain(own)
    }

    /// The queries of `keep` and `erase` that `parse` refuses. This crate does not know TraceQL.
    pub fn query_problems<T, E: std::fmt::Display>(&self, parse: impl Fn(&str) -> Result<T, E>) -> Vec<Problem> {
        let defaults = (
            "defaults".to_owned(),
            Some(&self.defaults.keep),
            Some(&self.defaults.erase),
        );
        let tenants = self.tenants.iter();
        let tenants =
            tenants.map(|(tenant, patch)| (format!("tenants.{tenant}"), patch.keep.as_ref(), patch.erase.as_ref()));
        let mut problems = Vec::new();
        for (section, keep, erase) in std::iter::once(defaults).chain(tenants) {
            for (list, queries) in [("keep", keep), ("erase", erase)] {
                for (at, query) in queries.into_iter().flatten().enumerate() {
                    problems.extend(parse(query).err().map(|error| Problem {
                        field: format!("limits.{section}.{list}[{at}]"),
                        message: error.to_string(),
                    }));
                }
            }
        }
        problems
    }

    pub(crate) fn check(&self, problems: &mut Problems) {
        problems.at("limits.defaults", |problems| self.defaults.check(problems));
        for (section, rules) in self.redact_lists() {
            problems.at(section, |problems| {
                redaction::check(rules, self.redact_key_file.is_some(), problems)
            });
        }
        if let Some(max) = self.retention_bytes_max {
            problems.at("limits", |problems| problems.not_zero("retention_bytes_max", max.0));
        }
        for tenant in self.delete_tenants.keys() {
            problems.at(format!("limits.delete_tenants.{tenant}"), |problems| {
                check_tenant_id(problems, tenant);
            });
        }
        for (tenant, patch) in &self.tenants {
            problems.at(format!("limits.tenants.{tenant}"), |problems| {
                check_tenant_id(problems, tenant);
                self.defaults.patched(patch).check(problems);
            });
        }
    }
}

/// The default `ingest_rate` with multitenancy.
const INGEST_RATE_SHARED: ByteSize = ByteSize::mb(30);

impl Limits {
    /// These limits with the defaults that their hash assumes, which must not differ between the nodes of an upgrade.
    #[must_use]
    pub fn with_former_defaults(mut self) -> Self {
        if is_any_range(&self.search_range_max) {
            self.search_range_max = WEEK;
        }
        self.query_bytes_max.get_or_insert(QUERY_BYTES_LEAST);
        self.query_spans_max.get_or_insert(QUERY_SPANS_LEAST);
        let defaults = Self::default();
        if self.attributes_max == defaults.attributes_max {
            self.attributes_max = 128;
        }
        if self.attribute_value_bytes_max == defaults.attribute_value_bytes_max {
            self.attribute_value_bytes_max = ByteSize::kib(256);
        }
        self
    }

    /// The longest range over which a search may find spans.
    pub fn searched_range(&self) -> Period {
        match is_any_range(&self.search_range_max) {
            true => self.retention.max(WEEK),
            false => self.search_range_max,
        }
    }

    /// These defaults with a tenant's overrides. Each replaces its default, but for prices and the lists of rules
    /// ([`inherit_keep`], [`inherit_erase`], [`redaction::inherit`]).
    #[must_use]
    pub fn of_tenant(&self, patch: &LimitsPatch) -> Self {
        let mut limits = self.patched(patch);
        if let Some(own) = &patch.keep {
            limits.keep = inherit_keep(&self.keep, own);
        }
        if let Some(own) = &patch.erase {
            limits.erase = inherit_erase(&self.erase, own);
        }
        if patch.prices.is_some() {
            limits.prices.extend_from_slice(&self.prices);
        }
        if let Some(own) = &patch.redact {
            limits.redact = redaction::inherit(&self.redact, own);
        }
        limits
    }

    /// The limits of a query over two tenants. Those that no query reads are the default ones.
    fn joined(self, other: Self) -> Self {
        // Only a changed `metrics_range_max` refuses a scan, so it is stricter than the default even if it is longer.
        let ranges = [self.metrics_range_max, other.metrics_range_max];
        let changed = ranges
            .into_iter()
            .filter(|range| *range != Self::default().metrics_range_max);
        macro_rules! strictest {
            ($($field:ident),*) => {
                Self {
                    $($field: self.$field.min(other.$field),)*
                    query_bytes_max: self.query_bytes_max.into_iter().chain(other.query_bytes_max).min(),
                    query_spans_max: self.query_spans_max.into_iter().chain(other.query_spans_max).min(),
                    metrics_range_max: changed.min().unwrap_or(self.metrics_range_max),
                    retention: self.retention.max(other.retention),
                    thin_after: self.thins_after().into_iter().chain(other.thins_after()).min(),
                    keep_percent: Some(0.0),
                    ..Self::default()
                }
            };
        }
        strictest! {
            trace_bytes_max, trace_spans_max, queries_concurrent_max, queries_queued_max, query_time_max,
            query_join_steps_max, query_samples_max, query_memory_max, queries_memory_max, trim_trace_ids,
            search_range_max, search_limit_max, spans_per_spanset_max, tag_values_bytes_max, tag_names_max, metrics_series_max,
            exemplars_max
        }
    }

    /// The effective rate; `None` if unlimited.
    pub fn ingest_rate_where(&self, multitenancy: bool) -> Option<ByteSize> {
        self.ingest_rate.or(multitenancy.then_some(INGEST_RATE_SHARED))
    }

    /// `thin_after`, if it is below the retention and the limits say what stays.
    pub fn thins_after(&self) -> Option<Period> {
        self.thin_after
            .filter(|after| *after < self.retention && self.says_what_stays())
    }

    /// Whether `thin_after` is below the retention, and does nothing for lack of `keep` and `keep_percent`.
    pub fn has_lone_thin_after(&self) -> bool {
        self.thin_after.is_some_and(|after| after < self.retention) && !self.says_what_stays()
    }

    /// A line that names one trace is no choice of what stays: adding it must not delete the others.
    pub fn says_what_stays(&self) -> bool {
        self.keep_percent.is_some() || !self.keep.iter().all(|query| crate::retention_rules::is_pin(query))
    }

    /// The percentage of the other traces that stays after `thin_after`.
    pub fn sample_percent(&self) -> f64 {
        self.keep_percent.unwrap_or(0.0)
    }

    fn check(&self, problems: &mut Problems) {
        if let Some(rate) = self.ingest_rate {
            problems.not_zero("ingest_rate", rate.0);
        }
        problems.not_zero("ingest_burst", self.ingest_burst.0);
        problems.not_zero("trace_bytes_max", self.trace_bytes_max.0);
        problems.not_zero("attribute_value_bytes_max", self.attribute_value_bytes_max.0);
        problems.not_zero("attribute_key_bytes_max", self.attribute_key_bytes_max.0);
        problems.not_zero("tag_values_bytes_max", self.tag_values_bytes_max.0);
        problems.at_least("query_time_max", self.query_time_max, Period::millis(10));
        problems.at_least(
            "query_bytes_max",
            self.query_bytes_max.unwrap_or(QUERY_BYTES_LEAST),
            ByteSize::mib(1),
        );
        problems.at_least("query_memory_max", self.query_memory_max, ByteSize::mib(1));
        problems.at_least("queries_memory_max", self.queries_memory_max, ByteSize::mib(1));
        problems.not_zero("trace_spans_max", self.trace_spans_max);
        problems.not_zero("live_traces_max", self.live_traces_max);
        problems.not_zero("attributes_max", self.attributes_max);
        problems.not_zero("queries_concurrent_max", self.queries_concurrent_max);
        problems.not_zero("query_spans_max", self.query_spans_max.unwrap_or(QUERY_SPANS_LEAST));
        problems.not_zero("query_join_steps_max", self.query_join_steps_max);
        problems.not_zero("query_samples_max", self.query_samples_max);
        problems.not_zero("search_limit_max", self.search_limit_max);
        problems.not_zero("spans_per_spanset_max", self.spans_per_spanset_max);
        problems.not_zero("tag_names_max", self.tag_names_max);
        problems.not_zero("metrics_series_max", self.metrics_series_max);
        problems.at_least("retention", self.retention, RETENTION_MIN);
        if let Some(max) = self.retention_bytes_max {
            problems.not_zero("retention_bytes_max", max.0);
        }
        if let Some(after) = self.thin_after {
            problems.at_least("thin_after", after, RETENTION_MIN);
        }
        if !(0.0..=100.0).contains(&self.sample_percent()) {
            problems.add("keep_percent", "must be between 0 and 100");
        }
        for (field, queries) in [("keep", &self.keep), ("erase", &self.erase)] {
            if queries.len() > RULES_MAX {
                problems.add(field, format!("has more than {RULES_MAX} queries: join some with ||"));
            }
        }
        self.sampling.check(problems);
        sampling::check_strategies(&self.sampling_strategies, problems);
        prices::check(&self.prices, problems);
        self.classification.check(problems);
        saved::check(self, problems);
        problems.at_least("search_range_max", self.search_range_max, Period::minutes(1));
        problems.at_least("metrics_range_max", self.metrics_range_max, Period::minutes(1));
    }
}

/// Checks the key of a tenant's overrides.
pub(crate) fn check_tenant_id(problems: &mut Problems, tenant: &str) {
    if !is_tenant_id(tenant) {
        let message = "not a tenant id: 1 to 150 of A-Z a-z 0-9 ! _ . * ' ( ) -, and not . or ..";
        problems.add("", message);
    }
}

/// The same rule as `model::TenantId`; a test of the server checks that the two agree.
pub fn is_tenant_id(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!_.*'()-".contains(&byte);
    (1..=150).contains(&text.len()) && text.bytes().all(allowed) && text != "." && text != ".."
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_over_several_tenants_has_the_strictest_limits_in_any_order() {
        let tenants = "a: {trace_bytes_max: 1MB, retention: 90d}, b: {search_range_max: 1h, metrics_range_max: 2d}";
        let limits = crate::parse(&format!("limits: {{tenants: {{{tenants}}}}}"))
            .unwrap()
            .limits;
        let joined = limits.of_query(["a", "b", "c"]);
        assert_eq!(joined, limits.of_query(["c", "b", "a"]));
        assert_eq!(joined.trace_bytes_max, ByteSize::mb(1));
        assert_eq!(
            [joined.search_range_max, joined.metrics_range_max, joined.retention],
            [Period::hours(1), Period::days(2), Period::days(90)]
        );
    }
}
