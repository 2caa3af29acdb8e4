//! Recognises health checks by their path, gRPC service or user agent.

/// Paths that are probes only as a whole, because applications use these words too.
const PATHS: [&str; 9] = [
    "ping",
    "up",
    "live",
    "alive",
    "metrics",
    "heartbeat",
    "actuator/prometheus",
    "q/metrics",
    "api/ping",
];
const WORDS: [&str; 14] = [
    "health",
    "healthz",
    "healthy",
    "healthcheck",
    "health-check",
    "health_check",
    "livez",
    "liveness",
    "ready",
    "readyz",
    "readiness",
    "startupz",
    "lbheartbeat",
    "grpc.health.v1.Health",
];
/// The segments that may precede one of [`WORDS`]. `/patients/{id}/health` is no probe.
const PREFIXES: [&str; 13] = [
    "",
    "-",
    "api",
    "v1",
    "v2",
    "actuator",
    "manage",
    "management",
    "internal",
    "admin",
    "status",
    "q",
    "ah",
];
/// The segments that may follow it, besides those words.
const SUFFIXES: [&str; 10] = [
    "", "live", "started", "startup", "check", "watch", "ping", "db", "**", "{*path}",
];
/// The beginnings of user agents.
const PROBERS: [&str; 8] = [
    "kube-probe/",
    "ELB-HealthChecker/",
    "Amazon-Route53-Health-Check-Service",
    "GoogleHC/",
    "Consul Health Check",
    "Envoy/HC",
    "Edge Health Probe",
    "Prometheus/",
];

fn is_among(text: &str, list: &[&str]) -> bool {
    list.iter().any(|known| known.eq_ignore_ascii_case(text))
}

/// `target` may have a query string.
pub(crate) fn is_path(target: &str) -> bool {
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    // Django's routes may be regular expressions.
    let path = path.trim_matches(['/', '^', '$', '_']);
    let segments = path.split('/').map(|segment| segment.trim_matches('_'));
    let mut rest = segments.skip_while(|segment| is_among(segment, &PREFIXES));
    let has_word = rest.next().is_some_and(|segment| is_among(segment, &WORDS));
    is_among(path, &PATHS)
        || (has_word && rest.all(|segment| is_among(segment, &SUFFIXES) || is_among(segment, &WORDS)))
}

pub(crate) fn is_name(name: &str) -> bool {
    let mut words = name
        .split(' ')
        .skip_while(|word| is_among(word, &["HTTP", "GET", "HEAD"]));
    let is_route = name.contains([' ', '/']);
    name.contains("grpc.health.v1.Health") || (is_route && words.next().is_some_and(is_path) && words.next().is_none())
}

pub(crate) fn is_prober(user_agent: &str) -> bool {
    PROBERS.iter().any(|prober| user_agent.starts_with(prober))
}
