//! Tests of tag name and tag value suggestions.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use model::Scope;
use model::column::ColumnCow;
use proptest::prelude::*;
use query::budget::Budget;
use query::field::{Name, PRECEDENCE, scope_word};
use query::source::{Chunk, ColumnRead, Note, TimeRange, TraceRows};
use query::tags::{TagFilter, TagNames, TagValue, TagValues, collect_tag_names, collect_tag_values};

use crate::chunk::MemoryChunk;
use crate::golden::check_file;
use crate::span_text::read_spans;
use crate::spans::Span;
use crate::{equivalence, naive, random};

fn filter(text: &str, window: TimeRange) -> TagFilter {
    TagFilter::new(window, query::parse_lenient(text).as_ref()).unwrap()
}

fn names(wanted: &TagFilter, chunks: &[Vec<Span>]) -> TagNames {
    let mut names = TagNames::new(0);
    for spans in chunks {
        let mut part = TagNames::new(0);
        let chunk = MemoryChunk::preorder(spans.clone());
        collect_tag_names(wanted, &PRECEDENCE, &chunk, &mut part, &Budget::default()).unwrap();
        names.merge(part);
    }
    names
}

fn values(wanted: &TagFilter, field: &str, chunks: &[Vec<Span>]) -> Vec<TagValue> {
    let field = query::parse_field(field).unwrap();
    let mut values = TagValues::new(0);
    for spans in chunks {
        let mut part = TagValues::new(0);
        let chunk = MemoryChunk::preorder(spans.clone());
        collect_tag_values(wanted, &field, &chunk, &mut part, &Budget::default()).unwrap();
        values.merge(part);
    }
    values.values().collect()
}

/// A chunk that caches derived results and counts its column reads.
struct CachingChunk {
    chunk: MemoryChunk,
    notes: Mutex<HashMap<String, Note>>,
    reads: AtomicUsize,
    uncached_reads: AtomicUsize,
}

impl Chunk for CachingChunk {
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
        self.chunk.row_count()
    }

    fn time_range(&self) -> TimeRange {
        self.chunk.time_range()
    }

    fn traces(&self) -> query::Result<TraceRows<'_>> {
        self.chunk.traces()
    }

    fn read_column(&self, read: ColumnRead<'_>) -> query::Result<Vec<ColumnCow<'_>>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        if read.reuse == query::source::Reuse::Uncached && read.rows.is_none() {
            self.uncached_reads.fetch_add(1, Ordering::Relaxed);
        }
        self.chunk.read_column(read)
    }

    fn recall(&self, name: &str) -> query::Result<Option<Note>> {
        Ok(self.notes.lock().unwrap().get(name).cloned())
    }

    fn remember(&self, name: &str, note: Note, _: usize) {
        self.notes.lock().unwrap().insert(name.to_owned(), note);
    }

    fn attribute_keys(&self, scope: Scope) -> query::Result<Vec<Arc<str>>> {
        self.chunk.attribute_keys(scope)
    }
}

#[test]
fn values_of_all_spans_are_read_once() {
    let span = |id: u8, x: i64| Span {
        id,
        attributes: vec![("x".to_owned(), model::Value::Int(x))],
        ..Span::default()
    };
    let chunk = CachingChunk {
        chunk: MemoryChunk::preorder(vec![span(1, 5), span(2, 3), span(3, 5)]),
        notes: Mutex::default(),
        reads: AtomicUsize::new(0),
        uncached_reads: AtomicUsize::new(0),
    };
    let collect_values = |query: &str, field: &str, limit: usize| {
        let mut values = TagValues::new(limit);
        let field = query::parse_field(field).unwrap();
        let wanted = filter(query, TimeRange::ALWAYS);
        collect_tag_values(&wanted, &field, &chunk, &mut values, &Budget::default()).unwrap();
        let texts: Vec<String> = values.values().map(|value| value.text).collect();
        (
            texts.join(" "),
            values.is_truncated(),
            chunk.reads.swap(0, Ordering::Relaxed) > 0,
        )
    };
    assert_eq!(collect_values("{}", "span.x", 0), ("3 5".to_owned(), false, true));
    assert_eq!(collect_values("{}", "span.x", 0), ("3 5".to_owned(), false, false));
    assert_eq!(collect_values("{}", "span.x", 1), ("3".to_owned(), true, false));
    assert_eq!(
        chunk.uncached_reads.load(Ordering::Relaxed),
        1,
        "the values are cached, their column is not"
    );
    // The cache does not cover filtered queries or other fields.
    assert_eq!(
        collect_values("{ span.x > 4 }", "span.x", 0),
        ("5".to_owned(), false, true)
    );
    assert_eq!(collect_values("{}", ".x", 0), ("3 5".to_owned(), false, true));
    assert_eq!(collect_values("{}", "span.x", 0), ("3 5".to_owned(), false, false));
}

/// Input: `names` or a field, and a query that may be unfinished.
#[test]
fn suggestions() {
    check_file("tags.txt", |data, text| {
        let (tag, query) = text.split_once(' ').unwrap_or((text, ""));
        let wanted = filter(query, TimeRange::ALWAYS);
        let chunks = [read_spans(data)];
        if tag == "names" {
            let names = names(&wanted, &chunks);
            let lines = PRECEDENCE.map(|scope| {
                let names: Vec<&str> = names.names(scope).collect();
                format!("{}: {}", scope_word(scope), names.join(" "))
                    .trim_end()
                    .to_owned()
            });
            return lines.join("\n");
        }
        if let Err(error) = query::parse_field(tag) {
            return error.to_string();
        }
        let values: Vec<String> = values(&wanted, tag, &chunks)
            .iter()
            .map(|v| format!("{}:{}", v.kind, v.text))
            .collect();
        if values.is_empty() {
            "nothing".to_owned()
        } else {
            values.join(" ")
        }
    });
}

#[test]
fn every_offered_intrinsic_is_a_field() {
    for tag in query::tags::intrinsic_tags() {
        let field = query::parse_field(tag).unwrap();
        assert!(matches!(field.name, Name::Intrinsic(which, _) if [which.bare(), which.scoped()].contains(&Some(tag))));
    }
}

#[test]
fn collections_are_bounded_and_report_truncation() {
    let mut names = TagNames::new(2);
    for name in ["c", "a", "b"] {
        names.add(Scope::Span, &name.into());
        names.add(Scope::Resource, &"x".into());
        assert_eq!(names.is_truncated(), name == "b");
    }
    assert_eq!(names.names(Scope::Span).collect::<Vec<_>>(), ["a", "b"]);
    let value = |text: &str| TagValue {
        kind: "string",
        text: text.to_owned(),
    };
    let mut values = TagValues::new(2);
    ["c", "a", "c", "b"]
        .into_iter()
        .for_each(|text| values.add(value(text)));
    assert!(values.is_truncated());
    assert_eq!(values.values().collect::<Vec<_>>(), [value("a"), value("b")]);
    let mut values = TagValues::new(0);
    let long = "x".repeat(query::limits::TAG_VALUES_BYTES_MAX - 1);
    values.add(value(&long));
    values.add(value("a"));
    assert!(!values.is_truncated());
    values.add(value("b"));
    assert!(values.is_truncated());
    assert_eq!(values.values().collect::<Vec<_>>(), [value("a"), value("b")]);
}

/// A value that did not fit into one collection also excludes all larger values from the merged result.
#[test]
fn values_do_not_depend_on_the_partition() {
    let long = |letter: &str| letter.repeat(query::limits::TAG_VALUES_BYTES_MAX / 2 + 1);
    let (first, second, third) = (long("b"), long("c"), "d".to_owned());
    for parts in [
        vec![vec![&first, &second, &third]],
        vec![vec![&first, &second], vec![&third]],
        vec![vec![&third], vec![&second, &first]],
        vec![vec![&third, &first], vec![&second]],
    ] {
        let mut collected = TagValues::new(0);
        for part in &parts {
            let mut values = TagValues::new(0);
            for text in part {
                values.add(TagValue {
                    kind: "string",
                    text: text.to_string(),
                });
            }
            collected.merge(values);
        }
        assert!(collected.is_truncated());
        assert!(collected.values().map(|value| value.text).eq([first.clone()]));
    }
}

#[test]
fn an_oversized_value_hides_no_others() {
    let value = |text: String| TagValue { kind: "string", text };
    let mut values = TagValues::new(0);
    values.add(value("a".repeat(query::limits::TAG_VALUES_BYTES_MAX + 1)));
    let mut others = TagValues::new(0);
    others.add(value("b".to_owned()));
    values.merge(others);
    assert!(values.is_truncated());
    assert_eq!(values.values().collect::<Vec<_>>(), [value("b".to_owned())]);
}

proptest! {
    /// For any order and partition of the values, the smallest that fit are kept.
    #[test]
    fn collections_keep_the_smallest_values(
        texts in proptest::collection::vec("[a-c]{1,3}", 0..60),
        limit in 0..12usize,
        cut in any::<prop::sample::Index>(),
    ) {
        let mut collected = TagValues::new(limit);
        for part in [&texts[..cut.index(texts.len() + 1)], &texts[cut.index(texts.len() + 1)..]] {
            let mut values = TagValues::new(limit);
            for text in part {
                values.add(TagValue { kind: "string", text: text.clone() });
                // Forces a sort, so that later values are checked against the ceiling.
                values.is_truncated();
            }
            collected.merge(values);
        }
        let mut expected = texts;
        expected.sort();
        expected.dedup();
        let kept = if limit == 0 { expected.len() } else { limit.min(expected.len()) };
        prop_assert_eq!(collected.is_truncated(), kept < expected.len());
        prop_assert!(collected.values().map(|value| value.text).eq(expected[..kept].iter().cloned()));
    }

    /// Without conditions on whole traces, suggestions are exact.
    #[test]
    fn values_are_those_of_the_spans_that_match(
        spans in random::any_spans(),
        cuts in proptest::collection::vec(any::<prop::sample::Index>(), 0..3),
        field in proptest::sample::select(vec!["span.x", "resource.yy", "event.x", "link.yy", "instrumentation.x", "name"]),
        condition in proptest::sample::select(vec!["{ }", "{ kind = server }", "{ span.x > 0 && name = ", "{ event.x != nil }"]),
    ) {
        let wanted = filter(condition, TimeRange::ALWAYS);
        let got = values(&wanted, field, &equivalence::cut(&spans, &cuts));
        let parsed = query::parse_field(field).unwrap();
        let mut expected = TagValues::new(0);
        for trace in naive::traces(&spans) {
            for at in 0..trace.spans.len() {
                let keep = query::parse_lenient(condition)
                    .is_none_or(|expr| trace.value(&expr, at).0.contains(&query::value::Static::Bool(true)));
                if keep {
                    for value in trace.field(&parsed, at).0 {
                        let kind = match value {
                            query::value::Static::Int(_) => "int",
                            query::value::Static::Float(_) => "float",
                            query::value::Static::Bool(_) => "bool",
                            _ => "string",
                        };
                        expected.add(TagValue { kind, text: value.display() });
                    }
                }
            }
        }
        prop_assert_eq!(got, expected.values().collect::<Vec<_>>());
    }
}
