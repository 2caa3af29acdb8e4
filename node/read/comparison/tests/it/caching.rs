//! Tests of the request cache: a row group's requests are extracted once, and again whenever the result could differ.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use comparison::pods::Pod;
use comparison::scan::{Collector, Scan};
use model::column::ColumnCow;
use model::{Scope, TraceId};
use parking_lot::Mutex;
use query::budget::Budget;
use query::source::{Chunk, ColumnRead, ExpectedReads, Note, TimeRange, TraceRows};
use search::chunk::TableChunk;

use crate::fixture::{NOW, SECOND, pod, table, trace};

/// A table that caches derived values as a row group does, and counts how often it is read.
struct CachingChunk<'a> {
    table: TableChunk<'a>,
    notes: Mutex<BTreeMap<String, Note>>,
    reads: AtomicUsize,
}

impl Chunk for CachingChunk<'_> {
    fn is_subset(&self) -> bool {
        false
    }

    fn may_add_to_spans(&self) -> bool {
        false
    }

    fn has_folded_parts(&self) -> bool {
        false
    }

    fn row_count(&self) -> usize {
        self.table.row_count()
    }

    fn time_range(&self) -> TimeRange {
        self.table.time_range()
    }

    fn expect(&self, expected: &ExpectedReads) -> query::Result<()> {
        self.reads.fetch_add(expected.traces.into(), Ordering::Relaxed);
        Ok(())
    }

    fn traces(&self) -> query::Result<TraceRows<'_>> {
        self.table.traces()
    }

    fn read_column(&self, read: ColumnRead<'_>) -> query::Result<Vec<ColumnCow<'_>>> {
        self.table.read_column(read)
    }

    fn attribute_keys(&self, scope: Scope) -> query::Result<Vec<Arc<str>>> {
        self.table.attribute_keys(scope)
    }

    fn recall(&self, name: &str) -> query::Result<Option<Note>> {
        Ok(self.notes.lock().get(name).cloned())
    }

    fn remember(&self, name: &str, note: Note, _: usize) {
        self.notes.lock().insert(name.to_owned(), note);
    }
}

#[derive(Debug, Clone, Copy)]
struct Parameters {
    until_seconds: u64,
    namespace: &'static str,
    split_trace: u128,
    requests_max: usize,
}

const DEFAULTS: Parameters = Parameters {
    until_seconds: 500,
    namespace: "",
    split_trace: 0,
    requests_max: 1_000,
};

#[test]
fn cached_requests_are_used_only_while_valid() {
    let requests = |ids: std::ops::Range<u128>| {
        let lines: Vec<_> = ids
            .map(|id| (id, format!("1 0 cart server Get {id}000 {id}001")))
            .collect();
        table(lines.iter().flat_map(|(id, line)| trace(*id, line)))
    };
    let (earlier, spans) = (requests(101..200), requests(1..100));
    let sample = |chunk: &dyn Chunk, parameters: Parameters| {
        let like = Pod {
            namespace: parameters.namespace.to_owned(),
            ..pod("cart")
        };
        let window = TimeRange {
            start_unix_nanos: 0,
            end_unix_nanos: NOW + parameters.until_seconds * SECOND,
        };
        let (scan, collector) = (Scan::of_service(like, window), Collector::new(parameters.requests_max));
        let budget = Budget::default();
        let add = |chunk| {
            let is_split = |trace: &TraceId| trace.to_u128() == parameters.split_trace;
            collector.add_chunk(&scan, chunk, &is_split, &budget).unwrap()
        };
        // The first chunk raises the sampling level at which the second is read.
        let first = TableChunk::new(&earlier);
        add(&first);
        (add(chunk), collector.finish().requests.rows)
    };
    let with = |change: fn(&mut Parameters)| {
        let mut parameters = DEFAULTS;
        change(&mut parameters);
        parameters
    };
    let (split, sampled) = (
        with(|parameters| parameters.split_trace = 7),
        with(|parameters| parameters.requests_max = 40),
    );
    for (first, second, passes) in [
        (DEFAULTS, DEFAULTS, 1),
        (DEFAULTS, with(|parameters| parameters.until_seconds = 900), 1),
        (DEFAULTS, with(|parameters| parameters.until_seconds = 50), 2),
        (DEFAULTS, with(|parameters| parameters.namespace = "other"), 2),
        (split, split, 1),
        (DEFAULTS, split, 2),
        (split, DEFAULTS, 2),
        (DEFAULTS, sampled, 1),
        (sampled, DEFAULTS, 2),
    ] {
        let chunk = CachingChunk {
            table: TableChunk::new(&spans),
            notes: Mutex::default(),
            reads: AtomicUsize::new(0),
        };
        sample(&chunk, first);
        let of_one_pass = chunk.reads.load(Ordering::Relaxed);
        assert_eq!(
            sample(&chunk, second),
            sample(&chunk.table, second),
            "{first:?} {second:?}"
        );
        assert_eq!(
            chunk.reads.into_inner().div_ceil(of_one_pass),
            passes,
            "{first:?} {second:?}"
        );
    }
}
