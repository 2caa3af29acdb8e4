//! The state of one classification, and the operations on layers that requests and calls share.

use crate::Classifier;
use crate::attributes::Mark;
use crate::failure::{fails_by_list, is_excused, own_failure};
use crate::rules::Rules;
use crate::shape::{Shape, is_open_connection};
use crate::span::Span;
use crate::verdict::{Basis, Call, Failure, Role, SpanClassification};

/// JavaScript's SDK takes starts from a clock of whole milliseconds.
const CLOCK_ERROR_NANOS: u64 = 2_000_000;

/// For each span, the position of another.
pub(crate) struct Links(Vec<u32>);

impl Links {
    pub(crate) fn new(spans: usize) -> Self {
        Self(vec![u32::MAX; spans])
    }

    #[inline]
    pub(crate) fn get(&self, at: usize) -> Option<usize> {
        Some(self.0[at]).filter(|to| *to != u32::MAX).map(|to| to as usize)
    }

    #[inline]
    pub(crate) fn set(&mut self, at: usize, to: Option<usize>) {
        self.0[at] = to.map_or(u32::MAX, |to| to as u32);
    }
}

/// Two spans that record the same request or call.
#[derive(Clone, Copy)]
pub(crate) struct Layers {
    pub(crate) outer: usize,
    pub(crate) inner: usize,
}

/// All lists are by position in `spans`.
pub(crate) struct Trees<'a> {
    pub(crate) spans: &'a [Span],
    pub(crate) rules: &'a Rules,
    /// The service that each span works for, which is not a sidecar's own. Empty without sidecars.
    pub(crate) services: Vec<u32>,
    pub(crate) shapes: Vec<Shape>,
    /// The parent, if it is in the same service. A server span beside its outer layer has that one instead.
    pub(crate) local_parents: Links,
    pub(crate) verdicts: Vec<SpanClassification>,
    /// For a wrapper: the layer that tells its outcome. That is the last one that has failed, or else the last.
    pub(crate) deputies: Links,
}

impl<'a> Trees<'a> {
    pub(crate) fn new(spans: &'a [Span], classifier: &'a Classifier) -> Self {
        let rules = &*classifier.rules;
        let mut trees = Self {
            spans,
            rules,
            services: Vec::new(),
            shapes: Vec::with_capacity(spans.len()),
            local_parents: Links::new(spans.len()),
            verdicts: Vec::with_capacity(spans.len()),
            deputies: Links::new(spans.len()),
        };
        let mut has_mesh = false;
        for (at, span) in spans.iter().enumerate() {
            let parent = trees.parent(at).filter(|parent| spans[*parent].service == span.service);
            trees.local_parents.set(at, parent);
            let mut shape = Shape::of(span);
            let mut basis = None;
            if shape == Shape::Step && is_open_connection(span) {
                basis = Some(Basis::OpenConnection);
            } else if shape == Shape::Internal && span.duration_nanos == 0 && parent.is_none() {
                shape = Shape::Step;
                basis = Some(Basis::Instant);
            }
            has_mesh |= span.facts.mesh_service != 0;
            trees.shapes.push(shape);
            trees.verdicts.push(SpanClassification {
                failure: own_failure(span, rules),
                operation: span.operation,
                basis,
                ruling: span.ruled.ruling,
                fails_by_list: fails_by_list(span, rules),
                ..SpanClassification::default()
            });
        }
        if has_mesh {
            trees.adopt_sidecars(classifier);
        }
        trees
    }

    #[inline]
    pub(crate) fn service(&self, at: usize) -> u32 {
        self.services.get(at).copied().unwrap_or(self.spans[at].service)
    }

    #[inline]
    pub(crate) fn parent(&self, at: usize) -> Option<usize> {
        Some(self.spans[at].parent as usize).filter(|parent| *parent < at)
    }

    /// A span that starts after another has ended only inherits its context, and is no layer of it.
    pub(crate) fn starts_within(&self, inner: usize, outer: usize) -> bool {
        self.spans[inner].start_unix_nanos <= self.spans[outer].end_unix_nanos().saturating_add(CLOCK_ERROR_NANOS)
    }

    pub(crate) fn has_failed(&self, at: usize) -> bool {
        self.verdicts[at].failure.is_some()
    }

    /// Gives a span the failure of a relative, unless it has an outcome of its own.
    pub(crate) fn fail(&mut self, at: usize, reason: Failure) {
        let is_decided = self.spans[at].ruled.failed.is_some() || self.verdicts[at].has_expected_error;
        if !is_decided && !is_excused(&self.spans[at], self.rules) {
            self.verdicts[at].failure.get_or_insert(reason);
        }
    }

    /// Notes that two spans record the same work. A proxy has good reason to, unlike a second library.
    pub(crate) fn note_duplicate(&mut self, Layers { outer, inner }: Layers) {
        let is_proxy = |at: usize| self.spans[at].facts.has(Mark::Proxy);
        self.verdicts[inner].is_duplicate = !is_proxy(outer) && !is_proxy(inner);
        self.verdicts[inner].outer_layer = Some(outer as u32);
    }

    /// Lets the inner layers count in place of the outer ones, which may each have several. `layers` ascend by `inner`.
    pub(crate) fn unwrap(&mut self, layers: &[Layers]) {
        for &Layers { outer, inner } in layers {
            if self.has_failed(inner) || self.deputies.get(outer).is_none_or(|known| !self.has_failed(known)) {
                self.deputies.set(outer, Some(inner));
            }
        }
        for &Layers { outer, inner } in layers {
            self.verdicts[inner].outer_layer = Some(outer as u32);
            if self.has_failed(outer) && self.deputies.get(outer) == Some(inner) {
                self.fail(inner, Failure::OuterLayer);
            }
            if let Some(named) = self.verdicts[outer].call
                && let Some(call @ Call { name: 0, .. }) = &mut self.verdicts[inner].call
                && call.peer == named.peer
            {
                call.name = named.name;
            }
        }
        for &Layers { outer, inner } in layers.iter().rev() {
            if self.deputies.get(outer) == Some(inner) {
                self.deputies.set(outer, self.deputies.get(inner).or(Some(inner)));
            }
            self.verdicts[outer] = SpanClassification {
                role: Role::Detail,
                call: None,
                is_wrapper: true,
                basis: Some(Basis::OuterLayer),
                ..self.verdicts[outer]
            };
        }
    }
}
