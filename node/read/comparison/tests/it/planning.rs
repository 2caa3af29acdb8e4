//! Tests of planning: the sides and the checkpoint chosen for a set of pods, or the reason why there are none.

use comparison::pods::{Activity, Inventory, Pod};
use rollouts::plan::{Question, Selector};

use crate::fixture::{NOW, SECOND, pod, window};

/// Pods are separated by commas: `service/environment/workload/hash/version`, and their first and last span in seconds before now.
fn plan(pods: &str, change: impl Fn(&mut Question)) -> String {
    let pods = pods.split_terminator(',').enumerate().map(|(at, text)| {
        let words: Vec<&str> = text.trim().split([' ', '/']).collect();
        let [environment, workload, template, version] = [1, 2, 3, 4].map(|at| words[at].to_owned());
        let [first, last] = [5, 6].map(|at| NOW - words[at].parse::<u64>().unwrap() * SECOND);
        (
            Pod {
                environment,
                workload,
                template,
                version,
                name: at.to_string(),
                ..pod(words[0])
            },
            Activity::new(first, last),
        )
    });
    let mut question = Question {
        service: Some("cart".to_owned()),
        namespace: None,
        old: Selector::Default,
        new: Selector::Default,
        window: window(3600, 0),
        ago: None,
        environment: None,
        only_running: false,
        now_unix_nanos: NOW,
    };
    change(&mut question);
    match question.plan(&Inventory { pods: pods.collect() }).0.remove(0) {
        Ok(plan) => format!(
            "{} against {} after {}.",
            plan.heading.new, plan.heading.old, plan.checkpoint.minutes
        ),
        Err(answer) => answer.result.message,
    }
}

#[test]
fn the_newest_pods_are_compared_with_the_others() {
    for (pods, expected) in [
        ("cart////1 3600 0, cart////2 190 0", "2 against 1 after 3."),
        ("cart////1 3600 0, cart////2 189 0", "2 against 1 after 2."),
        ("cart////1 3600 0, cart////2 69 0", "the first verdict needs a minute"),
        // Both ran before the window.
        ("cart////1.9 3590 0, cart////1.10 3600 0", "1.10 against 1.9 after 40."),
        // Aborted; tried again; rolled back.
        ("cart////1 3600 0, cart////2 2000 1800", "2 against 1 after 3."),
        (
            "cart////1 3600 0, cart////2 2000 1800, cart////2 80 0",
            "2 against 1 after 1.",
        ),
        (
            "cart////1 3600 900, cart////2 1000 100, cart////1 140 0",
            "1 against 2 after 2.",
        ),
        (
            "cart//w/aa/1 3600 0, cart//w/bb/1 400 0",
            "1 (bb) against 1 (aa) after 5.",
        ),
        (
            "cart//w/aa/1 3600 0, cart//jobs/cc/7 3600 0, cart//w/bb/2 400 0",
            "2 against 1 after 5.",
        ),
        ("cart/prod///1 3600 0, cart/test///2 400 0", "only 2 of cart sent spans"),
        (
            "cart//// 3600 0, cart//// 400 0",
            "OTEL_RESOURCE_ATTRIBUTES=service.version=",
        ),
        ("", "no spans of cart"),
    ] {
        let planned = plan(pods, |_| ());
        assert!(planned.contains(expected), "{pods}: {planned}");
    }
}

#[test]
fn sides_can_be_named() {
    let name = |name: &str| Selector::Name(name.to_owned());
    let pods = "cart-primary//cart-primary/aa/1 3600 0, cart//cart/bb/2 400 150, envoy//cart/bb/ 400 150, web//web/cc/2 3600 0";
    for (new, only_running, expected) in [
        ("cart", false, "2 against 1 after 3."),
        ("bb", false, "2 against 1 after 3."),
        ("cart", true, "2 has sent no span for two minutes"),
        ("2", false, "several services match (cart, web)"),
        ("dd", false, "no spans of any service come from dd yet"),
    ] {
        let planned = plan(pods, |question| {
            (question.service, question.only_running) = (None, only_running);
            (question.old, question.new) = (name("cart-primary"), name(new));
        });
        assert!(planned.contains(expected), "{new}: {planned}");
    }
    let earlier = plan("cart//// 3600 0", |question| question.ago = Some(7200 * SECOND));
    assert!(earlier.starts_with("(unnamed) against itself 2h earlier"), "{earlier}");
}
