//! Tests of "what changed?" where the sample decides, and has several environments.

use comparison::answer::ComparisonVerdict;
use root_causes::Changes;

use crate::filters::count;
use crate::fixture::{Tables, changes, each_second, question};

fn buy(environment: &str, millis: u64, error: &str) -> String {
    format!("1 0 web/1/{environment}-pod/m/{environment} server Buy 0 {millis} {error}")
}

fn messages(answer: &Changes) -> Vec<&str> {
    answer.causes.iter().map(|cause| &*cause.message).collect()
}

#[test]
fn a_shift_of_traffic_to_a_slower_environment_is_no_cause() {
    let spans = each_second(0..600, |at| match at % if at < 300 { 25 } else { 2 } {
        0 => buy("staging", 500, if at % 3 == 0 { "broken" } else { "" }),
        _ => buy("prod", 10, ""),
    });
    for start in [Some(300), None] {
        let answer = changes(&question(start, 600), &spans);
        assert_eq!(answer.result.verdict, ComparisonVerdict::Same, "{answer:?}");
    }
    let traces = changes(&question(Some(300), 600), &spans).traces;
    assert_eq!([traces.old, traces.new], [300; 2]);
}

#[test]
fn a_fault_in_one_environment_has_its_own_numbers_and_spans() {
    let spans = each_second(0..600, |at| match at % 4 {
        0 => buy("staging", 10, if at >= 300 { "broken" } else { "" }),
        _ => buy("prod", 10, if at % 20 == 1 { "broken" } else { "" }),
    });
    for start in [Some(300), None] {
        let answer = changes(&question(start, 600), &spans);
        assert_eq!(
            messages(&answer),
            ["web fails in 100 % of requests instead of 0 % for Buy: broken; in staging"]
        );
        assert_eq!(answer.causes[0].environment, "staging");
        assert_eq!(count(&spans, &answer.causes[0].filter), 75);
    }
}

#[test]
fn a_service_is_a_cause_in_each_environment_and_the_larger_comes_first() {
    let spans = each_second(0..600, |at| match (at % 4, at < 300) {
        (0, is_old) => buy("staging", if is_old { 10 } else { 900 }, ""),
        (_, is_old) => buy("prod", if is_old { 10 } else { 500 }, ""),
    });
    assert_eq!(
        messages(&changes(&question(Some(300), 600), &spans)),
        [
            "web takes 500 ms instead of 10 for Buy; in prod",
            "web takes 900 ms instead of 10 for Buy; in staging"
        ]
    );
}

#[test]
fn requests_that_stop_in_one_environment_are_found_while_another_goes_on() {
    let spans = each_second(0..600, |at| match at % 2 {
        0 => buy("staging", 10, ""),
        _ if at < 300 => buy("prod", 10, ""),
        _ => String::new(),
    });
    for is_large in [false, true] {
        let tables = &[&spans];
        let answer = Tables { tables, is_large }.changes(&question(Some(300), 600));
        let [message] = messages(&answer)[..] else {
            panic!("{answer:?}")
        };
        assert!(
            message.starts_with("web gets no requests")
                && message.contains("no other spans of its environment")
                && message.ends_with("; in prod"),
            "{message}"
        );
    }
}

/// A gateway that names no environment calls `web`.
fn through_gateway(environment: &str, millis: u64) -> String {
    format!(
        "1 0 gateway server Route 0 {millis}\n2 1 gateway client GET 0 {millis} server.address=web
         3 2 web/1/{environment}-pod/m/{environment} server Buy 0 {millis}"
    )
}

#[test]
fn environments_behind_one_gateway_are_compared_apart() {
    let answer = |staging_millis: u64| {
        let spans = each_second(0..600, |at| match at % if at < 300 { 25 } else { 2 } {
            0 => through_gateway("staging", if at < 300 { 500 } else { staging_millis }),
            _ => through_gateway("prod", 10),
        });
        changes(&question(Some(300), 600), &spans)
    };
    assert_eq!(answer(500).causes, []);
    let slower = answer(2_000);
    assert_eq!(
        messages(&slower),
        ["web takes 2000 ms instead of 500 for Buy; in staging"]
    );
    assert_eq!(slower.causes[0].path, ["gateway", "web"]);
}

#[test]
fn a_service_that_two_environments_share_is_one_cause() {
    let spans = each_second(0..600, |at| {
        let millis = if at < 300 { 10 } else { 500 };
        let root = buy(["prod", "staging"][at as usize % 2], millis, "");
        format!("{root}\n2 1 auth/1/auth-pod/m/shared server Check 0 {millis}")
    });
    assert_eq!(
        messages(&changes(&question(Some(300), 600), &spans)),
        ["auth takes 500 ms instead of 10 for Check; in shared"]
    );
}

#[test]
fn a_fault_is_found_in_the_smallest_of_many_environments() {
    let spans = each_second(0..1_800, |at| match at % 59 / 2 {
        29 => buy("last", 10, if at >= 900 { "broken" } else { "" }),
        number => buy(&format!("preview-{number}"), 10, ""),
    });
    let causes = changes(&question(Some(900), 1_800), &spans).causes;
    let found = Vec::from_iter(causes.iter().map(|cause| (&*cause.environment, cause.new)));
    assert_eq!(found, [("last", 1.0)]);
}
