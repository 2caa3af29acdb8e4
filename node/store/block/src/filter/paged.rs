//! Probes the filters of a clustered section for a few traces, and reads only the pages that decide on them.
//!
//! A large block often shares one or two traces with late spans in a small block. Its filters take megabytes.
//!
//! ```text
//! directory │ a CRC for each page of the two filters │ locator │ Bloom filter
//! └────────── the first read, with the locator's first page ┘
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use model::TraceId;

use super::{TraceFilter, TraceHash};
use crate::bloom::{self, BLOCK_BYTES};
use crate::error::{Error, Kind, Result};
use crate::locator::Head;
use crate::page::crc32;
use crate::range::RangeReader;
use crate::section::{DIRECTORY_BYTES_MAX, LOCATOR_SEED, PAGE_CHECKSUMS_SEED, TRACE_SEED, read_directory};

/// Part of the format.
const PAGE_BYTES: usize = 4 << 10;
/// The requests for one trace cost about as much as reading this many bytes.
const BYTES_PER_PROBE: usize = 128 << 10;

pub(crate) fn checksums(locator: &[u8], ids: &[u8]) -> Vec<u8> {
    let pages = locator.chunks(PAGE_BYTES).chain(ids.chunks(PAGE_BYTES));
    let mut out = Vec::from_iter(pages.flat_map(|page| crc32(page).to_le_bytes()));
    out.resize(out.len().next_multiple_of(BLOCK_BYTES), 0);
    out
}

/// About the most bytes that precede the filters of so many traces.
pub(super) fn bytes_before_filters(traces: u64) -> usize {
    DIRECTORY_BYTES_MAX + TraceFilter::bytes_for(traces) / PAGE_BYTES * size_of::<u32>()
}

/// One filter of a section.
struct PagedFilter<'a> {
    /// In the section.
    range: Range<usize>,
    checksums: &'a [[u8; 4]],
}

/// Verified pages of a filter, by their numbers.
struct Pages(BTreeMap<usize, Bytes>);

/// The content of the first read.
struct Front<'a> {
    ids: PagedFilter<'a>,
    locator: PagedFilter<'a>,
    head: Head,
}

struct SectionReader<'a> {
    reader: &'a Arc<dyn RangeReader>,
    object: Arc<str>,
    start: u64,
}

impl PagedFilter<'_> {
    fn page(&self, number: usize) -> Range<usize> {
        let start = self.range.start + number * PAGE_BYTES;
        start..self.range.end.min(start + PAGE_BYTES)
    }

    fn is_intact(&self, number: usize, page: &[u8]) -> bool {
        self.checksums.get(number) == Some(&crc32(page).to_le_bytes())
    }
}

impl Pages {
    /// The rest of the page from one of the offsets that were read.
    fn at(&self, offset: usize) -> &[u8] {
        &self.0[&(offset / PAGE_BYTES)][offset % PAGE_BYTES..]
    }
}

impl<'a> Front<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let directory = read_directory(bytes)?;
        let place = |seed| {
            directory
                .iter()
                .find(|place| place.seed == seed && !place.range.is_empty())
        };
        let locator = PagedFilter {
            range: place(LOCATOR_SEED)?.range.clone(),
            checksums: place(PAGE_CHECKSUMS_SEED)?.of(bytes)?.as_chunks().0,
        };
        let ids = PagedFilter {
            range: place(TRACE_SEED)?.range.clone(),
            checksums: locator.checksums.get(locator.range.len().div_ceil(PAGE_BYTES)..)?,
        };
        let first_page = bytes.get(locator.page(0)).filter(|page| locator.is_intact(0, page))?;
        Some(Self {
            head: Head::read(first_page, locator.range.len())?,
            ids,
            locator,
        })
    }
}

impl SectionReader<'_> {
    async fn pages(&self, filter: &PagedFilter<'_>, offsets: Vec<usize>) -> Result<Pages> {
        let numbers = BTreeSet::from_iter(offsets.into_iter().map(|offset| offset / PAGE_BYTES));
        let ranges = Vec::from_iter(
            numbers
                .iter()
                .map(|number| filter.page(*number))
                .map(|page| self.start + page.start as u64..self.start + page.end as u64),
        );
        let read = self.reader.read(&self.object, &ranges).await?;
        let intact = BTreeMap::from_iter(
            numbers
                .into_iter()
                .zip(read)
                .filter(|(number, page)| filter.is_intact(*number, page)),
        );
        if intact.len() < ranges.len() {
            return Err(Error::corrupt(&self.object, self.start, "bloom section"));
        }
        Ok(Pages(intact))
    }

    async fn probe(&self, front: Front<'_>, traces: &[TraceId]) -> Result<TraceFilter> {
        let mut hashes = Vec::from_iter(traces.iter().map(|trace| TraceHash::from(trace).id));
        let mut probed = BTreeMap::from_iter(hashes.iter().map(|hash| (*hash, None)));

        let offset_of = |hash: &u64| bloom::offset_of(*hash, front.ids.range.len());
        let offsets = hashes.iter().map(offset_of).collect();
        let ids = self.pages(&front.ids, offsets).await?;
        hashes.retain(|hash| bloom::may_contain(&ids.at(offset_of(hash))[..BLOCK_BYTES], *hash));

        let offsets = hashes.iter().flat_map(|hash| front.head.offsets(*hash)).collect();
        let cells = self.pages(&front.locator, offsets).await?;
        probed.extend(
            hashes
                .into_iter()
                .map(|hash| (hash, front.head.run(hash, |offset| cells.at(offset)))),
        );
        Ok(TraceFilter {
            probed,
            ..TraceFilter::default()
        })
    }
}

impl TraceFilter {
    /// Up to this many traces are cheaper to [probe](Self::read_for) than the filters of a section with `traces` are to read.
    pub fn probes_max(traces: u64) -> usize {
        Self::bytes_for(traces) / BYTES_PER_PROBE
    }

    /// A filter that equals that of [`TraceFilter::read`] for the `wanted` traces, and accepts all others. `None` if the section has no
    /// checksums of pages, or if one fails: reading the whole filters then retries, and reports the damage.
    pub async fn read_for(
        reader: &Arc<dyn RangeReader>,
        object: &str,
        section: Range<u64>,
        traces: u64,
        wanted: &[TraceId],
    ) -> Result<Option<Self>> {
        let source = SectionReader {
            reader,
            object: object.into(),
            start: section.start,
        };
        let length = (bytes_before_filters(traces) + PAGE_BYTES) as u64;
        let first = section.start..section.end.min(section.start.saturating_add(length));
        let read = reader.read(&source.object, std::slice::from_ref(&first)).await?;
        let Some(front) = read.first().and_then(|bytes| Front::parse(bytes)) else {
            return Ok(None);
        };
        match source.probe(front, wanted).await {
            Err(error) if error.kind() == Kind::Corrupt => Ok(None),
            other => other.map(Some),
        }
    }
}
