//! The quantities that are measured for each request.

use query::links::SpanRef;

/// The address of a failed call that names none, as gRPC's when no connection was made.
pub const NO_ADDRESS: &str = "?";
/// The keys of [`Fact::Place`], narrowest first.
pub const PLACES: [&str; 4] = ["pod", "node", "zone", "version"];

/// The spans of a request that are alike.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Spans {
    /// Empty unless the request is a whole trace.
    pub service: String,
    pub name: String,
    /// The other end of a call; empty for other spans, and if it is unknown.
    pub peer: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerKind {
    Unknown,
    Database,
    /// A server with another protocol.
    Remote,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fact {
    /// 1 if the request's first span failed.
    Failed,
    /// 1 if such a span failed and none of its descendants did. The message has the error's type, and no numbers.
    Error {
        spans: Spans,
        message: String,
    },
    /// The number of client and producer spans.
    Calls(Spans),
    /// Calls that follow a failed one of the same name and peer. Only used for wording.
    Retries(Spans),
    /// The number of calls on the critical path. Detects concurrent calls that have become sequential, however short each is.
    Awaited,
    /// Milliseconds of the whole request.
    Duration,
    /// Milliseconds on the critical path that no child span covers.
    Time(Spans),
    /// 1 if a span has this value.
    Attribute {
        key: String,
        value: String,
    },
    /// [`Fact::Transit`] of the call to the request itself.
    TransitIn,
    /// Milliseconds that calls take beyond the spans of their callees: in networks, proxies and queues of connections. The caller is
    /// empty unless the request is a whole trace.
    Transit {
        callee: String,
        call: String,
        caller: String,
    },
    /// Milliseconds on the critical path that are not spent on calls to other traced pods.
    Own,
    /// 1 if a request with a generic name is for this path. Tells endpoints apart.
    Path(String),
    /// 1 if such a request reaches a callee's span of this name.
    Reaches(String),
    /// 1 if the request ran in this pod, node, zone or version.
    Place {
        key: String,
        value: String,
    },
    /// How many such requests the trace waited for; less than 1 for one beside the critical path. In a rollout, the
    /// requests of the trace that the row stands for, if there are several.
    Weight,
    /// Milliseconds that a message waited for its consumer.
    Lag {
        queue: String,
    },
    /// The number of calls to language models.
    Steps,
    InputTokens,
    OutputTokens,
    /// Milliseconds from the start of a call to that of its callee, with the offset between their clocks.
    Queued,
    /// Milliseconds of the longest successful one of these calls.
    RoundTrip {
        spans: Spans,
        kind: PeerKind,
    },
    /// Milliseconds of the longest failed one.
    Failure {
        spans: Spans,
        address: String,
    },
    /// 1 if the request was sent to this address.
    Address(String),
    /// 1 if the request enters the traced system: from a queue, or else from outside.
    Entry {
        queue: Option<String>,
    },
    /// 1 if the request sends a message.
    Sent {
        queue: String,
    },
    /// Milliseconds from the start of the trace to a consumer that links to this span.
    Link {
        span: SpanRef,
        queue: String,
    },
    /// Milliseconds in the spans of this name and statement. Only in a scan for details.
    Statement {
        name: String,
        statement: String,
    },
    /// 1 if a span of this name has the error, with its numbers. Only in a scan for details.
    Example {
        statement: String,
        name: String,
        message: String,
    },
}

/// The kind of a [`Fact`], which decides how its values are added and tested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Measure {
    Failed,
    Error,
    Calls,
    Retries,
    Awaited,
    Duration,
    Time,
    Attribute,
    Transit,
    Own,
    /// 1 if a request lacks a call that it usually makes. Derived from `Calls` when tables are compared.
    Missing,
    Route,
    Place,
    Weight,
    Lag,
    Steps,
    Tokens,
    Queued,
    RoundTrip,
    Failure,
    Address,
    Entry,
    Sent,
    Link,
    Statement,
    Example,
}

impl Fact {
    #[inline]
    pub fn measure(&self) -> Measure {
        match self {
            Self::Failed => Measure::Failed,
            Self::Error { .. } => Measure::Error,
            Self::Calls(_) => Measure::Calls,
            Self::Retries(_) => Measure::Retries,
            Self::Awaited => Measure::Awaited,
            Self::Duration => Measure::Duration,
            Self::Time(_) => Measure::Time,
            Self::Attribute { .. } => Measure::Attribute,
            Self::TransitIn | Self::Transit { .. } => Measure::Transit,
            Self::Own => Measure::Own,
            Self::Path(_) | Self::Reaches(_) => Measure::Route,
            Self::Place { .. } => Measure::Place,
            Self::Weight => Measure::Weight,
            Self::Lag { .. } => Measure::Lag,
            Self::Steps => Measure::Steps,
            Self::InputTokens | Self::OutputTokens => Measure::Tokens,
            Self::Queued => Measure::Queued,
            Self::RoundTrip { .. } => Measure::RoundTrip,
            Self::Failure { .. } => Measure::Failure,
            Self::Address(_) => Measure::Address,
            Self::Entry { .. } => Measure::Entry,
            Self::Sent { .. } => Measure::Sent,
            Self::Link { .. } => Measure::Link,
            Self::Statement { .. } => Measure::Statement,
            Self::Example { .. } => Measure::Example,
        }
    }

    pub fn attribute(key: &str, value: &str) -> Self {
        Self::Attribute {
            key: key.to_owned(),
            value: value.to_owned(),
        }
    }

    pub fn spans(&self) -> Option<&Spans> {
        match self {
            Self::Calls(spans) | Self::Retries(spans) | Self::Time(spans) => Some(spans),
            Self::Error { spans, .. } | Self::RoundTrip { spans, .. } | Self::Failure { spans, .. } => Some(spans),
            _ => None,
        }
    }

    /// See [`Spans::service`].
    pub fn service(&self) -> &str {
        self.spans().map_or("", |spans| &spans.service)
    }

    /// See [`Spans::peer`].
    pub fn peer(&self) -> &str {
        self.spans().map_or("", |spans| &spans.peer)
    }

    /// The name of its spans, or its key; empty for a fact of the whole request.
    pub fn name(&self) -> &str {
        match self {
            Self::Attribute { key, .. } | Self::Place { key, .. } => key,
            Self::Transit { call, .. } => call,
            Self::Reaches(name) | Self::Statement { name, .. } | Self::Example { name, .. } => name,
            _ => self.spans().map_or("", |spans| &spans.name),
        }
    }

    /// The text that tells it from other facts of its measure and name, as the `detail` of a finding does.
    pub fn detail(&self) -> &str {
        match self {
            Self::Error { message, .. } | Self::Example { message, .. } => message,
            Self::Attribute { value, .. } | Self::Place { value, .. } | Self::Path(value) => value,
            Self::Transit { caller, .. } => caller,
            Self::Lag { queue }
            | Self::Sent { queue }
            | Self::Link { queue, .. }
            | Self::Entry { queue: Some(queue) } => queue,
            Self::Failure { address, .. } | Self::Address(address) => address,
            Self::Statement { statement, .. } => statement,
            Self::Steps => "model",
            Self::InputTokens => "input",
            Self::OutputTokens => "output",
            _ => self.peer(),
        }
    }
}

impl Measure {
    pub(crate) const COUNT: usize = Self::Example as usize + 1;

    /// Whether values are 0 or 1.
    pub fn is_binary(self) -> bool {
        matches!(
            self,
            Self::Failed | Self::Error | Self::Attribute | Self::Missing | Self::Route | Self::Place
        ) || matches!(self, Self::Address | Self::Entry | Self::Sent | Self::Example)
    }

    /// Whether several values in one request give the largest, and not their sum.
    pub fn is_maximum(self) -> bool {
        self.is_binary() || matches!(self, Self::Lag | Self::RoundTrip | Self::Failure | Self::Link)
    }

    /// Whether the measure only explains the differences of others, so that it gets no column in a table.
    pub(crate) fn is_context(self) -> bool {
        self >= Self::Queued
    }

    /// Whether the measure only describes a request, so that its changes are no findings.
    pub(crate) fn is_descriptive(self) -> bool {
        matches!(self, Self::Retries | Self::Route | Self::Place | Self::Weight)
    }

    pub fn is_time(self) -> bool {
        matches!(
            self,
            Self::Duration | Self::Time | Self::Transit | Self::Own | Self::Lag
        )
    }
}
