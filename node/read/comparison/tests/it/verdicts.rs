//! Tests of the verdict rules that the ground-truth scenarios do not cover.

use comparison::answer::{Answer, ComparisonVerdict};
use comparison::differences::Thresholds;
use comparison::scan::{NEW, Scan};
use query::source::TimeRange;
use rollouts::verdict::{Checkpoint, judge};

use crate::fixture::{NOW, SECOND, collect, pod, table, trace};

const PLAIN: &str = "1 0 cart server Get 0 10\n2 1 cart client SELECT 1 6";
const SLOW: &str = "1 0 cart server Get 0 50\n2 1 cart client SELECT 1 46";
const FAILING: &str = "1 0 cart server Get 0 10 broken\n2 1 cart client SELECT 1 6";

/// Judges one request per second: old ones for `old_seconds` from second 0, new ones for three minutes from second 100.
/// `$` is replaced by the second.
fn answer(old: &str, old_seconds: u64, new: &str, ignore: &[&str]) -> Answer {
    let seconds: Vec<_> = (0..old_seconds)
        .map(|at| (old, at))
        .chain((100..280).map(|at| (new, at)))
        .collect();
    let texts: Vec<_> = seconds
        .iter()
        .map(|(text, at)| text.replace('$', &at.to_string()))
        .collect();
    let spans = table((1..).zip(&texts).flat_map(|(id, text)| trace(id, text)));
    let mut requests = collect(&Scan::of_service(pod("cart"), TimeRange::ALWAYS), [&spans], 1_000).requests;
    for (request, (_, at)) in requests.rows.iter_mut().zip(seconds) {
        request.start_unix_nanos += at * SECOND;
    }
    requests.rows[old_seconds as usize..]
        .iter_mut()
        .for_each(|request| request.stratum = NEW);
    let checkpoint = Checkpoint {
        start_unix_nanos: NOW + 100 * SECOND,
        minutes: 3,
    };
    let ignore = ignore.iter().map(|text| (*text).to_owned()).collect();
    judge(
        Answer::default(),
        &requests,
        checkpoint,
        &Thresholds {
            ignore,
            ..Thresholds::default()
        },
    )
}

#[test]
fn some_findings_are_only_reported() {
    let feature = format!("{PLAIN}\n3 1 cart client Audit 7 8");
    for (answer, verdict, finding) in [
        (
            answer(PLAIN, 280, SLOW, &[]),
            ComparisonVerdict::Fail,
            "Get: waits 45 ms for SELECT instead of 5",
        ),
        (
            answer(PLAIN, 280, SLOW, &["SELECT"]),
            ComparisonVerdict::Pass,
            "Get: waits 45 ms for SELECT instead of 5",
        ),
        (
            answer(PLAIN, 101, SLOW, &[]),
            ComparisonVerdict::Inconclusive,
            "Get: waits 45 ms for SELECT instead of 5",
        ),
        (
            answer(PLAIN, 101, SLOW, &["SELECT"]),
            ComparisonVerdict::Pass,
            "Get: waits 45 ms for SELECT instead of 5",
        ),
        (
            answer(PLAIN, 101, FAILING, &[]),
            ComparisonVerdict::Fail,
            "Get: fails in 100 % of requests instead of 0 %: broken",
        ),
        (
            answer(PLAIN, 280, &feature, &[]),
            ComparisonVerdict::Pass,
            "Get: 1 call of Audit instead of 0",
        ),
    ] {
        let findings: Vec<_> = answer.findings.iter().map(|finding| &*finding.message).collect();
        assert_eq!((answer.result.verdict, findings), (verdict, vec![finding]));
    }
}

#[test]
fn a_call_that_is_only_no_longer_traced_does_not_fail() {
    let answer = answer(PLAIN, 280, "1 0 cart server Get 0 10", &[]);
    assert_eq!(
        (answer.result.verdict, answer.findings.len()),
        (ComparisonVerdict::Pass, 2)
    );
}

#[test]
fn too_few_old_requests_never_pass() {
    assert_eq!(answer(PLAIN, 20, PLAIN, &[]).result.verdict, ComparisonVerdict::Pass);
    for (old, reason) in [
        (19, "Get has 180 new and 19 old requests"),
        (0, "the old side has no requests"),
    ] {
        let result = answer(PLAIN, old, PLAIN, &[]).result;
        assert!(
            result.verdict == ComparisonVerdict::Inconclusive && result.message.contains(reason),
            "{result:?}"
        );
    }
}

#[test]
fn the_rarest_operations_and_calls_are_left_out_and_counted() {
    let named_by_id = "1 0 cart server Get/$ 0 10";
    let many = answer(named_by_id, 280, named_by_id, &[]);
    assert_eq!(
        (many.result.verdict, many.operations.len(), many.left_out),
        (ComparisonVerdict::Inconclusive, 200, 80)
    );
    assert!(many.result.message.contains("keep ids out of span names"));

    let calls = "1 0 cart server Get 0 10\n2 1 cart client GET/$ 1 6";
    let more = format!("{calls}\n3 1 cart client SELECT 6 7\n4 1 cart client SELECT 7 8");
    let many = answer(calls, 280, &more, &[]);
    assert_eq!(
        (&*many.result.message, many.left_out),
        ("Get: 2 calls of SELECT instead of 0", (281 - 64) + (282 - 64))
    );
}
