//! Tests of word indexes: they change no answer, and a search for an id reads as little in a large store as in a small one.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use block::word_index::CoveredBlock;
use catalog::{BlockRecord, Command, DeleteReason, ObjectId};
use model::{BlockId, Value};
use object_store::ObjectStoreExt as _;
use proptest::prelude::*;
use proptest::sample::select;
use query::metrics::Intervals;
use query::source::TimeRange;
use query::view::View;
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::indexes::word_index::{ExistingWordIndex, WordIndexJob, plan, without_deferred};

use crate::against_naive::{Case, any_case, ingest, run_cases};
use crate::fixture::{Fixture, NOW, SECOND, span, text, trace_id};
use crate::parts_and_links::parts_of;
use crate::random::{any_filter, any_term};
use crate::spans::Span;
use crate::stand_ins::{DAY, count_reads, fill};

const IDS: std::ops::Range<i64> = 47_110..47_114;

/// Puts an id into one of the span's places, in one of its forms.
fn plant(span: &mut Span, (id, place, form): (i64, u8, u8)) {
    let value = match form {
        0 => Value::Int(id),
        1 => Value::Double(id as f64),
        2 => Value::String(format!("0{id}")),
        3 => Value::String(format!("/orders/{id}?a")),
        4 => Value::Array(vec![Value::Int(1), Value::Int(id)]),
        _ => Value::String(id.to_string()),
    };
    let pair = ("id".to_owned(), value);
    match (place, span.events.last_mut(), span.links.last_mut()) {
        (0, ..) => span.name = id.to_string(),
        (1, ..) => span.message = format!("no order {id}"),
        (2, ..) => span.resource.push(pair),
        (3, ..) => span.library_attributes.push(pair),
        (4, Some(event), _) => event.name = id.to_string(),
        (5, Some(event), _) => event.attributes.push(pair),
        (6, _, Some(link)) => link.attributes.push(pair),
        // Messages of models lie in the overflow.
        (7, ..) => span.attributes.push(("gen_ai.input.messages".to_owned(), pair.1)),
        (8, ..) => span.attributes.push(("user.id".to_owned(), pair.1)),
        (9, ..) => span.attributes.insert(0, pair),
        (..12, ..) => span.attributes.push(pair),
        _ => {}
    }
}

fn any_search() -> impl Strategy<Value = String> {
    let term = || {
        let field = select(vec![
            ".*",
            ".*",
            ".*",
            ".*",
            ".id",
            "span.id",
            "event.id",
            "parent.id",
            "root.id",
            "llm:user",
        ]);
        let test = select(vec!["= ID", "= \"ID\"", r"=~ `.*\bID\b.*`", "=~ `ID|47110`"]);
        (field, test, IDS).prop_map(|(field, test, id)| format!("{field} {}", test.replace("ID", &id.to_string())))
    };
    let filter = || {
        let other = prop_oneof![
            Just("true".to_owned()),
            Just("status = error".to_owned()),
            term(),
            any_term()
        ];
        (term(), select(vec!["&&", "&&", "&&", "||", "&& !"]), other)
            .prop_map(|(a, op, b)| format!("{{ {a} {op}({b}) }}"))
    };
    let op = select(vec!["&&", "&&", "||", ">>", "<", "~", "!>>", "&>>", "|"]);
    (filter(), op, prop_oneof![filter(), any_filter()], 0..4).prop_map(|(one, op, other, shape)| match shape {
        0 => one,
        1 => format!("{one} {op} {other}"),
        2 => format!("{other} {op} {one}"),
        _ => format!("{one} {op} {other} | count() > 1"),
    })
}

/// Spans with ids, some in parts, whose traces lie in many small blocks.
fn any_case_with_ids() -> impl Strategy<Value = Case> {
    let plants = proptest::collection::vec(((IDS, 0..18u8, 0..6u8), prop_oneof![2 => Just(0), 1 => 0..224u8]), 24);
    let flushes = proptest::collection::vec(
        (
            any::<proptest::sample::Index>(),
            Just(crate::against_naive::Step::Flush),
        ),
        1..8,
    );
    let inputs = (any_case(), plants, flushes, proptest::collection::vec(any_search(), 8));
    inputs.prop_flat_map(|(mut case, plants, flushes, searches)| {
        for (mut span, (id, form)) in std::mem::take(&mut case.spans).into_iter().zip(plants) {
            plant(&mut span, id);
            case.spans.extend(parts_of(&span, form));
        }
        case.requests.extend(flushes);
        case.searches
            .iter_mut()
            .zip(searches)
            .for_each(|(search, text)| search.text = text);
        Just(case.spans.clone())
            .prop_shuffle()
            .prop_map(move |spans| Case { spans, ..case.clone() })
    })
}

async fn answers(fixture: &Fixture, case: &Case) -> Vec<String> {
    let mut all = Vec::new();
    for search in case.searches.iter().filter(|search| query::parse(&search.text).is_ok()) {
        let found = fixture.search(&search.text, search.window).await;
        let counting = format!("{} | count_over_time()", search.text);
        let (counted, _) = fixture
            .measure(&counting, Intervals::range(1001, 1004, 1).unwrap())
            .await;
        let samples = Vec::from_iter(counted.series.iter().map(|series| &series.samples));
        all.push(format!(
            "{}: {:?} {:?} {samples:?}",
            search.text, found.traces, found.stats.missing
        ));
    }
    all
}

async fn check_against_scans(fixture: &Fixture, case: &Case) -> Result<(), TestCaseError> {
    let (indexed, view) = (answers(fixture, case).await, fixture.catalog.view());
    fixture
        .catalog
        .edit(|catalog| *catalog = catalog::Catalog::of(view.with_only(view.blocks())));
    let scanned = answers(fixture, case).await;
    fixture
        .catalog
        .edit(|catalog| *catalog = catalog::Catalog::of((*view).clone()));
    for (indexed, scanned) in indexed.iter().zip(&scanned) {
        prop_assert_eq!(indexed, scanned);
    }
    Ok(())
}

#[test]
fn answers_are_the_same_with_and_without_indexes() {
    run_cases((any_case_with_ids(), 0..12u8), async |(case, variant)| {
        let mut fixture = ingest(&case).await;
        match variant {
            0 | 1 => fixture.hidden = [crate::spans::trace_id(1)].into(),
            2 | 3 => {
                fixture.view = Some(Arc::new(
                    View::new(vec![("{ resource.x = nil }".into(), vec!["user.id".into()])]).unwrap(),
                ))
            }
            4..8 => fixture.flush().await,
            _ => {}
        }
        fixture.index_words().await;
        check_against_scans(&fixture, &case).await?;
        // Now the index has blocks that are gone, and lacks others.
        fixture.flush().await;
        fixture.merge().await;
        if variant % 2 == 0 {
            while fixture.merge().await {}
            fixture.index_words().await;
        }
        check_against_scans(&fixture, &case).await
    });
}

fn order(trace: u8, number: u8, start_seconds: u64, id: &str) -> opentelemetry_proto::tonic::trace::v1::Span {
    let mut span = span(trace, number, 0, start_seconds, 1);
    span.attributes.push(text("order.id", id.to_owned()));
    span
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_of_hours_is_found_whole_by_an_id_at_its_start() {
    let mut fixture = Fixture::new();
    for number in 0..4 {
        fixture.send(&[order(1, number, u64::from(number) * 3_000, &format!("ORD-471{number}"))]);
        fixture.flush().await;
    }
    fixture.index_words().await;
    let query = r#"{ .* = "ORD-4710" } && { }"#;
    assert_eq!(fixture.find(query).await[0].services["service-1"].span_count, 4);
    let window = TimeRange {
        start_unix_nanos: NOW + 2_990 * SECOND,
        end_unix_nanos: NOW + 3_010 * SECOND,
    };
    assert_eq!(
        fixture.search(query, window).await.traces.len(),
        1,
        "the id lies before the window"
    );
}

/// Twenty blocks with 2,500 ids each, so that the index has several runs and pages.
async fn many_ids() -> Fixture {
    let mut fixture = Fixture::new();
    for trace in 0..20 {
        let ids = |number| String::from_iter((0..50).map(|n| format!("t{trace}s{number}n{n} ")));
        fixture.send(&Vec::from_iter(
            (0..50).map(|number| order(trace, number, 0, &ids(number))),
        ));
        fixture.flush().await;
        if trace % 10 == 9 {
            fixture.index_words().await;
        }
    }
    fixture
}

#[tokio::test(flavor = "multi_thread")]
async fn a_word_costs_one_row_group_and_an_absent_one_two_reads() {
    let mut fixture = many_ids().await;
    for trace in 0..22 {
        let reads = count_reads(&mut fixture);
        let found = fixture
            .search(&format!(r"{{ .* =~ `.*\bt{trace}s7n{trace}\b.*` }}"), TimeRange::ALWAYS)
            .await;
        let traces = Vec::from_iter(found.traces.iter().map(|found| found.trace_id));
        assert_eq!(traces, Vec::from_iter((trace < 20).then(|| trace_id(trace))));
        assert_eq!(found.stats.row_groups as usize, traces.len());
        // The fixture has no cache, so the scan reads the prefetched columns again.
        assert!(
            reads.load(Ordering::Relaxed) <= if trace < 20 { 5 + 8 } else { 2 },
            "{reads:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_damaged_index_loses_no_match_and_is_replaced() {
    for damage in ["object", "pages", "directory"] {
        let mut fixture = many_ids().await;
        let index_of = |fixture: &Fixture| {
            fixture
                .catalog
                .view()
                .word_indexes_of(&fixture.tenant)
                .next()
                .cloned()
                .unwrap()
        };
        let (store, object) = (fixture.flusher.store.clone(), index_of(&fixture).object.clone());
        let path = store.path(&object.path);
        let mut bytes = store.inner().get(&path).await.unwrap().bytes().await.unwrap().to_vec();
        match damage {
            "pages" => bytes[..object.footer.offset as usize]
                .iter_mut()
                .step_by(500)
                .for_each(|byte| *byte ^= 1),
            _ => bytes[object.footer.offset as usize + 20] ^= 1,
        }
        store.inner().put(&path, bytes.into()).await.unwrap();
        if damage == "object" {
            store.inner().delete(&path).await.unwrap();
        }
        fixture.close_blocks();
        assert_eq!(fixture.find(&query::whole_word_search("t3s3n3")).await.len(), 1);
        fixture.run_word_jobs().await;
        assert!(
            index_of(&fixture).object.id != object.id && index_of(&fixture).blocks() == 20,
            "{damage}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_words_of_a_deleted_block_leave_the_index() {
    let fixture = many_ids().await;
    let ids = Vec::from_iter(fixture.catalog.view().blocks().take(1).map(|record| record.id));
    let reason = DeleteReason::Retention;
    fixture.catalog.change(Command::Delete { ids, reason }).await.unwrap();
    for (seconds, is_there) in [(0, true), (60, false)] {
        fixture.catalog.set_now(catalog::RingTime {
            unix_nanos: NOW + seconds * SECOND,
            is_trusted: true,
        });
        fixture.run_word_jobs().await;
        let (view, store) = (fixture.catalog.view(), &fixture.flusher.store);
        let path = store.path(&view.word_indexes_of(&fixture.tenant).next().unwrap().object.path);
        for (word, is_there) in [(b"t0s0n0", is_there), (b"t1s0n0", true)] {
            let holds = shard::recovery::fsck::absence::object_holds(store, &path, None, &[word]).await;
            assert_eq!(holds.unwrap(), Some(is_there));
        }
    }
}

/// The blocks of each index that the picker leaves when `records` arrive one by one, at two bytes of index for a span.
fn picked(records: &[&BlockRecord]) -> Vec<Vec<BlockId>> {
    let (mut indexes, mut named, mut written) = (Vec::<(ObjectId, Vec<BlockId>)>::new(), 0, 0);
    for record in records {
        let covered = |id: &BlockId| CoveredBlock {
            id: *id,
            object: *id,
            created_unix_nanos: 0,
            spans: record.spans,
            row_groups: 77,
        };
        let existing = indexes.iter().map(|(object, blocks)| {
            let bytes = 2 * record.spans * blocks.len() as u64;
            ExistingWordIndex::new(*object, bytes, &Vec::from_iter(blocks.iter().map(covered)), |_| true)
        });
        for job in plan(vec![record], existing.collect(), NOW) {
            let WordIndexJob::Write { old, mut blocks } = job else {
                panic!("{job:?}")
            };
            blocks.extend(
                indexes
                    .extract_if(.., |(object, _)| old.contains(object))
                    .flat_map(|(_, blocks)| blocks),
            );
            (named, written) = (named + 1, written + blocks.len());
            indexes.push((ObjectId(BlockId(named)), blocks));
        }
    }
    assert!(written <= 6 * records.len(), "{written} blocks written into indexes");
    indexes.into_iter().map(|(_, blocks)| blocks).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_among_ten_billion_spans_takes_under_200_reads() {
    let mut fixture = Fixture::new();
    // A hash below all of an index's would need no page.
    let words = String::from_iter((1_000..1_200).map(|number| format!("{number} ")));
    fixture.send(&[order(0, 0, 0, "ORD-5f3a9c1b77e2"), order(0, 1, 0, &words)]);
    fixture.flush().await;
    fill(&fixture, 1_000, DAY / 33);
    let (view, store) = (fixture.catalog.view(), fixture.flusher.store.clone());
    let records = Vec::from_iter(view.blocks().map(Arc::as_ref));
    let path = |record: &BlockRecord| store.path(&view.object(record.object).unwrap().path);
    for record in &records[1..] {
        store.inner().copy(&path(records[0]), &path(record)).await.unwrap();
    }
    let mut indexes = picked(&records[1..]);
    let uuid = "123e4567-e89b-12d3-a456-426614174000";
    fixture.send(&[order(1, 0, 0, uuid)]);
    fixture.flush().await;
    indexes.push(vec![records[0].id, fixture.catalog.view().blocks().last().unwrap().id]);
    for blocks in &indexes {
        fixture.build_words(Vec::new(), blocks).await;
    }
    let (stored, context) = ([fixture.snapshot().await], fixture.context(Default::default()));
    for (id, is_rare) in [(uuid, true), ("ORD-5f3a9c1b77e2", false)] {
        let month = Intervals::range(NOW - 30 * DAY, NOW + DAY, DAY).unwrap();
        let plan = crate::fixture::metrics_plan(&format!("{{ .* = `{id}` }} | rate()"), month);
        assert_eq!(
            search::queries::cost::is_pruned(&stored, &plan, &context).await,
            is_rare
        );
    }
    // So many are read at once: directories, pages, the block and its row group are four reads in sequence.
    assert!(indexes.len() <= 64, "{} indexes", indexes.len());
    for query in [
        format!("{{ span.order.id = `{uuid}` }}"),
        query::whole_word_search(uuid),
    ] {
        let reads = count_reads(&mut fixture);
        assert_eq!(fixture.find(&query).await.len(), 1);
        println!("{query}: {reads:?} reads in {} indexes", indexes.len());
        assert!((3 * indexes.len() as u64..=200).contains(&reads.load(Ordering::Relaxed)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_of_every_type_are_found_in_the_overflow_and_in_columns() {
    use opentelemetry_proto::tonic::common::v1::KeyValue;
    use prost::Message as _;
    let values = [
        ("cafe12", Value::Bytes(vec![0xca, 0xfe, 0x12])),
        (
            "nbeta",
            Value::KvList(vec![("a".into(), Value::String("a\nbeta".into()))]),
        ),
        ("alpha", Value::String("an alpha".into())),
        ("47110", Value::Int(47_110)),
        ("12345", Value::Double(0.12345)),
        ("false", Value::Bool(false)),
    ];
    for spans in [10, 250] {
        let mut spans = Vec::from_iter((0..spans).map(|trace| span(trace, 0, 0, 0, 1)));
        for (at, (_, value)) in values.iter().enumerate() {
            let pair = model::value::key_value(format!("k{at}").as_bytes(), value);
            spans[at].attributes.push(KeyValue::decode(&pair[..]).unwrap());
        }
        let mut fixture = Fixture::new();
        fixture.send(&spans);
        fixture.flush().await;
        fixture.index_words().await;
        for (text, _) in &values {
            for query in [query::any_value_search(text), query::whole_word_search(text)] {
                assert_eq!(fixture.find(&query).await.len(), 1, "{query} among {}", spans.len());
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_wait_for_their_merge_only_while_flushes_keep_coming() {
    let mut fixture = Fixture::new();
    fixture.send(&[order(0, 0, 0, "a")]);
    fixture.flush().await;
    let view = fixture.catalog.view();
    // Seconds since the arrival, level, thousands of spans.
    let blocks = [
        (700, 0, 200),
        (90, 2, 6_000),
        (80, 1, 900),
        (70, 0, 4_000),
        (60, 0, 1),
        (20, 0, 2_000),
        (10, 0, 300),
    ];
    for (lag_seconds, quiet_seconds, indexed) in [
        (0, 0, vec![200, 6_000, 900, 1, 2_000]),
        (3_600, 0, vec![200, 6_000, 1]),
        (3_600, 40, Vec::from(blocks.map(|block| block.2))),
    ] {
        let records = blocks.map(|(seconds, level, thousands): (u64, u8, u64)| {
            let mut record = BlockRecord::clone(view.blocks().next().unwrap());
            (record.level, record.spans, record.extent.arrived_unix_nanos) = (level, thousands * 1_000, None);
            record.created_unix_nanos = NOW - seconds * SECOND;
            record.max_unix_nanos = record.created_unix_nanos - lag_seconds * SECOND;
            record
        });
        let due = without_deferred(
            records.iter().collect(),
            &records.each_ref(),
            NOW + quiet_seconds * SECOND,
        );
        assert_eq!(Vec::from_iter(due.iter().map(|record| record.spans / 1_000)), indexed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn short_values_and_filters_of_tags_cost_one_row_group() {
    let mut fixture = Fixture::new();
    let ids = ["user-41", "user-42", "a7", "東京", "Müller", "Möller"];
    for (trace, id) in (0..).zip(ids) {
        // Blocks list no status messages, so only the index can prune.
        let mut span = span(trace, 0, 0, 0, 1);
        span.status.get_or_insert_default().message = id.to_owned();
        fixture.send(&[span]);
        fixture.flush().await;
    }
    fixture.index_words().await;
    let (snapshot, context) = (fixture.snapshot().await, fixture.context(Default::default()));
    for id in ids {
        let text = format!("{{ statusMessage = `{id}` }}");
        let found = fixture.search(&text, TimeRange::ALWAYS).await;
        assert_eq!((found.traces.len(), found.stats.row_groups), (1, 1), "{id}");
        let filter = query::parse_lenient(&text);
        let lookup = search::distributed::remote_plan::TagLookup::new(TimeRange::ALWAYS, filter.as_ref(), 100);
        let names = search::queries::tags::names(&snapshot, &lookup, &[model::Scope::Resource], &context, None).await;
        assert_eq!(names.unwrap().stats.row_groups, 1, "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clustered_overflow_is_searched_merged_and_indexed() {
    let mut fixture = Fixture::new();
    for traces in [0..40u8, 40..80] {
        for trace in traces {
            fixture.send(&Vec::from_iter((0..50).map(|number| {
                let (mut span, serial) = (span(trace, number, 0, 0, 1), u32::from(trace) * 50 + u32::from(number));
                let team = serial.pow(2).wrapping_mul(2_654_435_761) % 401;
                span.attributes
                    .push(text(&format!("app.team{team}.ref"), format!("ref{serial}x")));
                for name in ["state", "variant", "zone"] {
                    span.attributes
                        .push(text(&format!("app.team{team}.{name}"), (serial % 3).to_string()));
                }
                span
            })));
        }
        fixture.flush().await;
    }
    for _ in 0..2 {
        fixture.index_words().await;
        for serial in (0..4_000u32).step_by(571) {
            let team = serial.pow(2).wrapping_mul(2_654_435_761) % 401;
            for query in [
                format!("{{ span.app.team{team}.ref = `ref{serial}x` }}"),
                query::any_value_search(&format!("ef{serial}x")),
            ] {
                let found = Vec::from_iter(fixture.find(&query).await.iter().map(|found| found.trace_id));
                assert_eq!(found, [trace_id((serial / 50) as u8)], "{query}");
            }
        }
        fixture.merge().await;
    }
}
