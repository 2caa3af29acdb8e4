//! A span as the classifier's input.

use crate::attributes::{Facts, Messaging};
use crate::health;
use crate::libraries::{NAMES, NameQuirk, SCOPES, ScopeQuirk, look_up};
use crate::rules::Rules;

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
    pub facts: Facts,
}

impl Span {
    /// Whether [`Span::has_links`] matters, once the attributes are known.
    pub fn is_messaging(&self) -> bool {
        self.kind == CONSUMER || self.facts.messaging != Messaging::Unknown || self.name.quirk == Some(NameQuirk::Send)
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
    pub(crate) quirk: Option<NameQuirk>,
    pub(crate) route: Route,
    /// The tenant's override.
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
            // A route or an RPC method may be called anything.
            quirk: (route == Route::Absent).then(|| look_up(NAMES, name)).flatten(),
            route,
            is_health_check: rules.is_health_check(name),
        }
    }
}

/// The instrumentation scope that recorded a span.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Library {
    text: u32,
    pub(crate) quirk: Option<ScopeQuirk>,
}

impl Library {
    pub(crate) fn new(text: u32, scope: &str) -> Self {
        Self {
            text,
            quirk: look_up(SCOPES, scope),
        }
    }
}
