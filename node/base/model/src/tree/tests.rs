//! Tests of parent resolution: example traces, and random ones against a naive implementation of the rule.

use proptest::prelude::*;

use super::*;

const INTERNAL: u8 = 1;
const PRODUCER: u8 = 4;
const CONSUMER: u8 = 5;

/// Id, parent id, start, kind.
type TestSpan = (u64, u64, u64, u8);

fn nodes(spans: &[TestSpan]) -> Vec<Node> {
    let node = |(row, (id, parent, start, _)): (u32, &TestSpan)| Node {
        start: *start,
        id: *id,
        parent: *parent,
        row,
    };
    (0u32..).zip(spans).map(node).collect()
}

/// For each span, in the order given: the index of its parent.
fn parents(spans: &[TestSpan]) -> Vec<Option<usize>> {
    let mut sorted = nodes(spans);
    sorted.sort_unstable_by_key(Node::order);
    let mut places = Vec::new();
    Linker::default().link(&sorted, |span| spans[span.row as usize].3, &mut places);
    let mut parents = vec![None; spans.len()];
    for (span, place) in sorted.iter().zip(places) {
        parents[span.row as usize] = sorted.get(place as usize).map(|parent| parent.row as usize);
    }
    parents
}

#[test]
fn the_two_sides_of_a_call_may_share_an_id() {
    for (what, spans, expected) in [
        (
            "Zipkin: both spans have the caller's parent id",
            &[
                (1, 0, 10, SERVER),
                (2, 1, 20, CLIENT),
                (2, 1, 21, SERVER),
                (3, 2, 22, INTERNAL),
            ][..],
            &[None, Some(0), Some(1), Some(2)][..],
        ),
        (
            "neither has a parent, and the server's clock is behind",
            &[(2, 0, 20, CLIENT), (2, 0, 15, SERVER), (3, 2, 16, CLIENT)],
            &[None, Some(0), Some(1)],
        ),
        (
            "the call was retried: each server made its own calls",
            &[
                (2, 1, 20, CLIENT),
                (2, 1, 21, SERVER),
                (2, 1, 31, SERVER),
                (3, 2, 25, CLIENT),
                (4, 2, 35, CLIENT),
                (5, 2, 1, CLIENT),
            ],
            &[None, Some(0), Some(0), Some(1), Some(2), Some(1)],
        ),
        (
            "the parent id is the span's own id",
            &[(2, 2, 20, CLIENT), (2, 2, 21, SERVER), (2, 2, 22, INTERNAL)],
            &[None, Some(0), Some(1)],
        ),
        (
            "one call below another",
            &[
                (2, 0, 1, CLIENT),
                (2, 0, 2, SERVER),
                (3, 2, 3, CLIENT),
                (3, 2, 4, SERVER),
                (4, 3, 5, INTERNAL),
            ],
            &[None, Some(0), Some(1), Some(2), Some(3)],
        ),
        (
            "other kinds: the earliest is the parent",
            &[
                (2, 0, 1, PRODUCER),
                (2, 0, 2, CONSUMER),
                (3, 2, 3, INTERNAL),
                (4, 0, 1, SERVER),
                (4, 0, 2, SERVER),
                (5, 4, 3, INTERNAL),
            ],
            &[None, None, Some(0), None, None, Some(3)],
        ),
    ] {
        assert_eq!(parents(spans), expected, "{what}");
    }
}

/// A literal implementation of the rule in the module's documentation.
fn naive_parent(spans: &[TestSpan], at: usize) -> Option<usize> {
    let (id, parent, start, kind) = spans[at];
    let earliest = |is_candidate: &dyn Fn(&TestSpan) -> bool| {
        let candidates = (0..spans.len()).filter(|other| is_candidate(&spans[*other]));
        candidates.min_by_key(|other| (spans[*other].2, spans[*other].0, *other))
    };
    let client_of = |wanted: u64| earliest(&|other| other.0 == wanted && other.3 == CLIENT);
    let server_of = |wanted: u64| earliest(&|other| other.0 == wanted && other.3 == SERVER);
    if kind == SERVER && client_of(id).is_some() {
        return client_of(id);
    }
    if parent == 0 {
        return None;
    }
    if client_of(parent).is_some() && server_of(parent).is_some() {
        if id == parent && kind == CLIENT {
            return client_of(id).filter(|client| *client != at);
        }
        let started = (0..spans.len()).filter(|other| {
            let other = &spans[*other];
            other.0 == parent && other.3 == SERVER && other.2 <= start
        });
        return started
            .max_by_key(|other| (spans[*other].2, *other))
            .or_else(|| server_of(parent));
    }
    earliest(&|other| other.0 == parent).filter(|parent| *parent != at)
}

proptest! {
    #[test]
    fn parents_match_the_naive_implementation(spans in prop::collection::vec((1u64..8, 0u64..8, 0u64..6, 0u8..=5), 0..14)) {
        let expected: Vec<_> = (0..spans.len()).map(|at| naive_parent(&spans, at)).collect();
        prop_assert_eq!(parents(&spans), expected);
    }

    /// Clients that link spans by id alone see the same tree.
    #[test]
    fn shown_ids_alone_give_the_same_tree(
        calls in prop::collection::vec((0u64..8, 0u64..6, any::<[bool; 2]>()), 1..8),
        inner in prop::collection::vec((0u64..8, 0u64..6), 0..8),
    ) {
        let mut spans: Vec<TestSpan> = Vec::new();
        for (id, (parent, start, [is_sent, is_received])) in (1..).zip(calls) {
            let parent = if parent == id { 0 } else { parent };
            let sides = [is_sent.then_some((id, parent, start, CLIENT)), is_received.then_some((id, parent, start + 1, SERVER))];
            spans.extend(sides.into_iter().flatten());
        }
        spans.extend((100..).zip(inner).map(|(id, (parent, start))| (id, parent, start, INTERNAL)));
        let shown = distinct_ids(TraceId([7; 16]), nodes(&spans), |span| spans[span.row as usize].3);
        let mut substituted = spans.clone();
        for ShownAs { row, id, parent } in &shown {
            (substituted[*row as usize].0, substituted[*row as usize].1) = (*id, *parent);
        }
        let mut ids: Vec<u64> = substituted.iter().map(|span| span.0).collect();
        ids.sort_unstable();
        prop_assert!(ids.windows(2).all(|pair| pair[0] != pair[1]));
        prop_assert_eq!(parents(&substituted), parents(&spans));
        // Substituting ids is idempotent.
        prop_assert!(distinct_ids(TraceId([7; 16]), nodes(&substituted), |span| substituted[span.row as usize].3).is_empty());
    }
}

#[test]
fn a_new_id_depends_on_its_own_span_alone() {
    let shown = |spans: &[TestSpan]| distinct_ids(TraceId([7; 16]), nodes(spans), |span| spans[span.row as usize].3);
    let few = shown(&[(2, 0, 20, CLIENT), (2, 0, 21, SERVER)]);
    let many = shown(&[
        (2, 0, 20, CLIENT),
        (2, 0, 21, SERVER),
        (2, 0, 11, SERVER),
        (2, 0, 21, SERVER),
        (3, 2, 22, INTERNAL),
    ]);
    assert_eq!((few.len(), few[0]), (1, many[0]));
    assert_eq!((few[0].row, few[0].parent), (1, 2));
    assert_ne!(many[1].id, few[0].id);
    // Copies of a span get the same id.
    assert_eq!((many[2].id, many[2].parent), (few[0].id, 2));
    assert_eq!((many[3].id, many[3].parent), (3, few[0].id));
}
