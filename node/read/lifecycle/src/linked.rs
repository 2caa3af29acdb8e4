//! The traces that thinning keeps because a kept trace links to them.
//!
//! A producer is older than its consumers, so its block is thinned first. Each block within an hour of it is therefore asked
//! which traces its kept ones reach through links. All its neighbours need a block's answer, so it is cached until
//! spans arrive near that block.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use anyhow::bail;
use catalog::BlockRecord;
use model::TraceId;
use search::queries::linked::linked_from;
use search::queries::select::Target;
use search::snapshot::Snapshot;
use shard::read::cache::{CatalogContents, Key, Kind};

use crate::kept::KeepRules;
use crate::{HOUR_NANOS, Host, sorted};

/// A chain of links is followed this far from a trace that the rules keep.
const HOPS_MAX: usize = 4;

/// The blocks within an hour of `record`, in any hash range.
fn neighbours<'a>(
    snapshot: &'a Snapshot,
    record: &BlockRecord,
) -> impl Iterator<Item = &'a Arc<BlockRecord>> + use<'a> {
    let (times, from) = (record.times(), record.min_unix_nanos.saturating_sub(HOUR_NANOS));
    let later = snapshot.view.blocks_ending_from(&record.tenant, from);
    later.filter(move |other| other.times().is_near(&times, HOUR_NANOS))
}

/// The [`neighbours`] that have links.
async fn linking_blocks(
    host: &dyn Host,
    snapshot: &Snapshot,
    record: &BlockRecord,
) -> anyhow::Result<Vec<Arc<BlockRecord>>> {
    let (blocks, mut linking) = (host.background_context().blocks, Vec::new());
    for other in Vec::from_iter(neighbours(snapshot, record).cloned()) {
        let open = blocks.open(&snapshot.view, &other).await?;
        if (0..open.index().fences().len()).any(|group| open.index().may_have_links(group)) {
            linking.push(other);
        }
    }
    Ok(linking)
}

/// The traces that the kept traces of `record` reach through links, ascending.
async fn reached_from(
    host: &dyn Host,
    snapshot: &Arc<Snapshot>,
    record: &BlockRecord,
    rules: &KeepRules,
) -> anyhow::Result<Vec<TraceId>> {
    let selection = rules.select(host, snapshot, Target::Blocks(&[record.id])).await?;
    if let Some(missing) = selection.missing.first() {
        bail!("{missing}");
    }
    let blocks = linking_blocks(host, snapshot, record).await?;
    let mut frontier: Vec<TraceId> = selection.found.iter().map(|(trace, _)| *trace).collect();
    let mut reached = Vec::new();
    for _ in 0..HOPS_MAX {
        if frontier.is_empty() {
            break;
        }
        let linked = linked_from(snapshot, &blocks, frontier.into(), &host.background_context()).await?;
        frontier = sorted::difference(&linked, &reached);
        reached = sorted::union([&reached[..], &frontier]);
    }
    Ok(reached)
}

/// Traces that kept traces link to and that `record` may hold, ascending.
pub(crate) async fn to_block(
    host: &dyn Host,
    snapshot: &Snapshot,
    record: &BlockRecord,
    rules: &KeepRules,
) -> anyhow::Result<Vec<TraceId>> {
    // A trial does not see the hidden traces, so thinning must not use its answers.
    let rules_key = (
        &rules.queries,
        rules.percent.to_bits(),
        rules.classification,
        snapshot.hidden.len(),
    );
    let (context, mut linked) = (host.background_context(), Vec::new());
    let (mut pending, mut asked) = (linking_blocks(host, snapshot, record).await?, BTreeSet::new());
    while let Some(other) = pending.pop() {
        if !asked.insert(other.id) {
            continue;
        }
        // The answer also depends on the block's neighbours. Merging and thinning them keeps their time of arrival.
        let arrived = neighbours(snapshot, &other).map(|near| near.arrived_unix_nanos()).max();
        let inputs = BuildHasherDefault::<DefaultHasher>::default().hash_one((rules_key, arrived));
        let key = LinkedKey {
            block: other.id,
            inputs,
        };
        let reached = match context.caches.get(&key) {
            Some(reached) => reached,
            None => {
                // Leaders scan their tails for the times of one block, so each block needs a snapshot of its own.
                let target = Target::Blocks(&[other.id]);
                let later = Arc::new(
                    host.unfiltered_snapshot(&other.tenant, target, &rules.selecting)
                        .await?,
                );
                if later.view.block(other.id).is_none() {
                    // A merge has moved its spans.
                    pending.extend(linking_blocks(host, &later, record).await?);
                    continue;
                }
                let reached: Arc<[TraceId]> = reached_from(host, &later, &other, rules).await?.into();
                context.caches.insert(key, Arc::clone(&reached));
                reached
            }
        };
        linked.extend(reached.iter().filter(|trace| record.may_contain(trace)));
    }
    Ok(sorted::union([linked.as_slice()]))
}

/// The traces that a block's kept traces link to.
#[derive(Debug, PartialEq, Eq, Hash)]
struct LinkedKey {
    block: model::BlockId,
    /// A hash of the tenant's `keep` rules and of the block's neighbours.
    inputs: u64,
}

impl Key for LinkedKey {
    type Value = Arc<[TraceId]>;
    const KIND: Kind = Kind::LinkedTraces;

    fn heap_bytes(&self, traces: &Self::Value) -> usize {
        size_of_val(&**traces)
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.block)
    }
}
