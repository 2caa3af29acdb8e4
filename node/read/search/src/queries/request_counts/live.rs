//! The counts of a live table. All queries share its counter, and each counts only the traces that differ from the last query's.
//!
//! Invariant: the tables are those of the query's own rows, whether the last query had fewer or more.

use std::sync::Arc;

use counts::{Breakdown, Classifier, Counter, Plan, Rules, Table};
use model::TraceId;
use model::table::Prefix;
use parking_lot::Mutex;
use query::budget::Budget;
use query::counting::{CountsPlan, count_into};
use shard::live::head::LiveTable;
use shard::read::cache::{Caches, Kind, Reservation};

use crate::chunk::expansion::Expansion;
use crate::chunk::joined::InputChunk;
use crate::chunk::{TableChunk, hidden};
use crate::trace::{WholeTrace, copy_live};

/// The memory that a counter is expected to take for each row.
const ROW_BYTES: usize = 56;
/// Copying a span takes about as long as counting this many in place.
const COPY_COST: usize = 5;
/// In place of a trace's number of rows, while the counter has only some of its spans.
const UNKNOWN: u32 = u32::MAX;

#[derive(Debug)]
struct LiveCounter {
    counter: Counter,
    /// By the table's ordinals: the rows of each trace that were counted.
    trace_rows: Vec<u32>,
    /// The sum of `trace_rows`. `None` before the first update, and after one that failed.
    rows: Option<usize>,
    charge: Reservation,
}

/// The plan's tables by minute, in the order of its breakdowns. `None`: the table has to be scanned, because its counter does not fit
/// into memory, or cannot be judged by a view that `lacks_spans`.
///
/// The budget must never yield the CPU slot, since other queries wait for the counter.
pub(super) fn tables(
    table: &LiveTable,
    plan: &Plan,
    lacks_spans: bool,
    caches: &Arc<Caches>,
    budget: &Budget,
) -> query::Result<Option<Vec<Table>>> {
    let rules = budget.rules();
    let mut attached = table.attachment::<Mutex<Option<LiveCounter>>>().lock();
    attached.take_if(|live| live.counter.classifier.rules().id() != rules.id());
    let live = attached.get_or_insert_with(|| LiveCounter {
        counter: new_counter(rules),
        trace_rows: Vec::new(),
        rows: None,
        charge: caches.reserve(Kind::LiveCounter),
    });
    let expected_bytes = live.heap_bytes().max(table.extent().rows * ROW_BYTES);
    if !live.charge.resize(expected_bytes) {
        *attached = None;
        return Ok(None);
    }
    table.read(|rows| live.update(rows, budget))?;
    let is_usable = !(lacks_spans && live.counter.is_lossy());
    let table_of = |breakdown: &Breakdown| {
        live.counter
            .table(*breakdown, |labels| plan.selects(*breakdown, labels))
    };
    let tables = is_usable.then(|| plan.breakdowns.iter().map(table_of).collect());
    if !live.charge.resize(live.heap_bytes()) {
        *attached = None;
    }
    Ok(tables)
}

fn new_counter(rules: Arc<Rules>) -> Counter {
    Counter::new(Classifier::new(rules), &Breakdown::ALL)
}

impl LiveCounter {
    fn heap_bytes(&self) -> usize {
        self.counter.heap_bytes() + size_of_val(self.trace_rows.as_slice())
    }

    fn update(&mut self, table: Prefix<'_>, budget: &Budget) -> query::Result<()> {
        // A live table only grows, so two prefixes of one length are equal.
        if self.rows == Some(table.extent().rows) {
            return Ok(());
        }
        self.rows = None;
        let mut trace_rows = vec![0; table.traces().len()];
        for trace in table.trace() {
            trace_rows[*trace as usize] += 1;
        }
        let is_changed = |trace: usize| self.trace_rows.get(trace) != Some(&trace_rows[trace]);
        let changed = Vec::from_iter((0..trace_rows.len()).filter(|trace| is_changed(*trace)));
        let changed_rows: usize = changed.iter().map(|trace| trace_rows[*trace] as usize).sum();
        if changed_rows * COPY_COST > table.extent().rows {
            self.counter = new_counter(Arc::clone(self.counter.classifier.rules()));
            self.trace_rows = vec![UNKNOWN; trace_rows.len()];
            self.count(table, budget)?;
        } else {
            let is_kept = |id: &TraceId| table.find_trace(id).is_some_and(|trace| !is_changed(trace as usize));
            self.counter.forget(|id| !is_kept(id));
            self.trace_rows.resize(trace_rows.len(), UNKNOWN);
            changed.iter().for_each(|trace| self.trace_rows[*trace] = UNKNOWN);
            let ids = Vec::from_iter(changed.iter().map(|trace| table.traces()[*trace]));
            let copy = copy_of(table, &ids)?;
            let _held = budget.reserve(copy.heap_bytes())?;
            self.count(copy.prefix(copy.extent()), budget)?;
        }
        self.counter.shrink_to_fit();
        self.trace_rows = trace_rows;
        self.rows = Some(table.extent().rows);
        Ok(())
    }

    fn count(&mut self, table: Prefix<'_>, budget: &Budget) -> query::Result<()> {
        let by_minute = CountsPlan {
            plan: Plan::everything(),
            filter: None,
        };
        let expansion = Expansion::new(budget);
        let input = InputChunk::Table(TableChunk::from(table).expanding_into(&expansion));
        hidden::without(&[], None, true, input, budget, |chunk| {
            count_into(&mut self.counter, chunk, &by_minute, &|_| false, budget).map(drop)
        })
    }
}

fn copy_of(table: Prefix<'_>, traces: &[TraceId]) -> query::Result<model::SpanTable> {
    let mut copy = WholeTrace::default();
    copy_live(table, traces, &mut copy, u64::MAX).map_err(|error| query::Error::Source {
        what: "live spans".to_owned(),
        corrupt: true,
        source: Box::new(error),
    })?;
    Ok(copy.spans)
}
