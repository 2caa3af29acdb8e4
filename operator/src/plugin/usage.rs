//! `kubectl tracing usage`: a tenant's report from a node, or the totals that the resources' statuses have.

use ::usage::{Budget, BudgetState, ClusterUsage, Received, Report, TenantUsage, Totals};
use crds::cluster::security::AuthMode;
use crds::cluster::status::Usage;
use crds::{ConditionType, Size, TracingCluster, TracingTenant};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Api, Client};

use super::session::Session;
use super::target::{QueryAccess, Target};
use super::trial::ask;
use crate::observe::lookup::tenants_of;

/// Rows of each table by attribute, service and span name.
const ROWS: usize = 10;

impl Session {
    pub async fn usage(&self, name: &str) -> anyhow::Result<String> {
        let report = Box::pin(self.usage_report(name)).await?;
        self.render(&report, || ::usage::text::report(&report, ROWS))
    }

    /// The usage of a TracingTenant or TracingCluster. One tenant's comes from a node, if one can be reached.
    async fn usage_report(&self, name: &str) -> anyhow::Result<Report> {
        let (tenants, now) = (
            Api::<TracingTenant>::namespaced(self.client.clone(), &self.namespace),
            jiff::Timestamp::now(),
        );
        let mut report = match tenants.get_opt(name).await? {
            Some(tenant) => from_statuses(None, &[tenant], now),
            None => {
                let cluster = self.get(name).await?;
                let tenants = tenants_of(&self.client, name, &self.namespace).await?;
                let report = from_statuses(Some(&cluster), &tenants, now);
                if cluster.spec.auth.mode == AuthMode::Header {
                    return Ok(report);
                }
                report
            }
        };
        let (target, access) = self.target(name).await?;
        match from_node(self.client.clone(), &target, &access).await {
            Ok(detailed) => report = detailed,
            Err(error) => report.missing.push(format!(
                "these are the totals of the status, because no node was reached: {error:#}"
            )),
        }
        Ok(report)
    }
}

/// The target's report with its breakdown, through `kubectl port-forward`.
async fn from_node(client: Client, target: &Target, access: &QueryAccess) -> anyhow::Result<Report> {
    Ok(serde_json::from_str(
        &ask(client, target, access, "/api/usage", None).await?,
    )?)
}

fn count(number: Option<i64>) -> u64 {
    number.unwrap_or(0).unsigned_abs()
}

fn totals(usage: &Usage, max_bytes: Option<&Size>, conditions: &[Condition]) -> Totals {
    let condition = ConditionType::BudgetEnforced.find(conditions);
    let budget = max_bytes.and_then(|size| size.bytes().ok()).map(|max_bytes| Budget {
        max_bytes,
        state: match condition.map(|condition| condition.reason.as_str()) {
            Some("TooSmall") => BudgetState::TooSmall,
            Some("Delayed") => BudgetState::Delayed,
            _ => BudgetState::Enforced,
        },
        holds_seconds: usage.budget_holds_days.map(|days| (days * 86_400.0) as u64),
        last_hour_bytes: max_bytes,
    });
    Totals {
        received: Received {
            spans: count(usage.received_spans),
            bytes: count(usage.received_bytes),
            spans_per_minute: 60 * count(usage.ingest_spans_per_second),
            bytes_per_minute: 60 * count(usage.ingest_bytes_per_second),
            sampled_out_spans: count(usage.sampled_out_spans),
            ..Received::default()
        },
        stored_spans: count(usage.stored_spans),
        stored_bytes: count(usage.stored_bytes),
        oldest_unix_ms: usage
            .oldest_span
            .as_ref()
            .map(|time| time.0.as_millisecond().unsigned_abs()),
        growth_bytes_per_day: count(usage.growth_bytes_per_day),
        plateau_bytes: count(usage.plateau_bytes),
        budget,
    }
}

/// The totals in the statuses of `tenants`, and of `cluster` if it is given.
pub fn from_statuses(cluster: Option<&TracingCluster>, tenants: &[TracingTenant], now: jiff::Timestamp) -> Report {
    let of_cluster = cluster.and_then(|cluster| {
        let status = cluster.status.as_ref()?;
        let totals = totals(
            status.usage.as_ref()?,
            cluster.spec.retention.max_bytes.as_ref(),
            &status.conditions,
        );
        let bucket_bytes = count(status.storage.as_ref().and_then(|storage| storage.used_bytes));
        Some(ClusterUsage {
            deleting_bytes: bucket_bytes.saturating_sub(totals.stored_bytes),
            bucket_bytes,
            totals,
        })
    });
    let of_tenant = |tenant: &TracingTenant| {
        let status = tenant.status.as_ref()?;
        let totals = totals(
            status.usage.as_ref()?,
            tenant.spec.retention.max_bytes.as_ref(),
            &status.conditions,
        );
        let retention: settings::Period = status.effective.as_ref()?.retention.parse().ok()?;
        let retention_seconds = retention.duration().as_secs();
        let budgets = [Some(&totals), of_cluster.as_ref().map(|cluster| &cluster.totals)];
        let enforced = budgets
            .into_iter()
            .filter_map(|totals| totals?.budget.filter(|of| of.state == BudgetState::Enforced));
        let usage = TenantUsage {
            sampling: status
                .usage
                .as_ref()?
                .sampling_percent
                .map(|percent| ::usage::Sampling {
                    percent,
                    spans_per_second: None,
                }),
            kept_seconds: enforced
                .filter_map(|budget| budget.holds_seconds)
                .fold(retention_seconds, u64::min),
            retention_seconds,
            totals,
            ..TenantUsage::default()
        };
        Some((status.tenant_id.clone()?, usage))
    };
    Report {
        now_unix_ms: now.as_millisecond().unsigned_abs(),
        tenants: tenants.iter().filter_map(of_tenant).collect(),
        cluster: of_cluster,
        missing: Vec::new(),
    }
}
