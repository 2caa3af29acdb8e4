//! Tests of "what changed?" on written traces: time, place, ranking, and answers without a verdict.

use comparison::answer::ComparisonVerdict;
use root_causes::{Question, REQUESTS_MAX};

use crate::fixture::{NOW, SECOND, changes, each_second, question, search, table, trace_at};

/// `web` calls `order`, which calls one of three pods of `pay` that works for `millis`.
fn order(at: u64, millis: u64) -> String {
    let [pay, call, order, client, root] = [4, 5, 6, 7, 8].map(|more| millis + more);
    let version = if at.is_multiple_of(3) { 2 } else { 1 };
    format!(
        "1 0 web server Buy 0 {root}\n2 1 web client Place 1 {client}\n3 2 order server Place 2 {order}
         4 3 order client Charge 3 {call}\n5 4 pay/{version}/pay-{} server Charge 4 {pay}",
        at % 3
    )
}

fn after_now(unix_seconds: u64) -> u64 {
    unix_seconds - NOW / SECOND
}

#[test]
fn a_cause_has_its_time_place_way_and_effects() {
    let spans = each_second(0..2_000, |at| {
        order(at, if at >= 1_701 && at % 3 == 0 { 510 } else { 6 })
    });
    for start in [Some(1_500), Some(1_800), None] {
        let answer = changes(&question(start, 2_000), &spans);
        let [cause] = &answer.causes[..] else {
            panic!("{answer:?}")
        };
        assert_eq!(cause.message, "pay takes 510 ms instead of 6 for Charge, on pod pay-0");
        assert_eq!((after_now(cause.since), cause.until, cause.share), (1_701, None, 1.0));
        assert_eq!(Vec::from_iter(cause.confined_to.values()), ["pay-0", "2"]);
        assert_eq!(cause.path, ["web", "order", "pay"]);
        assert_eq!(
            Vec::from_iter(cause.effects.iter().map(|effect| &effect.service)),
            ["web", "order"]
        );
        let second = |trace: &str| u64::from_str_radix(trace, 16).unwrap() - 1;
        assert!(second(&cause.traces.old) < 1_701 && second(&cause.traces.new) % 3 == 0);
    }
}

#[test]
fn the_moment_of_a_change_that_is_over_is_found() {
    let spans = each_second(0..4_000, |at| {
        order(at, if (1_500..1_620).contains(&at) { 510 } else { 6 })
    });
    let answer = changes(&question(None, 4_000), &spans);
    let cause = &answer.causes[0];
    assert_eq!(
        (after_now(cause.since), cause.until.map(after_now)),
        (1_500, Some(1_619))
    );
    assert!(cause.confined_to.is_empty());
    let healthy = changes(&question(None, 1_400), &spans).result;
    assert_eq!(
        (healthy.verdict, &*healthy.message),
        (ComparisonVerdict::Same, "nothing changed in the last hour")
    );
}

#[test]
fn a_quiet_answer_says_that_rare_traces_have_stopped() {
    let spans = table((0..60).flat_map(|at| Vec::from_iter(trace_at(u128::from(at) + 1, at * 40, &order(at, 6)))));
    let result = changes(&question(None, 2_970), &spans).result;
    assert!(
        result.message.ends_with("no trace has started for 10 minutes"),
        "{result:?}"
    );
}

#[test]
fn causes_are_ranked_by_the_time_that_they_add() {
    let spans = each_second(0..600, |at| match (at % 4, at < 300) {
        (0, is_old) => format!("1 0 rare server Get 0 {}", if is_old { 10 } else { 510 }),
        (_, is_old) => format!("1 0 common server Get 0 {}", if is_old { 10 } else { 510 }),
    });
    let causes = changes(&question(Some(300), 600), &spans).causes;
    let shares = Vec::from_iter(causes.iter().map(|cause| (&*cause.service, cause.share)));
    assert_eq!(shares, [("common", 0.75), ("rare", 0.25)]);

    let narrowed = Question {
        search: Some(search(r#"{ resource.service.name = "rare" }"#)),
        ..question(Some(300), 600)
    };
    let answer = changes(&narrowed, &spans);
    assert_eq!(
        (answer.causes.len(), &*answer.causes[0].service, answer.traces.new),
        (1, "rare", 75)
    );
}

#[test]
fn ago_compares_with_an_earlier_time() {
    let spans = each_second(0..4_000, |at| order(at, if at < 1_000 { 6 } else { 510 }));
    let verdict = |ago| {
        changes(
            &Question {
                ago,
                ..question(Some(3_700), 4_000)
            },
            &spans,
        )
        .result
        .verdict
    };
    assert_eq!(
        [None, Some(3_100 * SECOND)].map(verdict),
        [ComparisonVerdict::Same, ComparisonVerdict::Changed]
    );
}

#[test]
fn too_little_to_compare_is_inconclusive_with_the_reason() {
    let spans = each_second(100..400, |at| order(at, 6));
    let all_rare = each_second(100..400, |at| format!("1 0 web-{at} server Get 0 5"));
    for (spans, start, end, reason) in [
        (&spans, Some(100), 400, "no traces of the time before"),
        (&spans, Some(410), 440, "no traces start in this time"),
        (&spans, None, 50, "no traces start in this time"),
        (
            &spans,
            Some(395),
            400,
            "too few traces: 5 in this time and 295 before it",
        ),
        (&all_rare, Some(300), 400, "keep ids out of span names"),
    ] {
        let result = changes(&question(start, end), spans).result;
        assert!(
            result.verdict == ComparisonVerdict::Inconclusive && result.message.contains(reason),
            "{result:?}"
        );
    }
}

#[test]
fn a_large_window_is_sampled_and_its_cause_found() {
    let lines = |id: u64| format!("1 0 web server Buy 0 {}", if id % 600 < 300 { 10 } else { 510 });
    let traces = (1..=3 * REQUESTS_MAX as u64).flat_map(|id| Vec::from_iter(trace_at(id.into(), id % 600, &lines(id))));
    let answer = changes(&question(Some(300), 600), &table(traces));
    assert!(answer.sampled && answer.traces.old.max(answer.traces.new) <= REQUESTS_MAX);
    assert_eq!(answer.result.message, "web takes 510 ms instead of 10 for Buy");
}

#[test]
fn a_slow_link_is_blamed_on_the_end_to_whose_pod_it_is_confined() {
    for (is_slow, service, pod) in [([true, false], "web", "web-0"), ([false, true], "pay", "pay-0")] {
        let spans = each_second(0..600, |at| {
            let pods = [at % 3, at / 3 % 3];
            let delay = 500 * u64::from(at >= 300 && (0..2).any(|end| is_slow[end] && pods[end] == 0));
            let [web, pay] = [format!("web/1/web-{}", pods[0]), format!("pay/1/pay-{}", pods[1])];
            let [root, call] = [10 + delay, 9 + delay];
            format!("1 0 {web} server Buy 0 {root}\n2 1 {web} client POST 1 {call}\n3 2 {pay} server Charge 2 8")
        });
        let cause = changes(&question(Some(300), 600), &spans).causes.remove(0);
        assert_eq!((&*cause.service, &*cause.confined_to["pod"]), (service, pod));
    }
}

#[test]
fn a_database_for_which_several_services_wait_is_the_cause() {
    for (callers, cause) in [(1, "app-0"), (2, "db")] {
        let spans = each_second(0..600, |at| {
            let (app, end) = (format!("app-{}", at % callers), if at < 300 { 5 } else { 505 });
            format!("1 0 {app} server Get 0 {end}\n2 1 {app} client SELECT 1 {end} server.address=db")
        });
        let causes = changes(&question(Some(300), 600), &spans).causes;
        assert_eq!(Vec::from_iter(causes.iter().map(|cause| &cause.service)), [cause]);
    }
}

#[test]
fn pods_that_the_sample_rarely_meets_are_not_new() {
    let spans = each_second(0..3_000, |at| {
        let pod = twox_hash::XxHash3_64::oneshot(&at.to_le_bytes()) % 1_000;
        format!("1 0 app-{}/1/pod-{pod} server Get 0 5", pod % 50)
    });
    assert_eq!(changes(&question(None, 3_000), &spans).notes, []);
}

#[test]
fn counts_give_a_verdict_on_rare_operations_and_on_names_with_ids() {
    for names in [400, 3_000] {
        let spans = each_second(0..3_000, |at| format!("1 0 web server Get/{} 0 5", at % names));
        assert_eq!(
            changes(&question(None, 3_000), &spans).result.verdict,
            ComparisonVerdict::Same
        );
    }
}
