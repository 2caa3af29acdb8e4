//! The one request by which a node has another evaluate a plan, on row groups ([`crate::distributed::remote_scan`]) or on the live spans that it
//! leads ([`crate::distributed::live_scan`]).
//!
//! Only nodes of the same minor version ([`FORMAT`]) scan for each other. Any other refuses, and the coordinating node reads the row
//! groups or mirrors the live spans itself. So a new kind of plan, or a corrected result, needs no feature level.

use std::sync::Arc;

use bytes::Bytes;
use model::{BlockId, Generation, LogIndex, ShardId, TenantId, TraceId};
use query::answer::Place;
use query::budget::Limits;
use query::codec::{Codec, Malformed, decode};
use query::view::View;
use query::{impl_codec, impl_enum_codec};

use crate::distributed::remote_plan::{HiddenTraceList, RemotePlan};

/// Begins every request. A patch release that changes a request, a response or the result of a plan raises the revision.
pub const FORMAT: &[u8] = concat!(
    env!("CARGO_PKG_VERSION_MAJOR"),
    ".",
    env!("CARGO_PKG_VERSION_MINOR"),
    "r1;"
)
.as_bytes();

#[derive(Debug, Clone)]
pub enum ScanRequest {
    RowGroups(ScanQuery, RowGroups),
    Tails(ScanQuery, Tails),
    /// Lets a leader drop the snapshot of a [`Pin`].
    Release(u64),
}

#[derive(Debug, Clone)]
pub struct ScanQuery {
    pub tenant: TenantId,
    pub plan: RemotePlan,
    pub limits: Limits,
    pub hidden: HiddenTraceList,
    pub view: Option<Arc<View>>,
}

#[derive(Debug, Clone)]
pub struct RowGroups {
    /// Row group numbers, by block.
    pub groups: Vec<(BlockId, Vec<usize>)>,
    /// Traces that may have spans in other chunks.
    pub split: Vec<TraceId>,
    /// Traces ranked after this position cannot be in the result.
    pub floor: Option<Place>,
}

#[derive(Debug, Clone)]
pub struct Tails {
    /// The entry of the ring's log that gave the coordinating node its catalog. The leader's must not be older.
    pub ring_index: LogIndex,
    /// The generations, with their watermarks in that catalog.
    pub generations: Vec<((ShardId, Generation), LogIndex)>,
    /// Whether a majority has to confirm the leader.
    pub needs_majority: bool,
    /// `None` for a query of one step.
    pub pin: Option<Pin>,
}

/// A leader's snapshot that several steps of one query read. The coordinating node draws its id at random.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pin {
    /// The leader keeps the snapshot of this request.
    Take(u64),
    /// The leader scans the snapshot that it has kept, and declines if it no longer has it.
    Use(u64),
}

impl_codec! {
    ScanQuery { tenant, plan, limits, hidden, view }
    RowGroups { groups, split, floor }
    Tails { ring_index, generations, needs_majority, pin }
}

impl_enum_codec! {
    ScanRequest { 0: RowGroups(query, source), 1: Tails(query, source), 2: Release(pin) }
    Pin { 0: Take(id), 1: Use(id) }
}

impl ScanRequest {
    pub fn encode(&self) -> Bytes {
        let mut out = FORMAT.to_vec();
        self.write(&mut out);
        out.into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        match decode(bytes.strip_prefix(FORMAT).ok_or(Malformed)?)? {
            Self::RowGroups(query, _) | Self::Tails(query, _) if !query.plan.is_valid(&query.hidden) => Err(Malformed),
            request => Ok(request),
        }
    }
}
