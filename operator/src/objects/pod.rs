//! The pod template of a node: liveness and readiness probes, security context, volumes.
//!
//! **Always holds:** the pod meets the restricted Pod Security Standard, with a read-only root. Liveness checks only
//! the process, never Raft, the ring or the bucket, or an outage of the bucket would restart every node. The node
//! decides its readiness, and hands over on SIGTERM, after the Services have dropped its endpoint. User and group come
//! from the image or the platform; the template sets only `fsGroup`, and not even that if the platform assigns one
//! (OpenShift rejects any other). The hash covers exactly the parts that need a restart.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crds::cluster::access::AccessIssuer;
use crds::cluster::placement::PullPolicy;
use crds::cluster::security::TlsMode;
use crds::cluster::storage::{ConfigMapKey, CredentialsMode, StorageType};
use k8s_openapi::api::core::v1::{
    Capabilities, ConfigMapProjection, ConfigMapVolumeSource, Container, ContainerPort, EnvVar, HTTPGetAction,
    KeyToPath, Lifecycle, LifecycleHandler, LocalObjectReference, PodSecurityContext, PodSpec, PodTemplateSpec, Probe,
    ProjectedVolumeSource, SeccompProfile, SecretProjection, SecretVolumeSource, SecurityContext,
    ServiceAccountTokenProjection, SleepAction, Volume, VolumeMount, VolumeProjection,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::core::ObjectMeta;

use super::overlay::{self, Ignored};
use super::{ObjectInputs, account, add_common_metadata, client_tls, config_map, placement};
use crate::cluster::locator::Locator;
use crate::cluster::notifications::{Files, SourceKind};
use crate::cluster::secrets::CLIENT_SECRET;
use crate::cluster::span_metrics::SECRETS as SPAN_METRICS;
use crate::cluster::{
    BACKUP_CREDENTIALS, CREDENTIALS, Cluster, DATA, Group, NOTIFICATION_FILES, REDACT_KEY, TLS, ports,
};
use crate::names;

/// Group id of the node's process in its image, and the `fsGroup` of its volume and Secrets.
const GROUP: i64 = 10_001;
/// Termination grace period, in which a node transfers its leaderships and finishes its in-flight requests and log
/// writes.
const GRACE_SECONDS: i64 = 300;
/// The preStop delay, in which Services and load balancers drop a terminating pod.
const PRE_STOP_SECONDS: i64 = 5;
/// Failure threshold of the startup probe, two seconds apart: the time for replaying the log.
const STARTUP_FAILURES_MAX: i32 = 900;

/// Stands for the node's command in the template's hash. Running pods carry that hash, so another word would restart them.
const HASHED_COMMAND: &str = "standalone";

/// The volume with the certificate between nodes.
pub(super) const PEER_TLS: &str = "tls";

const CONFIG: &str = "/etc/vivace/config";
const STORAGE_CA: &str = "/etc/vivace/storage-ca";
/// The folder of the public CAs in the image.
const SYSTEM_CAS: &str = "/etc/ssl/certs";
/// Volume with the CAs and client secrets of token issuers, one file for each.
pub(super) const ISSUER_CA: &str = "issuer-ca";
const ISSUER_CA_FOLDER: &str = "/etc/vivace/issuer-ca";
/// Volume with the keys of the backup's bucket.
const BACKUP_KEYS: &str = "backup-credentials";
/// Volume with the URLs of the receivers of notifications.
const NOTIFICATIONS: &str = "notifications";
/// Volume with the remote-write credentials.
const RECEIVERS: &str = "span-metrics";
const TOKEN: &str = "/var/run/secrets/tracing.vivace.dev/token";

/// The pod template of a group, its hash, and the ignored parts of the overlay.
pub(super) fn template(cluster: &Cluster, group: &Group, given: &ObjectInputs) -> (PodTemplateSpec, String, Ignored) {
    let ours = placement::place(ours(cluster, group, given), cluster);
    let (mut template, ignored) = overlay::apply(ours, &cluster.spec.pod_template);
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
    if has_workload_identity(cluster, StorageType::Azure) {
        labels.insert("azure.workload.identity/use".to_owned(), "true".to_owned());
    }
    // Only settings that need a restart are hashed; the limits in the same file are read again while the node runs.
    let mut annotations = BTreeMap::from([(
        "tracing.vivace.dev/settings".to_owned(),
        config_map::static_hash(cluster, group),
    )]);
    // Nodes reload S3 credentials at runtime; other stores need a restart.
    if let Some(hash) = &cluster.credentials_hash
        && cluster.spec.storage.r#type != StorageType::S3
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
            automount_service_account_token: Some(false),
            enable_service_links: Some(false),
            termination_grace_period_seconds: Some(GRACE_SECONDS),
            security_context: Some(PodSecurityContext {
                run_as_non_root: Some(true),
                fs_group: (!cluster.assigns_ids).then_some(GROUP),
                fs_group_change_policy: Some("OnRootMismatch".to_owned()),
                seccomp_profile: Some(SeccompProfile {
                    type_: "RuntimeDefault".to_owned(),
                    localhost_profile: None,
                }),
                ..PodSecurityContext::default()
            }),
            image_pull_secrets: (!cluster.spec.image.pull_secrets.is_empty()).then(|| {
                let secrets = cluster.spec.image.pull_secrets.iter();
                secrets
                    .map(|secret| LocalObjectReference {
                        name: secret.name.clone(),
                    })
                    .collect()
            }),
            affinity: Some(placement::affinity(cluster, group)),
            node_selector: Some(cluster.spec.node_selector.clone()).filter(|labels| !labels.is_empty()),
            tolerations: Some(cluster.spec.tolerations.clone()).filter(|tolerations| !tolerations.is_empty()),
            priority_class_name: cluster.spec.priority_class_name.clone(),
            containers: vec![container(cluster, group)],
            volumes: Some(volumes(cluster)),
            ..PodSpec::default()
        }),
    }
}

fn container(cluster: &Cluster, group: &Group) -> Container {
    let port = |name: &str, number: i32| ContainerPort {
        name: Some(name.to_owned()),
        container_port: number,
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    };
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
        name: names::CONTAINER.to_owned(),
        image: Some(cluster.image.clone()),
        image_pull_policy: Some(
            match cluster.spec.image.pull_policy {
                PullPolicy::Always => "Always",
                PullPolicy::IfNotPresent => "IfNotPresent",
                PullPolicy::Never => "Never",
            }
            .to_owned(),
        ),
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
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            run_as_non_root: Some(true),
            capabilities: Some(Capabilities {
                drop: Some(vec!["ALL".to_owned()]),
                add: None,
            }),
            ..SecurityContext::default()
        }),
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        volume_mounts: Some(mounts(cluster)),
        ..Container::default()
    }
}

fn probe(cluster: &Cluster, path: &str, period_seconds: i32, failures: i32) -> Probe {
    let scheme = if client_tls::refuses_plaintext(cluster) {
        "HTTPS"
    } else {
        "HTTP"
    };
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("http-query".to_owned()),
            scheme: Some(scheme.to_owned()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period_seconds),
        timeout_seconds: Some(3),
        failure_threshold: Some(failures),
        success_threshold: Some(1),
        ..Probe::default()
    }
}

fn has_workload_identity(cluster: &Cluster, kind: StorageType) -> bool {
    let storage = &cluster.spec.storage;
    let mode = storage.credentials.as_ref().map(|credentials| credentials.mode);
    storage.r#type == kind && mode == Some(CredentialsMode::WorkloadIdentity)
}

fn environment(cluster: &Cluster, group: &Group) -> Vec<EnvVar> {
    let field = |name: &str, path: &str| EnvVar {
        name: name.to_owned(),
        value_from: Some(k8s_openapi::api::core::v1::EnvVarSource {
            field_ref: Some(k8s_openapi::api::core::v1::ObjectFieldSelector {
                api_version: Some("v1".to_owned()),
                field_path: path.to_owned(),
            }),
            ..Default::default()
        }),
        value: None,
    };
    let plain = |name: &str, value: String| EnvVar {
        name: name.to_owned(),
        value: Some(value),
        value_from: None,
    };
    let mut variables = Vec::new();
    if !cluster.is_single {
        variables.push(field("VIVACE_NODE_NAME", "metadata.name"));
        // The node's own name, as peers and the operator resolve it; the variable above is expanded by Kubernetes.
        let host = names::host("$(VIVACE_NODE_NAME)", &cluster.name, &cluster.namespace);
        variables.push(plain("VIVACE_ADVERTISE", format!("{host}:{}", names::PEER)));
        variables.extend(group.zone.clone().map(|zone| plain("VIVACE_ZONE", zone)));
    }
    // The operator refuses new rules that cannot apply, and the nodes must not refuse those that run (`cluster::ratchet`).
    variables.push(plain("VIVACE_RULES_CHECKED", "true".to_owned()));
    if has_workload_identity(cluster, StorageType::S3)
        && let Some(credentials) = &cluster.spec.storage.credentials
        && let Some(role) = credentials.role_arn.clone()
    {
        // The variables that EKS's webhook would add; with these it adds nothing, and without the webhook they are
        // needed.
        variables.push(plain("AWS_ROLE_ARN", role));
        variables.push(plain("AWS_WEB_IDENTITY_TOKEN_FILE", format!("{TOKEN}/token")));
        let region = cluster.spec.storage.s3.as_ref().and_then(|s3| s3.region.clone());
        variables.extend(region.map(|region| plain("AWS_REGION", region)));
    }
    if cluster.spec.storage.tls.ca_config_map_ref.is_some() {
        variables.push(plain("SSL_CERT_FILE", format!("{STORAGE_CA}/ca.crt")));
        // The file alone would replace the image's CAs, which token issuers and remote write need.
        variables.push(plain("SSL_CERT_DIR", SYSTEM_CAS.to_owned()));
    }
    variables
}

fn mounts(cluster: &Cluster) -> Vec<VolumeMount> {
    let mount = |name: &str, path: &str, read_only: bool| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: read_only.then_some(true),
        ..VolumeMount::default()
    };
    let mut mounts = vec![mount("data", DATA, false), mount("config", CONFIG, true)];
    for volume in volumes(cluster) {
        let path = match volume.name.as_str() {
            "credentials" => CREDENTIALS,
            BACKUP_KEYS => BACKUP_CREDENTIALS,
            NOTIFICATIONS => NOTIFICATION_FILES,
            PEER_TLS => TLS,
            client_tls::VOLUME => client_tls::FOLDER,
            client_tls::CLIENT_CA => client_tls::CLIENT_CA_FOLDER,
            ISSUER_CA => ISSUER_CA_FOLDER,
            "storage-ca" => STORAGE_CA,
            "token" => TOKEN,
            names::REDACT_KEY_VOLUME => REDACT_KEY,
            RECEIVERS => SPAN_METRICS,
            _ => continue,
        };
        mounts.push(mount(&volume.name, path, true));
    }
    mounts
}

/// Name of the Secret with the nodes' certificate.
pub(crate) fn tls_secret(cluster: Locator<'_>) -> String {
    match (&cluster.spec.tls.mode, &cluster.spec.tls.secret_ref) {
        (TlsMode::Secret, Some(secret)) => secret.name.clone(),
        _ => names::peer_tls(cluster.name),
    }
}

fn volumes(cluster: &Cluster) -> Vec<Volume> {
    // Readable by the group only: the node refuses a world-readable secret.
    let mode = Some(0o440);
    let secret = |volume: &str, name: String| Volume {
        name: volume.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(name),
            default_mode: mode,
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    };
    let config_map = |volume: &str, name: String, items: Option<Vec<KeyToPath>>| Volume {
        name: volume.to_owned(),
        config_map: Some(ConfigMapVolumeSource {
            name,
            items,
            default_mode: mode,
            optional: None,
        }),
        ..Volume::default()
    };
    let storage = &cluster.spec.storage;
    let mut volumes = vec![config_map("config", names::config(&cluster.name), None)];
    if let Some(credentials) = &storage.credentials
        && let Some(reference) = &credentials.secret_ref
    {
        volumes.push(secret("credentials", reference.name.clone()));
    }
    if cluster.has_certificates() {
        volumes.push(secret(PEER_TLS, tls_secret(cluster.locator())));
    }
    if cluster.settings.listen.tls.is_some() {
        volumes.push(secret(client_tls::VOLUME, client_tls::secret(cluster.locator())));
    }
    if let Some(reference) = client_tls::mounted_client_ca(cluster) {
        let items = only_key(&reference, format!("{}/{}", reference.name, reference.key));
        volumes.push(config_map(client_tls::CLIENT_CA, reference.name, items));
    }
    volumes.extend(issuer_authorities(cluster, mode));
    if let Some(reference) = &storage.tls.ca_config_map_ref {
        let items = only_key(reference, "ca.crt".to_owned());
        volumes.push(config_map("storage-ca", reference.name.clone(), items));
    }
    let optional = |mut volume: Volume| {
        volume.secret.iter_mut().for_each(|source| source.optional = Some(true));
        volume
    };
    // Always mounted, so that adding the first receiver with a secret restarts no pod.
    volumes.push(optional(secret(RECEIVERS, names::span_metrics(&cluster.name))));
    // Without this Secret only the backup fails.
    let backup_keys = cluster
        .spec
        .backup
        .as_ref()
        .and_then(|backup| backup.storage.credentials.as_ref());
    volumes.extend(backup_keys.map(|keys| optional(secret(BACKUP_KEYS, keys.secret_ref.name.clone()))));
    volumes.extend(notification_files(cluster, mode));
    // Without this Secret a node still answers queries, and takes the spans that need no hash.
    let key = cluster.spec.limits.redact_key_secret_name.clone();
    volumes.extend(key.map(|name| optional(secret(names::REDACT_KEY_VOLUME, name))));
    if has_workload_identity(cluster, StorageType::S3) {
        volumes.push(Volume {
            name: "token".to_owned(),
            projected: Some(ProjectedVolumeSource {
                default_mode: mode,
                sources: Some(vec![VolumeProjection {
                    service_account_token: Some(ServiceAccountTokenProjection {
                        audience: Some("sts.amazonaws.com".to_owned()),
                        expiration_seconds: Some(3_600),
                        path: "token".to_owned(),
                    }),
                    ..VolumeProjection::default()
                }]),
            }),
            ..Volume::default()
        });
    }
    volumes
}

/// The `items` of a volume that mounts one key of a ConfigMap at `path`.
fn only_key(reference: &ConfigMapKey, path: String) -> Option<Vec<KeyToPath>> {
    let key = reference.key.clone();
    Some(vec![KeyToPath { key, path, mode: None }])
}

/// The CA bundles and client secrets of token issuers. They are optional: nodes start without them and load them later.
fn issuer_authorities(cluster: &Cluster, mode: Option<i32>) -> Option<Volume> {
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
            default_mode: mode,
            sources: Some(sources),
        }),
        ..Volume::default()
    })
}

/// The files of the receivers. Without a Secret or a ConfigMap only that receiver's notifications fail.
fn notification_files(cluster: &Cluster, mode: Option<i32>) -> Option<Volume> {
    let receivers = cluster.spec.incidents.iter().flat_map(|incidents| &incidents.receivers);
    let files = receivers.flat_map(|receiver| Files::of(receiver).all());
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
        name: NOTIFICATIONS.to_owned(),
        projected: Some(ProjectedVolumeSource {
            default_mode: mode,
            sources: Some(sources),
        }),
        ..Volume::default()
    })
}
