//! Performs the planned action, after the status has recorded it.
//!
//! **Always holds:** every write carries a precondition (a uid), so a late action fails without effect. A missing
//! target and a refused eviction are no errors: the next reconciliation decides again.

use crds::TracingCluster;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, DeleteParams, EvictParams, Patch, Preconditions, PropagationPolicy};
use kube::runtime::events::{Event, EventType};
use kube::runtime::reflector::ObjectRef;
use kube::{Error, ResourceExt as _};
use serde_json::json;

use crate::admin::{AdminError, Command, Drain};
use crate::api::{patch_params, publish_event};
use crate::apply::ca;
use crate::context::Context;
use crate::names;
use crate::objects::restart_grace_seconds;
use crate::observe::nodes::{Nodes, client_address};
use crate::plan::{Plan, PlannedAction};
use crate::refusal;

#[derive(Debug, thiserror::Error)]
pub enum ActionError {
    #[error(transparent)]
    Api(#[from] Error),
    #[error(transparent)]
    Node(#[from] AdminError),
    #[error("{0} no longer has an IP address")]
    NoAddress(String),
    #[error(transparent)]
    Authority(#[from] ca::CaError),
}

impl ActionError {
    /// A human-readable message.
    pub(crate) fn message(&self) -> String {
        match self {
            Self::Api(error) | Self::Authority(ca::CaError::Api(error)) => refusal::message(error),
            // A node's message may exceed the bound of the status field.
            other => other.to_string().chars().take(1_000).collect(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The target no longer exists or has been replaced.
    Late,
    /// A PodDisruptionBudget refused the eviction, with this message.
    EvictionRefused(String),
}

pub async fn perform(context: &Context, plan: &Plan<'_>, action: &PlannedAction) -> Result<Outcome, ActionError> {
    let (client, cluster, observed) = (&context.client, plan.cluster, plan.observed);
    let namespace = &cluster.namespace;
    let pods = || Api::<Pod>::namespaced(client.clone(), namespace);
    let claims = || Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace);
    let sets = || Api::<StatefulSet>::namespaced(client.clone(), namespace);
    let with_uid = |uid: &str| DeleteParams {
        preconditions: Some(Preconditions {
            uid: Some(uid.to_owned()),
            resource_version: None,
        }),
        ..DeleteParams::default()
    };
    let manager = patch_params();
    let result = match action {
        PlannedAction::SendCommand { pod, command } => {
            send_command(context, plan, pod, command).await?;
            return Ok(Outcome::Done);
        }
        PlannedAction::Certificates(step) => {
            ca::step(client, cluster, *step, observed.now).await?;
            return Ok(Outcome::Done);
        }
        PlannedAction::Evict { pod, uid } => {
            // A drained node knows that it will be back. Any other would wait for minutes if the bucket were down.
            let is_drained = observed.nodes.get(pod).is_some_and(|node| node.drain != Drain::None);
            let params = EvictParams {
                delete_options: Some(DeleteParams {
                    grace_period_seconds: (!is_drained).then(|| restart_grace_seconds(cluster)),
                    ..with_uid(uid)
                }),
                ..EvictParams::default()
            };
            pods().evict(pod, &params).await.map(drop)
        }
        PlannedAction::DeletePod { pod, uid } => pods().delete(pod, &with_uid(uid)).await.map(drop),
        PlannedAction::ForceDeletePod { pod, uid } => {
            pods().delete(pod, &with_uid(uid).grace_period(0)).await.map(drop)
        }
        PlannedAction::DeleteClaim { claim, uid } => claims().delete(claim, &with_uid(uid)).await.map(drop),
        PlannedAction::RecreateClaim { claim, uid, version } => {
            let mut params = with_uid(uid);
            if let Some(expected) = &mut params.preconditions {
                expected.resource_version = Some(version.clone());
            }
            claims().delete(claim, &params).await.map(drop)
        }
        PlannedAction::RetireClaim { claim, uid, member } => {
            let patch = json!({"metadata": {"uid": uid, "annotations": {
                names::RETIRED: member.map(|id| id.to_string()).unwrap_or_default(),
                names::RETIRED_AT: observed.now.to_string(),
            }}});
            claims().patch(claim, &manager, &Patch::Merge(&patch)).await.map(drop)
        }
        PlannedAction::ClearForceRemove { pod } => {
            let clusters = Api::<TracingCluster>::namespaced(client.clone(), namespace);
            let found = clusters.get_metadata(&cluster.name).await?;
            if found.annotations().get(names::FORCE_REMOVE) != Some(pod) {
                return Ok(Outcome::Late);
            }
            let patch = json!({"metadata": {"resourceVersion": found.resource_version(), "annotations": {names::FORCE_REMOVE: null}}});
            clusters
                .patch(&cluster.name, &manager, &Patch::Merge(&patch))
                .await
                .map(drop)
        }
        PlannedAction::ShrinkSet { set, uid, pods } => scale(&sets(), set, uid, *pods).await,
        PlannedAction::Hibernate { set, uid, recorders } => {
            if let Some(recorders) = recorders {
                record_hibernation(context, plan, recorders).await;
            }
            scale(&sets(), set, uid, 0).await
        }
        PlannedAction::OrphanSet { set, uid } => {
            let params = DeleteParams {
                propagation_policy: Some(PropagationPolicy::Orphan),
                ..with_uid(uid)
            };
            sets().delete(set, &params).await.map(drop)
        }
    };
    match result {
        Ok(()) => Ok(Outcome::Done),
        Err(Error::Api(status)) if [404, 409].contains(&status.code) => Ok(Outcome::Late),
        Err(Error::Api(status)) if status.code == 429 => Ok(Outcome::EvictionRefused(status.message.clone())),
        Err(error) => Err(error.into()),
    }
}

async fn scale(sets: &Api<StatefulSet>, set: &str, uid: &str, pods: u32) -> Result<(), Error> {
    let patch = json!({"metadata": {"uid": uid}, "spec": {"replicas": pods}});
    sets.patch(set, &patch_params(), &Patch::Merge(&patch)).await.map(drop)
}

async fn send_command(context: &Context, plan: &Plan<'_>, pod: &str, command: &Command) -> Result<(), ActionError> {
    let cluster = plan.cluster.locator();
    let found = plan.observed.pods.get(pod);
    let address = found.and_then(|found| client_address(cluster, pod, found));
    let address = address.ok_or_else(|| ActionError::NoAddress(pod.to_owned()))?;
    let nodes = Nodes::of(cluster, context.nodes.clone(), plan.observed);
    Ok(nodes.send_command(&address, command).await?)
}

/// A failure only raises a warning, because a broken cluster must be able to stop too.
async fn record_hibernation(context: &Context, plan: &Plan<'_>, recorders: &[String]) {
    let mut cause = "no node answers".to_owned();
    for pod in recorders {
        match send_command(context, plan, pod, &Command::Hibernate).await {
            Ok(()) => return,
            Err(error) => cause = error.message(),
        }
    }
    let event = Event {
        type_: EventType::Warning,
        reason: "HibernationNotRecorded".to_owned(),
        note: Some(format!(
            "the bucket may not say that this cluster is hibernated, so another site may take its prefix: {cause:.500}"
        )),
        action: "Hibernate".to_owned(),
        secondary: None,
    };
    let mut about = ObjectRef::<TracingCluster>::new(&plan.cluster.name).within(&plan.cluster.namespace);
    about.extra.uid = Some(plan.cluster.uid.clone());
    publish_event(&context.recorder, &event, &about.into()).await;
}
