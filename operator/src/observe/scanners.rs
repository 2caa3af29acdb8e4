//! Reads the pool of scanners: its Deployment, its pods and the Secret with its certificate.
//!
//! A cluster without `spec.scanners` costs one request, which finds a Deployment that is left to prune.

use crds::cluster::security::TlsMode;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use super::certificates::CertificateSecrets;
use super::workload::{observed_pod, truncated};
use crate::cluster::Cluster;
use crate::names;
use crate::objects::scanners::{Release, tls_secret};
use crate::ownership::{NameConflict, Owner};
use crate::refusal::tolerate;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct ObservedScanners {
    pub deployment: Option<ObservedDeployment>,
    /// The pods that have not ended.
    pub pods: Vec<ObservedScanner>,
    /// The scanners' certificate, without a CA.
    pub certificate: CertificateSecrets,
    /// A foreign Secret has the name under which the operator would write that certificate.
    pub certificate_conflict: Option<NameConflict>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedDeployment {
    pub replicas: u32,
    /// The release in the pod template.
    pub release: Option<Release>,
    /// Why Kubernetes cannot create a pod, such as for a quota.
    pub refusal: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedScanner {
    pub name: String,
    pub is_terminating: bool,
    /// Since when the pod has not been ready; `None` while it is.
    pub down_since: Option<Timestamp>,
    /// Why the pod is not scheduled, or its container does not run.
    pub failure_message: Option<String>,
}

impl ObservedScanners {
    pub fn ready(&self) -> usize {
        let serves = |pod: &&ObservedScanner| pod.down_since.is_none() && !pod.is_terminating;
        self.pods.iter().filter(serves).count()
    }
}

pub(super) async fn read(client: &Client, cluster: &Cluster) -> Result<ObservedScanners, kube::Error> {
    let (namespace, owner) = (&cluster.namespace, Owner::from(cluster.locator()));
    let deployments = Api::<Deployment>::namespaced(client.clone(), namespace);
    // A role without Deployments must not stop the nodes' reconciliation. If a pool is wanted, `apply` reports the refusal.
    let found = tolerate(&[403, 404], deployments.get(&names::scanners(&cluster.name)).await)?;
    let mut observed = ObservedScanners {
        deployment: found
            .filter(|found| owner.owns(&found.metadata))
            .map(observed_deployment),
        ..ObservedScanners::default()
    };
    let Some(pool) = &cluster.scanners else {
        return Ok(observed);
    };
    let selector = ListParams::default().labels(&names::scanners_selector(&cluster.name));
    let pods = Api::<Pod>::namespaced(client.clone(), namespace)
        .list(&selector)
        .await?;
    observed.pods = pods.iter().filter_map(observed_scanner).collect();
    let name = tls_secret(cluster, pool);
    match Api::<Secret>::namespaced(client.clone(), namespace)
        .get_opt(&name)
        .await?
    {
        Some(secret) if cluster.spec.tls.mode == TlsMode::SelfSigned && !owner.owns(&secret.metadata) => {
            observed.certificate_conflict = Some(NameConflict::new("Secret", &name, &secret.metadata));
        }
        found => observed.certificate.leaf = found,
    }
    Ok(observed)
}

fn observed_deployment(deployment: Deployment) -> ObservedDeployment {
    let spec = deployment.spec.unwrap_or_default();
    let mut containers = spec.template.spec.into_iter().flat_map(|pod| pod.containers);
    let image = containers
        .find(|one| one.name == names::SCANNER)
        .and_then(|one| one.image);
    let version = spec
        .template
        .metadata
        .and_then(|pod| pod.labels?.remove(names::VERSION));
    let mut conditions = deployment
        .status
        .into_iter()
        .flat_map(|status| status.conditions)
        .flatten();
    let failure = conditions.find(|condition| condition.type_ == "ReplicaFailure" && condition.status == "True");
    ObservedDeployment {
        replicas: spec.replicas.map_or(1, i32::unsigned_abs),
        release: version.zip(image).map(|(version, image)| Release { version, image }),
        refusal: failure.and_then(|failure| Some(truncated(&failure.message?))),
    }
}

/// `None` for a pod that has ended. Kubernetes keeps those of an evicted or reclaimed machine beside their successors.
fn observed_scanner(pod: &Pod) -> Option<ObservedScanner> {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    let observed = observed_pod(pod);
    (!matches!(phase, Some("Succeeded" | "Failed"))).then(|| ObservedScanner {
        name: pod.name_any(),
        is_terminating: observed.is_terminating,
        down_since: observed.down_since,
        failure_message: observed.failure_message,
    })
}
