//! Tests of rollouts and "what changed?" on traces that their senders have sampled unequally.

use comparison::answer::{Answer, ComparisonVerdict};
use comparison::differences::Thresholds;
use comparison::scan::{NEW, Scan};
use query::source::TimeRange;
use rollouts::verdict::{Checkpoint, judge};
use root_causes::Changes;

use crate::fixture::{NOW, SECOND, changes, collect, each_second, pod, question, table, trace_at};

fn get(millis: u64, weight: u64, error: &str) -> String {
    format!("1 0 cart server Get 0 {millis} weight={weight} {error}")
}

/// Of ten stored requests, `errors` fail and were all kept. The others have this weight.
fn keeping_errors(errors: u64, weight: u64) -> impl Fn(u64) -> String {
    move |at| match at % 10 < errors {
        true => get(10, 1, "broken"),
        false => get(10, weight, ""),
    }
}

/// The same for requests that are slow.
fn keeping_slow(slow: u64, weight: u64) -> impl Fn(u64) -> String {
    move |at| match at % 10 < slow {
        true => get(900, 1, ""),
        false => get(10, weight, ""),
    }
}

/// One stored request a second on each side: old ones from second 0, and new ones for three minutes from second 100.
fn rollout(old: impl Fn(u64) -> String, new: impl Fn(u64) -> String) -> Answer {
    let texts = (0..280)
        .map(|at| (at, old(at)))
        .chain((100..280).map(|at| (at, new(at))));
    let spans = table(
        (1..)
            .zip(texts)
            .flat_map(|(id, (at, text))| Vec::from_iter(trace_at(id, at, &text))),
    );
    let mut requests = collect(&Scan::of_service(pod("cart"), TimeRange::ALWAYS), [&spans], 1_000).requests;
    requests.rows[280..]
        .iter_mut()
        .for_each(|request| request.stratum = NEW);
    let checkpoint = Checkpoint {
        start_unix_nanos: NOW + 100 * SECOND,
        minutes: 3,
    };
    judge(Answer::default(), &requests, checkpoint, &Thresholds::default())
}

/// One stored trace a second, for five minutes on each side.
fn window(old: impl Fn(u64) -> String, new: impl Fn(u64) -> String) -> Changes {
    let spans = each_second(0..600, |at| if at < 300 { old(at) } else { new(at) });
    changes(&question(Some(300), 600), &spans)
}

#[test]
fn a_few_more_errors_that_were_all_kept_are_no_regression() {
    let answer = rollout(keeping_errors(1, 100), keeping_errors(4, 100));
    assert_eq!(answer.result.verdict, ComparisonVerdict::Pass, "{answer:?}");
    let sides = [&answer.operations[0].old, &answer.operations[0].new];
    assert_eq!(sides.map(|side| side.as_ref().unwrap().errors), [0.0011, 0.0066]);
    let answer = window(keeping_errors(1, 100), keeping_errors(4, 100));
    assert_eq!(answer.result.verdict, ComparisonVerdict::Same, "{answer:?}");
}

#[test]
fn a_rise_in_errors_is_quoted_as_before_sampling() {
    let answer = rollout(keeping_errors(1, 100), keeping_errors(8, 100));
    assert_eq!(
        answer.result.message,
        "Get: fails in 3.8 % of requests instead of 0.11 %: broken"
    );
    assert_eq!(answer.findings[0].requests.new, [144, 180]);
    assert_eq!(
        window(keeping_errors(1, 100), keeping_errors(8, 100)).result.message,
        "cart fails in 3.8 % of requests instead of 0.11 % for Get: broken"
    );
}

#[test]
fn slow_requests_that_were_all_kept_are_no_median_and_no_tail() {
    let answer = rollout(keeping_slow(0, 100), keeping_slow(6, 100));
    assert_eq!(answer.result.verdict, ComparisonVerdict::Pass, "{answer:?}");
    assert_eq!(answer.operations[0].new.as_ref().unwrap().p95, 10.0);
    assert_eq!(
        window(keeping_slow(0, 100), keeping_slow(6, 100)).result.verdict,
        ComparisonVerdict::Same
    );
}

#[test]
fn slow_requests_that_were_all_kept_hide_no_slower_median() {
    let slower = |at| keeping_slow(6, 100)(at).replace(" 10 ", " 300 ");
    assert_eq!(
        window(keeping_slow(6, 100), slower).result.message,
        "cart takes 300 ms instead of 10 for Get"
    );
    assert_eq!(
        rollout(keeping_slow(6, 100), slower).result.verdict,
        ComparisonVerdict::Fail
    );
}

#[test]
fn a_few_heavy_traces_are_no_evidence() {
    let heavy = |at: u64| match at % 70 == 50 && at < 500 {
        true => get(10, 10_000, "broken"),
        false => get(10, 1, ""),
    };
    assert_eq!(rollout(|_| get(10, 1, ""), heavy).findings, []);
    assert_eq!(window(|_| get(10, 1, ""), heavy).causes, []);
}

#[test]
fn a_changed_sampler_neither_fails_a_release_nor_hides_its_errors() {
    // 11.1 % instead of 10 % is large enough, but chance.
    let same = rollout(keeping_errors(1, 1), keeping_errors(5, 8));
    assert_eq!(same.result.verdict, ComparisonVerdict::Pass, "{same:?}");
    let worse = rollout(keeping_errors(5, 20), keeping_errors(4, 1));
    assert_eq!(
        worse.result.message,
        "Get: fails in 40 % of requests instead of 4.8 %: broken"
    );
}

#[test]
fn less_sampling_is_no_drop_in_traffic() {
    let tenth = |at: u64| {
        if at.is_multiple_of(10) {
            get(10, 10, "")
        } else {
            String::new()
        }
    };
    assert_eq!(window(|_| get(10, 1, ""), tenth).causes, []);
}

#[test]
fn a_few_heavy_traces_that_stay_away_are_no_drop_in_traffic() {
    let with_rare = |at: u64| match at % 20 {
        0 => get(10, 1_000, "").replace("cart", "admin"),
        _ => get(10, 1, ""),
    };
    assert_eq!(window(with_rare, |_| get(10, 1, "")).causes, []);
}

#[test]
fn causes_are_ranked_by_their_requests_before_sampling() {
    let lines = |millis| {
        move |at: u64| match at % 4 {
            0 => get(millis, 27, "").replace("cart", "sampled"),
            _ => get(millis, 3, ""),
        }
    };
    let causes = window(lines(10), lines(510)).causes;
    let shares = Vec::from_iter(causes.iter().map(|cause| (&*cause.service, cause.share)));
    assert_eq!(shares, [("sampled", 0.75), ("cart", 0.25)]);
}

#[test]
fn equal_weights_change_no_answer() {
    let [unsampled, sampled] = [1, 3].map(|weight| {
        let old = |at: u64| get(10 + at % 7, weight, if at.is_multiple_of(50) { "broken" } else { "" });
        let new = |at: u64| {
            get(
                10 + at % 7 * 90,
                weight,
                if at.is_multiple_of(5) { "broken" } else { "" },
            )
        };
        let answers = (rollout(old, new), window(old, new));
        assert_eq!((answers.0.findings.len(), answers.1.causes.len()), (2, 1));
        serde_json::to_string(&answers).unwrap()
    });
    assert_eq!(unsampled, sampled);
}
