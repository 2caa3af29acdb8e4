//! Finds *twins*: sibling spans in which two libraries have recorded the same work.
//!
//! An ORM that does not make its span the current one leaves the driver's beside it. So does a framework that reads the
//! `traceparent` header again, with the span of its HTTP server.

use crate::shape::Shape;
use crate::span::{Route, SERVER, Span};
use crate::trees::{Layers, Links, Trees};

/// The earlier siblings among which a twin is sought. Concurrent work lies between the two.
const SIBLINGS_MAX: usize = 8;
/// JavaScript's SDK takes starts from a clock of this resolution, and durations from a precise one.
const COARSE_CLOCK_NANOS: u64 = 1_000_000;

/// Linked lists of the spans that may yet get a twin, the latest first.
pub(crate) struct Siblings {
    /// By the position of a parent.
    last: Links,
    previous: Links,
    is_paired: Vec<bool>,
}

impl Siblings {
    pub(crate) fn new(spans: usize) -> Self {
        Self {
            last: Links::new(spans),
            previous: Links::new(spans),
            is_paired: vec![false; spans],
        }
    }

    /// Takes the twin of `at` from the list that begins at `latest`, or else puts `at` before that list.
    fn pair(&mut self, at: usize, latest: &mut Option<usize>, is_twin: impl Fn(usize) -> bool) -> Option<usize> {
        let mut earlier = std::iter::successors(*latest, |later| self.previous.get(*later)).take(SIBLINGS_MAX);
        let twin = earlier.find(|earlier| !self.is_paired[*earlier] && is_twin(*earlier));
        match twin {
            Some(twin) => self.is_paired[twin] = true,
            None => self.previous.set(at, latest.replace(at)),
        }
        twin
    }

    fn pair_below(&mut self, parent: usize, at: usize, is_twin: impl Fn(usize) -> bool) -> Option<usize> {
        let mut latest = self.last.get(parent);
        let twin = self.pair(at, &mut latest, is_twin);
        self.last.set(parent, latest);
        twin
    }
}

/// Whether the time of one of two spans encloses that of the other, as far as their clocks tell. `earlier` does not start later.
fn coincide(earlier: &Span, later: &Span) -> bool {
    let is_coarse = later.start_unix_nanos.is_multiple_of(COARSE_CLOCK_NANOS);
    let may_end_within = is_coarse
        && later.start_unix_nanos < earlier.end_unix_nanos()
        && later.duration_nanos < earlier.duration_nanos
        && later.end_unix_nanos() < earlier.end_unix_nanos().saturating_add(COARSE_CLOCK_NANOS);
    let ends_within = later.end_unix_nanos() <= earlier.end_unix_nanos() || may_end_within;
    later.start_unix_nanos == earlier.start_unix_nanos
        || (later.start_unix_nanos > earlier.start_unix_nanos && ends_within)
}

impl Trees<'_> {
    /// The layers of a call to a database, if it has a twin.
    pub(crate) fn call_twin(&self, at: usize, siblings: &mut Siblings) -> Option<Layers> {
        let span = &self.spans[at];
        let parent = self
            .local_parents
            .get(at)
            .filter(|_| self.shapes[at] == Shape::Database)?;
        let twin = siblings.pair_below(parent, at, |earlier| {
            let other = &self.spans[earlier];
            let systems = [other, span].map(|span| span.facts.database.text);
            other.library != span.library && (systems[0] == systems[1] || systems.contains(&0)) && coincide(other, span)
        })?;
        // The order of two spans that start together is that of their ids.
        Some(match span.duration_nanos > self.spans[twin].duration_nanos {
            true => Layers { outer: at, inner: twin },
            false => Layers { outer: twin, inner: at },
        })
    }

    /// Puts each server span that has a twin below it. The spans without a parent in their trace are siblings too: a view may hide
    /// their caller, or that exports no spans.
    pub(crate) fn nest_server_twins(&mut self) {
        let spans = self.spans;
        let mut siblings = Siblings::new(spans.len());
        let mut latest_orphan = None;
        for (at, span) in spans.iter().enumerate() {
            if span.kind != SERVER || self.shapes[at] != Shape::Server || span.is_root || span.is_declared_request() {
                continue;
            }
            let is_twin = |earlier: usize| {
                let other = &spans[earlier];
                let is_generic = |span: &Span| span.name.route == Route::Generic;
                let may_be_same = other.name == span.name || is_generic(other) || is_generic(span);
                other.service == span.service && other.library != span.library && may_be_same && coincide(other, span)
            };
            let twin = match self.parent(at) {
                Some(parent) => siblings.pair_below(parent, at, is_twin),
                None => {
                    latest_orphan.take_if(|latest: &mut usize| spans[*latest].trace != span.trace);
                    siblings.pair(at, &mut latest_orphan, is_twin)
                }
            };
            if twin.is_some() {
                self.local_parents.set(at, twin);
            }
        }
    }
}
