//! Finds the spans and traces of an import request that stored blocks hold already.
//!
//! A span is identified by trace id, span id and kind. Its content cannot serve: a copy that went through another system has
//! lost flags, attribute order or nanoseconds. The kind separates Zipkin's client and server spans, which share an id. A
//! stored span without an end does not stand for its finished version.
//!
//! A thinned block no longer shows which spans it had, yet its summary counts them. So a span that starts within its times is
//! refused, unless the block has kept the span's trace. So is a span of an erased trace.
//!
//! Catalog records select the blocks within an hour of the request, trace filters select their row groups, and three columns of
//! those row groups are read. Memory is proportional to the request, not to the blocks.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use block::{Block, Columns, Field, RowGroup};
use catalog::{BlockRecord, CatalogView};
use futures::stream::{self, StreamExt as _};
use model::column::{Dict, OwnedValues};
use model::proto::Malformed;
use model::table::read_owner;
use model::{BlockId, SpanTable, TenantId, TimeCoverage, TraceId, Value};
use shard::blocks::Blocks;
use shard::blocks::shared_traces::{FoundShared, neighbours};
use shard::spool::SectionTraces;

const BLOCKS_IN_FLIGHT: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct SpanKey(TraceId, [u8; 8], i64);

impl SpanKey {
    /// Zipkin and Jaeger do not distinguish the kinds "unspecified" (0) and "internal" (1).
    fn new(trace: TraceId, span: [u8; 8], kind: i64) -> Self {
        Self(trace, span, kind.max(1))
    }

    fn of_row(table: &SpanTable, row: usize) -> Self {
        Self::new(
            table.traces()[table.trace()[row] as usize],
            table.span_id()[row],
            table.kind()[row].into(),
        )
    }
}

pub(super) struct Overlap {
    tenant: TenantId,
    traces: SectionTraces,
    /// Spans of the request that no checked block holds, with their starts.
    new: HashMap<SpanKey, u64>,
    /// The spans that the request has with their end.
    finished: HashSet<SpanKey>,
    /// Other spans of the request that a thinned block may have dropped.
    maybe_thinned: HashSet<SpanKey>,
    /// The number of spans of erased traces.
    erased: u64,
    /// Traces of the request that checked blocks hold, with the times of those blocks.
    shared: HashMap<TraceId, TimeCoverage>,
    checked: HashSet<BlockId>,
}

/// The spans and traces of the request that one block holds.
#[derive(Default)]
struct Found {
    spans: Vec<SpanKey>,
    traces: Vec<TraceId>,
}

impl Overlap {
    pub(super) fn new(tenant: &TenantId, table: &SpanTable) -> Self {
        Self {
            tenant: tenant.clone(),
            traces: SectionTraces::of(tenant, &[table]),
            new: (0..table.len())
                .map(|row| (SpanKey::of_row(table, row), table.start_unix_nanos()[row]))
                .collect(),
            finished: (0..table.len())
                .filter(|row| !table.completion(*row as u32).is_part())
                .map(|row| SpanKey::of_row(table, row))
                .collect(),
            maybe_thinned: HashSet::new(),
            erased: 0,
            shared: HashMap::new(),
            checked: HashSet::new(),
        }
    }

    pub(super) fn new_spans(&self) -> usize {
        self.new.len()
    }

    /// The numbers of refused spans, by reason.
    pub(super) fn refused(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let counts = [
            ("already_thinned", self.maybe_thinned.len() as u64),
            ("erased", self.erased),
        ];
        counts.into_iter().filter(|(_, count)| *count > 0)
    }

    /// Refuses the spans of these traces, which ascend.
    pub(super) fn refuse_erased(&mut self, traces: &[TraceId]) {
        let erased = self.new.extract_if(|span, _| traces.binary_search(&span.0).is_ok());
        self.erased += erased.count() as u64;
    }

    /// Compares the request with the blocks of `view` that no earlier call has seen.
    pub(super) async fn check(&mut self, blocks: &Blocks, view: &CatalogView) -> shard::Result<()> {
        let mut records = neighbours(view, &self.tenant, &self.traces.joined_times, self.traces.hashes);
        records.retain(|record| self.checked.insert(record.id));
        let this = &*self;
        let find = |record: Arc<BlockRecord>| async move { (this.find_in(blocks, view, &record).await, record) };
        let results: Vec<_> = stream::iter(records)
            .map(find)
            .buffer_unordered(BLOCKS_IN_FLIGHT)
            .collect()
            .await;
        for (found, record) in results {
            let (found, times) = (found?, record.times());
            for span in &found.spans {
                self.new.remove(span);
                self.maybe_thinned.remove(span);
            }
            if record.extent.is_thinned {
                let is_covered = |span: &SpanKey, start: &mut u64| {
                    let hash = self.tenant.placement_hash(&span.0);
                    times.overlaps(*start, *start)
                        && record.may_hold_hashes(Some((hash, hash)))
                        && found.traces.binary_search(&span.0).is_err()
                };
                self.maybe_thinned
                    .extend(self.new.extract_if(is_covered).map(|(span, _)| span));
            }
            for trace in found.traces {
                self.shared.entry(trace).or_default().add_all(&times);
            }
        }
        Ok(())
    }

    async fn find_in(&self, blocks: &Blocks, view: &CatalogView, record: &BlockRecord) -> shard::Result<Found> {
        let (ids, mut found) = (&self.traces.ids, Found::default());
        let ids =
            &ids[ids.partition_point(|id| *id < record.min_trace)..ids.partition_point(|id| *id <= record.max_trace)];
        if ids.is_empty() {
            return Ok(found);
        }
        let filter = blocks.trace_filter(view, record).await?;
        let candidates: Vec<_> = ids.iter().filter(|id| filter.may_contain((*id).into())).collect();
        if candidates.is_empty() {
            return Ok(found);
        }
        let open = blocks.open(view, record).await?;
        let groups: BTreeSet<usize> = candidates
            .into_iter()
            .flat_map(|id| open.index().groups_of_trace(id))
            .collect();
        let with_parts = open.index().has_parts() != Some(false);
        let times = [Field::TraceStart, Field::Start, Field::Duration]
            .into_iter()
            .filter(|_| with_parts);
        let columns = [Field::TraceId, Field::SpanId, Field::Kind].into_iter().chain(times);
        let columns: Vec<usize> = columns.map(Field::ordinal).collect();
        for group in groups {
            let spans = open
                .block()
                .read_row_group(group, Columns::Some(&columns), |rows| {
                    span_keys(open.block(), rows, with_parts)
                })
                .await?;
            for trace in spans.chunk_by(|one, next| one.0.0 == next.0.0) {
                if ids.binary_search(&trace[0].0.0).is_ok() {
                    found.traces.push(trace[0].0.0);
                    let is_held = |(span, has_end): &&(SpanKey, bool)| {
                        self.new.contains_key(span) && (*has_end || !self.finished.contains(span))
                    };
                    found.spans.extend(trace.iter().filter(is_held).map(|(span, _)| span));
                }
            }
        }
        Ok(found)
    }

    /// The request's table without the spans that are stored already.
    pub(super) fn retain_new(&self, table: SpanTable) -> Result<SpanTable, Malformed> {
        if self.shared.is_empty() && self.refused().next().is_none() {
            return Ok(table);
        }
        let (mut kept, mut span) = (SpanTable::new(), Vec::new());
        for row in (0..table.len()).filter(|row| self.new.contains_key(&SpanKey::of_row(&table, *row))) {
            let (message, schema_url) = read_owner(table.resources().get(table.resource()[row]))?;
            let resource = kept.intern_resource(message, schema_url);
            let (message, schema_url) = read_owner(table.scopes().get(table.scope()[row]))?;
            let scope = kept.intern_scope(message, schema_url);
            span.clear();
            table.write_span(row as u32, &mut span);
            kept.append(resource, scope, &span)?;
        }
        Ok(kept)
    }

    /// The `traces` of the new block that continue in other blocks, so that queries join them.
    pub(super) fn shared(&self, traces: &[TraceId]) -> FoundShared {
        let mut shared = FoundShared::default();
        for (trace, times) in traces.iter().filter_map(|trace| self.shared.get_key_value(trace)) {
            shared.add([*trace], times);
        }
        shared
    }
}

/// The spans of a row group, each with whether it has an end.
fn span_keys(block: &Block, rows: &RowGroup, with_parts: bool) -> block::Result<Vec<(SpanKey, bool)>> {
    let (trace_of_row, traces) = rows.traces()?;
    let (ids, kinds) = (rows.field(Field::SpanId)?, rows.field(Field::Kind)?);
    let (OwnedValues::Fixed8(ids), Some(kinds)) = (ids.values, integers(kinds.values)) else {
        return Err(block::Error::Corrupt {
            object: Arc::clone(block.object()),
            offset: block.index().fences()[rows.number()].offset,
            what: "span ids and kinds",
        });
    };
    let times = |field| match with_parts {
        true => rows
            .field(field)
            .map(|column| integers(column.values).unwrap_or_default()),
        false => Ok(Vec::new()),
    };
    let (starts, durations) = (times(Field::Start)?, times(Field::Duration)?);
    let ends = starts
        .into_iter()
        .zip(durations)
        .map(|(start, duration)| start.wrapping_add(duration) != 0);
    let rows = trace_of_row
        .into_iter()
        .zip(ids)
        .zip(kinds)
        .zip(ends.chain(std::iter::repeat(true)));
    Ok(rows
        .map(|(((trace, id), kind), has_end)| (SpanKey::new(traces[trace as usize], id, kind), has_end))
        .collect())
}

/// The block writer chooses between plain and dictionary encoding.
fn integers(values: OwnedValues) -> Option<Vec<i64>> {
    match values {
        OwnedValues::Int(plain) => Some(plain),
        OwnedValues::Dict { ids, dict } => {
            let Dict::Values(values) = &*dict else { return None };
            let integer = |id: u32| match values.get(id as usize) {
                Some(Some(Value::Int(integer))) => Some(*integer),
                _ => None,
            };
            ids.into_iter().map(integer).collect()
        }
        _ => None,
    }
}
