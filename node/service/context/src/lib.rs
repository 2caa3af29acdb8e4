//! [`NodeContext`]: the settings and services that all components of a node share, and their hot [`reload`].

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

pub mod classification;
pub mod cluster_clock;
pub mod policies;
pub mod redactors;
pub mod reload;
pub mod sampler;
pub mod span_counters;
mod tenants;
pub mod warnings;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use admin_protocol::RemoteClusterView;
use arc_swap::ArcSwap;
use classifier::TenantRules;
use lifecycle::Erasures;
use model::Clock;
use settings::incidents::IncidentSettings;
use settings::links::LinkSettings;
use settings::memory::Budgets;
use settings::{
    FlushSettings, LimitSettings, NodeSettings, Period, RemoteClusterSettings, ScannerSettings, SpanMetricsSettings,
};

use crate::cluster_clock::ClusterClock;
use crate::policies::LimitSources;
use crate::redactors::Redactors;
use crate::sampler::Sampler;
use crate::span_counters::{OwnMetrics, SpanCounters};
use access::Access;
use access::tenant::Tenancy;
use process::cpu::CpuPool;
use process::scheduling_delay::SchedulingDelay;
use process::{cores, memory};
use telemetry::metrics::Metrics;
use telemetry::notice::Notices;

/// State shared by all components of a node.
#[derive(Clone)]
pub struct NodeContext {
    /// The settings at the start. [`NodeContext::settings_in_effect`] has the reloaded sections too.
    pub settings: Arc<NodeSettings>,
    /// How the process's memory limit is divided.
    pub budgets: Budgets,
    /// The hot-reloaded sections of the settings.
    pub limits: Arc<ArcSwap<LimitSettings>>,
    pub span_metrics: Arc<ArcSwap<SpanMetricsSettings>>,
    pub links: Arc<ArcSwap<LinkSettings>>,
    pub scanners: Arc<ArcSwap<ScannerSettings>>,
    /// The setting `flush.stop_timeout`.
    pub stop_timeout: Arc<ArcSwap<Period>>,
    pub remote_clusters: Arc<ArcSwap<RemoteClusterSettings>>,
    /// Only its `tenants` are reloaded.
    pub incidents: Arc<ArcSwap<IncidentSettings>>,
    /// The result of the last probe of each remote cluster.
    pub remote_cluster_views: Arc<ArcSwap<Vec<RemoteClusterView>>>,
    /// The written and the stored part of `limits`.
    pub limit_sources: Arc<LimitSources>,
    /// The file from which the settings are reloaded, if there is one.
    pub settings_file: Arc<OnceLock<PathBuf>>,
    /// The operator refuses new rules that cannot apply, so those in the settings were running before and are only warnings.
    pub are_rules_checked: bool,
    /// Applies the flags and environment variables, which take precedence over that file.
    pub apply_flags: Arc<dyn Fn(&mut NodeSettings) + Send + Sync>,
    /// The traces that `erase` hides, and the progress of their deletion.
    pub erasures: Arc<Erasures>,
    /// The rules of `redact`, which follow `limits`.
    pub redaction: Arc<Redactors>,
    /// The cluster's sampling rates and strategies.
    pub sampler: Arc<Sampler>,
    /// The span metrics counters, which follow the `span_metrics` settings.
    pub span_counters: Arc<SpanCounters>,
    pub tenancy: Arc<Tenancy>,
    pub access: Arc<Access>,
    /// This machine's clock.
    pub clock: Arc<dyn Clock>,
    pub cluster_clock: Arc<ClusterClock>,
    pub metrics: Arc<Metrics>,
    pub notices: Arc<Notices>,
    pub cpu: CpuPool,
    pub scheduling_delay: Arc<SchedulingDelay>,
    /// See [`process::cpu::background_runtime`]; `None` in tests.
    pub background_runtime: Option<tokio::runtime::Handle>,
    /// See [`process::cpu::job_runtime`]; `None` in tests.
    pub job_runtime: Option<tokio::runtime::Handle>,
    classification: TenantRules,
}

impl std::fmt::Debug for NodeContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeContext")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl NodeContext {
    /// Builds the context from validated settings.
    pub fn new(settings: NodeSettings, clock: Arc<dyn Clock>) -> Self {
        let budgets = Budgets::of(&settings, memory::available());
        let span_metrics = Arc::new(ArcSwap::from_pointee(settings.span_metrics.clone()));
        let limits = Arc::new(ArcSwap::from_pointee(settings.limits.clone()));
        let erasures = Arc::new(Erasures::new(limits.load_full()));
        let (metrics, notices) = (Metrics::new(), Arc::<Notices>::default());
        let redaction = Arc::new(Redactors::new(&settings.limits, Arc::clone(&notices)));
        let span_counters = Arc::new(SpanCounters::new(
            Arc::clone(&span_metrics),
            Arc::clone(&limits),
            Arc::clone(&erasures),
            Arc::clone(&redaction),
            Arc::clone(&clock),
            budgets.span_metrics.as_usize(),
        ));
        metrics.register(|registry| {
            registry.register_collector(Box::new(OwnMetrics(Arc::clone(&span_counters))));
        });
        warnings::report(&settings, &notices);
        let access = Access::new(
            &settings,
            Arc::clone(&clock),
            Arc::clone(&metrics),
            Arc::clone(&notices),
        );
        let cluster_clock = Arc::new(ClusterClock::new(Arc::clone(&clock)));
        Self {
            classification: classification::tenant_rules(Arc::clone(&limits)),
            sampler: Arc::new(Sampler::new(Arc::clone(&limits), Arc::clone(&cluster_clock))),
            limits,
            span_metrics,
            links: Arc::new(ArcSwap::from_pointee(settings.links.clone())),
            scanners: Arc::new(ArcSwap::from_pointee(settings.scanners.clone())),
            stop_timeout: Arc::new(ArcSwap::from_pointee(settings.flush.stop_timeout)),
            remote_clusters: Arc::new(ArcSwap::from_pointee(settings.remote_clusters.clone())),
            remote_cluster_views: Arc::default(),
            incidents: Arc::new(ArcSwap::from_pointee(settings.incidents.clone())),
            limit_sources: Arc::new(LimitSources::new(settings.limits.clone())),
            settings_file: Arc::default(),
            are_rules_checked: false,
            apply_flags: Arc::new(|_| {}),
            erasures,
            redaction,
            span_counters,
            tenancy: Arc::new(Tenancy::new(&settings)),
            access: Arc::new(access),
            cluster_clock,
            clock,
            metrics,
            notices,
            cpu: CpuPool::new(cores()),
            scheduling_delay: Arc::default(),
            background_runtime: None,
            job_runtime: None,
            budgets,
            settings: Arc::new(settings),
        }
    }

    /// The settings by which the node works now.
    pub fn settings_in_effect(&self) -> NodeSettings {
        NodeSettings {
            limits: LimitSettings::clone(&self.limits.load()),
            access: self.access.settings(),
            span_metrics: SpanMetricsSettings::clone(&self.span_metrics.load()),
            links: LinkSettings::clone(&self.links.load()),
            scanners: ScannerSettings::clone(&self.scanners.load()),
            remote_clusters: RemoteClusterSettings::clone(&self.remote_clusters.load()),
            incidents: IncidentSettings::clone(&self.incidents.load()),
            flush: FlushSettings {
                stop_timeout: **self.stop_timeout.load(),
                ..self.settings.flush.clone()
            },
            ..NodeSettings::clone(&self.settings)
        }
    }

    /// The tenants' rules of classification, which follow reloads of the limits.
    pub fn classification_rules(&self) -> TenantRules {
        self.classification.clone()
    }
}
