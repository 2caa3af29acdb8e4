//! The state of one classification, and the operations on layers that requests and calls share.

use crate::failure::{is_excused, own_failure};
use crate::rules::Rules;
use crate::shape::Shape;
use crate::span::Span;
use crate::verdict::{Call, Failure, Role, Verdict};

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
    rules: &'a Rules,
    pub(crate) shapes: Vec<Shape>,
    /// The parent, if it is in the same service.
    pub(crate) local_parents: Links,
    pub(crate) verdicts: Vec<Verdict>,
    /// For a wrapper: the layer that tells its outcome. That is the last one that has failed, or else the last.
    pub(crate) deputies: Links,
}

impl<'a> Trees<'a> {
    pub(crate) fn new(spans: &'a [Span], rules: &'a Rules) -> Self {
        let mut trees = Self {
            spans,
            rules,
            shapes: Vec::with_capacity(spans.len()),
            local_parents: Links::new(spans.len()),
            verdicts: Vec::with_capacity(spans.len()),
            deputies: Links::new(spans.len()),
        };
        for (at, span) in spans.iter().enumerate() {
            let parent = trees.parent(at).filter(|parent| spans[*parent].service == span.service);
            trees.local_parents.set(at, parent);
            trees.shapes.push(Shape::of(span));
            trees.verdicts.push(Verdict {
                failure: own_failure(span, rules),
                operation: span.name,
                ..Verdict::default()
            });
        }
        trees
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
        if !is_excused(&self.spans[at], self.rules) {
            self.verdicts[at].failure.get_or_insert(reason);
        }
    }

    /// Lets the inner layers count in place of the outer ones, which may each have several. `layers` ascend by `inner`.
    pub(crate) fn unwrap(&mut self, layers: &[Layers]) {
        for &Layers { outer, inner } in layers {
            if self.has_failed(inner) || self.deputies.get(outer).is_none_or(|known| !self.has_failed(known)) {
                self.deputies.set(outer, Some(inner));
            }
        }
        for &Layers { outer, inner } in layers {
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
            self.verdicts[outer] = Verdict {
                role: Role::Detail,
                call: None,
                is_wrapper: true,
                ..self.verdicts[outer]
            };
        }
    }
}
