//! One node's erasure state: the traces that it hides, and the progress of their physical deletion.
//!
//! The scanner writes the findings, the eraser the state of the bucket, and `datastore` the state of the log. Queries
//! and `/status` read them.
//!
//! Queries of `erase` are not stored, because they may spell the secret. If a slip in the settings takes them away before they are done,
//! the erasure is *lost*: any trace may be a match, so none is shown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::{TenantId, TimeCoverage, TraceId};
use parking_lot::Mutex;
use search::snapshot::Snapshot;
use serde::{Deserialize, Serialize};
use settings::LimitSettings;
use settings::policy::Scope;

/// The log is wiped this often while there is an `erase`, since a node may hold a match that it never saw.
const WIPE_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// A wipe is valid for this long from its start. The leader waits an hour after the last match, so every wipe that is
/// still valid then began after that match.
const WIPE_VALID_FOR: Duration = Duration::from_secs(45 * 60);

const NOT_SEARCHED: &str = "not all spans have been searched yet";
const LOST: &str = "the queries of erase were lost from the settings before they were done, so no trace is shown. \
    Set them again, or set `erase: []` to end the erasure";

/// The result of one tenant's `erase` so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct Findings {
    pub(crate) queries: Vec<String>,
    /// See [`crate::classification_of`].
    pub(crate) classification: Option<u64>,
    /// All hidden traces, ascending: those of `certain`, the suspects, and those with a tombstone.
    pub(crate) traces: Arc<[TraceId]>,
    /// The matches of each query on single spans, ascending.
    pub(crate) certain: BTreeMap<String, Arc<[TraceId]>>,
    /// The suspects of which further spans may still arrive, ascending.
    pub(crate) unsettled: Arc<[TraceId]>,
    /// The time ranges of the matching spans.
    pub(crate) times: TimeCoverage,
    /// Traces of the blocks that were searched.
    pub(crate) searched: u64,
    /// Whether the first pass over all blocks is complete, or has reached the limit of traces.
    pub(crate) is_searched: bool,
    /// Spans from this time on have been searched since the node started, for these or for earlier queries.
    pub(crate) searched_from: Option<u64>,
    /// Why matches may be missing after that pass.
    pub(crate) problem: Option<String>,
    /// Why matches may be missing among hashed values. The others are erased, but the erasure is never done.
    pub(crate) undecided: Option<String>,
    /// Whether a query judges whole traces, and parts that were stored before it are still to be joined.
    pub(crate) awaits_joins: bool,
    /// Changes with the queries and with every match, also of a known trace.
    pub(crate) epoch: u64,
    /// When `epoch` last changed, by the monotonic clock.
    pub(crate) changed_at: Duration,
}

/// The result of [`Erasures::matched_times`].
#[derive(Debug)]
pub struct MatchedTimes {
    pub times: TimeCoverage,
    pub is_complete: bool,
}

/// The traces that one query hides.
#[derive(Debug, Clone, Default)]
pub struct HiddenTraces {
    /// Ascending.
    pub traces: Arc<[TraceId]>,
    /// The `erase` rules that found them.
    pub rules: Vec<String>,
    /// The warning for the answer, if other traces may match too.
    pub gap: Option<String>,
    /// Whether the erasure is lost, so that any trace may match.
    pub is_lost: bool,
}

impl HiddenTraces {
    fn of(findings: &Findings, incomplete: Option<&str>) -> Self {
        Self {
            traces: Arc::clone(&findings.traces),
            rules: findings.queries.clone(),
            gap: incomplete.map(|reason| format!("traces that are to be erased may be shown: {reason}")),
            is_lost: false,
        }
    }
}

#[derive(Debug, Default)]
pub struct Erasures(pub(crate) Mutex<State>);

#[derive(Debug, Default)]
pub(crate) struct State {
    /// The limits with which the node started, or which last ended a loss.
    at_start: Arc<LimitSettings>,
    lost: BTreeSet<Scope>,
    pub(crate) findings: BTreeMap<TenantId, Arc<Findings>>,
    /// On the leader: the epoch that was checked, and why the bucket is not clean.
    pub(crate) bucket: BTreeMap<TenantId, (u64, Option<String>)>,
    /// When the last finished wipe of the log began.
    wiped_from: Option<Duration>,
    wipe_problem: Option<String>,
}

impl State {
    fn is_lost(&self, tenant: &TenantId) -> bool {
        !self.lost.is_empty() && (self.lost.contains(&None) || self.lost.contains(&Some(tenant.to_string())))
    }
}

/// A node's part of the condition `Erased`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ErasureStatus {
    /// Whether this status covers the bucket, which only the ring's leader checks.
    pub checks_bucket: bool,
    /// Tenants whose `erase` is not done, with the reason.
    pub pending: BTreeMap<String, String>,
}

/// Why the findings may lack traces that match `queries`.
fn incomplete<'f>(findings: Option<&'f Arc<Findings>>, queries: &[String]) -> Option<&'f str> {
    match findings.filter(|findings| findings.queries == queries) {
        Some(findings) => findings
            .problem
            .as_deref()
            .or((!findings.is_searched).then_some(NOT_SEARCHED)),
        None => Some(NOT_SEARCHED),
    }
}

impl Erasures {
    /// The state of a node that starts with these limits.
    pub fn new(at_start: Arc<LimitSettings>) -> Self {
        Self(Mutex::new(State {
            at_start,
            ..State::default()
        }))
    }

    /// Sets the scopes whose erasure is lost under new `limits`, and at the same moment calls `publish` with those.
    pub fn set_lost(
        &self,
        lost: BTreeSet<Scope>,
        limits: Arc<LimitSettings>,
        publish: impl FnOnce(Arc<LimitSettings>),
    ) {
        let mut state = self.0.lock();
        if !state.lost.is_subset(&lost) {
            state.at_start = Arc::clone(&limits);
        }
        state.lost = lost;
        publish(limits);
    }

    /// Why nothing of the tenant may be shown. A reader asks before and after it loads the limits.
    pub fn loss(&self, tenant: &TenantId) -> Option<&'static str> {
        self.0.lock().is_lost(tenant).then_some(LOST)
    }

    /// Whether a query for the spans from this time on has to wait. Other nodes, and this one before its start, already
    /// hide the matches of a rule that it started with, so it must not show them while it searches.
    pub fn withholds(&self, tenant: &TenantId, limits: &LimitSettings, start_unix_nanos: u64) -> bool {
        let queries = limits.erase_rules(tenant.as_str());
        if queries.is_empty() {
            return false;
        }
        let state = self.0.lock();
        let searched_from = state.findings.get(tenant).and_then(|findings| findings.searched_from);
        let is_in_effect = |query: &String| queries.contains(query);
        searched_from.is_none_or(|from| start_unix_nanos < from)
            && state.at_start.erase_rules(tenant.as_str()).iter().any(is_in_effect)
    }

    /// The times of the spans that the tenant's `erase` has matched, and whether it has found all.
    pub fn matched_times(&self, tenant: &TenantId, queries: &[String]) -> MatchedTimes {
        let state = self.0.lock();
        let findings = state.findings.get(tenant).filter(|_| !queries.is_empty());
        MatchedTimes {
            times: findings.map(|findings| findings.times.clone()).unwrap_or_default(),
            is_complete: queries.is_empty() || incomplete(findings, queries).is_none(),
        }
    }

    /// Makes the scanner aware of a tenant, whose spans may all be live on other nodes.
    pub fn add_tenant(&self, tenant: &TenantId) {
        self.0.lock().findings.entry(tenant.clone()).or_default();
    }

    /// Whether the live spans of a tenant have not been searched since the start.
    pub fn has_new_tenant(&self) -> bool {
        let state = self.0.lock();
        state.findings.values().any(|findings| findings.searched_from.is_none())
    }

    /// Hides the traces that the tenant's `erase` has found. The snapshot is partial until everything was searched.
    pub fn hide(&self, snapshot: &mut Snapshot, limits: &LimitSettings) {
        self.apply(self.hiding(&snapshot.tenant, limits), snapshot);
    }

    /// The first half of [`Erasures::hide`], for a snapshot that other nodes help to take.
    pub fn hiding(&self, tenant: &TenantId, limits: &LimitSettings) -> HiddenTraces {
        let (queries, loss) = (limits.erase_rules(tenant.as_str()), self.loss(tenant));
        if queries.is_empty() || loss.is_some() {
            return HiddenTraces {
                gap: loss.map(str::to_owned),
                is_lost: loss.is_some(),
                ..HiddenTraces::default()
            };
        }
        let findings = self.0.lock().findings.get(tenant).cloned().unwrap_or_default();
        let hiding = HiddenTraces::of(&findings, incomplete(Some(&findings), &queries));
        HiddenTraces {
            rules: queries,
            ..hiding
        }
    }

    /// The second half of [`Erasures::hide`].
    pub fn apply(&self, hiding: HiddenTraces, snapshot: &mut Snapshot) {
        (snapshot.hidden, snapshot.hidden_by) = (hiding.traces, hiding.rules);
        if let Some(gap) = hiding.gap.filter(|_| !snapshot.is_empty()) {
            self.add_tenant(&snapshot.tenant);
            snapshot.missing.push(gap);
        }
    }

    /// This node's findings, for another node's query that hides the matches of `rules`. `None` until this node has
    /// searched all blocks for those rules.
    pub fn found_by(&self, tenant: &TenantId, rules: &[String]) -> Option<HiddenTraces> {
        let findings = Arc::clone(self.0.lock().findings.get(tenant)?);
        let is_known = findings.is_searched && rules.iter().all(|rule| findings.queries.contains(rule));
        is_known.then(|| HiddenTraces::of(&findings, findings.problem.as_deref()))
    }

    /// The tenants that have an `erase`, among the `stored` tenants, the tenants named in the limits, and the tenants
    /// that already have findings. Those with a lost erasure are left out, so that their search begins anew.
    pub fn tenants(&self, limits: &LimitSettings, stored: impl FnOnce() -> Vec<TenantId>) -> BTreeSet<TenantId> {
        let erases = |tenant: &str| !limits.erase_rules(tenant).is_empty();
        let named = limits.tenants.keys().filter(|tenant| erases(tenant));
        let mut tenants: BTreeSet<_> = named.filter_map(|tenant| TenantId::new(tenant).ok()).collect();
        if !limits.defaults.erase.is_empty() {
            // Always include one tenant: the bucket may hold objects of tenants that have no block any more.
            tenants.extend(stored().into_iter().chain([TenantId::single()]));
            tenants.extend(self.0.lock().findings.keys().cloned());
            tenants.retain(|tenant| erases(tenant.as_str()));
        }
        let state = self.0.lock();
        tenants.retain(|tenant| !state.is_lost(tenant));
        tenants
    }

    /// The `stored` tenants whose erasure is lost, as entries of [`ErasureStatus::pending`].
    pub fn losses(&self, stored: impl FnOnce() -> Vec<TenantId>) -> BTreeMap<String, String> {
        if self.0.lock().lost.is_empty() {
            return BTreeMap::new();
        }
        let entry = |tenant: TenantId| Some((tenant.to_string(), self.loss(&tenant)?.to_owned()));
        stored().into_iter().filter_map(entry).collect()
    }

    /// Whether the log should be wiped now: regularly, and once matches have stopped for `quiet`.
    pub fn is_wipe_due(&self, now: Duration, quiet: Duration) -> bool {
        let state = self.0.lock();
        state.findings.values().any(|findings| {
            let is_new = state.wiped_from.is_none_or(|from| from <= findings.changed_at);
            let is_old = state.wiped_from.is_some_and(|from| from + WIPE_INTERVAL <= now);
            is_old || (is_new && findings.changed_at + quiet <= now)
        })
    }

    /// Records when a finished wipe began, or why one is not finished.
    pub fn note_wipe(&self, outcome: Result<Duration, String>) {
        let mut state = self.0.lock();
        state.wiped_from = outcome.as_ref().ok().copied().or(state.wiped_from);
        state.wipe_problem = outcome.err();
    }

    /// The erasure progress of `tenants` under the `limits` in effect.
    pub fn status(
        &self,
        tenants: &BTreeSet<TenantId>,
        limits: &LimitSettings,
        is_leader: bool,
        now: Duration,
    ) -> ErasureStatus {
        let state = self.0.lock();
        let pending_reasons = |tenant: &TenantId| {
            let findings = state.findings.get(tenant);
            let (epoch, changed_at) = findings.map_or((0, now), |findings| (findings.epoch, findings.changed_at));
            let bucket = match state.bucket.get(tenant) {
                _ if !is_leader => None,
                Some((checked_epoch, reason)) if *checked_epoch == epoch || reason.is_some() => reason.as_deref(),
                _ => Some("the bucket is checked in the next run of retention"),
            };
            let is_wiped = state
                .wiped_from
                .is_some_and(|from| changed_at < from && now < from + WIPE_VALID_FOR);
            let log = (!is_wiped).then(|| {
                state
                    .wipe_problem
                    .as_deref()
                    .unwrap_or("this node's log is not wiped yet")
            });
            let undecided = findings.and_then(|findings| findings.undecided.as_deref());
            let awaits_joins = findings.is_some_and(|findings| findings.awaits_joins);
            let reasons = [
                undecided,
                awaits_joins.then_some("parts of traces that lie over an hour apart are being joined"),
                incomplete(findings, &limits.erase_rules(tenant.as_str())),
                bucket,
                log,
            ];
            let reasons: Vec<&str> = reasons.into_iter().flatten().collect();
            (!reasons.is_empty()).then(|| (tenant.to_string(), reasons.join("; ")))
        };
        ErasureStatus {
            checks_bucket: is_leader,
            pending: tenants.iter().filter_map(pending_reasons).collect(),
        }
    }
}
