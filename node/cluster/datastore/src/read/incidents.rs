//! Connects the crate `incidents` to the node: its queries, its policy, and its tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use backend::querier::{ChangesQuery, Consistency, TraceQuery, TraceSources, budget_limits};
use comparison::changes::{Question, REQUESTS_MAX, Watch};
use futures::future::BoxFuture;
use incidents::{Host, Listing, Notifier, Policy, ROUND, Sender};
use model::{TenantId, TraceId};
use shard::catalog_client::CatalogClient as _;
use tokio::time::{Instant, sleep, timeout};

use super::query_snapshot::Steps;
use super::reader::Reader;
use crate::Background;

const NOTICE: &str = "incidents";
/// An answer goes without the open incidents if the bucket takes longer.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for the counts, beyond that for traces.
const COUNTS_TIMEOUT: Duration = Duration::from_secs(30);
const EXAMPLE_BYTES_MAX: u64 = 1 << 20;
const SECOND: u64 = 1_000_000_000;

pub(super) fn unavailable(error: anyhow::Error) -> ApiError {
    error
        .downcast()
        .unwrap_or_else(|error| ApiError::new(Kind::Unavailable, format!("{error:#}")))
}

impl Reader {
    /// Starts the timer of detection, and a task for each receiver of notifications.
    pub(crate) fn watch_incidents(self: &Arc<Self>, background: &Background) {
        let reader = Arc::clone(self);
        background.spawn(|stop| {
            stop.run_until_cancelled_owned(async move {
                loop {
                    sleep(ROUND).await;
                    reader.report_incident_task(0, reader.incidents.round(&*reader).await);
                }
            })
        });
        for (part, sender) in (1..).zip(Sender::all(&self.node_context.settings)) {
            let reader = Arc::clone(self);
            let mut notifier = Notifier::new(sender);
            background.spawn(|stop| {
                stop.run_until_cancelled_owned(async move {
                    loop {
                        sleep(notifier.pause()).await;
                        reader.report_incident_task(part, notifier.deliver(&reader.incidents, &*reader).await);
                    }
                })
            });
        }
    }

    /// Shows a task's failure on `/status`, and logs it once.
    fn report_incident_task(&self, part: u64, outcome: anyhow::Result<()>) {
        let notices = &self.node_context.notices;
        let notice = outcome.err().map(|error| format!("{error:#}"));
        if notice.is_some() && notices.of(NOTICE, part).is_none() {
            tracing::warn!(error = notice, "incidents are delayed; retrying");
        }
        notices.set_of(NOTICE, part, notice);
    }

    /// The incidents that an answer without a start has to name. They tell of the whole tenant, so a view gets none.
    pub(super) async fn watch_for(&self, query: &ChangesQuery) -> Watch {
        let ([tenant], None, None) = (&*query.tenants, &query.view, query.compared.start_unix_nanos) else {
            return Watch::default();
        };
        let policy = self.policy(tenant);
        let loaded = timeout(
            LOAD_TIMEOUT,
            self.incidents.files.watch(tenant, &policy, self.incidents.now()),
        )
        .await;
        loaded.ok().and_then(Result::ok).unwrap_or_default()
    }

    pub(super) async fn list_incidents(&self, tenant: TenantId) -> Result<Listing, ApiError> {
        if self.is_suspended(&tenant) {
            return Err(ApiError::new(Kind::Unavailable, "the tenant is suspended"));
        }
        self.incidents
            .files
            .listing(&tenant, &self.policy(&tenant), self.incidents.now())
            .await
            .map_err(unavailable)
    }

    fn is_suspended(&self, tenant: &TenantId) -> bool {
        self.node_context
            .limits
            .load()
            .suspended_tenants
            .iter()
            .any(|name| name == tenant.as_str())
    }
}

impl Host for Reader {
    fn leading_term(&self) -> Option<u64> {
        let leadership = self.ring.group().leadership().current();
        leadership.is_leader.then_some(leadership.term)
    }

    fn received(&self) -> BoxFuture<'_, BTreeMap<TenantId, u64>> {
        Box::pin(async {
            let (received, _) = self.usage.received(&[]).await;
            received
                .into_iter()
                .map(|(tenant, received)| (tenant, received.spans))
                .collect()
        })
    }

    fn policy(&self, tenant: &TenantId) -> Policy {
        let limits = self.node_context.limits.load();
        let retention = self
            .usage
            .kept_by_budget(tenant)
            .unwrap_or_else(|| limits.of(tenant.as_str()).retention.duration());
        let by_age = self.incidents.now().saturating_sub(retention.as_secs());
        // While a safeguard delays the deletion of blocks, their incidents stay too.
        let oldest_block = self
            .ring
            .view()
            .blocks_of(tenant)
            .map(|block| block.max_unix_nanos / SECOND)
            .min();
        Policy {
            expired_before: oldest_block.map_or(by_age, |end| end.min(by_age)),
            has_blocks: oldest_block.is_some(),
            erase: limits.erase_rules(tenant.as_str()),
        }
    }

    fn detect<'a>(
        &'a self,
        tenant: &'a TenantId,
        watch: Watch,
        patience: Duration,
    ) -> BoxFuture<'a, anyhow::Result<Watch>> {
        Box::pin(async move {
            let query = ChangesQuery {
                tenants: Arc::from([tenant.clone()]),
                view: None,
                consistency: Consistency::Strict,
                limits: budget_limits(&self.node_context.limits.load().of(tenant.as_str())),
                compared: Question {
                    search: None,
                    start_unix_nanos: None,
                    end_unix_nanos: self.node_context.clock.unix_nanos(),
                    ago: None,
                },
                thresholds: Default::default(),
                requests_max: REQUESTS_MAX,
            };
            let deadline = Instant::now() + patience;
            let run = |snapshot| self.run_watch(snapshot, &query, watch.clone(), deadline);
            Ok(timeout(
                patience + COUNTS_TIMEOUT,
                self.on_one_snapshot(query.consistency, Steps::Several, run),
            )
            .await??)
        })
    }

    fn trace<'a>(&'a self, tenant: &'a TenantId, trace_id: TraceId) -> BoxFuture<'a, Option<Vec<u8>>> {
        let query = TraceQuery {
            tenants: Arc::from([tenant.clone()]),
            view: None,
            consistency: Consistency::Recent,
            trace_id,
            window: None,
            sources: TraceSources::All,
            bytes_max: EXAMPLE_BYTES_MAX,
            pick: None,
        };
        Box::pin(async move { Some(self.find_trace(query).await.ok()?.trace.into()) })
    }
}
