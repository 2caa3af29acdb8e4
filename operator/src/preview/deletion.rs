//! Previews the deletion of a TracingCluster, by the rules of its finalizer.

use crds::TracingCluster;
use crds::cluster::DeletionPolicy;
use crds::cluster::storage::StorageType;

use super::Effect::{AccessEnds, DataDeleted, Note};
use super::Preview;
use crate::observe::state::ObservedCluster;

/// The object whose deletion removes a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletedObject {
    Resource,
    /// Kubernetes deletes the volume claims too, and admits no Job that would empty the bucket.
    Namespace,
}

pub fn of_cluster(resource: &TracingCluster, deleted: DeletedObject, observed: &ObservedCluster) -> Preview {
    let spec = &resource.spec;
    let mut preview = Preview {
        removed_pods: observed.pods.keys().cloned().collect(),
        ..Preview::default()
    };
    preview.add(AccessEnds.of(match deleted {
        DeletedObject::Resource => "the cluster is deleted, and takes neither spans nor queries",
        DeletedObject::Namespace => "the cluster is deleted with its namespace, and takes neither spans nor queries",
    }));
    let loses_volumes = deleted == DeletedObject::Namespace || spec.deletion_policy != DeletionPolicy::Retain;
    let loses_bucket = deleted == DeletedObject::Resource && spec.deletion_policy == DeletionPolicy::DeleteAll;
    if loses_volumes {
        preview.deleted_claims = observed.claims.keys().cloned().collect();
    }
    preview.add(match (loses_volumes, spec.storage.r#type) {
        (false, _) => Note.of("the volumes, the tokens and the bucket are kept"),
        (true, StorageType::Filesystem) => DataDeleted.of("all spans, which are on the volume"),
        (true, _) if loses_bucket => DataDeleted.of("all spans, on the volumes and in the bucket"),
        (true, _) => DataDeleted.of("the generated tokens and CAs, and any spans that the nodes have not flushed"),
    });
    preview
}
