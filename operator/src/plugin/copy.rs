//! Clones a cluster: a new resource that restores from the blocks of an existing one. Pure.

use crds::TracingCluster;
use crds::cluster::DeletionPolicy;
use crds::cluster::storage::StorageType;
use kube::ResourceExt as _;
use serde_json::Value;

/// A resource named `name` that starts with copies of the blocks of `cluster`. Host names and the default data source
/// must be unique, so they are not copied. A drill gets `deletionPolicy: DeleteAll`.
///
/// Errors: a message for the user.
pub fn restored_copy(cluster: &TracingCluster, name: &str, is_drill: bool) -> Result<TracingCluster, String> {
    let (old, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    if name == old {
        return Err(format!(
            "{name} is the cluster's own name: choose a different name for the copy"
        ));
    }
    let mut spec = cluster.spec.clone();
    if spec.storage.r#type == StorageType::Filesystem {
        return Err(format!("the blocks of {old} are on its own volume: copy that"));
    }
    let prefix = spec.storage.prefix.take();
    spec.storage.restore_from = Some(prefix.unwrap_or_else(|| format!("{namespace}/{old}")));
    (spec.paused, spec.hibernated) = (false, false);
    spec.exposure.ingress = Default::default();
    spec.exposure.gateway = Default::default();
    spec.exposure.route = Default::default();
    spec.grafana.datasource.is_default = false;
    (spec.grafana.datasource.uid, spec.grafana.datasource.name) = (None, None);
    if is_drill {
        spec.deletion_policy = DeletionPolicy::DeleteAll;
    }
    let mut copy = TracingCluster::new(name, spec);
    copy.metadata.namespace = cluster.namespace();
    Ok(copy)
}

/// A resource as JSON in which unset fields are absent instead of null.
pub fn written(cluster: &TracingCluster) -> Value {
    let mut value = serde_json::to_value(cluster).unwrap_or_default();
    drop_nulls(&mut value);
    value
}

fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            map.values_mut().for_each(drop_nulls);
        }
        Value::Array(list) => list.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    //! Tests of the resource that `restore --as` creates.

    use crds::admission::Admission;

    use super::*;

    fn cluster(storage: &str) -> TracingCluster {
        let text = format!(
            "{{apiVersion: x, kind: y, metadata: {{name: main, namespace: shop, uid: u, resourceVersion: '7'}}, spec: {{replicas: 5, \
             hibernated: true, exposure: {{ingress: {{enabled: true, host: traces.example.com}}}}, storage: {{{storage}, credentials: \
             {{mode: NodeIdentity}}}}}}, \
             status: {{bootstrapped: true}}}}"
        );
        crate::test_yaml::parse(&text)
    }

    #[test]
    fn the_copy_has_its_own_prefix_and_restores_from_the_source() {
        for (storage, source) in [
            ("type: S3, s3: {bucket: traces}", "shop/main"),
            ("type: S3, prefix: a/b, s3: {bucket: traces}", "a/b"),
        ] {
            let found = restored_copy(&cluster(storage), "drill", true).unwrap();
            let storage = &found.spec.storage;
            assert_eq!(
                (&storage.prefix, storage.restore_from.as_deref()),
                (&None, Some(source))
            );
            assert_eq!(
                (found.name_any().as_str(), found.namespace().as_deref()),
                ("drill", Some("shop"))
            );
            assert_eq!(
                (found.uid(), found.resource_version(), &found.status),
                (None, None, &None)
            );
            assert!(!found.spec.exposure.ingress.enabled && !found.spec.hibernated);
            let [definition, _] = crds::definitions();
            assert!(
                Admission::of(&definition).admit(written(&found), None).is_ok(),
                "the API server must admit the copy"
            );
            assert_eq!(
                (found.spec.replicas, found.spec.deletion_policy),
                (Some(5), DeletionPolicy::DeleteAll)
            );
        }
        assert!(restored_copy(&cluster("type: Filesystem"), "drill", false).is_err());
        assert!(restored_copy(&cluster("type: S3, s3: {bucket: traces}"), "main", false).is_err());
    }
}
