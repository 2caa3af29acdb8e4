//! Pairs parents with their children for the service graph, among the spans that one shard received recently.
//!
//! An arriving span is only appended to a buffer. Pairing runs over the whole buffer when the metrics are read or the buffer is
//! full, with a temporary index. Invariants:
//! - a parent and its child are paired if they arrived within the wait time of each other, in either order;
//! - a child is paired once, and a duplicate span counts once;
//! - where client and server have the same id, as in Zipkin, the client is the server's parent, and further children
//!   belong to the server;
//! - a span with `may_be_alone` that is evicted without a child is reported once.

mod index;

use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use model::TraceId;

use self::index::{BATCH, Index};
use crate::memory::{Memory, Reservation};

/// Beyond this many spans the older half is evicted.
const SPANS_MAX: usize = 300_000;
/// The buffer never shrinks below this many spans.
const CAPACITY_MIN: usize = 1000;
/// No parent.
const NO_PARENT: [u8; 8] = [0; 8];

/// A span, reduced to the fields needed for pairing.
#[derive(Debug)]
pub(crate) struct RecentSpan<H> {
    pub(crate) trace: TraceId,
    pub(crate) own: [u8; 8],
    /// Zeros if the span has no parent, or was paired with it already.
    pub(crate) parent: [u8; 8],
    pub(crate) arrived: Millis,
    /// Whether the span is a server or a consumer.
    pub(crate) serves: bool,
    /// Whether it is reported if no child arrives.
    pub(crate) may_be_alone: bool,
    pub(crate) edge: H,
}

/// Milliseconds on the monotonic clock. They wrap around after seven weeks, long after a span was evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Millis(u32);

impl Millis {
    pub(crate) fn new(time: Duration) -> Self {
        Self(time.as_millis() as u32)
    }

    /// Milliseconds since `other`; negative if `other` is later.
    fn since(self, other: Self) -> i32 {
        self.0.wrapping_sub(other.0).cast_signed()
    }
}

/// The result of pairing spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome<'h, H> {
    /// A parent and its child.
    Paired(&'h H, &'h H),
    /// No child arrived.
    Alone {
        edge: &'h H,
        /// The wait has not expired, so a counterpart may still arrive.
        is_early: bool,
    },
}

/// The buffer of one shard's recent spans.
#[derive(Debug)]
pub(crate) struct RecentSpans<H> {
    /// In arrival order. The first span has the sequence number `first`.
    spans: Vec<RecentSpan<H>>,
    first: u32,
    /// Spans evicted before their pairing was settled, because there were too many.
    dropped: u64,
    memory: Reservation,
}

impl<H> RecentSpans<H> {
    pub(crate) const BYTES: usize = size_of::<RecentSpan<H>>();

    pub(crate) fn new(memory: &Arc<Memory>) -> Self {
        Self {
            spans: Vec::new(),
            first: 0,
            dropped: 0,
            memory: memory.force_reserve(0),
        }
    }

    /// Returns the added spans.
    pub(crate) fn extend(&mut self, spans: impl IntoIterator<Item = RecentSpan<H>>) -> &[RecentSpan<H>] {
        let from = self.spans.len();
        self.spans.extend(spans);
        &self.spans[from..]
    }

    /// The sequence number of the next span.
    pub(crate) fn next_number(&self) -> u32 {
        self.first.wrapping_add(self.spans.len() as u32)
    }

    /// Whether the span with this number was evicted.
    pub(crate) fn is_evicted(&self, number: u32) -> bool {
        number.wrapping_sub(self.first).cast_signed() < 0
    }

    /// Whether [`Self::settle`] has to evict spans early. Also charges the added spans to the memory budget.
    pub(crate) fn is_full(&mut self) -> bool {
        self.memory.resize(self.spans.len() * Self::BYTES);
        self.spans.len() > SPANS_MAX || !self.memory.fits()
    }

    /// Pairs the spans, and evicts those whose wait has expired. A parent and child that `is_pair` rejects are not
    /// reported, and the parent still counts as alone.
    pub(crate) fn settle(
        &mut self,
        now: Duration,
        wait: Duration,
        is_pair: impl Fn(&H, &H) -> bool,
        mut on_outcome: impl FnMut(TraceId, Outcome<'_, H>),
    ) {
        let (now, wait) = (Millis::new(now), in_millis(wait));
        self.pair(wait, is_pair, &mut on_outcome);
        let expired = self.spans.iter().take_while(|span| now.since(span.arrived) > wait);
        self.evict(expired.count(), false, &mut on_outcome);
        if self.is_full() {
            self.evict(self.spans.len().div_ceil(2), true, &mut on_outcome);
        }
        self.shrink();
    }

    /// Pairs the spans one last time and removes them all.
    pub(crate) fn finish(
        &mut self,
        wait: Duration,
        is_pair: impl Fn(&H, &H) -> bool,
        mut on_outcome: impl FnMut(TraceId, Outcome<'_, H>),
    ) {
        self.pair(in_millis(wait), is_pair, &mut on_outcome);
        self.evict(self.spans.len(), true, &mut on_outcome);
        self.shrink();
    }

    /// Removes the oldest spans. `is_early` means that their wait has not expired.
    fn evict(&mut self, count: usize, is_early: bool, mut on_outcome: impl FnMut(TraceId, Outcome<'_, H>)) {
        for span in &self.spans[..count] {
            self.dropped += u64::from(is_early & (span.may_be_alone | (span.parent != NO_PARENT)));
            if span.may_be_alone {
                let edge = &span.edge;
                on_outcome(span.trace, Outcome::Alone { edge, is_early });
            }
        }
        self.spans.drain(..count);
        self.first = self.first.wrapping_add(count as u32);
    }

    /// Indexes all spans by their ids. Also returns the client-server pairs that share an id, as a map from the earlier
    /// position to the later one.
    fn index(&mut self) -> (Index, HashMap<usize, usize>) {
        let spans = self.spans.as_mut_slice();
        let (mut index, mut shared_ids) = (Index::with_capacity(spans.len()), HashMap::new());
        for from in (0..spans.len()).step_by(BATCH) {
            let hashes = index.prefetch(spans[from..].iter().map(RecentSpan::key));
            for (at, hash) in (from..spans.len()).zip(hashes) {
                let Some(known) = index.insert(hash, at, |known| spans[known].key() == spans[at].key()) else {
                    continue;
                };
                if spans[known].serves != spans[at].serves && !shared_ids.contains_key(&known) {
                    shared_ids.insert(known, at);
                } else {
                    // A duplicate, from a retry that was batched with other spans.
                    (spans[at].parent, spans[at].may_be_alone) = (NO_PARENT, false);
                }
            }
        }
        (index, shared_ids)
    }

    fn pair(
        &mut self,
        wait: i32,
        is_pair: impl Fn(&H, &H) -> bool,
        mut on_outcome: impl FnMut(TraceId, Outcome<'_, H>),
    ) {
        let (index, shared_ids) = self.index();
        let spans = self.spans.as_mut_slice();
        for from in (0..spans.len()).step_by(BATCH) {
            let hashes = index.prefetch(spans[from..].iter().map(|span| (span.trace, span.parent)));
            for (at, hash) in (from..spans.len()).zip(hashes) {
                let child = &spans[at];
                if child.parent == NO_PARENT {
                    continue;
                }
                let find = |hash, key| index.find(hash, |known| spans[known].key() == key);
                let mut found = find(hash, (child.trace, child.parent));
                if !shared_ids.is_empty() {
                    let sharing_id_with = |first| shared_ids.get(&first).copied();
                    let own = find(index.hash(child.key()), child.key()).filter(|_| child.serves);
                    let client =
                        own.and_then(|one| sharing_id_with(one).map(|other| if one == at { other } else { one }));
                    let server = found.and_then(sharing_id_with).filter(|other| spans[*other].serves);
                    found = client.or(server).or(found);
                }
                // No span is its own parent.
                let Some(found) = found.filter(|found| *found != at) else {
                    continue;
                };
                let parent = &spans[found];
                if child.arrived.since(parent.arrived).saturating_abs() > wait {
                    continue;
                }
                if is_pair(&parent.edge, &child.edge) {
                    on_outcome(child.trace, Outcome::Paired(&parent.edge, &child.edge));
                    spans[found].may_be_alone = false;
                }
                spans[at].parent = NO_PARENT;
            }
        }
    }

    /// Memory is charged per span, so the capacity must not exceed the length many times over.
    fn shrink(&mut self) {
        let capacity = self.spans.len().max(CAPACITY_MIN) * 2;
        if self.spans.capacity() > capacity * 2 {
            self.spans.shrink_to(capacity);
        }
        self.memory.resize(self.spans.len() * Self::BYTES);
    }

    /// Spans evicted before their pairing was settled.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }
}

impl<H> RecentSpan<H> {
    #[inline]
    fn key(&self) -> (TraceId, [u8; 8]) {
        (self.trace, self.own)
    }
}

fn in_millis(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const WAIT: Duration = Duration::from_secs(10);

    /// A span's arrival time in seconds, its id and its parent's id. Outcomes name a span by its position.
    type Arrival = (u64, u8, u8);

    fn recent((second, id, parent): Arrival, edge: usize) -> RecentSpan<usize> {
        RecentSpan {
            trace: TraceId([1; 16]),
            own: [id; 8],
            parent: [parent; 8],
            arrived: Millis::new(Duration::from_secs(second)),
            serves: false,
            may_be_alone: true,
            edge,
        }
    }

    /// The outcomes for `arrivals`. The buffer is settled after each arrival for which `settled` is true. Every parent
    /// and child form a pair.
    fn run(arrivals: &[Arrival], settled: &[bool]) -> Vec<String> {
        let memory = Memory::new(usize::MAX);
        let mut spans = RecentSpans::new(&memory);
        let mut outcomes = Vec::new();
        let mut record = |_, outcome: Outcome<'_, usize>| {
            outcomes.push(match outcome {
                Outcome::Paired(parent, child) => format!("{parent}>{child}"),
                Outcome::Alone { edge, is_early } => format!("{edge}{}", if is_early { "?" } else { "." }),
            });
        };
        for (name, one) in arrivals.iter().enumerate() {
            let now = Duration::from_secs(one.0);
            spans.extend([recent(*one, name)]);
            if settled.get(name).copied().unwrap_or_default() {
                spans.settle(now, WAIT, |_, _| true, &mut record);
            }
        }
        spans.settle(Duration::from_secs(1000), WAIT, |_, _| true, &mut record);
        assert!(spans.spans.is_empty() && memory.bytes() == 0);
        outcomes.sort();
        outcomes
    }

    #[test]
    fn parents_and_children_are_paired_within_the_wait_in_either_order() {
        for (arrivals, expected) in [
            (&[(0, 1, 0), (10, 2, 1)][..], &["0>1", "1."][..]),
            (&[(0, 2, 1), (10, 1, 0)], &["0.", "1>0"]),
            (&[(0, 1, 0), (11, 2, 1)], &["0.", "1."]),
            (&[(0, 2, 1), (11, 1, 0)], &["0.", "1."]),
            (&[(0, 1, 0), (1, 2, 1), (9, 3, 1)], &["0>1", "0>2", "1.", "2."]),
            // Both spans arrive twice.
            (&[(0, 1, 0), (1, 2, 1), (2, 1, 0), (3, 2, 1)], &["0>1", "1."]),
            // The span is its own parent.
            (&[(0, 1, 1)], &["0."]),
        ] {
            for settled in [&[][..], &[true; 4], &[false, true]] {
                assert_eq!(run(arrivals, settled), expected, "{arrivals:?} {settled:?}");
            }
        }
    }

    #[test]
    fn client_and_server_may_share_an_id() {
        let as_server = |span| RecentSpan { serves: true, ..span };
        for is_server_first in [false, true] {
            let mut spans = RecentSpans::new(&Memory::new(usize::MAX));
            let mut both = [recent((0, 1, 9), 1), as_server(recent((0, 1, 9), 2))];
            if is_server_first {
                both.reverse();
            }
            spans.extend(both);
            spans.extend([recent((0, 3, 1), 3)]);
            let mut pairs = Vec::new();
            for _ in 0..2 {
                spans.settle(
                    WAIT,
                    WAIT,
                    |_, _| true,
                    |_, outcome| {
                        if let Outcome::Paired(parent, child) = outcome {
                            pairs.push((*parent, *child));
                        }
                    },
                );
            }
            pairs.sort_unstable();
            assert_eq!(pairs, [(1, 2), (2, 3)]);
        }
    }

    proptest! {
        /// Span ids are unique here, so comparing all pairs of spans yields the expected outcomes.
        #[test]
        fn outcomes_match_a_naive_pairing(
            steps in proptest::collection::vec((0u64..4, 0u8..20, any::<bool>()), 0..20),
        ) {
            let (mut now, mut arrivals, mut settled) = (0, Vec::new(), Vec::new());
            for (id, (seconds, parent, is_settled)) in (1u8..).zip(steps) {
                now += seconds;
                arrivals.push((now, id, parent));
                settled.push(is_settled);
            }
            let mut expected = Vec::new();
            for (name, (at, id, _)) in arrivals.iter().enumerate() {
                let is_child = |(other, own, parent): &Arrival| parent == id && own != id && at.abs_diff(*other) <= 10;
                let children: Vec<usize> = (0..arrivals.len()).filter(|child| is_child(&arrivals[*child])).collect();
                expected.extend(children.iter().map(|child| format!("{name}>{child}")));
                if children.is_empty() {
                    expected.push(format!("{name}."));
                }
            }
            expected.sort();
            prop_assert_eq!(run(&arrivals, &settled), expected);
        }
    }

    #[test]
    fn the_oldest_spans_are_evicted_when_the_buffer_is_full() {
        let mut spans = RecentSpans::new(&Memory::new(4 * RecentSpans::<usize>::BYTES));
        for id in 1..=6 {
            spans.extend([recent((10, id, 0), id.into())]);
        }
        assert!(spans.is_full());
        let mut evicted = Vec::new();
        spans.settle(
            WAIT,
            WAIT,
            |_, _| true,
            |_, outcome| {
                let Outcome::Alone { edge, is_early: true } = outcome else {
                    panic!("{outcome:?}")
                };
                evicted.push(*edge);
            },
        );
        assert_eq!((evicted, spans.dropped(), spans.spans.len()), (vec![1, 2, 3], 3, 3));
        assert!(spans.is_evicted(2) && !spans.is_evicted(3) && spans.next_number() == 6);
    }

    #[test]
    fn the_buffer_shrinks_after_a_peak() {
        let mut spans = RecentSpans::new(&Memory::new(usize::MAX));
        for n in 0..50_000 {
            spans.extend([recent((if n < 49_900 { 0 } else { 10 }, 1, 0), n)]);
        }
        spans.settle(Duration::from_secs(15), WAIT, |_, _| true, |_, _| {});
        assert_eq!(spans.spans.len(), 100);
        assert!(spans.spans.capacity() < 10_000);
    }
}
