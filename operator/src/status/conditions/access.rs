//! The access control condition: whether tokens are required, and how to enable that. Pure.

use crds::cluster::access::AccessMode;
use crds::cluster::exposure::ServiceType;

use super::Conditions;
use crate::cluster::Cluster;
use crate::plan::access::AccessState;

/// The reason for an open cluster that is exposed outside Kubernetes; also published as an event.
pub(in crate::status) const OPEN_TO_OUTSIDE: &str = "OpenToOutside";

/// This condition does not affect Ready: an open store works, as it did before there was access control.
pub(super) fn access_condition(conditions: &mut Conditions<'_>, cluster: &Cluster, state: &AccessState) {
    let (is_protected, reason, message) = evaluate(cluster, state);
    conditions.set("AccessProtected", is_protected, reason, message);
}

fn evaluate(cluster: &Cluster, state: &AccessState) -> (bool, &'static str, String) {
    let mode = cluster.spec.auth.access_mode();
    let AccessState { have, of, waiting, .. } = state;
    if mode == AccessMode::Open {
        let entry_point = outside(cluster);
        let clients = entry_point.map_or_else(
            || "any client that reaches the nodes".to_owned(),
            |entry_point| format!("{entry_point} leads to the nodes from outside, and any client that reaches them"),
        );
        let message = format!(
            "{clients} reads and writes everything: write spec.auth.access.mode: Observe, give the clients their tokens, then write \
             Required"
        );
        return (false, entry_point.map_or("Open", |_| OPEN_TO_OUTSIDE), message);
    }
    if !state.is_configured {
        let message = "a node runs a version without access control, or does not answer: the setting takes effect when all nodes support it";
        return (false, "NodesTooOld", message.to_owned());
    }
    let secrets = state.problems.iter();
    let secrets = secrets.map(|(secret_id, problem)| format!("; Secret {secret_id} {problem}"));
    let grants = state.jwt.grants.iter();
    let grants = grants.map(|(name, problem)| format!("; grant {name} accepts no token: {problem}"));
    let issuers = cluster.spec.auth.access.iter().flat_map(|access| &access.issuers);
    let issuers = issuers.filter_map(|issuer| {
        let map = issuer.ca_config_map_ref.as_ref()?;
        let is_missing = cluster.missing_authorities.contains(map);
        is_missing.then(|| {
            format!(
                "; keys of issuer {} cannot be fetched: there is no ConfigMap {} with certificates under {}",
                issuer.name, map.name, map.key
            )
        })
    });
    let problem = issuers.chain(secrets).chain(grants).next().unwrap_or_default();
    if mode == AccessMode::Observe {
        let message = "all requests are served; write Required when vivace_access_requests_total{outcome=\"would_refuse\"} of the \
                       nodes stops increasing";
        return (false, "Observing", format!("{message}{problem}"));
    }
    if have < of {
        return (
            false,
            "Pushing",
            format!("{have} of {of} nodes enforce the current access policy{problem}"),
        );
    }
    let waits = if *waiting > 0 {
        format!("; {waiting} tokens are not published yet")
    } else {
        String::new()
    };
    (true, "Required", format!("every node asks for a token{waits}{problem}"))
}

/// How the nodes are reached from outside Kubernetes.
fn outside(cluster: &Cluster) -> Option<&'static str> {
    let exposure = &cluster.spec.exposure;
    match exposure.service.r#type {
        ServiceType::LoadBalancer => Some("a load balancer"),
        ServiceType::NodePort => Some("a port of every Kubernetes node"),
        ServiceType::ClusterIP if exposure.ingress.enabled => Some("an Ingress"),
        ServiceType::ClusterIP if exposure.gateway.enabled => Some("a Gateway"),
        ServiceType::ClusterIP if exposure.route.enabled => Some("a Route"),
        ServiceType::ClusterIP => None,
    }
}
