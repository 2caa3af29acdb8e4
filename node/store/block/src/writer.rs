//! The Parquet writer. A block is one object with a section per tenant, each made of row groups of whole traces.
//!
//! Synchronous and CPU-bound. Each finished row group is written to a `std::io::Write`, so the caller decides whether
//! the bytes go to memory, a file or a multipart upload.
//!
//! ```
//! use block::{BlockWriter, Schema, BlockStats};
//! # fn main() -> block::Result<()> {
//! let table = model::SpanTable::new();
//! let tenant = model::TenantId::single();
//! let mut stats = BlockStats::default();
//! stats.add_table(&table);
//! let mut writer = BlockWriter::new(Vec::new(), Schema::choose(&stats))?;
//! writer.section(&tenant, &[&table])?;
//! let (bytes, block) = writer.finish()?;
//! assert_eq!(block.sections[0].totals.spans, 0);
//! assert_eq!(block.bytes, bytes.len() as u64);
//! # Ok(())
//! # }
//! ```
//!
//! Invariants: no span data is lost; equal inputs give equal bytes; the output of a failed writer never looks like a
//! block, because the footer comes last.

use std::io::Write;
use std::ops::Range;
use std::sync::Arc;

use counts::TenantRules;
use model::{SpanTable, TenantId, TraceId};
use parquet::basic::{Compression, Encoding as ParquetEncoding, PageType, ZstdLevel};
use parquet::column::writer::ColumnCloseResult;
use parquet::file::metadata::{ColumnChunkMetaData, KeyValue, OffsetIndexBuilder, PageEncodingStats};
use parquet::file::properties::{WriterProperties, WriterVersion};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::SchemaDescriptor;

use crate::arrow_schema;
use crate::batch::{EncodedBatch, GroupStats, encode_batch};
use crate::bloom;
use crate::encode::{Chunker, EncodedChunk};
use crate::error::{Error, Result, check_limit};
use crate::format::{FOOTER_KEY, PAGE_ROWS, ROW_GROUP_ROWS, ROW_GROUPS_MAX, SORTED_VERSION, ZSTD_LEVEL};
use crate::index::{Fence, Totals, put_chunks, trace_range};
use crate::locator::TraceLocation;
use crate::order::{self, Group, Layout};
use crate::owner_ids::{OwnerIds, owner_ids, resources};
use crate::page::{Compress, Encoding};
use crate::parts::Folded;
use crate::reader::slices::SLICE_EXCESS_BYTES;
use crate::rows::RowsView;
use crate::schema::Schema;
use crate::section::{Section, TRACE_SEED};
use crate::summary::SpanSummaries;

/// In the form that Parquet's own version parser understands.
const CREATED_BY: &str = concat!("vivace version ", env!("CARGO_PKG_VERSION"), " (build block-1)");

/// The location of one tenant's part of a block, as the catalog records it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SectionSummary {
    pub tenant: TenantId,
    /// Row groups of the object that belong to the section.
    pub row_groups: Range<u32>,
    /// Bytes of those row groups in the object.
    pub data: Range<u64>,
    /// Bytes of the index section.
    pub index: Range<u64>,
    /// Bytes of the bloom section.
    pub bloom: Range<u64>,
    /// Spans, traces, times.
    pub totals: Totals,
    /// Smallest and largest trace id; `None` for a section without spans.
    pub traces: Option<(TraceId, TraceId)>,
    /// Traces that are too long for one row group, and so lie in several row groups of this block.
    pub split_traces: Vec<TraceId>,
}

/// A finished block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockSummary {
    /// Bytes of the whole object.
    pub bytes: u64,
    /// One per tenant, in the order written.
    pub sections: Vec<SectionSummary>,
}

#[derive(Debug)]
pub struct BlockWriter<W: Write + Send> {
    file: SerializedFileWriter<CountingWriter<W>>,
    schema: Schema,
    chunker: Chunker,
    open: Option<Section>,
    done: Vec<Section>,
    row_groups: usize,
    rules: TenantRules,
}

impl<W: Write + Send> BlockWriter<W> {
    /// Starts a block. `schema` applies to all its sections.
    pub fn new(sink: W, schema: Schema) -> Result<Self> {
        let for_arrow = KeyValue::new(arrow_schema::KEY.to_owned(), arrow_schema::encode(&schema));
        let properties = WriterProperties::builder()
            .set_writer_version(WriterVersion::PARQUET_2_0)
            .set_created_by(CREATED_BY.to_owned())
            .set_key_value_metadata(Some(vec![for_arrow]))
            .build();
        let file = SerializedFileWriter::new(
            CountingWriter { sink, bytes: 0 },
            schema.parquet()?,
            Arc::new(properties),
        )?;
        Ok(Self {
            file,
            schema,
            chunker: Chunker::new()?,
            open: None,
            done: Vec::new(),
            row_groups: 0,
            rules: TenantRules::default(),
        })
    }

    /// Counts requests and calls by these rules, instead of the built-in ones.
    #[must_use]
    pub fn with_rules(self, rules: TenantRules) -> Self {
        Self { rules, ..self }
    }

    /// Writes the whole section of one tenant: all rows of `tables`, each trace in one piece.
    pub fn section(&mut self, tenant: &TenantId, tables: &[&SpanTable]) -> Result<()> {
        self.begin(tenant);
        self.append(&Vec::from_iter(tables.iter().map(|table| RowsView::of_table(table))))?;
        self.end();
        Ok(())
    }

    /// Ends the open section, if any, and starts the section of `tenant`.
    pub(crate) fn begin(&mut self, tenant: &TenantId) {
        self.end();
        self.open = Some(Section::new(tenant, &self.schema, self.row_groups, &self.rules));
    }

    /// Gives the open section these summaries in place of those of its rows.
    pub(crate) fn inherit(&mut self, summaries: SpanSummaries) {
        if let Some(section) = &mut self.open {
            section.inherited = Some(summaries);
        }
    }

    /// Records for [`crate::BlockIndex::has_folded_parts`] whether rows of the open section have any.
    pub(crate) fn note_folded_parts(&mut self, has_any: bool) {
        if let Some(section) = &mut self.open {
            section.has_folded_parts |= has_any;
        }
    }

    /// Appends rows to the open section. It is clustered unless every trace sorts after those appended before.
    pub(crate) fn append(&mut self, sources: &[RowsView<'_>]) -> Result<()> {
        let folded = Folded::of(sources)?;
        self.note_folded_parts(folded.has_parts);
        self.append_except(&folded.after(sources), &folded.replaced)
    }

    fn append_except(&mut self, sources: &[RowsView<'_>], left_out: &[u32]) -> Result<()> {
        let rows: u64 = sources.iter().map(|s| s.len() as u64).sum();
        if rows >= u64::from(u32::MAX) {
            return Err(Error::TooLarge {
                what: "spans in one batch",
                found: rows,
                limit: u32::MAX.into(),
            });
        }
        let layout = order::lay_out(sources, left_out, ROW_GROUP_ROWS);
        let count = order::excess_bytes(sources).div_ceil(SLICE_EXCESS_BYTES) as usize;
        if count <= 1 || layout.traces.is_empty() {
            return self.append_laid_out(sources, &layout, OwnerIds::new()).map(drop);
        }
        // Encoding copies the texts of a batch several times.
        let (rows, mut known) = (layout.rows().div_ceil(count) as u32, OwnerIds::new());
        for traces in layout
            .traces
            .chunk_by(|one, next| one.start / rows == next.start / rows)
        {
            let ids = traces[0].id..=traces[traces.len() - 1].id;
            let slice = order::lay_out_only(sources, left_out, ROW_GROUP_ROWS, &|trace| ids.contains(trace));
            known = self.append_laid_out(sources, &slice, known)?;
        }
        Ok(())
    }

    /// Appends the rows in `layout`, and returns the ids of their resources. `known` has those of an earlier batch of the section.
    pub(crate) fn append_laid_out(
        &mut self,
        sources: &[RowsView<'_>],
        layout: &Layout,
        known: OwnerIds,
    ) -> Result<OwnerIds> {
        let section = self.open.as_mut().expect("a section is begun before rows are appended");
        let groups = section.fences.len() + layout.groups.len();
        check_limit("row groups in one section", groups as u64, ROW_GROUPS_MAX as u64)?;
        for (source, base) in sources.iter().zip(order::bases(sources)) {
            let is_written = |row: usize| layout.position[base as usize + row] != order::NONE;
            section.has_parts |= (0..source.len()).any(|row| source.completion(row).is_part() && is_written(row));
        }
        let ids = owner_ids(sources, layout, known, resources, |blob| section.resource(blob))?;
        let batch = encode_batch(sources, layout, &ids, &self.schema, section, &mut self.chunker)?;
        self.write_groups(layout, batch)?;
        let section = self.open.as_mut().expect("a section is begun before rows are appended");
        let failing = section.counter.add(sources, layout, &ids)?;
        let written = &mut section.contents.groups[groups - layout.groups.len()..];
        for (contents, failing) in written.iter_mut().zip(failing) {
            contents.failing = failing;
        }
        Ok(ids)
    }

    /// Declares the row groups so far to be the open section's [sample](crate::BlockIndex::sample_groups).
    pub(crate) fn end_sample(&mut self) {
        if let Some(section) = &mut self.open {
            section.contents.sample_groups = section.fences.len();
        }
    }

    /// The columns of the block.
    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// The schema without the attribute columns in which the open section has no value; `None` if there are none.
    pub(crate) fn narrower_schema(&self) -> Option<Schema> {
        let used = &self.open.as_ref()?.used_columns;
        let kept = self
            .schema
            .attributes()
            .iter()
            .zip(used)
            .filter(|(_, is_used)| **is_used);
        used.contains(&false)
            .then(|| Schema::of(kept.map(|(def, _)| def.clone()).collect()))
    }

    /// Ends the open section, if any.
    pub(crate) fn end(&mut self) {
        self.done.extend(self.open.take());
    }

    fn write_groups(&mut self, layout: &Layout, batch: EncodedBatch) -> Result<()> {
        let descriptor = self.file.schema_descr().clone();
        let mut columns: Vec<_> = batch.columns.into_iter().map(Vec::into_iter).collect();
        for (group, group_stats) in layout.groups.iter().zip(batch.group_stats) {
            let offset = self.file.bytes_written() as u64;
            let mut row_group = self.file.next_row_group()?;
            let mut metas = Vec::with_capacity(columns.len());
            for (position, column) in self.schema.file_order().enumerate() {
                // Each chunk is freed as soon as it is written.
                let chunk = columns[column]
                    .next()
                    .expect("every column has a chunk for every row group");
                let close = close_result(&descriptor, position, &chunk, group.rows())?;
                row_group.append_column(&chunk.bytes, close)?;
                metas.push(chunk.meta);
            }
            row_group.close()?;
            self.row_groups += 1;
            let length = self.file.bytes_written() as u64 - offset;
            check_limit("bytes of one row group", length, u32::MAX.into())?;
            let section = self.open.as_mut().expect("a section is begun before rows are appended");
            record_group(section, layout, group, group_stats, offset, length);
            let mut list = Vec::new();
            put_chunks(&metas, &mut list);
            section.chunk_lists.push(list);
        }
        Ok(())
    }

    /// Writes the sections and the footer.
    pub fn finish(mut self) -> Result<(W, BlockSummary)> {
        self.end();
        let version = self
            .done
            .iter()
            .map(|section| section.version(&self.schema))
            .max()
            .unwrap_or(SORTED_VERSION);
        let mut sections = Vec::with_capacity(self.done.len());
        let mut blooms = Vec::with_capacity(self.done.len());
        for section in &mut self.done {
            let start = self.file.bytes_written() as u64;
            self.file.write_all(&section.blooms())?;
            blooms.push(start..self.file.bytes_written() as u64);
        }
        for (mut section, bloom) in std::mem::take(&mut self.done).into_iter().zip(blooms) {
            let of_rows = section.counter.take();
            let summaries = match section.inherited.take() {
                Some(inherited) => inherited.thinned(&of_rows),
                None => of_rows,
            };
            self.file.write_all(&summaries.encode(&section.tenant)?)?;
            let start = self.file.bytes_written() as u64;
            let tenant = section.tenant.clone();
            let first = section.first_group as u32;
            let row_groups = first..first + section.fences.len() as u32;
            let data = match (section.fences.first(), section.fences.last()) {
                (Some(a), Some(b)) => a.offset..b.offset + b.length,
                _ => 0..0,
            };
            let traces = trace_range(&section.fences);
            let (bytes, totals, split_traces) = section.finish(&self.schema)?;
            self.file.write_all(&bytes)?;
            let index = start..self.file.bytes_written() as u64;
            sections.push(SectionSummary {
                tenant,
                row_groups,
                data,
                index,
                bloom,
                totals,
                traces,
                split_traces,
            });
        }
        let footer = KeyValue::new(FOOTER_KEY.to_owned(), footer_text(version, &sections));
        self.file.append_key_value_metadata(footer);
        // Writes the footer too.
        let CountingWriter { sink, bytes } = self.file.into_inner()?;
        Ok((sink, BlockSummary { bytes, sections }))
    }
}

/// A writer that counts the bytes written, including the footer.
#[derive(Debug)]
struct CountingWriter<W> {
    sink: W,
    bytes: u64,
}

impl<W: Write> Write for CountingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let n = self.sink.write(bytes)?;
        self.bytes += n as u64;
        Ok(n)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.sink.flush()
    }
}

/// Records a written row group in its section.
fn record_group(
    section: &mut Section,
    layout: &Layout,
    group: &Group,
    group_stats: GroupStats,
    offset: u64,
    length: u64,
) {
    let slots = layout.traces_of(group);
    for slot in slots {
        if section.last_trace == Some(slot.id) {
            if section.split_traces.last() != Some(&slot.id) {
                section.split_traces.push(slot.id);
            }
            continue;
        }
        section.run += usize::from(section.last_trace > Some(slot.id));
        section.last_trace = Some(slot.id);
        section.totals.traces += 1;
        section
            .traces
            .push(TraceLocation::new(bloom::hash(TRACE_SEED, &slot.id.0), section.run));
    }
    let totals = &mut section.totals;
    totals.spans += u64::from(group.rows());
    totals.min_start = totals.min_start.min(group_stats.min_start);
    totals.max_start = totals.max_start.max(group_stats.max_start);
    totals.max_end = totals.max_end.max(group_stats.max_end);
    section.longest_traces.push(group_stats.longest_trace);
    section.contents.groups.push(group_stats.contents);
    section.fences.push(Fence {
        first_trace: slots.first().map_or(TraceId::default(), |s| s.id),
        last_trace: slots.last().map_or(TraceId::default(), |s| s.id),
        offset,
        length,
        rows: group.rows(),
        traces: slots.len() as u32,
        min_start: group_stats.min_start,
        max_start: group_stats.max_start,
        max_end: group_stats.max_end,
        overflow_keys: group_stats.overflow_keys,
        overflow_is_open: group_stats.overflow_is_open,
    });
}

/// The metadata that the `parquet` crate needs to splice in a chunk.
fn close_result(
    descriptor: &SchemaDescriptor,
    column: usize,
    chunk: &EncodedChunk,
    rows: u32,
) -> Result<ColumnCloseResult> {
    let EncodedChunk { compress, meta, .. } = chunk;
    let data_encoding = match meta.encoding {
        Encoding::Dict => ParquetEncoding::RLE_DICTIONARY,
        Encoding::Plain => ParquetEncoding::PLAIN,
        Encoding::Split => ParquetEncoding::BYTE_STREAM_SPLIT,
    };
    let mut encodings = vec![data_encoding, ParquetEncoding::RLE];
    let mut stats = Vec::new();
    let mut at = 0i64;
    let mut plain = 0i64;
    let mut dictionary_offset = None;
    if let Some(page) = &meta.dictionary {
        encodings.push(ParquetEncoding::PLAIN);
        stats.push(PageEncodingStats {
            page_type: PageType::DICTIONARY_PAGE,
            encoding: ParquetEncoding::PLAIN,
            count: 1,
        });
        dictionary_offset = Some(at);
        at += i64::from(page.header) + i64::from(page.stored);
        plain += i64::from(page.header) + i64::from(page.plain);
    }
    stats.push(PageEncodingStats {
        page_type: PageType::DATA_PAGE_V2,
        encoding: data_encoding,
        count: meta.pages.len() as i32,
    });
    let data_offset = at;
    let mut offsets = OffsetIndexBuilder::new();
    for (page, first_row) in meta.pages.iter().zip((0..).step_by(PAGE_ROWS as usize)) {
        let size = page.header + page.stored;
        offsets.append_offset_and_size(at, size as i32);
        offsets.append_row_count(i64::from(PAGE_ROWS.min(rows - first_row)));
        at += i64::from(size);
        plain += i64::from(page.header + page.levels + page.plain);
    }
    let compression = match compress {
        Compress::Nothing => Compression::UNCOMPRESSED,
        Compress::Dictionary | Compress::Everything => Compression::ZSTD(ZstdLevel::try_new(ZSTD_LEVEL)?),
    };
    let metadata = ColumnChunkMetaData::builder(descriptor.column(column))
        .set_compression(compression)
        .set_encodings(encodings)
        .set_num_values(rows.into())
        .set_total_compressed_size(at)
        .set_total_uncompressed_size(plain)
        .set_data_page_offset(data_offset)
        .set_dictionary_page_offset(dictionary_offset)
        .set_page_encoding_stats(stats)
        .build()?;
    Ok(ColumnCloseResult {
        bytes_written: at.cast_unsigned(),
        rows_written: rows.into(),
        metadata,
        bloom_filter: None,
        column_index: None,
        offset_index: Some(offsets.build()),
    })
}

/// The footer's description of the sections: the version, then per section
/// `tenant first_group end_group index_start index_end bloom_start bloom_end`, separated by line feeds.
fn footer_text(version: u16, sections: &[SectionSummary]) -> String {
    let mut text = version.to_string();
    for s in sections {
        text.push_str(&format!(
            "\n{} {} {} {} {} {} {}",
            s.tenant, s.row_groups.start, s.row_groups.end, s.index.start, s.index.end, s.bloom.start, s.bloom.end
        ));
    }
    text
}
