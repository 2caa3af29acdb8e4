//! The parts that the pods of nodes and of scanners share: security contexts, the image's pull, variables and volumes.
//!
//! **Always holds:** a pod from these parts meets the restricted Pod Security Standard, with a read-only root. User and
//! group come from the image or the platform; the template sets only `fsGroup`, and not even that if the platform assigns
//! one (OpenShift rejects any other).

use crds::cluster::placement::PullPolicy;
use crds::cluster::storage::ConfigMapKey;
use k8s_openapi::api::core::v1::{
    Capabilities, ConfigMapVolumeSource, Container, ContainerPort, EnvVar, EnvVarSource, HTTPGetAction, KeyToPath,
    LocalObjectReference, ObjectFieldSelector, PodSecurityContext, PodSpec, Probe, SeccompProfile, SecretVolumeSource,
    SecurityContext, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::cluster::Cluster;

/// Group id of the process in its image, and the `fsGroup` of its volumes.
const GROUP: i64 = 10_001;
/// Files are readable by the group only, because the program refuses a world-readable secret.
pub(super) const FILE_MODE: Option<i32> = Some(0o440);
/// The volume with the settings, and its mount path.
pub(super) const CONFIG_VOLUME: &str = "config";
pub(super) const CONFIG: &str = "/etc/vivace/config";
/// The volume with the certificate for the peer port.
pub(super) const PEER_TLS: &str = "tls";

/// A pod without containers, volumes and placement.
pub(super) fn pod(cluster: &Cluster) -> PodSpec {
    let secrets = cluster.spec.image.pull_secrets.iter();
    let secrets = Vec::from_iter(secrets.map(|secret| LocalObjectReference {
        name: secret.name.clone(),
    }));
    PodSpec {
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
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
        image_pull_secrets: Some(secrets).filter(|secrets| !secrets.is_empty()),
        ..PodSpec::default()
    }
}

/// A container without a command, ports, probes and mounts.
pub(super) fn container(cluster: &Cluster, name: &str, image: &str) -> Container {
    let pull_policy = match cluster.spec.image.pull_policy {
        PullPolicy::Always => "Always",
        PullPolicy::IfNotPresent => "IfNotPresent",
        PullPolicy::Never => "Never",
    };
    Container {
        name: name.to_owned(),
        image: Some(image.to_owned()),
        image_pull_policy: Some(pull_policy.to_owned()),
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
        ..Container::default()
    }
}

pub(super) fn port(name: &str, number: i32) -> ContainerPort {
    ContainerPort {
        name: Some(name.to_owned()),
        container_port: number,
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    }
}

pub(super) fn probe(scheme: &str, port: &str, path: &str, period_seconds: i32, failures: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String(port.to_owned()),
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

pub(super) fn variable(name: &str, value: String) -> EnvVar {
    EnvVar {
        name: name.to_owned(),
        value: Some(value),
        value_from: None,
    }
}

/// The variable that gives the process its pod's name.
pub(super) fn name_variable() -> EnvVar {
    EnvVar {
        name: "VIVACE_NODE_NAME".to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                api_version: Some("v1".to_owned()),
                field_path: "metadata.name".to_owned(),
            }),
            ..EnvVarSource::default()
        }),
        value: None,
    }
}

pub(super) fn read_only_mount(volume: &str, path: &str) -> VolumeMount {
    VolumeMount {
        name: volume.to_owned(),
        mount_path: path.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    }
}

pub(super) fn secret_volume(volume: &str, secret: String) -> Volume {
    Volume {
        name: volume.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret),
            default_mode: FILE_MODE,
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    }
}

pub(super) fn config_map_volume(volume: &str, name: String, items: Option<Vec<KeyToPath>>) -> Volume {
    Volume {
        name: volume.to_owned(),
        config_map: Some(ConfigMapVolumeSource {
            name,
            items,
            default_mode: FILE_MODE,
            optional: None,
        }),
        ..Volume::default()
    }
}

/// The `items` of a volume that mounts one key of a ConfigMap at `path`.
pub(super) fn only_key(reference: &ConfigMapKey, path: String) -> Option<Vec<KeyToPath>> {
    let key = reference.key.clone();
    Some(vec![KeyToPath { key, path, mode: None }])
}
