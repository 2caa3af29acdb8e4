//! The copies that other nodes keep of the objects that they have written ([`shard::store::disk_cache`]).
//!
//! The id of a block or an object carries a mark of its writer, so no catalog has to say where a copy is. Scans go to that node
//! ([`crate::read::scan_peers`]), and [`PeerCopies`] asks it for the bytes that a query needs here, such as indexes.
//!
//! Invariants: a mark is only a hint. A node without the copy refuses, and the bucket is read. Bytes from a peer are not kept
//! on this node's disk.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use block::RangeReader;
use bytes::Bytes;
use consensus::ring::{NodeState, RingView};
use futures::future::BoxFuture;
use model::{BlockId, Clock, NodeId};
use peer::PeerTransport;
use peer::call::{CallError, ReadCopy};
use serde::{Deserialize, Serialize};
use shard::store::Store;
use shard::store::disk_cache::DiskCache;

use crate::membership::peer_backoff::PeerBackoff;
use crate::membership::ring::RingClient;

/// The bits of an id that name its writer. They leave 50 random ones for each millisecond.
const MARK: u128 = 0xff_ffff << MARK_SHIFT;
const MARK_SHIFT: u32 = 38;
/// Older blocks spread over all nodes, so that new nodes take their share of long scans.
const RECENT: Duration = Duration::from_secs(24 * 3_600);
/// A larger read goes to the bucket, which is better at it.
const BYTES_MAX: u64 = 8 << 20;
const TIMEOUT: Duration = Duration::from_secs(1);

/// The id with the mark of this writer.
pub(crate) fn marked(id: BlockId, writer: NodeId) -> BlockId {
    BlockId(id.0 & !MARK | (u128::from(writer.0) << MARK_SHIFT) & MARK)
}

/// The node among `nodes` that has recently written the block or object.
pub(crate) fn writer(mut nodes: impl Iterator<Item = NodeId>, id: BlockId, unix_nanos: u64) -> Option<NodeId> {
    let age = Duration::from_nanos(unix_nanos).saturating_sub(Duration::from_millis(id.unix_millis()));
    nodes.find(|node| age < RECENT && marked(id, *node) == id)
}

#[derive(Serialize, Deserialize)]
struct Request {
    object: String,
    ranges: Vec<Range<u64>>,
}

fn length(ranges: &[Range<u64>]) -> u64 {
    let lengths = ranges.iter().map(|range| range.end.saturating_sub(range.start));
    lengths.fold(0, u64::saturating_add)
}

/// Answers a [`ReadCopy`].
pub(crate) async fn serve(cache: Option<&DiskCache>, request: &[u8]) -> Result<Bytes, ApiError> {
    let read = async {
        let Request { object, ranges } = serde_json::from_slice(request).ok()?;
        let id = Store::object_of_key(&object).filter(|_| length(&ranges) <= BYTES_MAX)?;
        cache?.read_copy(id, &ranges).await
    };
    let parts = read
        .await
        .ok_or_else(|| ApiError::new(Kind::Unavailable, "the node has no such copy"))?;
    Ok(parts.concat().into())
}

/// Reads an object from its writer, or else through `inner`.
pub(super) struct PeerCopies {
    pub(super) inner: Arc<dyn RangeReader>,
    pub(super) ring: Arc<RingClient>,
    pub(super) peers: PeerTransport,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) backoff: PeerBackoff,
}

impl std::fmt::Debug for PeerCopies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerCopies").finish_non_exhaustive()
    }
}

impl PeerCopies {
    fn other_writer(&self, view: &RingView, object: &str) -> Option<NodeId> {
        let members = view.state.nodes.values().filter(|node| node.state != NodeState::Lost);
        let id = Store::object_of_key(object)?;
        let node = writer(members.map(|node| node.id), id.0, self.clock.unix_nanos())?;
        (node != self.ring.node() && !self.backoff.holds(node, self.clock.monotonic())).then_some(node)
    }

    async fn ask(&self, object: &str, ranges: &[Range<u64>]) -> Option<Vec<Bytes>> {
        let node = self
            .other_writer(&self.ring.ring_view(), object)
            .filter(|_| length(ranges) <= BYTES_MAX)?;
        let request = Request {
            object: object.to_owned(),
            ranges: ranges.to_vec(),
        };
        let request = serde_json::to_vec(&request).ok()?.into();
        let answer = self.peers.ask(node, ReadCopy { request }, TIMEOUT).await;
        if matches!(answer, Err(CallError::Transport(_))) {
            self.backoff.start(node, self.clock.monotonic());
        }
        let mut rest = answer.ok().filter(|bytes| bytes.len() as u64 == length(ranges))?;
        // A slice in the memory cache would keep the whole response alive.
        let part = |range| Bytes::copy_from_slice(&rest.split_to(length(std::slice::from_ref(range)) as usize));
        Some(ranges.iter().map(part).collect())
    }
}

impl RangeReader for PeerCopies {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        Box::pin(async move {
            match self.ask(object, ranges).await {
                Some(read) => Ok(read),
                None => self.inner.read(object, ranges).await,
            }
        })
    }

    fn read_again<'a>(
        &'a self,
        object: &'a Arc<str>,
        ranges: &'a [Range<u64>],
    ) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        self.inner.read_again(object, ranges)
    }

    fn damaged(&self, error: &block::Error) {
        self.inner.damaged(error);
    }

    fn open_local(&self, object: &str) -> Option<Arc<dyn block::LocalFile>> {
        self.inner.open_local(object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_its_writer_for_a_day_and_stays_a_key_of_ours() {
        let nodes = [NodeId(1), NodeId(u64::MAX), NodeId(0x1234_5678_9abc)];
        for node in nodes {
            let id = marked(BlockId::from_parts(1_000, u128::MAX / 3), node);
            assert_eq!(
                id,
                BlockId::from_parts(1_000, (id.0 >> 64 & 0xfff) << 62 | id.0 & ((1 << 62) - 1))
            );
            let found = |hours: u64| writer(nodes.into_iter(), id, hours * 3_600_000_000_000);
            assert_eq!([found(0), found(23), found(25)], [Some(node), Some(node), None]);
        }
    }
}
