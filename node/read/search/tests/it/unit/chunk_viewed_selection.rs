//! Tests of `vivace_search::chunk::viewed::selection`.

use query::source::Preorder;
use vivace_search::chunk::viewed::selection::prune;

#[test]
fn a_subtree_below_a_foreign_span_moves_behind_the_tree_around_it() {
    // 0 ─┬─ 1 (foreign) ── 2 ── 3
    //    └─ 4
    let stored = Preorder {
        descendants: &[4, 2, 1, 0, 0],
        parent_distance: &[0, 1, 1, 1, 4],
    };
    let mut rows = [0, 2, 3, 4];
    let trees = prune(stored, &[true, false, true, true, true], &mut rows);
    assert_eq!(rows, [0, 4, 2, 3]);
    assert_eq!(
        (trees.descendants, trees.parent_distance),
        (vec![1, 0, 1, 0], vec![0, 1, 0, 1])
    );
}
