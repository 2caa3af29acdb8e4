//! The messages of a live scan (query pushdown): the leader of a hash range evaluates a query on its live spans, and
//! sends a mergeable result instead of the spans.
//!
//! ```text
//! coordinating node                           leader
//! catalog ─► plan, watermarks ──────────────► its tails above the same watermarks
//!                                             + the rows of their traces in blocks ─► the same query
//! blocks, without the claimed traces ◄─────── result, claimed traces
//! ```
//! The work is divided so that the merged result is that of one node:
//!
//! | the query | the leader | the coordinating node |
//! |---|---|---|
//! | joins traces | evaluates each live trace whole, and *claims* those that may also be in blocks | treats claimed traces as split, and never joins them |
//! | counts each span once | the same, but claims only the traces of which a span has a copy in a block | the same |
//! | ignores duplicates | scans its tails | scans the blocks |
//!
//! Both sides need the same watermarks, not the same revision of the catalog: merges do not change which spans are in
//! blocks. [`crate::live_worker`] is the leader's side.
//!
//! A query of several steps has each leader keep the snapshot of its first step for the later ones ([`Pin`]).
//!
//! Out of scope: finding and confirming the leaders, transport (`server`).

use std::sync::Arc;

use bytes::Bytes;
use catalog::GroupKey;
use hashbrown::HashSet;
use model::{Generation, LogIndex, ShardId, TenantId, TraceId};
use query::budget::{Budget, Limits};
use query::codec::{Codec, Malformed, read_bytes, write_bytes};
use query::view::View;

use crate::context::QueryContext;
use crate::remote_plan::{Hidden, RemotePlan};
use crate::stats::ScanStats;

const FORMAT: u8 = 1;
/// From feature level 3 on, a request may begin with one of these bytes and the id of a pin.
const TAKE_PIN: u8 = 2;
const USE_PIN: u8 = 3;
const RELEASE_PIN: u8 = 4;

/// A leader's snapshot that several steps of one query read. The coordinating node draws its id at random.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pin {
    /// The leader keeps the snapshot of this request.
    Take(u64),
    /// The leader scans the snapshot that it has kept, and declines if it no longer has it.
    Use(u64),
}

impl Pin {
    /// The message that lets a leader drop a snapshot. Its response is [`LiveScanResponse::Declined`].
    pub fn encode_release(id: u64) -> Bytes {
        query::codec::encode(&(RELEASE_PIN, id)).into()
    }

    /// The id in such a message; `None` for any other.
    pub fn decode_release(bytes: &[u8]) -> Option<u64> {
        query::codec::decode(bytes.strip_prefix(&[RELEASE_PIN])?).ok()
    }
}

/// The live spans that one node is to scan.
#[derive(Debug, Clone)]
pub struct LiveScanRequest {
    pub tenant: TenantId,
    /// The entry of the ring's log that gave the coordinating node its catalog. The leader's must not be older.
    pub ring_index: LogIndex,
    /// The generations, with their watermarks in that catalog.
    pub generations: Vec<(GroupKey, LogIndex)>,
    /// Whether a majority has to confirm the leader.
    pub needs_majority: bool,
    pub limits: Limits,
    pub hidden: Hidden,
    pub plan: RemotePlan,
    /// `None` for a query of one step.
    pub pin: Option<Pin>,
    /// An optional last field, which nodes below feature level 3 refuse.
    pub view: Option<Arc<View>>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum LiveScanResponse {
    Scanned(LiveResult),
    /// The node does not lead one of the generations, or no majority confirms it.
    NotLeader,
    /// A watermark or the shard map has changed; the ring's entry at this index includes the change.
    Outdated(LogIndex),
    /// The node cannot evaluate the plan, or its result is too large. The spans have to be copied.
    Declined,
}

/// One leader's part of a query's result.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LiveResult {
    /// The encoded partial result, whose type depends on the plan.
    pub(crate) found: Bytes,
    /// Traces that the result covers entirely, although blocks may hold parts of them.
    pub(crate) claimed: Vec<TraceId>,
    /// The earliest time of the blocks in which the leader found claimed traces.
    pub(crate) claimed_from_unix_nanos: u64,
    /// Whether the tenant has live spans there.
    pub(crate) has_spans: bool,
    pub stats: ScanStats,
}

impl LiveScanRequest {
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self.pin {
            Some(Pin::Take(id)) => (TAKE_PIN, id).write(&mut out),
            Some(Pin::Use(id)) => (USE_PIN, id).write(&mut out),
            None => out.push(FORMAT),
        }
        self.tenant.as_str().to_owned().write(&mut out);
        (self.ring_index.0, self.needs_majority).write(&mut out);
        let generations = self.generations.iter();
        let numbers = generations.map(|(key, watermark)| ((key.shard.0, key.generation.0), watermark.0));
        numbers.collect::<Vec<_>>().write(&mut out);
        self.limits.write(&mut out);
        self.hidden.write(&mut out);
        self.plan.write(&mut out);
        self.view.iter().for_each(|view| view.write(&mut out));
        out.into()
    }

    pub fn decode(mut bytes: &[u8]) -> Result<Self, Malformed> {
        let from = &mut bytes;
        let pin = match u8::read(from)? {
            FORMAT => None,
            TAKE_PIN => Some(Pin::Take(Codec::read(from)?)),
            USE_PIN => Some(Pin::Use(Codec::read(from)?)),
            _ => return Err(Malformed),
        };
        let tenant = TenantId::new(&String::read(from)?).map_err(|_| Malformed)?;
        let (ring_index, needs_majority) = Codec::read(from)?;
        let generations = Vec::<((u32, u64), u64)>::read(from)?.into_iter();
        let generations = generations.map(|((shard, generation), watermark)| {
            let (shard, generation) = (ShardId(shard), Generation(generation));
            (GroupKey { shard, generation }, LogIndex(watermark))
        });
        let request = Self {
            tenant,
            ring_index: LogIndex(ring_index),
            generations: generations.collect(),
            needs_majority,
            limits: Codec::read(from)?,
            hidden: Codec::read(from)?,
            plan: Codec::read(from)?,
            pin,
            view: (!from.is_empty()).then(|| Codec::read(from)).transpose()?,
        };
        from.is_empty().then_some(request).ok_or(Malformed)
    }
}

impl LiveScanResponse {
    pub fn encode(&self) -> Bytes {
        let mut out = vec![FORMAT];
        match self {
            Self::Scanned(result) => {
                out.push(0);
                write_bytes(&result.found, &mut out);
                result.claimed.write(&mut out);
                (result.claimed_from_unix_nanos, result.has_spans).write(&mut out);
                result.stats.write_scanned(&mut out);
                result.stats.joined.write(&mut out);
            }
            Self::NotLeader => out.push(1),
            Self::Outdated(ring_index) => (2_u8, ring_index.0).write(&mut out),
            Self::Declined => out.push(3),
        }
        out.into()
    }

    pub fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        let from = &mut bytes.strip_prefix(&[FORMAT]).ok_or(Malformed)?;
        let response = match u8::read(from)? {
            0 => {
                let mut result = LiveResult {
                    found: bytes.slice_ref(read_bytes(from)?),
                    claimed: Codec::read(from)?,
                    claimed_from_unix_nanos: Codec::read(from)?,
                    has_spans: Codec::read(from)?,
                    stats: ScanStats::read_scanned(from)?,
                };
                result.stats.joined = Codec::read(from)?;
                Self::Scanned(result)
            }
            1 => Self::NotLeader,
            2 => Self::Outdated(LogIndex(Codec::read(from)?)),
            3 => Self::Declined,
            _ => return Err(Malformed),
        };
        from.is_empty().then_some(response).ok_or(Malformed)
    }
}

/// The results of the leaders that scanned their tails for one plan.
#[derive(Debug, Default)]
pub struct ScannedTails {
    pub(crate) results: Vec<LiveResult>,
    pub(crate) claimed: Arc<HashSet<TraceId>>,
    pub(crate) claimed_from_unix_nanos: u64,
    held: Option<(Budget, usize)>,
}

impl Drop for ScannedTails {
    fn drop(&mut self) {
        if let Some((budget, bytes)) = &self.held {
            budget.release(*bytes);
        }
    }
}

impl ScannedTails {
    /// Charges the results to `budget` until they are dropped.
    ///
    /// Errors: budget errors.
    pub fn new(results: Vec<LiveResult>, budget: &Budget) -> query::Result<Self> {
        // The hash set of the claimed traces takes up to twice their size.
        let bytes = |result: &LiveResult| result.found.len() + 3 * size_of_val(result.claimed.as_slice());
        let bytes = results.iter().map(bytes).sum();
        budget.hold(bytes)?;
        let claiming = || results.iter().filter(|result| !result.claimed.is_empty());
        let earliest = claiming().map(|result| result.claimed_from_unix_nanos).min();
        Ok(Self {
            claimed: Arc::new(claiming().flat_map(|result| &result.claimed).copied().collect()),
            claimed_from_unix_nanos: earliest.unwrap_or(u64::MAX),
            results,
            held: Some((budget.clone(), bytes)),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.results.is_empty()
    }

    /// Passes each encoded result to `merge`, on a query thread, and adds the leaders' cost to `stats` and the budget.
    /// `merge` returns false for a result that it cannot decode, which makes the answer partial.
    pub(crate) async fn merge(
        self: &Arc<Self>,
        tenant: &TenantId,
        context: &QueryContext,
        stats: &mut ScanStats,
        mut merge: impl FnMut(&[u8], &Budget) -> query::Result<bool> + Send + 'static,
    ) -> query::Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        // The budget that never yields the CPU slot, because `merge` takes locks.
        let (scanned, budget) = (Arc::clone(self), context.budget.clone());
        let merging = context.compute(tenant, move |_| {
            let mut cost = ScanStats::default();
            for result in &scanned.results {
                result.stats.charge(&budget)?;
                cost.add(result.stats.clone());
                if !merge(&result.found, &budget)? {
                    cost.jobs += 1;
                    cost.missing.push(MALFORMED.to_owned());
                }
            }
            Ok(cost)
        });
        stats.add(merging.await?);
        Ok(())
    }
}

pub(crate) const MALFORMED: &str = "live spans of another node: its result cannot be read";
