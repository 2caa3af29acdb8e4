//! The sort order of a block: traces by id, spans of a trace in depth-first preorder, row groups of whole traces.
//!
//! A pure function from rows to a [`Layout`]. In preorder, structural queries are arithmetic on row numbers: the
//! subtree of row `r` is the `desc` rows after it, and its parent is `pdelta` rows before it. [`model::tree`] assigns
//! the parents. A span's parent id is stored explicitly only if it differs from the id of that row: for parents that
//! never arrived, spans that are their own parent, links in a cycle, and server spans that share their client's id.
//!
//! Siblings are ordered by start, then span id, so that the order does not depend on the source of the spans.

use model::tree::{Linker, Node};
use model::{TraceId, llm_messages};

use crate::format::{LLM_MESSAGES_WEIGHT, ROW_BYTES_MAX, ROW_GROUP_TEXT_BYTES, TRACE_ROWS_MAX};
use crate::parts::text_at;
use crate::rows::RowsView;

/// The sentinel for "no row".
pub const NONE: u32 = model::tree::NONE;

/// One trace of the batch, in id order.
#[derive(Debug, Clone, Copy)]
pub struct TraceSlot {
    pub id: TraceId,
    /// Position of its first row.
    pub start: u32,
    /// One past its last row.
    pub end: u32,
    /// Earliest start of its spans.
    pub min_start: u64,
    /// Position of its root: the earliest span without a parent id. [`NONE`] while none is known.
    pub root: u32,
}

/// One row group of the batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Group {
    /// Position of its first row.
    pub start: u32,
    /// One past its last row.
    pub end: u32,
    /// Index of its first trace in [`Layout::traces`].
    pub first_trace: u32,
    /// One past the index of its last trace.
    pub end_trace: u32,
}

impl Group {
    pub(crate) fn rows(&self) -> u32 {
        self.end - self.start
    }

    pub(crate) fn positions(&self) -> std::ops::Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// The order of a batch of rows.
#[derive(Debug, Default)]
pub struct Layout {
    /// Per source row (sources concatenated): its position, or [`NONE`] for a row that is left out.
    pub position: Vec<u32>,
    /// Per position: the number of descendants.
    pub desc: Vec<u32>,
    /// Per position: distance up to the parent, 0 for none.
    pub pdelta: Vec<u32>,
    pub traces: Vec<TraceSlot>,
    pub groups: Vec<Group>,
    /// Ascending positions of spans whose parent in the tree does not have their parent id; see [`model::tree`].
    /// Usually empty.
    pub adopted: Vec<u32>,
}

impl Layout {
    /// The number of rows in the layout.
    pub fn rows(&self) -> usize {
        self.desc.len()
    }

    pub(crate) fn traces_of(&self, group: &Group) -> &[TraceSlot] {
        &self.traces[group.first_trace as usize..group.end_trace as usize]
    }

    /// Removes the last row group if it has at most half the rows of the one before it, and returns its first trace; its
    /// rows are written with the next batch. A piece of a split trace is never removed.
    pub fn defer_small_group(&mut self) -> Option<TraceId> {
        let [.., before, last] = self.groups.as_slice() else {
            return None;
        };
        if last.rows() > before.rows() / 2 || before.end_trace > last.first_trace {
            return None;
        }
        let (start, first_trace) = (last.start, last.first_trace as usize);
        let id = self.traces[first_trace].id;
        self.groups.pop();
        self.traces.truncate(first_trace);
        self.desc.truncate(start as usize);
        self.pdelta.truncate(start as usize);
        self.adopted.truncate(self.adopted.partition_point(|at| *at < start));
        for position in &mut self.position {
            if *position >= start {
                *position = NONE;
            }
        }
        Some(id)
    }
}

#[derive(Default)]
struct Scratch {
    nodes: Vec<Node>,
    linker: Linker,
    parent_of: Vec<u32>,
    first_child: Vec<u32>,
    next_sibling: Vec<u32>,
    place: Vec<u32>,
}

/// Sorts the rows of `sources`, except `left_out`, and divides them into row groups of `group_rows`.
pub fn lay_out(sources: &[RowsView<'_>], left_out: &[u32], group_rows: u32) -> Layout {
    lay_out_only(sources, left_out, group_rows, &|_| true)
}

/// [`lay_out`] for the traces that `keeps` accepts.
pub(crate) fn lay_out_only(
    sources: &[RowsView<'_>],
    left_out: &[u32],
    group_rows: u32,
    keeps: &dyn Fn(&TraceId) -> bool,
) -> Layout {
    let total: usize = sources.iter().map(RowsView::len).sum();
    let (ids, ranks) = rank_traces(sources);
    let (buckets, bounds) = bucket_rows(sources, &ranks, ids.len(), total);

    let mut layout = Layout {
        position: vec![NONE; total],
        desc: Vec::with_capacity(total),
        pdelta: Vec::with_capacity(total),
        traces: Vec::with_capacity(ids.len()),
        groups: Vec::new(),
        adopted: Vec::new(),
    };
    let bases = bases(sources);
    let (mut scratch, mut is_left_out) = (Scratch::default(), vec![false; total]);
    left_out.iter().for_each(|row| is_left_out[*row as usize] = true);
    for (t, id) in ids.iter().enumerate() {
        let rows = &buckets[bounds[t] as usize..bounds[t + 1] as usize];
        gather(sources, &bases, rows, &mut scratch.nodes);
        scratch.nodes.retain(|node| !is_left_out[node.row as usize]);
        if scratch.nodes.is_empty() || !keeps(id) {
            continue;
        }
        let kind = |node: &Node| {
            let (s, at) = locate(&bases, node.row);
            sources[s].kind[at]
        };
        place_trace(*id, &mut scratch, kind, &mut layout);
    }
    fill_groups(sources, &mut layout, group_rows);
    layout
}

/// First global row of each source.
pub(crate) fn bases(sources: &[RowsView<'_>]) -> Vec<u32> {
    sources
        .iter()
        .scan(0u32, |next, s| {
            let base = *next;
            *next += s.len() as u32;
            Some(base)
        })
        .collect()
}

/// All distinct trace ids ascending, and per source the rank of each of its traces.
fn rank_traces(sources: &[RowsView<'_>]) -> (Vec<TraceId>, Vec<Vec<u32>>) {
    let mut all: Vec<(u128, u32, u32)> = Vec::with_capacity(sources.iter().map(|s| s.traces.len()).sum());
    for (s, source) in sources.iter().enumerate() {
        all.extend(
            source
                .traces
                .iter()
                .enumerate()
                .map(|(t, id)| (id.to_u128(), s as u32, t as u32)),
        );
    }
    all.sort_unstable();
    let mut ids: Vec<TraceId> = Vec::with_capacity(all.len());
    let mut ranks: Vec<Vec<u32>> = sources.iter().map(|s| vec![0; s.traces.len()]).collect();
    let mut last = None;
    for (id, s, t) in all {
        if last != Some(id) {
            ids.push(TraceId(id.to_be_bytes()));
            last = Some(id);
        }
        ranks[s as usize][t as usize] = ids.len() as u32 - 1;
    }
    (ids, ranks)
}

/// Global rows grouped by trace rank.
fn bucket_rows(sources: &[RowsView<'_>], ranks: &[Vec<u32>], traces: usize, total: usize) -> (Vec<u32>, Vec<u32>) {
    let mut bounds = vec![0u32; traces + 1];
    for (source, rank) in sources.iter().zip(ranks) {
        for t in source.trace {
            bounds[rank[*t as usize] as usize + 1] += 1;
        }
    }
    for i in 0..traces {
        bounds[i + 1] += bounds[i];
    }
    let mut next = bounds.clone();
    let mut buckets = vec![0u32; total];
    let mut row = 0u32;
    for (source, rank) in sources.iter().zip(ranks) {
        for t in source.trace {
            let at = &mut next[rank[*t as usize] as usize];
            buckets[*at as usize] = row;
            *at += 1;
            row += 1;
        }
    }
    (buckets, bounds)
}

/// Splits a global row into source and local row.
pub(crate) fn locate(bases: &[u32], row: u32) -> (usize, usize) {
    if bases.len() == 1 {
        return (0, row as usize);
    }
    let s = bases.partition_point(|b| *b <= row) - 1;
    // Empty sources share a base with their successor; the last of them is the one that holds rows.
    (s, (row - bases[s]) as usize)
}

fn gather(sources: &[RowsView<'_>], bases: &[u32], rows: &[u32], nodes: &mut Vec<Node>) {
    nodes.clear();
    nodes.extend(rows.iter().map(|&row| {
        let (s, at) = locate(bases, row);
        let source = &sources[s];
        Node {
            start: source.start[at],
            id: u64::from_be_bytes(source.span_id[at]),
            parent: u64::from_be_bytes(source.parent_span_id[at]),
            row,
        }
    }));
    nodes.sort_unstable_by_key(Node::order);
}

/// Orders one trace's spans and appends them to the layout.
fn place_trace(id: TraceId, scratch: &mut Scratch, kind: impl Fn(&Node) -> u8, layout: &mut Layout) {
    let base = layout.desc.len() as u32;
    link(scratch, kind);
    let n = scratch.nodes.len();
    if place_trees(base, scratch, layout) < n {
        // Spans that no root or orphan reaches are in or below a cycle. Each cycle is broken at its earliest span,
        // which becomes an ordinary orphan.
        break_cycles(scratch);
        layout.desc.truncate(base as usize);
        layout.pdelta.truncate(base as usize);
        let placed = place_trees(base, scratch, layout);
        debug_assert_eq!(placed, n, "every cycle was broken");
    }
    let Scratch {
        nodes,
        linker,
        parent_of,
        place,
        ..
    } = scratch;
    if linker.has_calls() {
        let is_adopted = |at: &usize| parent_of[*at] != NONE && nodes[parent_of[*at] as usize].id != nodes[*at].parent;
        let from = layout.adopted.len();
        let adopted = (0..n).filter(is_adopted).map(|at| base + place[at]);
        layout.adopted.extend(adopted);
        layout.adopted[from..].sort_unstable();
    }
    for at in (0..n).rev() {
        let here = base as usize + at;
        let up = layout.pdelta[here] as usize;
        if up > 0 {
            layout.desc[here - up] += layout.desc[here] + 1;
        }
    }
    // Nodes are sorted by start, so the first without a parent is the root.
    let root = nodes
        .iter()
        .zip(&*parent_of)
        .position(|(node, parent)| node.parent == 0 && *parent == NONE)
        .map_or(NONE, |i| base + place[i]);
    layout.traces.push(TraceSlot {
        id,
        start: base,
        end: base + n as u32,
        min_start: nodes.first().map_or(0, |node| node.start),
        root,
    });
}

/// Assigns preorder positions to every span reachable from a root or orphan, and returns how many there are.
fn place_trees(base: u32, scratch: &mut Scratch, layout: &mut Layout) -> usize {
    let Scratch {
        nodes,
        parent_of,
        first_child,
        next_sibling,
        place,
        ..
    } = scratch;
    place.clear();
    place.resize(nodes.len(), NONE);
    let mut out = 0u32;
    for top in 0..nodes.len() {
        if parent_of[top] != NONE {
            continue;
        }
        let mut at = top as u32;
        loop {
            place[at as usize] = out;
            let parent = parent_of[at as usize];
            let distance = if parent == NONE {
                0
            } else {
                out - place[parent as usize]
            };
            layout.position[nodes[at as usize].row as usize] = base + out;
            layout.pdelta.push(distance);
            layout.desc.push(0);
            out += 1;
            match descend(at, top as u32, first_child, next_sibling, parent_of, place) {
                Some(next) => at = next,
                None => break,
            }
        }
    }
    out as usize
}

/// Cuts the parent link of the earliest span of every cycle. Expects [`place_trees`] to have placed the rest.
fn break_cycles(scratch: &mut Scratch) {
    let Scratch {
        parent_of,
        first_child,
        next_sibling,
        place,
        ..
    } = scratch;
    let mut walked_for = vec![NONE; place.len()];
    for from in 0..place.len() as u32 {
        if place[from as usize] != NONE {
            continue;
        }
        // Following parents from an unreachable span ends in a cycle; the span itself need not be in it.
        let mut at = from;
        while walked_for[at as usize] != from {
            walked_for[at as usize] = from;
            at = parent_of[at as usize];
        }
        let (entry, mut top) = (at, at);
        loop {
            at = parent_of[at as usize];
            if at == entry {
                break;
            }
            top = top.min(at);
        }
        parent_of[top as usize] = NONE;
        at = top;
        loop {
            place[at as usize] = 0;
            match descend(at, top, first_child, next_sibling, parent_of, place) {
                Some(next) => at = next,
                None => break,
            }
        }
    }
}

/// The next span in preorder after `at` inside the tree of `top`, skipping spans already placed.
fn descend(
    at: u32,
    top: u32,
    first_child: &[u32],
    next_sibling: &[u32],
    parent_of: &[u32],
    place: &[u32],
) -> Option<u32> {
    let mut next = first_child[at as usize];
    let mut up = at;
    loop {
        while next != NONE {
            if place[next as usize] == NONE {
                return Some(next);
            }
            next = next_sibling[next as usize];
        }
        if up == top {
            return None;
        }
        next = next_sibling[up as usize];
        up = parent_of[up as usize];
    }
}

/// Finds every span's parent among the trace's spans, and links the children of each parent into an ordered list.
fn link(scratch: &mut Scratch, kind: impl Fn(&Node) -> u8) {
    let Scratch {
        nodes,
        linker,
        parent_of,
        first_child,
        next_sibling,
        ..
    } = scratch;
    linker.link(nodes, kind, parent_of);
    for list in [&mut *first_child, next_sibling] {
        list.clear();
        list.resize(nodes.len(), NONE);
    }
    for (i, parent) in parent_of.iter().enumerate().rev() {
        if *parent != NONE {
            next_sibling[i] = first_child[*parent as usize];
            first_child[*parent as usize] = i as u32;
        }
    }
}

/// Divides the ordered traces into row groups.
fn fill_groups(sources: &[RowsView<'_>], layout: &mut Layout, group_rows: u32) {
    let weights = text_weights(sources, layout, group_rows);
    let weight = |from: u32, to: u32| weights.as_ref().map_or(0, |w| w[to as usize] - w[from as usize]);
    let mut open: Option<Group> = None;
    for t in 0..layout.traces.len() {
        let TraceSlot { start, end, .. } = layout.traces[t];
        let t = t as u32;
        if let Some(group) = open
            && (end - group.start > group_rows || weight(group.start, end) > ROW_GROUP_TEXT_BYTES)
        {
            layout.groups.push(group);
            open = None;
        }
        let whole = end - start <= TRACE_ROWS_MAX && weight(start, end) <= 4 * ROW_GROUP_TEXT_BYTES;
        if whole {
            let group = open.get_or_insert(Group {
                start,
                end,
                first_trace: t,
                end_trace: t,
            });
            (group.end, group.end_trace) = (end, t + 1);
            continue;
        }
        let mut from = start;
        while from < end {
            let mut to = from + 1;
            while to < end && to - from < TRACE_ROWS_MAX && weight(from, to + 1) <= 4 * ROW_GROUP_TEXT_BYTES {
                to += 1;
            }
            cut(layout, from, to);
            layout.groups.push(Group {
                start: from,
                end: to,
                first_trace: t,
                end_trace: t + 1,
            });
            from = to;
        }
    }
    layout.groups.extend(open);
}

/// Makes `from..to` a separate piece, without parent links to rows outside it.
fn cut(layout: &mut Layout, from: u32, to: u32) {
    for at in from..to {
        let i = at as usize;
        if layout.pdelta[i] > at - from {
            layout.pdelta[i] = 0;
        }
        layout.desc[i] = layout.desc[i].min(to - at - 1);
    }
}

fn text_bytes(sources: &[RowsView<'_>]) -> u64 {
    let of_source = |s| {
        texts(s)
            .map(|(_, text)| text)
            .chain(interned_texts(s).map(|(.., text)| text))
    };
    sources
        .iter()
        .flat_map(of_source)
        .map(|text| text.bytes.len() as u64)
        .sum()
}

/// The bytes of strings beyond [`ROW_BYTES_MAX`] for each row, without LLM messages.
pub(crate) fn excess_bytes(sources: &[RowsView<'_>]) -> u64 {
    let rows: u64 = sources.iter().map(|source| source.len() as u64).sum();
    text_bytes(sources).saturating_sub(rows * ROW_BYTES_MAX)
}

/// Prefix sums of string bytes by position; `None` if the strings are small enough that row counts alone decide.
fn text_weights(sources: &[RowsView<'_>], layout: &Layout, group_rows: u32) -> Option<Vec<u64>> {
    let total = text_bytes(sources);
    let has_messages = sources.iter().any(|source| message_lengths(source).next().is_some());
    if !has_messages && total * u64::from(group_rows) <= ROW_GROUP_TEXT_BYTES * layout.rows() as u64 {
        return None;
    }
    let mut sums = vec![0u64; layout.rows() + 1];
    for (base, source) in bases(sources).into_iter().zip(sources) {
        for (row, bytes) in message_lengths(source) {
            let position = layout.position[(base + row) as usize];
            if position != NONE {
                sums[position as usize + 1] += LLM_MESSAGES_WEIGHT * bytes as u64;
            }
        }
        for (rows, text) in texts(source) {
            for (at, row) in rows.iter().enumerate() {
                let position = layout.position[(base + row) as usize];
                if position != NONE {
                    sums[position as usize + 1] += text.get(at).len() as u64;
                }
            }
        }
        for (rows, ids, text) in interned_texts(source) {
            let mut is_counted = vec![false; text.len()];
            for (row, id) in rows.iter().zip(ids) {
                let position = layout.position[(base + row) as usize];
                if position != NONE
                    && is_counted
                        .get_mut(*id as usize)
                        .is_some_and(|is| !std::mem::replace(is, true))
                {
                    sums[position as usize + 1] += text.get(*id as usize).len() as u64;
                }
            }
        }
    }
    for i in 1..sums.len() {
        sums[i] += sums[i - 1];
    }
    Some(sums)
}

/// Rows with LLM messages, and their bytes; a row may repeat. A stored block may have them in attribute columns.
fn message_lengths<'v>(source: &'v RowsView<'_>) -> impl Iterator<Item = (u32, usize)> + 'v {
    let deduplicated = source
        .llm_messages
        .into_iter()
        .flat_map(|all| [&all.attributes, &all.events]);
    let deduplicated = deduplicated.flat_map(|column| column.rows().iter().map(|row| (*row, column.len_of(*row))));
    let columns = source.attributes.iter().filter(|one| llm_messages::is_key(one.key));
    deduplicated.chain(columns.flat_map(|one| {
        let rows = one.rows().iter().enumerate();
        rows.filter_map(|(at, row)| Some((*row, text_at(one.column.values, at)?.len())))
    }))
}

/// The columns whose bytes are stored row by row.
fn texts<'v>(source: &'v RowsView<'_>) -> impl Iterator<Item = (&'v [u32], crate::rows::TextView<'v>)> {
    use model::column::Values;
    let fixed = [
        &source.trace_state,
        &source.status_message,
        &source.events,
        &source.links,
        &source.extra,
        &source.overflow,
    ];
    let fixed = fixed.into_iter().map(|s| (s.rows, s.text));
    let plain = source.attributes.iter().filter_map(|a| match a.column.values {
        Values::Bytes { offsets, bytes } | Values::Raw { offsets, bytes } => {
            Some((a.rows(), crate::rows::TextView { offsets, bytes }))
        }
        _ => None,
    });
    fixed.chain(plain)
}

/// The attributes that store each distinct text once, with their rows and ids. LLM messages have a weight of their own.
fn interned_texts<'v>(
    source: &'v RowsView<'_>,
) -> impl Iterator<Item = (&'v [u32], &'v [u32], crate::rows::TextView<'v>)> {
    use model::column::{DictView, Values};
    source.attributes.iter().filter_map(|a| match a.column.values {
        Values::Dict {
            ids,
            dict: DictView::Bytes { offsets, bytes },
        } if !llm_messages::is_key(a.key) => Some((a.rows(), ids, crate::rows::TextView { offsets, bytes })),
        _ => None,
    })
}
