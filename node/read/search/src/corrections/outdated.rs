//! Lets queries use a merged block's last correction while late spans keep arriving for its traces.
//!
//! The answer then counts those spans by themselves, as it did while they were in a flushed block. It is provisional from the start
//! of the earliest one, and not from the start of the block.

use model::{BlockId, TenantId};
use shard::read::cache::{CatalogContents, Key, Kind};

use super::measures::Measure;
use super::overlap::Overlap;
use super::seams::HashesByTime;
use super::{CachedCorrection, Corrector};

#[derive(Debug, PartialEq, Eq, Hash)]
struct LastKey {
    tenant: TenantId,
    own: BlockId,
    measure: String,
}

/// The correction that was last computed for a block.
#[derive(Clone, Default)]
struct Last {
    /// `None` if the block shared no trace.
    correction: Option<CachedCorrection>,
    /// The earlier blocks that were no seams.
    other_blocks: Vec<BlockId>,
    seam_spans: HashesByTime,
}

impl Key for LastKey {
    type Value = Last;
    const KIND: Kind = Kind::Correction;

    fn heap_bytes(&self, last: &Last) -> usize {
        let of_correction = last.correction.as_ref().map_or(0, |cached| cached.bytes);
        of_correction + size_of_val(last.other_blocks.as_slice()) + last.seam_spans.heap_bytes() + self.measure.len()
    }

    fn is_current(&self, last: &Last, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.own) && last.other_blocks.iter().all(|id| stored.has_block(*id))
    }
}

/// A correction that lacks the spans from some time on.
pub(super) struct Outdated {
    pub(super) correction: Option<CachedCorrection>,
    pub(super) from_unix_nanos: u64,
}

impl Last {
    /// Without its correction. `None` while the overlap's traces are not known.
    fn of(overlap: &Overlap) -> Option<Self> {
        let earlier = &overlap.sides.first()?.blocks;
        overlap.traces.as_ref()?;
        let seam_spans = HashesByTime::of(overlap.seam_spans.as_deref().unwrap_or_default());
        let others = earlier.iter().filter(|record| !record.is_seam());
        Some(Self {
            correction: None,
            other_blocks: others.map(|record| record.id).collect(),
            seam_spans,
        })
    }
}

impl Corrector<'_> {
    /// `None` if the block will soon be merged, or if the correction might show a trace that is being erased.
    fn last_key<M: Measure>(&self, measure: &M, overlap: &Overlap) -> Option<LastKey> {
        let own = overlap.own.as_ref();
        let own = own.filter(|_| !overlap.is_unmerged && self.snapshot.hidden.is_empty())?;
        Some(LastKey {
            tenant: self.snapshot.tenant.clone(),
            own: own.id,
            measure: measure.key(),
        })
    }

    /// The overlap's traces must be known.
    pub(super) fn remember<M: Measure>(&self, measure: &M, overlap: &Overlap, correction: Option<CachedCorrection>) {
        if let Some((key, last)) = self.last_key(measure, overlap).zip(Last::of(overlap)) {
            self.context.caches.insert(key, Last { correction, ..last });
        }
    }

    /// The block's last correction, if only the spans in its seams have changed since. A block without one counts as corrected
    /// for no span, if all these spans are recent.
    pub(super) fn outdated<M: Measure>(&self, measure: &M, overlap: &Overlap) -> Option<Outdated> {
        let present = Last::of(overlap)?;
        let last = self.context.caches.get(&self.last_key(measure, overlap)?);
        let is_known = last.is_some();
        let last = last.unwrap_or_default();
        let from_unix_nanos = last.seam_spans.first_difference(&present.seam_spans)?;
        let is_usable =
            last.other_blocks == present.other_blocks && (is_known || from_unix_nanos >= self.in_flight_from);
        is_usable.then_some(Outdated {
            correction: last.correction,
            from_unix_nanos,
        })
    }
}
