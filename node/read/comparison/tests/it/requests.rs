//! Tests of the extraction of requests and their facts from spans.

use comparison::scan::{Collector, Scan};
use query::budget::Budget;
use query::source::TimeRange;
use root_causes::Question;

use crate::fixture::{NOW, SECOND, collect, pod, table, trace};

/// The facts of the requests to `cart`, one line per request.
fn facts(lines: &str) -> Vec<String> {
    let all = collect(
        &Scan::of_service(pod("cart"), TimeRange::ALWAYS),
        [&table(trace(1, lines))],
        100,
    )
    .requests;
    let lines = all.rows.iter().map(|request| {
        let mut values: Vec<_> = all
            .values_of(request)
            .iter()
            .map(|(fact, value)| (&all.facts[*fact], value))
            .collect();
        values.sort_by_key(|(fact, _)| *fact);
        let words = values.iter().map(|(fact, value)| {
            format!(
                " {:?}({})={value}",
                fact.measure(),
                [fact.name(), fact.detail()].join(" ").trim()
            )
        });
        let operation = &all.operations[request.operation];
        format!("{}>{}{}", operation.caller, operation.name, words.collect::<String>())
    });
    lines.collect()
}

#[test]
fn a_request_consists_of_the_spans_of_its_pod() {
    let spans = "
        1 0 web    client   Get    0 100
        2 1 cart/1 server   Get    5  95 failed
        3 2 cart/1 client   Price 10  40 peer.service=prices order 8f3a-beef timed out after 30ms
        4 3 prices server   Price 11  39
        5 4 prices client   SELECT 12 38
        6 2 cart/1 client   Price 40  50 peer.service=prices
        7 2 cart/1 internal render 60 90";
    let expected = "web>Get Failed()=1 Error(Price order # timed out after #)=1 Calls(Price prices)=2 Retries(Price prices)=1 \
                    Awaited()=2 Duration()=90 Time(Get)=20 Time(Price prices)=40 Time(render)=30 Transit()=10 Transit(Price)=2";
    assert_eq!(facts(spans), [expected]);
}

#[test]
fn one_request_that_failed_and_one_that_did_not_stand_for_the_others_of_their_trace() {
    let spans = "
        1 0 web    client Get  0 100
        2 1 cart/1 server Get 30  50
        3 1 cart/2 server Get 10  17 !
        4 1 cart/1 server Get 60  80";
    let expected = [
        "web>Get Duration()=20 Time(Get)=20 Transit()=80 Weight()=2",
        "web>Get Failed()=1 Error(Get)=1 Duration()=7 Time(Get)=7 Transit()=93",
    ];
    assert_eq!(facts(spans), expected);
}

#[test]
fn roots_and_orphaned_servers_are_requests_but_other_orphans_are_not() {
    let spans = "
        1 0 cart internal sweep   0  3
        2 8 cart server   Get    10 15
        3 9 cart client   SELECT 20 30";
    assert_eq!(
        facts(spans),
        [">sweep Duration()=3 Time(sweep)=3", ">Get Duration()=5 Time(Get)=5"]
    );
}

#[test]
fn the_sample_is_bounded_and_the_same_in_any_order() {
    let hundred = |at: u128| table((1..=100).flat_map(|id| trace(at * 100 + id, "1 0 cart server Get 0 1")));
    let tables: Vec<_> = (0..10).map(hundred).collect();
    let scan = Scan::of_service(pod("cart"), TimeRange::ALWAYS);
    let [forwards, backwards] =
        [collect(&scan, &tables, 100), collect(&scan, tables.iter().rev(), 100)].map(|sample| {
            assert!(sample.is_partial());
            sample
                .requests
                .rows
                .iter()
                .map(|request| request.trace)
                .collect::<std::collections::BTreeSet<_>>()
        });
    assert!((35..=100).contains(&forwards.len()), "{}", forwards.len());
    assert_eq!(forwards, backwards);
    assert!(!collect(&scan, &tables, 1_000).is_partial());
}

#[test]
fn only_the_requests_that_stay_in_the_sample_are_measured() {
    // The two requests to `cart` become one row, so each trace has two.
    let lines = Vec::from_iter((1..=200).map(|id| {
        format!(
            "1 0 web  server   Buy      0 100
             2 1 cart server   Get     10  20 failed
             3 1 cart server   Get     30  40
             4 1 web  internal step{id} 50  60"
        )
    }));
    let spans = table((1..).zip(&lines).flat_map(|(id, text)| trace(id, text)));
    let question = Question {
        search: None,
        start_unix_nanos: Some(NOW),
        end_unix_nanos: NOW + SECOND,
        ago: None,
        now_unix_nanos: u64::MAX,
    };
    let scan = &question.scans()[0];
    let whole = collect(scan, [&spans], 400);
    assert_eq!(whole.requests.rows.len(), 400);

    let collector = Collector::new(60);
    collector.merge(&whole, &Budget::default()).unwrap();
    let expected = collector.finish().requests;
    let sampled = collect(scan, [&spans], 60).requests;
    assert_eq!(sampled.rows, expected.rows);
    for (found, wanted) in sampled.values.iter().zip(&expected.values) {
        assert_eq!(
            (&sampled.facts[found.0], found.1),
            (&expected.facts[wanted.0], wanted.1)
        );
    }
    // Each measured trace adds a fact of its own.
    assert!(sampled.values.iter().all(|(fact, _)| *fact < 60));
}
