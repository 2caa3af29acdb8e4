//! Computes the corrections for the split traces of busy tenants in the background, so that their readers find them cached.
//!
//! Every node does this for itself, because any node may coordinate a query.

use std::sync::Arc;
use std::time::Duration;

use lifecycle::Host as _;
use model::TenantId;
use process::sleep_unless_stopped;
use search::snapshot::Snapshot;
use shard::cataloging::catalog_client::CatalogClient;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::reader::Reader;

/// A starting node first serves its queries and recovers its shards.
const START_DELAY: Duration = Duration::from_secs(30);
/// Corrections become due as they age, also while the catalog does not change.
const IDLE_INTERVAL: Duration = Duration::from_secs(15);
/// A busy tenant's flushed blocks are usually merged before their spans have this age. It leaves two minutes for the work, so that
/// only the last five minutes of an answer are provisional.
const DUE_AGE: Duration = Duration::from_secs(3 * 60);
/// A round begins no further correction after this time.
const ROUND_TIME_MAX: Duration = Duration::from_secs(2);
/// The task rests this many times as long as a round has taken, so it uses at most a fifth of one CPU.
const REST_FACTOR: u32 = 4;
const REST_MIN: Duration = Duration::from_millis(500);
/// An account of its own in the scheduler of queries, so that a tenant's readers do not wait behind this work.
const CPU_ACCOUNT: &str = "vivace.corrections";

impl Reader {
    pub(super) async fn prepare_corrections(self: Arc<Self>, stop: CancellationToken) {
        let mut catalog = CatalogClient::watch(&*self.ring);
        let mut rest = START_DELAY;
        let mut round = 0;
        while sleep_unless_stopped(rest, &stop).await {
            let is_due = tokio::time::timeout(IDLE_INTERVAL, catalog.changed());
            if stop.run_until_cancelled(is_due).await.is_none() {
                return;
            }
            let begun = Instant::now();
            let working = Box::pin(self.prepare_round(round, begun + ROUND_TIME_MAX));
            stop.run_until_cancelled(working).await;
            rest = REST_MIN.max(REST_FACTOR * begun.elapsed());
            round += 1;
        }
    }

    /// Each round begins with another tenant, so that a tenant with a long backlog does not take every round.
    async fn prepare_round(&self, round: usize, deadline: Instant) {
        let view = CatalogClient::view(&*self.ring);
        let mut tenants = Vec::from_iter(view.tenants().map(|(tenant, _)| tenant.clone()));
        let first = round.checked_rem(tenants.len()).unwrap_or(0);
        tenants.rotate_left(first);
        let now = CatalogClient::now(&*self.ring).unix_nanos;
        let due_until = now.saturating_sub(DUE_AGE.as_nanos() as u64);
        let mut context = self.background_context();
        context.cpu_account = TenantId::new(CPU_ACCOUNT).ok();
        let goes_on = move || Instant::now() < deadline;
        for tenant in &tenants {
            if !goes_on() {
                return;
            }
            let mut snapshot = Snapshot::of_blocks(Arc::clone(&view), tenant);
            self.erasures.hide(&mut snapshot, &self.limits());
            search::corrections::prepare(&snapshot, due_until, &context, &goes_on).await;
            tokio::task::yield_now().await;
        }
    }
}
