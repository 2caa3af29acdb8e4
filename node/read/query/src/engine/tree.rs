//! The tree of one trace, over the positions 0.. of its rows.
//!
//! Taken from the chunk if its rows are in depth-first order, built from ids otherwise; both by the rule of
//! [`model::tree`]. Safe for every input: orphans, cycles, ids that occur twice.
//!
//! Invariants: `order` lists every position once, parents before children, the subtree of `order[i]` being
//! `order[i + 1 ..= i + below[i]]`.

use model::tree::{Linker, Node};

/// The sentinel for "no position".
pub const NONE: u32 = model::tree::NONE;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tree {
    /// By position: position of the parent, [`NONE`] for roots and orphans.
    pub parent: Vec<u32>,
    /// Positions in depth-first order.
    pub order: Vec<u32>,
    /// By index into `order`: the number of descendants.
    pub below: Vec<u32>,
    /// By position: whether the span has neither a parent id nor a parent in the tree.
    pub is_root: Vec<bool>,
    /// `(left, right)` by position, in the nested set model: a depth-first traversal counts up on entering and on
    /// leaving each span.
    pub nested_set: Vec<(i64, i64)>,
    /// Number of direct children by position.
    pub child_counts: Vec<u32>,
}

impl Tree {
    /// The tree of rows that are in depth-first order.
    pub(crate) fn from_preorder(descendants: &[u32], parent_distance: &[u32], is_root: Vec<bool>) -> Tree {
        let n = descendants.len();
        let parent = parent_distance
            .iter()
            .enumerate()
            .map(|(at, distance)| match *distance {
                0 => NONE,
                distance => (at as u32).checked_sub(distance).unwrap_or(NONE),
            })
            .collect();
        let below = descendants
            .iter()
            .enumerate()
            .map(|(at, d)| (*d).min((n - at - 1) as u32))
            .collect();
        Tree::numbered(parent, (0..n as u32).collect(), below, is_root)
    }

    /// A tree from [`Tree::from_preorder`], with its roots and orphans in the order of `tops`.
    pub(crate) fn with_tops_in_order(self, tops: impl Iterator<Item = u32>) -> Tree {
        let order = Vec::from_iter(tops.flat_map(|top| top..=top + self.below[top as usize]));
        let below = order.iter().map(|at| self.below[*at as usize]).collect();
        Tree::numbered(self.parent, order, below, self.is_root)
    }

    /// The tree of spans in any order, whose [`Node::row`] is their position. `kind` is only called where an id occurs
    /// twice.
    pub fn build(mut nodes: Vec<Node>, kind: impl Fn(&Node) -> u8) -> Tree {
        let n = nodes.len();
        nodes.sort_unstable_by_key(Node::order);
        let mut parents = Vec::new();
        Linker::default().link(&nodes, kind, &mut parents);
        let sorted: Vec<u32> = nodes.iter().map(|node| node.row).collect();
        let mut parent = vec![NONE; n];
        for (at, up) in sorted.iter().zip(parents) {
            parent[*at as usize] = sorted.get(up as usize).copied().unwrap_or(NONE);
        }
        break_cycles(&sorted, &mut parent);
        let mut is_root = vec![false; n];
        for node in &nodes {
            is_root[node.row as usize] = node.parent == 0 && parent[node.row as usize] == NONE;
        }
        // The children of each parent as a linked list, in order. Filled from the back.
        let mut first_child = vec![NONE; n];
        let mut next_sibling = vec![NONE; n];
        for at in sorted.iter().rev() {
            let up = parent[*at as usize];
            if up != NONE {
                next_sibling[*at as usize] = first_child[up as usize];
                first_child[up as usize] = *at;
            }
        }
        let mut order = Vec::with_capacity(n);
        let mut place = vec![NONE; n];
        let mut stack = Vec::new();
        for top in sorted.iter().filter(|at| parent[**at as usize] == NONE) {
            stack.push(*top);
            while let Some(at) = stack.pop() {
                place[at as usize] = order.len() as u32;
                order.push(at);
                let from = stack.len();
                let mut child = first_child[at as usize];
                while child != NONE {
                    stack.push(child);
                    child = next_sibling[child as usize];
                }
                stack[from..].reverse();
            }
        }
        let mut below = vec![0u32; n];
        for i in (0..n).rev() {
            let up = parent[order[i] as usize];
            if up != NONE {
                below[place[up as usize] as usize] += below[i] + 1;
            }
        }
        Tree::numbered(parent, order, below, is_root)
    }

    fn numbered(parent: Vec<u32>, order: Vec<u32>, below: Vec<u32>, is_root: Vec<bool>) -> Tree {
        let mut nested_set = vec![(0, 0); parent.len()];
        let mut child_counts = vec![0; parent.len()];
        let mut depth = vec![0i64; parent.len()];
        for (i, at) in order.iter().enumerate() {
            let at = *at as usize;
            let up = parent[at];
            if up != NONE {
                depth[at] = depth[up as usize] + 1;
                child_counts[up as usize] += 1;
            }
            // Before this span, the traversal has entered `i` spans and left all of them but its ancestors.
            let left = 2 * i as i64 - depth[at] + 1;
            nested_set[at] = (left, left + 2 * i64::from(below[i]) + 1);
        }
        Tree {
            parent,
            order,
            below,
            is_root,
            nested_set,
            child_counts,
        }
    }

    /// Number of spans.
    pub(crate) fn len(&self) -> usize {
        self.parent.len()
    }
}

/// Cuts the parent link of the earliest span of every cycle, as the block writer does. That span becomes an orphan, and
/// the cycle's descendants keep their parents.
fn break_cycles(sorted: &[u32], parent: &mut [u32]) {
    let mut rank = vec![0; sorted.len()];
    for (place, at) in (0u32..).zip(sorted) {
        rank[*at as usize] = place;
    }
    let mut walked_for = vec![NONE; sorted.len()];
    for from in 0..sorted.len() as u32 {
        let mut at = from;
        while at != NONE && walked_for[at as usize] == NONE {
            walked_for[at as usize] = from;
            at = parent[at as usize];
        }
        // The walk has returned to one of its own spans, so a cycle starts there.
        if at == NONE || walked_for[at as usize] != from {
            continue;
        }
        let (entry, mut top) = (at, at);
        loop {
            at = parent[at as usize];
            if at == entry {
                break;
            }
            if rank[at as usize] < rank[top as usize] {
                top = at;
            }
        }
        parent[top as usize] = NONE;
    }
}
