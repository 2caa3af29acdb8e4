//! Reads the small sections of a shared object in aligned pages, which the caches below then hold for their neighbours.
//!
//! So a pass over a thousand small tenants costs a request for each page, and not several for each tenant and block.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use block::RangeReader;
use bytes::Bytes;
use catalog::CatalogView;
use futures::future::BoxFuture;

use crate::read::cache::Caches;
use crate::read::column_cache::ColumnCache;
use crate::store::Store;
use crate::store::single_flight::SingleFlightReader;

const PAGE_BYTES: u64 = 128 << 10;
/// A section has neighbours worth reading if its object is this many times as large.
const SECTIONS_MIN: u64 = 32;
/// A task needs the neighbours for certain, so its pages are larger.
const TASK_PAGE_BYTES: u64 = 512 << 10;
/// Sections are visited in their order, so a task needs about three pages of each object at a time.
const TASK_CACHE_BYTES: u64 = 96 * TASK_PAGE_BYTES;

#[derive(Debug)]
pub(crate) struct AlignedReader {
    inner: Arc<dyn RangeReader>,
    page_bytes: u64,
    sizes: ObjectSizes,
}

#[derive(Debug)]
enum ObjectSizes {
    One(u64),
    InCatalog(Box<CatalogView>),
}

impl AlignedReader {
    /// The reader for a section of an object: `inner` itself, unless the section is one of many small ones.
    pub(crate) fn for_section(
        inner: &Arc<dyn RangeReader>,
        section_bytes: u64,
        object_bytes: u64,
    ) -> Arc<dyn RangeReader> {
        let inner = Arc::clone(inner);
        let is_one_of_many =
            section_bytes <= PAGE_BYTES && object_bytes >= (SECTIONS_MIN * section_bytes).max(4 * PAGE_BYTES);
        if !is_one_of_many {
            return inner;
        }
        Arc::new(Self {
            inner,
            page_bytes: PAGE_BYTES,
            sizes: ObjectSizes::One(object_bytes),
        })
    }

    /// The reader for a background task that needs many sections of the same objects. Its pages displace nothing from the node's cache.
    pub(crate) fn for_task(store: &Store, view: &CatalogView) -> Arc<dyn RangeReader> {
        let uncached = Arc::new(SingleFlightReader::new(store.reader()));
        Arc::new(Self {
            inner: Arc::new(ColumnCache::new(uncached, Caches::with_pools_of(TASK_CACHE_BYTES))),
            page_bytes: TASK_PAGE_BYTES,
            sizes: ObjectSizes::InCatalog(Box::new(view.clone())),
        })
    }

    /// For each range, the pages that hold it. A range that is longer than a page, or exceeds the object, is read as it is.
    fn pages(&self, object: &str, ranges: &[Range<u64>]) -> Vec<Vec<Range<u64>>> {
        let object_bytes = match &self.sizes {
            ObjectSizes::One(bytes) => *bytes,
            ObjectSizes::InCatalog(view) => {
                let record = Store::object_of_key(object).and_then(|id| view.object(id));
                record.map_or(0, |record| record.bytes)
            }
        };
        let page = |number: u64| number * self.page_bytes..object_bytes.min((number + 1) * self.page_bytes);
        let pages_of = |range: &Range<u64>| {
            if range.end > object_bytes || range.end.saturating_sub(range.start) > self.page_bytes {
                return vec![range.clone()];
            }
            Vec::from_iter((range.start / self.page_bytes..range.end.div_ceil(self.page_bytes)).map(page))
        };
        ranges.iter().map(pages_of).collect()
    }
}

/// Ascending by start, then by end.
fn distinct(pages: &[Vec<Range<u64>>]) -> Vec<Range<u64>> {
    let bounds = BTreeSet::from_iter(pages.iter().flatten().map(|page| (page.start, page.end)));
    bounds.into_iter().map(|(start, end)| start..end).collect()
}

/// Cuts each range out of its `pages`, given the `contents` of the [`distinct`] ones. It copies, because a slice would keep its whole
/// page in memory.
fn cut(ranges: &[Range<u64>], pages: &[Vec<Range<u64>>], contents: &[Bytes]) -> Vec<Bytes> {
    let read = distinct(pages);
    let bytes_of = |(range, pages): (&Range<u64>, &Vec<Range<u64>>)| {
        let parts = pages.iter().filter_map(|page| {
            let content =
                contents.get(read.partition_point(|other| (other.start, other.end) < (page.start, page.end)))?;
            let offset = |at: u64| (at.clamp(page.start, page.end) - page.start) as usize;
            content.get(offset(range.start)..offset(range.end))
        });
        Bytes::from(Vec::from_iter(parts).concat())
    };
    ranges.iter().zip(pages).map(bytes_of).collect()
}

impl RangeReader for AlignedReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        let pages = self.pages(object, ranges);
        Box::pin(async move { Ok(cut(ranges, &pages, &self.inner.read(object, &distinct(&pages)).await?)) })
    }

    fn read_again<'a>(
        &'a self,
        object: &'a Arc<str>,
        ranges: &'a [Range<u64>],
    ) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        let pages = self.pages(object, ranges);
        Box::pin(async move {
            Ok(cut(
                ranges,
                &pages,
                &self.inner.read_again(object, &distinct(&pages)).await?,
            ))
        })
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
    use block::StoreReader;
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_long_range_may_overlap_the_pages_of_short_ones() {
        let content = Bytes::from_iter((0..1_000_000_u32).map(|at| (at % 251) as u8));
        let inner: Arc<dyn RangeReader> = Arc::new(block::MemoryReader::new(content.clone()));
        let reader = AlignedReader::for_section(&inner, 1_000, content.len() as u64);
        let ranges = [
            PAGE_BYTES - 5..PAGE_BYTES + 5,
            0..3 * PAGE_BYTES + 1,
            999_990..1_000_000,
        ];
        let read = reader.read(&"shared".into(), &ranges).await.unwrap();
        assert!(read == ranges.map(|range| content.slice(range.start as usize..range.end as usize)));
    }

    #[tokio::test]
    async fn a_thousand_sections_cost_one_read_for_each_page() {
        let content = Bytes::from_iter((0..1_000_000_u32).map(|at| (at % 251) as u8));
        let store = Store::new(Arc::new(InMemory::new()), Default::default());
        store.upload("shared", content.clone()).await.unwrap();
        let cache = Arc::new(ColumnCache::new(
            Arc::new(StoreReader::new(Arc::clone(store.inner()))),
            Caches::with_pools_of(64 << 20),
        ));
        let reader = AlignedReader::for_section(&(Arc::clone(&cache) as _), 1_000, content.len() as u64);
        for (start, section) in (0..).step_by(1_000).zip(content.chunks(1_000)) {
            let read = reader
                .read(&"shared".into(), &[start..start + 10, start + 10..start + 1_000])
                .await;
            assert_eq!(read.unwrap().concat(), section);
        }
        assert_eq!(cache.stats().misses(), (content.len() as u64).div_ceil(PAGE_BYTES));
    }
}
