//! Ingest limits per request and per span, and the counts of rejections and truncations.
//!
//! Out of scope: the messages to exporters ([`super::partial_success`]).

use model::TraceId;
use model::limit::Limit;

use super::check::Findings;

/// The policy for a span that exceeds a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Oversize {
    /// The excess is truncated and the exporter gets a warning.
    #[default]
    Truncate,
    /// The span is rejected and reported to the exporter.
    Reject,
}

/// The limits of one tenant at one moment. Plain data: `datastore` fills it from settings and clock.
///
/// All maxima are inclusive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IngestLimits {
    /// Attributes of a span, and also of a resource, a scope, an event or a link.
    pub attributes_max: usize,
    /// Events of a span.
    pub events_max: usize,
    /// Links of a span.
    pub links_max: usize,
    /// Bytes of an attribute key.
    pub key_bytes_max: usize,
    /// Bytes of one string or bytes value, nested ones included.
    pub value_bytes_max: usize,
    /// Bytes of one span, and also of one resource or scope; never more than [`crate::frame::SPAN_BYTES_CEILING`].
    /// Larger ones have their values truncated further, and are rejected if still too large.
    pub span_bytes_max: usize,
    /// Attributes and list members in one request, at any depth. A request with more is refused entirely.
    pub nodes_max: usize,
    /// The policy for a span that exceeds these limits.
    pub oversize: Oversize,
    /// A span that ended and started before this is rejected; zero accepts any age. A span without times is accepted.
    pub oldest_unix_nanos: u64,
    /// The time of receipt, which is the start of a span that has no other time; zero leaves such a span without a
    /// start.
    pub received_unix_nanos: u64,
}

impl Default for IngestLimits {
    /// Generous defaults, under which ordinary instrumentation is never truncated.
    fn default() -> Self {
        Self {
            attributes_max: 10_000,
            events_max: 1000,
            links_max: 1000,
            key_bytes_max: 256,
            value_bytes_max: 2 << 20,
            span_bytes_max: 3 << 20,
            nodes_max: super::NODES_MAX,
            oversize: Oversize::Truncate,
            oldest_unix_nanos: 0,
            received_unix_nanos: 0,
        }
    }
}

/// Nested lists and maps below an attribute, the attribute's own value included.
pub const VALUE_DEPTH_MAX: usize = 32;

/// Why a span was rejected. The text is for the exporter; [`Rejection::label`] is for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Rejection {
    /// The trace id is not 16 bytes or all zero.
    #[error("trace id is not 16 bytes, or is all zeros")]
    TraceId,
    /// The span id is not 8 bytes or all zero.
    #[error("span id is not 8 bytes, or is all zeros")]
    SpanId,
    /// Older than the tenant's retention.
    #[error("span is older than the retention")]
    TooOld,
    /// The span alone, its resource or its scope is too large.
    #[error("span, resource or scope is too large")]
    SpanBytes,
    /// Too many attributes, under [`Oversize::Reject`].
    #[error("too many attributes")]
    Attributes,
    /// Too many events, under [`Oversize::Reject`].
    #[error("too many events")]
    Events,
    /// Too many links, under [`Oversize::Reject`].
    #[error("too many links")]
    Links,
    /// A key too long, under [`Oversize::Reject`].
    #[error("attribute key is too long")]
    Key,
    /// A value too long, under [`Oversize::Reject`].
    #[error("attribute value is too long")]
    Value,
    /// The trace has reached its limit of live spans or bytes.
    #[error("trace is too large")]
    TraceSize,
}

impl Rejection {
    /// Every reason in the order of declaration, which is that of [`Outcome::rejections`].
    pub const ALL: [Self; 10] = [
        Self::TraceId,
        Self::SpanId,
        Self::TooOld,
        Self::SpanBytes,
        Self::Attributes,
        Self::Events,
        Self::Links,
        Self::Key,
        Self::Value,
        Self::TraceSize,
    ];

    /// The `reason` label of the discarded-spans counter; the first two and the last are Tempo's.
    pub fn label(self) -> &'static str {
        match self {
            Self::TraceId => "invalid_trace_id",
            Self::SpanId => "invalid_span_id",
            Self::TooOld => "too_old",
            Self::SpanBytes => "span_too_large",
            Self::Attributes => "too_many_attributes",
            Self::Events => "too_many_events",
            Self::Links => "too_many_links",
            Self::Key => "attribute_key_too_long",
            Self::Value => "attribute_value_too_long",
            Self::TraceSize => "trace_too_large",
        }
    }
}

/// Counts of items over their limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Excess {
    /// Attributes beyond the number allowed.
    pub attributes: u64,
    /// Events beyond the number allowed.
    pub events: u64,
    /// Links beyond the number allowed.
    pub links: u64,
    /// Keys too long.
    pub keys: u64,
    /// Values too long.
    pub values: u64,
}

impl Excess {
    /// Each part and its name in metrics.
    pub fn parts(&self) -> [(&'static str, u64); 5] {
        let Self {
            attributes,
            events,
            links,
            keys,
            values,
        } = *self;
        [
            ("attributes", attributes),
            ("events", events),
            ("links", links),
            ("keys", keys),
            ("values", values),
        ]
    }

    /// Whether nothing was beyond a limit.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// The reason that a span with this excess is rejected for.
    pub(super) fn rejection(&self) -> Rejection {
        match self {
            Self { attributes: 1.., .. } => Rejection::Attributes,
            Self { events: 1.., .. } => Rejection::Events,
            Self { links: 1.., .. } => Rejection::Links,
            Self { keys: 1.., .. } => Rejection::Key,
            _ => Rejection::Value,
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.attributes += other.attributes;
        self.events += other.events;
        self.links += other.links;
        self.keys += other.keys;
        self.values += other.values;
    }
}

/// Counts of repairs to accepted spans, and of truncations caused by the total size of a span or trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RepairCounts {
    /// Strings whose invalid UTF-8 was replaced by U+FFFD.
    pub texts: u64,
    /// Spans without a start, which were given one.
    pub starts: u64,
    /// Values that were truncated because their span, resource or scope was too large as a whole.
    pub large: u64,
    /// Values that were truncated because their trace was becoming too large.
    pub crowded: u64,
}

impl RepairCounts {
    /// Each part and its name in metrics.
    pub fn parts(&self) -> [(&'static str, u64); 4] {
        let Self {
            texts,
            starts,
            large,
            crowded,
        } = *self;
        [
            ("invalid_utf8", texts),
            ("no_start_time", starts),
            ("values_of_large_spans", large),
            ("values_of_large_traces", crowded),
        ]
    }
}

/// The outcome of a fully parsed request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// Spans in the request.
    pub received: u64,
    /// Spans rejected, by [`Rejection::ALL`].
    pub rejections: [u64; Rejection::ALL.len()],
    /// The first reason a span was rejected for.
    pub first_rejection: Option<Rejection>,
    /// Truncations of the accepted spans.
    pub cut: Excess,
    /// Other changes to the accepted spans.
    pub repaired: RepairCounts,
    /// Attribute values that were emptied, because they were malformed or nested too deeply.
    pub invalid_values: u64,
    /// The first trace that had a span rejected for the trace's size, and the limit that it reached.
    pub full_trace: Option<(TraceId, Limit)>,
    /// The first trace that had values truncated for the trace's size, and its limit.
    pub crowded_trace: Option<(TraceId, Limit)>,
}

impl Outcome {
    /// Spans rejected for any reason.
    pub fn rejected(&self) -> u64 {
        self.rejections.iter().sum()
    }

    /// The number of rejected spans for each reason that occurred.
    pub fn reasons(&self) -> impl Iterator<Item = (Rejection, u64)> + '_ {
        let counted = Rejection::ALL.into_iter().zip(self.rejections);
        counted.filter(|(_, count)| *count > 0)
    }

    /// The changes to accepted spans that occurred, by their names in metrics.
    pub fn changes(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let parts = self.cut.parts().into_iter().chain(self.repaired.parts());
        parts
            .chain([("invalid_values", self.invalid_values)])
            .filter(|(_, count)| *count > 0)
    }

    /// Counts the changes to an accepted message. `shortened` is the number of values truncated because the whole
    /// message was too large; it includes those over the per-value limit.
    pub(super) fn count(&mut self, findings: Findings, shortened: u64) {
        let mut excess = findings.excess;
        if shortened > 0 {
            excess.values = 0;
        }
        self.cut.add(&excess);
        self.repaired.texts += findings.invalid_texts;
        self.invalid_values += findings.invalid_values;
        self.repaired.large += shortened;
    }

    pub(super) fn reject(&mut self, reason: Rejection, spans: u64) {
        self.first_rejection.get_or_insert(reason);
        self.rejections[reason as usize] += spans;
    }
}
