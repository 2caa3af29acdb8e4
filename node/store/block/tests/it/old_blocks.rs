//! Backward compatibility: blocks written by every released version stay readable and return the same spans.
//!
//! `testdata/vN/*.block` are golden objects, which are never regenerated. Each has a `.txt` file with a line per
//! section (tenant, index range, bloom range) and, after `--` and the section's number, a hash per span.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::support::*;
use block::summary::{Detail, Grain, StoredSummary};
use block::{Block, Columns, MemoryReader, MergeOptions, RangeReader, SectionLocation};
use bytes::Bytes;
use model::parts::Completion;
use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use prost::Message;

fn testdata() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata")
}

/// The hash of a normalized span, which keeps the files small.
fn digest(span: &[u8]) -> String {
    format!("{:016x}", twox_hash::XxHash3_64::oneshot(span))
}

#[test]
fn every_old_block_opens() {
    let mut seen = 0;
    for version in std::fs::read_dir(testdata()).unwrap() {
        for file in std::fs::read_dir(version.unwrap().path()).unwrap() {
            let path = file.unwrap().path();
            if path.extension().is_some_and(|e| e == "block") {
                check(&path);
                seen += 1;
            }
        }
    }
    assert!(seen > 0, "the frozen blocks are part of the repository");
}

fn check(path: &Path) {
    let bytes = Bytes::from(std::fs::read(path).unwrap());
    let text = std::fs::read_to_string(path.with_extension("txt")).unwrap();
    let mut parts = text.split("--");
    for (section, line) in parts.next().unwrap().lines().enumerate() {
        let mut words = line.split(' ');
        let owner = tenant(words.next().unwrap());
        let mut number = || words.next().unwrap().parse::<u64>().unwrap();
        let location = SectionLocation {
            index: number()..number(),
            bloom: number()..number(),
        };
        let reader = Arc::new(MemoryReader::new(bytes.clone()));
        let opened = wait(Block::open(reader, "old", &location, &owner)).unwrap();
        let filters = wait(opened.filters(&location)).unwrap();
        let mut spans = Vec::new();
        for group in 0..opened.index().fences().len() {
            let group = wait(opened.row_group(group, Columns::All)).unwrap();
            let seconds = group.start_seconds().unwrap();
            let is_first = path.ends_with("v1/shop.block");
            assert!(!is_first || seconds.is_none(), "the first blocks rounded down");
            group.traces().unwrap().1.iter().for_each(|id| {
                assert!(
                    filters
                        .of_traces()
                        .groups_of_trace(opened.index(), id)
                        .contains(&group.number())
                )
            });
            spans.extend(spans_of_rows(&group.all_spans().unwrap()));
        }
        spans.sort();
        let wanted: Vec<&str> = parts.next().unwrap().lines().skip(1).collect();
        let read: Vec<String> = spans.iter().map(|s| digest(s)).collect();
        assert_eq!(read, wanted, "{}, section {section}", path.display());
        let stored = summarised_spans(bytes.clone(), location.index.start, &owner);
        let has_summary = path.ends_with("summarised.block")
            || path.ends_with("copies.block")
            || !path.starts_with(testdata().join("v1"));
        let finished = spans.iter().filter(|span| is_finished(span)).count();
        let counts_parts = path.starts_with(testdata().join("v1"));
        let summarised = if counts_parts { spans.len() } else { finished };
        assert_eq!(stored, has_summary.then_some(summarised));
        let (merged, block) = wait(block::merge(&[opened], Vec::new(), MergeOptions::default())).unwrap();
        let counted = summarised_spans(merged.into(), block.sections[0].index.start, &owner);
        assert_eq!(counted, stored.or(Some(finished)), "a merge keeps or makes the summary");
    }
}

/// New summaries count no parts of spans.
fn is_finished(normal: &[u8]) -> bool {
    let mut span = Span::default();
    // Decoding stops with an error at the resource, which follows the span.
    span.merge(normal).unwrap_err();
    let (start, end) = (span.start_time_unix_nano, span.end_time_unix_nano);
    let kind = u8::try_from(span.kind).ok().filter(|&kind| kind < 6).unwrap_or(0);
    !Completion::of(start, end.wrapping_sub(start).cast_signed(), kind, || {
        span.name.is_empty()
    })
    .is_part()
}

fn summarised_spans(object: Bytes, end: u64, owner: &model::TenantId) -> Option<usize> {
    let reader: Arc<dyn RangeReader> = Arc::new(MemoryReader::new(object));
    let stored = wait(StoredSummary::read(
        &reader,
        &"old".into(),
        end,
        Grain::Hour,
        Detail::Durations,
    ))
    .unwrap()?;
    let summary = stored.decode(owner).unwrap();
    let detailed = summary
        .cells
        .iter()
        .filter(|cell| summary.groups[cell.group as usize].details.is_some());
    assert_eq!(
        detailed.count(),
        summary.totals.iter().len(),
        "cells of version 0.1 gain no totals"
    );
    let buckets = summary
        .cells
        .iter()
        .flat_map(|cell| model::cells::Durations::new(cell.durations).unwrap());
    Some(buckets.map(|(_, spans)| spans as usize).sum())
}

/// Writes a candidate for a golden block into `target/tmp`. When a format is released, copy it into `testdata`.
#[test]
fn freeze_a_block_of_this_version() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("v{}", block::format::VERSION));
    let path = folder.join("clustered.block");
    let mut runner = TestRunner::deterministic();
    let odd = table(&owned_spans(60).new_tree(&mut runner).unwrap().current());
    let plain = table(&sample_spans(100));
    let (bytes, block) = write(&[(&tenant("alice"), &[&odd, &plain])]);
    let (bytes, block) = clustered(&[open(&bytes, &block, 0).unwrap()], 12);
    let mut text = String::new();
    for s in &block.sections {
        text.push_str(&format!(
            "{} {} {} {} {}\n",
            s.tenant, s.index.start, s.index.end, s.bloom.start, s.bloom.end
        ));
    }
    let mut spans = [&odd, &plain].map(spans_of_table).concat();
    spans.sort();
    text.push_str("--0\n");
    spans.iter().for_each(|span| text.push_str(&(digest(span) + "\n")));
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(&path, bytes).unwrap();
    std::fs::write(path.with_extension("txt"), text).unwrap();
    check(&path);
}
