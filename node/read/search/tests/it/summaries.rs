//! Tests metrics from block summaries: they equal the results of a scan, at a cost proportional to blocks and not to
//! spans.

use std::sync::atomic::Ordering;

use object_store::ObjectStoreExt as _;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::prelude::*;
use prost::Message as _;
use query::budget::{Budget, Limits};
use query::metrics::{Intervals, SeriesSet};
use search::stats::ScanStats;
use shard::cataloging::catalog_client::CatalogClient as _;

use crate::fixture::{Fixture, NOW, SECOND, metrics_plan, request, span, text};
use crate::stand_ins::{DAY, count_reads, fill};

const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
/// Ten o'clock on a day whose compaction window is closed.
const TEN: u64 = (NOW / DAY - 8) * DAY + 10 * HOUR;
const COUNT: &str = "{ } | count_over_time()";
const BY_SERVICE: &str = "{ } | count_over_time() by (resource.service.name)";

/// The only span of trace `number`. `flavour` determines service, kind and status.
fn at(number: usize, start: u64, nanos: u64, flavour: u8) -> Span {
    Span {
        trace_id: (number as u128 + 1).to_be_bytes().to_vec(),
        start_time_unix_nano: start,
        end_time_unix_nano: start + nanos,
        parent_span_id: if number % 4 == 1 { vec![9; 8] } else { Vec::new() },
        ..span(0, 0, 0, 0, flavour)
    }
}

/// Gives the spans more weights than a summary has groups for.
fn sampled(number: usize, span: Span) -> Span {
    let trace_state = match number % 3 {
        0 => String::new(),
        1 => "ot=th:8".to_owned(),
        _ => format!("ot=th:a{:02x}", number % 251),
    };
    Span { trace_state, ..span }
}

fn month(step: u64) -> Intervals {
    Intervals::range(NOW - 30 * DAY, NOW, step).unwrap()
}

async fn long_range_query(fixture: &Fixture, query: &str, intervals: Intervals) -> (SeriesSet, ScanStats) {
    fixture
        .summarised(&metrics_plan(query, intervals).into_long_range())
        .await
        .unwrap()
}

/// The non-zero samples of all series, concatenated.
fn samples(set: &SeriesSet) -> Vec<(u64, f64)> {
    let all = set.series.iter().flat_map(|series| series.samples.iter().copied());
    all.filter(|(_, value)| *value != 0.0).collect()
}

async fn flushed(blocks: &[&[Span]]) -> Fixture {
    let mut fixture = Fixture::new();
    for spans in blocks {
        fixture.send(spans);
        fixture.flush().await;
    }
    fixture
}

fn any_query() -> impl Strategy<Value = String> {
    use prop::sample::select;
    let filters = vec![
        "",
        "status != error",
        "span:kind = server || status = unset",
        "resource.service.name =~ \".*-1\" && !(kind = client)",
        "resource.service.name != nil",
        "nestedSetParent<0 && true",
        "!(nestedSetParent < 0) && .service.name = \"service-1\"",
        "name != \"op-1\"",
    ];
    let functions = vec![
        "rate()",
        "count_over_time()",
        "quantile_over_time(span:duration, 0, .5, .99, 1)",
        "histogram_over_time(duration)",
        "avg_over_time(duration)",
        "sum_over_time(duration)",
        "min_over_time(duration)",
        "max_over_time(duration)",
    ];
    let rests = vec![
        "",
        "by (status)",
        "by (kind, resource.service.name)",
        "by (kind) | topk(2)",
        "by (name, .service.name)",
    ];
    let parts = (select(filters), select(functions), select(rests), any::<bool>());
    parts.prop_map(|(filter, function, rest, is_ratio)| match is_ratio {
        true => format!("({{ {filter} }} | {function} {rest}) / ({{ }} | rate())"),
        false => format!("{{ {filter} }} | {function} {rest}"),
    })
}

fn any_time() -> impl Strategy<Value = u64> {
    let minutes = prop_oneof![8 => 0..130_u64, 1 => 0..4_000_u64];
    (minutes, 0..2_u64).prop_map(|(minutes, nanos)| TEN - minutes * MINUTE + nanos)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(120))]

    #[test]
    fn summaries_give_the_series_of_a_scan_at_every_revision(
        batches in prop::collection::vec(
            (prop::collection::vec((any_time(), prop_oneof![0..3_u64, 0..SECOND], 0..6_u8), 1..90), 0..4),
            1..6,
        ),
        query in any_query(),
        hint in prop::sample::select(vec!["sample=true", "extrapolate=false"]),
        starts in [any_time(), any_time()],
        minutes in prop::sample::select(vec![5, 35, 60, 180]),
    ) {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let (mut fixture, mut sent) = (Fixture::new(), 0);
            let query = format!("{query} with (exemplars=false, {hint})");
            for (spans, then) in batches {
                let spans = (sent..).zip(spans).map(|(number, (start, nanos, flavour))| sampled(number, at(number, start, nanos, flavour)));
                let spans: Vec<_> = spans.collect();
                sent += spans.len();
                fixture.send(&spans);
                if then > 0 {
                    fixture.flush().await;
                }
                fixture.roll_up(if then == 1 { 24 } else { 1 }).await;
                if then > 1 {
                    fixture.merge().await;
                }
                let (counts, _) = long_range_query(&fixture, &format!("{COUNT} with(extrapolate=false)"), month(DAY)).await;
                let counted: f64 = samples(&counts).iter().map(|(_, count)| count).sum();
                assert_eq!(counted, sent as f64);
                let end = TEN + MINUTE;
                let windows = starts.map(|start| [Intervals::range(start, end, minutes * MINUTE), Intervals::instant(start, end)]);
                for intervals in windows.into_iter().flatten().map(Result::unwrap) {
                    let (summed, stats) = long_range_query(&fixture, &query, intervals).await;
                    let widened = metrics_plan(&query, intervals).at_whole_cells().unwrap().intervals();
                    let (scanned, _) = fixture.measure(&query, widened).await;
                    assert_eq!(summed, scanned, "{intervals:?}");
                    assert_eq!(stats.missing, [""; 0]);
                    assert!(stats.row_groups == 0 || intervals.is_instant());
                }
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_counts_in_the_step_that_ends_at_or_after_its_start() {
    let late = TEN - 3 * DAY;
    let starts = [late, TEN, TEN + 1, TEN + 5 * MINUTE].into_iter().enumerate();
    let fixture = flushed(&[&starts
        .map(|(number, start)| at(number, start, 1, 1))
        .collect::<Vec<_>>()])
    .await;
    for step in [5 * MINUTE, HOUR] {
        let (set, _) = long_range_query(&fixture, COUNT, month(step)).await;
        assert_eq!(samples(&set), [(late, 1.0), (TEN, 1.0), (TEN + step, 2.0)]);
    }
    let (set, _) = long_range_query(
        &fixture,
        COUNT,
        Intervals::instant(TEN - DAY, TEN + 2 * MINUTE).unwrap(),
    )
    .await;
    assert_eq!(
        samples(&set),
        [(TEN + 2 * MINUTE, 2.0)],
        "an instant ends inside five minutes"
    );
    let (set, stats) = long_range_query(&fixture, COUNT, Intervals::range(DAY, 9 * DAY, HOUR).unwrap()).await;
    assert_eq!(
        (samples(&set), stats.missing),
        (Vec::new(), Vec::new()),
        "a range without any data"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_percentile_is_the_same_before_and_after_a_merge() {
    let half = |first: usize| {
        (first..=1_000)
            .step_by(2)
            .map(|ms| at(ms, TEN, ms as u64 * 1_000_000, 1))
            .collect::<Vec<_>>()
    };
    let fixture = flushed(&[&half(1), &half(2)]).await;
    let p99 = async || {
        samples(
            &long_range_query(&fixture, "{ } | quantile_over_time(duration, .99)", month(HOUR))
                .await
                .0,
        )[0]
        .1
    };
    let before = p99().await;
    assert!((0.9801..=0.9999).contains(&before), "{before}");
    assert!(fixture.merge().await);
    assert_eq!(p99().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn filter_and_groups_are_evaluated_without_reading_a_row_group() {
    let flavours = [4, 4, 4, 4, 2, 2, 1, 1, 1, 1, 1].into_iter().enumerate();
    let fixture = flushed(&[&flavours
        .map(|(number, flavour)| at(number, TEN, 1, flavour))
        .collect::<Vec<_>>()])
    .await;
    let query = "{ resource.service.name = \"service-0\" } | rate() by (status)";
    let (set, stats) = long_range_query(&fixture, query, month(HOUR)).await;
    let mut rates = samples(&set);
    rates.sort_by(|a, b| a.1.total_cmp(&b.1));
    assert_eq!(rates, [(TEN, 2.0 / 3600.0), (TEN, 4.0 / 3600.0)]);
    assert_eq!((stats.row_groups, stats.blocks_summarised), (0, 1));
}

#[test]
fn other_fields_functions_and_hints_are_left_to_a_scan() {
    for query in [
        "{ span.service.name = \"a\" } | rate()",
        "{ span:parentID = nil } | rate()",
        "{ nestedSetParent > 0 } | rate()",
        "{ kind = server && duration > 1s } | rate()",
        "{ } > { } | rate()",
        "{ } | rate() by (rootName)",
        "{ } | avg_over_time(span.size)",
        "{ } | compare({ status = error })",
        "{ } | quantile_over_time(span.size, .5)",
        "{ } | rate() with (sample=0.1)",
        "({ } | rate()) / ({ .a = \"a\" } | rate())",
    ] {
        assert!(
            metrics_plan(query, month(HOUR)).summary_pipelines().is_none(),
            "{query}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_stored_twice_counts_once_before_and_after_its_merge() {
    let spans: Vec<_> = (0..10).map(|number| at(number, TEN, 1, 1)).collect();
    let again: Vec<_> = spans.iter().rev().cloned().collect();
    let fixture = flushed(&[&spans, &again]).await;
    for merges in [true, false] {
        assert_eq!(
            samples(&long_range_query(&fixture, COUNT, month(HOUR)).await.0),
            [(TEN, 10.0)]
        );
        assert_eq!(samples(&fixture.measure(COUNT, month(HOUR)).await.0), [(TEN, 10.0)]);
        assert_eq!(fixture.merge().await, merges);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn services_beyond_five_thousand_are_counted_together_and_reported() {
    let mut fixture = Fixture::new();
    let of_service = |number: usize| {
        let mut one = ExportTraceServiceRequest::decode(&*request(&[at(number, TEN, 1, 1)])).unwrap();
        let resource = one.resource_spans[0].resource.as_mut().unwrap();
        resource.attributes = vec![text("service.name", format!("s{}", number % 5_001))];
        one.encode_to_vec()
    };
    fixture.send_body(&(0..10_001).flat_map(of_service).collect::<Vec<u8>>());
    fixture.flush().await;
    let (set, stats) = long_range_query(&fixture, BY_SERVICE, month(DAY)).await;
    let counts: Vec<f64> = samples(&set).iter().map(|(_, count)| *count).collect();
    assert_eq!((set.series[0].labels[0].1.display().as_str(), counts[0]), ("nil", 1.0));
    assert_eq!(counts[1..], [2.0; 5_000]);
    assert!(stats.missing[0].starts_with("1 of 1 blocks have more than 5000 services"));
    assert!(
        long_range_query(&fixture, COUNT, month(DAY)).await.1.missing.is_empty(),
        "a total needs no names"
    );
}

const BY_NAME: &str = "{ } | count_over_time() by (name)";

/// Each series' first label and its total.
fn totals(set: &SeriesSet) -> Vec<(String, u64)> {
    let total = |series: &query::metrics::Series| series.samples.iter().map(|(_, count)| *count as u64).sum();
    set.series
        .iter()
        .map(|series| (series.labels[0].1.display(), total(series)))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn names_beyond_fifty_thousand_are_counted_together_and_reported() {
    let named = |number: usize| Span {
        name: format!("n{}", number % 50_003),
        ..at(number, TEN, 1, 1)
    };
    let fixture = flushed(&[&(0..50_010).map(named).collect::<Vec<_>>()]).await;
    let query = r#"{ name = "" || name = "n6" } | count_over_time() by (name)"#;
    let (set, stats) = long_range_query(&fixture, query, month(DAY)).await;
    assert_eq!(totals(&set), [(String::new(), 3), ("n6".to_owned(), 2)]);
    assert!(stats.missing[0].starts_with("1 of 1 blocks count some spans together"));
    assert!(long_range_query(&fixture, COUNT, month(DAY)).await.1.missing.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn folded_names_make_only_the_answers_about_their_service_partial() {
    let cart = |number: usize| Span {
        name: format!("GET /carts/{number}"),
        ..at(number, TEN, 1, 1)
    };
    let spans = (0..3_000).map(cart).chain([at(3_000, TEN, 1, 0)]);
    let fixture = flushed(&[&spans.collect::<Vec<_>>()]).await;
    for (filter, is_partial) in [
        (r#"resource.service.name = "service-0" && status != error"#, false),
        (r#"resource.service.name = "service-1" && name = "GET /carts/7""#, true),
        (r#"resource.service.name = "service-0" || name = "GET /carts/7""#, true),
    ] {
        let query = format!("{{ {filter} }} | count_over_time() by (name)");
        let (_, stats) = long_range_query(&fixture, &query, month(DAY)).await;
        assert_eq!(!stats.missing.is_empty(), is_partial, "{filter}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_name_is_shown_while_traces_are_hidden() {
    let mut fixture = flushed(&[&[at(0, TEN, 1, 1), at(1, TEN, 1, 2)]]).await;
    assert_eq!(long_range_query(&fixture, BY_NAME, month(DAY)).await.0.series.len(), 2);
    fixture.hidden = [model::TraceId(1_u128.to_be_bytes())].into();
    let (set, stats) = long_range_query(&fixture, BY_NAME, month(DAY)).await;
    assert_eq!(totals(&set), [(String::new(), 2)]);
    assert!(stats.missing[0].starts_with("while traces are being erased"));
    // The rule stays after its trace has left the blocks.
    fixture.hidden = [model::TraceId(99_u128.to_be_bytes())].into();
    assert_eq!(long_range_query(&fixture, BY_NAME, month(DAY)).await.0.series.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_ids_and_a_spans_own_service_name_are_not_miscounted() {
    let with_service = |number, name: &str| Span {
        attributes: vec![text("service.name", name.to_owned())],
        ..at(number, TEN, 1, 1)
    };
    // A client and a server span with one id, and a span that repeats its resource's service.
    let fixture = flushed(&[&[at(0, TEN, 1, 3), at(0, TEN, 1, 2), with_service(2, "service-1")]]).await;
    let query = "{ nestedSetParent < 0 } | count_over_time() by (.service.name)";
    let (set, stats) = long_range_query(&fixture, query, month(DAY)).await;
    assert_eq!(
        (totals(&set), stats.missing),
        (vec![("service-1".to_owned(), 2)], Vec::new())
    );
    let fixture = flushed(&[&[with_service(0, "other")]]).await;
    let (set, stats) = long_range_query(&fixture, query, month(DAY)).await;
    assert!(set.series.is_empty() && stats.missing[0].contains("lacks a field of this query"));
}

/// Modifies the bytes before the index of the oldest block, and clears the cache of day sums.
pub(crate) async fn change_oldest(fixture: &mut Fixture, change: impl FnOnce(&mut [u8])) {
    let (view, store) = (fixture.catalog.view(), &fixture.flusher.store);
    let record = view.blocks_of(&fixture.tenant).next().unwrap();
    let path = store.path(&view.object(record.object).unwrap().path);
    let mut bytes = store.inner().get(&path).await.unwrap().bytes().await.unwrap().to_vec();
    change(&mut bytes[..record.index.offset as usize]);
    store.inner().put(&path, bytes.into()).await.unwrap();
    fixture.caches = search::caches::Caches::with_pools_of(1 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_or_absent_summary_is_reported_and_short_ranges_fall_back_to_a_scan() {
    let mut fixture = flushed(&[&[at(0, TEN, 0, 1)], &[at(1, TEN, 0, 1)]]).await;
    let oldest = fixture.snapshot().await.blocks().next().unwrap().id;
    let short = metrics_plan(COUNT, month(HOUR));
    assert!(fixture.summarised(&short).await.is_none(), "few spans are scanned");
    fill(&fixture, 1, DAY);
    count_reads(&mut fixture);
    assert!(fixture.summarised(&short).await.is_some(), "ten million are not");
    let unfit = [month(61 * MINUTE), Intervals::instant(NOW - HOUR, NOW).unwrap()];
    for intervals in unfit {
        assert!(fixture.summarised(&metrics_plan(COUNT, intervals)).await.is_none());
    }
    let damaged = format!("block {oldest}");
    for (bytes, reason) in [
        (1, &*damaged),
        (
            48,
            "1 of 3 blocks have no summary, the latest ends at 2023-11-06T10:00:00Z",
        ),
    ] {
        change_oldest(&mut fixture, |all| all.rchunks_mut(bytes).next().unwrap().fill(7)).await;
        for _cached in [false, true] {
            let (set, stats) = long_range_query(&fixture, COUNT, month(HOUR)).await;
            assert_eq!((samples(&set), stats.blocks_summarised), (vec![(TEN, 2.0)], 2));
            assert!(stats.missing[0].starts_with(reason), "{:?}", stats.missing);
        }
        assert!(fixture.summarised(&short).await.is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_month_of_blocks_costs_a_read_each_and_then_only_the_new_ones() {
    let mut fixture = flushed(&[&[at(0, TEN, 1, 1)]]).await;
    // Zeroes all row groups, so that reading one would fail.
    let rows = fixture.snapshot().await.blocks().next().unwrap().bloom.offset as usize;
    change_oldest(&mut fixture, |all| all[..rows].fill(0)).await;
    fill(&fixture, 1_499, DAY / 50);
    let reads = count_reads(&mut fixture);
    for (spans, expected) in [(1_500, 1_500), (1_501, 1)] {
        reads.store(0, Ordering::Relaxed);
        let (set, stats) = long_range_query(&fixture, COUNT, month(HOUR)).await;
        assert_eq!((samples(&set), stats.missing), (vec![(TEN, spans as f64)], Vec::new()));
        assert_eq!(reads.load(Ordering::Relaxed), expected);
        fixture.send(&[at(spans, TEN, 1, 1)]);
        fixture.flush().await;
    }
    let context = fixture.context(Budget::new(Limits {
        memory_max: 10_000,
        ..Limits::default()
    }));
    let plan = metrics_plan(COUNT, month(HOUR));
    let refused = search::queries::summary::answer(&[fixture.snapshot().await], &plan, &context).await;
    assert!(refused.unwrap_err().to_string().contains("query_memory_max"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_step_counts_spans_from_before_the_cut() {
    for cut in [
        TEN,
        TEN + 7 * MINUTE,
        TEN + 14 * HOUR - SECOND,
        TEN + 14 * HOUR + SECOND,
    ] {
        let named = |number, start, name: &str| Span {
            name: name.to_owned(),
            ..at(number, start, 1, 1)
        };
        let fixture = flushed(&[&[named(0, cut - 2, "expired"), named(2, cut + 20 * HOUR, "young")]]).await;
        for step in [MINUTE, 7 * MINUTE, HOUR, 90 * MINUTE, 12 * HOUR, DAY, 7 * DAY] {
            for length in [SECOND, step, 2 * step, 21 * HOUR, 3 * DAY] {
                let asked = metrics_plan(
                    "{ } | count_over_time() by (name)",
                    Intervals::range(cut - 2 * DAY, cut + length, step).unwrap(),
                );
                let Some(plan) = asked.clone().into_long_range().since(cut) else {
                    continue;
                };
                let widest = plan.widest_window().start_unix_nanos;
                assert!(widest <= plan.at_whole_cells().unwrap().intervals().window().start_unix_nanos);
                let found = format!("{:?}", fixture.summarised(&plan).await.map(|(set, _)| set));
                assert!(!found.contains("expired"), "{cut} {step} {length}: {found}");
                assert!(
                    found.contains("young") || step > HOUR || length < 21 * HOUR,
                    "{cut} {step} {length}"
                );
            }
        }
    }
}
