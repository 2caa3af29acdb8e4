//! The pool of scanners, through whole reconciliations against the fake API server. No node answers there, so the feature
//! level is the one in the status. `sim::scanners` has the scaling.

use std::collections::BTreeSet;

use crds::TracingCluster;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::runtime::reflector::ObjectRef;
use serde_json::{Value, json};
use vivace_operator::apply::ca;
use vivace_operator::cluster::Lookups;
use vivace_operator::names;
use vivace_operator::objects::DiscoveredKinds;
use vivace_operator::observe::state::ObservedCluster;
use vivace_operator::plan::certificates::CertificateStep;
use vivace_operator::preview::{Resources, preview};
use vivace_operator::validate::validate;

use crate::certificates::{part, trusts};
use crate::kubernetes::{Kubernetes, merge};
use crate::objects::{ADMISSIONS, current_environment};

const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/main";
const DEPLOYMENT: &str = "apps/v1/a/deployments/main-scanners";
const SET: &str = "apps/v1/a/statefulsets/main-node";

fn resource(more: &Value) -> Value {
    let mut spec =
        json!({"storage": {"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"secretRef": {"name": "s3"}}}});
    merge(&mut spec, more);
    let metadata = json!({"name": "main", "namespace": "a"});
    let resource = json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "metadata": metadata, "spec": spec});
    ADMISSIONS[0].admit(resource, None).unwrap()
}

async fn change(kubernetes: &Kubernetes, patch: Value) {
    kubernetes.put(CLUSTER, patch);
    kubernetes.runs("a", "main", 3).await;
}

/// A cluster whose ring has formed at this feature level, on a Kubernetes that serves every optional kind.
async fn at_level(level: u32, spec: Value) -> Kubernetes {
    let kubernetes = Kubernetes::with(current_environment()).await;
    *kubernetes.context().served.write().await = DiscoveredKinds(DiscoveredKinds::ALL.into());
    kubernetes.put(CLUSTER, resource(&spec));
    kubernetes.runs("a", "main", 4).await;
    let status = json!({"bootstrapped": true, "clusterID": "1", "formatVersion": level, "operation": null});
    change(&kubernetes, json!({"status": status})).await;
    kubernetes
}

async fn running(spec: Value) -> Kubernetes {
    at_level(5, spec).await
}

fn pool_objects(kubernetes: &Kubernetes) -> Vec<String> {
    Vec::from_iter(kubernetes.names().into_iter().filter(|name| name.contains("scanner")))
}

fn condition(kubernetes: &Kubernetes) -> (String, String) {
    let (_, reason, message) = kubernetes.condition("a", "main", "ScannersReady");
    (reason, message)
}

fn template(kubernetes: &Kubernetes, workload: &str) -> Value {
    kubernetes.get(workload).unwrap()["spec"]["template"].take()
}

fn secret(kubernetes: &Kubernetes, name: &str) -> Secret {
    serde_json::from_value(kubernetes.get(&format!("v1/a/secrets/{name}")).unwrap()).unwrap()
}

fn settings_text(kubernetes: &Kubernetes) -> String {
    kubernetes.get("v1/a/configmaps/main-config").unwrap()["data"].to_string()
}

async fn assert_settled(kubernetes: &Kubernetes) {
    let writes = kubernetes.writes();
    kubernetes.runs("a", "main", 2).await;
    assert_eq!(kubernetes.writes(), writes);
}

#[tokio::test]
async fn a_pool_starts_after_finalization_restarts_no_node_and_leaves_nothing_behind() {
    let kubernetes = at_level(4, json!({})).await;
    let nodes = template(&kubernetes, SET);
    let assert_unused = |kubernetes: &Kubernetes| {
        let status = kubernetes.get(CLUSTER).unwrap()["status"].to_string().to_lowercase();
        assert!(
            !status.contains("scanner") && !settings_text(kubernetes).contains("scanner"),
            "{status}"
        );
        assert_eq!(pool_objects(kubernetes), [""; 0]);
    };
    assert_unused(&kubernetes);

    let pool =
        json!({"minReplicas": 1, "maxReplicas": 5, "resources": {"requests": {"cpu": "2"}}, "serviceAccount": {}});
    change(&kubernetes, json!({"spec": {"scanners": pool}})).await;
    assert_eq!(condition(&kubernetes).0, "UpgradeNotFinalized");
    assert_eq!(pool_objects(&kubernetes), [""; 0]);
    assert!(!settings_text(&kubernetes).contains("scanner"));

    change(&kubernetes, json!({"status": {"formatVersion": 5}})).await;
    let kinds = [
        "configmaps",
        "deployments",
        "networkpolicies",
        "podmonitors",
        "serviceaccounts",
    ];
    let mut expected = BTreeSet::from(kinds.map(|kind| format!("{kind}/main-scanners")));
    expected.insert("secrets/main-scanner-tls".to_owned());
    assert_eq!(BTreeSet::from_iter(pool_objects(&kubernetes)), expected);
    assert_eq!(kubernetes.get(DEPLOYMENT).unwrap()["spec"]["replicas"], 1);
    assert_eq!(kubernetes.settings("a", "main").scanners.cores_max, 10);
    assert_eq!(template(&kubernetes, SET), nodes);
    assert_settled(&kubernetes).await;

    change(&kubernetes, json!({"spec": {"scanners": null}})).await;
    assert_unused(&kubernetes);
    assert_eq!(template(&kubernetes, SET), nodes);
}

#[tokio::test]
async fn a_role_without_deployments_affects_only_a_cluster_with_a_pool() {
    let kubernetes = running(json!({})).await;
    kubernetes.forbid(&["deployments"]);
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(kubernetes.condition("a", "main", "ObjectsRefused").0, "");
    change(
        &kubernetes,
        json!({"spec": {"scanners": {}, "retention": {"default": "3d"}}}),
    )
    .await;
    assert_eq!(condition(&kubernetes).0, "NotCreated");
    assert!(
        kubernetes
            .condition("a", "main", "ObjectsRefused")
            .2
            .contains("Deployment")
    );
    assert!(settings_text(&kubernetes).contains("3d"));
}

/// Adds the labels of every selector of pods in `value`.
fn add_selectors(value: &Value, found: &mut Vec<Value>) {
    for (key, below) in value.as_object().into_iter().flatten() {
        let labels = below.get("matchLabels").unwrap_or(below);
        if ["selector", "podSelector", "labelSelector"].contains(&key.as_str()) && labels.is_object() {
            found.push(labels.clone());
        }
        add_selectors(below, found);
    }
    value
        .as_array()
        .into_iter()
        .flatten()
        .for_each(|item| add_selectors(item, found));
}

#[tokio::test]
async fn no_selector_of_the_nodes_picks_up_a_scanner() {
    // The overlay tries to give scanners the nodes' labels.
    let overlay = json!({"metadata": {"labels": {names::COMPONENT: "storage", names::ZONE: "node"}}});
    let spec = json!({"scanners": {"podTemplate": overlay}, "observability": {"podMonitor": {"enabled": "Always"}}});
    let kubernetes = running(spec).await;
    let pod = template(&kubernetes, DEPLOYMENT);
    assert!(
        kubernetes
            .condition("a", "main", "SpecIneffective")
            .2
            .contains(names::COMPONENT)
    );
    let mut selectors = Vec::new();
    for path in [
        SET,
        "policy/v1/a/poddisruptionbudgets/main",
        "monitoring.coreos.com/v1/a/podmonitors/main",
        "monitoring.coreos.com/v1/a/podmonitors/main-changes",
    ] {
        add_selectors(&kubernetes.get(path).unwrap(), &mut selectors);
    }
    for service in kubernetes.names().iter().filter(|name| name.starts_with("services/")) {
        add_selectors(&kubernetes.get(&format!("v1/a/{service}")).unwrap(), &mut selectors);
    }
    let policy = kubernetes.get("networking.k8s.io/v1/a/networkpolicies/main").unwrap();
    selectors.push(policy["spec"]["podSelector"]["matchLabels"].clone());
    assert!(selectors.len() >= 10, "{selectors:?}");
    for selector in selectors {
        let mut labels = selector.as_object().unwrap().iter();
        assert!(
            labels.any(|(key, value)| pod["metadata"]["labels"][key] != *value),
            "{selector}"
        );
    }
    let replicas = |kubernetes: &Kubernetes| kubernetes.get(CLUSTER).unwrap()["status"]["replicas"].take();
    kubernetes.put("v1/a/pods/main-scanners-1-a", pod);
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(replicas(&kubernetes), 0);
}

#[tokio::test]
async fn a_scanner_gets_no_secret_of_the_nodes() {
    let variable = json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": "private-variable", "key": "a"}}});
    let backup = json!({"type": "S3", "s3": {"bucket": "private-backup"}, "credentials": {"secretRef": {"name": "private-backup"}}});
    let kubernetes = running(json!({
        "storage": {"credentials": {"secretRef": {"name": "private-keys"}}},
        "auth": {"access": {"mode": "Required"}},
        "clientTls": {"mode": "SelfSigned"},
        "limits": {"redactKeySecretName": "private-key", "redact": [{"pattern": "private-[0-9]+"}]},
        "backup": {"storage": backup},
        "incidents": {"receivers": [{"name": "chat", "type": "Slack", "secretName": "private-chat"}]},
        "podTemplate": {"spec": {"containers": [{"name": "node", "env": [variable]}]}},
        "scanners": {"credentials": {"secretRef": {"name": "read-only"}, "secretKeys": {"accessKeyId": "id"}}},
    }))
    .await;
    let pod = template(&kubernetes, DEPLOYMENT)["spec"].take();
    let source = |volume: &Value| {
        volume["secret"]["secretName"]
            .as_str()
            .or(volume["configMap"]["name"].as_str())
            .unwrap()
            .to_owned()
    };
    let sources = Vec::from_iter(pod["volumes"].as_array().unwrap().iter().map(source));
    assert_eq!(sources, ["main-scanners", "main-scanner-tls", "read-only"]);
    assert_eq!(pod["serviceAccountName"], "main-scanners");
    let file = kubernetes.get("v1/a/configmaps/main-scanners").unwrap()["data"]["scanner.yaml"].take();
    assert!(!format!("{pod}{file}").contains("private"), "{pod}{file}");
    let sections: Value = serde_saphyr::from_str(file.as_str().unwrap()).unwrap();
    let sections = BTreeSet::from_iter(sections.as_object().unwrap().keys().map(String::as_str));
    assert!(
        sections.is_subset(&["cluster", "listen", "log", "node", "query", "storage"].into()),
        "{sections:?}"
    );
    assert!(file.as_str().unwrap().contains("/etc/vivace/credentials/id"), "{file}");
    let missing = kubernetes.condition("a", "main", "SecretsReady").2;
    assert!(
        missing.contains("read-only of spec.scanners.credentials, with id"),
        "{missing}"
    );
}

#[tokio::test]
async fn the_nodes_cloud_identity_needs_their_account() {
    let role = json!({"mode": "WorkloadIdentity", "roleArn": "arn:aws:iam::1:role/nodes", "secretRef": null});
    for (pool, account, is_created) in [
        (json!({}), "main", true),
        (json!({"serviceAccount": {}}), "main-scanners", true),
        (
            json!({"serviceAccount": {"create": false, "name": "reader"}}),
            "reader",
            false,
        ),
    ] {
        let kubernetes = running(json!({"storage": {"credentials": role}, "scanners": pool})).await;
        assert_eq!(template(&kubernetes, DEPLOYMENT)["spec"]["serviceAccountName"], account);
        let created = kubernetes.get(&format!("v1/a/serviceaccounts/{account}"));
        assert_eq!(
            created.is_some_and(|found| found.to_string().contains("role/nodes")),
            is_created
        );
    }
}

#[tokio::test]
async fn an_external_autoscaler_keeps_its_count() {
    let kubernetes = running(json!({"scanners": {"mode": "External"}})).await;
    assert!(kubernetes.get(DEPLOYMENT).unwrap()["spec"]["replicas"].is_null());
    kubernetes.put(DEPLOYMENT, json!({"spec": {"replicas": 3}}));
    let scaled = kubernetes.get(DEPLOYMENT);
    kubernetes.runs("a", "main", 2).await;
    assert_eq!(kubernetes.get(DEPLOYMENT), scaled);
    change(&kubernetes, json!({"spec": {"scanners": {"priorityClassName": "low"}}})).await;
    assert_eq!(template(&kubernetes, DEPLOYMENT)["spec"]["priorityClassName"], "low");
    assert_eq!(kubernetes.get(DEPLOYMENT).unwrap()["spec"]["replicas"], 3);
    assert_eq!(
        kubernetes.get(CLUSTER).unwrap()["status"]["scanners"]["desiredReplicas"],
        3
    );
}

#[tokio::test]
async fn the_nodes_are_polled_only_while_the_operator_may_add_scanners() {
    let pool = |min: u32| json!({"minReplicas": min, "maxReplicas": 3, "resources": {"requests": {"cpu": "2"}}});
    for (spec, cores) in [
        (json!({"scanners": pool(0)}), Some(0)),
        (json!({"scanners": pool(2)}), Some(4)),
        (json!({"scanners": pool(3)}), None),
        (json!({"scanners": {"mode": "External"}}), None),
        (json!({"scanners": {}, "paused": true}), None),
        (json!({"scanners": {}, "hibernated": true}), None),
        (json!({}), None),
    ] {
        let kubernetes = running(json!({"scanners": {}})).await;
        kubernetes.put(CLUSTER, json!({"spec": {"scanners": null}}));
        change(&kubernetes, json!({"spec": spec})).await;
        let cluster = ObjectRef::new("main").within("a");
        assert_eq!(kubernetes.context().demand_probes.threshold(&cluster), cores, "{spec}");
    }
}

#[tokio::test]
async fn the_scanners_certificate_follows_a_rotation_of_the_ca() {
    let kubernetes = running(json!({"scanners": {}})).await;
    let both = || ["main-peer-tls", "main-scanner-tls"].map(|name| secret(&kubernetes, name));
    let [_, first] = both();
    let resource = serde_json::from_value(kubernetes.get(CLUSTER).unwrap()).unwrap();
    let cluster = validate(&resource, &Lookups::default(), &current_environment()).unwrap();
    for step in [
        CertificateStep::NewCa,
        CertificateStep::NewLeaf,
        CertificateStep::RemovePrevious,
    ] {
        let before = both();
        ca::step(&kubernetes.context().client, &cluster, step, jiff::Timestamp::now())
            .await
            .unwrap();
        kubernetes.runs("a", "main", 1).await;
        // A pod may still have the files of the step before.
        let all = [before, both()].concat();
        assert!(
            all.iter().all(|one| all.iter().all(|other| trusts(one, other))),
            "{step:?}"
        );
    }
    let [node, scanner] = both();
    assert!(!trusts(&node, &first) && !trusts(&scanner, &first));
    assert_ne!(part(&node, "tls.key"), part(&scanner, "tls.key"));
}

#[tokio::test]
async fn an_expiring_certificate_is_renewed_even_in_a_pause() {
    let kubernetes = running(json!({"scanners": {}})).await;
    let first = secret(&kubernetes, "main-scanner-tls");
    let soon = json!({"tracing.vivace.dev/not-after": jiff::Timestamp::now()});
    kubernetes.put(
        "v1/a/secrets/main-scanner-tls",
        json!({"metadata": {"annotations": soon}}),
    );
    change(&kubernetes, json!({"spec": {"paused": true}})).await;
    assert_ne!(
        part(&secret(&kubernetes, "main-scanner-tls"), "tls.crt"),
        part(&first, "tls.crt")
    );
    assert!(
        kubernetes.get(CLUSTER).unwrap()["status"]["certificates"]
            .to_string()
            .contains("scanner")
    );
}

#[tokio::test]
async fn another_issuer_gives_scanners_a_certificate_for_clients_only() {
    let kubernetes =
        running(json!({"tls": {"mode": "CertManager", "issuerRef": {"name": "ca"}}, "scanners": {}})).await;
    let certificate = kubernetes
        .get("cert-manager.io/v1/a/certificates/main-scanner-tls")
        .unwrap();
    assert_eq!(
        certificate["spec"]["dnsNames"],
        json!([kubernetes.settings("a", "main").scanners.certificate_name])
    );
    assert_eq!(certificate["spec"]["usages"], json!(["client auth"]));
    let (reason, message) = condition(&kubernetes);
    assert!(
        reason == "NoCertificate" && message.contains("main-scanners.a.svc"),
        "{message}"
    );
}

#[tokio::test]
async fn a_foreign_secret_under_the_certificates_name_is_left_alone() {
    let kubernetes = running(json!({})).await;
    kubernetes.put("v1/a/secrets/main-scanner-tls", json!({"data": {"a": "YQ=="}}));
    change(&kubernetes, json!({"spec": {"scanners": {}}})).await;
    assert_eq!(condition(&kubernetes).0, "NoCertificate");
    assert!(secret(&kubernetes, "main-scanner-tls").labels().is_empty());
}

#[tokio::test]
async fn a_pod_that_stays_down_is_reported_with_its_cause() {
    let kubernetes = running(json!({"scanners": {"minReplicas": 2}})).await;
    let put_pod = |name: &str, seconds_ago: i64, mut status: Value| {
        let since = jiff::Timestamp::now() - jiff::SignedDuration::from_secs(seconds_ago);
        let is_ready = if status["phase"] == "Running" { "True" } else { "False" };
        status["conditions"] = json!([{"type": "Ready", "status": is_ready, "lastTransitionTime": since}]);
        let mut pod = template(&kubernetes, DEPLOYMENT);
        pod["status"] = status;
        kubernetes.put(&format!("v1/a/pods/{name}"), pod);
    };
    let state = json!({"terminated": {"exitCode": 1, "message": "no keys"}});
    let container =
        json!({"name": "scanner", "image": "", "imageID": "", "ready": false, "restartCount": 1, "state": state});
    let crashed = json!({"phase": "Pending", "containerStatuses": [container]});
    for (name, seconds_ago, status, reason, text) in [
        ("reclaimed", 999, json!({"phase": "Failed"}), "Starting", "2 scanners"),
        ("one", 1, crashed.clone(), "Starting", "2 scanners"),
        ("one", 999, crashed, "NoScanner", "one: no keys"),
        (
            "two",
            1,
            json!({"phase": "Running"}),
            "PodsNotStarted",
            "1 of 2 scanners serve; one: no keys",
        ),
        ("one", 1, json!({"phase": "Running"}), "Running", "2 scanners serve"),
    ] {
        put_pod(name, seconds_ago, status);
        kubernetes.runs("a", "main", 1).await;
        let found = condition(&kubernetes);
        assert!(found.0 == reason && found.1.contains(text), "{found:?}");
    }
}

#[tokio::test]
async fn a_mistake_in_the_section_keeps_the_running_pool_and_names_the_field() {
    for (mistake, field) in [
        (
            json!({"resources": {"limits": {"memory": "1Mi"}}}),
            "spec.scanners.resources.limits.memory",
        ),
        (
            json!({"podTemplate": {"spec": {"toleration": []}}}),
            "spec.scanners.podTemplate.spec.toleration",
        ),
        (
            json!({"podTemplate": {"spec": {"hostname": 1}}}),
            "spec.scanners.podTemplate.spec.hostname",
        ),
    ] {
        let kubernetes = running(json!({"scanners": {}})).await;
        let before = kubernetes.get(DEPLOYMENT);
        change(&kubernetes, json!({"spec": {"scanners": mistake}})).await;
        let (_, reason, message) = kubernetes.condition("a", "main", "Stalled");
        assert!(reason == "ConfigInvalid" && message.contains(field), "{message}");
        assert_eq!(kubernetes.get(DEPLOYMENT), before);
    }
}

#[tokio::test]
async fn hibernation_and_deletion_remove_the_pool() {
    let kubernetes = running(json!({"scanners": {"minReplicas": 1}})).await;
    change(&kubernetes, json!({"spec": {"hibernated": true}})).await;
    assert_eq!(
        (pool_objects(&kubernetes), condition(&kubernetes).0),
        (Vec::new(), String::new())
    );
    for policy in ["Retain", "DeletePVCs"] {
        let kubernetes = running(json!({"scanners": {}, "deletionPolicy": policy})).await;
        kubernetes.delete(CLUSTER);
        kubernetes.runs("a", "main", 1).await;
        assert_eq!(kubernetes.get(DEPLOYMENT), None, "{policy}");
        kubernetes.runs("a", "main", 3).await;
        assert_eq!(pool_objects(&kubernetes), [""; 0], "{policy}");
    }
}

#[tokio::test]
async fn a_single_node_with_a_pool_opens_its_peer_port() {
    let kubernetes = running(json!({"size": "demo", "scanners": {}})).await;
    assert!(kubernetes.settings("a", "main").listen.peer.is_some());
    assert_eq!(condition(&kubernetes).0, "Idle");
}

#[test]
fn the_preview_names_each_change_of_the_pool() {
    let resources = |spec: &Value| Resources {
        cluster: serde_json::from_value::<TracingCluster>(resource(spec)).unwrap(),
        tenants: Vec::new(),
        senders: Default::default(),
    };
    let pool = json!({"scanners": {}});
    for (before, after, changes) in [
        (
            json!({}),
            pool.clone(),
            vec!["the pool starts with 0 to 4 scanners of 1 core"],
        ),
        (pool.clone(), json!({}), vec!["all are removed"]),
        (
            pool.clone(),
            json!({"scanners": {}, "hibernated": true}),
            vec!["all are removed"],
        ),
        (
            pool.clone(),
            json!({"scanners": {}, "retention": {"default": "90d"}}),
            vec![],
        ),
        (
            pool.clone(),
            json!({"scanners": {"maxReplicas": 9}}),
            vec!["the pool changes to 0 to 9 scanners of 1 core"],
        ),
        (
            pool.clone(),
            json!({"scanners": {"nodeSelector": {"a": "b"}}}),
            vec!["all are replaced"],
        ),
        (
            pool.clone(),
            json!({"scanners": {}, "version": "0.7.9"}),
            vec!["all are replaced, after the nodes"],
        ),
    ] {
        let found = preview(&resources(&before), &resources(&after), &ObservedCluster::default()).unwrap();
        assert_eq!(found.scanners, changes, "{after}");
        assert_eq!(found.is_destructive(), after["hibernated"] == true, "{after}");
    }
}
