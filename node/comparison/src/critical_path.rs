//! Each span's self time on the critical path, by the rule that the UI uses for a single trace.
//!
//! The path is traced backwards from a span's end: the span waited for the child that ended last, before that for the
//! child that ended last before this child's start, and so on. Time that no such child covers is the span's own. Own
//! times add up to the duration of the root.

use std::cmp::Reverse;

use query::trace_reader::NONE;

/// To allow for clock skew, a child that ends late by up to the root's duration divided by this still counts as
/// awaited.
const TOLERANCE: u64 = 1000;

/// A span in a list in which parents precede their children. Every span without a parent begins a path.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Interval {
    pub(crate) parent: u32,
    pub(crate) start: u64,
    pub(crate) end: u64,
}

/// Buffers that are reused from request to request.
#[derive(Debug, Default)]
pub(crate) struct CriticalPath {
    pub(crate) spans: Vec<Interval>,
    order: Vec<u32>,
    /// By span: the part of its time on the path that no child has been assigned yet.
    open: Vec<(u64, u64)>,
    own: Vec<u64>,
}

impl CriticalPath {
    /// The own time of each of `spans`, in nanoseconds.
    pub(crate) fn own_times(&mut self) -> &[u64] {
        let Self {
            spans,
            order,
            open,
            own,
        } = self;
        let tolerance = spans.first().map_or(0, |root| (root.end - root.start) / TOLERANCE);
        order.clear();
        open.clear();
        own.clear();
        for (at, span) in (0..).zip(&*spans) {
            if span.parent == NONE {
                open.push((span.start, span.end));
                own.push(span.end - span.start);
            } else {
                open.push((0, 0));
                own.push(0);
                order.push(at);
            }
        }
        // A span is visited before its children, because parents precede their children in `spans`.
        order.sort_unstable_by_key(|at| (spans[*at as usize].parent, Reverse(spans[*at as usize].end), *at));
        for at in order.iter().map(|at| *at as usize) {
            let (child, parent) = (spans[at], spans[at].parent as usize);
            let (from, moment) = open[parent];
            let (start, end) = (child.start.max(from), child.end.min(moment));
            if start < end && child.end <= moment.saturating_add(tolerance) {
                (open[at], own[at]) = ((start, end), end - start);
                own[parent] -= end - start;
                open[parent].1 = start;
            }
        }
        own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(spans: &[(u32, u64, u64)]) -> Vec<u64> {
        let mut path = CriticalPath::default();
        path.spans.extend(
            spans
                .iter()
                .map(|&(parent, start, end)| Interval { parent, start, end }),
        );
        path.own_times().to_vec()
    }

    #[test]
    fn concurrent_and_detached_children_are_off_the_path() {
        let spans = [
            (NONE, 0, 100),
            (0, 10, 30),
            (0, 10, 50),
            (2, 20, 45),
            (0, 60, 90),
            (0, 95, 300),
        ];
        assert_eq!(own(&spans), [30, 0, 15, 25, 30, 0]);
    }

    proptest::proptest! {
        #[test]
        fn own_times_add_up_to_the_duration(children in proptest::collection::vec((0..99_u32, 0..6000_u64, 0..3000_u64), 0..30)) {
            let mut spans = vec![(NONE, 500, 5500)];
            spans.extend((1..).zip(children).map(|(at, (parent, start, length))| (parent % at, start, start + length)));
            proptest::prop_assert_eq!(own(&spans).iter().sum::<u64>(), 5000);
        }
    }
}
