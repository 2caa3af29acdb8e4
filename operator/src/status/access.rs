//! `status.access`: the access control that the nodes have, from which the next reconciliation continues. Pure.

use crds::cluster::access::AccessMode;
use crds::cluster::status::AccessStatus;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::apply::AppliedState;
use crate::ledger::METRICS;
use crate::names;
use crate::plan::{ClusterView, Plan};

/// The time that a written token needs to reach Prometheus: a kubelet refreshes a mounted Secret within about a minute.
const DELIVERY_TIME: SignedDuration = SignedDuration::from_secs(90);

pub(super) fn update(plan: &Plan<'_>, view: &ClusterView<'_>, applied: &AppliedState<'_>) -> AccessStatus {
    let Plan { cluster, observed, .. } = plan;
    let before = &observed.access;
    if plan.is_idle {
        return before.clone();
    }
    let mode = applied.access().mode;
    let has_tokens = mode != AccessMode::Open;
    let is_restarted = view.slots().iter().all(|slot| view.is_current(slot) != Some(false));
    let delivered_by = before
        .tokens_delivered_by
        .clone()
        .or_else(|| delivery_end(plan, applied).map(Time));
    let tokens = cluster.client_tokens.iter().filter(|_| has_tokens);
    AccessStatus {
        mode: Some(mode),
        auth_mode: before
            .auth_mode
            .filter(|_| !is_restarted)
            .or(Some(cluster.spec.auth.mode)),
        tokens_delivered_by: delivered_by.filter(|_| has_tokens),
        secrets: tokens.map(|token| names::cluster_token(&cluster.name, token)).collect(),
        trusted_accounts: observed.external_state.trusted_accounts.clone(),
    }
}

/// The time by which Grafana and Prometheus have their tokens; `None` until the objects with them are written.
fn delivery_end(plan: &Plan<'_>, applied: &AppliedState<'_>) -> Option<Timestamp> {
    let state = applied.access();
    // All tokens are published in one run. This one stands for them, so that no tenant can delay the others.
    let secret_id = plan.cluster.secret_id(METRICS);
    let is_written = plan.access.tokens.contains_key(&secret_id) || state.problems.contains_key(&secret_id);
    let has_readers = plan.objects.prometheus.delivery.is_some() || !plan.objects.grafanas.is_empty();
    let wait = if has_readers {
        DELIVERY_TIME
    } else {
        SignedDuration::ZERO
    };
    (is_written && state.of > 0 && state.have == state.of).then(|| plan.observed.now + wait)
}
