//! Tests of whole verdicts, from the pods to the answer: failures that no single fact shows, slow tails, and environments.

use comparison::answer::{Answer, ComparisonVerdict};
use comparison::differences::Thresholds;
use futures::FutureExt as _;
use model::SpanTable;

use crate::fixture::{Tables, Unsampled, rollout_plans, table, trace_at, verdict};
use crate::ground_truth::rounds;
use crate::situations::chance;

const ROLLOUT: u64 = 600;
const NOW: u64 = ROLLOUT + 320;

/// `count` traces a second. `lines` gets the trace's number and second, and whether it goes to the new pods, as every other
/// one does from `rollout` on. `@` stands for the pod.
fn spans(environment: &str, rollout: u64, count: u64, lines: impl Fn(u64, u64, bool) -> String) -> SpanTable {
    table((0..count * NOW).flat_map(|number| {
        let second = number / count;
        let version = 1 + u64::from(second >= rollout && number % 2 == 1);
        let pod = format!("shop/{version}/shop-{version}-{}/node/{environment}", number / 2 % 2);
        let text = lines(number, second, version == 2).replace('@', &pod);
        let id = (environment.len() as u128) << 64 | u128::from(number + 1);
        Vec::from_iter(trace_at(id, second, &text))
    }))
}

fn get(fails: bool) -> String {
    format!("1 0 @ server Get 0 20 {}", if fails { "broken" } else { "" })
}

fn judged(tables: &[&SpanTable], ignore: &[&str]) -> Answer {
    let store = Tables {
        tables,
        is_large: false,
    };
    let thresholds = Thresholds {
        ignore: ignore.iter().map(|text| (*text).to_owned()).collect(),
        ..Thresholds::default()
    };
    let plans = rollout_plans(tables, NOW, |_| ());
    plans
        .answer(&store, &thresholds, 10_000)
        .now_or_never()
        .unwrap()
        .unwrap()
}

fn outcome(answer: &Answer) -> String {
    format!("{}: {}", answer.result.verdict.word(), answer.result.message)
}

#[test]
fn every_request_of_a_trace_counts() {
    for (calls, percent) in [(3, "33"), (50, "2")] {
        let spans = spans("", ROLLOUT, 1, |_, _, is_new| {
            let error = |call| if is_new && call == calls { "broken" } else { "" };
            String::from_iter(
                (1..=calls).map(|call| format!("{call} 99 @ server Get {call} {} {}\n", call + 20, error(call))),
            )
        });
        let answer = judged(&[&spans], &[]);
        let expected = format!("fail: Get: fails in {percent} % of requests instead of 0 %: broken");
        assert_eq!(outcome(&answer), expected);
        assert_eq!(answer.findings[0].requests.new, [150, 150 * calls]);
    }
}

#[test]
fn a_new_endpoint_that_fails_does_not_pass_unless_it_is_ignored() {
    // The rare one is under 1 % of the requests.
    for every in [4, 300] {
        let spans = spans("", ROLLOUT, 10, |number, _, is_new| {
            match is_new && number % every == 1 {
                true => get(true).replace("Get", "Pay"),
                false => get(false),
            }
        });
        let expected = "fail: Pay: fails in 100 % of requests, against 0 % of all requests to the old pods: broken";
        assert_eq!(outcome(&judged(&[&spans], &[])), expected);
        for ignored in ["Pay", "broken"] {
            assert_eq!(judged(&[&spans], &[ignored]).result.verdict, ComparisonVerdict::Pass);
        }
    }
}

#[test]
fn an_ignored_error_hides_no_other() {
    let spans = spans("", ROLLOUT, 1, |number, _, is_new| match number % 20 {
        _ if !is_new => get(false),
        ..10 => get(true).replace("broken", "intended"),
        // No single error is common.
        10..14 => get(true).replace("broken", &"x".repeat(1 + number as usize / 20 % 40)),
        _ => get(false),
    });
    assert!(outcome(&judged(&[&spans], &["intended"])).starts_with("fail: Get: fails in 20 %"));
}

#[test]
fn failures_that_the_release_may_not_have_caused_do_not_pass() {
    let on_one_pod = spans("", ROLLOUT, 1, |number, _, is_new| get(is_new && number % 4 == 1));
    let brief = spans("", ROLLOUT, 1, |_, second, is_new| {
        get(match is_new {
            true => (700..720).contains(&second),
            false => second % 97 == 0,
        })
    });
    for (spans, doubt) in [
        (on_one_pod, "only one of the new pods"),
        (brief, "within a few seconds"),
    ] {
        let result = judged(&[&spans], &[]).result;
        assert!(
            result.verdict == ComparisonVerdict::Inconclusive && result.message.contains(doubt),
            "{result:?}"
        );
    }
}

#[test]
fn a_burst_does_not_add_up_with_a_few_more_of_the_usual_failures() {
    // The failures are spread over several operations, so that only the whole service shows them.
    let spans = spans("", ROLLOUT, 2, |number, second, is_new| {
        let is_usual = number / 2 % if is_new { 25 } else { 101 } == 3;
        let is_burst = is_new && (700..714).contains(&second);
        let name = ["Get", "List", "Buy", "Find"][number as usize / 4 % 4];
        get(is_usual || is_burst).replace("Get", name)
    });
    assert_eq!(judged(&[&spans], &[]).result.verdict, ComparisonVerdict::Inconclusive);
}

#[test]
fn a_pass_does_not_outlast_failures_after_its_checkpoint() {
    let spans = spans("", 450, 1, |_, second, is_new| get(is_new && second >= 800));
    let expected = "inconclusive: no regression until minute 5, but since then: Get: fails in 71 % of requests instead of 0 %: broken";
    assert_eq!(outcome(&judged(&[&spans], &[])), expected);
    assert_eq!(judged(&[&spans], &["broken"]).result.verdict, ComparisonVerdict::Pass);
}

#[test]
fn the_baseline_is_the_latest_state_of_the_old_pods() {
    // A hotfix that halves the failures, beside the old pods and in their place.
    for stay in [true, false] {
        let spans = spans("", ROLLOUT, 2, |number, second, is_new| match is_new {
            true => get(number % 3 == 0),
            false if second >= ROLLOUT && !stay => String::new(),
            false => get(second >= ROLLOUT - 120 && number % 3 != 0),
        });
        assert_eq!(judged(&[&spans], &[]).result.verdict, ComparisonVerdict::Pass, "{stay}");
    }
    let after_an_outage = spans("", ROLLOUT, 1, |number, second, is_new| {
        get((100..400).contains(&second) || (is_new && number % 10 == 1))
    });
    let expected = "fail: Get: fails in 20 % of requests instead of 0 %: broken";
    assert_eq!(outcome(&judged(&[&after_an_outage], &[])), expected);
}

#[test]
fn more_requests_to_an_endpoint_that_has_always_failed_are_only_reported() {
    let spans = spans("", ROLLOUT, 2, |number, _, is_new| {
        match number / 4 % if is_new { 3 } else { 20 } {
            0 => get(true).replace("Get", "Legacy"),
            _ => get(false),
        }
    });
    let result = judged(&[&spans], &[]).result;
    assert!(
        result.verdict == ComparisonVerdict::Pass && result.message.contains("also fail on the old ones"),
        "{result:?}"
    );
}

#[test]
fn a_thin_slow_tail_fails_unless_all_pods_have_it() {
    for (added, is_shared, expected) in [
        (900, false, ComparisonVerdict::Fail),
        (900, true, ComparisonVerdict::Pass),
        (200, false, ComparisonVerdict::Pass),
    ] {
        let spans = spans("", ROLLOUT, 6, |number, second, is_new| {
            let is_slow = number % 33 == 0 && (is_new || (is_shared && second >= ROLLOUT));
            format!("1 0 @ server Get 0 {}", 20 + added * u64::from(is_slow))
        });
        let result = judged(&[&spans], &[]).result;
        assert_eq!(result.verdict, expected, "{added} {is_shared}: {result:?}");
    }
}

/// Half of the requests go to the new pods. `ROUNDS=15` and `--nocapture` print the figures of the manual.
#[test]
fn a_slow_tail_seldom_passes_with_little_traffic() {
    let seeds = 8 * rounds();
    // The share of slow requests on all pods, and the additional share on the new ones.
    for (count, usual, added, passed) in [
        (1, 0.0, 0.03, 0.0..=0.4),
        (2, 0.0, 0.03, 0.0..=0.25),
        (1, 0.005, 0.0, 0.85..=1.0),
        (2, 0.015, 0.0, 0.85..=1.0),
    ] {
        let verdicts = Vec::from_iter((0..seeds).map(|seed| {
            let spans = spans("", ROLLOUT, count, |number, _, is_new| {
                let is_slow = chance([seed, number, count]) < usual + if is_new { added } else { 0.0 };
                format!("1 0 @ server Get 0 {}", 20 + number % 7 + 900 * u64::from(is_slow))
            });
            judged(&[&spans], &[]).result.verdict
        }));
        let [fail, pass] = [ComparisonVerdict::Fail, ComparisonVerdict::Pass]
            .map(|one| verdicts.iter().filter(|all| **all == one).count());
        println!("{count} a second, {usual} slow and {added} more: of {seeds}, {fail} fail and {pass} pass");
        assert!(passed.contains(&(pass as f64 / seeds as f64)), "{verdicts:?}");
        assert!(added > 0.0 || 100 * fail as u64 <= seeds, "{verdicts:?}");
    }
}

#[test]
fn a_slow_warm_up_is_no_tail() {
    let spans = spans("", ROLLOUT, 2, |number, second, is_new| {
        let is_slow = is_new && second < ROLLOUT + 140 && number % 3 == 0;
        format!("1 0 @ server Get 0 {}", 20 + 900 * u64::from(is_slow))
    });
    assert_eq!(judged(&[&spans], &[]).result.verdict, ComparisonVerdict::Pass);
}

#[test]
fn a_sample_that_lacks_the_failed_traces_does_not_pass() {
    let fails = |number: u64, is_new: bool| is_new && number % 10 == 1;
    let all = spans("", ROLLOUT, 1, |number, _, is_new| get(fails(number, is_new)));
    let sampled = spans("", ROLLOUT, 1, |number, _, is_new| match fails(number, is_new) {
        true => String::new(),
        false => get(false),
    });
    for (counted, expected) in [(&all, "inconclusive: 20 % of all requests"), (&sampled, "pass")] {
        let tables = [[counted], [&sampled]];
        let [counts, traces] = tables.each_ref().map(|tables| Tables { tables, is_large: true });
        let store = Unsampled { counts, traces };
        let plans = rollout_plans(&[&all], NOW, |_| ());
        let answer = plans.answer(&store, &Thresholds::default(), 10_000).now_or_never();
        let outcome = outcome(&answer.unwrap().unwrap());
        assert!(outcome.starts_with(expected), "{outcome}");
    }
}

#[test]
fn each_environment_with_a_rollout_is_judged() {
    let healthy = |_, _, _| get(false);
    let staging = spans("staging", ROLLOUT + 100, 1, healthy);
    let rare = |number: u64, _, _| if number % 60 < 2 { get(false) } else { String::new() };
    let passed = "pass: no regression in 90 requests, against 690 old ones; with so few, a fault in up to 7 % of the requests may not show yet; in staging";
    let broken = spans("production", ROLLOUT, 1, |_, _, is_new| get(is_new));
    for (production, expected) in [
        (
            &broken,
            "fail: Get: fails in 100 % of requests instead of 0 %: broken; in production",
        ),
        (&spans("production", NOW, 1, healthy), passed),
        (
            &spans("production", ROLLOUT, 1, rare),
            &format!("{passed}; too little traffic for a verdict in production"),
        ),
        (
            &spans("production", NOW - 30, 1, healthy),
            "inconclusive: the first verdict needs a minute of requests to the new pods; ask again later; in production",
        ),
    ] {
        let answer = judged(&[production, &staging], &[]);
        assert_eq!((&*outcome(&answer), answer.others.len()), (expected, 1));
    }
    let store = Tables {
        tables: &[&broken, &staging],
        is_large: false,
    };
    let answer = verdict(&store, NOW, |question| {
        question.environment = Some("staging".to_owned())
    });
    assert_eq!((&*outcome(&answer), &*answer.environment), (passed, "staging"));
}
