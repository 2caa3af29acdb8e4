//! The parts of the reference evaluator that look beyond one trace or one key: links, and conditions on any attribute.

use query::ast::{Expr, LinkDirection, Pipeline, SpansetExpr, Stage};
use query::field::{Field, Intrinsic, PRECEDENCE};
use query::value::{CompareOp, Static};

use super::{Set, Trace, traces};
use crate::spans::Span;

fn links_to(source: &Span, target: &Span) -> bool {
    let mut links = source.links.iter();
    links.any(|link| (link.trace, link.span) == (target.trace, target.id))
}

impl Trace {
    /// The spans of all traces that `side` selects.
    fn selected_anywhere(&self, side: &SpansetExpr) -> Vec<Span> {
        let of_trace = |trace: Trace| {
            let (spans, attributes) = ((0..trace.spans.len()).collect(), Vec::new());
            trace.ask(&Pipeline {
                stages: vec![Stage::Spanset(side.clone())],
            });
            let sets = trace.spanset(side, &Set { spans, attributes });
            Vec::from_iter(
                sets.into_iter()
                    .flat_map(|set| set.spans)
                    .map(|at| trace.spans[at].clone()),
            )
        };
        traces(&self.store).into_iter().flat_map(of_trace).collect()
    }

    /// The spans of `input` that a link operator returns. Spans with one id are not told apart.
    pub(super) fn linked(
        &self,
        (direction, is_union): (LinkDirection, bool),
        (lhs, rhs): (&SpansetExpr, &SpansetExpr),
        input: &Set,
    ) -> Vec<usize> {
        let (left, right, mut returned) = (self.selected_anywhere(lhs), self.selected_anywhere(rhs), Vec::new());
        for (left, right) in left
            .iter()
            .flat_map(|left| right.iter().map(move |right| (left, right)))
        {
            let is_linked = match direction {
                LinkDirection::To => links_to(left, right),
                LinkDirection::From => links_to(right, left),
            };
            returned.extend(is_linked.then_some((right.trace, right.id)));
            returned.extend((is_linked && is_union).then_some((left.trace, left.id)));
        }
        let is_returned = |at: &usize| returned.contains(&(self.spans[*at].trace, self.spans[*at].id));
        input.spans.iter().copied().filter(is_returned).collect()
    }

    /// For each link to a finished span, the time since its end; ascending.
    pub(super) fn waits(&self, span: &Span) -> Vec<Static> {
        let wait = |link: &crate::spans::Link| {
            let mut finished = self.store.iter().filter(|target| !target.is_running());
            let target = finished.find(|target| (target.trace, target.id) == (link.trace, link.span))?;
            Some(span.start.saturating_sub(target.end()) as i64)
        };
        let mut waits: Vec<i64> = span.links.iter().filter_map(wait).collect();
        waits.sort_unstable();
        waits.into_iter().map(Static::Duration).collect()
    }

    /// Whether a comparison holds for one of the span's fields in `scope`.
    pub(super) fn holds_for_any(&self, scope: Option<model::Scope>, op: CompareOp, value: &Expr, at: usize) -> bool {
        let span = &self.spans[at];
        let lists = [&span.attributes, &span.resource, &span.library_attributes].into_iter();
        let lists = lists.chain(span.events.iter().map(|event| &event.attributes));
        let keys = lists.chain(span.links.iter().map(|link| &link.attributes)).flatten();
        let scopes = scope.map_or(PRECEDENCE.to_vec(), |scope| vec![scope]);
        let attributes = keys.flat_map(|(key, _)| scopes.iter().map(|scope| Field::attribute(Some(*scope), key)));
        let message = (!span.message.is_empty()).then_some(Intrinsic::StatusMessage);
        let texts = [Intrinsic::Name, Intrinsic::EventName].into_iter().chain(message);
        let mut fields = attributes.chain(texts.filter(|_| scope.is_none()).map(Field::intrinsic));
        fields.any(|field| {
            let (lhs, rhs) = (Expr::Field(field).into(), value.clone().into());
            self.is_true(&Expr::Compare { op, lhs, rhs }, at)
        })
    }
}
