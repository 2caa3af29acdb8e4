//! The conditions `AccessProtected` and `SpecOutdated`, of a cluster and of its tenants. Pure.

use crds::ConditionType;
use crds::cluster::access::AccessMode;

use super::Conditions;
use crate::cluster::{Cluster, Problem};
use crate::plan::access::AccessState;

/// The reason for an open cluster that is exposed outside Kubernetes; also published as an event.
pub(in crate::status) const OPEN_TO_OUTSIDE: &str = "OpenToOutside";

/// This condition does not affect Ready, because an open store works.
pub(super) fn access_condition(conditions: &mut Conditions<'_>, cluster: &Cluster, state: &AccessState) {
    if let Some((is_protected, reason, message)) = evaluate(cluster, state) {
        conditions.set(
            ConditionType::AccessProtected,
            is_protected,
            reason,
            message + &first_problem(cluster, state),
        );
    }
    outdated_condition(conditions, &cluster.tolerated);
}

/// The cluster's condition for one of its tenants, without the problems of the cluster's own grants.
pub(in crate::status) fn tenant_condition(conditions: &mut Conditions<'_>, cluster: &Cluster, state: &AccessState) {
    // Without the progress of the policy, or a change of one tenant's token would rewrite the status of all.
    let state = AccessState {
        mode: state.mode,
        is_delivering_tokens: state.is_delivering_tokens,
        ..AccessState::default()
    };
    if let Some((is_protected, reason, message)) = evaluate(cluster, &state) {
        conditions.set(
            ConditionType::AccessProtected,
            is_protected,
            reason,
            format!("in TracingCluster {}, {message}", cluster.name),
        );
    }
}

/// Names the fields for which a new spec would be refused. This condition does not affect Ready.
pub(in crate::status) fn outdated_condition(conditions: &mut Conditions<'_>, tolerated: &[Problem]) {
    if !tolerated.is_empty() {
        let problems = Vec::from_iter(tolerated.iter().map(Problem::to_string));
        conditions.set(ConditionType::SpecOutdated, true, "RefusedWhenNew", problems.join("; "));
    }
}

/// `None` if the spec has switched access control off, and nothing leads to the nodes from outside.
fn evaluate(cluster: &Cluster, state: &AccessState) -> Option<(bool, &'static str, String)> {
    const REQUIRE: &str = "set spec.auth.access.mode: Required when vivace_access_requests_total{outcome=\"would_refuse\"} of \
                           the nodes stops increasing";
    let AccessState { have, of, waiting, .. } = state;
    let waits = if *waiting > 0 {
        format!("; {waiting} tokens are not published yet")
    } else {
        String::new()
    };
    Some(match state.mode {
        AccessMode::Open => {
            let message = format!(
                "{} makes the nodes reachable from outside, and any client that reaches them can read and write everything: set \
                 spec.auth.access.mode: ProtectReads",
                cluster.spec.exposure.entry_point()?
            );
            (false, OPEN_TO_OUTSIDE, message)
        }
        AccessMode::Observe if state.is_delivering_tokens => {
            let message = "reading is still open to any client, until every node accepts the tokens, and Grafana and Prometheus \
                           have had time to load theirs";
            (false, "DeliveringTokens", message.to_owned())
        }
        AccessMode::Observe => (false, "Observing", format!("all requests are served; {REQUIRE}")),
        _ if have < of => (
            false,
            "Pushing",
            format!("{have} of {of} nodes enforce the current access policy"),
        ),
        AccessMode::ProtectReads => {
            let message = format!("reading needs a token, and every sender is accepted; {REQUIRE}{waits}");
            (true, "ReadsProtected", message)
        }
        AccessMode::Required => (true, "Required", format!("every node asks for a token{waits}")),
    })
}

/// The first token, grant or issuer that cannot work, as the end of a message.
fn first_problem(cluster: &Cluster, state: &AccessState) -> String {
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
    issuers.chain(secrets).chain(grants).next().unwrap_or_default()
}
