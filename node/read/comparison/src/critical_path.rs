//! Each span's self time on the critical path.
//!
//! The path is traced backwards from a span's end: the span waited for the child that ended last, before that for the
//! child that ran latest before this child's start, and so on. Time that no such child covers is the span's own. Own
//! times add up to the duration of the root.
//!
//! Durations are trusted across hosts and timestamps are not: a span of another host is moved into its parent, with its
//! descendants.

use std::cmp::Reverse;
use std::ops::Range;

use classifier::{CLIENT, PRODUCER, SERVER};
use query::trace_reader::{NONE, TreeNode};

/// A child that outlasts its parent by up to its duration divided by this still counts as awaited. Asynchronous code
/// ends spans in any order.
const TOLERANCE: u64 = 10;

/// A span as it was recorded.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    pub start: u64,
    pub duration: u64,
    pub kind: u64,
    /// Spans of one pod share a clock.
    pub pod: u64,
    /// See [`classifier::SpanClassification::is_detached`].
    pub is_detached: bool,
}

impl Timing {
    pub fn end(&self) -> u64 {
        self.start.saturating_add(self.duration)
    }

    /// Whether the span handles a message or a job, for which its parent does not wait.
    pub fn is_detached_from(&self, parent: &Self) -> bool {
        self.is_detached || (parent.kind as u8 == PRODUCER && self.pod != parent.pod)
    }
}

/// A span in a list in which parents precede their children and siblings are ordered by start. Every span without a
/// parent begins a path.
#[derive(Debug, Clone, Copy)]
pub struct Interval {
    pub parent: u32,
    pub start: u64,
    pub end: u64,
    /// Whether another clock than its parent's timed it.
    pub is_remote: bool,
    /// Whether it is a client or producer span.
    pub is_call: bool,
}

impl Interval {
    fn length(&self) -> u64 {
        self.end - self.start
    }

    fn ends_by(&self, end: u64) -> bool {
        self.end <= end.saturating_add(self.length() / TOLERANCE)
    }
}

/// A span's nanoseconds on the path.
#[derive(Debug, Clone, Copy, Default)]
pub struct OnPath {
    pub own: u64,
    /// With its descendants.
    pub whole: u64,
    start: u64,
    /// The end of the part that no child has been assigned yet.
    open_end: u64,
}

/// Buffers that are reused from request to request.
#[derive(Debug, Default)]
pub struct CriticalPath {
    pub spans: Vec<Interval>,
    order: Vec<u32>,
    /// By span: the nanoseconds by which it was moved, modulo 2^64.
    shifts: Vec<u64>,
    is_leaf: Vec<bool>,
    /// By span: the leaf that ends last among its children so far.
    wrappers: Vec<u32>,
    times: Vec<OnPath>,
}

impl CriticalPath {
    /// Replaces `spans`. With `detaches`, the handler of a message begins a path of its own.
    pub fn load(&mut self, spans: &[TreeNode], timing_of: impl Fn(u32) -> Timing, detaches: bool) {
        self.spans.clear();
        self.spans.extend(spans.iter().map(|span| {
            let own = timing_of(span.row);
            let parent = spans.get(span.parent as usize).map(|parent| timing_of(parent.row));
            let begins_path = detaches && parent.is_some_and(|parent| own.is_detached_from(&parent));
            Interval {
                parent: if begins_path { NONE } else { span.parent },
                start: own.start,
                end: own.end(),
                // Without names of pods, a server span may be of another host too.
                is_remote: parent.is_some_and(|parent| own.pod != parent.pod || own.kind as u8 == SERVER),
                is_call: matches!(own.kind as u8, CLIENT | PRODUCER),
            }
        }));
    }

    /// The times of each of `spans`, which are changed.
    pub fn times(&mut self) -> &[OnPath] {
        self.correct_clock_skew();
        self.nest_in_wrappers();
        let Self {
            spans, order, times, ..
        } = self;
        let between = |start: u64, end: u64| OnPath {
            own: end - start,
            whole: end - start,
            start,
            open_end: end,
        };
        order.clear();
        times.clear();
        for (at, span) in (0..).zip(&*spans) {
            if span.parent == NONE {
                times.push(between(span.start, span.end));
            } else {
                times.push(OnPath::default());
                order.push(at);
            }
        }
        // A span is visited before its children, because parents precede their children in `spans`.
        order.sort_unstable_by_key(|at| (spans[*at as usize].parent, Reverse(spans[*at as usize].end), *at));
        for at in order.iter().map(|at| *at as usize) {
            let (child, parent) = (spans[at], spans[at].parent as usize);
            let (start, end) = (
                child.start.max(times[parent].start),
                child.end.min(times[parent].open_end),
            );
            // A callee that outlasts a call was awaited until the caller gave up.
            let is_awaited = child.ends_by(spans[parent].end) || (child.is_remote && spans[parent].is_call);
            if start < end && is_awaited {
                times[at] = between(start, end);
                times[parent].own -= end - start;
                times[parent].open_end = start;
            }
        }
        times
    }

    /// After [`Self::times`]: each span's own parts of the path of `root`, ascending from its start; `None` off that path.
    pub fn segments(&self, root: usize) -> Vec<Option<Vec<Range<u64>>>> {
        let window = |at: usize| self.times[at].start..self.times[at].start + self.times[at].whole;
        let mut segments: Vec<Option<Vec<Range<u64>>>> = vec![None; self.spans.len()];
        let on_path = std::iter::once(root)
            .chain(self.order.iter().map(|at| *at as usize))
            .filter(|at| self.times.get(*at).is_some_and(|time| time.whole > 0));
        for at in on_path {
            // Children come latest first, so each cuts its parent's earliest part in two.
            if let Some(Some(parts)) = segments.get_mut(self.spans[at].parent as usize)
                && let Some(earliest) = parts.pop()
            {
                parts.extend([window(at).end..earliest.end, earliest.start..window(at).start]);
            } else if at != root {
                continue;
            }
            segments[at] = Some(vec![window(at)]);
        }
        let relative = |parts: Vec<Range<u64>>, start: u64| {
            parts
                .iter()
                .rev()
                .filter(|part| !part.is_empty())
                .map(|part| part.start - start..part.end - start)
                .collect()
        };
        segments
            .into_iter()
            .zip(&self.spans)
            .map(|(parts, span)| Some(relative(parts?, span.start)))
            .collect()
    }

    /// After [`Self::times`]: each span's nanoseconds in which none of its children ran.
    pub fn self_times(&self) -> Vec<u64> {
        let mut nanos = Vec::from_iter(self.spans.iter().map(Interval::length));
        let mut covered_from = Vec::from_iter(self.spans.iter().map(|span| span.end));
        for child in self.order.iter().map(|at| self.spans[*at as usize]) {
            let parent = child.parent as usize;
            let start = child.start.max(self.spans[parent].start);
            nanos[parent] -= child.end.min(covered_from[parent]).saturating_sub(start);
            covered_from[parent] = covered_from[parent].min(start);
        }
        nanos
    }

    fn correct_clock_skew(&mut self) {
        self.shifts.clear();
        for at in 0..self.spans.len() {
            let span = self.spans[at];
            let mut start = span.start;
            if let Some(parent) = self.spans.get(span.parent as usize) {
                start = start.wrapping_add(self.shifts[span.parent as usize]);
                if span.is_remote {
                    start = start.min(parent.end.saturating_sub(span.length())).max(parent.start);
                }
            }
            self.shifts.push(start.wrapping_sub(span.start));
            (self.spans[at].start, self.spans[at].end) = (start, start.saturating_add(span.length()));
        }
    }

    /// Reactive frameworks record a handler beside the call that it waits for, and not above it. A span that encloses a
    /// sibling of at least half its length, and has no children, therefore becomes that sibling's parent.
    fn nest_in_wrappers(&mut self) {
        let Self {
            spans,
            is_leaf,
            wrappers,
            ..
        } = self;
        is_leaf.clear();
        is_leaf.extend(spans.iter().map(|span| !span.is_call && !span.is_remote));
        for span in spans.iter().filter(|span| span.parent != NONE) {
            is_leaf[span.parent as usize] = false;
        }
        wrappers.clear();
        wrappers.resize(spans.len(), NONE);
        for at in 0..spans.len() {
            let span = spans[at];
            let Some(latest) = wrappers.get_mut(span.parent as usize) else {
                continue;
            };
            let wrapper = spans.get(*latest as usize);
            if is_leaf[at] {
                if span.ends_by(spans[span.parent as usize].end) && wrapper.is_none_or(|known| known.end < span.end) {
                    *latest = at as u32;
                }
            } else if wrapper.is_some_and(|wrapper| {
                wrapper.start <= span.start && span.end <= wrapper.end && span.length() >= wrapper.length() / 2
            }) {
                spans[at].parent = *latest;
            }
        }
    }
}
