//! The change of `spec.storage` from a node's volume to a bucket.
//!
//! ```text
//! a Job copies and verifies the blocks ─► status.storage.copiedAt ─► the new spec is applied ─► the node restarts, and moves the rest
//! ```
//! **Always holds:** until the Job has succeeded nothing of the new spec reaches the node, so a wrong bucket leaves the cluster as
//! it was, and the API server admits another bucket or the former spec. Meanwhile the cluster is reconciled under its last
//! valid spec.

use crds::ConditionType;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, PostParams};
use kube::{Client, ResourceExt as _};

use crate::apply::objects::apply_single;
use crate::cluster::Cluster;
use crate::cluster::last_valid::Hold;
use crate::objects::{account, copy};
use crate::observe::state::ObservedCluster;
use crate::observe::workload::observed_pod;
use crate::ownership::advice;
use crate::plan::deadline;
use crate::refusal;

const PHASE: &str = "CopyingBlocks";

enum Progress {
    Copied,
    Copying(String),
    Failed(String),
}

/// Runs the Job. Returns the state to report, and whether the blocks are copied.
pub(crate) async fn step(
    client: &Client,
    cluster: &Cluster,
    observed: &ObservedCluster,
) -> Result<(Hold, bool), kube::Error> {
    if cluster.is_paused() {
        let text = "the blocks are copied into the bucket after the pause";
        return Ok((Hold::new("Paused", ConditionType::Paused, "Asked", text), false));
    }
    let progress = match progress(client, cluster, observed).await {
        Err(error) if refusal::is_permanent(&error) => Progress::Failed(refusal::message(&error)),
        progress => progress?,
    };
    let busy = |text: &str| Hold::new(PHASE, ConditionType::Reconciling, PHASE, text);
    let mut hold = match &progress {
        Progress::Copied => busy("the blocks are copied; the node restarts on the bucket"),
        Progress::Copying(job) => busy(&format!("Job {job} copies the blocks into the bucket")),
        Progress::Failed(cause) => {
            let text = format!(
                "the blocks cannot be copied into the bucket: {cause}. The node runs on its volume as before: correct that, or revert \
                 spec.storage"
            );
            Hold::new("Stalled", ConditionType::Stalled, "CopyFailed", text)
        }
    };
    hold.spared = vec![
        ("v1/ConfigMap", copy::name(cluster)),
        ("v1/ServiceAccount", account::name(cluster)),
    ];
    Ok((hold, matches!(progress, Progress::Copied)))
}

async fn progress(client: &Client, cluster: &Cluster, observed: &ObservedCluster) -> Result<Progress, kube::Error> {
    if let Some((_, problem)) = &observed.lookups.credentials_problem {
        return Ok(Progress::Failed(problem.clone()));
    }
    // The account's annotations may be the Job's cloud identity.
    if let Some(account) = account::build(cluster)
        && let Err(taken) = apply_single(client, cluster, &account).await?
    {
        return Ok(Progress::Failed(advice(&[taken])));
    }
    let has_pod = !observed.pods.is_empty();
    let wanted = match apply_single(client, cluster, &copy::settings(cluster, has_pod)).await? {
        Ok(uid) => copy::build(cluster, has_pod, &uid),
        Err(taken) => return Ok(Progress::Failed(advice(&[taken]))),
    };
    let (jobs, name) = (
        Api::<Job>::namespaced(client.clone(), &cluster.namespace),
        wanted.name_any(),
    );
    let job = match jobs.get_opt(&name).await? {
        Some(job) => job,
        None => jobs.create(&PostParams::default(), &wanted).await?,
    };
    if job.status.as_ref().is_some_and(|status| status.succeeded > Some(0)) {
        return Ok(Progress::Copied);
    }
    let of_job = ListParams::default().labels(&format!("batch.kubernetes.io/job-name={name}"));
    let pods = Api::<Pod>::namespaced(client.clone(), &cluster.namespace)
        .list(&of_job)
        .await?;
    let pods = Vec::from_iter(pods.iter().map(observed_pod));
    let is_late = job
        .creation_timestamp()
        .is_some_and(|at| observed.since(at.0) > deadline::of(cluster));
    Ok(match pods.iter().find_map(|pod| pod.failure_message.clone()) {
        Some(cause) => Progress::Failed(cause),
        None if is_late && !pods.iter().any(|pod| pod.is_ready) => Progress::Failed(format!(
            "no pod has started; kubectl describe job,pod -l batch.kubernetes.io/job-name={name} shows why"
        )),
        None => Progress::Copying(name),
    })
}
