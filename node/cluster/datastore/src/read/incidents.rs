//! Connects the crate `incidents` to the node: its queries, its policy, and its tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use backend::querier::{
    ChangesQuery, Consistency, CountsQuery, IncidentsQuery, Querier as _, TraceQuery, TraceSources, budget_limits,
};
use counts::{Breakdown, ExactSteps, HOUR_MINUTES, Plan, ScanPolicy};
use error_groups::History;
use futures::future::BoxFuture;
use incidents::warnings::{self, FilterCheck, KnownService};
use incidents::{DetectionResult, ErrorTables, Host, Listing, Notifier, Policy, ROUND, Sender};
use model::Clock as _;
use model::{TenantId, TraceId};
use root_causes::{Question, REQUESTS_MAX, Watch};
use settings::incidents::IncidentSettings;
use shard::cataloging::catalog_client::CatalogClient as _;
use tokio::time::{Instant, sleep, timeout};

use super::query_snapshot::Steps;
use super::reader::Reader;
use crate::background::Background;
use crate::storage::tenant_deletion;

const NOTICE: &str = "incidents";
/// The parts below it are the timer and the receivers.
const DAMAGE_PART: u64 = u64::MAX;
/// Has a part for each warning about a receiver.
const WARNINGS_NOTICE: &str = "notifications";
const WARNINGS_MAX: usize = 100;
/// Short, so that a warning follows a tenant's first run of detection closely.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// A block's spans count as at most this many seconds older than its latest, so that a sender's wrong clock keeps no record.
const BLOCK_SECONDS_MAX: u64 = 24 * 3_600;
/// An answer goes without the open incidents if the bucket takes longer.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for the counts, beyond that for traces.
const COUNTS_TIMEOUT: Duration = Duration::from_secs(30);
const EXAMPLE_BYTES_MAX: u64 = 1 << 20;
const SECOND: u64 = 1_000_000_000;
/// Errors that began so shortly before history arrived are still announced, so that a long import silences no live ones.
const LIVE_NANOS: u64 = 300 * SECOND;

pub(super) fn unavailable(error: anyhow::Error) -> ApiError {
    error
        .downcast()
        .unwrap_or_else(|error| ApiError::new(Kind::Unavailable, format!("{error:#}")))
}

impl Reader {
    /// Starts the timer of detection, a task for each receiver of notifications, and one that warns of receivers.
    pub(crate) fn watch_incidents(self: &Arc<Self>, background: &Background) {
        let reader = Arc::clone(self);
        background.spawn(|stop| {
            stop.run_until_cancelled_owned(async move {
                loop {
                    sleep(ROUND).await;
                    reader.report_incident_task(0, reader.incidents.round(&*reader).await);
                    let damage = reader.incidents.damage(&*reader);
                    reader.node_context.notices.set_of(NOTICE, DAMAGE_PART, damage);
                }
            })
        });
        if !self.node_context.settings.incidents.receivers.is_empty() {
            let reader = Arc::clone(self);
            background.spawn(|stop| stop.run_until_cancelled_owned(async move { reader.check_receivers().await }));
        }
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

    /// Shows the receivers that can get no message on `/status`, and logs each warning once.
    async fn check_receivers(&self) {
        let mut filters = FilterCheck::default();
        let mut shown = Vec::new();
        loop {
            let settings = Host::settings(self);
            let mut found = warnings::of_settings(&settings, &self.node_context.settings.tenancy);
            found.extend(process::blocking::call(move || warnings::of_files(&settings)).await);
            found.extend(filters.warnings(&self.incidents, self).await);
            found.truncate(WARNINGS_MAX);
            for warning in found.iter().filter(|warning| !shown.contains(*warning)) {
                tracing::warn!(warning, "notifications may not arrive");
            }
            for part in 0..found.len().max(shown.len()) {
                let notice = found.get(part).cloned();
                self.node_context.notices.set_of(WARNINGS_NOTICE, part as u64, notice);
            }
            shown = found;
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Shows a task's failure on `/status`, and logs it once.
    fn report_incident_task(&self, part: u64, outcome: anyhow::Result<()>) {
        let notices = &self.node_context.notices;
        let notice = outcome.err().map(|error| format!("{error:#}"));
        if notice.is_some() && notices.of(NOTICE, part).is_none() {
            tracing::warn!(error = notice, "incidents are delayed or incomplete; retrying");
        }
        notices.set_of(NOTICE, part, notice);
    }

    /// The incidents that an answer has to know. They tell of whole services, so a view gets only [a part](Watch::for_view).
    pub(super) async fn watch_for(&self, query: &ChangesQuery) -> Watch {
        let [tenant] = &*query.tenants else {
            return Watch::default();
        };
        let rules = self.node_context.classification_rules().of(tenant);
        let policy = self.policy(tenant);
        let loaded = timeout(
            LOAD_TIMEOUT,
            self.incidents.files.watch(tenant, &policy, self.incidents.now()),
        )
        .await;
        let watch = loaded.ok().and_then(Result::ok).unwrap_or_default();
        match &query.view {
            Some(view) => watch.for_view(view.is_of_whole_services(&rules)),
            None => watch,
        }
    }

    pub(super) async fn list_incidents(&self, query: IncidentsQuery) -> Result<Listing, ApiError> {
        let IncidentsQuery { tenant, selection, .. } = &query;
        if self.is_suspended(tenant) {
            return Err(ApiError::new(Kind::Unavailable, "the tenant is suspended"));
        }
        self.check_erasure(tenant)?;
        // Records tell of whole services, so for other views no time is recorded.
        let rules = self.node_context.classification_rules().of(tenant);
        if query
            .view
            .as_ref()
            .is_some_and(|view| !view.is_of_whole_services(&rules))
        {
            return Ok(Listing::default());
        }
        let policy = self.policy(tenant);
        let reading = self.incidents.files.listing(tenant, &policy, self.incidents.now());
        let mut listing = reading.await.map_err(unavailable)?;
        listing.incidents.retain(|record| selection.may_have(record));
        let (retained_from, listed) = (self.retained_from(tenant) / SECOND, listing.incidents.len());
        listing
            .incidents
            .retain(|record| record.end.is_none_or(|end| end >= retained_from));
        if let Some(mark) = self.mark_of_cutoff().filter(|_| listing.incidents.len() < listed) {
            listing
                .detection
                .get_or_insert_default()
                .problem
                .get_or_insert(mark.text);
        }
        if query.view.is_some() {
            self.narrow_to_view(&query, &mut listing).await?;
        }
        listing.incidents.retain(|record| selection.has_service_of(record));
        Ok(listing)
    }

    async fn error_tables(&self, tenant: &TenantId, since: u64) -> anyhow::Result<ErrorTables> {
        let rules = self.node_context.classification_rules().of(tenant).id().with_grouping();
        // Whole hours keep the plan the same from run to run, so that the sums of blocks stay cached.
        let start_minute = (since / 3_600) as u32 * HOUR_MINUTES;
        let recent = Plan {
            start_minute,
            step_minutes: HOUR_MINUTES,
            steps: (self.incidents.now().saturating_sub(since) / 3_600) as u32 + 2,
            breakdowns: vec![Breakdown::Errors],
            scanning: ScanPolicy::Least,
            ..Plan::everything()
        };
        let count = async |plan: Plan| {
            let query = CountsQuery {
                tenants: Arc::from([tenant.clone()]),
                view: None,
                consistency: Consistency::Strict,
                limits: budget_limits(&self.node_context.limits.load().of(tenant.as_str())),
                plan,
                filter: None,
            };
            let answer = timeout(COUNTS_TIMEOUT, self.counts(query)).await??;
            // Blocks that cannot be summarised only shorten the history.
            match answer
                .stats
                .missing
                .iter()
                .find(|reason| !reason.leaves_counts_usable())
            {
                Some(reason) => anyhow::bail!("{reason}"),
                None => Ok(answer.counts),
            }
        };
        let mut window = count(recent.clone()).await?;
        let mut history = count(History::plan(&recent)).await?;
        Ok(ErrorTables {
            window: std::mem::take(&mut window[Breakdown::Errors]),
            unix_nanos: since * SECOND
                ..recent
                    .used_steps()
                    .end_unix_nanos
                    .min((self.incidents.now() + 1) * SECOND),
            history: std::mem::take(&mut history[Breakdown::Errors]),
            complete_from_unix_nanos: history.complete_from_unix_nanos,
            rules: rules.0,
            backlog_until: self.backlog_until(tenant) / SECOND,
        })
    }

    /// The end of imported spans. History that arrives late can also show that an earlier error was new, so nearly all time before
    /// its arrival counts.
    fn backlog_until(&self, tenant: &TenantId) -> u64 {
        let until = |block: &Arc<catalog::BlockRecord>| {
            let arrived = block.arrived_unix_nanos();
            let is_imported = block.source.is_none() && block.extent.arrived_unix_nanos.is_none();
            let is_history = is_imported || block.max_unix_nanos.saturating_add(catalog::AHEAD_NANOS) < arrived;
            is_history.then(|| block.max_unix_nanos.clamp(arrived.saturating_sub(LIVE_NANOS), arrived))
        };
        self.ring.view().blocks_of(tenant).filter_map(until).max().unwrap_or(0)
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
    fn settings(&self) -> Arc<IncidentSettings> {
        self.node_context.incidents.load_full()
    }

    fn leading_term(&self) -> Option<u64> {
        let leadership = self.ring.group().leadership().current();
        leadership.is_leader.then_some(leadership.term)
    }

    fn received(&self) -> BoxFuture<'_, BTreeMap<TenantId, u64>> {
        Box::pin(async {
            let received = self.usage.reports.of_cluster(&[]).await.received();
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
            .unwrap_or_else(|| self.retentions.of(tenant));
        let by_age = match self.retentions.distrust() {
            Some(_) => 0,
            None => self.incidents.now().saturating_sub(retention.as_secs()),
        };
        let deleted_before = tenant_deletion::deleted_before(&self.ring.ring_view().state, &limits, tenant);
        let by_age = by_age.max(deleted_before / SECOND);
        // A record stays as long as a block may have its spans. So the waits before large deletions protect it too.
        let oldest_span = self
            .ring
            .view()
            .blocks_of(tenant)
            .map(|block| {
                (block.min_unix_nanos / SECOND).max((block.max_unix_nanos / SECOND).saturating_sub(BLOCK_SECONDS_MAX))
            })
            .min();
        let erase = limits.erase_rules(tenant.as_str());
        let matched = self.erasures.matched_times(tenant, &erase);
        let thinned_until = (!erase.is_empty()).then(|| self.thinned_until(tenant)).flatten();
        let in_seconds = |&(start, end): &(u64, u64)| start / SECOND..end / SECOND + 1;
        Policy {
            expired_before: oldest_span.map_or(by_age, |start| start.min(by_age)),
            has_blocks: oldest_span.is_some(),
            erase,
            matched: matched.times.intervals().iter().map(in_seconds).collect(),
            is_searched: matched.is_complete,
            thinned_before: thinned_until.map_or(0, |nanos| nanos / SECOND + 1),
        }
    }

    fn detect<'a>(
        &'a self,
        tenant: &'a TenantId,
        watch: Watch,
        patience: Duration,
    ) -> BoxFuture<'a, anyhow::Result<DetectionResult>> {
        Box::pin(async move {
            let now_unix_nanos = self.node_context.cluster_clock.unix_nanos();
            let query = ChangesQuery {
                tenants: Arc::from([tenant.clone()]),
                view: None,
                consistency: Consistency::Strict,
                limits: budget_limits(&self.node_context.limits.load().of(tenant.as_str())),
                compared: Question {
                    search: None,
                    start_unix_nanos: None,
                    end_unix_nanos: now_unix_nanos,
                    ago: None,
                    now_unix_nanos,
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

    fn services<'a>(
        &'a self,
        tenant: &'a TenantId,
        within: Duration,
    ) -> BoxFuture<'a, anyhow::Result<BTreeSet<KnownService>>> {
        let now = self.node_context.cluster_clock.unix_nanos();
        let step_nanos = within.as_secs() * SECOND;
        let steps = ExactSteps {
            start_unix_nanos: now.saturating_sub(step_nanos),
            end_unix_nanos: now,
            step_nanos,
        };
        let of_services = Plan {
            breakdowns: vec![Breakdown::Services, Breakdown::Calls],
            ..Plan::everything()
        };
        let query = CountsQuery {
            tenants: Arc::from([tenant.clone()]),
            view: None,
            consistency: Consistency::Recent,
            limits: budget_limits(&self.node_context.limits.load().of(tenant.as_str())),
            plan: Plan {
                exact: None,
                ..of_services.covering(steps, 5)
            },
            filter: None,
        };
        Box::pin(async move {
            let answer = self.counts(query).await?;
            let known = |key: &counts::Key, name: &str| KnownService {
                environment: key.service.environment().to_owned(),
                namespace: key.service.namespace().to_owned(),
                service: name.to_owned(),
            };
            let services = answer.counts[Breakdown::Services]
                .series()
                .map(|one| known(one.key, one.key.service.name()));
            let peers = answer.counts[Breakdown::Calls]
                .series()
                .map(|one| known(one.key, &one.key.name));
            Ok(services.chain(peers).collect())
        })
    }

    fn errors<'a>(&'a self, tenant: &'a TenantId, since: u64) -> BoxFuture<'a, anyhow::Result<ErrorTables>> {
        Box::pin(self.error_tables(tenant, since))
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
