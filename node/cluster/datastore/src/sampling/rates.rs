//! On the ring's leader, keeps the rates of sampling at ingestion in line with the settings and the traffic.

use std::sync::Arc;
use std::time::Duration;

use context::NodeContext;
use model::TenantId;
use sampling::target::{NodeSampling, Round};
use shard::cataloging::catalog_client::CatalogClient as _;
use tokio::time::Instant;

use super::store::RecordStore;
use crate::membership::reports::{Reports, WARM_AFTER};
use crate::storage::shards::Shards;

const NOTICE: &str = "ingest sampling";
const INTERVAL: Duration = Duration::from_millis(2_500);
/// A new rate starts this far ahead, so that every node has it before the first span of that time arrives.
const LEAD: Duration = Duration::from_secs(5);
/// Rates rise again after this long even if a node stays away or keeps restarting.
const INCOMPLETE_MAX: Duration = WARM_AFTER.saturating_mul(2);

pub(super) struct RateController {
    context: NodeContext,
    store: Arc<RecordStore>,
    shards: Arc<Shards>,
    reports: Arc<Reports>,
    /// Since when the reports have lacked a node or a part of the last minute.
    incomplete_since: Option<Instant>,
}

impl RateController {
    pub(super) fn new(
        context: &NodeContext,
        store: &Arc<RecordStore>,
        shards: &Arc<Shards>,
        reports: &Arc<Reports>,
    ) -> Self {
        Self {
            context: context.clone(),
            store: Arc::clone(store),
            shards: Arc::clone(shards),
            reports: Arc::clone(reports),
            incomplete_since: None,
        }
    }

    /// A node that runs alone has no request in flight yet, so its rates may start at once.
    pub(super) async fn first_round(&mut self) {
        let is_alone = self.store.ring.ring_view().state.nodes.len() == 1;
        self.round(if is_alone { Duration::ZERO } else { LEAD }).await;
    }

    pub(super) async fn run(mut self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.round(LEAD).await;
        }
    }

    async fn round(&mut self, lead: Duration) {
        let records = self.store.sampler.records();
        let is_wanted = NodeSampling::of(&self.context.limits.load()).is_set();
        let is_used = is_wanted || !records.rates.is_empty() || records.default_rates.at(u64::MAX) < 1.0;
        let notice = if is_wanted && !self.store.is_enabled() {
            Some("every trace is kept, because sampling starts only after the upgrade is finalized".to_owned())
        } else if is_used && self.store.may_write() {
            let outcome = self.update(lead).await;
            outcome.unwrap_or_else(|error| Some(format!("the sampling rates cannot be changed: {error:#}")))
        } else {
            self.incomplete_since = None;
            None
        };
        self.context.notices.set(NOTICE, notice);
    }

    /// Returns a notice if the nodes have different settings.
    async fn update(&mut self, lead: Duration) -> anyhow::Result<Option<String>> {
        let report = self.reports.of_cluster(&[]).await;
        let records = self.store.newest().await?;
        self.incomplete_since = (!report.is_complete()).then(|| self.incomplete_since.unwrap_or_else(Instant::now));
        let received = report.received();
        let own = &report.nodes[0].wanted;
        let round = Round {
            wanted: report
                .nodes
                .iter()
                .fold(own.clone(), |all, node| all.or_more(&node.wanted)),
            spans_per_minute: received
                .iter()
                .map(|(tenant, of)| (tenant.clone(), of.spans_per_minute))
                .collect(),
            may_lack_traffic: self
                .incomplete_since
                .is_some_and(|since| since.elapsed() < INCOMPLETE_MAX),
            start_unix_nanos: self
                .store
                .ring
                .latest_unix_nanos()
                .saturating_add(lead.as_nanos() as u64),
        };
        // Live spans first, so that a flush between the two reads hides no tenant.
        let mut with_spans = self.shards.live_tenants();
        with_spans.extend(self.store.ring.view().tenants().map(|(tenant, _)| tenant.clone()));
        with_spans.extend(received.into_keys());
        let has_spans =
            |tenant: Option<&TenantId>| tenant.map_or(!with_spans.is_empty(), |tenant| with_spans.contains(tenant));
        let changes = round.changes(&records, has_spans);
        for change in changes {
            self.store.write(change).await?;
        }
        let differ = report.nodes.iter().any(|node| node.wanted != *own);
        Ok(differ.then(|| "the nodes have different settings for sampling, so the higher rate applies".to_owned()))
    }
}
