//! Clones a cluster: a new resource that restores from the blocks of an existing one. Pure.

use crds::cluster::DeletionPolicy;
use crds::cluster::access::{AccessGrant, AccessMode, AccessRole};
use crds::cluster::client_tls::ClientTlsMode;
use crds::cluster::observability::When;
use crds::cluster::security::{AuthMode, TenancyMode, TlsMode};
use crds::cluster::storage::{CredentialsMode, StorageType};
use crds::{TracingCluster, TracingClusterSpec};
use kube::ResourceExt as _;
use serde_json::Value;

use crate::names;

/// The grant whose token reads every tenant of a drill.
const DRILL_GRANT: &str = "all-tenants";

/// The options of `kubectl tracing restore --as`.
#[derive(Debug, Clone, Default)]
pub struct CopyOptions {
    /// The copy is deleted with all its data, and tells nobody of itself.
    pub is_drill: bool,
    /// The snapshot of the source's backup to begin with, in place of its bucket.
    pub snapshot: Option<String>,
}

/// A resource named `name` that starts with copies of the blocks of `cluster`. It never writes to the source's backup.
///
/// Errors: a message for the user.
pub fn restored_copy(cluster: &TracingCluster, name: &str, options: &CopyOptions) -> Result<TracingCluster, String> {
    let old = cluster.name_any();
    let default_prefix = format!("{}/{old}", cluster.namespace().unwrap_or_default());
    if name == old {
        return Err(format!(
            "{name} is the cluster's own name: choose a different name for the copy"
        ));
    }
    let mut spec = cluster.spec.clone();
    let prefix = spec.storage.prefix.take();
    if let Some(snapshot) = &options.snapshot {
        let backup = spec
            .backup
            .as_mut()
            .ok_or_else(|| format!("{old} has no spec.backup"))?;
        backup.storage.prefix.get_or_insert(default_prefix);
        backup.restore = Some(snapshot.clone());
        backup.suspended = true;
        backup.take_over = None;
        spec.storage.restore_from = None;
    } else if spec.storage.r#type == StorageType::Filesystem {
        return Err(format!("the blocks of {old} are on its own volume: copy that"));
    } else {
        spec.backup = None;
        spec.storage.restore_from = Some(prefix.unwrap_or(default_prefix));
    }
    spec.paused = false;
    // The API server refuses a new multi-tenant cluster without a written mode.
    if spec.auth.mode == AuthMode::Header {
        spec.auth.access.get_or_insert_default().mode = Some(cluster.spec.auth.access_mode());
    }
    spec.hibernated = false;
    drop_addresses(&mut spec);
    // A cloud trusts a ServiceAccount by its name.
    if has_cloud_identity(&spec) || spec.service_account.name.is_some() {
        spec.service_account.name.get_or_insert(old);
        spec.service_account.create = false;
    }
    if options.is_drill {
        make_drill(&mut spec);
    }
    let mut copy = TracingCluster::new(name, spec);
    copy.metadata.namespace = cluster.namespace();
    Ok(copy)
}

fn has_cloud_identity(spec: &TracingClusterSpec) -> bool {
    let mode = spec.storage.credentials.as_ref().map(|credentials| credentials.mode);
    matches!(
        mode,
        Some(CredentialsMode::WorkloadIdentity | CredentialsMode::PodIdentity)
    )
}

/// Leaves to the source its host names and addresses, the certificates for them, and its data source.
fn drop_addresses(spec: &mut TracingClusterSpec) {
    spec.exposure.service = Default::default();
    spec.exposure.ingress = Default::default();
    spec.exposure.gateway = Default::default();
    spec.exposure.route = Default::default();
    for annotations in [
        &mut spec.pod_template.metadata.annotations,
        &mut spec.common_metadata.annotations,
    ] {
        annotations.retain(|key, _| !key.starts_with("external-dns."));
    }
    if spec.tls.secret_ref.take().is_some() {
        spec.tls.mode = TlsMode::SelfSigned;
    }
    if spec.client_tls.secret_ref.take().is_some() {
        spec.client_tls.mode = ClientTlsMode::SelfSigned;
    }
    spec.grafana.datasource.is_default = false;
    spec.grafana.datasource.uid = None;
    spec.grafana.datasource.name = None;
}

fn make_drill(spec: &mut TracingClusterSpec) {
    spec.deletion_policy = DeletionPolicy::DeleteAll;
    spec.observability.prometheus_rule.enabled = When::Never;
    spec.span_metrics = Default::default();
    spec.rollouts = Default::default();
    if let Some(access) = &mut spec.auth.access {
        access.sender_namespace_selector = None;
    }
    if spec.auth.mode != AuthMode::Header {
        return;
    }
    // The TracingTenants and their tokens stay with the source. Their policies come with the blocks.
    spec.auth.tenancy.mode = TenancyMode::Open;
    if let Some(access) = spec
        .auth
        .access
        .as_mut()
        .filter(|access| access.mode != Some(AccessMode::Open))
    {
        access.grants.retain(|grant| grant.name != DRILL_GRANT);
        access.grants.push(AccessGrant {
            name: DRILL_GRANT.to_owned(),
            tenants: vec!["*".to_owned()],
            tenants_from: None,
            roles: vec![AccessRole::Read],
            jwt: None,
            certificate: None,
            restriction: Default::default(),
        });
    }
}

/// Hints on a copy's read token and on its ServiceAccount's bucket permissions.
pub fn notes(copy: &TracingCluster) -> String {
    let name = copy.name_any();
    let mut notes = String::new();
    if let Some(account) = copy
        .spec
        .service_account
        .name
        .as_ref()
        .filter(|_| has_cloud_identity(&copy.spec))
    {
        let namespace = copy.namespace().unwrap_or_default();
        notes += &format!(
            "{name} shares the ServiceAccount {account}, whose role also needs the prefix {namespace}/{name} of the bucket\n"
        );
    }
    if copy
        .spec
        .auth
        .access
        .iter()
        .flat_map(|access| &access.grants)
        .any(|grant| grant.name == DRILL_GRANT)
    {
        let secret = names::cluster_token(&name, DRILL_GRANT);
        notes += &format!("the token in Secret {secret} reads the tenant that the header X-Scope-OrgID names\n");
    }
    notes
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

    const DRILL: CopyOptions = CopyOptions {
        is_drill: true,
        snapshot: None,
    };

    #[test]
    fn a_drill_has_the_sources_identity_and_a_reader_but_neither_its_address_nor_its_backup() {
        let source: TracingCluster = crate::test_yaml::parse(
            "{apiVersion: x, kind: y, metadata: {name: main, namespace: shop}, spec: {\
             storage: {type: S3, s3: {bucket: traces}, credentials: {mode: PodIdentity}}, \
             backup: {storage: {type: S3, s3: {bucket: safe}}}, \
             auth: {mode: Header, access: {mode: Required}, tenancy: {mode: Strict}}, \
             exposure: {service: {type: LoadBalancer, annotations: {hostname: traces.example.com}}}}}",
        );
        assert_eq!(restored_copy(&source, "drill", &DRILL).unwrap().spec.backup, None);

        let of_backup = CopyOptions {
            snapshot: Some("latest".to_owned()),
            ..DRILL
        };
        let copy = restored_copy(&source, "drill", &of_backup).unwrap();
        let [definition, _] = crds::definitions();
        assert!(Admission::of(&definition).admit(written(&copy), None).is_ok());
        assert!(!written(&copy).to_string().contains("example.com"));
        assert!(notes(&copy).contains("ServiceAccount main") && notes(&copy).contains("trc-drill-all-tenants"));
        assert!(!copy.spec.service_account.create);
        let backup = copy.spec.backup.unwrap();
        assert!(backup.suspended);
        assert_eq!(backup.storage.prefix.as_deref(), Some("shop/main"));
    }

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
            let found = restored_copy(&cluster(storage), "drill", &DRILL).unwrap();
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
        assert!(restored_copy(&cluster("type: Filesystem"), "drill", &DRILL).is_err());
        assert!(restored_copy(&cluster("type: S3, s3: {bucket: traces}"), "main", &DRILL).is_err());
    }
}
