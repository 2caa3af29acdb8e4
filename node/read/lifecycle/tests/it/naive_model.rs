//! Compares thinning and erasure with a naive model that judges each complete trace once.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::prelude::*;
use search::queries::select::is_sampled;

use crate::fixture::SECOND;
use crate::node::{DAY, MINUTE, Node, id, span_of};

/// The flavours of a trace's spans, by span number; 0 is the root. See [`crate::fixture::span`].
type Trace = BTreeMap<u8, u8>;
/// A query, and its meaning.
type Rule = (&'static str, fn(&Trace) -> bool);

fn has_error(trace: &Trace) -> bool {
    trace.values().any(|flavour| flavour % 4 == 0)
}

fn has_secret(trace: &Trace) -> bool {
    trace.values().any(|flavour| flavour % 5 == 1)
}

fn root_is(trace: &Trace, name: u8) -> bool {
    trace.get(&0).is_some_and(|flavour| flavour % 3 == name)
}

fn subsets(trace: &Trace) -> impl Iterator<Item = Trace> {
    (0..1 << SPANS_MAX).map(|chosen: u8| {
        let mut subset = trace.clone();
        subset.retain(|number, _| chosen & (1 << number) != 0);
        subset
    })
}

const SPANS_MAX: u8 = 5;
const KEEP: [Rule; 4] = [
    ("{ status = error }", has_error),
    (r#"{ status = error && rootName != "op-1" }"#, |trace| {
        has_error(trace) && !root_is(trace, 1)
    }),
    ("{ } | count() < 3", |trace| trace.len() < 3),
    ("{ } | count() > 3", |trace| trace.len() > 3),
];
const ERASE: [Rule; 3] = [
    (r#"{ span.flavour = "f1" }"#, has_secret),
    (r#"{ span.flavour = "f1" && rootName != "op-2" }"#, |trace| {
        has_secret(trace) && !root_is(trace, 2)
    }),
    ("{ } | count() = 1", |trace| trace.len() == 1),
];
/// The time of the test's first span. History is five days older.
const START: u64 = 5 * DAY;

#[derive(Debug, Clone)]
enum Step {
    /// Spans by trace, number and flavour. Odd traces are history.
    Send(Vec<(u32, u8, u8)>),
    Flush,
    Round,
    Merge,
    Restart,
}

fn step(has_spans: bool) -> impl Strategy<Value = Step> {
    let spans = prop::collection::vec((0..8_u32, 0..SPANS_MAX, 1..13_u8), 1..6).prop_map(Step::Send);
    let others = [
        Step::Flush,
        Step::Flush,
        Step::Round,
        Step::Round,
        Step::Round,
        Step::Merge,
        Step::Restart,
    ];
    (spans, prop::sample::select(others.to_vec()), 0..3).prop_map(move |(spans, other, choice)| match choice {
        0 if has_spans => spans,
        _ => other,
    })
}

fn list(rules: &[Rule]) -> String {
    let queries: Vec<_> = rules.iter().map(|(query, _)| format!("'{query}'")).collect();
    format!("[{}]", queries.join(", "))
}

async fn apply(mut node: Node, step: Step, sent: &mut BTreeMap<u32, Trace>) -> Node {
    match step {
        Step::Send(spans) => {
            let mut new: Vec<Span> = Vec::new();
            for (trace, number, flavour) in spans {
                if let Entry::Vacant(unsent) = sent.entry(trace).or_default().entry(number) {
                    unsent.insert(flavour);
                    let start = if trace % 2 == 1 { 0 } else { START / SECOND };
                    new.push(span_of(trace, number, start + u64::from(number), flavour));
                }
            }
            if !new.is_empty() {
                node.host.fixture.send(&new);
            }
        }
        Step::Flush => node.host.fixture.flush().await,
        Step::Round => _ = node.round().await,
        Step::Merge => _ = node.host.fixture.merge().await,
        Step::Restart => node = Node::restarted(node.host),
    }
    node
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// All spans arrive within an hour. The later steps fall into the times at which history and live spans are due.
    #[test]
    fn the_surviving_traces_are_those_of_the_naive_model(
        keep in prop::sample::subsequence(KEEP.to_vec(), 0..3),
        erase in prop::sample::subsequence(ERASE.to_vec(), 0..3),
        percent in prop::sample::select(vec![0.0, 40.0]),
        wait in prop::sample::select(vec!["0s", "1d"]),
        arrival in prop::collection::vec(step(true), 1..45),
        later in prop::collection::vec(step(false), 0..30),
    ) {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let mut node = Node::new("");
            node.jump_to(START);
            node.host.thinned_spans = Some(parking_lot::Mutex::default());
            let rules = format!("thin_after: 3h, keep: {}, keep_percent: {percent}, erase: {}", list(&keep), list(&erase));
            node.configure(&rules);
            node.host.settings.retention.large_drop_wait = wait.parse().unwrap();
            let (mut node, mut sent) = (Node::restarted(node.host), BTreeMap::new());
            let steps = arrival.into_iter().chain([Step::Flush]).map(|step| (MINUTE, step));
            for (pause, step) in steps.chain(later.into_iter().map(|step| (12 * MINUTE, step))) {
                node.jump_to(node.elapsed() + pause);
                node = Box::pin(apply(node, step, &mut sent)).await;
            }
            node.run_until(START + 3 * DAY).await;

            let matches = |rules: &[Rule], trace: &Trace| rules.iter().any(|(_, matches)| matches(trace));
            let stays = |(number, trace): &(&u32, &Trace)| {
                (matches(&keep, trace) || is_sampled(&id(**number), percent / 100.0)) && !matches(&erase, trace)
            };
            let expected = sent.iter().filter(stays).map(|(number, trace)| (id(*number), trace.len()));
            let expected: BTreeMap<_, _> = expected.collect();
            assert_eq!(node.stored().await, expected, "{sent:?}");
            assert_eq!(node.pending(), None);
            assert!(expected.keys().all(|trace| !node.host.fixture.hidden.contains(trace)));
            // An erased span stays counted if its block was thinned first.
            let thinned = node.host.thinned_spans.take().unwrap().into_inner();
            let counted = sent.iter().map(|(number, trace)| {
                let thinned_spans = thinned.iter().filter(|trace| **trace == id(*number)).count();
                // Between the rewrites of its blocks, the rest of a dropped trace may match although the whole did not.
                let is_rest_erased = !stays(&(number, trace))
                    && subsets(trace).any(|rest| rest.len() + thinned_spans == trace.len() && matches(&erase, &rest));
                if matches(&erase, trace) || is_rest_erased { thinned_spans } else { trace.len() }
            });
            assert_eq!(node.counted().await, counted.sum::<usize>(), "{sent:?}");
        });
    }
}

#[tokio::test]
async fn the_rest_of_a_thinned_trace_is_erased_if_it_matches_alone() {
    let mut node = Node::new("");
    node.jump_to(START);
    node.host.thinned_spans = Some(parking_lot::Mutex::default());
    node.configure("thin_after: 3h, keep: [], keep_percent: 0, erase: ['{ } | count() = 1']");
    node.host.settings.retention.large_drop_wait = "0s".parse().unwrap();
    node = Node::restarted(node.host);
    let mut sent = BTreeMap::new();
    for step in [
        Step::Send(vec![(7, 1, 1)]),
        Step::Flush,
        Step::Send(vec![(0, 0, 1), (7, 0, 1)]),
        Step::Flush,
    ] {
        node.jump_to(node.elapsed() + MINUTE);
        node = Box::pin(apply(node, step, &mut sent)).await;
    }
    node.run_until(START + 3 * DAY).await;
    assert_eq!(node.stored().await, BTreeMap::new());
    assert_eq!(node.host.thinned_spans.take().unwrap().into_inner(), [id(7)]);
    assert_eq!(node.counted().await, 1);
}
