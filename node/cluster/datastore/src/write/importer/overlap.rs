//! Finds the spans and traces of an import request that stored blocks hold already.
//!
//! A span is stored already if a block has a copy of it ([`model::parts`]). An export shows a server span that shares its
//! client's id under another id, so that id counts too. A running span is also stored if its finished version is.
//!
//! A thinned block no longer shows which spans it had, yet its summary counts them. So a span that starts within its times is
//! refused, unless the block has kept the span's trace. So is a span of an erased trace.
//!
//! Catalog records select the blocks within an hour of the request, trace filters select their row groups, and the columns that
//! identify spans are read. Memory is proportional to the request, not to the blocks.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use block::{Columns, RowGroup, RowsView};
use catalog::{BlockRecord, CatalogView};
use futures::stream::{self, StreamExt as _};
use model::ownership::{Ownership, resource_message};
use model::parts::{Completion, Member};
use model::proto::{Fields, Malformed};
use model::table::OwnerIds;
use model::tree::substitute_id;
use model::{BlockId, SpanTable, TenantId, TimeCoverage, TraceId, otlp};
use shard::live::spool::SectionTraces;
use shard::read::blocks::Blocks;
use shard::read::blocks::shared_traces::{FoundShared, neighbours};

const BLOCKS_IN_FLIGHT: usize = 8;

/// `SPAN_KIND_SERVER`
const SERVER: u8 = 2;

pub(super) struct Overlap {
    tenant: TenantId,
    /// The request, with one row for each span.
    table: SpanTable,
    traces: SectionTraces,
    /// The rows by their trace id and span id.
    by_id: HashMap<(u128, [u8; 8]), Vec<usize>>,
    /// The rows that no checked block holds.
    new: BTreeSet<usize>,
    /// Other rows, which a thinned block may have dropped.
    maybe_thinned: HashSet<usize>,
    /// The number of spans of erased traces.
    erased: u64,
    /// Traces of the request that checked blocks hold, with the times of those blocks.
    shared: HashMap<TraceId, TimeCoverage>,
    checked: HashSet<BlockId>,
}

/// The spans and traces of the request that one block holds.
#[derive(Default)]
struct Found {
    rows: Vec<usize>,
    traces: Vec<TraceId>,
}

impl Overlap {
    pub(super) fn new(tenant: &TenantId, table: SpanTable) -> Self {
        let mut by_id: HashMap<_, Vec<usize>> = HashMap::with_capacity(table.len());
        for (row, id) in table.span_id().iter().enumerate() {
            by_id
                .entry((trace_at(&table, row).to_u128(), *id))
                .or_default()
                .push(row);
        }
        Self {
            tenant: tenant.clone(),
            traces: SectionTraces::of(tenant, &[&table]),
            by_id,
            new: (0..table.len()).collect(),
            table,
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
        let erased = self
            .new
            .extract_if(.., |row| traces.binary_search(&trace_at(&self.table, *row)).is_ok());
        self.erased += erased.count() as u64;
    }

    /// The traces with a new span under a substitute id. Stored beside its original, no reader would take it for a copy.
    pub(super) fn with_substitute_ids(&self, since_unix_nanos: u64) -> BTreeSet<TraceId> {
        let table = &self.table;
        let is_substitute = |row: &usize| {
            let (client, start) = (table.parent_span_id()[*row], table.start_unix_nanos()[*row]);
            let substitute = || substitute_id(trace_at(table, *row), u64::from_be_bytes(client), start);
            table.kind()[*row] == SERVER
                && start >= since_unix_nanos
                && table.span_id()[*row] == substitute().to_be_bytes()
        };
        self.new
            .iter()
            .copied()
            .filter(is_substitute)
            .map(|row| trace_at(table, row))
            .collect()
    }

    /// Takes the finished spans that a lookup of `trace` has shown, as OTLP, for stored.
    pub(super) fn check_shown(&mut self, trace: TraceId, shown: &[u8]) -> Result<(), Malformed> {
        let mut fields = Fields::new(shown);
        while let Some(group) = fields.next_field()? {
            let resource = otlp::members(group.bytes()?, 1).next().transpose()?;
            self.check_shown_of(trace, resource.unwrap_or_default(), group.raw)?;
        }
        Ok(())
    }

    fn check_shown_of(&mut self, trace: TraceId, resource: &[u8], shown: &[u8]) -> Result<(), Malformed> {
        for span in otlp::spans(shown) {
            let span = otlp::read_span(span?, |_| Ok::<_, Malformed>(()))?;
            let id = span.span_id.try_into().unwrap_or_default();
            for row in self.by_id.get(&(trace.to_u128(), id)).into_iter().flatten() {
                let (start, duration) = (self.table.start_unix_nanos()[*row], self.table.duration_nanos()[*row]);
                let end = start.wrapping_add_signed(duration);
                if end > 0
                    && (start, end) == (span.start_unix_nanos, span.end_unix_nanos)
                    && self.has_owner_of(*row, resource)
                {
                    self.new.remove(row);
                }
            }
        }
        Ok(())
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
            for row in &found.rows {
                self.new.remove(row);
                self.maybe_thinned.remove(row);
            }
            if record.extent.is_thinned {
                let is_covered = |row: &usize| {
                    let (trace, start) = (trace_at(&self.table, *row), self.table.start_unix_nanos()[*row]);
                    let hash = self.tenant.placement_hash(&trace);
                    times.overlaps(start, start)
                        && record.may_hold_hashes(Some((hash, hash)))
                        && found.traces.binary_search(&trace).is_err()
                };
                self.maybe_thinned.extend(self.new.extract_if(.., is_covered));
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
        let groups: BTreeSet<usize> = candidates.into_iter().flat_map(|id| open.groups_of_trace(id)).collect();
        for group in groups {
            let columns = RowGroup::member_columns(open.index(), group);
            let compare = |rows: &RowGroup| {
                let (request, mut found) = (RowsView::of_table(&self.table), Found::default());
                rows.visit_members_with_resources(
                    |trace| ids.binary_search(trace).is_ok(),
                    |stored, resource| self.add_held(&request, &stored, resource, &mut found),
                )?;
                Ok(found)
            };
            let in_group = open
                .block()
                .read_row_group(group, Columns::Some(&columns), compare)
                .await?;
            found.rows.extend(in_group.rows);
            found.traces.extend(in_group.traces);
        }
        Ok(found)
    }

    /// Adds the trace of a stored row, and the rows of the request that it stands for.
    fn add_held(&self, request: &RowsView<'_>, stored: &Member<'_>, resource: &[u8], found: &mut Found) {
        let trace = TraceId(stored.trace.to_be_bytes());
        if found.traces.last() != Some(&trace) {
            found.traces.push(trace);
        }
        let shown = || substitute_id(trace, u64::from_be_bytes(stored.id), stored.start_unix_nanos).to_be_bytes();
        let ids = [Some(stored.id), (stored.kind == SERVER).then(shown)]
            .into_iter()
            .flatten();
        let is_held = |sent: Member<'_>| match sent.completion {
            Completion::Finished => sent.is_copy_of(stored),
            // Its finished version has the same start.
            Completion::Running => {
                stored.completion != Completion::Addition
                    && sent.is_copy_of(&Member {
                        completion: Completion::Running,
                        ..*stored
                    })
            }
            // Only its content would tell, and folding drops what it repeats.
            Completion::Addition => false,
        };
        let rows = ids.filter_map(|id| self.by_id.get(&(stored.trace, id))).flatten();
        found.rows.extend(
            rows.filter(|row| request.member(**row, 0).is_ok_and(is_held) && self.has_owner_of(**row, resource)),
        );
    }

    /// Whether a row of the request has the owner of a stored `Resource`. Otherwise a receipt would confirm a guess at a foreign
    /// span, and a forged span would keep the real one out.
    fn has_owner_of(&self, row: usize, stored: &[u8]) -> bool {
        let own = resource_message(self.table.resources().get(self.table.resource()[row]));
        own.is_ok_and(|own| Ownership::of(own, stored) == Ownership::Same)
    }

    /// The request's table without the spans that are stored already.
    pub(super) fn new_rows(&self) -> Result<Cow<'_, SpanTable>, Malformed> {
        let table = &self.table;
        if self.new.len() == table.len() {
            return Ok(Cow::Borrowed(table));
        }
        let mut kept = SpanTable::new();
        let mut owners = OwnerIds::default();
        let rows = Vec::from_iter(self.new.iter().map(|row| *row as u32));
        for (&row, span) in self.new.iter().zip(table.written_spans(&rows)) {
            let resource = table.resource()[row];
            let resource = owners.resource(resource, table.resources().get(resource), &mut kept)?;
            let scope = table.scope()[row];
            let scope = owners.scope(scope, table.scopes().get(scope), &mut kept)?;
            kept.append(resource, scope, &span)?;
        }
        Ok(Cow::Owned(kept))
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

fn trace_at(table: &SpanTable, row: usize) -> TraceId {
    table.traces()[table.trace()[row] as usize]
}
