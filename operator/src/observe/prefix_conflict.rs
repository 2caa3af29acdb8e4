//! Detects clusters whose bucket prefixes overlap. Pure.
//!
//! The bucket's `owner.json` protects clusters that cannot see each other; this check finds two in one Kubernetes
//! cluster before either has written anything.

use crds::TracingCluster;
use crds::cluster::storage::StorageType;
use jiff::Timestamp;
use kube::ResourceExt as _;

use crate::cluster::awaits_copy;

/// A cluster's bucket (with type and host) and prefix; `None` for filesystem storage.
fn location(cluster: &TracingCluster) -> Option<(String, String)> {
    let storage = &cluster.spec.storage;
    let bucket = match storage.r#type {
        StorageType::S3 => {
            let s3 = storage.s3.as_ref()?;
            format!(
                "s3 {} {}",
                s3.endpoint.as_deref().unwrap_or_default().trim_end_matches('/'),
                s3.bucket
            )
        }
        StorageType::GCS => format!("gcs {}", storage.gcs.as_ref()?.bucket),
        StorageType::Azure => {
            let azure = storage.azure.as_ref()?;
            format!("azure {} {}", azure.account, azure.container)
        }
        StorageType::Filesystem => return None,
    };
    let own = format!("{}/{}", cluster.namespace().unwrap_or_default(), cluster.name_any());
    let prefix = storage
        .prefix
        .clone()
        .filter(|prefix| !prefix.is_empty())
        .unwrap_or(own);
    // With the trailing slash, nested prefixes overlap and siblings do not.
    Some((bucket, format!("{}/", prefix.trim_matches('/'))))
}

/// The lower rank wins a conflict: a cluster that was bootstrapped on its prefix first, then the older one.
pub(crate) fn rank(cluster: &TracingCluster) -> (bool, Timestamp, String, String) {
    let is_bootstrapped = cluster.status.as_ref().is_some_and(|status| status.bootstrapped) && !awaits_copy(cluster);
    let created = cluster.creation_timestamp().map_or(Timestamp::MAX, |time| time.0);
    (
        !is_bootstrapped,
        created,
        cluster.namespace().unwrap_or_default(),
        cluster.name_any(),
    )
}

/// `namespace/name` of the cluster that has precedence on an overlapping prefix.
pub fn conflicting_cluster(cluster: &TracingCluster, others: &[TracingCluster]) -> Option<String> {
    let (bucket, prefix) = location(cluster)?;
    let has_precedence = |other: &&TracingCluster| {
        let is_itself = other.namespace() == cluster.namespace() && other.name_any() == cluster.name_any();
        let overlaps = location(other).is_some_and(|(its_bucket, its_prefix)| {
            its_bucket == bucket && (its_prefix.starts_with(&prefix) || prefix.starts_with(&its_prefix))
        });
        !is_itself && overlaps && rank(other) < rank(cluster)
    };
    let first = others.iter().filter(has_precedence).min_by_key(|other| rank(other))?;
    Some(format!(
        "{}/{}",
        first.namespace().unwrap_or_default(),
        first.name_any()
    ))
}

#[cfg(test)]
mod tests {
    //! Tests which of several clusters owns a prefix.

    use super::*;

    fn cluster(name: &str, created: &str, storage: &str) -> TracingCluster {
        let text = format!(
            "{{apiVersion: x, kind: y, metadata: {{name: {name}, namespace: a, creationTimestamp: '{created}'}}, spec: {{storage: \
             {{{storage}}}}}}}"
        );
        crate::test_yaml::parse(&text)
    }

    #[test]
    fn the_older_of_two_clusters_keeps_a_shared_prefix() {
        let s3 = |prefix: &str| format!("type: S3, s3: {{bucket: b}}, prefix: {prefix}");
        let old = cluster("old", "2026-01-01T00:00:00Z", &s3("x/y"));
        for (storage, wanted) in [
            (s3("x/y"), true),
            (s3("x/y/"), true),
            (s3("x"), true),
            (s3("x/y/z"), true),
            (s3("x/yy"), false),
            (s3("x/z"), false),
            ("type: S3, s3: {bucket: c}, prefix: x/y".to_owned(), false),
            (
                "type: S3, s3: {bucket: b, endpoint: 'http://other'}, prefix: x/y".to_owned(),
                false,
            ),
            ("type: GCS, gcs: {bucket: b}, prefix: x/y".to_owned(), false),
            ("type: Filesystem".to_owned(), false),
        ] {
            let newer = cluster("young", "2026-01-02T00:00:00Z", &storage);
            let both = [old.clone(), newer.clone()];
            assert_eq!(
                conflicting_cluster(&newer, &both).as_deref(),
                wanted.then_some("a/old"),
                "{storage}"
            );
            assert_eq!(conflicting_cluster(&old, &both), None, "{storage}");
        }
    }

    #[test]
    fn an_older_cluster_that_leaves_its_volume_displaces_nobody() {
        let both = [("trial", "01", "storage: {folder: bucket}"), ("main", "02", "")].map(|(name, day, storage)| {
            let mut cluster = cluster(
                name,
                &format!("2026-01-{day}T00:00:00Z"),
                "type: S3, s3: {bucket: b}, prefix: x",
            );
            cluster.status = crate::test_yaml::parse(&format!("bootstrapped: true\n{storage}"));
            cluster
        });
        assert_eq!(conflicting_cluster(&both[0], &both).as_deref(), Some("a/main"));
        assert_eq!(conflicting_cluster(&both[1], &both), None);
    }

    #[test]
    fn default_prefixes_do_not_conflict() {
        let clusters = ["one", "two"].map(|name| cluster(name, "2026-01-01T00:00:00Z", "type: S3, s3: {bucket: b}"));
        assert_eq!(conflicting_cluster(&clusters[0], &clusters), None);
        assert_eq!(conflicting_cluster(&clusters[1], &clusters), None);
    }

    #[test]
    fn a_bootstrapped_cluster_wins_over_an_older_one() {
        let storage = "type: S3, s3: {bucket: b}, prefix: x";
        let old = cluster("old", "2026-01-01T00:00:00Z", storage);
        let mut newer = cluster("young", "2026-01-02T00:00:00Z", storage);
        newer.status = Some(crds::TracingClusterStatus {
            bootstrapped: true,
            ..Default::default()
        });
        let both = [old.clone(), newer.clone()];
        assert_eq!(
            (
                conflicting_cluster(&old, &both).as_deref(),
                conflicting_cluster(&newer, &both)
            ),
            (Some("a/young"), None)
        );
    }
}
