//! Exports span metrics to receivers of Prometheus remote write.
//!
//! ```text
//! collect ─► round: series as requests ─► queue (one per receiver) ─► client ─► receiver
//!                                           ▲                          │
//!                                           └─────── response ◄────────┘
//! ```
//!
//! Owns [`RemoteWrite`], which collects all series once per interval and queues them for their tenants' receivers.
//! Samples are cumulative, so they are not persisted: an outage costs only resolution. The decisions are in [`queue`]
//! and [`round`], which do no I/O; [`client`] sends one request.
//!
//! Out of scope: counting.

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

mod client;
mod negotiated_version;
mod points;
mod queue;
mod response;
mod rewrite;
mod round;
mod suspects;
mod target;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use admin_protocol::{ReceiverView, SpanMetricsView, TenantMetricsView};
use futures::future::join_all;
use jiff::Timestamp;
use model::TenantId;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use settings::SpanMetricsSettings;
use settings::span_metrics::remote_write::RemoteWriteSettings;
use span_metrics::Series;
use tokio_util::sync::CancellationToken;

use access::tenant::TENANT_HEADER;
use context::NodeContext;
use queue::Counted;
use round::{TenantLabel, TenantLabels, TenantSeries};
use target::Target;

/// Timeout of one request to a receiver.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for sending the final values at shutdown.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);
/// The label that identifies the writing node, as in Tempo's metrics generator: each node has its own counters.
const INSTANCE_LABEL: &str = "__metrics_gen_instance";
const SUBJECT: &str = "remote write";

/// Collects all current series. CPU-bound, so it is called off the async threads.
pub type Collect = Arc<dyn Fn() -> Vec<(TenantId, Vec<Series>)> + Send + Sync>;

/// Identifies a receiver: the tenant that owns it, if any, and its name.
type TargetKey = (Option<TenantId>, String);

pub struct RemoteWrite {
    context: NodeContext,
    collect: Collect,
    instance: Arc<str>,
    targets: Mutex<BTreeMap<TargetKey, Running>>,
}

struct Running {
    target: Arc<Target>,
    stop: CancellationToken,
}

impl fmt::Debug for RemoteWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteWrite").finish_non_exhaustive()
    }
}

impl RemoteWrite {
    /// `instance` is the value of [`INSTANCE_LABEL`] in all series.
    pub fn new(context: NodeContext, collect: Collect, instance: Arc<str>) -> Arc<Self> {
        let new = Arc::new(Self {
            context,
            collect,
            instance,
            targets: Mutex::default(),
        });
        let exported = Arc::clone(&new);
        new.context
            .metrics
            .register(|registry| registry.register_collector(Box::new(TargetMetrics(exported))));
        new
    }

    /// Sends a round each interval until stopped. Call [`RemoteWrite::finish`] afterwards.
    #[boxed::future]
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        loop {
            let interval = self.context.span_metrics.load().interval.duration();
            if stop.run_until_cancelled(tokio::time::sleep(interval)).await.is_none() {
                break;
            }
            if stop.run_until_cancelled(self.round()).await.is_none() {
                break;
            }
        }
        for running in self.targets.lock().values() {
            running.stop.cancel();
        }
    }

    /// Sends the final values, after counting has ended.
    #[boxed::future]
    pub async fn finish(&self) {
        self.round().await;
        let targets = self.targets();
        join_all(targets.iter().map(|(_, target)| target.finish(FINISH_TIMEOUT))).await;
    }

    fn targets(&self) -> Vec<(TargetKey, Arc<Target>)> {
        let targets = self.targets.lock();
        targets
            .iter()
            .map(|(key, running)| (key.clone(), Arc::clone(&running.target)))
            .collect()
    }

    /// The status for the admin API.
    pub fn status(&self) -> SpanMetricsView {
        let receivers = self.targets().into_iter().map(|((tenant, name), target)| {
            let queue = target.queue.lock();
            ReceiverView {
                name,
                tenant: tenant.map(|tenant| tenant.to_string()),
                last_written_ms: queue.counted().written_ms,
                problem: queue.notice(target.now()),
            }
        });
        let label_sets = self.context.span_counters.label_sets();
        let tenants = label_sets.into_iter().map(|(tenant, counts)| {
            let status = TenantMetricsView {
                label_sets: counts.distinct,
                overflowed: counts.overflowed,
                last_written: self.last_written(&tenant),
            };
            (tenant.to_string(), status)
        });
        let tenants: BTreeMap<_, _> = tenants.collect();
        SpanMetricsView {
            label_sets: tenants.values().map(|tenant| tenant.label_sets).sum(),
            overflowed: tenants.values().map(|tenant| tenant.overflowed).sum(),
            receivers: receivers.collect(),
            tenants,
        }
    }

    /// When a receiver last accepted series of this tenant.
    fn last_written(&self, tenant: &TenantId) -> Option<Timestamp> {
        let settings = self.context.span_metrics.load_full();
        let targets = self.targets().into_iter();
        let receivers = targets.filter(|((scope, _), _)| is_sent(tenant, scope.as_ref(), &settings));
        let newest_ms = receivers
            .filter_map(|(_, target)| target.queue.lock().written_ms(tenant))
            .max()?;
        Timestamp::from_second(i64::try_from(newest_ms / 1_000).ok()?).ok()
    }

    async fn round(&self) {
        let settings = self.context.span_metrics.load_full();
        self.configure(&settings).await;
        let targets = self.targets();
        if targets.is_empty() {
            return;
        }
        let collect = Arc::clone(&self.collect);
        // The pool drops work only while the process shuts down.
        let Ok(series) = self.context.cpu.run(move || collect()).await else {
            return;
        };
        let series = Arc::new(series);
        let at_ms = self.context.clock.unix_nanos() / 1_000_000;
        for (key, target) in targets {
            let (settings, series) = (Arc::clone(&settings), Arc::clone(&series));
            let labelling = Labelling {
                instance: Arc::clone(&self.instance),
                is_multitenant: self.context.tenancy.is_multitenant(),
            };
            let (of, to) = (key.clone(), Arc::clone(&target));
            let work = move || {
                let tenants = labelling.tenants_of(&of, &settings, &series);
                to.add(at_ms, settings.interval.duration(), &tenants);
            };
            let _ = self.context.cpu.run(work).await;
            self.report(&key, &target);
        }
    }

    /// Starts, reconfigures and stops receivers to match the settings.
    async fn configure(&self, settings: &SpanMetricsSettings) {
        let of_all = settings.remote_write.iter().map(|one| (None, one));
        let of_tenants = settings.tenants.iter().flat_map(|(name, tenant)| {
            let tenant_id = TenantId::new(name).ok();
            let own = tenant.remote_write.iter().flatten();
            own.filter_map(move |one| Some((Some(tenant_id.clone()?), one)))
        });
        let wanted: BTreeMap<TargetKey, &RemoteWriteSettings> = of_all
            .chain(of_tenants)
            .map(|(tenant, one)| ((tenant, one.label().to_owned()), one))
            .collect();
        self.targets.lock().retain(|key, running| {
            let is_wanted = wanted.contains_key(key);
            if !is_wanted {
                running.stop.cancel();
                self.context.notices.set_of(SUBJECT, part(key), None);
            }
            is_wanted
        });
        for (key, one) in wanted {
            let (one, clock) = (one.clone(), Arc::clone(&self.context.clock));
            let known = self.targets.lock().get(&key).map(|running| Arc::clone(&running.target));
            if let Some(target) = known {
                process::blocking::call(move || target.configure(&one, RESPONSE_TIMEOUT)).await;
                continue;
            }
            let target = Arc::new(process::blocking::call(move || Target::new(one, clock, RESPONSE_TIMEOUT)).await);
            let stop = CancellationToken::new();
            // Ends with its token; an in-flight request is sent again by `finish`.
            tokio::spawn(Arc::clone(&target).run(stop.clone()));
            self.targets.lock().insert(key, Running { target, stop });
        }
    }

    /// Reports a receiver's problem at `/status` and in the log.
    fn report(&self, key: &TargetKey, target: &Target) {
        let notice = target.queue.lock().notice(target.now());
        let notice = notice.map(|notice| format!("{}: {notice}", display_name(key)));
        let part = part(key);
        if let Some(notice) = &notice
            && self.context.notices.of(SUBJECT, part).as_ref() != Some(notice)
        {
            tracing::warn!("remote write to {notice}");
        }
        self.context.notices.set_of(SUBJECT, part, notice);
    }
}

fn display_name((tenant, name): &TargetKey) -> String {
    match tenant {
        Some(tenant) => format!("{name} of tenant {tenant}"),
        None => name.clone(),
    }
}

fn part(key: &TargetKey) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

/// Whether a tenant's series are sent to the receivers of `scope`: one tenant's own receivers, or with `None` the
/// shared ones, which serve all tenants that have none of their own.
fn is_sent(tenant: &TenantId, scope: Option<&TenantId>, settings: &SpanMetricsSettings) -> bool {
    let own = settings.tenants.get(tenant.as_str());
    let has_receivers = own.is_some_and(|own| own.remote_write.is_some());
    let is_in_scope = match scope {
        Some(scope) => has_receivers && scope == tenant,
        None => !has_receivers,
    };
    let dry_run = own.and_then(|own| own.dry_run).unwrap_or(settings.defaults.dry_run);
    is_in_scope && !dry_run
}

/// The labels that are added to exported series.
struct Labelling {
    instance: Arc<str>,
    is_multitenant: bool,
}

impl Labelling {
    /// The series to send to one receiver, by tenant.
    fn tenants_of<'a>(
        &self,
        (scope, name): &TargetKey,
        settings: &SpanMetricsSettings,
        series: &'a [(TenantId, Vec<Series>)],
    ) -> Vec<TenantSeries<'a>> {
        let mut found = Vec::new();
        for (tenant, series) in series {
            if !is_sent(tenant, scope.as_ref(), settings) {
                continue;
            }
            let generator = settings.of(tenant.as_str());
            let receivers = settings.remote_write_of(tenant.as_str());
            let Some(receiver) = receivers.iter().find(|one| one.label() == name) else {
                continue;
            };
            let mut names = receiver.headers.keys().chain(receiver.header_files.keys());
            let names_tenant = names.any(|name| name.eq_ignore_ascii_case(TENANT_HEADER));
            let label = settings.tenant_label(self.is_multitenant);
            found.push(TenantSeries {
                tenant,
                labels: TenantLabels {
                    by_header: self.is_multitenant && !names_tenant,
                    labels: self.labels(tenant, settings),
                    tenant_label: (!label.is_empty()).then(|| TenantLabel::new(label)),
                    exemplar_label: generator.exemplar_label.as_str().into(),
                },
                series,
            });
        }
        found
    }

    fn labels(&self, tenant: &TenantId, settings: &SpanMetricsSettings) -> Vec<(Arc<str>, Arc<str>)> {
        let mut labels: BTreeMap<&str, &str> = settings
            .external_labels
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        let tenant_label = settings.tenant_label(self.is_multitenant);
        if !tenant_label.is_empty() {
            labels.insert(tenant_label, tenant.as_str());
        }
        labels.insert(INSTANCE_LABEL, &self.instance);
        labels.retain(|_, value| !value.is_empty());
        labels
            .into_iter()
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }
}

/// The receivers' state, for `/metrics`.
#[derive(Debug)]
struct TargetMetrics(Arc<RemoteWrite>);

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TargetOutcome {
    /// The receiver's name in the settings.
    target: String,
    /// The tenant that owns the receiver; empty if it serves all tenants.
    tenant: String,
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TargetLabels {
    target: String,
    tenant: String,
}

impl Collector for TargetMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let targets: Vec<_> = self
            .0
            .targets()
            .into_iter()
            .map(|((tenant, name), target)| {
                let labels = TargetLabels {
                    target: name,
                    tenant: tenant.map(|tenant| tenant.to_string()).unwrap_or_default(),
                };
                let queue = target.queue.lock();
                (labels, queue.counted(), queue.lag(target.now()))
            })
            .collect();
        type Value = fn(&Counted) -> [(&'static str, usize); 2];
        let counters: [(&str, &str, Value); 2] = [
            (
                "span_metrics_writes",
                "Requests to receivers of remote write",
                |counted| [("written", counted.succeeded), ("failed", counted.failed)],
            ),
            (
                "span_metrics_samples",
                "Samples that receivers of remote write accepted, and those that were dropped",
                |counted| [("written", counted.written), ("dropped", counted.dropped)],
            ),
        ];
        for (name, help, values) in counters {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (TargetLabels { target, tenant }, counted, _) in &targets {
                for (outcome, value) in values(counted) {
                    let labels = TargetOutcome {
                        target: target.clone(),
                        tenant: tenant.clone(),
                        outcome,
                    };
                    ConstCounter::new(value as u64).encode(family.encode_family(&labels)?)?;
                }
            }
        }
        let help = "Age of the oldest samples that a receiver of remote write has not accepted yet";
        let mut family =
            encoder.encode_descriptor("span_metrics_lag", help, Some(&Unit::Seconds), MetricType::Gauge)?;
        for (labels, _, lag) in &targets {
            ConstGauge::new(lag.as_secs_f64()).encode(family.encode_family(labels)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
