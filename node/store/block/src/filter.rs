//! Reads and probes a section's Bloom filters, which rule out trace ids. A stored block may also have filters of
//! attribute values, which queries do not read.

pub(crate) mod paged;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use model::TraceId;

use crate::bloom;
use crate::error::{Error, Result};
use crate::format::TRACE_FILTER_BITS;
use crate::index::BlockIndex;
use crate::locator::{self, ANY_RUN};
use crate::range::{RangeReader, read_checked};
use crate::schema::AttributeKey;
use crate::section::{
    LOCATOR_SEED, OVERFLOW_SEED, TRACE_CHECK_SEED, TRACE_SEED, read_directory, read_filters, trace_check,
};

/// A trace id hashed once, for probing the filters of many blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceHash {
    id: u64,
    check: u64,
}

impl From<&TraceId> for TraceHash {
    fn from(trace: &TraceId) -> Self {
        let id = bloom::hash(TRACE_SEED, &trace.0);
        let check = trace_check(id);
        Self { id, check }
    }
}

/// The trace-id filters of a section. They can be read without its attribute filters. The default accepts every trace.
#[derive(Debug, Clone, Default)]
pub struct TraceFilter {
    pub ids: Bytes,
    pub checks: Bytes,
    pub locator: Bytes,
    /// In place of the filters: the runs of a few traces, by their hashes.
    pub probed: BTreeMap<u64, Option<u16>>,
}

impl TraceFilter {
    /// Reads the start of a bloom section with about `traces` traces: one request, rarely two.
    pub async fn read(reader: &Arc<dyn RangeReader>, object: &str, section: Range<u64>, traces: u64) -> Result<Self> {
        let object: Arc<str> = object.into();

        let expected = paged::bytes_before_filters(traces) + Self::bytes_for(traces);
        let front = section.start..section.end.min(section.start.saturating_add(expected as u64));
        let corrupt = || Error::corrupt(&object, section.start, "bloom section");
        // `None`: the trace filters extend beyond these bytes.
        let open = |bytes: Bytes| {
            let mut opened = Self::default();
            for place in read_directory(&bytes).ok_or_else(corrupt)? {
                let filter = match place.seed {
                    TRACE_SEED => &mut opened.ids,
                    TRACE_CHECK_SEED => &mut opened.checks,
                    LOCATOR_SEED => &mut opened.locator,
                    _ => continue,
                };
                if place.range.end > bytes.len() {
                    return Ok(None);
                }
                *filter = bytes.slice_ref(place.of(&bytes).ok_or_else(corrupt)?);
            }
            Ok(Some(opened))
        };
        if let Some(opened) = read_checked(reader, &object, front, open).await? {
            return Ok(opened);
        }
        let whole = read_checked(reader, &object, section.clone(), open).await?;
        whole.ok_or_else(corrupt)
    }

    /// False only if the trace is not in the section.
    pub fn may_contain(&self, trace: TraceHash) -> bool {
        bloom::may_contain(&self.ids, trace.id)
            && bloom::may_contain(&self.checks, trace.check)
            && self.run_of(trace).is_some()
    }

    fn run_of(&self, trace: TraceHash) -> Option<u16> {
        self.probed
            .get(&trace.id)
            .copied()
            .unwrap_or_else(|| locator::run_of(&self.locator, trace.id))
    }

    /// The row groups that may hold a trace: none, one, or several adjacent ones for a split trace.
    pub fn groups_of_trace(&self, index: &BlockIndex, trace: &TraceId) -> Range<usize> {
        let hash = TraceHash::from(trace);
        if !self.may_contain(hash) {
            return 0..0;
        }
        match self.run_of(hash) {
            Some(ANY_RUN) | None => index.groups_of_trace(trace),
            Some(run) => index.groups_in_run(run.into(), trace),
        }
    }

    /// About the most bytes that the filters of so many traces take.
    pub fn bytes_for(traces: u64) -> usize {
        bloom::bytes_for(
            usize::try_from(traces).unwrap_or(usize::MAX / 64),
            TRACE_FILTER_BITS + locator::BITS_PER_KEY,
        )
    }

    /// The size of the filters. They share their memory with [`Filters`] if they were taken from one.
    pub fn memory_bytes(&self) -> usize {
        self.ids.len() + self.checks.len() + self.locator.len()
    }
}

impl BlockIndex {
    /// False only if the lists of keys and values show that no span has `attribute` with the string `value`.
    pub fn may_have_text(&self, attribute: &AttributeKey, value: &[u8]) -> bool {
        deciding_seeds(self, attribute, value).is_none_or(|seeds| !seeds.is_empty())
    }
}

/// The filters of which one has to accept a string that the section holds; `None` if no filter can rule it out.
fn deciding_seeds(index: &BlockIndex, attribute: &AttributeKey, value: &[u8]) -> Option<Vec<u64>> {
    let Some(number) = index.catalogue_number(attribute) else {
        return index.lacks_key(&attribute.key).then(Vec::new);
    };
    if let Some(is_listed) = index.lists_value(number, value) {
        return (!is_listed).then(Vec::new);
    }
    let mut fences = index.fences().iter();
    let is_in_overflow = fences.any(|f| f.overflow_is_open || f.overflow_keys.binary_search(&number).is_ok());
    let own = index.attribute_column(attribute).map(|_| attribute.seed());
    Some(own.into_iter().chain(is_in_overflow.then_some(OVERFLOW_SEED)).collect())
}

/// All Bloom filters of a section. Meant to be cached; 4 bytes per trace and about 0.5 per span.
#[derive(Debug, Clone)]
pub struct Filters {
    bytes: Bytes,
    by_seed: Vec<(u64, Range<usize>)>,
}

impl Filters {
    /// Opens a bloom section. Every filter's CRC is checked here, once.
    pub fn open(object: &Arc<str>, offset: u64, bytes: Bytes) -> Result<Self> {
        let by_seed = read_filters(&bytes).ok_or_else(|| Error::corrupt(object, offset, "bloom section"))?;
        Ok(Self { bytes, by_seed })
    }

    /// Reads a bloom section with one request. It needs no index, so both can be read concurrently.
    pub async fn read(reader: &Arc<dyn RangeReader>, object: &str, range: Range<u64>) -> Result<Self> {
        let object: Arc<str> = object.into();
        let open = |bytes| Self::open(&object, range.start, bytes);
        read_checked(reader, &object, range.clone(), open).await
    }

    /// Only the trace-id filters.
    pub fn of_traces(&self) -> TraceFilter {
        let part = |seed| {
            self.filter(seed)
                .map_or_else(Bytes::new, |part| self.bytes.slice_ref(part))
        };
        TraceFilter {
            ids: part(TRACE_SEED),
            checks: part(TRACE_CHECK_SEED),
            locator: part(LOCATOR_SEED),
            probed: BTreeMap::new(),
        }
    }

    fn filter(&self, seed: u64) -> Option<&[u8]> {
        let (_, range) = self.by_seed.iter().find(|(s, _)| *s == seed)?;
        self.bytes.get(range.clone())
    }

    /// False only if the trace is not in the section.
    pub fn may_contain_trace(&self, trace: &TraceId) -> bool {
        self.of_traces().may_contain(trace.into())
    }

    /// False only if no span of the section has `attribute` with the string `value`. Uses the filter of the attribute's
    /// column, the list of its values, or the filter of the overflow, whichever applies.
    pub fn may_contain(&self, index: &BlockIndex, attribute: &AttributeKey, value: &[u8]) -> bool {
        let hash = bloom::hash(attribute.seed(), value);
        let may_hold = |seed| self.filter(seed).is_none_or(|f| bloom::may_contain(f, hash));
        deciding_seeds(index, attribute, value).is_none_or(|seeds| seeds.into_iter().any(may_hold))
    }

    /// Bytes held on the heap.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.len()
    }
}
