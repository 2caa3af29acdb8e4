//! Metrics from spans: which are generated, for which tenants, and where they are sent.
//!
//! Owns [`SpanMetricsSettings`], which is reloaded while the node runs. The metrics are configured in [`processors`],
//! with the names of Tempo's metrics generator, whose sections are accepted unchanged; the receivers are in
//! [`remote_write`].
//!
//! **Always holds:** a file without this section counts and sends nothing. A tenant's override changes only the fields that it
//! names. Label names are valid for Prometheus.

pub mod processors;
pub mod remote_write;

use std::collections::BTreeMap;

use serde::Serialize;

use crate::limits::check_tenant_id;
use crate::problem::Problems;
use crate::quantity::Period;
use crate::section::{named, patch, section};
use processors::{
    HostInfoPatch, HostInfoProcessor, Processor, ServiceGraphsPatch, ServiceGraphsProcessor, SpanMetricsPatch,
    SpanMetricsProcessor,
};
use remote_write::RemoteWriteSettings;

/// Labels that all series may carry besides their own.
const EXTERNAL_LABELS_MAX: usize = 32;
const LABEL_VALUE_BYTES_MAX: usize = 2_048;
/// Label that holds the upper bound of a histogram's bucket.
const BUCKET_LABEL: &str = "le";

/// Form of the histograms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HistogramKind {
    /// Fixed bounds, a series for each.
    Classic,
    /// Exponential buckets in one series.
    Native,
    Both,
}

named! { HistogramKind { Classic = "classic", Native = "native", Both = "both", } }

/// How the label `span_name` is derived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SpanNames {
    AsSent,
    /// Numbers, hexadecimal ids and UUIDs become `<_>`.
    Patterns,
}

named! { SpanNames { AsSent = "as_sent", Patterns = "patterns", } }

/// The default label for the tenant in written series.
pub const TENANT_LABEL: &str = "tenant";
/// The external label in which the operator names a cluster. Links select by it.
pub const CLUSTER_LABEL: &str = "tracing_cluster";

section! {
    /// Metrics from spans. This section is reloaded while the node runs.
    pub struct SpanMetricsSettings {
        /// Time between two samples of a series that is sent.
        interval: Period = Period::secs(15),
        /// Labels that every series gets; a series' own label of the same name takes precedence.
        external_labels: BTreeMap<String, String> = BTreeMap::new(),
        /// Label that names the tenant in written series, for receivers that ignore `X-Scope-OrgID`. Absent: `tenant` with
        /// multitenancy. Empty: there is none.
        #[serde(skip_serializing_if = "Option::is_none")]
        tenant_label: Option<String> = None,
        /// Receivers of the metrics of all tenants. Empty: nothing is sent.
        remote_write: Vec<RemoteWriteSettings> = Vec::new(),
        /// The settings of tenants without overrides.
        defaults: GeneratorSettings = GeneratorSettings::default(),
        /// Overrides by tenant id; each names only the fields that differ.
        tenants: BTreeMap<String, TenantGeneratorSettings> = BTreeMap::new(),
    }
}

section! {
    /// Which metrics are generated from the spans of a tenant.
    pub struct GeneratorSettings {
        /// Groups of metrics. Absent: `[span-metrics, service-graphs]` where there is a receiver, else none.
        #[serde(skip_serializing_if = "Option::is_none")]
        processors: Option<Vec<Processor>> = None,
        /// Count, and show the metrics at `/metrics/spans`, but send nothing.
        dry_run: bool = false,
        /// Label sets of each processor on one node. Further ones are counted together, by service.
        label_sets_max: u32 = 10_000,
        /// A series without increments for this long is marked stale and removed.
        stale_after: Period = Period::minutes(15),
        /// Spans that ended longer ago than this, or will end that far in the future, are not counted.
        late_max: Period = Period::hours(1),
        /// classic, native or both. Classic where nothing is sent: the text at `/metrics/spans` has no native ones.
        histograms: HistogramKind = HistogramKind::Classic,
        /// as_sent or patterns.
        span_names: SpanNames = SpanNames::AsSent,
        /// Label of exemplars that holds the trace id.
        exemplar_label: String = String::from("traceID"),
        /// Calls, durations and sizes by service and operation.
        span_metrics: SpanMetricsProcessor = SpanMetricsProcessor::default(),
        /// Edges between services.
        service_graphs: ServiceGraphsProcessor = ServiceGraphsProcessor::default(),
        /// One series for each host.
        host_info: HostInfoProcessor = HostInfoProcessor::default(),
    }
}

patch! {
    /// One tenant's overrides; absent fields follow the defaults.
    pub struct TenantGeneratorSettings {
        processors: Vec<Processor>,
        dry_run: bool,
        label_sets_max: u32,
        stale_after: Period,
        late_max: Period,
        histograms: HistogramKind,
        span_names: SpanNames,
        exemplar_label: String,
        span_metrics: SpanMetricsPatch,
        service_graphs: ServiceGraphsPatch,
        host_info: HostInfoPatch,
        /// Receivers of this tenant's metrics, which replace the receivers that are set for all tenants.
        remote_write: Vec<RemoteWriteSettings>,
    }
}

impl SpanMetricsSettings {
    /// The tenant's effective settings; `processors` is always there.
    pub fn of(&self, tenant: &str) -> GeneratorSettings {
        let mut generator = match self.tenants.get(tenant) {
            Some(patch) => self.defaults.patched(patch),
            None => self.defaults.clone(),
        };
        let has_receiver = !self.remote_write_of(tenant).is_empty();
        generator.processors.get_or_insert_with(|| match has_receiver {
            true => vec![Processor::SpanMetrics, Processor::ServiceGraphs],
            false => Vec::new(),
        });
        generator
    }

    /// The attributes that hold the sampling rates of the tenant's spans. Unlike [`Self::of`], it is cheap enough for each request.
    pub fn multiplier_keys(&self, tenant: &str) -> Vec<String> {
        let patch = self.tenants.get(tenant);
        let of_spans = patch.and_then(|patch| patch.span_metrics.as_ref()?.span_multiplier_key.as_ref());
        let of_edges = patch.and_then(|patch| patch.service_graphs.as_ref()?.span_multiplier_key.as_ref());
        let keys = [
            of_spans.unwrap_or(&self.defaults.span_metrics.span_multiplier_key),
            of_edges.unwrap_or(&self.defaults.service_graphs.span_multiplier_key),
        ];
        keys.into_iter().filter(|key| !key.is_empty()).cloned().collect()
    }

    /// Where this tenant's metrics are sent.
    pub fn remote_write_of(&self, tenant: &str) -> &[RemoteWriteSettings] {
        let own = self.tenants.get(tenant).and_then(|patch| patch.remote_write.as_deref());
        own.unwrap_or(&self.remote_write)
    }

    /// Whether this tenant's histograms have no `_bucket` series. Scraped ones have them, because the text format has no native
    /// histograms.
    pub fn has_only_native_histograms(&self, tenant: &str) -> bool {
        !self.remote_write_of(tenant).is_empty() && self.of(tenant).histograms == HistogramKind::Native
    }

    /// The label that names the tenant in written series; empty if there is none.
    pub fn tenant_label(&self, is_multitenant: bool) -> &str {
        let default = if is_multitenant { TENANT_LABEL } else { "" };
        self.tenant_label.as_deref().unwrap_or(default)
    }

    /// Whether any tenant's metrics are sent anywhere.
    pub fn sends(&self) -> bool {
        let mut own = self
            .tenants
            .values()
            .flat_map(|tenant| tenant.remote_write.iter().flatten());
        !self.remote_write.is_empty() || own.next().is_some()
    }

    /// Whether any tenant may have metrics.
    pub fn is_used(&self) -> bool {
        let makes = |processors: &Option<Vec<Processor>>| processors.as_ref().is_some_and(|some| !some.is_empty());
        self.sends()
            || makes(&self.defaults.processors)
            || self.tenants.values().any(|tenant| makes(&tenant.processors))
    }

    /// Fields that are accepted for compatibility with Tempo's files, and have no effect.
    pub fn without_effect(&self) -> Vec<String> {
        let mut found = self.defaults.without_effect("span_metrics.defaults");
        for (tenant, patch) in &self.tenants {
            // Only the tenant's own overrides: fields from the defaults are reported there.
            let own = GeneratorSettings::default().patched(patch);
            found.extend(own.without_effect(&format!("span_metrics.tenants.{tenant}")));
        }
        found
    }

    /// The default section is not serialized, because a node that is older than the operator refuses it.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn check(&self, problems: &mut Problems) {
        problems.at("span_metrics", |problems| {
            problems.between("interval", self.interval, Period::secs(1), Period::minutes(5));
            problems.names_at_most(
                "external_labels",
                self.external_labels.len(),
                EXTERNAL_LABELS_MAX,
                "labels",
            );
            for (name, value) in &self.external_labels {
                let field = format!("external_labels.{name}");
                check_label(problems, &field, name);
                if value.len() > LABEL_VALUE_BYTES_MAX {
                    problems.add(&field, format!("must have at most {LABEL_VALUE_BYTES_MAX} bytes"));
                }
            }
            if let Some(label) = self.tenant_label.as_ref().filter(|label| !label.is_empty()) {
                check_label(problems, "tenant_label", label);
            }
        });
        remote_write::check(&self.remote_write, "span_metrics.remote_write", problems);
        self.defaults.check("span_metrics.defaults", problems);
        for (tenant, patch) in &self.tenants {
            let path = format!("span_metrics.tenants.{tenant}");
            problems.at(path.clone(), |problems| check_tenant_id(problems, tenant));
            self.defaults.patched(patch).check(&path, problems);
            if let Some(receivers) = &patch.remote_write {
                remote_write::check(receivers, &format!("{path}.remote_write"), problems);
            }
        }
    }
}

impl GeneratorSettings {
    /// Whether this processor is enabled, directly or through its group.
    pub fn makes(&self, part: Processor) -> bool {
        let named = self.processors.as_deref().unwrap_or_default();
        named.contains(&part) || part.group().is_some_and(|group| named.contains(&group))
    }

    /// Whether any processor is enabled.
    pub fn makes_any(&self) -> bool {
        Processor::PARTS.into_iter().any(|part| self.makes(part))
    }

    fn patched(&self, patch: &TenantGeneratorSettings) -> Self {
        // Destructured without `..`: a new field does not compile until a tenant can override it.
        let TenantGeneratorSettings {
            processors,
            dry_run,
            label_sets_max,
            stale_after,
            late_max,
            histograms,
            span_names,
            exemplar_label,
            span_metrics,
            service_graphs,
            host_info,
            remote_write: _,
        } = patch;
        Self {
            processors: processors.clone().or_else(|| self.processors.clone()),
            dry_run: dry_run.unwrap_or(self.dry_run),
            label_sets_max: label_sets_max.unwrap_or(self.label_sets_max),
            stale_after: stale_after.unwrap_or(self.stale_after),
            late_max: late_max.unwrap_or(self.late_max),
            histograms: histograms.unwrap_or(self.histograms),
            span_names: span_names.unwrap_or(self.span_names),
            exemplar_label: exemplar_label.clone().unwrap_or_else(|| self.exemplar_label.clone()),
            span_metrics: span_metrics
                .as_ref()
                .map_or_else(|| self.span_metrics.clone(), |patch| self.span_metrics.patched(patch)),
            service_graphs: service_graphs.as_ref().map_or_else(
                || self.service_graphs.clone(),
                |patch| self.service_graphs.patched(patch),
            ),
            host_info: host_info
                .as_ref()
                .map_or_else(|| self.host_info.clone(), |patch| self.host_info.patched(patch)),
        }
    }

    fn without_effect(&self, path: &str) -> Vec<String> {
        let in_processors = self
            .processors
            .iter()
            .flatten()
            .any(|one| *one == Processor::LocalBlocks);
        [
            ("processors: local-blocks", in_processors),
            ("service_graphs.workers", self.service_graphs.workers.is_some()),
            ("service_graphs.max_items", self.service_graphs.max_items.is_some()),
        ]
        .into_iter()
        .filter(|(_, is_set)| *is_set)
        .map(|(field, _)| format!("{path}.{field}"))
        .collect()
    }

    fn check(&self, path: &str, problems: &mut Problems) {
        problems.at(path, |problems| {
            problems.not_zero("label_sets_max", self.label_sets_max);
            problems.at_most("label_sets_max", self.label_sets_max, 1_000_000);
            problems.between("stale_after", self.stale_after, Period::secs(10), Period::days(1));
            problems.between("late_max", self.late_max, Period::secs(1), Period::days(1));
            check_label(problems, "exemplar_label", &self.exemplar_label);
        });
        problems.at(format!("{path}.span_metrics"), |problems| {
            self.span_metrics.check(problems)
        });
        problems.at(format!("{path}.service_graphs"), |problems| {
            self.service_graphs.check(problems);
        });
        problems.at(format!("{path}.host_info"), |problems| self.host_info.check(problems));
    }
}

/// Whether Prometheus accepts this as the name of a label that users may set.
pub fn is_label_name(name: &str) -> bool {
    let starts_well = name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let is_free = !name.starts_with("__") && name != BUCKET_LABEL;
    starts_well && is_plain && is_free && name.len() <= 1_024
}

pub(crate) fn check_label(problems: &mut Problems, field: &str, name: &str) {
    if !is_label_name(name) {
        problems.add(
            field,
            format!(
                "{name:?} is not a valid label name: use letters, digits and _, without a digit or __ in front, and not \
                 {BUCKET_LABEL}, which histograms have for their buckets"
            ),
        );
    }
}

#[cfg(test)]
mod tests;
