//! Tests of "What is different here?" on the traffic of `vivace load`, in which the causes are known.

use std::sync::LazyLock;

use comparison::answer::{Answer, ComparisonVerdict, Kind, Split};
use comparison::differences::Thresholds;
use comparison::selection::{Roots, Selection, TRACES_MAX};
use model::SpanTable;
use query::source::TimeRange;
use traffic::template::{Layout, Templates};

use crate::fixture::{NOW, SECOND, collect, each_second, search, table, window};

static HALF_AN_HOUR: LazyLock<SpanTable> = LazyLock::new(|| {
    let layout = Layout {
        window_nanos: 1800 * SECOND,
        ..Layout::default()
    };
    table(Templates::with_layout(1, layout).batches(0, NOW))
});

fn explain(query: &str, seconds: u64) -> Answer {
    explain_in(&HALF_AN_HOUR, query, window(seconds, 0))
}

fn explain_in(table: &SpanTable, query: &str, window: TimeRange) -> Answer {
    let selection = Selection {
        search: search(query),
        window,
        split: None,
        now_unix_nanos: window.end_unix_nanos,
    };
    let roots = Roots::of(&collect(&selection.scan_for_roots(), [table], TRACES_MAX)).unwrap();
    let sample = collect(&selection.scan_for_facts(&roots), [table], TRACES_MAX);
    let answer = selection.explain(&roots, &sample, &Thresholds::default());
    answer
        .findings
        .iter()
        .for_each(|finding| println!("{} {:?}", finding.message, finding.requests));
    answer
}

#[test]
fn a_latency_peak_is_attributed_to_a_query_in_another_service() {
    let query =
        r#"{ resource.service.name = "storefront" && (kind = server || kind = consumer) && duration >= 900ms }"#;
    let answer = explain(query, 400);
    let first = &answer.findings[0];
    assert_eq!(
        (first.kind, &*first.service, &*first.what),
        (Kind::Time, "checkout", "SELECT orders")
    );
    assert!((50.0..150.0).contains(&first.times.unwrap()));
    assert_eq!(answer.selection, Some(Split::Widened));
}

#[test]
fn error_findings_count_the_affected_traces_of_both_sides() {
    let answer = explain("{ status = error }", 3600);
    assert_eq!(answer.findings[0].kind, Kind::Errors);
    assert!(answer.findings.iter().all(|finding| finding.requests.new[0] >= 5));
    // Only a few of the failed orders have a timeout of the cart cache.
    let of_cache = answer
        .findings
        .iter()
        .filter(|finding| finding.what == "HGETALL" && finding.kind == Kind::Errors);
    let of_orders: Vec<_> = of_cache
        .filter(|finding| finding.operation == "POST /checkout")
        .collect();
    let [hits, of] = of_orders[0].requests.new;
    assert!(hits * 4 < of && of_orders[0].requests.old[0] == 0);
}

#[test]
fn without_a_baseline_the_slowest_traces_are_selected_and_their_version_is_reported() {
    let answer = explain(r#"{ rootName = "GET /categories/{slug}" }"#, 3600);
    assert_eq!(
        (answer.selection, &*answer.findings[0].what),
        (Some(Split::Slowest), "SELECT prices")
    );
    assert!(
        answer
            .findings
            .iter()
            .any(|finding| finding.filter == r#"resource.service.version = "3.19.0""#)
    );
}

#[test]
fn an_arbitrary_selection_is_not_different() {
    let answer = explain(r#"{ span.session.id =~ "[01].*" && name = "GET /search" }"#, 3600);
    assert_eq!(answer.result.verdict, ComparisonVerdict::Same);
}

#[test]
fn a_sampler_neither_invents_nor_hides_a_correlation() {
    // One of 17 failed requests is of the tier gold, and the sampler has kept all failed requests.
    for (gold_of_17_successes, gold_weight, free_weight, named) in [
        (16, 1, 1, Some(r#""free""#)),
        (16, 1, 256, None),
        (16, 4, 1024, None),
        (1, 1, 1, None),
        (1, 256, 1, Some(r#""free""#)),
    ] {
        let requests = each_second(0..1_700, |second| {
            let outcome = match (second % 10, second % 17) {
                (0, 0) => "tier=gold !".to_owned(),
                (0, _) => "tier=free !".to_owned(),
                (_, place) if place < gold_of_17_successes => format!("tier=gold weight={gold_weight}"),
                _ => format!("tier=free weight={free_weight}"),
            };
            format!("1 0 shop/1/a server pay 0 10 {outcome}")
        });
        let window = TimeRange {
            start_unix_nanos: NOW,
            end_unix_nanos: NOW + 1_700 * SECOND,
        };
        let findings = explain_in(&requests, "{ status = error }", window).findings;
        let of_tier = findings.iter().find(|finding| finding.what == "span.tier");
        assert_eq!(
            of_tier.map(|finding| &*finding.detail),
            named,
            "{gold_of_17_successes} of 17, with the weights {gold_weight} and {free_weight}"
        );
    }
}

#[test]
fn messages_of_agents_and_rare_keys_do_not_crowd_out_other_attributes() {
    let messages = Vec::from_iter((0..300).map(|n| format!("llm.input_messages.{n}.message.role=user"))).join(" ");
    let runs = each_second(0..200, |second| {
        let outcome = if second % 4 == 0 { "tier=free !" } else { "tier=paid" };
        format!("1 0 support/1/a server chat 0 10 {messages} a{second}=x b{second}=x {outcome}")
    });
    let window = TimeRange {
        start_unix_nanos: NOW,
        end_unix_nanos: NOW + 200 * SECOND,
    };
    let findings = explain_in(&runs, "{ status = error }", window).findings;
    assert!(
        findings.iter().any(|finding| finding.message.contains("tier")),
        "{findings:?}"
    );
}
