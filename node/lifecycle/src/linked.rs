//! The traces that thinning keeps because a kept trace links to them.
//!
//! A producer is older than its consumers, so its block is thinned first. Each block within an hour of it is therefore asked
//! which traces its kept ones reach through links. A block's answer is cached, because all its neighbours need it.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use anyhow::bail;
use catalog::BlockRecord;
use model::TraceId;
use search::linked::linked_from;
use search::select::{Rules, Target};
use search::snapshot::Snapshot;

use crate::{HOUR_NANOS, Host, select, sorted};

/// A chain of links is followed this far from a trace that the rules keep.
const HOPS_MAX: usize = 4;

/// The blocks with links within an hour of `record`, in any hash range.
async fn linking_blocks(
    host: &dyn Host,
    snapshot: &Snapshot,
    record: &BlockRecord,
) -> anyhow::Result<Vec<Arc<BlockRecord>>> {
    let (blocks, mut linking) = (host.background_context().blocks, Vec::new());
    let times = record.times();
    let later = snapshot
        .view
        .blocks_ending_from(&record.tenant, record.min_unix_nanos.saturating_sub(HOUR_NANOS));
    let near: Vec<_> = later
        .filter(|other| other.times().is_near(&times, HOUR_NANOS))
        .cloned()
        .collect();
    for other in near {
        let open = blocks.open(&snapshot.view, &other).await?;
        if (0..open.index().fences().len()).any(|group| open.index().may_have_links(group)) {
            linking.push(other);
        }
    }
    Ok(linking)
}

/// The traces that the kept traces of `record` reach through links, ascending.
async fn reached_from(host: &dyn Host, record: &BlockRecord, rules: &Arc<Rules>) -> anyhow::Result<Vec<TraceId>> {
    let target = Target::Blocks(&[record.id]);
    let snapshot = Arc::new(host.unfiltered_snapshot(&record.tenant, target, rules).await?);
    let selection = select(host, &snapshot, target, rules).await;
    if let Some(missing) = selection.missing.first() {
        bail!("{missing}");
    }
    let blocks = linking_blocks(host, &snapshot, record).await?;
    let mut frontier: Vec<TraceId> = selection.found.iter().map(|(trace, _)| *trace).collect();
    let mut reached = Vec::new();
    for _ in 0..HOPS_MAX {
        if frontier.is_empty() {
            break;
        }
        let linked = linked_from(&snapshot, &blocks, frontier.into(), &host.background_context()).await?;
        frontier = sorted::difference(&linked, &reached);
        reached = sorted::union([&reached[..], &frontier]);
    }
    Ok(reached)
}

/// Traces that kept traces link to and that `record` may hold, ascending. `rules_key` identifies `rules`.
pub(crate) async fn to_block(
    host: &dyn Host,
    snapshot: &Snapshot,
    record: &BlockRecord,
    rules: &Arc<Rules>,
    rules_key: (&[String], u64),
) -> anyhow::Result<Vec<TraceId>> {
    let (context, mut linked) = (host.background_context(), Vec::new());
    let rules_hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(rules_key);
    for other in linking_blocks(host, snapshot, record).await? {
        let (cache, key) = (&context.caches.linked_traces, (other.id, rules_hash));
        let reached = match cache.get(&key) {
            Some(reached) => reached,
            None => {
                let reached: Arc<[TraceId]> = reached_from(host, &other, rules).await?.into();
                cache.insert(key, Arc::clone(&reached));
                reached
            }
        };
        linked.extend(reached.iter().filter(|trace| record.may_contain(trace)));
    }
    Ok(sorted::union([linked.as_slice()]))
}
