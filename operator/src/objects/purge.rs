//! The Job that purges the bucket's prefix for `deletionPolicy: DeleteAll`. It runs `vivace purge` with the nodes'
//! image, settings and credentials.
//!
//! The Job has no owner reference: it would be garbage-collected with the resource, which it must outlive for a while.

use k8s_openapi::api::batch::v1::{
    Job, JobSpec, PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule,
};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::core::ObjectMeta;

use super::{ObjectInputs, account, add_common_metadata, config_map, job, metadata};
use crate::cluster::Cluster;
use crate::names;

/// Retries before the deletion is reported as stalled. Each resumes where the last one stopped.
const TRIES: i32 = 6;
const DEADLINE_SECONDS: i64 = 24 * 3_600;

/// Builds the Job. It mounts the nodes' ConfigMap and runs as their account, which must exist ([`settings()`],
/// [`service_account`]). It deletes only if the prefix's owner is `owner_id`.
pub fn build(cluster: &Cluster, owner_id: &str) -> Job {
    let mut template = job::template(cluster, names::PURGE, &["purge", "--owner", owner_id]);
    // A failure policy needs pods that end with their container.
    template.spec.get_or_insert_default().restart_policy = Some("Never".to_owned());
    let not_owner = PodFailurePolicyRule {
        action: "FailJob".to_owned(),
        on_exit_codes: Some(PodFailurePolicyOnExitCodesRequirement {
            container_name: Some(names::CONTAINER.to_owned()),
            operator: "In".to_owned(),
            values: vec![admin_protocol::EXIT_NOT_OWNER.into()],
        }),
        on_pod_conditions: None,
    };
    Job {
        metadata: for_purge(metadata(cluster, names::purge(&cluster.name)), cluster),
        spec: Some(JobSpec {
            backoff_limit: Some(TRIES),
            active_deadline_seconds: Some(DEADLINE_SECONDS),
            pod_failure_policy: Some(PodFailurePolicy { rules: vec![not_owner] }),
            template,
            ..JobSpec::default()
        }),
        ..Job::default()
    }
}

/// Whether the Job has found another owner, and deleted nothing.
pub(crate) fn is_refused(job: &Job) -> bool {
    let mut conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.reason.as_deref() == Some("PodFailurePolicy"))
}

/// Marks an object as existing for the purge alone, and removes its owner.
fn for_purge(mut metadata: ObjectMeta, cluster: &Cluster) -> ObjectMeta {
    metadata.owner_references = None;
    let labels = metadata.labels.get_or_insert_default();
    labels.insert(names::COMPONENT.to_owned(), names::PURGE.to_owned());
    metadata.annotations.get_or_insert_default().extend(names::unpruned());
    add_common_metadata(&mut metadata, cluster);
    metadata
}

/// The nodes' ConfigMap without an owner, to recreate it if the garbage collector has deleted it.
pub fn settings(cluster: &Cluster) -> k8s_openapi::api::core::v1::ConfigMap {
    let mut map = config_map::build(cluster, &ObjectInputs::default(), &[]);
    map.metadata = for_purge(map.metadata, cluster);
    map
}

/// The nodes' ServiceAccount without an owner, for the same case; `None` if it is not the operator's.
pub fn service_account(cluster: &Cluster) -> Option<ServiceAccount> {
    let mut account = account::build(cluster)?;
    account.metadata = for_purge(account.metadata, cluster);
    Some(account)
}
