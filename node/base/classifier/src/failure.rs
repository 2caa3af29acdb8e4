//! Whether a span has failed by its own status, response code and events.

use conventions::StatusCode;

use crate::attributes::Mark;
use crate::libraries::ScopeQuirk;
use crate::rules::Rules;
use crate::span::{CLIENT, ERROR, PRODUCER, SERVER, Span};
use crate::verdict::Failure;

impl Span {
    /// False only if the span has no sign of a failure, not even one that is excused: a view may hide the excuse. A trace without
    /// such signs has no failed span.
    #[inline]
    pub fn may_fail(&self, rules: &Rules) -> bool {
        let has_mark = [Mark::ErrorType, Mark::Escaped]
            .into_iter()
            .any(|mark| self.facts.has(mark));
        self.status == ERROR || has_mark || self.facts.exceptions > 0 || own_failure(self, rules).is_some()
    }
}

pub(crate) fn is_failure_code(code: StatusCode, rules: &Rules) -> bool {
    rules.is_failure(code).unwrap_or_else(|| code.is_server_error())
}

pub(crate) fn own_failure(span: &Span, rules: &Rules) -> Option<Failure> {
    let code = span.facts.code();
    if let Some(code) = code.filter(|code| is_failure_code(*code, rules)) {
        Some(Failure::Code(code))
    } else if is_excused(span, rules) {
        None
    } else if span.status == ERROR {
        Some(Failure::Status)
    } else if span.facts.has(Mark::ErrorType) && code.is_none() {
        Some(Failure::ErrorType)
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
        || match span.library.quirk {
            Some(ScopeQuirk::RecordsEscapeTwice) if span.kind == SERVER => facts.exceptions >= 2,
            _ => facts.has(Mark::EventAtEnd) && !facts.has(Mark::OtherEvent),
        }
}
