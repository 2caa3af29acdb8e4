//! Golden tests of a cluster's objects: each input resource (with its tenants) has a YAML file with all its objects
//! beside it.
//!
//! The first comment of an input lists further inputs: `pods`, `served` (all or none), `sidecar`, ports of `receivers`,
//! `client_ca`, `scanners`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crds::admission::Admission;
use crds::{TracingCluster, TracingTenant, definitions};
use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;
use serde_json::{Value, json};
use vivace_operator::cluster::span_metrics::{self, SecretFiles};
use vivace_operator::cluster::tenants::Candidate;
use vivace_operator::cluster::{Cluster, Environment, Lookups};
use vivace_operator::objects::client_tls::ClientCa;
use vivace_operator::objects::endpoint::StorePods;
use vivace_operator::objects::scanners::{Release, ScannerInputs};
use vivace_operator::objects::{DiscoveredKinds, ObjectInputs, Objects, build};
use vivace_operator::validate::validate;

use crate::golden::{check, testdata};

/// The admission of clusters and of tenants.
pub(crate) static ADMISSIONS: LazyLock<[Admission; 2]> =
    LazyLock::new(|| definitions().map(|definition| Admission::of(&definition)));

pub(crate) fn environment() -> Environment {
    Environment {
        version: "0.6.1".to_owned(),
        node_image: "registry.example.com/vivace/vivace:0.6.1".to_owned(),
        namespace: "vivace-system".to_owned(),
        assigns_ids: false,
        architecture: Some("amd64".to_owned()),
        ..Environment::default()
    }
}

/// An operator whose nodes know every setting.
pub(crate) fn current_environment() -> Environment {
    Environment {
        version: "0.7.0".to_owned(),
        node_image: "vivace".to_owned(),
        ..environment()
    }
}

/// A test input: the cluster, its tenants, and the values from its comment.
pub(crate) struct Input {
    pub(crate) cluster: TracingCluster,
    pub(crate) lookups: Lookups,
    pub(crate) given: ObjectInputs,
}

/// Parses an input as an API server would admit it: fills in defaults, and panics if it is invalid.
pub(crate) fn input(text: &str) -> Input {
    let [clusters, tenants] = &*ADMISSIONS;
    let mut cluster = None;
    let mut lookups = Lookups {
        credential_keys: Some(["access_key_id".to_owned(), "access_key_secret".to_owned()].into()),
        ..Lookups::default()
    };
    for document in text.split("\n---\n") {
        let object: Value = serde_saphyr::from_str(document).unwrap();
        if object["kind"] == "TracingCluster" {
            let stored = clusters.admit(object, None).unwrap();
            cluster = Some(serde_json::from_value::<TracingCluster>(stored).unwrap());
        } else {
            let stored = tenants.admit(object, None).unwrap();
            lookups.candidates.push(Candidate {
                tenant: serde_json::from_value::<TracingTenant>(stored).unwrap(),
                namespace_labels: BTreeMap::new(),
            });
        }
    }
    let cluster = cluster.unwrap();
    let namespace = cluster.namespace().unwrap_or_default();
    let files = span_metrics::sources(&cluster.name_any(), &namespace, &cluster.spec, &lookups.candidates).into_keys();
    lookups.span_metrics_files = SecretFiles(files.map(|file| (file, ByteString(b"secret".to_vec()))).collect());
    let mut given = ObjectInputs::default();
    for word in text.lines().next().unwrap().trim_start_matches("# ").split_whitespace() {
        match word.split_once('=') {
            Some(("pods", pods)) => given.pods = pods.split(',').map(|pods| pods.parse().unwrap()).collect(),
            Some(("served", "all")) => given.served = DiscoveredKinds(DiscoveredKinds::ALL.into()),
            Some(("receivers", ports)) => {
                let ports = ports.split(',').map(|port| port.parse().unwrap());
                given.receivers = ports.map(|port| (port, StorePods::Elsewhere)).collect();
            }
            Some(("client_ca", pem)) => given.client_ca = Some(ClientCa(Some(pem.to_owned()))),
            Some(("scanners", replicas)) => {
                let Environment {
                    version,
                    node_image: image,
                    ..
                } = environment();
                let (replicas, release) = (replicas.parse().ok(), Release { version, image });
                given.scanners = Some(ScannerInputs { replicas, release });
            }
            Some(("sidecar", "yes")) => given.sidecars.labelled = [namespace.clone()].into(),
            _ => {}
        }
    }
    Input {
        cluster,
        lookups,
        given,
    }
}

pub(crate) fn validated(input: &Input) -> Cluster {
    validate(&input.cluster, &input.lookups, &environment()).unwrap()
}

/// All objects as one YAML stream, in the order in which they are applied.
pub(crate) fn printed(objects: &Objects) -> String {
    let Objects {
        service_account,
        config_maps,
        secrets,
        services,
        disruption_budget,
        network_policy,
        stateful_sets,
        scanners,
        ingress,
        foreign,
        pod_hashes: _,
        ignored,
        missing,
        datasources: _,
        grafanas: _,
        sidecar: _,
        prometheus: _,
    } = objects;
    let mut documents: Vec<Value> = Vec::new();
    let mut add = |kind: &str, value: Value| {
        let mut document = value;
        document["kind"] = kind.into();
        documents.push(document);
    };
    service_account
        .iter()
        .for_each(|it| add("ServiceAccount", serde_json::to_value(it).unwrap()));
    config_maps
        .iter()
        .for_each(|it| add("ConfigMap", serde_json::to_value(it).unwrap()));
    secrets
        .iter()
        .for_each(|it| add("Secret", serde_json::to_value(it).unwrap()));
    services
        .iter()
        .for_each(|it| add("Service", serde_json::to_value(it).unwrap()));
    disruption_budget
        .iter()
        .for_each(|it| add("PodDisruptionBudget", serde_json::to_value(it).unwrap()));
    network_policy
        .iter()
        .for_each(|it| add("NetworkPolicy", serde_json::to_value(it).unwrap()));
    stateful_sets
        .iter()
        .for_each(|it| add("StatefulSet", serde_json::to_value(it).unwrap()));
    if let Some(pool) = scanners {
        pool.service_account
            .iter()
            .for_each(|it| add("ServiceAccount", json!(it)));
        add("ConfigMap", json!(pool.config_map));
        pool.network_policy
            .iter()
            .for_each(|it| add("NetworkPolicy", json!(it)));
        add("Deployment", json!(pool.deployment));
    }
    ingress
        .iter()
        .for_each(|it| add("Ingress", serde_json::to_value(it).unwrap()));
    foreign
        .iter()
        .for_each(|it| documents.push(serde_json::to_value(it).unwrap()));
    let mut text: String = documents
        .iter()
        .map(|document| format!("---\n{}", serde_saphyr::to_string(document).unwrap()))
        .collect();
    // Hashes only show that something changed; the other lines show the change.
    let is_hash =
        |line: &&str| line.contains("/pod-hash: ") || line.contains("/settings: ") || line.contains("/immutable: ");
    text = text
        .lines()
        .filter(|line| !is_hash(line))
        .map(|line| format!("{line}\n"))
        .collect();
    text.push_str(&format!("---\n# ignored: {:?}\n# missing: {missing:?}\n", ignored.0));
    text
}

fn cases() -> Vec<(String, String)> {
    let mut cases: Vec<(String, String)> = std::fs::read_dir(testdata("objects"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| !path.to_string_lossy().ends_with(".expected.yaml"))
        .map(|path| {
            (
                path.file_stem().unwrap().to_string_lossy().into_owned(),
                std::fs::read_to_string(&path).unwrap(),
            )
        })
        .collect();
    cases.sort();
    cases
}

#[test]
fn objects_are_as_expected() {
    for (name, text) in cases() {
        let input = input(&text);
        let objects = build(&validated(&input), &input.given);
        check(&format!("objects/{name}.expected.yaml"), &printed(&objects));
    }
}

/// The node parses its settings with the same code; this checks the round trip through YAML and a ConfigMap.
#[test]
fn nodes_can_parse_their_settings() {
    for (name, text) in cases() {
        let input = input(&text);
        let cluster = validated(&input);
        let objects = build(&cluster, &input.given);
        let file = &objects.config_maps[0].data.as_ref().unwrap()["node.yaml"];
        // The plan decides about the section `scanners`.
        let parsed = settings::NodeSettings {
            scanners: Default::default(),
            ..settings::parse(file).unwrap()
        };
        assert_eq!(parsed, cluster.settings, "{name}");
    }
}

/// The restricted Pod Security Standard, and our additional guarantees.
#[test]
fn pods_are_restricted() {
    for (name, text) in cases() {
        let input = input(&text);
        for set in build(&validated(&input), &input.given).stateful_sets {
            let pod = set.spec.unwrap().template.spec.unwrap();
            let context = pod.security_context.unwrap();
            assert_eq!(context.run_as_non_root, Some(true), "{name}");
            assert_eq!(context.seccomp_profile.unwrap().type_, "RuntimeDefault", "{name}");
            assert_eq!(pod.automount_service_account_token, Some(false), "{name}");
            assert!(
                pod.host_network.is_none() && pod.host_pid.is_none() && pod.host_ipc.is_none(),
                "{name}"
            );
            for container in pod.containers.iter().filter(|container| container.name == "node") {
                let context = container.security_context.clone().unwrap();
                assert_eq!(context.allow_privilege_escalation, Some(false), "{name}");
                assert_eq!(context.read_only_root_filesystem, Some(true), "{name}");
                assert_eq!(context.capabilities.unwrap().drop.unwrap(), ["ALL"], "{name}");
                let live = container
                    .liveness_probe
                    .clone()
                    .unwrap()
                    .http_get
                    .unwrap()
                    .path
                    .unwrap();
                assert_eq!(live, "/status/version", "liveness must not depend on other services");
            }
        }
    }
}

/// The purge Job uses the nodes' access to the bucket and nothing else of theirs.
#[test]
fn the_purge_job_has_the_nodes_bucket_access() {
    for (name, text) in cases() {
        let input = input(&text);
        let cluster = validated(&input);
        let set = build(&cluster, &input.given).stateful_sets.remove(0);
        let node = set.spec.unwrap().template.spec.unwrap();
        let job = vivace_operator::objects::purge::build(&cluster, "0f");
        assert!(
            job.metadata.owner_references.is_none(),
            "{name}: the Job would be garbage-collected with its owner"
        );
        let pod = job.spec.unwrap().template.spec.unwrap();
        assert_eq!(pod.restart_policy.as_deref(), Some("Never"), "{name}");
        assert_eq!(pod.security_context, node.security_context, "{name}");
        assert_eq!(pod.service_account_name, node.service_account_name, "{name}");
        let [ours] = &pod.containers[..] else {
            panic!("{name}: {:?}", pod.containers)
        };
        let theirs = node
            .containers
            .iter()
            .find(|container| container.name == "node")
            .unwrap();
        let (small, large) = (json!(ours.resources), json!(theirs.resources));
        assert!(
            small["requests"]["memory"] == "256Mi" && small["limits"] == large["limits"],
            "{name}: {small}"
        );
        assert_eq!(ours.args.as_ref().unwrap()[0], "purge", "{name}");
        assert_eq!(
            (&ours.image, &ours.env, &ours.security_context),
            (&theirs.image, &theirs.env, &theirs.security_context)
        );
        assert!(
            ours.ports.is_none() && ours.liveness_probe.is_none() && ours.lifecycle.is_none(),
            "{name}"
        );
        // Every mount has its volume, and none of them is a claim.
        let volumes = pod.volumes.unwrap();
        for mount in ours.volume_mounts.iter().flatten() {
            let volume = volumes.iter().find(|volume| volume.name == mount.name);
            let volume = volume.unwrap_or_else(|| panic!("{name}: no volume {}", mount.name));
            assert!(volume.persistent_volume_claim.is_none(), "{name}");
        }
    }
}

pub(crate) fn hash_of(set: &StatefulSet) -> String {
    let template = set.spec.as_ref().unwrap().template.metadata.as_ref().unwrap();
    template.annotations.as_ref().unwrap()["tracing.vivace.dev/pod-hash"].clone()
}

const BASE: &str = "# pods=3\napiVersion: tracing.vivace.dev/v1alpha1\nkind: TracingCluster\nmetadata: {name: main, namespace: tracing}\nspec:\n  storage: {type: S3, s3: {bucket: traces}, credentials: {secretRef: {name: s3}}}\n";
const WITH_SECRET: &str =
    "  spanMetrics: {remoteWrite: [{name: main, url: 'http://a/w', bearerTokenSecretRef: {name: a, key: b}}]}\n";

/// The name of the node's command is no reason for an upgraded operator to restart nodes that keep their version.
#[test]
fn serve_restarts_no_pod_that_was_started_with_standalone() {
    let input = input(&format!("{BASE}  version: 0.6.0\n"));
    let set = build(&validated(&input), &input.given).stateful_sets.remove(0);
    let hash = hash_of(&set);
    // The template as released operators hash it.
    let mut template = set.spec.unwrap().template;
    let annotations = template.metadata.as_mut().unwrap().annotations.as_mut().unwrap();
    annotations.retain(|name, _| name.ends_with("/settings"));
    let command = &mut template.spec.as_mut().unwrap().containers[0].args.as_mut().unwrap()[0];
    assert_eq!(std::mem::replace(command, "standalone".to_owned()), "serve");
    let text = serde_json::to_string(&template).unwrap();
    assert_eq!(
        hash,
        format!("{:016x}", twox_hash::XxHash3_64::oneshot(text.as_bytes()))
    );
}

/// The pod template's hash changes with the settings that need a restart, and with no others.
#[test]
fn only_static_settings_change_the_pod_hash() {
    let hash = |more: &str| {
        let input = input(&format!("{BASE}{more}"));
        hash_of(&build(&validated(&input), &input.given).stateful_sets[0])
    };
    let unchanged = hash("");
    for live in [
        "  retention: {default: 3d}\n",
        "  limits: {ingestBytesPerSecond: 1Mi, maxSearchRange: 2d}\n",
        "  replicas: 5\n",
        "  config: {limits: {defaults: {links_max: 7}}}\n",
        "  auth: {access: {mode: Required}}\n  exposure: {service: {type: LoadBalancer}}\n",
        "  receivers: {otlp: {grpc: {port: 80}}}\n",
        "  grafana: {correlations: {logsDatasourceUid: loki}}\n",
        "  upgrade: {minReadySeconds: 1}\n",
        "  autoscaling: {maxReplicas: 7}\n",
        "  persistence: {whenScaled: Retain}\n",
        "  spanMetrics: {dimensions: [a.b], remoteWrite: [{name: main, url: 'http://a/w'}]}\n",
        "  spanMetrics: {enabled: Always}\n",
        "  spanMetrics: {tenantTargets: [metrics.example]}\n",
        WITH_SECRET,
    ] {
        assert_eq!(hash(live), unchanged, "{live}");
    }
    for restart in [
        "  version: 0.6.0\n",
        "  image: {digest: 'sha256:0000000000000000000000000000000000000000000000000000000000000000'}\n",
        "  resources: {requests: {cpu: 3}}\n",
        "  auth: {mode: Header, access: {mode: Required}}\n",
        "  observability: {logLevel: debug}\n",
        "  podTemplate: {spec: {priorityClassName: high}}\n",
        "  podTemplate: {metadata: {labels: {team: observability}}}\n",
        "  persistence: {size: 40Gi}\n",
        "  tls: {mode: Secret, secretRef: {name: peers}}\n",
        "  config: {flush: {tail_age: 30s}}\n",
    ] {
        assert_ne!(hash(restart), unchanged, "{restart}");
    }
}

/// New credentials in the same Secret: nodes reload those of S3 at runtime.
#[test]
fn new_s3_credentials_restart_no_pod() {
    for (storage, restarts) in [
        ("type: S3, s3: {bucket: traces}", false),
        ("type: GCS, gcs: {bucket: traces}", true),
    ] {
        let text = format!(
            "# pods=3\napiVersion: tracing.vivace.dev/v1alpha1\nkind: TracingCluster\nmetadata: {{name: main, namespace: tracing}}\nspec:\n  \
             storage: {{{storage}, credentials: {{secretRef: {{name: keys}}}}}}\n"
        );
        let hash = |keys: &str| {
            let mut input = input(&text);
            input.lookups.credentials_hash = Some(keys.to_owned());
            hash_of(&build(&validated(&input), &input.given).stateful_sets[0])
        };
        assert_eq!(hash("old") != hash("new"), restarts, "{storage}");
    }
}

/// A pod overlay can change everything except the operator-owned fields.
#[test]
fn an_overlay_cannot_break_the_node() {
    let text = std::fs::read_to_string(testdata("objects/overlay.yaml")).unwrap();
    let input = input(&text);
    let objects = build(&validated(&input), &input.given);
    assert_eq!(
        objects.ignored.0,
        [
            "spec.volumes[data]",
            "spec.containers[node].image",
            "spec.containers[node].args",
            "spec.containers[node].liveness_probe",
            "metadata.labels.app.kubernetes.io/name",
            "metadata.annotations.tracing.vivace.dev/pod-hash",
        ]
    );
    let set = &objects.stateful_sets[0];
    assert_eq!(set.name_any(), "main-node");
    let pod = set.spec.as_ref().unwrap().template.spec.as_ref().unwrap();
    let names: Vec<&str> = pod.containers.iter().map(|container| container.name.as_str()).collect();
    assert_eq!(names, ["node", "sidecar"]);
    assert_eq!(pod.tolerations.as_ref().unwrap().len(), 1);
    let variables = pod.containers[0].env.as_ref().unwrap();
    assert!(variables.iter().any(|variable| variable.name == "RUST_LOG"));
}

#[test]
fn an_ingress_and_a_gateway_can_leave_the_queries_out() {
    let minimal = std::fs::read_to_string(testdata("objects/minimal.yaml")).unwrap();
    for queries in [true, false] {
        let mut input = input(&format!(
            "{minimal}  auth: {{access: {{mode: Required}}}}\n  exposure: {{ingress: {{enabled: true, host: a.example, queries: {queries}}}, \
             gateway: {{enabled: true, parentRefs: [{{name: a}}], queries: {queries}}}}}\n"
        ));
        input.given.served = DiscoveredKinds(DiscoveredKinds::ALL.into());
        let objects = build(&validated(&input), &input.given);
        let route = objects
            .foreign
            .iter()
            .find(|object| object.data["spec"]["parentRefs"].is_array());
        for text in [json!(objects.ingress).to_string(), json!(route).to_string()] {
            assert!(text.contains("/v1/traces"), "{text}");
            assert_eq!(text.contains("query"), queries, "{text}");
        }
    }
}

#[test]
fn a_demo_cluster_with_three_copies_has_the_voters_that_a_move_needs() {
    let minimal = std::fs::read_to_string(testdata("objects/minimal.yaml")).unwrap();
    let input = input(&format!(
        "{minimal}  size: demo\n  replicas: 3\n  replicationFactor: 3\n"
    ));
    assert_eq!(validated(&input).voters, 3);
}
