//! Tests of TraceQL metrics: golden files, limits, and differential tests against a naive count for any partition into
//! chunks.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use proptest::prelude::*;
use query::ast::Query;
use query::budget::{Budget, Limits};
use query::metrics::{
    Accumulator, Intervals, MetricsPartial, MetricsPlan, MetricsRequest, Series, SeriesSet, SplitTraceTest,
    metrics_chunk, metrics_chunk_at,
};
use query::{Error, limits};

use crate::chunk::MemoryChunk;
use crate::golden::check_file;
use crate::span_text::read_spans;
use crate::spans::{Span, trace_id};
use crate::{equivalence, random, series};

/// Emulates the executor over chunks in memory.
fn execute(query: &Query, request: MetricsRequest, chunks: &[Vec<Span>]) -> SeriesSet {
    let plan = MetricsPlan::new(query, request).unwrap();
    let mut chunks_of_trace: BTreeMap<u8, BTreeSet<usize>> = BTreeMap::new();
    for (at, chunk) in chunks.iter().enumerate() {
        for span in chunk {
            chunks_of_trace.entry(span.trace).or_default().insert(at);
        }
    }
    let split: BTreeSet<_> = chunks_of_trace
        .iter()
        .filter(|(_, at)| at.len() > 1)
        .map(|(trace, _)| trace_id(*trace))
        .collect();
    let budget = Budget::default();
    let sum = Accumulator::new(&plan, 1, &budget, Box::new(|_, _| ()));
    let mut joins = BTreeSet::new();
    let seen = RefCell::new(BTreeSet::new());
    let elsewhere = SplitTraceTest {
        is_split: &|id| split.contains(id),
        are_first: &|spans| spans.iter().map(|span| seen.borrow_mut().insert(*span)).collect(),
    };
    for (at, spans) in chunks.iter().enumerate() {
        let make = [MemoryChunk::preorder, MemoryChunk::arrival, MemoryChunk::former][at % 3];
        let chunk = make(spans.clone());
        let has_split = spans.iter().any(|span| split.contains(&trace_id(span.trace)));
        if plan.may_match(&chunk, has_split) {
            let found = match has_split {
                true => metrics_chunk(&plan, &chunk, Some(&elsewhere), &budget).unwrap(),
                false => metrics_chunk_at(&plan, &chunk, None, None, Some((&sum, None)), &budget).unwrap(),
            };
            assert!(plan.needs_whole_trace() || found.split.is_empty());
            sum.merge(None, found.partial, found.held_bytes).unwrap();
            joins.extend(found.split.iter().map(|candidate| candidate.trace_id));
        }
    }
    for id in joins {
        let mut once = BTreeSet::new();
        let whole = chunks
            .iter()
            .flatten()
            .filter(|span| trace_id(span.trace) == id && once.insert((span.trace, span.id, span.kind)))
            .cloned()
            .collect();
        let found = metrics_chunk_at(
            &plan,
            &MemoryChunk::arrival(whole),
            None,
            None,
            Some((&sum, None)),
            &budget,
        )
        .unwrap();
        sum.merge(None, found.partial, found.held_bytes).unwrap();
    }
    let (partial, held) = sum.finish().unwrap();
    assert_eq!((partial.held_bytes(), budget.held()), (held, held as u64));
    partial.finish(&plan, &budget).unwrap()
}

fn describe(series: &[Series]) -> String {
    let mut out = String::new();
    for one in series {
        let labels: Vec<String> = one.labels.iter().map(|(k, v)| format!("{k}={}", v.display())).collect();
        let _ = write!(out, "{{{}}}", labels.join(", "));
        for (at, value) in &one.samples {
            let _ = write!(out, " {at}:{value}");
        }
        for exemplar in &one.exemplars {
            let _ = write!(
                out,
                " #{}@{}={}",
                exemplar.trace_id.0[15], exemplar.unix_nanos, exemplar.value
            );
        }
        out.push('\n');
    }
    if out.is_empty() { "nothing".to_owned() } else { out }
}

#[test]
fn metrics() {
    check_file("metrics.txt", measured);
}

#[test]
fn metrics_of_sampled_spans() {
    check_file("sampled.txt", measured);
}

fn measured(data: &str, text: &str) -> String {
    let query = match query::parse(text) {
        Ok(query) => query,
        Err(error) => return error.to_string(),
    };
    let (intervals, exemplars) = match query.hints.iter().find(|hint| hint.key == "instant") {
        Some(_) => (Intervals::instant(900, 3100).unwrap(), 0),
        None => (Intervals::range(1000, 3000, 1000).unwrap(), 0),
    };
    match MetricsPlan::new(&query, MetricsRequest { intervals, exemplars }) {
        Ok(_) => {}
        Err(error) => return error.to_string(),
    }
    let request = MetricsRequest { intervals, exemplars };
    describe(&execute(&query, request, &[read_spans(data)]).series)
}

/// A sender may claim any sampling weight.
#[test]
fn large_sampling_weights_do_not_overflow() {
    let one = read_spans("1.1 1000+100 a span.tracestate=ot=th:ffffffffffffff span.n=9223372036854775807");
    let spans = vec![one; 5_000].concat();
    let intervals = Intervals::range(1_000, 2_000, 1_000).unwrap();
    for function in [
        "count_over_time()",
        "sum_over_time(span.n)",
        "sum_over_time(duration)",
        "quantile_over_time(duration, .5)",
        "histogram_over_time(span.n)",
        "compare({ name = \"a\" })",
    ] {
        let query = query::parse(&format!("{{ }} | {function} with(extrapolate=true)")).unwrap();
        let request = MetricsRequest {
            intervals,
            exemplars: 0,
        };
        let found = execute(&query, request, std::slice::from_ref(&spans));
        assert!(!found.series.is_empty(), "{function}");
    }
}

#[test]
fn intervals_are_right_closed_and_aligned() {
    let range = Intervals::range(25, 41, 10).unwrap();
    let stamps: Vec<u64> = (0..range.count()).map(|i| range.timestamp_unix_nanos(i)).collect();
    assert_eq!(stamps, [20, 30, 40, 50]);
    let index = |t| range.index(t);
    assert_eq!(
        [index(10), index(11), index(20), index(21), index(30)],
        [None, Some(0), Some(0), Some(1), Some(1)]
    );
    assert_eq!([index(50), index(51)], [Some(3), None]);
    assert_eq!(range.window().start_unix_nanos..=range.window().end_unix_nanos, 11..=50);
    let instant = Intervals::instant(25, 41).unwrap();
    assert_eq!(
        [24, 25, 41, 42].map(|t| instant.index(t)),
        [None, Some(0), Some(0), None]
    );
    assert_eq!(instant.timestamp_unix_nanos(0), 41);
}

#[test]
fn the_number_of_intervals_is_bounded() {
    let of = |count: u64| Intervals::range(0, count - 1, 1);
    assert!(of(limits::INTERVALS_MAX as u64 - 1).is_ok());
    assert!(of(limits::INTERVALS_MAX as u64).is_ok());
    assert!(matches!(
        of(limits::INTERVALS_MAX as u64 + 1),
        Err(Error::Parameter { parameter: "step", .. })
    ));
    assert!(Intervals::range(5, 5, 1).is_err());
    assert!(Intervals::range(5, 6, 0).is_err());
    assert!(Intervals::range(0, u64::MAX, u64::MAX).is_ok());
}

#[test]
fn a_step_is_chosen_by_the_length_of_the_range() {
    const S: u64 = 1_000_000_000;
    let auto = |seconds: u64| Intervals::auto_step_nanos(S, S + seconds * S);
    assert_eq!([auto(1), auto(30)], [50_000_000, 100_000_000]);
    assert_eq!(
        [auto(60), auto(3600), auto(6 * 3600)],
        [S, 15 * S, 60 * S + 30 * S - 30 * S]
    );
    assert_eq!(
        [auto(86_400), auto(7 * 86_400), auto(240 * 3600)],
        [300 * S, 2400 * S, 3600 * S]
    );
}

#[test]
fn the_series_limit_keeps_the_smallest_labels_in_any_merge_order() {
    let query = query::parse("{ } | count_over_time() by(span.n)").unwrap();
    let intervals = Intervals::range(1000, 2000, 1000).unwrap();
    let plan = MetricsPlan::new(
        &query,
        MetricsRequest {
            intervals,
            exemplars: 0,
        },
    )
    .unwrap();
    let budget = Budget::default();
    let part = |n: u8| {
        let spans = read_spans(&format!("{n}.1 1000+1 a span.n={n}"));
        metrics_chunk(&plan, &MemoryChunk::arrival(spans), None, &budget)
            .unwrap()
            .partial
    };
    let answer = |order: [u8; 5]| {
        let mut all = MetricsPartial::new(&plan);
        order.iter().for_each(|n| all.merge(part(*n), 2));
        let set = all.finish(&plan, &budget).unwrap();
        (describe(&set.series), set.is_truncated)
    };
    let expected = ("{span.n=1} 1000:2 2000:0\n{span.n=2} 1000:1 2000:0\n".to_owned(), true);
    assert_eq!(answer([1, 2, 3, 4, 1]), expected);
    assert_eq!(answer([4, 1, 3, 1, 2]), expected);
    let mut few = MetricsPartial::new(&plan);
    for (n, is_truncated) in [(1, false), (2, false), (3, true)] {
        few.merge(part(n), 2);
        assert_eq!(few.is_truncated(), is_truncated, "{n}");
    }
}

/// The busiest series has the largest label, so a series limit would drop it first.
#[test]
fn the_busiest_of_too_many_series_is_found() {
    let request = MetricsRequest {
        intervals: Intervals::range(1000, 2000, 1000).unwrap(),
        exemplars: 0,
    };
    let budget = Budget::default();
    let answer = |text: &str, kept: Option<usize>| {
        let plan = MetricsPlan::new(&query::parse(text).unwrap(), request).unwrap();
        let kept = kept.unwrap_or_else(|| plan.kept_series_max(2));
        let mut all = MetricsPartial::new(&plan);
        for n in 1..=5 {
            let spans: String = (1..=n).map(|id| format!("{n}.{id} 1000+1 a span.n={n}\n")).collect();
            let part = metrics_chunk(&plan, &MemoryChunk::arrival(read_spans(&spans)), None, &budget).unwrap();
            all.merge(part.partial, kept);
        }
        all.finish(&plan, &budget).map(|mut set| {
            set.keep_first(2);
            (describe(&set.series), set.is_truncated)
        })
    };
    let counted = "{ } | count_over_time() by(span.n)";
    for (stages, expected, is_truncated) in [
        ("| topk(1)", "{span.n=1} 2000:0\n{span.n=5} 1000:5\n", false),
        ("| bottomk(1)", "{span.n=1} 1000:1 2000:0\n", false),
        ("> 4", "{span.n=5} 1000:5\n", false),
        ("> 1", "{span.n=2} 1000:2\n{span.n=3} 1000:3\n", true),
        ("", "{span.n=1} 1000:1 2000:0\n{span.n=2} 1000:2 2000:0\n", true),
    ] {
        let text = format!("{counted} {stages}");
        assert_eq!(
            answer(&text, None).unwrap(),
            (expected.to_owned(), is_truncated),
            "{text}"
        );
    }
    let maths = format!("({counted}) / ({{ span.n > 4 }} | count_over_time() by(span.n))");
    assert_eq!(answer(&maths, None).unwrap(), ("{span.n=5} 1000:1\n".to_owned(), false));
    // With a lower series limit the query is refused, rather than returning a wrong winner.
    let refused = answer(&format!("{counted} | topk(1)"), Some(2)).unwrap_err();
    assert!(
        refused.to_string().starts_with("query exceeds metrics_series_max: "),
        "{refused}"
    );
}

/// Each quantile is a series of the result.
#[test]
fn each_quantile_counts_towards_the_series_limit() {
    let spans = read_spans(
        &(1..=3)
            .map(|n| format!("{n}.1 1000+1 a span.n={n}\n"))
            .collect::<String>(),
    );
    let request = MetricsRequest {
        intervals: Intervals::range(1000, 2000, 1000).unwrap(),
        exemplars: 0,
    };
    let query = query::parse("{ } | quantile_over_time(duration, .5, .9) by(span.n)").unwrap();
    let set = execute(&query, request, &[spans]);
    let kept = |series_max: usize| {
        let mut set = set.clone();
        set.keep_first(series_max);
        (set.series.len(), set.is_truncated)
    };
    assert_eq!([kept(7), kept(6), kept(5)], [(6, false), (6, false), (5, true)]);
}

/// There are too many groups and intervals for dense numbering, and none of the first rows match.
#[test]
fn quantiles_of_very_many_series_miss_none() {
    let text: String = (1..=5_000)
        .map(|n| {
            format!(
                "{}.{} {}+700 a span.n={n}\n",
                1 + n / 200,
                1 + n % 200,
                1000 + n % 10 * 10
            )
        })
        .collect();
    let query = query::parse("{ span.n > 4500 } | quantile_over_time(duration, .5) by(span.n)").unwrap();
    let request = MetricsRequest {
        intervals: Intervals::range(1000, 1100, 10).unwrap(),
        exemplars: 0,
    };
    let found = execute(&query, request, &[read_spans(&text)]);
    assert_eq!(found.series.len(), 500);
    for series in found.series {
        let values = series.samples.iter().map(|(_, value)| *value);
        assert_eq!(values.fold(0.0, f64::max), 7e-7, "{:?}", series.labels);
    }
}

#[test]
fn series_count_towards_the_memory_limit() {
    let spans = read_spans(
        &(1..=5)
            .map(|n| format!("{n}.1 1000+1 a span.n={n}\n"))
            .collect::<String>(),
    );
    let query = query::parse("{ } | count_over_time() by(span.n)").unwrap();
    let request = MetricsRequest {
        intervals: Intervals::range(1000, 2000, 10).unwrap(),
        exemplars: 0,
    };
    let plan = MetricsPlan::new(&query, request).unwrap();
    let found = metrics_chunk(&plan, &MemoryChunk::arrival(spans), None, &Budget::default()).unwrap();
    let points = request.intervals.count() as u64;
    let finish = |memory_max: u64| {
        let budget = Budget::new(Limits {
            memory_max,
            ..Limits::default()
        });
        let series_count = found.partial.finish(&plan, &budget).map(|set| set.series.len());
        series_count.map_err(|error| error.to_string())
    };
    let unlimited = Budget::default();
    found.partial.finish(&plan, &unlimited).unwrap();
    let needed = unlimited.held_most();
    let label_bytes = needed / 5 - points * 24;
    assert!((1..200).contains(&label_bytes), "{label_bytes}");
    assert_eq!((finish(needed + 1), finish(needed)), (Ok(5), Ok(5)));
    let refused = format!("query exceeds query_memory_max: {} bytes of memory", needed - 1);
    assert!(finish(needed - 1).is_err_and(|error| error.starts_with(&refused)));
}

#[test]
fn exemplars_do_not_depend_on_the_partition() {
    let text: String = (1..20)
        .map(|n| format!("{n}.1 {}+{n} a span.n={}\n", 1000 + n * 50, n % 2))
        .collect();
    let spans = read_spans(&text);
    let request = MetricsRequest {
        intervals: Intervals::range(1000, 2000, 100).unwrap(),
        exemplars: 4,
    };
    for text in [
        "{ } | rate() by(span.n)",
        "{ } | quantile_over_time(duration, 0.1, 0.9)",
        "{ } | max_over_time(duration)",
    ] {
        let query = query::parse(text).unwrap();
        let whole = execute(&query, request, std::slice::from_ref(&spans));
        let shown: usize = whole.series.iter().map(|one| one.exemplars.len()).sum();
        assert_eq!(shown, 4, "{text}");
        let parts: Vec<Vec<Span>> = spans.chunks(3).map(<[Span]>::to_vec).collect();
        assert_eq!(execute(&query, request, &parts), whole, "{text}");
    }
}

#[test]
fn the_exemplars_hint_overrides_the_request() {
    let text: String = (1..20)
        .map(|n| format!("{n}.1 {}+1 a span.n={n}\n", 1000 + n * 50))
        .collect();
    let spans = read_spans(&text);
    let shown = |hint: &str, exemplars: usize| -> usize {
        let query = query::parse(&format!("{{ }} | rate() by(span.n){hint}")).unwrap();
        let request = MetricsRequest {
            intervals: Intervals::range(1000, 2000, 100).unwrap(),
            exemplars,
        };
        let found = execute(&query, request, std::slice::from_ref(&spans));
        found.series.iter().map(|one| one.exemplars.len()).sum()
    };
    assert_eq!((shown("", 0), shown("", 4)), (0, 4));
    assert_eq!(
        (shown(" with(exemplars=true)", 0), shown(" with(exemplars=true)", 4)),
        (19, 19)
    );
    assert_eq!((shown(" with(exemplars=2)", 0), shown(" with(exemplars=2)", 4)), (2, 2));
    assert_eq!(shown(" with(exemplars=false)", 4), 0);
}

#[test]
fn messages_of_agents_are_not_compared() {
    let query = query::parse("{ } | compare({ status = error })").unwrap();
    let request = MetricsRequest {
        intervals: Intervals::range(1000, 2000, 1000).unwrap(),
        exemplars: 0,
    };
    let messages = Vec::from_iter((0..1_500).map(|n| format!("span.llm.input_messages.{n}.message.content=1")));
    let spans = read_spans(&format!("1.1 1000+1 a span.n=7 {}", messages.join(" ")));
    let all = describe(&execute(&query, request, &[spans]).series);
    assert!(all.contains("span.n=7") && !all.contains("messages"), "{all}");
}

#[test]
fn of_too_many_values_the_most_frequent_of_each_side_are_compared() {
    let query = query::parse("{ } | compare({ status = error }, 1)").unwrap();
    let request = MetricsRequest {
        intervals: Intervals::range(1000, 2000, 1000).unwrap(),
        exemplars: 0,
    };
    let of = |values: std::ops::Range<usize>| {
        let values: Vec<String> = values.map(|n| n.to_string()).collect();
        read_spans(&format!(
            "1.{} 1000+1 a span.n=[{}]",
            1 + values.len() % 2,
            values.join(";")
        ))
    };
    let compared = |chunks: &[Vec<Span>]| -> Vec<String> {
        let all = describe(&execute(&query, request, chunks).series);
        let lines = all.lines().filter(|line| line.contains("span.n="));
        lines.map(str::to_owned).collect()
    };
    let most = limits::COMPARE_VALUES_MAX;
    assert_eq!(
        compared(&[of(0..most)]),
        [
            "{__meta_type=baseline, span.n=0} 1000:1".to_owned(),
            format!("{{__meta_type=baseline_total, span.n=nil}} 1000:{most}"),
        ]
    );
    let failed = read_spans("9.1 1000+1 a status=error span.n=7777");
    let expected = [
        "{__meta_error=__too_many_values__, span.n=nil}".to_owned(),
        "{__meta_type=baseline, span.n=400} 1000:2".to_owned(),
        format!("{{__meta_type=baseline_total, span.n=nil}} 1000:{}", 3 * most + 1),
        "{__meta_type=selection, span.n=7777} 1000:1".to_owned(),
        "{__meta_type=selection_total, span.n=nil} 1000:1".to_owned(),
    ];
    let again = read_spans("8.1 1000+1 a span.n=400");
    assert_eq!(
        compared(&[[of(0..3 * most), failed.clone(), again.clone()].concat()]),
        expected
    );
    assert_eq!(compared(&[failed, of(0..3 * most), again]), expected);
}

#[test]
fn a_chunk_keeps_a_bounded_number_of_values_and_exact_totals() {
    let query = query::parse("{ } | compare({ status = error })").unwrap();
    let spans = (0..10_000).map(|n| format!("{}.{} 1000+1 a span.id=c{}", 1 + n / 200, 1 + n % 200, n.max(49)));
    let chunk = MemoryChunk::arrival(read_spans(&Vec::from_iter(spans).join("\n")));
    for intervals in [Intervals::instant(1, 2000), Intervals::range(1, 2000, 500)] {
        let (intervals, exemplars) = (intervals.unwrap(), 0);
        let plan = MetricsPlan::new(&query, MetricsRequest { intervals, exemplars }).unwrap();
        let partial = metrics_chunk(&plan, &chunk, None, &Budget::default()).unwrap().partial;
        let mut attributes = partial.legs[0].comparison.attributes.values();
        assert!(attributes.all(|counts| counts.values.len() <= limits::COMPARE_VALUES_MAX));
        let all = describe(&partial.finish(&plan, &Budget::default()).unwrap().series);
        let count = |labels: &str| all.lines().find(|line| line.contains(labels))?.rsplit(':').next();
        assert_eq!(
            [count("baseline, span.id=c49}"), count("total, span.id=nil}")],
            [Some("50"), Some("10000")]
        );
    }
}

#[test]
fn the_step_under_way_ends_now_and_is_no_drop() {
    const MILLI: u64 = 1_000_000;
    let spans = (1..=25).map(|at| format!("{at}.1 {}+1 a", at * MILLI));
    let chunk = MemoryChunk::arrival(read_spans(&Vec::from_iter(spans).join("\n")));
    let samples = |function: &str, prepare: fn(MetricsPlan) -> MetricsPlan| {
        let (intervals, exemplars) = (Intervals::range(10 * MILLI, 60 * MILLI, 10 * MILLI).unwrap(), 0);
        let query = query::parse(&format!("{{ }} | {function}")).unwrap();
        let plan = prepare(
            MetricsPlan::new(&query, MetricsRequest { intervals, exemplars })
                .unwrap()
                .at(25 * MILLI),
        );
        let partial = metrics_chunk(&plan, &chunk, None, &Budget::default()).unwrap().partial;
        let series = partial.finish(&plan, &Budget::default()).unwrap().series;
        Vec::from_iter(series[0].samples.iter().map(|(at, value)| (at / MILLI, value.round())))
    };
    assert_eq!(
        samples("rate()", MetricsPlan::drawn),
        [(10, 1000.0), (20, 1000.0), (25, 1000.0)]
    );
    assert_eq!(
        samples("count_over_time()", |plan| plan)[1..4],
        [(20, 10.0), (30, 5.0), (40, 0.0)]
    );
    assert_eq!(
        samples("count_over_time()", MetricsPlan::drawn),
        [(10, 10.0), (20, 10.0)]
    );
}

/// Copies spans into one more chunk each, as if they were sent twice and far enough apart to be stored twice.
fn with_duplicates(mut chunks: Vec<Vec<Span>>, spans: &[Span], duplicates: &[prop::sample::Index]) -> Vec<Vec<Span>> {
    for duplicate in duplicates {
        let span = &spans[duplicate.index(spans.len())];
        let is_same = |other: &Span| (other.trace, other.id, other.kind) == (span.trace, span.id, span.kind);
        if let Some(chunk) = chunks.iter_mut().find(|chunk| !chunk.iter().any(is_same)) {
            chunk.push(span.clone());
        }
    }
    chunks
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 800, ..ProptestConfig::default() })]

    #[test]
    fn metrics_match_a_naive_count_for_any_partition(
        spans in random::any_spans(),
        text in random::any_metrics(),
        cuts in proptest::collection::vec(any::<prop::sample::Index>(), 0..3),
        duplicates in proptest::collection::vec(any::<prop::sample::Index>(), 0..4),
        step in 1..4u64,
    ) {
        let Ok(query) = query::parse(&text) else { return Ok(()) };
        let intervals = Intervals::range(1001, 1004, step).unwrap();
        let chunks = with_duplicates(equivalence::cut(&spans, &cuts), &spans, &duplicates);
        let answer = execute(&query, MetricsRequest { intervals, exemplars: 0 }, &chunks);
        let expected = series::series(&query, &intervals, &spans);
        series::compare(&text, answer.series, expected).map_err(TestCaseError::fail)?;
    }

    #[test]
    fn compare_histograms_and_maths_do_not_depend_on_the_partition(
        spans in random::any_spans(),
        filter in random::any_filter(),
        selection in random::any_filter(),
        cuts in proptest::collection::vec(any::<prop::sample::Index>(), 1..3),
        duplicates in proptest::collection::vec(any::<prop::sample::Index>(), 0..4),
        form in 0..4usize,
    ) {
        let text = match form {
            0 => format!("{filter} | compare({selection}, 3)"),
            1 => format!("{filter} | histogram_over_time(duration) by(name)"),
            2 => format!("({filter} | rate() by(name)) / ({selection} | rate() by(name)) | topk(2)"),
            _ => format!("({filter} | count_over_time() by(.x)) - 2 * ({selection} | count_over_time()) > -3"),
        };
        let Ok(query) = query::parse(&text) else { return Ok(()) };
        let request = MetricsRequest { intervals: Intervals::range(1001, 1004, 2).unwrap(), exemplars: 2 };
        let whole = execute(&query, request, std::slice::from_ref(&spans));
        let chunks = with_duplicates(equivalence::cut(&spans, &cuts), &spans, &duplicates);
        prop_assert_eq!(execute(&query, request, &chunks), whole, "{}", text);
    }
}
