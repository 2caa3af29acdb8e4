//! The resource attributes that label counts. The crate `classifier` says what a request, a failure and a call are.

pub use classifier::{CLIENT, CONSUMER, INTERNAL, PRODUCER, SERVER};

/// In each of these lists the first attribute that is present counts.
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
