//! The pod template of a node: liveness and readiness probes, security context, volumes.
//!
//! **Always holds:** liveness checks only the process, never Raft, the ring or the bucket, or an outage of the bucket would
//! restart every node. The node decides its readiness, and hands over on SIGTERM, after the Services have dropped its
//! endpoint. The hash covers exactly the parts that need a restart. Not here: the parts that scanners have too
//! ([`pod_parts`], [`bucket_access`]).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crds::cluster::access::AccessIssuer;
use crds::cluster::security::TlsMode;
use k8s_openapi::api::core::v1::{
    ConfigMapProjection, Container, ContainerPort, EnvVar, KeyToPath, Lifecycle, LifecycleHandler, PodSpec,
    PodTemplateSpec, Probe, ProjectedVolumeSource, SecretProjection, SleepAction, Volume, VolumeMount,
    VolumeProjection,
};
use kube::core::ObjectMeta;
use settings::Period;

use super::bucket_access::{self, BucketAccess};
use super::overlay::{self, IgnoredPaths};
use super::pod_parts::{
    self, CONFIG, CONFIG_VOLUME, FILE_MODE, PEER_TLS, config_map_volume, only_key, port, read_only_mount,
    secret_volume, variable,
};
use super::{ObjectInputs, account, add_common_metadata, client_tls, config_map, placement};
use crate::cluster::locator::Locator;
use crate::cluster::notifications::{File, Files, SourceKind};
use crate::cluster::secrets::CLIENT_SECRET;
use crate::cluster::span_metrics::SECRETS as SPAN_METRICS;
use crate::cluster::{
    BACKUP_CREDENTIALS, Cluster, DATA, Group, NOTIFICATION_FILES, REDACT_KEY, TLS, ports, remote_clusters,
};
use crate::names;

/// Termination grace period, in which a node finishes its requests, flushes if it has to, and transfers its leaderships.
const GRACE_SECONDS: i64 = 300;
/// The nodes' `flush.stop_timeout`: the grace period without the preStop delay, and without the time to drain requests and close.
pub(crate) const STOP_TIMEOUT: Period = Period::secs(GRACE_SECONDS.cast_unsigned() - 30);
/// The preStop delay, in which Services and load balancers drop a terminating pod.
const PRE_STOP_SECONDS: i64 = 5;
/// Failure threshold of the startup probe, two seconds apart: the time for replaying the log.
const STARTUP_FAILURES_MAX: i32 = 900;

/// Stands for the node's command in the template's hash. Running pods carry that hash, so another word would restart them.
const HASHED_COMMAND: &str = "standalone";

/// Volume with the CAs and client secrets of token issuers, one file for each.
pub(super) const ISSUER_CA: &str = "issuer-ca";
const ISSUER_CA_FOLDER: &str = "/etc/vivace/issuer-ca";
/// Volume with the keys of the backup's bucket.
const BACKUP_KEYS: &str = "backup-credentials";
/// Volume with the URLs of the receivers of notifications.
const NOTIFICATIONS: &str = "notifications";
const REMOTE_CLUSTERS: &str = "remote-clusters";
/// Volume with the remote-write credentials.
const RECEIVERS: &str = "span-metrics";

/// The pod template of a group, its hash, and the ignored parts of the overlay.
pub(super) fn template(
    cluster: &Cluster,
    group: &Group,
    given: &ObjectInputs,
) -> (PodTemplateSpec, String, IgnoredPaths) {
    let ours = placement::place(ours(cluster, group, given), cluster);
    let (mut template, ignored) = overlay::apply(ours, names::CONTAINER, &cluster.spec.pod_template);
    add_common_metadata(template.metadata.get_or_insert_default(), cluster);
    let hash = hash(template.clone());
    annotate(&mut template, names::POD_HASH, hash.clone());
    // Identifies a pod that crashed with credentials that have since changed.
    if let Some(credentials) = &cluster.credentials_hash {
        annotate(&mut template, names::CREDENTIALS, credentials.clone());
    }
    // Not hashed: a restart would not move a pod away from its volume.
    if given.has_zones && group.zone.is_none() && !cluster.is_single {
        placement::spread_over_zones(&mut template, cluster);
    }
    (template, hash, ignored)
}

/// The pod that a node of this group gets at its next restart.
pub(crate) fn pod_spec(cluster: &Cluster, group: &Group) -> PodSpec {
    let (template, ..) = template(cluster, group, &ObjectInputs::default());
    template.spec.unwrap_or_default()
}

/// The grace period of a planned restart, which keeps the volume and so needs no flush: the time to drain requests, to close, and
/// to be scraped once more.
pub(crate) fn restart_grace_seconds(cluster: &Cluster) -> u32 {
    const CLOSE_SECONDS: u64 = 20;
    let settings = &cluster.settings;
    let waits = settings.listen.shutdown_grace.duration() + settings.span_metrics.interval.duration();
    let seconds = PRE_STOP_SECONDS.cast_unsigned() + waits.as_secs() + CLOSE_SECONDS;
    u32::try_from(seconds.min(GRACE_SECONDS.cast_unsigned())).unwrap_or(u32::MAX)
}

/// The file with the public keys for ServiceAccount tokens. It is in the settings' ConfigMap, so a change restarts no
/// node.
pub(crate) fn service_account_keys() -> PathBuf {
    Path::new(CONFIG).join(config_map::SERVICE_ACCOUNT_KEYS)
}

/// The CA file of an issuer with a private CA.
pub(crate) fn issuer_ca_file(issuer: &AccessIssuer) -> Option<PathBuf> {
    let map = issuer.ca_config_map_ref.as_ref();
    map.map(|_| Path::new(ISSUER_CA_FOLDER).join(issuer_ca_name(issuer)))
}

fn issuer_ca_name(issuer: &AccessIssuer) -> String {
    format!("{}.crt", issuer.name)
}

/// The file with the secret of an issuer's sign-in client.
pub(crate) fn client_secret_file(issuer: &AccessIssuer) -> Option<PathBuf> {
    let secret = issuer.sign_in.as_ref()?.client_secret_name.as_ref();
    secret.map(|_| Path::new(ISSUER_CA_FOLDER).join(client_secret_name(issuer)))
}

fn client_secret_name(issuer: &AccessIssuer) -> String {
    format!("{}.secret", issuer.name)
}

/// The node's `--config` argument.
pub(super) fn config_argument() -> String {
    format!("--config={CONFIG}/{}", config_map::FILE)
}

fn hash(mut template: PodTemplateSpec) -> String {
    let containers = template.spec.iter_mut().flat_map(|spec| &mut spec.containers);
    let node = containers.filter(|container| container.name == names::CONTAINER);
    for command in node.filter_map(|node| node.args.as_mut()?.first_mut()) {
        HASHED_COMMAND.clone_into(command);
    }
    names::hash(serde_json::to_string(&template).expect("a pod template is plain data"))
}

fn annotate(template: &mut PodTemplateSpec, key: &str, value: String) {
    let metadata = template.metadata.get_or_insert_default();
    metadata
        .annotations
        .get_or_insert_default()
        .insert(key.to_owned(), value);
}

fn ours(cluster: &Cluster, group: &Group, given: &ObjectInputs) -> PodTemplateSpec {
    let mut labels = names::labels(&cluster.name);
    labels.extend(names::selector(&cluster.name));
    labels.insert(names::ZONE.to_owned(), group.name.clone());
    labels.insert(names::VERSION.to_owned(), cluster.version.clone());
    let access = BucketAccess::of_nodes(cluster);
    labels.extend(access.pod_label());
    // Only settings that need a restart are hashed; the limits in the same file are read again while the node runs.
    let mut annotations = BTreeMap::from([(names::SETTINGS.to_owned(), config_map::static_hash(cluster, group))]);
    if let Some(hash) = &cluster.credentials_hash
        && access.needs_restart_for_keys()
    {
        annotations.insert(names::CREDENTIALS.to_owned(), hash.clone());
    }
    if let Some(at) = &given.restarted_at {
        annotations.insert(names::RESTARTED_AT.to_owned(), at.clone());
    }
    PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(labels),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        }),
        spec: Some(PodSpec {
            service_account_name: Some(account::name(cluster)),
            termination_grace_period_seconds: Some(GRACE_SECONDS),
            affinity: Some(placement::affinity(cluster, group)),
            node_selector: Some(cluster.spec.node_selector.clone()).filter(|labels| !labels.is_empty()),
            tolerations: Some(cluster.spec.tolerations.clone()).filter(|tolerations| !tolerations.is_empty()),
            priority_class_name: cluster.spec.priority_class_name.clone(),
            containers: vec![container(cluster, group)],
            volumes: Some(volumes(cluster)),
            ..pod_parts::pod(cluster)
        }),
    }
}

fn container(cluster: &Cluster, group: &Group) -> Container {
    let mut ports = vec![
        port("otlp-grpc", names::OTLP_GRPC),
        port("otlp-http", names::OTLP_HTTP),
        port("http-query", names::QUERY),
    ];
    if !cluster.is_single {
        ports.push(port("raft", names::PEER));
        ports.push(port("http-admin", names::ADMIN));
    }
    ports.extend(ports::all_ports(cluster).into_iter().map(|other| ContainerPort {
        protocol: ports::transport(other),
        ..port(other.name(), other.standard().into())
    }));
    Container {
        args: Some(vec!["serve".to_owned(), config_argument()]),
        env: Some(environment(cluster, group)),
        ports: Some(ports),
        resources: Some(cluster.resources.clone()),
        startup_probe: Some(probe(cluster, "/status/version", 2, STARTUP_FAILURES_MAX)),
        liveness_probe: Some(probe(cluster, "/status/version", 10, 6)),
        readiness_probe: Some(probe(cluster, "/ready", 5, 2)),
        lifecycle: Some(Lifecycle {
            pre_stop: Some(LifecycleHandler {
                sleep: Some(SleepAction {
                    seconds: PRE_STOP_SECONDS,
                }),
                ..LifecycleHandler::default()
            }),
            ..Lifecycle::default()
        }),
        volume_mounts: Some(mounts(cluster)),
        ..pod_parts::container(cluster, names::CONTAINER, &cluster.image)
    }
}

fn probe(cluster: &Cluster, path: &str, period_seconds: i32, failures: i32) -> Probe {
    let scheme = if client_tls::refuses_plaintext(cluster) {
        "HTTPS"
    } else {
        "HTTP"
    };
    pod_parts::probe(scheme, "http-query", path, period_seconds, failures)
}

fn environment(cluster: &Cluster, group: &Group) -> Vec<EnvVar> {
    let mut variables = Vec::new();
    if !cluster.is_single {
        variables.push(pod_parts::name_variable());
        // The node's own name, as peers and the operator resolve it; the variable above is expanded by Kubernetes.
        let host = names::host("$(VIVACE_NODE_NAME)", &cluster.name, &cluster.namespace);
        variables.push(variable("VIVACE_ADVERTISE", format!("{host}:{}", names::PEER)));
        variables.extend(group.zone.clone().map(|zone| variable("VIVACE_ZONE", zone)));
    }
    // The operator refuses new rules that cannot apply, and the nodes must not refuse those that run (`cluster::ratchet`).
    variables.push(variable("VIVACE_RULES_CHECKED", "true".to_owned()));
    variables.extend(BucketAccess::of_nodes(cluster).variables());
    variables
}

fn mounts(cluster: &Cluster) -> Vec<VolumeMount> {
    let data = VolumeMount {
        read_only: None,
        ..read_only_mount("data", DATA)
    };
    let others = volumes(cluster).into_iter().filter_map(|volume| {
        let path = match volume.name.as_str() {
            CONFIG_VOLUME => CONFIG,
            BACKUP_KEYS => BACKUP_CREDENTIALS,
            NOTIFICATIONS => NOTIFICATION_FILES,
            REMOTE_CLUSTERS => remote_clusters::FOLDER,
            PEER_TLS => TLS,
            client_tls::VOLUME => client_tls::FOLDER,
            client_tls::CLIENT_CA => client_tls::CLIENT_CA_FOLDER,
            ISSUER_CA => ISSUER_CA_FOLDER,
            names::REDACT_KEY_VOLUME => REDACT_KEY,
            RECEIVERS => SPAN_METRICS,
            other => bucket_access::mount_path(other)?,
        };
        Some(read_only_mount(&volume.name, path))
    });
    std::iter::once(data).chain(others).collect()
}

/// Name of the Secret with the nodes' certificate.
pub(crate) fn tls_secret(cluster: Locator<'_>) -> String {
    match (&cluster.spec.tls.mode, &cluster.spec.tls.secret_ref) {
        (TlsMode::Secret, Some(secret)) => secret.name.clone(),
        _ => names::peer_tls(cluster.name),
    }
}

fn volumes(cluster: &Cluster) -> Vec<Volume> {
    let access = BucketAccess::of_nodes(cluster);
    let mut volumes = vec![config_map_volume(CONFIG_VOLUME, names::config(&cluster.name), None)];
    volumes.extend(access.keys_volume());
    if cluster.has_certificates() {
        volumes.push(secret_volume(PEER_TLS, tls_secret(cluster.locator())));
    }
    if cluster.settings.listen.tls.is_some() {
        volumes.push(secret_volume(client_tls::VOLUME, client_tls::secret(cluster.locator())));
    }
    if let Some(reference) = client_tls::mounted_client_ca(cluster) {
        let items = only_key(&reference, format!("{}/{}", reference.name, reference.key));
        volumes.push(config_map_volume(client_tls::CLIENT_CA, reference.name, items));
    }
    volumes.extend(issuer_authorities(cluster));
    volumes.extend(access.ca_volume());
    let optional = |mut volume: Volume| {
        volume.secret.iter_mut().for_each(|source| source.optional = Some(true));
        volume
    };
    // Always mounted, so that adding the first receiver with a secret restarts no pod.
    volumes.push(optional(secret_volume(RECEIVERS, names::span_metrics(&cluster.name))));
    // Without this Secret only the backup fails.
    let backup_keys = cluster
        .spec
        .backup
        .as_ref()
        .and_then(|backup| backup.storage.credentials.as_ref());
    volumes.extend(backup_keys.map(|keys| optional(secret_volume(BACKUP_KEYS, keys.secret_ref.name.clone()))));
    let receivers = cluster.spec.incidents.iter().flat_map(|incidents| &incidents.receivers);
    volumes.extend(optional_files(
        NOTIFICATIONS,
        receivers.flat_map(|receiver| Files::of(receiver).all()),
    ));
    volumes.extend(optional_files(REMOTE_CLUSTERS, remote_clusters::files(&cluster.spec)));
    // Without this Secret a node still answers queries, and takes the spans that need no hash.
    let key = cluster.spec.limits.redact_key_secret_name.clone();
    volumes.extend(key.map(|name| optional(secret_volume(names::REDACT_KEY_VOLUME, name))));
    volumes.extend(access.token_volume());
    volumes
}

/// The CA bundles and client secrets of token issuers. They are optional: nodes start without them and load them later.
fn issuer_authorities(cluster: &Cluster) -> Option<Volume> {
    let issuers = cluster.spec.auth.access.iter().flat_map(|access| &access.issuers);
    let sources = issuers.clone().filter_map(|issuer| {
        let reference = issuer.ca_config_map_ref.as_ref()?;
        Some(VolumeProjection {
            config_map: Some(ConfigMapProjection {
                name: reference.name.clone(),
                items: only_key(reference, issuer_ca_name(issuer)),
                optional: Some(true),
            }),
            ..VolumeProjection::default()
        })
    });
    let secrets = issuers.filter_map(|issuer| {
        Some(VolumeProjection {
            secret: Some(SecretProjection {
                name: issuer.sign_in.as_ref()?.client_secret_name.clone()?,
                items: Some(vec![KeyToPath {
                    key: CLIENT_SECRET.to_owned(),
                    path: client_secret_name(issuer),
                    mode: None,
                }]),
                optional: Some(true),
            }),
            ..VolumeProjection::default()
        })
    });
    let sources: Vec<VolumeProjection> = sources.chain(secrets).collect();
    (!sources.is_empty()).then(|| Volume {
        name: ISSUER_CA.to_owned(),
        projected: Some(ProjectedVolumeSource {
            default_mode: FILE_MODE,
            sources: Some(sources),
        }),
        ..Volume::default()
    })
}

/// A volume with these files. Without one of the Secrets or ConfigMaps, only the receiver or remote cluster that needs it fails.
fn optional_files<'a>(volume: &str, files: impl Iterator<Item = File<'a>>) -> Option<Volume> {
    let sources = Vec::from_iter(files.map(|file| {
        let name = file.object.to_owned();
        let items = Some(vec![KeyToPath {
            key: file.key.to_owned(),
            path: file.name,
            mode: None,
        }]);
        let optional = Some(true);
        let mut projection = VolumeProjection::default();
        match file.kind {
            SourceKind::Secret => projection.secret = Some(SecretProjection { name, items, optional }),
            SourceKind::ConfigMap => projection.config_map = Some(ConfigMapProjection { name, items, optional }),
        }
        projection
    }));
    (!sources.is_empty()).then(|| Volume {
        name: volume.to_owned(),
        projected: Some(ProjectedVolumeSource {
            default_mode: FILE_MODE,
            sources: Some(sources),
        }),
        ..Volume::default()
    })
}
