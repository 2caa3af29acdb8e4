//! The condition `ScannersReady`, which only a cluster with `spec.scanners` has. Pure.
//!
//! Nodes answer queries without scanners, so this condition never affects `Ready`.

use std::time::Duration;

use crds::ConditionType;

use super::Conditions;
use crate::cluster::Cluster;
use crate::cluster::scanners::ScannerPool;
use crate::names;
use crate::objects::scanners::tls_secret;
use crate::observe::scanners::ObservedScanner;
use crate::observe::state::ObservedCluster;
use crate::ownership;
use crate::plan::ClusterView;

/// A new pod gets this time for a machine and its image, so that an ordinary scale-up raises no warning.
const START_GRACE: Duration = Duration::from_secs(60);

pub(super) fn condition(conditions: &mut Conditions<'_>, view: &ClusterView<'_>) {
    let (Some(pool), Some(plan)) = (&view.cluster.scanners, &view.scanners) else {
        return;
    };
    let (is_ready, reason, message) = match plan.inputs {
        Err(stopped) => (false, stopped.reason(), stopped.message().to_owned()),
        Ok(_) => evaluate(view.cluster, pool, view.observed),
    };
    conditions.set(ConditionType::ScannersReady, is_ready, reason, message);
}

fn evaluate(cluster: &Cluster, pool: &ScannerPool, observed: &ObservedCluster) -> (bool, &'static str, String) {
    let scanners = &observed.scanners;
    let Some(deployment) = &scanners.deployment else {
        let name = names::scanners(&cluster.name);
        let message = format!(
            "there is no Deployment {name} yet; if this lasts, correct what the warning event of this resource names"
        );
        return (false, "NotCreated", message);
    };
    if let Some(conflict) = &scanners.certificate_conflict {
        return (
            false,
            "NoCertificate",
            ownership::advice(std::slice::from_ref(conflict)),
        );
    }
    if scanners.certificate.trust().is_none() {
        let message = format!(
            "scanners do not start without Secret {} with tls.crt, tls.key and ca.crt: create it for the name {}, or check why \
             the issuer of spec.tls has not",
            tls_secret(cluster, pool),
            names::scanner_identity(&cluster.name, &cluster.namespace)
        );
        return (false, "NoCertificate", message);
    }
    let is_late = |pod: &&ObservedScanner| {
        !pod.is_terminating && pod.down_since.is_some_and(|since| observed.since(since) >= START_GRACE)
    };
    let late = scanners
        .pods
        .iter()
        .find(is_late)
        .map(|pod| match &pod.failure_message {
            Some(cause) => format!("{}: {cause}", pod.name),
            None => format!("{0} is not ready: see kubectl describe pod {0}, and its log", pod.name),
        });
    let (ready, wanted) = (scanners.ready(), deployment.replicas as usize);
    match late.or_else(|| deployment.refusal.clone()).filter(|_| wanted > 0) {
        Some(cause) if ready == 0 => (false, "NoScanner", format!("no scanner serves; {cause}")),
        Some(cause) => (
            false,
            "PodsNotStarted",
            format!("{ready} of {wanted} scanners serve; {cause}"),
        ),
        None if wanted == 0 => (true, "Idle", "the pool is scaled to zero".to_owned()),
        None if ready == 0 => (false, "Starting", format!("{wanted} scanners are starting: wait")),
        None if ready < wanted => (
            true,
            "Running",
            format!("{ready} scanners serve, and {} more are starting", wanted - ready),
        ),
        None => (true, "Running", format!("{ready} scanners serve")),
    }
}
