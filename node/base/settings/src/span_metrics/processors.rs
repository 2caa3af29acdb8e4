//! The processors of Tempo's metrics generator with their options, under Tempo's names.
//!
//! Owns [`Processor`], [`SpanMetricsProcessor`], [`ServiceGraphsProcessor`] and [`HostInfoProcessor`], each with the patch
//! that a tenant may have.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{BUCKET_LABEL, is_label_name};
use crate::problem::Problems;
use crate::quantity::Period;
use crate::section::{limits, named, section};

/// Attributes that one list may name.
const DIMENSIONS_MAX: usize = 50;
const BUCKETS_MAX: usize = 100;
const POLICIES_MAX: usize = 50;
const ATTRIBUTE_BYTES_MAX: usize = 256;

/// A group of metrics, or one part of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Processor {
    /// The three parts below.
    SpanMetrics,
    SpanMetricsCount,
    SpanMetricsLatency,
    SpanMetricsSize,
    /// Requests and latency between services.
    ServiceGraphs,
    ServiceGraphsRequest,
    ServiceGraphsLatency,
    ServiceGraphsConnectionInfo,
    HostInfo,
    /// Tempo's blocks for TraceQL metrics, which need no processor here: accepted, and without effect.
    LocalBlocks,
}

named! { Processor {
    SpanMetrics = "span-metrics",
    SpanMetricsCount = "span-metrics-count",
    SpanMetricsLatency = "span-metrics-latency",
    SpanMetricsSize = "span-metrics-size",
    ServiceGraphs = "service-graphs",
    ServiceGraphsRequest = "service-graphs-request",
    ServiceGraphsLatency = "service-graphs-latency",
    ServiceGraphsConnectionInfo = "service-graphs-connection-info",
    HostInfo = "host-info",
    LocalBlocks = "local-blocks",
} }

impl Processor {
    /// All single processors, without the groups.
    pub const PARTS: [Self; 7] = [
        Self::SpanMetricsCount,
        Self::SpanMetricsLatency,
        Self::SpanMetricsSize,
        Self::ServiceGraphsRequest,
        Self::ServiceGraphsLatency,
        Self::ServiceGraphsConnectionInfo,
        Self::HostInfo,
    ];

    /// The group that switches this part on.
    pub fn group(self) -> Option<Self> {
        match self {
            Self::SpanMetricsCount | Self::SpanMetricsLatency | Self::SpanMetricsSize => Some(Self::SpanMetrics),
            Self::ServiceGraphsRequest | Self::ServiceGraphsLatency => Some(Self::ServiceGraphs),
            Self::SpanMetrics
            | Self::ServiceGraphs
            | Self::ServiceGraphsConnectionInfo
            | Self::HostInfo
            | Self::LocalBlocks => None,
        }
    }
}

section! {
    /// Which of a span's own fields are labels.
    pub struct IntrinsicDimensions {
        service: bool = true,
        span_name: bool = true,
        span_kind: bool = true,
        status_code: bool = true,
        status_message: bool = false,
    }
}

section! {
    /// Values of several attributes joined into one label.
    pub struct DimensionMapping {
        /// The label.
        name: String = String::new(),
        /// Attributes, in the order in which they are joined.
        source_labels: Vec<String> = Vec::new(),
        /// The separator between the values.
        join: String = String::new(),
    }
}

/// How a policy compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MatchType {
    Strict,
    Regex,
}

named! { MatchType { Strict = "strict", Regex = "regex", } }

/// A value as YAML writes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum PolicyValue {
    Bool(bool),
    Int(i64),
    Double(f64),
    Text(String),
}

section! {
    /// One attribute and its required value.
    pub struct PolicyAttribute {
        /// `resource.x`, `span.x`, `name`, `kind` or `status`.
        key: String = String::new(),
        value: PolicyValue = PolicyValue::Text(String::new()),
    }
}

section! {
    /// Attributes that are compared with a span's.
    pub struct PolicyMatch {
        /// strict, or regex for patterns in Go's syntax that match anywhere in a value.
        match_type: MatchType = MatchType::Strict,
        attributes: Vec<PolicyAttribute> = Vec::new(),
    }
}

section! {
    /// Which spans count. A span counts if it passes every policy.
    pub struct FilterPolicy {
        /// All attributes must match.
        #[serde(skip_serializing_if = "Option::is_none")]
        include: Option<PolicyMatch> = None,
        /// One attribute must match.
        #[serde(skip_serializing_if = "Option::is_none")]
        include_any: Option<PolicyMatch> = None,
        /// Spans whose attributes all match do not count, regardless of the other fields.
        #[serde(skip_serializing_if = "Option::is_none")]
        exclude: Option<PolicyMatch> = None,
    }
}

limits! {
    /// Options of the processor `span-metrics`.
    pub struct SpanMetricsProcessor, SpanMetricsPatch {
        /// Upper bounds of the latency buckets in seconds, ascending.
        histogram_buckets: Vec<f64> = doubling(0.002, 14),
        /// A span's own fields that are labels.
        intrinsic_dimensions: IntrinsicDimensions = IntrinsicDimensions::default(),
        /// Attributes that are labels. A resource attribute takes precedence over a span attribute of the same name.
        dimensions: Vec<String> = Vec::new(),
        /// Labels made of several attributes.
        dimension_mappings: Vec<DimensionMapping> = Vec::new(),
        /// Generate `traces_target_info` with the resource's attributes.
        enable_target_info: bool = false,
        /// Attributes that `traces_target_info` leaves out.
        target_info_excluded_dimensions: Vec<String> = Vec::new(),
        /// With `enable_target_info`: the label `instance`.
        enable_instance_label: bool = true,
        /// Which spans count.
        filter_policies: Vec<FilterPolicy> = Vec::new(),
        /// Attribute that holds the probability with which a span was sampled. A new span counts as 1/value, also in TraceQL metrics and
        /// in the counts of the web UI. Empty: none.
        span_multiplier_key: String = String::new(),
        /// Weigh spans by the sampling threshold in their `tracestate`.
        enable_tracestate_span_multiplier: bool = true,
    }
}

limits! {
    /// Options of the processor `service-graphs`.
    pub struct ServiceGraphsProcessor, ServiceGraphsPatch {
        /// How long one half of an edge waits for the other.
        wait: Period = Period::secs(10),
        /// Without effect: `memory.span_metrics` bounds the waiting spans.
        max_items: Option<u64> = None,
        /// Without effect: the node's threads are shared.
        workers: Option<u64> = None,
        /// Upper bounds of the latency buckets in seconds, ascending.
        histogram_buckets: Vec<f64> = doubling(0.1, 8),
        /// Attributes that are labels.
        dimensions: Vec<String> = Vec::new(),
        /// Attributes that name a server without spans; the first one present is used.
        peer_attributes: Vec<String> = names(["peer.service", "db.name", "db.system", "db.system.name"]),
        /// Attributes that mark a client span as a database call.
        database_name_attributes: Vec<String> = names(["db.namespace", "db.name", "db.system", "db.system.name"]),
        /// Dimensions as `client_x` and `server_x`.
        enable_client_server_prefix: bool = false,
        /// Label `virtual_node` that names the side without spans.
        enable_virtual_node_label: bool = false,
        /// Generate a histogram of the time between producer and consumer.
        enable_messaging_system_latency_histogram: bool = false,
        /// Which spans count.
        filter_policies: Vec<FilterPolicy> = Vec::new(),
        /// Attribute that holds the probability with which a span was sampled. A new span counts as 1/value, also in TraceQL metrics and
        /// in the counts of the web UI. Empty: none.
        span_multiplier_key: String = String::new(),
        /// Weigh spans by the sampling threshold in their `tracestate`.
        enable_tracestate_span_multiplier: bool = true,
    }
}

limits! {
    /// Options of the processor `host-info`.
    pub struct HostInfoProcessor, HostInfoPatch {
        /// Resource attributes that identify a host; the first one present is used.
        host_identifiers: Vec<String> = names(["k8s.node.name", "host.id"]),
        metric_name: String = String::from("traces_host_info"),
    }
}

/// `count` bounds, each twice the one before.
fn doubling(first: f64, count: u32) -> Vec<f64> {
    // Powers of two are exact, so the bounds print as people write them.
    (0..count).map(|power| first * f64::from(1_u32 << power)).collect()
}

fn names<const N: usize>(names: [&str; N]) -> Vec<String> {
    names.map(str::to_owned).to_vec()
}

/// An attribute's name as a label's: any character other than a letter, digit or `_` becomes `_`.
pub fn label_of(attribute: &str) -> String {
    let allowed = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    attribute
        .chars()
        .map(|letter| if allowed(letter) { letter } else { '_' })
        .collect()
}

impl SpanMetricsProcessor {
    pub(super) fn check(&self, problems: &mut Problems) {
        check_buckets(problems, &self.histogram_buckets);
        check_labels(problems, "dimensions", &self.dimensions);
        check_attributes(
            problems,
            "target_info_excluded_dimensions",
            &self.target_info_excluded_dimensions,
        );
        self.check_mappings(problems);
        check_policies(problems, &self.filter_policies);
        check_multiplier(problems, &self.span_multiplier_key);
    }

    /// A mapping must not take the name of another label.
    fn check_mappings(&self, problems: &mut Problems) {
        problems.names_at_most(
            "dimension_mappings",
            self.dimension_mappings.len(),
            DIMENSIONS_MAX,
            "labels",
        );
        let intrinsic = [
            "service",
            "span_name",
            "span_kind",
            "status_code",
            "status_message",
            "job",
            "instance",
        ];
        let mut taken: BTreeSet<String> = intrinsic.map(str::to_owned).into();
        taken.extend(self.dimensions.iter().map(|dimension| label_of(dimension)));
        for (index, mapping) in self.dimension_mappings.iter().enumerate() {
            let field = format!("dimension_mappings.{index}");
            let label = label_of(&mapping.name);
            if !is_label_name(&label) {
                problems.add(
                    &format!("{field}.name"),
                    format!("{:?} is not a valid label name", mapping.name),
                );
            } else if !taken.insert(label) {
                problems.add(
                    &format!("{field}.name"),
                    format!("{:?} is already the name of another label", mapping.name),
                );
            }
            if mapping.source_labels.is_empty() {
                problems.add(&format!("{field}.source_labels"), "is missing");
            }
            check_attributes(problems, &format!("{field}.source_labels"), &mapping.source_labels);
        }
    }
}

impl ServiceGraphsProcessor {
    pub(super) fn check(&self, problems: &mut Problems) {
        problems.between("wait", self.wait, Period::millis(100), Period::minutes(5));
        check_buckets(problems, &self.histogram_buckets);
        check_labels(problems, "dimensions", &self.dimensions);
        check_attributes(problems, "peer_attributes", &self.peer_attributes);
        check_attributes(problems, "database_name_attributes", &self.database_name_attributes);
        check_policies(problems, &self.filter_policies);
        check_multiplier(problems, &self.span_multiplier_key);
    }
}

impl HostInfoProcessor {
    pub(super) fn check(&self, problems: &mut Problems) {
        check_attributes(problems, "host_identifiers", &self.host_identifiers);
        if self.host_identifiers.is_empty() {
            problems.add("host_identifiers", "must name at least one attribute");
        }
        if !is_label_name(&self.metric_name) {
            problems.add(
                "metric_name",
                format!(
                    "{:?} is not a valid metric name: use letters, digits and _",
                    self.metric_name
                ),
            );
        }
    }
}

fn check_buckets(problems: &mut Problems, buckets: &[f64]) {
    if buckets.is_empty() || buckets.len() > BUCKETS_MAX {
        problems.add("histogram_buckets", format!("must name 1 to {BUCKETS_MAX} bounds"));
    }
    let is_ascending = buckets.is_sorted_by(|lower, upper| lower < upper);
    if !is_ascending || buckets.iter().any(|bound| !bound.is_finite() || *bound <= 0.0) {
        problems.add("histogram_buckets", "must be seconds above 0, ascending");
    }
}

fn check_attributes(problems: &mut Problems, field: &str, attributes: &[String]) {
    problems.names_at_most(field, attributes.len(), DIMENSIONS_MAX, "attributes");
    for (index, attribute) in attributes.iter().enumerate() {
        if !(1..=ATTRIBUTE_BYTES_MAX).contains(&attribute.len()) {
            problems.add(
                &format!("{field}.{index}"),
                format!("must be the name of an attribute, of 1 to {ATTRIBUTE_BYTES_MAX} bytes"),
            );
        }
    }
}

fn check_labels(problems: &mut Problems, field: &str, attributes: &[String]) {
    check_attributes(problems, field, attributes);
    for (index, attribute) in attributes.iter().enumerate() {
        let label = label_of(attribute);
        if attribute.is_empty() || is_label_name(&label) {
            continue;
        }
        let why = match label == BUCKET_LABEL {
            true => "histograms have a label of that name for their buckets",
            false => "it begins with a digit or two characters that become _",
        };
        problems.add(
            &format!("{field}.{index}"),
            format!("{attribute:?} cannot be a label: {why}"),
        );
    }
}

fn check_multiplier(problems: &mut Problems, attribute: &str) {
    if attribute.len() > ATTRIBUTE_BYTES_MAX {
        problems.add(
            "span_multiplier_key",
            format!("must have at most {ATTRIBUTE_BYTES_MAX} bytes"),
        );
    }
}

fn check_policies(problems: &mut Problems, policies: &[FilterPolicy]) {
    problems.names_at_most("filter_policies", policies.len(), POLICIES_MAX, "policies");
    for (index, policy) in policies.iter().enumerate() {
        let matches = [
            ("include", &policy.include),
            ("include_any", &policy.include_any),
            ("exclude", &policy.exclude),
        ];
        if matches.iter().all(|(_, part)| part.is_none()) {
            problems.add(
                &format!("filter_policies.{index}"),
                "needs include, include_any or exclude",
            );
        }
        for (name, part) in matches {
            if let Some(part) = part {
                check_match(problems, &format!("filter_policies.{index}.{name}"), part);
            }
        }
    }
}

fn check_match(problems: &mut Problems, field: &str, part: &PolicyMatch) {
    if part.attributes.is_empty() || part.attributes.len() > DIMENSIONS_MAX {
        problems.add(
            &format!("{field}.attributes"),
            format!("must name 1 to {DIMENSIONS_MAX} attributes"),
        );
    }
    for (index, attribute) in part.attributes.iter().enumerate() {
        let field = format!("{field}.attributes.{index}");
        let of_scope = ["resource.", "span."]
            .into_iter()
            .find_map(|scope| attribute.key.strip_prefix(scope));
        if !["name", "kind", "status"].contains(&attribute.key.as_str()) && of_scope.is_none_or(str::is_empty) {
            problems.add(
                &format!("{field}.key"),
                format!(
                    "{:?} is not one of resource.x, span.x, name, kind or status",
                    attribute.key
                ),
            );
        }
        match (&attribute.value, part.match_type) {
            (PolicyValue::Double(value), _) if !value.is_finite() => {
                problems.add(&format!("{field}.value"), "must be a finite number");
            }
            (PolicyValue::Text(pattern), MatchType::Regex) => {
                if let Err(error) = regex::Regex::new(conventions::go_regex::Pattern::new(pattern).text()) {
                    problems.add(
                        &format!("{field}.value"),
                        format!("is not a valid regular expression: {error}"),
                    );
                }
            }
            (_, MatchType::Regex) => {
                problems.add(&format!("{field}.value"), "must be text, because match_type is regex")
            }
            (_, MatchType::Strict) => {}
        }
    }
}
