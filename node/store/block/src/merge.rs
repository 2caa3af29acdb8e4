//! The merge step of compaction: combines several blocks of one tenant into a larger one.
//!
//! A merge reads all inputs in trace order, in batches of a few row groups. Each batch takes the traces below a bound
//! up to which all inputs have been read, sorts their rows again and appends them to the writer. Pieces of a trace from
//! different inputs are joined, so subtrees and parent distances are recomputed. The copies and parts of a span are
//! folded into one row.
//!
//! A large merge instead [clusters](clustering) its traces. So does one of long values, whose pages no batch could hold.
//!
//! Memory: the compressed bytes of one row group per input (3 to 6 MB each), and for each row of a batch
//! ([`MergeOptions::batch_rows`]) about 350 bytes decoded and 100 read ahead, regardless of the size of the inputs.
//! LLM messages are deduplicated as they are decoded. A batch in which they, the overflow and the events take as much again gets fewer rows.
//! A merge is CPU-bound and may run for seconds without yielding, so run it on a blocking thread.

pub(crate) mod clustering;
pub mod partitions;
mod piece;
pub(crate) mod seam;

use std::collections::VecDeque;
use std::io::Write;
use std::ops::Range;

use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use model::TraceId;
use seeded_bugs::SeededBug;

use self::clustering::Clustering;
use self::seam::Seam;
use crate::column_order::ColumnOrder;
use crate::error::{Error, Result, check_limit};
use crate::format::{MERGED_ROW_GROUP_ROWS, ROW_BYTES_MAX};
use crate::order;
use crate::owner_ids::OwnerIds;
use crate::parts::Folded;
use crate::reader::slices::SLICE_EXCESS_BYTES;
use crate::reader::{Block, Columns, RowGroup};
use crate::rows::{RowsView, SpanRows};
use crate::schema::{AttributeDef, BlockStats, Schema};
use crate::summary::{Counting, SpanSummaries};
use crate::writer::{BlockSummary, BlockWriter};

/// Maximum blocks in one merge, so that one row group of each fits into 512 MiB of compaction memory.
pub const MERGE_INPUTS_MAX: usize = 100;

/// Inputs whose summaries, or whose next row groups, are read at once.
pub const MERGE_READS_IN_FLIGHT: usize = 16;

/// Bounds the memory of a merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MergeOptions {
    /// Rows decoded at a time. The default is two row groups (about 90 MB). A value below the size of a row group gives
    /// smaller row groups.
    pub batch_rows: u32,
}

impl Default for MergeOptions {
    fn default() -> Self {
        Self {
            batch_rows: 2 * MERGED_ROW_GROUP_ROWS,
        }
    }
}

/// Merges all spans of `inputs`, which are sections of one tenant, into a single-section block written to `sink`.
/// Their summaries are added up, because those of thinned blocks count spans that the rows no longer hold.
///
/// Errors: `Corrupt` ([`Error::WrongTenant`]) if the tenants differ, `Rejected` if there are too many inputs, and read
/// and write errors. After an error the output is unusable. Cancel: the sink holds a partial block without a footer.
pub async fn merge<W: Write + Send>(inputs: &[Block], sink: W, options: MergeOptions) -> Result<(W, BlockSummary)> {
    Merge::new(inputs, options).adding_summaries(sink).await
}

/// [`merge()`] for blocks that are not thinned. The summary counts the merged rows, and so each span once.
pub async fn merge_recounting<W: Write + Send>(
    inputs: &[Block],
    sink: W,
    options: MergeOptions,
) -> Result<(W, BlockSummary)> {
    Merge::new(inputs, options).recounting(sink).await
}

/// [`merge_recounting`] for small blocks that are ordered by tenant: the result has a section for each tenant.
pub async fn merge_by_tenant<W: Write + Send>(
    inputs: &[Block],
    sink: W,
    options: MergeOptions,
) -> Result<(W, BlockSummary)> {
    let mut writer = writer_for(inputs, sink, schema_for(inputs))?;
    for inputs in Vec::from_iter(inputs.chunk_by(|a, b| a.index().tenant() == b.index().tenant())) {
        begin_section(inputs, &mut writer, Counting::Rows).await?;
        Merge::new(inputs, options).write_rows(&mut writer, None).await?;
    }
    writer.finish()
}

/// A merge that may cluster its result.
#[derive(Debug)]
pub struct Merge<'a> {
    inputs: &'a [Block],
    options: MergeOptions,
    clustering: Option<Clustering>,
    column_order: ColumnOrder,
}

impl<'a> Merge<'a> {
    /// The result is sorted by trace id, unless an input is clustered or the values are long. Such a merge needs
    /// [`Merge::with_clustering`] to bound its memory.
    pub fn new(inputs: &'a [Block], options: MergeOptions) -> Self {
        let indexes = || inputs.iter().map(Block::index);
        let groups = indexes().flat_map(|index| (0..index.fences().len()).map(move |group| index.excess_bytes(group)));
        let has_long_values = groups.sum::<u64>() > SLICE_EXCESS_BYTES;
        let clustering = (has_long_values || indexes().any(|index| index.is_clustered()))
            .then(|| Clustering::new(options.batch_rows, std::io::Cursor::new(Vec::new())));
        let column_orders = inputs.iter().map(|input| input.index().schema().order);
        Self {
            inputs,
            options,
            clustering,
            column_order: column_orders.max().unwrap_or_default(),
        }
    }

    /// Writes the newest format, and clusters the result if it is large enough.
    #[must_use]
    pub fn with_clustering(mut self, clustering: Clustering) -> Self {
        self.column_order = ColumnOrder::ByAccess;
        if self.clustering.is_some() || clustering.pays_for(self.inputs) {
            self.clustering = Some(clustering);
        }
        self
    }

    /// See [`merge()`].
    pub async fn adding_summaries<W: Write + Send>(self, sink: W) -> Result<(W, BlockSummary)> {
        self.run(sink, Counting::Inherited).await
    }

    /// See [`merge_recounting`].
    pub async fn recounting<W: Write + Send>(self, sink: W) -> Result<(W, BlockSummary)> {
        self.run(sink, Counting::Rows).await
    }

    async fn run<W: Write + Send>(mut self, sink: W, counting: Counting) -> Result<(W, BlockSummary)> {
        let schema = schema_for(self.inputs).in_order(self.column_order);
        let mut writer = begin(self.inputs, sink, schema, counting).await?;
        self.write_rows(&mut writer, None).await?;
        writer.finish()
    }

    async fn write_rows<W: Write + Send>(
        &mut self,
        writer: &mut BlockWriter<W>,
        seam: Option<&mut Seam<'_, W>>,
    ) -> Result<()> {
        match &mut self.clustering {
            Some(clustering) => clustering.write_rows(self.inputs, writer, seam).await,
            None => write_sorted(self.inputs, writer, seam, self.options).await,
        }
    }
}

/// A writer with an open section.
async fn begin<W: Write + Send>(
    inputs: &[Block],
    sink: W,
    schema: Schema,
    counting: Counting,
) -> Result<BlockWriter<W>> {
    let mut writer = writer_for(inputs, sink, schema)?;
    begin_section(inputs, &mut writer, counting).await?;
    Ok(writer)
}

fn schema_for(inputs: &[Block]) -> Schema {
    let mut stats = BlockStats::default();
    inputs.iter().for_each(|block| block.index().add_stats(&mut stats));
    Schema::choose(&stats)
}

fn writer_for<W: Write + Send>(inputs: &[Block], sink: W, schema: Schema) -> Result<BlockWriter<W>> {
    let rules = inputs.first().map(|first| first.rules.clone()).unwrap_or_default();
    Ok(BlockWriter::new(sink, schema)?.with_rules(rules))
}

async fn begin_section<W: Write + Send>(
    inputs: &[Block],
    writer: &mut BlockWriter<W>,
    counting: Counting,
) -> Result<()> {
    let Some(first) = inputs.first() else {
        return Err(Error::no_such("input of a merge", 0));
    };
    check_limit("inputs of a merge", inputs.len() as u64, MERGE_INPUTS_MAX as u64)?;
    let tenant = first.index().tenant().clone();
    if let Some(other) = inputs.iter().find(|b| *b.index().tenant() != tenant) {
        return Err(Error::WrongTenant {
            object: other.object().clone(),
            offset: 0,
        });
    }
    writer.begin(&tenant);
    writer.note_folded_parts(inputs.iter().any(|input| input.index().has_folded_parts()));
    if seeded_bugs::is(SeededBug::SummaryOfOneInput) {
        writer.inherit(SpanSummaries::of_block(first).await?);
    } else if counting == Counting::Inherited {
        let reading = Vec::from_iter(inputs.iter().map(SpanSummaries::of_block));
        let mut summaries = stream::iter(reading).buffered(MERGE_READS_IN_FLIGHT);
        let mut sum = SpanSummaries::default();
        while let Some(of_input) = summaries.try_next().await? {
            sum.add(of_input);
        }
        writer.inherit(sum);
    }
    Ok(())
}

async fn write_sorted<W: Write + Send>(
    inputs: &[Block],
    writer: &mut BlockWriter<W>,
    mut seam: Option<&mut Seam<'_, W>>,
    options: MergeOptions,
) -> Result<()> {
    // With many inputs a batch must span at least a page of each, or pages are decoded repeatedly.
    let rows_max = u64::from(options.batch_rows).max(inputs.len() as u64 * u64::from(crate::format::PAGE_ROWS));
    let mut target = rows_max;
    let mut inputs: Vec<Input<'_>> = inputs.iter().map(Input::new).collect();
    loop {
        let reading: Vec<_> = inputs.iter_mut().map(Input::open_next_if_empty).collect();
        let reading = stream::iter(reading).buffer_unordered(MERGE_READS_IN_FLIGHT);
        reading.try_collect::<()>().await?;
        let limit = inputs.iter().filter_map(Input::unread_from).min();
        let limit = read_ahead(&mut inputs, limit, target).await?;
        let bound = choose_bound(&inputs, limit, batch_rows(&inputs, limit, target));
        if rows_below(&inputs, bound) == 0 {
            // No trace is complete yet: the first one continues in the next row group of the inputs at the limit.
            let Some(limit) = limit else { break };
            for input in inputs.iter_mut().filter(|i| i.unread_from() == Some(limit)) {
                input.open_next().await?;
            }
            continue;
        }
        let is_last = bound.is_none() && limit.is_none();
        // A batch of one trace cannot shrink.
        let bytes_max = if target > 1 {
            rows_max * MESSAGE_BYTES_PER_ROW
        } else {
            u64::MAX
        };
        let (decoded, message_bytes) = decode_batch(writer.schema(), &inputs, bound, bytes_max)?;
        if message_bytes > bytes_max {
            let rows: usize = decoded.iter().map(SpanRows::len).sum();
            target = (target.min(rows as u64) / 2).max(1);
            continue;
        }
        if message_bytes <= bytes_max / 4 {
            target = rows_max.min(2 * target);
        }
        let origins = Vec::from_iter(pieces(&inputs, bound).map(|(input, ..)| input));
        let known = Vec::from_iter(origins.iter().map(|input| inputs[*input].resource_ids.clone()));
        let (deferred, resource_ids) = write_batch(writer, seam.as_deref_mut(), &decoded, known, is_last)?;
        for (input, ids) in origins.into_iter().zip(resource_ids) {
            inputs[input].resource_ids = ids;
        }
        for input in &mut inputs {
            input.consume(deferred.or(bound));
        }
    }
    Ok(())
}

/// An exclusive upper bound on trace ids; `None` is unbounded.
type Bound = Option<TraceId>;

/// Bytes that a batch may fetch for each of its rows, beyond one row group per input: twice those of an ordinary span.
const READ_AHEAD_BYTES_PER_ROW: u64 = 100;

/// Memory that the LLM messages of a batch may take for each of its rows: as much as an ordinary span.
const MESSAGE_BYTES_PER_ROW: u64 = 350;

fn rows_below(inputs: &[Input<'_>], bound: Bound) -> u64 {
    inputs.iter().map(|input| input.rows_below(bound)).sum()
}

/// Fetches further row groups until the rows below the limit fill a row group, and returns that limit.
///
/// The inputs' row groups end at unrelated trace ids, so a batch up to the nearest end would often be short. Row groups
/// would then be half full, and a scan of the block would take twice the requests.
async fn read_ahead(inputs: &mut [Input<'_>], mut limit: Bound, target: u64) -> Result<Bound> {
    let (wanted, mut fetched) = (target.min(MERGED_ROW_GROUP_ROWS.into()), 0);
    while limit.is_some() && fetched < target * READ_AHEAD_BYTES_PER_ROW && rows_below(inputs, limit) < wanted {
        let Some(nearest) = inputs.iter_mut().find(|input| input.unread_from() == limit) else {
            break;
        };
        fetched += nearest.open_next().await?;
        limit = inputs.iter().filter_map(Input::unread_from).min();
    }
    Ok(limit)
}

/// The most rows of the next batch: whole row groups, unless it is the last or has too few rows for one.
fn batch_rows(inputs: &[Input<'_>], limit: Bound, target: u64) -> u64 {
    let (available, group) = (rows_below(inputs, limit), u64::from(MERGED_ROW_GROUP_ROWS));
    let is_last = limit.is_none() && available <= target;
    match available.min(target) / group {
        groups if groups > 0 && !is_last => groups * group,
        _ => target,
    }
}

/// The largest bound that keeps a batch within `target` rows and does not exceed `limit`. Includes at least one trace.
fn choose_bound(inputs: &[Input<'_>], limit: Bound, target: u64) -> Bound {
    let rows = |bound: Bound| rows_below(inputs, bound);
    if rows(limit) <= target {
        return limit;
    }
    let (mut low, mut high) = (0u128, limit.map_or(u128::MAX, |id| id.to_u128()));
    while low < high {
        let middle = low + (high - low).div_ceil(2);
        if rows(Some(TraceId(middle.to_be_bytes()))) <= target {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    let bound = TraceId(low.to_be_bytes());
    if rows(Some(bound)) > 0 {
        return Some(bound);
    }
    // A single trace is longer than a batch. The next id is the bound, unless that is beyond the limit.
    let next = low.checked_add(1).map(|id| TraceId(id.to_be_bytes()));
    match (next, limit) {
        (Some(next), Some(limit)) => Some(next.min(limit)),
        (next, limit) => next.or(limit),
    }
}

/// The unconsumed rows below `bound`, by the number of their input and by row group.
fn pieces<'i>(inputs: &'i [Input<'_>], bound: Bound) -> impl Iterator<Item = (usize, &'i RowGroup, Range<u32>)> {
    let groups = inputs
        .iter()
        .enumerate()
        .flat_map(|(number, input)| input.open.iter().map(move |open| (number, open)));
    groups
        .map(move |(number, open)| (number, &open.rows, open.next_row..open.row_of(bound)))
        .filter(|(.., rows)| !rows.is_empty())
}

/// Decodes rows, with a column for each attribute that has one in `schema`.
fn decode_for(schema: &Schema, group: &RowGroup, rows: Range<u32>) -> Result<SpanRows> {
    let columns = schema
        .attributes()
        .iter()
        .map(|def| (&*def.attribute.key, def.attribute.value_type));
    let wanted: hashbrown::HashSet<_> = columns.collect();
    let mut spans = group.spans(rows)?;
    let is_in_overflow = |def: &AttributeDef| group.index().overflow_may_hold(group.number(), &def.attribute);
    if schema.attributes().iter().any(is_in_overflow) {
        spans.expand_overflow(&|key, value_type| wanted.contains(&(key, value_type)))?;
    }
    Ok(spans)
}

/// Decodes the rows below `bound`, and returns the memory of their LLM messages and of long values beside those. Stops once that is over `bytes_max`.
fn decode_batch(schema: &Schema, inputs: &[Input<'_>], bound: Bound, bytes_max: u64) -> Result<(Vec<SpanRows>, u64)> {
    let (mut decoded, mut message_bytes) = (Vec::new(), 0);
    for (_, group, rows) in pieces(inputs, bound) {
        let spans = decode_for(schema, group, rows)?;
        let beside = (spans.overflow.text.bytes.len() + spans.events.text.bytes.len()) as u64;
        message_bytes +=
            spans.llm_messages.heap_bytes() as u64 + beside.saturating_sub(spans.len() as u64 * ROW_BYTES_MAX);
        decoded.push(spans);
        if message_bytes > bytes_max {
            break;
        }
    }
    Ok((decoded, message_bytes))
}

/// Sorts and writes the rows, except a small last row group, whose first trace it returns with the ids of the resources.
fn write_batch<W: Write + Send>(
    writer: &mut BlockWriter<W>,
    mut seam: Option<&mut Seam<'_, W>>,
    decoded: &[SpanRows],
    known: OwnerIds,
    is_last: bool,
) -> Result<(Bound, OwnerIds)> {
    let views: Vec<RowsView<'_>> = decoded.iter().map(SpanRows::view).collect();
    let folded = Folded::of(&views)?;
    writer.note_folded_parts(folded.has_parts);
    let views = folded.after(&views);
    let moved = seam.as_mut().map(|seam| seam.runs_in(decoded)).unwrap_or_default();
    let stays = |trace: &TraceId| moved.binary_search_by_key(trace, |run| run.0).is_err();
    let mut layout = order::lay_out_only(&views, &folded.replaced, MERGED_ROW_GROUP_ROWS, &stays);
    let deferred = if is_last { None } else { layout.defer_small_group() };
    let resource_ids = writer.append_laid_out(&views, &layout, known)?;
    if let Some(seam) = seam {
        seam.has_main_rows |= layout.rows() > 0;
        let done = moved
            .into_iter()
            .take_while(|run| deferred.is_none_or(|bound| run.0 < bound));
        seam.writer.append(decoded, done)?;
    }
    Ok((deferred, resource_ids))
}

/// One input of a merge and its read position.
#[derive(Debug)]
struct Input<'a> {
    block: &'a Block,
    next_group: usize,
    open: VecDeque<OpenGroup>,
    /// The output's ids of the block's resources, so that not every batch hashes them again.
    resource_ids: Vec<u32>,
}

/// A fetched row group, consumed up to a row.
#[derive(Debug)]
struct OpenGroup {
    rows: RowGroup,
    ids: Vec<TraceId>,
    /// The first row of each trace, followed by the number of rows.
    starts: Vec<u32>,
    next_row: u32,
}

impl OpenGroup {
    /// First row whose trace is not below the bound.
    fn row_of(&self, bound: Bound) -> u32 {
        let trace = bound.map_or(self.ids.len(), |b| self.ids.partition_point(|id| *id < b));
        self.starts[trace].max(self.next_row)
    }
}

impl<'a> Input<'a> {
    fn new(block: &'a Block) -> Self {
        Self {
            block,
            next_group: 0,
            open: VecDeque::new(),
            resource_ids: Vec::new(),
        }
    }

    /// The first trace that has not been fetched; `None` if all row groups were fetched.
    fn unread_from(&self) -> Bound {
        self.block.index().fences().get(self.next_group).map(|f| f.first_trace)
    }

    fn rows_below(&self, bound: Bound) -> u64 {
        self.open
            .iter()
            .map(|open| u64::from(open.row_of(bound) - open.next_row))
            .sum()
    }

    async fn open_next_if_empty(&mut self) -> Result<()> {
        if self.open.is_empty() && self.unread_from().is_some() {
            self.open_next().await?;
        }
        Ok(())
    }

    /// Returns the bytes that were fetched.
    async fn open_next(&mut self) -> Result<u64> {
        let whole = |rows: &RowGroup| rows.verify().map(|()| rows.clone());
        let rows = self.block.read_row_group(self.next_group, Columns::All, whole).await?;
        self.next_group += 1;
        let (ordinals, ids) = rows.traces()?;
        let mut starts: Vec<u32> = (0..ids.len() as u32)
            .map(|t| ordinals.partition_point(|o| *o < t) as u32)
            .collect();
        starts.push(ordinals.len() as u32);
        let bytes = rows.bytes() as u64;
        self.open.push_back(OpenGroup {
            rows,
            ids,
            starts,
            next_row: 0,
        });
        Ok(bytes)
    }

    fn consume(&mut self, bound: Bound) {
        for open in &mut self.open {
            open.next_row = open.row_of(bound);
        }
        self.open.retain(|open| (open.next_row as usize) < open.rows.len());
    }
}
