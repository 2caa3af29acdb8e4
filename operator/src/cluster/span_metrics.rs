//! The nodes' span metrics settings: which tenants get metrics, and where they are sent.
//!
//! Owns [`SpanMetricsPlan`]. Pure. **Always holds:** a receiver that a TracingTenant names is used only if its host
//! matches `spec.spanMetrics.tenantTargets` of the TracingCluster, so that tenant authors cannot make nodes call
//! arbitrary addresses; secrets are files of one Secret that the nodes mount, and never part of the settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use conventions::wildcard;
use crds::TracingClusterSpec;
use crds::cluster::observability::When;
use crds::cluster::span_metrics::{
    HistogramForm, MetricsProcessor, RemoteWrite, RemoteWriteMessage, TenantSpanMetrics,
};
use k8s_openapi::ByteString;
use settings::span_metrics::processors::{Processor, SpanMetricsPatch};
use settings::span_metrics::remote_write::{
    BasicSettings, ClientTlsSettings, RemoteWriteSettings, Sigv4Settings, WriteMessage,
};
use settings::span_metrics::{HistogramKind, TenantGeneratorSettings};
use settings::{NodeSettings, Period, SpanMetricsSettings};

use super::adoption::StoredTenants;
use super::tenants::{Candidate, Tenants, resolve, tenant_id};
use super::{Lookups, Problem};

/// Mount path of the Secret with the remote-write credentials.
pub(crate) const SECRETS: &str = "/etc/vivace/span-metrics";
/// File name prefix of the cluster's own receivers. Tenants' files use the tenant id, which never begins like this.
const CLUSTER: &str = "_";

/// The nodes' span metrics settings, and the rejected parts.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SpanMetricsPlan {
    pub settings: SpanMetricsSettings,
    /// Whether nodes need the Secret with the remote-write credentials.
    pub has_secrets: bool,
    /// Why a tenant's remote-write receivers were rejected, by tenant id.
    pub refused: BTreeMap<String, String>,
}

/// The source of one file in the Secret with the remote-write credentials.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Secret {
        namespace: String,
        name: String,
        key: String,
    },
    ConfigMap {
        namespace: String,
        name: String,
        key: String,
    },
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, (namespace, name, key)) = match self {
            Self::Secret { namespace, name, key } => ("Secret", (namespace, name, key)),
            Self::ConfigMap { namespace, name, key } => ("ConfigMap", (namespace, name, key)),
        };
        write!(f, "{key} in {kind} {namespace}/{name}")
    }
}

/// File contents by name. `Debug` prints the names only.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretFiles(pub BTreeMap<String, ByteString>);

impl fmt::Debug for SecretFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// The credential files that a receiver needs, by their key in the operator's Secret.
fn files(scope: &str, namespace: &str, receiver: &RemoteWrite) -> Vec<(String, Source)> {
    let file = |what: &str| format!("{scope}.{}.{what}", receiver.name);
    let secret = |what: &str, name: &str, key: &str| {
        let (namespace, name, key) = (namespace.to_owned(), name.to_owned(), key.to_owned());
        (file(what), Source::Secret { namespace, name, key })
    };
    let mut found = Vec::new();
    if let Some(basic) = &receiver.basic_auth {
        let password = &basic.password_secret_ref;
        found.push(secret("password", &password.name, &password.key));
    }
    if let Some(token) = &receiver.bearer_token_secret_ref {
        found.push(secret("token", &token.name, &token.key));
    }
    for (index, header) in receiver.header_secret_refs.values().enumerate() {
        found.push(secret(&format!("header-{index}"), &header.name, &header.key));
    }
    let Some(tls) = &receiver.tls else { return found };
    if let Some(map) = &tls.ca_config_map_ref {
        let (namespace, name, key) = (namespace.to_owned(), map.name.clone(), map.key.clone());
        found.push((file("ca.crt"), Source::ConfigMap { namespace, name, key }));
    }
    if let Some(pair) = &tls.secret_ref {
        found.extend(["tls.crt", "tls.key"].map(|key| secret(key, &pair.name, key)));
    }
    found
}

/// The sources of all credential files for the receivers of this cluster and its tenants.
pub fn sources(
    cluster: &str,
    namespace: &str,
    spec: &TracingClusterSpec,
    candidates: &[Candidate],
) -> BTreeMap<String, Source> {
    let own = spec.span_metrics.remote_write.iter();
    let mut found: BTreeMap<_, _> = own.flat_map(|receiver| files(CLUSTER, namespace, receiver)).collect();
    // Among resources with one tenant id, only the accepted one supplies credentials. Nodes are polled later, so a new
    // resource waits one run: its Secret must not replace that of the accepted resource.
    let lookups = Lookups {
        candidates: candidates.to_vec(),
        stored_tenants: StoredTenants::Unknown,
        ..Lookups::default()
    };
    let tenants = resolve(cluster, namespace, spec, &lookups, &mut Vec::new());
    let accepted = tenants.verdicts.iter().filter(|verdict| verdict.outcome.is_ok());
    let accepted: BTreeSet<_> = accepted
        .map(|verdict| (verdict.namespace.as_str(), verdict.name.as_str()))
        .collect();
    for Candidate { tenant, .. } in candidates {
        let of = tenant.metadata.namespace.as_deref().unwrap_or_default();
        if !accepted.contains(&(of, tenant.metadata.name.as_deref().unwrap_or_default())) {
            continue;
        }
        let receivers = tenant.spec.span_metrics.remote_write.iter();
        let allowed = receivers.filter(|receiver| is_allowed(&receiver.url, &spec.span_metrics.tenant_targets));
        found.extend(allowed.flat_map(|receiver| files(&tenant_id(tenant), of, receiver)));
    }
    found
}

/// The remote-write receivers of the cluster and of all its tenants.
pub(crate) fn all_receivers(settings: &SpanMetricsSettings) -> impl Iterator<Item = &RemoteWriteSettings> {
    let of_tenants = settings.tenants.values().flat_map(|tenant| &tenant.remote_write);
    settings.remote_write.iter().chain(of_tenants.flatten())
}

/// Whether a tenant may name this URL.
pub(crate) fn is_allowed(url: &str, patterns: &[String]) -> bool {
    host(url).is_some_and(|host| {
        patterns
            .iter()
            .any(|pattern| wildcard::matches(&pattern.to_ascii_lowercase(), host.as_bytes()))
    })
}

/// The host of a URL that the node accepts: one without credentials or characters on which URL parsers disagree.
fn host(url: &str) -> Option<String> {
    let receiver = RemoteWriteSettings {
        url: url.to_owned(),
        ..RemoteWriteSettings::default()
    };
    let (host, _) = receiver.host_and_port()?;
    Some(host.to_ascii_lowercase())
}

fn receiver(scope: &str, wanted: &RemoteWrite) -> RemoteWriteSettings {
    let path = |what: &str| PathBuf::from(format!("{SECRETS}/{scope}.{}.{what}", wanted.name));
    let tls = wanted.tls.as_ref().map(|tls| ClientTlsSettings {
        ca_file: tls.ca_config_map_ref.as_ref().map(|_| path("ca.crt")),
        certificate_file: tls.secret_ref.as_ref().map(|_| path("tls.crt")),
        key_file: tls.secret_ref.as_ref().map(|_| path("tls.key")),
    });
    let headers = wanted.header_secret_refs.keys().enumerate();
    RemoteWriteSettings {
        name: wanted.name.clone(),
        url: wanted.url.clone(),
        message: match wanted.message {
            RemoteWriteMessage::V1 => WriteMessage::V1,
            RemoteWriteMessage::V2 => WriteMessage::V2,
        },
        basic: wanted.basic_auth.as_ref().map(|basic| BasicSettings {
            username: basic.username.clone(),
            password_file: path("password"),
        }),
        bearer_file: wanted.bearer_token_secret_ref.as_ref().map(|_| path("token")),
        headers: BTreeMap::new(),
        header_files: headers
            .map(|(index, name)| (name.clone(), path(&format!("header-{index}"))))
            .collect(),
        sigv4: wanted.sigv4.as_ref().map(|sigv4| Sigv4Settings {
            region: sigv4.region.clone(),
            ..Sigv4Settings::default()
        }),
        tls,
    }
}

fn processors(wanted: &[MetricsProcessor]) -> Option<Vec<Processor>> {
    let processors = wanted.iter().map(|processor| match processor {
        MetricsProcessor::SpanMetrics => Processor::SpanMetrics,
        MetricsProcessor::ServiceGraphs => Processor::ServiceGraphs,
        MetricsProcessor::HostInfo => Processor::HostInfo,
    });
    (!wanted.is_empty()).then(|| processors.collect())
}

fn default_processors() -> Vec<Processor> {
    vec![Processor::SpanMetrics, Processor::ServiceGraphs]
}

fn count(number: i32) -> u32 {
    u32::try_from(number).unwrap_or(1)
}

/// Derives the cluster's span metrics settings.
pub(crate) fn plan(
    spec: &TracingClusterSpec,
    tenants: &Tenants,
    candidates: &[Candidate],
    problems: &mut Vec<Problem>,
) -> SpanMetricsPlan {
    let wanted = &spec.span_metrics;
    if wanted.enabled == When::Never {
        return SpanMetricsPlan::default();
    }
    let has_files = |receiver| !files(CLUSTER, "", receiver).is_empty();
    let mut plan = SpanMetricsPlan {
        has_secrets: !wanted.tenant_targets.is_empty() || wanted.remote_write.iter().any(has_files),
        ..SpanMetricsPlan::default()
    };
    let is_generated = wanted.enabled == When::Always || !wanted.remote_write.is_empty();
    let processors = processors(&wanted.processors);
    for verdict in tenants.verdicts.iter().filter(|verdict| verdict.outcome.is_ok()) {
        let Some(candidate) = candidates.iter().find(|candidate| verdict.is_about(&candidate.tenant)) else {
            continue;
        };
        let written = &candidate.tenant.spec.span_metrics;
        let patch = match tenant(&verdict.tenant_id, written, &wanted.tenant_targets, processors.as_ref()) {
            Ok(patch) => patch,
            Err(why) => {
                plan.refused.insert(verdict.tenant_id.clone(), why);
                // A tenant that names its own receiver must not fall back to the cluster's.
                TenantGeneratorSettings {
                    remote_write: Some(Vec::new()),
                    ..TenantGeneratorSettings::default()
                }
            }
        };
        if patch != TenantGeneratorSettings::default() {
            plan.settings.tenants.insert(verdict.tenant_id.clone(), patch);
        }
    }
    if !is_generated && plan.settings.tenants.is_empty() {
        return plan;
    }
    let settings = &mut plan.settings;
    settings.interval = Period(super::period("spec.spanMetrics.interval", &wanted.interval, problems));
    settings.remote_write = wanted.remote_write.iter().map(|one| receiver(CLUSTER, one)).collect();
    settings.tenant_label.clone_from(&wanted.tenant_label);
    settings.defaults.processors = match wanted.enabled {
        When::Always => Some(processors.unwrap_or_else(default_processors)),
        // Without a receiver, no metrics are generated.
        _ if wanted.remote_write.is_empty() => None,
        _ => processors,
    };
    settings.defaults.label_sets_max = count(wanted.max_label_sets);
    settings.defaults.histograms = match wanted.histograms {
        HistogramForm::Classic => HistogramKind::Classic,
        HistogramForm::Native => HistogramKind::Native,
        HistogramForm::Both => HistogramKind::Both,
    };
    settings.defaults.span_metrics.dimensions.clone_from(&wanted.dimensions);
    plan
}

/// A tenant's overrides, or why its receivers are not used.
fn tenant(
    id: &str,
    written: &TenantSpanMetrics,
    targets: &[String],
    of_cluster: Option<&Vec<Processor>>,
) -> Result<TenantGeneratorSettings, String> {
    if let Some(refused) = written.remote_write.iter().find(|one| !is_allowed(&one.url, targets)) {
        let host = host(&refused.url).unwrap_or_else(|| refused.url.clone());
        return Err(format!(
            "metrics are not sent to {host}: spec.spanMetrics.tenantTargets of the TracingCluster does not name it"
        ));
    }
    let own = processors(&written.processors);
    let has_receivers = !written.remote_write.is_empty();
    let patch = TenantGeneratorSettings {
        processors: match written.enabled {
            When::Never => Some(Vec::new()),
            When::Always => Some(own.or_else(|| of_cluster.cloned()).unwrap_or_else(default_processors)),
            When::Auto if has_receivers => own.or_else(|| of_cluster.cloned()),
            When::Auto => own,
        },
        label_sets_max: written.max_label_sets.map(count),
        span_metrics: (!written.dimensions.is_empty()).then(|| SpanMetricsPatch {
            dimensions: Some(written.dimensions.clone()),
            ..SpanMetricsPatch::default()
        }),
        remote_write: has_receivers.then(|| written.remote_write.iter().map(|one| receiver(id, one)).collect()),
        ..TenantGeneratorSettings::default()
    };
    // Validate the tenant alone, so that its invalid settings cannot block the others'.
    let alone = NodeSettings {
        span_metrics: SpanMetricsSettings {
            tenants: [(id.to_owned(), patch.clone())].into(),
            ..SpanMetricsSettings::default()
        },
        ..NodeSettings::default()
    };
    match alone.validate() {
        Ok(()) => Ok(patch),
        Err(error) => {
            let problem = error.problems().first().map(ToString::to_string).unwrap_or_default();
            let problem = problem
                .strip_prefix(&format!("span_metrics.tenants.{id}."))
                .unwrap_or(&problem);
            Err(format!("spec.spanMetrics: {problem}"))
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests of the allowlist for the hosts of tenants' remote-write receivers.

    use super::is_allowed;

    #[test]
    fn tenant_receivers_are_limited_to_allowed_hosts() {
        let patterns = ["*.metrics.example", "prometheus.acme.svc", "10.1.*"].map(str::to_owned);
        for (url, expected) in [
            ("https://acme.metrics.example/api/v1/write", true),
            ("https://ACME.metrics.example:9090/w?a=b", true),
            ("http://prometheus.acme.svc:9090/api/v1/write", true),
            ("http://10.1.2.3/w", true),
            ("https://metrics.example/w", false),
            ("https://acme.metrics.example.evil.example/w", false),
            ("https://evil.example/acme.metrics.example", false),
            ("https://evil.example?acme.metrics.example", false),
            ("https://evil.example#acme.metrics.example", false),
            ("https://evil.example\\.metrics.example/w", false),
            ("https://acme.metrics.example@evil.example/w", false),
            ("http://169.254.169.254/latest", false),
            ("ftp://prometheus.acme.svc/w", false),
        ] {
            assert_eq!(is_allowed(url, &patterns), expected, "{url}");
        }
        assert!(!is_allowed("http://prometheus.acme.svc/w", &[]));
    }
}
