//! Reads the small sections of a shared object in aligned pages, which the caches below then hold for their neighbours.
//!
//! So a pass over a thousand small tenants costs a request for each page, and not several for each tenant and block.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use block::RangeReader;
use bytes::Bytes;
use futures::future::BoxFuture;

const PAGE_BYTES: u64 = 128 << 10;
/// A section has neighbours worth reading if its object is this many times as large.
const SECTIONS_MIN: u64 = 32;

#[derive(Debug)]
pub(crate) struct AlignedReader {
    inner: Arc<dyn RangeReader>,
    object_bytes: u64,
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
        if is_one_of_many {
            Arc::new(Self { inner, object_bytes })
        } else {
            inner
        }
    }

    fn pages(&self, ranges: &[Range<u64>]) -> Vec<Range<u64>> {
        let numbers = ranges
            .iter()
            .flat_map(|range| range.start / PAGE_BYTES..range.end.min(self.object_bytes).div_ceil(PAGE_BYTES));
        let page = |number: u64| number * PAGE_BYTES..self.object_bytes.min((number + 1) * PAGE_BYTES);
        BTreeSet::from_iter(numbers).into_iter().map(page).collect()
    }
}

/// Copies, because a slice would keep its whole page in memory. A range beyond the pages comes out short, and fails its checksum.
fn cut(ranges: &[Range<u64>], pages: &[Range<u64>], contents: &[Bytes]) -> Vec<Bytes> {
    let bytes_of = |range: &Range<u64>| {
        let parts = pages.iter().zip(contents).filter_map(|(page, content)| {
            let offset = |at: u64| (at.clamp(page.start, page.end) - page.start) as usize;
            content.get(offset(range.start)..offset(range.end))
        });
        Bytes::from(Vec::from_iter(parts).concat())
    };
    ranges.iter().map(bytes_of).collect()
}

impl RangeReader for AlignedReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        let pages = self.pages(ranges);
        Box::pin(async move { Ok(cut(ranges, &pages, &self.inner.read(object, &pages).await?)) })
    }

    fn read_again<'a>(
        &'a self,
        object: &'a Arc<str>,
        ranges: &'a [Range<u64>],
    ) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        let pages = self.pages(ranges);
        Box::pin(async move { Ok(cut(ranges, &pages, &self.inner.read_again(object, &pages).await?)) })
    }

    fn damaged(&self, error: &block::Error) {
        self.inner.damaged(error);
    }
}

#[cfg(test)]
mod tests {
    use block::StoreReader;
    use object_store::memory::InMemory;

    use super::*;
    use crate::column_cache::ColumnCache;
    use crate::store::Store;

    #[tokio::test]
    async fn a_thousand_sections_cost_one_read_for_each_page() {
        let content = Bytes::from_iter((0..1_000_000_u32).map(|at| (at % 251) as u8));
        let store = Store::new(Arc::new(InMemory::new()), Default::default());
        store.upload("shared", content.clone()).await.unwrap();
        let cache = Arc::new(ColumnCache::new(
            Arc::new(StoreReader::new(Arc::clone(store.inner()))),
            64 << 20,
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
