//! Collects the observed and planned inputs that objects need besides the validated resource. Pure.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::access::AccessPlan;
use super::{applied_pods, approved_rebuild};
use crate::cluster::Cluster;
use crate::names;
use crate::objects::ObjectInputs;
use crate::objects::trust::Trust;
use crate::observe::state::ObservedCluster;
use crate::quantity::written;

pub(super) fn object_inputs(cluster: &Cluster, observed: &ObservedCluster, access: &AccessPlan) -> ObjectInputs {
    let saved = &observed.saved;
    let mut pods = Vec::new();
    let mut templates = BTreeMap::new();
    let mut claim_templates = BTreeMap::new();
    for group in &cluster.groups {
        let set = names::set(&cluster.name, &group.name);
        let seen = observed.sets.get(&set);
        let wanted = saved.groups.get(&group.name).copied().unwrap_or_default();
        pods.push(applied_pods(cluster, wanted, seen.map(|set| set.replicas)));
        if let Some(template) = seen.and_then(|set| set.claim_template.clone()) {
            claim_templates.insert(set.clone(), template);
        }
        if let Some(bytes) = seen.and_then(|set| set.template_bytes) {
            let size = if bytes == cluster.volume_bytes {
                cluster.volume.0.clone()
            } else {
                written(bytes)
            };
            templates.insert(set, Quantity(size));
        }
    }
    let external_state = observed.external_state.clone();
    ObjectInputs {
        pods,
        templates,
        claim_templates,
        has_zones: external_state.placement.machine_zones > 0,
        served: external_state.served,
        sidecars: external_state.sidecars,
        grafanas: external_state.grafanas,
        prometheuses: external_state.prometheuses,
        trust: Trust {
            accounts: external_state.trusted_accounts,
            is_reading_open: !access.state.mode.protects_reads(),
        },
        sender_namespaces: external_state.sender_namespaces,
        for_senders: access.for_senders.clone(),
        restarted_at: saved.restarted_at.clone(),
        store: external_state.store,
        access: Some(access.settings.clone()),
        rebuild: approved_rebuild(cluster, observed),
        tokens: access.tokens.clone(),
        receivers: external_state.receivers,
        client_ca: observed.client_ca(),
        scanners: super::scanners::inputs(cluster, observed),
        service_account_keys: observed.service_accounts.as_ref().map(|issuer| issuer.keys.clone()),
    }
}
