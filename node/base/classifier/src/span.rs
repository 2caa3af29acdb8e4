//! A span as the classifier's input.

use crate::attributes::{Facts, Messaging};
use crate::health;
use crate::rule::{PeerType, RuleRole};
use crate::rules::Rules;
use crate::ruling::RulingFacts;

pub const NO_PARENT: u32 = u32::MAX;

/// OTLP's `SpanKind`s.
pub const INTERNAL: u8 = 1;
pub const SERVER: u8 = 2;
pub const CLIENT: u8 = 3;
pub const PRODUCER: u8 = 4;
pub const CONSUMER: u8 = 5;

/// OTLP's `StatusCode`s.
pub(crate) const UNSET: u8 = 0;
pub const ERROR: u8 = 2;

#[derive(Debug, Clone, Copy, Default)]
pub struct Span {
    /// The parent's position, which is before the span's own, or [`NO_PARENT`].
    pub parent: u32,
    /// A number that only the spans of its trace have.
    pub trace: u32,
    /// From [`crate::Classifier::service`].
    pub service: u32,
    pub name: Name,
    pub library: Library,
    pub start_unix_nanos: u64,
    /// `u64::MAX` for a span that has not ended.
    pub duration_nanos: u64,
    pub kind: u8,
    /// The OTLP `StatusCode`.
    pub status: u8,
    /// False for a span whose parent has not arrived.
    pub is_root: bool,
    pub has_links: bool,
    /// [`crate::Classifier::read`] fills in this field and the rest.
    pub facts: Facts,
    pub ruled: RulingFacts,
    /// The name, or the one that a rule or the route gives the span.
    pub operation: Name,
    /// The decision of a tenant's rule.
    pub is_health_check: Option<bool>,
}

impl Span {
    /// Whether [`Span::has_links`] matters, once the attributes are known.
    #[inline]
    pub fn is_messaging(&self) -> bool {
        self.is_consumer()
            || self.facts.messaging != Messaging::Unknown
            || self.ruled.peer_type == Some(PeerType::Queue)
    }

    #[inline]
    pub(crate) fn is_consumer(&self) -> bool {
        self.kind == CONSUMER || self.ruled.role == Some(RuleRole::Poll)
    }

    /// Whether its kind or a rule says that it calls a peer.
    #[inline]
    pub(crate) fn is_client(&self) -> bool {
        self.kind == CLIENT || matches!(self.ruled.role, Some(RuleRole::Call | RuleRole::Connection))
    }

    /// Whether a rule makes it a request or a health check, wherever it lies in its trace.
    #[inline]
    pub(crate) fn is_declared_request(&self) -> bool {
        match self.ruled.role {
            Some(RuleRole::Request) => true,
            Some(RuleRole::HealthCheck) => !matches!(self.kind, SERVER | CONSUMER),
            _ => false,
        }
    }

    pub(crate) fn set_ruled_operation(&mut self, operation: Name) {
        self.operation = operation;
        self.ruled.has_operation = true;
    }

    pub(crate) fn set_ruled_peer(&mut self, text: u32) {
        self.facts.set_peer(text);
        self.ruled.has_peer = true;
    }

    pub(crate) fn end_unix_nanos(&self) -> u64 {
        self.start_unix_nanos.saturating_add(self.duration_nanos)
    }
}

/// A span's name, with all that follows from it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Name {
    /// For [`crate::Classifier::text`].
    pub text: u32,
    pub(crate) route: Route,
    /// The decision of the tenant's lists.
    pub(crate) is_health_check: Option<bool>,
}

/// The kind of endpoint that a request's name indicates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Route {
    /// The name stands for many endpoints, like `GET`.
    #[default]
    Generic,
    /// A name without a path, like `handler`.
    Absent,
    HealthCheck,
    Other,
}

impl Name {
    /// Whether the name alone makes a request a health check.
    pub fn names_health_check(self) -> bool {
        self.is_health_check.unwrap_or(self.route == Route::HealthCheck)
    }

    pub(crate) fn new(text: u32, name: &str, rules: &Rules) -> Self {
        let route = if conventions::is_generic_name(name) {
            Route::Generic
        } else if health::is_name(name) {
            Route::HealthCheck
        } else if name.contains('/') {
            Route::Other
        } else {
            Route::Absent
        };
        Self {
            text,
            route,
            is_health_check: rules.is_health_check(name),
        }
    }
}

/// The instrumentation scope that recorded a span.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Library {
    pub(crate) text: u32,
}
