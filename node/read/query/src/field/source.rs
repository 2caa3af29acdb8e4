//! Where the value of an intrinsic comes from. The table in [`super`] gives each intrinsic a [`Source`].
//!
//! Invariant: the code that reads a value matches these enums without a wildcard, so that a new variant compiles only with its case.

use crate::source::ColumnRef;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A column of the chunk.
    Column(ColumnRef),
    Computed(Computed),
    /// The span's [`model::llm::Step`].
    Step(StepValue),
    /// The step's tokens at the query's prices.
    Cost,
    /// The [attributes](super::Intrinsic::attribute_keys) of the span, or else of its nearest ancestor that has one.
    Inherited,
    /// The span's [`classifier::SpanClassification`].
    Verdict(VerdictValue),
    /// The verdicts of the span and of its relatives.
    ErrorOrigin,
    /// A [`fingerprint`] of the span's texts.
    Template(Template),
}

/// A value that follows from the ids, times and roots of a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Computed {
    TraceId,
    ParentId,
    TraceDuration,
    RootName,
    RootService,
    InTree(TreeValue),
}

/// A value that follows from a span's place in its tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TreeValue {
    Parent,
    Wait,
    ChildCount,
    NestedSetLeft,
    NestedSetRight,
    NestedSetParent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepValue {
    Name(StepName),
    /// The position for [`model::llm::Call::count`].
    Tokens(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepName {
    Model,
    Provider,
    Tool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VerdictValue {
    Role,
    Failed,
    Failure,
    Operation,
    OperationPattern,
    Entry,
    Peer,
    PeerType,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Template {
    Error,
    Statement,
    StatementId,
}

impl Computed {
    /// Whether all spans of a trace have the same value.
    pub(crate) fn is_of_trace(self) -> bool {
        match self {
            Self::TraceId | Self::TraceDuration | Self::RootName | Self::RootService => true,
            Self::ParentId | Self::InTree(_) => false,
        }
    }
}

impl Source {
    /// Whether a span's value depends on other spans of its trace.
    pub(super) fn needs_whole_trace(&self) -> bool {
        match self {
            Self::Column(_) => false,
            Self::Computed(computed) => !matches!(computed, Computed::TraceId | Computed::ParentId),
            // Another span may describe the same model call.
            Self::Step(value) => *value != StepValue::Name(StepName::Tool),
            Self::Cost | Self::Inherited | Self::Verdict(_) | Self::ErrorOrigin | Self::Template(_) => true,
        }
    }

    /// Whether a part of a span can add a value ([`model::parts`]).
    pub(super) fn is_added_by_parts(&self) -> bool {
        use ColumnRef::{EventName, EventTimeSinceStart, LinkSpanId, LinkTraceId, Status, StatusMessage};
        match self {
            Self::Column(column) => matches!(
                column,
                Status | StatusMessage | EventName | EventTimeSinceStart | LinkTraceId | LinkSpanId
            ),
            Self::Computed(_) => false,
            Self::Step(_) | Self::Cost | Self::Inherited | Self::Verdict(_) | Self::ErrorOrigin | Self::Template(_) => {
                true
            }
        }
    }
}
