//! The definitions of a request, a failure and a call, for the web UI, the alert and comparisons. [`crate::Counter`] applies them.
//!
//! A **request** is a server or consumer span, unless only internal spans of its service lie between it and another of its kind
//! above it. A span of any other kind is one if it is a root, or if its parent is in another service.
//!
//! A span has **failed** if its status is error or its HTTP status is 500 or more: proxies and some frameworks set no status.
//!
//! | a **call** (an edge) | is counted at |
//! |---|---|
//! | to a service or a host | the client span, whose time includes the network. It fails if that or the answering span does |
//! | to a database | the client span |
//! | to or from a queue | the producer or consumer span that names the queue |
//! | to a service, without a client span | the callee's span |

/// OTLP's `SpanKind`s.
pub const INTERNAL: u8 = 1;
pub const SERVER: u8 = 2;
pub const CLIENT: u8 = 3;
pub const PRODUCER: u8 = 4;
pub const CONSUMER: u8 = 5;
/// OTLP's `StatusCode`.
const ERROR: u8 = 2;

/// In each of these lists the first attribute that is present counts.
pub const HTTP_STATUS: [&str; 2] = [conventions::STATUS[0], conventions::STATUS[1]];
pub const ENVIRONMENT: [&str; 2] = ["deployment.environment.name", "deployment.environment"];
pub const NAMESPACE: [&str; 2] = ["k8s.namespace.name", "service.namespace"];
pub const POD: [&str; 3] = ["k8s.pod.name", "host.name", "service.instance.id"];
pub const RELEASE: [&str; 2] = ["service.version", "container.image.tag"];

/// The resource attributes that a stored [`crate::Service`] has, and by which views may select. Their order is a part of the format.
pub const SERVICE_KEYS: [&str; 6] = [
    "service.name",
    NAMESPACE[0],
    NAMESPACE[1],
    ENVIRONMENT[0],
    ENVIRONMENT[1],
    "k8s.cluster.name",
];

/// The keys of [`SERVICE_KEYS`] without `service.name`.
pub const DEPLOYMENT_KEYS: &[&str] = SERVICE_KEYS.as_slice().split_at(1).1;

/// The resource attributes that [`crate::Counter::resource`] takes, in its order.
pub fn resource_keys() -> impl Iterator<Item = &'static str> {
    SERVICE_KEYS.into_iter().chain(POD).chain(RELEASE)
}

pub fn is_incoming(kind: u8) -> bool {
    matches!(kind, SERVER | CONSUMER)
}

pub fn is_failure(status_code: u8, http_status: Option<i64>) -> bool {
    status_code == ERROR || http_status.is_some_and(|status| status >= 500)
}
