//! Reports a resource that the operator cannot read ([`crate::parsed`]).
//!
//! **Always holds:** only the conditions, the phase and the observed generation are written, so the saved state stays.

use std::fmt::Debug;

use crds::{ConditionType, TracingCluster, TracingTenant};
use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{Api, Patch};
use kube::{Error, Resource, ResourceExt as _};
use serde_json::{Value, json};

use super::events::event;
use super::status_writer::publish;
use super::{Conditions, has_changed};
use crate::api::patch_params;
use crate::context::Context;
use crate::parsed::{ParsedResource, StandIn};
use crate::refusal::tolerate;

const REASON: &str = "Unreadable";

pub(crate) async fn report_cluster(context: &Context, stand_in: &TracingCluster, error: &str) -> Result<(), Error> {
    let before = stand_in.status.clone().unwrap_or_default().conditions;
    report(context, stand_in, before, error, json!({"phase": "Invalid"})).await
}

pub(crate) async fn report_tenant(context: &Context, stand_in: &TracingTenant, error: &str) -> Result<(), Error> {
    let before = stand_in.status.clone().unwrap_or_default().conditions;
    report(context, stand_in, before, error, json!({})).await
}

/// `status` has the other fields to write.
async fn report<K>(
    context: &Context,
    stand_in: &K,
    before: Vec<Condition>,
    error: &str,
    mut status: Value,
) -> Result<(), Error>
where
    K: StandIn + Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug,
{
    let generation = stand_in.meta().generation;
    let message =
        format!("the operator cannot read {error}. This resource is not reconciled until you correct that field");
    let mut conditions = Conditions::new(&before, generation, Timestamp::now());
    conditions.set(ConditionType::Ready, false, REASON, &message);
    conditions.set(ConditionType::Stalled, true, REASON, &message);
    conditions.keep_others(&before, &super::OUTDATED_BY_HOLD);
    let conditions = conditions.finish();
    if !has_changed(Some(&before), &conditions) {
        return Ok(());
    }
    status["conditions"] = json!(conditions);
    status["observedGeneration"] = json!(generation);
    let patch = json!({"metadata": {"resourceVersion": stand_in.resource_version()}, "status": status});
    let api = Api::<ParsedResource<K>>::namespaced(context.client.clone(), &stand_in.namespace().unwrap_or_default());
    let patched = api
        .patch_status(&stand_in.name_any(), &patch_params(), &Patch::Merge(&patch))
        .await;
    if tolerate(&[404], patched)?.is_some() {
        publish(
            context,
            event(true, REASON, "Observe", &message),
            &stand_in.object_ref(&()),
        )
        .await;
    }
    Ok(())
}
