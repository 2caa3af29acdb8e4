//! Tests of `query::engine::tree`.

use model::tree::Node;
use query::engine::tree::{NONE, Tree};

/// Start, id and parent id.
fn build(spans: &[(u64, u64, u64)]) -> Tree {
    let node = |(row, (start, id, parent)): (u32, &(u64, u64, u64))| Node {
        start: *start,
        id: *id,
        parent: *parent,
        row,
    };
    Tree::build((0u32..).zip(spans).map(node).collect(), |_| 0)
}

#[test]
fn a_tree_is_numbered_depth_first() {
    // 1 ─┬─ 2 ── 4
    //    └─ 3
    let tree = build(&[(3, 3, 1), (4, 4, 2), (1, 1, 0), (2, 2, 1)]);
    assert_eq!(tree.order, [2, 3, 1, 0]);
    assert_eq!(tree.below, [3, 1, 0, 0]);
    assert_eq!(tree.nested_set, [(6, 7), (3, 4), (1, 8), (2, 5)]);
    assert_eq!(tree.child_counts, [0, 0, 2, 1]);
}

#[test]
fn a_cycle_is_broken_at_its_earliest_span() {
    // 1 and 2 are each other's parent; 3, which starts before both, is a child of 2.
    let tree = build(&[(20, 1, 2), (30, 2, 1), (5, 3, 2)]);
    assert_eq!(tree.parent, [NONE, 0, 1]);
    assert_eq!((tree.order, tree.below), (vec![0, 1, 2], vec![2, 1, 0]));
    // Two cycles and a root between them.
    let spans = [(50, 1, 2), (51, 2, 1), (10, 3, 4), (11, 4, 3), (30, 9, 0)];
    assert_eq!(build(&spans).order, [2, 3, 4, 0, 1]);
}

#[test]
fn orphans_cycles_and_duplicate_ids_are_handled() {
    // The parent of 1 is absent; 2 and 3 are each other's parent; 4 is its own; 5 occurs twice, and 6 is a child of
    // the earlier one.
    let spans = [
        (1, 1, 9),
        (2, 2, 3),
        (3, 3, 2),
        (4, 4, 4),
        (5, 5, 0),
        (6, 5, 1),
        (7, 6, 5),
    ];
    let tree = build(&spans);
    assert_eq!(tree.parent, [NONE, NONE, 1, NONE, NONE, 0, 4]);
    assert_eq!(tree.order, [0, 5, 1, 2, 3, 4, 6]);
    assert_eq!(tree.is_root, [false, false, false, false, true, false, false]);
    let preorder = |at: usize| spans[tree.order[at] as usize];
    let again = build(&(0..spans.len()).map(preorder).collect::<Vec<_>>());
    assert_eq!(again.order, (0..7).collect::<Vec<_>>());
    assert_eq!(again.below, tree.below);
}
