//! Finds where each error of a trace began, and the span that describes it.
//!
//! A failure usually marks every span above it too, so it began at a failed span without a failed descendant. The exception that
//! has failed a request counts too, unless a request below it has failed: any other error below it may have been handled.
//! A [`Witness`] lends its reason, and is no origin.
//!
//! Invariant: an error that spans of one service pass on has one origin.

use crate::verdict::{Failure, Role, SpanClassification, Witness};

/// A span of a trace in which parents precede their children, and siblings ascend by start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Outcome {
    pub parent: Option<u32>,
    pub has_local_parent: bool,
    /// This and the next three are those of its [`crate::SpanClassification`].
    pub role: Role,
    pub failure: Option<Failure>,
    pub outer_layer: Option<u32>,
    pub witness: Option<Witness>,
    /// `None` unless the span [may tell an error](SpanClassification::may_tell_error), and its texts give a [`Reason`].
    pub reason: Option<Reason>,
}

impl Outcome {
    /// Without its parent and its reason.
    pub fn of(verdict: &SpanClassification) -> Self {
        let of_error = Self {
            role: verdict.role,
            failure: verdict.failure,
            outer_layer: verdict.outer_layer.filter(|_| verdict.failure.is_some()),
            witness: verdict.witness,
            ..Self::default()
        };
        if verdict.may_tell_error() {
            of_error
        } else {
            Self::default()
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reason {
    /// The [`fingerprint::id`] of the error's [headline](fingerprint::ErrorTexts::headline).
    pub id: u64,
    pub is_thrown: bool,
}

impl Reason {
    /// `None` unless the texts tell one.
    pub fn of(texts: &fingerprint::ErrorTexts<'_>) -> Option<Self> {
        texts.tells_reason().then(|| Self {
            id: fingerprint::id(&texts.headline()),
            is_thrown: texts.is_thrown(),
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Origin {
    /// The failure is the first of its branch of the trace.
    Trace,
    /// The failure is only the first that its service has seen.
    Service,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attribution {
    pub origin: Option<Origin>,
    /// The span of the same service whose texts are the span's error: itself, or else the last failed one or witness below it that tells a
    /// reason, or an outer layer.
    pub described_by: u32,
}

/// The failures among some descendants of a span.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Failed {
    #[default]
    Nothing,
    Step,
    Request,
}

#[derive(Clone, Copy, Default)]
struct Below {
    in_trace: Failed,
    in_service: Failed,
}

/// One attribution for each span.
pub fn attribute_errors(spans: &[Outcome]) -> Vec<Attribution> {
    let mut spans = with_twins_nested(spans);
    hear_witnesses(&mut spans);
    let causes = causes(&spans);
    let mut has_failed_request = vec![false; spans.len()];
    for (span, cause) in spans.iter().zip(&causes) {
        let is_thrown = |at: usize| spans[at].reason.is_some_and(|reason| reason.is_thrown);
        if let Some(cause) = cause.filter(|cause| span.role == Role::Request && is_thrown(*cause)) {
            let mut at_and_above = std::iter::successors(Some(cause), |at| Some(spans[*at].parent? as usize));
            let failed = at_and_above.find(|at| spans[*at].failure.is_some());
            has_failed_request[failed.unwrap_or(cause)] = true;
        }
    }
    let mut origins = vec![None; spans.len()];
    let mut below = vec![Below::default(); spans.len()];
    for (at, span) in spans.iter().enumerate().rev() {
        let own = match span.failure {
            Some(_) if span.role == Role::Request => Failed::Request,
            Some(_) if !repeats_response(span, &spans) => Failed::Step,
            _ => Failed::Nothing,
        };
        let rank = if has_failed_request[at] {
            Failed::Request
        } else {
            own.min(Failed::Step)
        };
        let Below { in_trace, in_service } = below[at];
        origins[at] = (in_trace < rank)
            .then_some(Origin::Trace)
            .or((in_service < rank).then_some(Origin::Service));
        if let Some(parent) = span.parent.map(|parent| &mut below[parent as usize]) {
            parent.in_trace = parent.in_trace.max(in_trace).max(own);
            if span.has_local_parent {
                parent.in_service = parent.in_service.max(in_service).max(own);
            }
        }
    }
    let attribution = |at: usize| {
        let outer_layer = spans[at]
            .outer_layer
            .filter(|outer| spans[*outer as usize].reason.is_some());
        let cause = causes[at].map(|cause| cause as u32);
        Attribution {
            origin: origins[at],
            described_by: cause
                .or(outer_layer.filter(|_| spans[at].failure.is_some()))
                .unwrap_or(at as u32),
        }
    };
    (0..spans.len()).map(attribution).collect()
}

/// Leaves a last step only its exception, and a connection only a reason that its parent lacks.
fn hear_witnesses(spans: &mut [Outcome]) {
    for at in 0..spans.len() {
        let is_told_above = spans[at]
            .parent
            .is_some_and(|parent| spans[parent as usize].reason.is_some());
        let span = &mut spans[at];
        match span.witness {
            Some(Witness::LastStep) => span.reason = span.reason.filter(|reason| reason.is_thrown),
            Some(Witness::Connection) => {
                span.reason = span.reason.filter(|_| !is_told_above);
                span.failure = None;
            }
            None => {}
        }
    }
}

/// Puts the later of two layers that lie side by side below the earlier.
fn with_twins_nested(spans: &[Outcome]) -> Vec<Outcome> {
    let mut nested = spans.to_vec();
    for (at, span) in (0..).zip(spans) {
        if let Some(outer) = span
            .outer_layer
            .filter(|outer| spans[*outer as usize].parent == span.parent)
        {
            let later = &mut nested[outer.max(at) as usize];
            later.parent = Some(outer.min(at));
            later.has_local_parent = true;
        }
    }
    nested
}

/// For each failed span: the lowest span with its reason, or with the last reason below it if it has none.
fn causes(spans: &[Outcome]) -> Vec<Option<usize>> {
    let mut last_below = vec![None::<usize>; spans.len()];
    let mut causes = vec![None; spans.len()];
    for (at, span) in spans.iter().enumerate().rev() {
        let is_own = |reason: Reason| {
            last_below[at]
                .and_then(|cause| spans[cause].reason)
                .is_none_or(|below| below.id != reason.id)
        };
        let cause = if span.reason.is_some_and(is_own) {
            Some(at)
        } else {
            last_below[at]
        };
        causes[at] = cause.filter(|_| span.failure.is_some());
        if let Some(parent) = span
            .parent
            .filter(|_| span.has_local_parent && span.role != Role::Request)
        {
            last_below[parent as usize] = last_below[parent as usize].or(cause);
        }
    }
    causes
}

/// Whether a step only has the status of its request's response, like ASGI's `http send`.
fn repeats_response(span: &Outcome, spans: &[Outcome]) -> bool {
    let parent = span
        .parent
        .filter(|_| span.has_local_parent)
        .map(|parent| &spans[parent as usize]);
    span.role == Role::Detail
        && span.reason.is_none()
        && matches!(span.failure, Some(Failure::Code(_)))
        && parent.is_some_and(|parent| parent.failure == span.failure)
}
