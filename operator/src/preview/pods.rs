//! Forecasts the effects of an edit on pods and volumes, and judges the changes of replication.

use crds::cluster::placement::VolumePolicy;

use super::Effect::{ProtectionEnds, Unjudged};
use super::{Finding, Preview, Version};
use crate::cluster::Cluster;
use crate::names;
use crate::observe::state::ObservedCluster;
use crate::plan::{ClusterView, forecast};

pub(super) fn preview(old: Version<'_>, new: Version<'_>, observed: &ObservedCluster) -> Preview {
    let (before, after) = (old.cluster, new.cluster);
    let [earlier, mut forecast] = [old, new].map(|version| {
        forecast::of(&ClusterView::new(
            version.cluster,
            observed,
            &version.objects.pod_hashes,
        ))
    });
    // An earlier edit that is still under way must not fail every later preview, unless this one releases it or makes it worse.
    let is_released = before.is_paused() && !after.is_paused();
    let is_under_way = !earlier.removed.is_empty() || !earlier.replaced.is_empty();
    let omits_earlier =
        is_under_way && !is_released && before.spec.persistence.when_scaled == after.spec.persistence.when_scaled;
    if omits_earlier {
        forecast.removed.retain(|pod| !earlier.removed.contains(pod));
        forecast.replaced.retain(|pod| !earlier.replaced.contains(pod));
    }
    let claims = |pods: &[String]| Vec::from_iter(pods.iter().map(|pod| names::claim(pod)));
    let deletes =
        |cluster: &Cluster| cluster.spec.persistence.when_scaled == VolumePolicy::Delete && !cluster.is_single;
    let mut deleted_claims = Vec::new();
    if after.spec.persistence.when_scaled == VolumePolicy::Delete {
        deleted_claims = claims(&forecast.removed);
    }
    if deletes(after) && !deletes(before) {
        let retired = observed.claims.iter().filter(|(_, claim)| claim.retired.is_some());
        deleted_claims.extend(retired.map(|(name, _)| name.clone()));
    }
    let mut notes = forecast.held;
    for (applies, note) in [
        (omits_earlier, "an earlier change is still removing or replacing nodes"),
        (after.is_paused(), "the cluster is paused, so all this waits"),
        (before.spec.hibernated && !after.spec.hibernated, "the nodes start"),
        (
            after.volume_bytes > before.volume_bytes,
            "the volumes grow, and can never shrink",
        ),
    ] {
        notes.extend(applies.then(|| note.to_owned()));
    }
    Preview {
        added_nodes: forecast.added,
        restarted_pods: if after.spec.hibernated {
            Vec::new()
        } else {
            forecast.restarted
        },
        replaced_claims: claims(&forecast.replaced),
        removed_pods: forecast.removed,
        deleted_claims,
        notes,
        ..Preview::default()
    }
}

/// The findings about the copies of spans and of the ring, and about the connections between nodes.
pub(super) fn of_replication(before: &Cluster, after: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    if after.replication_factor < before.replication_factor {
        findings.push(ProtectionEnds.of(format!(
            "spans that are not in the bucket yet have fewer copies (spec.replicationFactor: {} to {})",
            before.replication_factor, after.replication_factor
        )));
    }
    // The default number of voters follows the number of nodes, and three survive the loss of one.
    if after.voters < before.voters && (after.voters == 1 || after.spec.raft.voters.is_some()) {
        findings.push(ProtectionEnds.of(format!(
            "the cluster survives the loss of fewer nodes (spec.raft.voters: {} to {})",
            before.voters, after.voters
        )));
    }
    let [former_source, source] =
        [&before.spec.tls, &after.spec.tls].map(|tls| (tls.mode, &tls.issuer_ref, &tls.secret_ref));
    if !before.is_single && source != former_source {
        findings.push(Unjudged.of("with another CA, all nodes have to restart at once (spec.tls)"));
    }
    findings
}
