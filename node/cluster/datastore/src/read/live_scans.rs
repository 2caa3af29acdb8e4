//! The coordinating side of live scans ([`search::distributed::live_scan`]): one request to each leader, for all its generations.
//!
//! Owns [`LiveScans`], the state of one query's requests. A round asks for the generations that have no result yet. A
//! result stays valid in later rounds while the watermarks of its generations stay the same.
//!
//! A generation is mirrored instead ([`super::live_tails`]) while another one overlaps it, while it has no majority,
//! and when its leader declines or takes longer than [`SCAN_TIMEOUT`].
//!
//! Invariant: a query waits for a dead or frozen leader no longer than for an election. A scan itself may take longer,
//! as long as a majority keeps confirming its node.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::GroupKey;
use consensus::ring::RingView;
use futures::future::join_all;
use lifecycle::HiddenTraces;
use model::{LogIndex, NodeId, TenantId, TraceId};
use search::context::QueryContext;
use search::distributed::live_scan::{LiveResult, LiveScanResponse};
use search::distributed::remote_plan::{HiddenTraceList, RemotePlan};
use search::distributed::scan_request::{Pin, ScanQuery, ScanRequest, Tails};
use tokio::time::Instant;

use super::live_tails::{LiveGeneration, LogBound};
use super::query_snapshot::{LeaderPin, QueryPins};
use super::reader::Reader;
use backend::api_error::{ApiError, Kind};
use backend::querier::Consistency;
use peer::call::{CallError, LiveScan};

/// Timeout of one live scan, which normally takes under a second.
const SCAN_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which a leader is confirmed while its scan is outstanding.
const WATCH_EVERY: Duration = Duration::from_millis(500);
/// Requests for one generation before it is mirrored. Each change of its leader or its watermark takes one.
const ATTEMPTS_MAX: u32 = 6;
/// The pause before a node that is still the leader is asked again.
const PAUSE: Duration = Duration::from_millis(50);

/// The live scans of one plan for one tenant.
pub(super) struct LiveScans<'a> {
    reader: &'a Reader,
    tenant: &'a TenantId,
    consistency: Consistency,
    plan: &'a RemotePlan,
    hiding: &'a HiddenTraces,
    context: &'a QueryContext,
    results: Vec<Scanned>,
    /// Leaders found during this query. They override a local replica's opinion, which may be outdated.
    leaders: BTreeMap<GroupKey, NodeId>,
    failures: BTreeMap<GroupKey, u32>,
}

/// One leader's result.
struct Scanned {
    watermarks: Vec<(GroupKey, LogIndex)>,
    pin: Option<LeaderPin>,
    result: LiveResult,
}

/// The generations to ask each node for.
pub(super) type Round = BTreeMap<NodeId, Vec<LiveGeneration>>;

enum Outcome {
    Scanned(LiveResult),
    /// Ask again, at these leaders where they are known.
    Retry(Vec<Option<NodeId>>),
    Mirror,
    /// The query has exceeded a limit.
    Failed(ApiError),
}

impl<'a> LiveScans<'a> {
    pub(super) fn new(
        reader: &'a Reader,
        tenant: &'a TenantId,
        consistency: Consistency,
        plan: &'a RemotePlan,
        hiding: &'a HiddenTraces,
        context: &'a QueryContext,
    ) -> Self {
        Self {
            reader,
            tenant,
            consistency,
            plan,
            hiding,
            context,
            results: Vec::new(),
            leaders: BTreeMap::new(),
            failures: BTreeMap::new(),
        }
    }

    /// Removes from `generations` those that leaders scan, and returns the ones among them that have no result at
    /// `ring` yet. `None`: all are read here.
    pub(super) fn next_round(
        &mut self,
        ring: &RingView,
        pinning: Option<&QueryPins>,
        generations: &mut Vec<LiveGeneration>,
    ) -> Option<Round> {
        let tails = &self.reader.tails;
        let leader_of = |generation: &LiveGeneration| {
            let (key, preferred) = (generation.key, generation.sole_leader?);
            let has_failed = self.failures.get(&key).is_some_and(|count| *count >= ATTEMPTS_MAX)
                || pinning.is_some_and(|pinning| pinning.mirrors(key));
            let known = self.leaders.get(&key).copied().or_else(|| tails.known_leader(key));
            (!has_failed && !tails.has_no_quorum(key)).then_some((key, known.unwrap_or(preferred)))
        };
        let mut leaders: BTreeMap<GroupKey, NodeId> = generations.iter().filter_map(leader_of).collect();
        let is_led_here = |key: &GroupKey| tails.shards.get(*key).is_some_and(|replica| replica.group.is_leader());
        if leaders
            .iter()
            .all(|(key, leader)| *leader == tails.ring.node() && is_led_here(key))
        {
            self.results.clear();
            return None;
        }
        let scanned: Vec<_> = generations
            .extract_if(.., |one| leaders.contains_key(&one.key))
            .collect();
        self.results.retain(|scanned| {
            let is_valid =
                |(key, known): &(GroupKey, LogIndex)| leaders.contains_key(key) && watermark(ring, *key) == *known;
            scanned.watermarks.iter().all(is_valid)
        });
        for (key, _) in self.results.iter().flat_map(|scanned| &scanned.watermarks) {
            leaders.remove(key);
        }
        let mut round = Round::new();
        for generation in scanned {
            if let Some(leader) = leaders.get(&generation.key) {
                round.entry(*leader).or_default().push(generation);
            }
        }
        Some(round)
    }

    /// Asks the nodes of a round at once; with `pinning` they keep their snapshots. Returns whether all have sent results.
    ///
    /// Errors: the query has exceeded a limit at a leader.
    pub(super) async fn run(
        &mut self,
        ring: &RingView,
        pinning: Option<&QueryPins>,
        round: &Round,
    ) -> Result<bool, ApiError> {
        let (mut pins, mut asking) = (Vec::new(), Vec::new());
        for (node, generations) in round {
            let pin = pinning.map(|pinning| pinning.new_pin(*node));
            asking.push(self.ask(ring, *node, generations, pin.map(Pin::Take)));
            pins.push(pin);
        }
        let outcomes = join_all(asking).await;
        let mut is_complete = true;
        for (((&node, generations), pin), outcome) in round.iter().zip(pins).zip(outcomes) {
            let keys = generations.iter().map(|generation| generation.key);
            is_complete &= matches!(outcome, Outcome::Scanned(_));
            match outcome {
                Outcome::Scanned(result) => self.results.push(Scanned {
                    watermarks: watermarks(ring, generations),
                    pin: pin.map(|id| LeaderPin {
                        node,
                        generations: generations.clone(),
                        id,
                    }),
                    result,
                }),
                Outcome::Retry(leaders) => {
                    keys.clone().for_each(|key| *self.failures.entry(key).or_default() += 1);
                    let found = keys.zip(leaders).filter_map(|(key, leader)| Some((key, leader?)));
                    self.leaders.extend(found);
                }
                Outcome::Mirror => self.failures.extend(keys.map(|key| (key, ATTEMPTS_MAX))),
                Outcome::Failed(error) => return Err(error),
            }
        }
        Ok(is_complete)
    }

    /// The results, and the snapshots that the leaders keep.
    pub(super) fn into_results(self) -> (Vec<LiveResult>, Vec<LeaderPin>) {
        let (results, pins): (_, Vec<_>) = self.results.into_iter().map(|one| (one.result, one.pin)).unzip();
        (results, pins.into_iter().flatten().collect())
    }

    /// Has a leader scan the snapshot that it keeps. `None`: it no longer can.
    ///
    /// Errors: the query has exceeded a limit there.
    pub(super) async fn scan_pinned(&self, ring: &RingView, pin: &LeaderPin) -> Result<Option<LiveResult>, ApiError> {
        match self.ask(ring, pin.node, &pin.generations, Some(Pin::Use(pin.id))).await {
            Outcome::Scanned(result) => Ok(Some(result)),
            Outcome::Retry(_) | Outcome::Mirror => Ok(None),
            Outcome::Failed(error) => Err(error),
        }
    }

    async fn ask(&self, ring: &RingView, node: NodeId, generations: &[LiveGeneration], pin: Option<Pin>) -> Outcome {
        let is_in_ranges = |trace: &TraceId| {
            let hash = self.tenant.placement_hash(trace);
            generations.iter().any(|generation| generation.range.contains(hash))
        };
        let watermarks = watermarks(ring, generations).into_iter();
        let tails = Tails {
            ring_index: ring.applied,
            generations: watermarks.map(|(key, at)| ((key.shard, key.generation), at)).collect(),
            needs_majority: self.consistency != Consistency::Stale,
            pin,
        };
        let query = ScanQuery {
            tenant: self.tenant.clone(),
            limits: *self.context.budget.limits(),
            view: self.context.view.clone(),
            hidden: HiddenTraceList::of(&self.hiding.traces, &self.hiding.rules, is_in_ranges),
            plan: self.plan.clone(),
        };
        let mut confirmed_at = Instant::now();
        let response = tokio::select! {
            biased;
            () = tokio::time::sleep(SCAN_TIMEOUT) => return Outcome::Mirror,
            response = self.send(node, query, tails) => response,
            outcome = self.watch(node, generations, &mut confirmed_at) => return outcome,
        };
        match response {
            Ok(LiveScanResponse::Scanned(result)) => Outcome::Scanned(result),
            Ok(LiveScanResponse::Outdated(ring_index)) => match self.reader.has_applied(ring_index).await {
                true => Outcome::Retry(Vec::new()),
                false => Outcome::Mirror,
            },
            Ok(LiveScanResponse::NotLeader) if self.consistency != Consistency::Stale => {
                let leaders = self.find_leaders(generations, confirmed_at).await;
                if leaders.contains(&Some(node)) {
                    tokio::time::sleep(PAUSE).await;
                }
                Outcome::Retry(leaders)
            }
            Err(error) if error.kind == Kind::AnswerTooLarge => Outcome::Failed(error),
            Ok(LiveScanResponse::NotLeader | LiveScanResponse::Declined) | Err(_) => Outcome::Mirror,
        }
    }

    /// An unreachable node counts as one that does not lead.
    async fn send(&self, node: NodeId, query: ScanQuery, tails: Tails) -> Result<LiveScanResponse, ApiError> {
        let reader = self.reader;
        let Some(peers) = reader.peers.as_ref().filter(|_| node != reader.ring.node()) else {
            return reader.scan_tails(query, tails).await;
        };
        let scan = ScanRequest::Tails(query, tails).encode();
        let bytes = &reader.node_context.metrics.live_scan_bytes;
        bytes.inc_by(scan.len() as u64);
        match peers.ask(node, LiveScan { scan }, 2 * SCAN_TIMEOUT).await {
            Ok(response) => {
                bytes.inc_by(response.len() as u64);
                Ok(query::codec::decode(&response).unwrap_or(LiveScanResponse::Declined))
            }
            // A node that is still opening its shards leads none.
            Err(CallError::Transport(_) | CallError::NotLeader(_)) => Ok(LiveScanResponse::NotLeader),
            Err(CallError::Refused(refusal)) => Err(refusal),
            Err(CallError::Sealed | CallError::Malformed) => Ok(LiveScanResponse::Declined),
        }
    }

    /// Resolves once `node` no longer leads all of `generations`. Until then it advances `confirmed_at`.
    async fn watch(&self, node: NodeId, generations: &[LiveGeneration], confirmed_at: &mut Instant) -> Outcome {
        let tails = &self.reader.tails;
        loop {
            tokio::time::sleep(WATCH_EVERY).await;
            if self.consistency == Consistency::Stale {
                match generations.first() {
                    Some(first) if tails.responds(node, first.key, LogBound::Unconfirmed).await => continue,
                    _ => return Outcome::Mirror,
                }
            }
            let leaders = self.find_leaders(generations, *confirmed_at).await;
            if leaders.iter().any(|leader| *leader != Some(node)) {
                return Outcome::Retry(leaders);
            }
            *confirmed_at = Instant::now();
        }
    }

    async fn find_leaders(&self, generations: &[LiveGeneration], since: Instant) -> Vec<Option<NodeId>> {
        let tails = &self.reader.tails;
        join_all(
            generations
                .iter()
                .map(|generation| tails.find_leader(generation, since)),
        )
        .await
    }
}

fn watermark(ring: &RingView, key: GroupKey) -> LogIndex {
    ring.state.catalog.view().watermark(key).unwrap_or_default()
}

fn watermarks(ring: &RingView, generations: &[LiveGeneration]) -> Vec<(GroupKey, LogIndex)> {
    let keys = generations.iter().map(|generation| generation.key);
    keys.map(|key| (key, watermark(ring, key))).collect()
}
