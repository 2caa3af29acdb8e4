//! The node's usage reports: the catalog's figures ([`shard::usage`]) with the spans that all nodes have received.
//!
//! The catalog is walked once for each revision and tick of the ring's time, however many callers ask. Only the ring's
//! leader exports gauges, so that a sum over the nodes counts each tenant once.

use std::sync::Arc;
use std::time::Duration;

use ::usage::{BudgetState, Report, TenantUsage, Totals};
use catalog::CatalogView;
use lifecycle::Erasures;
use model::TenantId;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use settings::LimitSettings;
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::cataloging::inventory::Inventory;
use shard::read::blocks::Blocks;
use shard::usage::breakdown::Sampler;

use crate::membership::reports::Reports;
use crate::membership::ring::RingClient;
use backend::querier::{Consistency, UsageQuery};
use context::NodeContext;
use context::redactors::is_exact_key;
use peer::PeerTransport;

/// The age up to which figures serve callers that ask for each tenant in turn.
const RECENT_NANOS: u64 = 30 * 1_000_000_000;

/// The figures of one revision of the catalog.
pub(crate) struct Accounts {
    view: Arc<CatalogView>,
    limits: Arc<LimitSettings>,
    now_unix_nanos: u64,
    inventory: Inventory,
    pub(crate) report: Report,
}

pub(crate) struct Usage {
    context: NodeContext,
    ring: Arc<RingClient>,
    pub(crate) reports: Arc<Reports>,
    sampler: Sampler,
    latest: Mutex<Option<Arc<Accounts>>>,
}

impl Usage {
    pub(crate) fn new(
        context: &NodeContext,
        ring: &Arc<RingClient>,
        peers: Option<PeerTransport>,
        blocks: &Arc<Blocks>,
    ) -> Arc<Self> {
        let usage = Arc::new(Self {
            context: context.clone(),
            ring: Arc::clone(ring),
            reports: Arc::new(Reports::new(context, ring, peers)),
            sampler: Sampler::new(Arc::clone(blocks)),
            latest: Mutex::default(),
        });
        // The registry is part of the context, so a strong reference would keep both for ever.
        let gauges = Box::new(UsageGauges(Arc::downgrade(&usage)));
        context.metrics.register(|registry| registry.register_collector(gauges));
        usage
    }

    /// The figures of this node's view of the ring, which may be [`RECENT_NANOS`] old unless `is_newest`.
    pub(crate) fn accounts(&self, is_newest: bool) -> Arc<Accounts> {
        let mut latest = self.latest.lock();
        let (view, limits) = (self.ring.view(), self.context.limits.load_full());
        let now_unix_nanos = self.ring.now().unix_nanos;
        let is_current = |known: &&Arc<Accounts>| {
            let is_same = known.view.revision() == view.revision() && known.now_unix_nanos == now_unix_nanos;
            let is_recent = now_unix_nanos.abs_diff(known.now_unix_nanos) < RECENT_NANOS;
            Arc::ptr_eq(&known.limits, &limits) && (is_same || is_recent && !is_newest)
        };
        if let Some(known) = latest.as_ref().filter(is_current) {
            return Arc::clone(known);
        }
        let inventory = Inventory::new(&view);
        let report = shard::usage::report(&inventory, &limits, &self.context.settings.retention, now_unix_nanos);
        Arc::clone(latest.insert(Arc::new(Accounts {
            view,
            limits,
            now_unix_nanos,
            inventory,
            report,
        })))
    }

    /// How long the tenant's spans stay if a budget ends them before their retention.
    pub(crate) fn kept_by_budget(&self, tenant: &TenantId) -> Option<Duration> {
        if !self.context.limits.load().has_budget() {
            return None;
        }
        let accounts = self.accounts(false);
        let usage = accounts.report.tenants.get(tenant.as_str())?;
        (usage.kept_seconds < usage.retention_seconds).then(|| Duration::from_secs(usage.kept_seconds))
    }

    /// One sentence on the budgets that delete nothing; `None` if all are enforced.
    pub(crate) fn budget_notice(&self) -> Option<String> {
        if !self.context.limits.load().has_budget() {
            return None;
        }
        let report = &self.accounts(true).report;
        let of_cluster = report.cluster.as_ref().and_then(|cluster| cluster.totals.budget);
        let of_cluster = of_cluster.and_then(|budget| budget.problem("limits.retention_bytes_max"));
        let of_tenants = report.tenants.iter().filter_map(|(tenant, usage)| {
            let problem = usage.totals.budget?.problem("its retention_bytes_max")?;
            Some(format!("tenant {tenant}: {problem}"))
        });
        let mut problems = of_cluster.into_iter().chain(of_tenants);
        let first = problems.next()?;
        Some(match problems.count() {
            0 => first,
            others => format!("{first}. {others} other budgets wait too: see /status/usage"),
        })
    }

    /// The totals of every tenant and of the cluster.
    pub(crate) async fn of_all(self: &Arc<Self>) -> Report {
        let query = UsageQuery {
            tenants: None,
            consistency: Consistency::Recent,
            has_details: false,
        };
        self.report(&query, &Erasures::default()).await
    }

    /// Cancel: running decodes end by themselves.
    pub(crate) async fn report(self: &Arc<Self>, query: &UsageQuery, erasures: &Erasures) -> Report {
        let tenants = query.tenants.as_deref().unwrap_or_default();
        let this = Arc::clone(self);
        let walking = tokio::task::spawn_blocking(move || this.accounts(true));
        let of_nodes = self.reports.of_cluster(tenants).await;
        let received = of_nodes.received();
        let accounts = walking.await.expect("walking a catalog does not panic");
        let mut report = match &query.tenants {
            None => accounts.report.clone(),
            Some(_) => Report {
                now_unix_ms: accounts.report.now_unix_ms,
                // With multitenancy the cluster's figures would reveal those of other tenants.
                cluster: accounts
                    .report
                    .cluster
                    .clone()
                    .filter(|_| !self.context.tenancy.is_multitenant()),
                ..Report::default()
            },
        };
        report.missing.extend(of_nodes.gap());
        for tenant in tenants.iter().chain(received.keys()) {
            let known = accounts.report.tenants.get(tenant.as_str()).cloned();
            let mut usage = known.unwrap_or_else(|| shard::usage::without_blocks(&accounts.limits, tenant.as_str()));
            usage.totals.received = received.get(tenant).copied().unwrap_or_default();
            report.tenants.insert(tenant.to_string(), usage);
        }
        for (tenant, usage) in &mut report.tenants {
            usage.sampling = TenantId::new(tenant)
                .ok()
                .and_then(|tenant| self.context.sampler.sampling_of(&tenant));
        }
        if let Some(cluster) = &mut report.cluster {
            received.values().for_each(|more| cluster.totals.received.add(more));
        }
        for tenant in tenants.iter().filter(|_| query.has_details) {
            let stored = accounts.inventory.tenants.get(tenant);
            let Some((stored, usage)) = stored.zip(report.tenants.get_mut(tenant.as_str())) else {
                continue;
            };
            usage.history = Some(shard::usage::history(
                stored,
                usage.retention_seconds,
                accounts.now_unix_nanos,
            ));
            let hiding = erasures.hiding(tenant, &accounts.limits);
            if hiding.gap.is_some() {
                let reason = format!("{tenant} has no breakdown until the traces that are to be erased are all found");
                report.missing.push(reason);
                continue;
            }
            let (breakdown, unread) = self.sampler.breakdown(&accounts.view, stored, &hiding.traces).await;
            usage.breakdown = Some(breakdown);
            usage.add_savings();
            withdraw_inexact_rules(usage);
            if unread > 0 {
                let reason = format!("{unread} reads of blocks of {tenant} failed; their bytes count for \"others\"");
                report.missing.push(reason);
            }
        }
        report
    }
}

#[derive(Debug)]
struct UsageGauges(std::sync::Weak<Usage>);

/// A gauge of each tenant and of the cluster: its two names, its help, and its value.
type Gauge = ([&'static str; 2], &'static str, fn(&Totals) -> Option<u64>);

const GAUGES: [Gauge; 8] = [
    (
        ["tenant_stored_bytes", "cluster_stored_bytes"],
        "Bytes of blocks and their indexes",
        |totals| Some(totals.stored_bytes),
    ),
    (
        ["tenant_stored_spans", "cluster_stored_spans"],
        "Spans in blocks",
        |totals| Some(totals.stored_spans),
    ),
    (
        [
            "tenant_oldest_span_timestamp_seconds",
            "cluster_oldest_span_timestamp_seconds",
        ],
        "Start of the earliest stored span",
        |totals| Some(totals.oldest_unix_ms? / 1_000),
    ),
    (
        ["tenant_daily_growth_bytes", "cluster_daily_growth_bytes"],
        "Stored bytes that a day's spans add",
        |totals| Some(totals.growth_bytes_per_day),
    ),
    (
        ["tenant_plateau_bytes", "cluster_plateau_bytes"],
        "Stored bytes at which deletion balances the growth",
        |totals| Some(totals.plateau_bytes),
    ),
    (
        ["tenant_budget_bytes", "cluster_budget_bytes"],
        "The size budget",
        |totals| Some(totals.budget?.max_bytes),
    ),
    (
        ["tenant_budget_holds_seconds", "cluster_budget_holds_seconds"],
        "The age at which spans fill the size budget",
        |totals| totals.budget?.holds_seconds,
    ),
    (
        ["tenant_budget_waiting", "cluster_budget_waiting"],
        "1 while the size budget deletes nothing, because it is too small or waits",
        |totals| Some((totals.budget?.state != BudgetState::Enforced).into()),
    ),
];

impl Collector for UsageGauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let Some(usage) = self.0.upgrade().filter(|usage| usage.ring.group().is_leader()) else {
            return Ok(());
        };
        let report = &usage.accounts(true).report;
        let cluster = report.cluster.clone().unwrap_or_default();
        let gauge = |value: u64| ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        for ([of_tenant, of_cluster], help, value) in GAUGES {
            let help = format!("{help}; only the ring's leader reports it");
            let mut family = encoder.encode_descriptor(of_tenant, &help, None, MetricType::Gauge)?;
            for (tenant, usage) in &report.tenants {
                if let Some(value) = value(&usage.totals) {
                    gauge(value).encode(family.encode_family(&[("tenant", tenant.as_str())])?)?;
                }
            }
            if let Some(value) = value(&cluster.totals) {
                gauge(value).encode(encoder.encode_descriptor(of_cluster, &help, None, MetricType::Gauge)?)?;
            }
        }
        let help = "The share of traces that sampling at ingestion keeps now; only the ring's leader reports it";
        let mut family = encoder.encode_descriptor("tenant_sampling_ratio", help, None, MetricType::Gauge)?;
        for tenant in report.tenants.keys().filter_map(|name| TenantId::new(name).ok()) {
            if let Some(sampling) = usage.context.sampler.sampling_of(&tenant) {
                let ratio = ConstGauge::new(sampling::rate_of(sampling.percent));
                ratio.encode(family.encode_family(&[("tenant", tenant.as_str())])?)?;
            }
        }
        let help = "Stored bytes and those that wait for their deletion; only the ring's leader reports it";
        gauge(cluster.bucket_bytes).encode(encoder.encode_descriptor(
            "cluster_bucket_bytes",
            help,
            None,
            MetricType::Gauge,
        )?)
    }
}

/// Removes the rules of `redact` that would stop a node from starting, or drop more than their attribute.
fn withdraw_inexact_rules(usage: &mut TenantUsage) {
    for share in usage
        .breakdown
        .iter_mut()
        .flat_map(|breakdown| &mut breakdown.attributes)
    {
        let key = share.name.split_once('.').map_or("", |(_scope, key)| key);
        share.saving.take_if(|_| !is_exact_key(key));
    }
}
