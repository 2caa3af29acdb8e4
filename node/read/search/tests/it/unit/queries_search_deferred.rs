//! Tests of `vivace_search::queries::search::deferred`.

use model::SpanTable;
use model::proto::{write_bytes, write_fixed64};
use query::Find;
use query::budget::Budget;
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use std::sync::Arc;
use vivace_search::chunk::TableChunk;
use vivace_search::queries::search::deferred::DeferredFinds;

fn finds() -> Vec<Find> {
    let (mut table, mut span) = (SpanTable::new(), Vec::new());
    write_bytes(&mut span, 1, &[1; 16]);
    write_bytes(&mut span, 2, &[2; 8]);
    write_fixed64(&mut span, 7, 1_000);
    write_fixed64(&mut span, 8, 3_000);
    let (resource, scope) = (table.intern_resource(None, b""), table.intern_scope(None, b""));
    table.append(resource, scope, &span).unwrap();
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 1,
        spans_per_spanset: 1,
        after: None,
    };
    let plan = SearchPlan::new(&query::parse("{}").unwrap(), request).unwrap();
    let found = query::find_traces(&plan, &TableChunk::new(&table), &|_| false, None, &Budget::default());
    found.unwrap().whole
}

#[test]
fn a_part_that_arrives_while_its_place_is_read_is_released() {
    let (mut deferred, block, find) = (DeferredFinds::default(), Arc::new(()), finds().remove(0));
    assert_eq!(deferred.add(&block, 0, finds()), 0);
    assert_eq!(deferred.take(1).len(), 1);
    assert_eq!(deferred.add(&block, 1, finds()), 0);
    assert_eq!(deferred.read(&[find.place()]), find.held_bytes());
    assert_eq!(deferred.places().count(), 0);
}
