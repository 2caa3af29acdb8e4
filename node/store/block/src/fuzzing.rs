//! Fuzz targets: one per parser of stored bytes, for the fuzzer (`fuzz/`) and for the test that replays its corpus.
//!
//! Checksums reject nearly every mutation, so the decoders that run after them have their own targets. Each takes any
//! bytes and must not panic, hang or allocate beyond its limits.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use model::TenantId;

use crate::decode::Chunk;
use crate::format::PAGE_ROWS;
use crate::index::{BlockIndex, fuzz_parts, read_chunk};
use crate::page::crc32;
use crate::range::{MemoryReader, RangeReader};
use crate::reader::{Block, SectionLocation};
use crate::schema::Form;
use crate::section::read_filters;
use crate::trace_index::TraceIndex;

/// Opens a block of tenant `acme` and reads all of it. The input is `[index start][index end][bloom start][bloom end]`,
/// 32 bits each, followed by the object.
pub fn block_open(data: &[u8]) {
    let Some((head, object)) = data.split_at_checked(16) else {
        return;
    };
    let number = |at: usize| u64::from(u32::from_le_bytes(head.as_chunks().0[at]));
    let location = SectionLocation {
        index: number(0)..number(1),
        bloom: number(2)..number(3),
    };
    let reader: Arc<dyn RangeReader> = Arc::new(MemoryReader::new(Bytes::copy_from_slice(object)));
    let tenant = TenantId::new("acme").expect("the tenant name is valid");
    let read = async {
        let block = Block::open(reader, "fuzz", &location, &tenant).await.ok()?;
        let filters = block.filters(&location).await.ok();
        for group in 0..block.index().fences().len() {
            for trace in block.trace_ids(group).await.unwrap_or_default() {
                let is_known = filters.as_ref().is_none_or(|filters| filters.may_contain_trace(&trace));
                assert!(is_known, "the trace filter has a false negative");
                let _ = block.trace(&trace).await;
            }
        }
        Some(())
    };
    // Reads from memory complete immediately.
    let _ = read.now_or_never().expect("reads from memory never block");
}

/// Opens a block's index section.
pub fn block_index(data: &[u8]) {
    let _ = BlockIndex::open_any(&"fuzz".into(), 0, data);
}

/// Decodes the parts of an index, bypassing their checksums.
pub fn block_parts(data: &[u8]) {
    fuzz_parts(data);
}

/// Decodes the parts of a summary, bypassing their checksums.
pub fn block_summary(data: &[u8]) {
    crate::summary::fuzz(data);
    crate::summary::fuzz_counts(data);
    crate::summary::rollup::Directory::decode(data);
}

/// Opens a bloom section.
pub fn block_filters(data: &[u8]) {
    let _ = read_filters(data);
    let reader: Arc<dyn RangeReader> = Arc::new(MemoryReader::new(Bytes::copy_from_slice(data)));
    let _ = crate::TraceFilter::read_for(&reader, "block", 0..data.len() as u64, 1, &[model::TraceId([1; 16])])
        .now_or_never();
}

/// Opens a trace-id index of tenant `acme` and looks up two traces. Also reads it as a list of long traces, bypassing the checksum.
pub fn trace_index(data: &[u8]) {
    let _ = crate::long_traces::LongTraceList::decode(data);
    let reader: Arc<dyn RangeReader> = Arc::new(MemoryReader::new(Bytes::copy_from_slice(data)));
    let tenant = TenantId::new("acme").expect("the tenant name is valid");
    // The directory's offset, normally from the catalog: the first field of the last 28 bytes.
    let directory = data.len().checked_sub(28).and_then(|at| data[at..].first_chunk::<8>());
    let Some(directory) = directory.map(|bytes| u64::from_le_bytes(*bytes)) else {
        return;
    };
    let read = async {
        let index = TraceIndex::open(reader, "fuzz", directory..data.len() as u64, &tenant)
            .await
            .ok()?;
        for trace in [[0; 16], [7; 16]] {
            for place in index.find(&model::TraceId(trace)).await.unwrap_or_default() {
                assert!((place.block as usize) < index.blocks().len());
            }
        }
        Some(())
    };
    let _ = read.now_or_never().expect("reads from memory never block");
}

/// Decodes the directory and a page of a word index, bypassing their checksums.
pub fn word_index(data: &[u8]) {
    let _ = crate::word_index::read_directory(data);
    for slots in [0, 2, 300] {
        let mut postings = Vec::new();
        let _ = crate::word_index::page::decode(data, 0, slots, &mut postings);
        assert!(
            postings
                .iter()
                .all(|posting| posting % crate::word_index::SLOTS_MAX < slots)
        );
    }
}

/// Decodes a column chunk, with its page checksums recomputed. The input is `[form][rows low][rows high][length of the
/// page list][page list][chunk bytes]`.
pub fn column_chunk(data: &[u8]) {
    for frame in crate::clustered::read_frames(data).unwrap_or_default() {
        let _ = frame.decompress(&mut Default::default());
    }
    let [form, low, high, list, rest @ ..] = data else {
        return;
    };
    let Some((list, bytes)) = rest.split_at_checked(usize::from(*list)) else {
        return;
    };
    let Some(mut meta) = read_chunk(list) else { return };
    let forms = [
        Form::Fixed8,
        Form::Fixed16,
        Form::Int32,
        Form::Unsigned32,
        Form::Int64,
        Form::Double,
        Form::Bool,
        Form::Text,
        Form::Bytes,
    ];
    let rows = u32::from(*low) | u32::from(*high) << 8;
    let mut at = 0usize;
    for page in meta.dictionary.iter_mut().chain(&mut meta.pages) {
        let start = at.saturating_add(page.header as usize);
        at = start.saturating_add(page.stored as usize);
        page.crc = bytes.get(start..at).map_or(0, crc32);
        // The real bound is a gigabyte, which is too slow for fuzzing.
        page.plain = page.plain.min(1 << 20);
    }
    for optional in [false, true] {
        let form = forms[usize::from(*form) % forms.len()];
        let chunk = Chunk {
            meta: &meta,
            bytes: crate::local::ChunkBytes::Fetched(bytes),
            form,
            optional,
            rows,
        };
        let _ = chunk.clustered_rows(&(rows / 3..rows), None, &mut Default::default());
        if let Ok(decoded) = chunk.decode(0, rows.div_ceil(PAGE_ROWS) as usize) {
            let _ = decoded.values.clone().into_numbers();
            let column = decoded.trim(rows / 3, rows / 2).into_column(form);
            let _ = column.view().values.len();
        }
    }
}
