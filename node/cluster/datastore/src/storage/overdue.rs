//! The leader's report of overdue deletions ([`shard::deletion::retention::overdue`]), for the admin API and `/metrics`.

use std::sync::Arc;

use admin_protocol::RetentionView;
use jiff::Timestamp;
use model::Clock;
use settings::{LimitSettings, RetentionSettings};
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::deletion::retention::overdue::OverdueDeletions;

use super::retention_grace::Retentions;
use super::{bucket_watch, clock_watch, housekeeping, policies};
use crate::membership::ring::RingClient;
use context::NodeContext;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Holds no [`NodeContext`], because the context's metrics hold this.
pub(crate) struct OverdueWatch {
    ring: Arc<RingClient>,
    clock: Arc<dyn Clock>,
    limits: Box<dyn Fn() -> Arc<LimitSettings> + Send + Sync>,
    settings: RetentionSettings,
}

impl OverdueWatch {
    pub(crate) fn new(context: &NodeContext, ring: &Arc<RingClient>) -> Self {
        let limits = Arc::clone(&context.limits);
        Self {
            ring: Arc::clone(ring),
            clock: Arc::clone(&context.clock),
            limits: Box::new(move || limits.load_full()),
            settings: context.settings.retention.clone(),
        }
    }

    /// `None` unless this node leads the ring.
    pub(crate) fn find(&self) -> Option<OverdueDeletions> {
        // A ring that commits nothing, as on a full volume, stops its time together with the deletions.
        let now = self.ring.now().unix_nanos.max(self.clock.unix_nanos());
        let find = || OverdueDeletions::find(&self.ring.view(), &(self.limits)(), &self.settings, now);
        self.ring.group().is_leader().then(find)
    }
}

/// The finding with its causes; `None` unless this node leads the ring.
pub(crate) fn view(context: &NodeContext, ring: &Arc<RingClient>) -> Option<RetentionView> {
    let overdue = OverdueWatch::new(context, ring).find()?;
    let time = |unix_nanos: u64| Timestamp::from_second(i64::try_from(unix_nanos / NANOS_PER_SECOND).ok()?).ok();
    let notice = |subject| context.notices.first_of(subject);
    let blocks = overdue.blocks.iter();
    let Retentions(recorded) = policies::recorded_retentions(&ring.ring_view().state);
    let wait = context.settings.retention.large_drop_wait;
    let shortened = recorded.iter().filter_map(|(scope, one)| one.shortened(scope, wait));
    let has_default_grace = recorded.get(&None).is_some_and(|one| one.grace.is_some());
    let settled = recorded
        .iter()
        .filter(|(_, one)| has_default_grace && one.grace.is_none());
    Some(RetentionView {
        shortened: shortened.collect(),
        settled: settled.filter_map(|(scope, _)| scope.clone()).collect(),
        overdue: blocks
            .filter_map(|(tenant, end)| Some((tenant.to_string(), time(*end)?)))
            .collect(),
        cause: notice(clock_watch::NOTICE).or_else(|| notice(housekeeping::RETENTION_NOTICE)),
        objects_overdue_since: overdue.objects_since.and_then(time),
        objects_cause: notice(clock_watch::NOTICE)
            .or_else(|| notice(bucket_watch::CATALOG_NOTICE))
            .or_else(|| notice(housekeeping::DELETION_NOTICE)),
    })
}
