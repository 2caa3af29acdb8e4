//! Whether a span has failed by a rule, or by its own status, response code and events.

use conventions::StatusCode;

use crate::attributes::Mark;
use crate::rules::Rules;
use crate::span::{CLIENT, ERROR, PRODUCER, Span};
use crate::trees::Trees;
use crate::verdict::Failure;

impl Span {
    /// False only if the span has no sign of a failure, not even one that is excused: a view may hide the excuse. A trace without
    /// such signs has no failed span.
    #[inline]
    pub fn may_fail(&self, rules: &Rules) -> bool {
        let has_mark = [Mark::ErrorType, Mark::ErrorTag, Mark::Escaped]
            .into_iter()
            .any(|mark| self.facts.has(mark));
        let has_sign = self.status == ERROR || has_mark || self.facts.exceptions > 0;
        has_sign || self.ruled.may_fail || recorded_failure(self, rules).is_some()
    }

    /// Whether its status or its response's code is an error.
    pub(crate) fn reports_error(&self) -> bool {
        self.status == ERROR || self.facts.code().is_some_and(StatusCode::is_server_error)
    }
}

/// The decision of the tenant's lists of codes, unless a rule comes before them.
#[inline]
pub(crate) fn fails_by_list(span: &Span, rules: &Rules) -> Option<bool> {
    rules.is_failure(span.facts.code().filter(|_| span.ruled.failed.is_none())?)
}

pub(crate) fn is_failure_code(code: StatusCode, rules: &Rules) -> bool {
    rules.is_failure(code).unwrap_or_else(|| code.is_server_error())
}

#[inline]
pub(crate) fn own_failure(span: &Span, rules: &Rules) -> Option<Failure> {
    match span.ruled.failed {
        Some(has_failed) => has_failed.then_some(Failure::Rule),
        None => recorded_failure(span, rules),
    }
}

#[inline]
fn recorded_failure(span: &Span, rules: &Rules) -> Option<Failure> {
    let code = span.facts.code();
    if let Some(code) = code.filter(|code| is_failure_code(*code, rules)) {
        Some(Failure::Code(code))
    } else if is_excused(span, rules) {
        None
    } else if span.status == ERROR {
        Some(Failure::Status)
    } else if span.facts.has(Mark::ErrorType) && code.is_none() {
        Some(Failure::ErrorType)
    } else if span.facts.has(Mark::ErrorTag) {
        Some(Failure::ErrorTag)
    } else {
        has_escaped_exception(span).then_some(Failure::Exception)
    }
}

/// Whether the outcome is no failure, whatever the status of the span or of its layers says. A server that refuses a bad request
/// has done its work; the client has not got what it wanted.
pub(crate) fn is_excused(span: &Span, rules: &Rules) -> bool {
    let is_excusing = |code| match rules.is_failure(code) {
        Some(is_failure) => !is_failure,
        None => code.is_refusal() && !matches!(span.kind, CLIENT | PRODUCER),
    };
    span.facts.code().is_some_and(is_excusing) || span.facts.has(Mark::Skipped) || span.facts.has(Mark::ClientException)
}

/// `exception.escaped` is deprecated and mostly false, so an exception also counts if nothing follows it.
fn has_escaped_exception(span: &Span) -> bool {
    let facts = &span.facts;
    facts.has(Mark::Escaped)
        || match span.ruled.records_escape_twice {
            true => facts.exceptions >= 2,
            false => facts.has(Mark::EventAtEnd) && !facts.has(Mark::OtherEvent),
        }
}

/// The errors among the steps below a span.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Below {
    #[default]
    Nothing,
    Expected,
    Unexpected,
}

impl Trees<'_> {
    /// A framework records an exception on the handler's span, and only a status on the spans above it, up to the request. If a
    /// rule marks that exception as expected, they have not failed either.
    pub(crate) fn excuse_expected_errors(&mut self) {
        if !self.rules.table().sets_failed(false) {
            return;
        }
        let mut below = vec![Below::Nothing; self.spans.len()];
        for (at, span) in self.spans.iter().enumerate().rev() {
            if self.shapes[at].is_outgoing() {
                continue;
            }
            let verdict = &mut self.verdicts[at];
            let passes_on = below[at] == Below::Expected && span.facts.exceptions == 0 && span.ruled.failed.is_none();
            if passes_on {
                verdict.has_expected_error = verdict.failure.take().is_some();
            }
            let own = match verdict.failure {
                _ if span.ruled.failed == Some(false) && recorded_failure(span, self.rules).is_some() => {
                    Below::Expected
                }
                // A step with a response's code only repeats that of its request.
                None | Some(Failure::Code(_)) => below[at],
                Some(_) => Below::Unexpected,
            };
            if let Some(parent) = self.local_parents.get(at).filter(|_| !verdict.is_served()) {
                below[parent] = below[parent].max(own);
            }
        }
    }
}
