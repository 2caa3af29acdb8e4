//! The objects of the pool of scanners: a Deployment without volumes, its settings, its account and its NetworkPolicy.
//!
//! **Always holds:** a scanner mounts only its settings, its own certificate and what opens the bucket. Its pods have a
//! component label of their own, so no selector of the nodes matches them. Scanners dial the nodes, so they have no Service,
//! and they may be killed at any time, so they have no disruption budget.

use std::collections::BTreeMap;

use crds::cluster::scanners::ScannerAccount;
use crds::cluster::security::TlsMode;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, DeploymentStrategy, RollingUpdateDeployment};
use k8s_openapi::api::core::v1::{ConfigMap, Container, PodSpec, PodTemplateSpec, ServiceAccount, Volume};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::core::ObjectMeta;

use super::bucket_access::{self, BucketAccess};
use super::overlay::{self, IgnoredPaths};
use super::pod_parts::{self, CONFIG, CONFIG_VOLUME, PEER_TLS};
use super::{
    ObjectInputs, OptionalObjects, account, add_common_metadata, config_map, config_map_of, labelled, placement, policy,
};
use crate::cluster::scanners::ScannerPool;
use crate::cluster::{Cluster, TLS};
use crate::names;

/// Key of the settings file.
const FILE: &str = "scanner.yaml";
/// The name of the port with probes and metrics.
pub(super) const PORT: &str = "http";
/// A scanner exits within two seconds of SIGTERM.
const GRACE_SECONDS: i64 = 10;

/// The plan's decisions about a running pool of scanners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScannerInputs {
    /// `None` if an autoscaler owns the count.
    pub replicas: Option<u32>,
    pub release: Release,
}

/// The program that scanners run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    pub version: String,
    pub image: String,
}

impl Release {
    /// The release that the spec names.
    pub fn of(cluster: &Cluster) -> Self {
        Self {
            version: cluster.version.clone(),
            image: cluster.image.clone(),
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct ScannerObjects {
    pub service_account: Option<ServiceAccount>,
    pub config_map: ConfigMap,
    pub network_policy: Option<NetworkPolicy>,
    pub deployment: Deployment,
    /// The Secret that `apply::ca` writes for the scanners. It is pruned as soon as it is not named here.
    pub issued_secret: Option<String>,
}

pub(super) fn build(
    cluster: &Cluster,
    given: &ObjectInputs,
    optional: &mut OptionalObjects<'_>,
) -> Option<Box<ScannerObjects>> {
    let (pool, inputs) = (cluster.scanners.as_deref()?, given.scanners.as_ref()?);
    let (name, tls) = (names::scanners(&cluster.name), &cluster.spec.tls);
    if let Some(issuer) = tls.issuer_ref.as_ref().filter(|_| tls.mode == TlsMode::CertManager) {
        let hosts = [names::scanner_identity(&cluster.name, &cluster.namespace)];
        let secret = names::scanner_tls(&cluster.name);
        policy::add_certificate(cluster, &secret, &hosts, &["client auth"], issuer, optional);
    }
    let (mut template, _) = template(cluster, pool, &inputs.release);
    if let Some(at) = &given.restarted_at {
        let annotations = template
            .metadata
            .get_or_insert_default()
            .annotations
            .get_or_insert_default();
        annotations.insert(names::RESTARTED_AT.to_owned(), at.clone());
    }
    let deployment = Deployment {
        metadata: metadata(cluster, &name),
        spec: Some(DeploymentSpec {
            replicas: inputs
                .replicas
                .map(|replicas| i32::try_from(replicas).unwrap_or(i32::MAX)),
            selector: LabelSelector {
                match_labels: Some(names::scanner_selector(&cluster.name)),
                match_expressions: None,
            },
            // A surge could find no room, or exceed the maximum that a quota was sized for.
            strategy: Some(DeploymentStrategy {
                type_: Some("RollingUpdate".to_owned()),
                rolling_update: Some(RollingUpdateDeployment {
                    max_surge: Some(IntOrString::Int(0)),
                    max_unavailable: Some(IntOrString::String("50%".to_owned())),
                }),
            }),
            revision_history_limit: Some(1),
            template,
            ..DeploymentSpec::default()
        }),
        status: None,
    };
    Some(Box::new(ScannerObjects {
        service_account: own_account(pool).filter(|own| own.create).map(|own| {
            let metadata = metadata(cluster, &account_name(cluster, pool));
            account::with_identity(metadata, access(cluster, pool), &own.annotations)
        }),
        config_map: config_map_of(metadata(cluster, &name), [(FILE, config_map::file(&pool.settings))]),
        network_policy: policy::for_scanners(cluster, given, access(cluster, pool), metadata(cluster, &name)),
        deployment,
        issued_secret: (tls.mode == TlsMode::SelfSigned).then(|| names::scanner_tls(&cluster.name)),
    }))
}

/// Metadata of an object of the pool.
pub(crate) fn metadata(cluster: &Cluster, name: &str) -> ObjectMeta {
    labelled(cluster, name, &names::scanner_selector(&cluster.name))
}

/// Name of the Secret with the scanners' certificate.
pub(crate) fn tls_secret(cluster: &Cluster, pool: &ScannerPool) -> String {
    let written = pool.spec.tls_secret_ref.as_ref();
    written.map_or_else(|| names::scanner_tls(&cluster.name), |secret| secret.name.clone())
}

fn access<'a>(cluster: &'a Cluster, pool: &'a ScannerPool) -> BucketAccess<'a> {
    BucketAccess {
        storage: &cluster.spec.storage,
        credentials: Some(&pool.credentials),
    }
}

/// `None` if the scanners run as the nodes' account. They need that for the nodes' credentials, because a cloud grants its
/// roles by the account's name.
fn own_account(pool: &ScannerPool) -> Option<ScannerAccount> {
    let for_own_credentials = || pool.spec.credentials.as_ref().map(|_| ScannerAccount::default());
    pool.spec.service_account.clone().or_else(for_own_credentials)
}

fn account_name(cluster: &Cluster, pool: &ScannerPool) -> String {
    match own_account(pool) {
        Some(own) => own.name.unwrap_or_else(|| names::scanners(&cluster.name)),
        None => account::name(cluster),
    }
}

/// The pod template, and the ignored parts of the overlay.
pub(crate) fn template(cluster: &Cluster, pool: &ScannerPool, release: &Release) -> (PodTemplateSpec, IgnoredPaths) {
    let (spec, access) = (&pool.spec, access(cluster, pool));
    let mut labels = names::labels(&cluster.name);
    labels.extend(names::scanner_selector(&cluster.name));
    labels.insert(names::VERSION.to_owned(), release.version.clone());
    labels.extend(access.pod_label());
    // A scanner reads its settings only when it starts.
    let settings_hash = names::hash(config_map::file(&pool.settings));
    let mut annotations = BTreeMap::from([(names::SETTINGS.to_owned(), settings_hash)]);
    if let Some(hash) = pool
        .credentials_hash
        .as_ref()
        .filter(|_| access.needs_restart_for_keys())
    {
        annotations.insert(names::CREDENTIALS.to_owned(), hash.clone());
    }
    let mut volumes = vec![
        pod_parts::config_map_volume(CONFIG_VOLUME, names::scanners(&cluster.name), None),
        pod_parts::secret_volume(PEER_TLS, tls_secret(cluster, pool)),
    ];
    volumes.extend(
        [access.keys_volume(), access.ca_volume(), access.token_volume()]
            .into_iter()
            .flatten(),
    );
    let mut pod = PodSpec {
        service_account_name: Some(account_name(cluster, pool)),
        termination_grace_period_seconds: Some(GRACE_SECONDS),
        node_selector: Some(spec.node_selector.clone()),
        tolerations: Some(spec.tolerations.clone()).filter(|tolerations| !tolerations.is_empty()),
        priority_class_name: spec.priority_class_name.clone(),
        containers: vec![container(cluster, pool, release, &volumes)],
        volumes: Some(volumes),
        ..pod_parts::pod(cluster)
    };
    placement::require_platform(&mut pod, cluster, &spec.pod_template);
    let ours = PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(labels),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        }),
        spec: Some(pod),
    };
    let (mut template, ignored) = overlay::apply(ours, names::SCANNER, &spec.pod_template);
    add_common_metadata(template.metadata.get_or_insert_default(), cluster);
    (template, ignored)
}

fn container(cluster: &Cluster, pool: &ScannerPool, release: &Release, volumes: &[Volume]) -> Container {
    let mounts = volumes.iter().filter_map(|volume| {
        let path = match volume.name.as_str() {
            CONFIG_VOLUME => CONFIG,
            PEER_TLS => TLS,
            other => bucket_access::mount_path(other)?,
        };
        Some(pod_parts::read_only_mount(&volume.name, path))
    });
    Container {
        args: Some(vec!["scanner".to_owned(), format!("--config={CONFIG}/{FILE}")]),
        env: Some([vec![pod_parts::name_variable()], access(cluster, pool).variables()].concat()),
        ports: Some(vec![pod_parts::port(PORT, names::QUERY)]),
        resources: Some(pool.resources.clone()),
        liveness_probe: Some(pod_parts::probe("HTTP", PORT, "/live", 10, 6)),
        readiness_probe: Some(pod_parts::probe("HTTP", PORT, "/ready", 2, 5)),
        volume_mounts: Some(mounts.collect()),
        ..pod_parts::container(cluster, names::SCANNER, &release.image)
    }
}
