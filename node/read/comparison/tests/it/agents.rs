//! The changes of `vivace load --agents`, as "what changed?" and rollouts see them.

use comparison::answer::Answer;
use comparison::differences::Thresholds;
use comparison::scan::{NEW, OLD, Scan};
use model::SpanTable;
use query::source::TimeRange;
use rollouts::verdict::{Checkpoint, judge};
use root_causes::NoteKind;
use traffic::agents::{Agents, CHANGE_NANOS, Change};

use crate::fixture::{NOW, SECOND, changes, collect, pod, question, table};

fn runs(change: Change) -> SpanTable {
    table(
        Agents::new(1, change)
            .record(NOW, 0..600 * SECOND)
            .unwrap()
            .batches(0, NOW),
    )
}

#[test]
fn more_tokens_more_steps_and_a_failing_tool_are_causes() {
    for (change, words) in [
        (Change::MoreTokens, "input tokens instead of"),
        (Change::MoreSteps, "calls a model 9 times instead of 3"),
        (Change::FailingTool, "tool lookup_order: KeyError"),
    ] {
        let causes = changes(&question(None, 600), &runs(change)).causes;
        let [cause] = &causes[..] else {
            panic!("{change:?}: {causes:?}")
        };
        assert!(cause.service == "support" && cause.message.contains(words), "{cause:?}");
        assert!(cause.since.abs_diff((NOW + CHANGE_NANOS) / SECOND) < 15, "{cause:?}");
    }
}

#[test]
fn another_model_is_only_noted() {
    for change in [Change::None, Change::Release, Change::OtherModel] {
        let answer = changes(&question(None, 600), &runs(change));
        assert_eq!(answer.causes, []);
        let is_noted = answer
            .notes
            .iter()
            .any(|note| note.kind == NoteKind::Model && note.message.contains("large-2"));
        assert_eq!(is_noted, change == Change::OtherModel, "{:?}", answer.notes);
    }
}

#[test]
fn a_rollout_fails_for_all_but_another_model() {
    for (change, expected) in [
        (Change::Release, None),
        (Change::OtherModel, Some((false, r#"llm:model = "large-2""#))),
        (Change::MoreTokens, Some((true, "input tokens instead of"))),
        (Change::MoreSteps, Some((true, "9 model calls instead of 3"))),
        (Change::FailingTool, Some((true, "tool lookup_order"))),
    ] {
        let scan = Scan::of_service(pod("support"), TimeRange::ALWAYS);
        let mut requests = collect(&scan, [&runs(change)], usize::MAX).requests;
        let start_unix_nanos = NOW + CHANGE_NANOS;
        for request in &mut requests.rows {
            request.stratum = if request.start_unix_nanos < start_unix_nanos {
                OLD
            } else {
                NEW
            };
        }
        let checkpoint = Checkpoint {
            start_unix_nanos,
            minutes: 3,
        };
        let findings = judge(Answer::default(), &requests, checkpoint, &Thresholds::default()).findings;
        let is_found = |(fails, words)| {
            findings
                .iter()
                .any(|one| one.fails == fails && one.message.contains::<&str>(words))
        };
        assert!(
            expected.map_or(findings.is_empty(), is_found),
            "{change:?}: {findings:?}"
        );
    }
}
