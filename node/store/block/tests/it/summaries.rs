//! Tests that a rewrite keeps a summary's counts, and forgets the span names that it removes.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::support::{open, sample_spans, table, tenant, wait, write};
use block::summary::{Detail, Grain, StoredCounts, StoredSummary, Summary};
use block::{BlockSummary, MemoryReader, RangeReader};

fn hours(bytes: &[u8], block: &BlockSummary) -> Summary {
    let reader: Arc<dyn RangeReader> = Arc::new(MemoryReader::new(bytes.to_vec().into()));
    let (object, end) = ("block".into(), block.sections[0].index.start);
    let stored = wait(StoredSummary::read(
        &reader,
        &object,
        end,
        Grain::Hour,
        Detail::Durations,
    ));
    stored.unwrap().unwrap().decode(&tenant("acme")).unwrap()
}

fn names(summary: &Summary) -> BTreeSet<Vec<u8>> {
    summary
        .groups
        .iter()
        .filter_map(|group| Some(group.name.as_ref()?.to_vec()))
        .collect()
}

#[test]
fn a_rewrite_keeps_the_counts_and_only_the_names_of_kept_spans() {
    let spans = table(&sample_spans(60));
    let (bytes, block) = write(&[(&tenant("acme"), &[&spans])]);
    let (input, before) = (open(&bytes, &block, 0).unwrap(), hours(&bytes, &block));
    let count = |table: &model::cells::CellTable| table.iter().map(|cell| cell.spans).sum::<u64>();
    for kept in [0, 1, spans.traces().len()] {
        let keeps = |trace: &model::TraceId| spans.traces()[..kept].contains(trace);
        let (bytes, block) = wait(block::rewrite(&input, &keeps, Vec::new())).unwrap();
        let after = hours(&bytes, &block);
        let rows = spans
            .trace()
            .iter()
            .zip(spans.name())
            .filter(|(trace, _)| (**trace as usize) < kept);
        assert_eq!(
            names(&after),
            rows.map(|(_, name)| spans.names().get(*name).to_vec()).collect()
        );
        assert_eq!([count(&after.cells), count(&after.totals)], [count(&before.cells); 2]);
    }
}

#[test]
fn a_rewrite_counts_all_spans_again_if_other_rules_have_counted_them() {
    let (bytes, block) = write(&[(&tenant("acme"), &[&table(&sample_spans(60))])]);
    let overrides = counts::Overrides {
        health_checks: vec!["ping".to_owned()],
        ..counts::Overrides::default()
    };
    let rules = counts::Rules::new(&overrides);
    let expected = rules.id().with_grouping();
    let input = open(&bytes, &block, 0).unwrap();
    let [before, after] = [
        input.clone(),
        input.with_rules(counts::TenantRules::new(move |_| rules.clone())),
    ]
    .map(|input| {
        let (bytes, block) = wait(block::rewrite(&input, &|_| false, Vec::new())).unwrap();
        let reader: Arc<dyn RangeReader> = Arc::new(MemoryReader::new(bytes.into()));
        let (object, end, plan) = (
            "block".into(),
            block.sections[0].index.start,
            counts::Plan::everything(),
        );
        let stored = wait(StoredCounts::read(&reader, &object, end, &tenant("acme"), &plan));
        stored.unwrap().unwrap().decode().unwrap()
    });
    assert_eq!(after.rules, Some(expected));
    assert!(before.tables.iter().any(|table| table.cell_count() > 0));
    assert_eq!(after.tables, before.tables);
}

/// Version 0.3 wrote the block: three requests, of which one failed.
#[test]
fn counts_of_format_1_open_as_those_of_other_rules() {
    let bytes = include_bytes!("../../testdata/v1/counted.parquet");
    let end = bytes.windows(4).position(|magic| magic == b"VSUM").unwrap() as u64 + 4;
    let reader: Arc<dyn RangeReader> = Arc::new(MemoryReader::new(bytes.to_vec().into()));
    let stored = wait(StoredCounts::read(
        &reader,
        &"block".into(),
        end,
        &model::TenantId::single(),
        &counts::Plan::everything(),
    ));
    let found = stored.unwrap().unwrap().decode().unwrap();
    let requests = found[counts::Breakdown::Operations].series().next().unwrap().total();
    assert_eq!(found.rules, Some(counts::RulesId::OTHER));
    assert_eq!([requests.spans, requests.failed], [3, 1]);
}
