//! Tests of a cluster without settings that need the real API server: its RBAC decides which Grafana is trusted, and its
//! validation which specs must write their access mode.

use reqwest::StatusCode;
use serde_json::{Value, json};
use vivace_e2e::kube::{charts, condition, documents, secret_text};
use vivace_e2e::strict;

use super::access::get_as_grafana;
use super::{CLUSTERS, Harness, LONG_TIMEOUT, minimal};

const RBAC: &str = "rbac.authorization.k8s.io";

/// A namespace with a pod that looks like one of Grafana's chart. A scheduling gate keeps it from running.
fn grafana_in(namespace: &str) -> Vec<Value> {
    let env = [
        ("LABEL", "grafana_datasource"),
        ("RESOURCE", "both"),
        ("RELOAD_URL", "http://localhost:3000/reload"),
    ];
    let env = env.map(|(name, value)| json!({"name": name, "value": value}));
    let metadata = json!({"name": "grafana", "namespace": namespace, "labels": {"app.kubernetes.io/name": "grafana"}});
    let spec = json!({
        "serviceAccountName": "grafana", "schedulingGates": [{"name": "example.com/never"}],
        "containers": [{"name": "grafana-sc-datasources", "image": "sidecar", "env": env}],
    });
    vec![
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}),
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}),
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}),
    ]
}

/// A Grafana in the namespace "monitoring" that may read all Secrets, as by its chart's defaults.
pub(super) fn privileged_grafana() -> Vec<Value> {
    let rule = json!({"apiGroups": [""], "resources": ["configmaps", "secrets"], "verbs": ["get", "watch", "list"]});
    let rights = vec![
        json!({"apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRole", "metadata": {"name": "grafana"}, "rules": [rule]}),
        json!({
            "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRoleBinding", "metadata": {"name": "grafana"},
            "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": "grafana"},
            "subjects": [{"kind": "ServiceAccount", "name": "grafana", "namespace": "monitoring"}],
        }),
    ];
    [rights, grafana_in("monitoring")].concat()
}

pub(super) async fn only_a_trusted_grafana_reads(harness: &Harness) {
    let kube = &harness.kube;
    let pod = harness.pod("main-node-0").await;
    let ip = pod["status"]["podIP"].as_str().unwrap();
    for path in ["/api/search", "/status", "/metrics"] {
        let response = strict::get(format!("http://{ip}:3200{path}")).await.unwrap();
        assert_eq!(response.status(), StatusCode::UNAUTHORIZED, "{path}");
    }

    for object in [grafana_in("impostor"), privileged_grafana()].concat() {
        kube.apply(&object).await.unwrap();
    }
    let look = json!({"metadata": {"annotations": {"example.com/look": "trust"}}});
    kube.merge(&format!("{CLUSTERS}/main"), look).await.unwrap();
    let secret = "/api/v1/namespaces/monitoring/secrets/default-main-datasources";
    let mut file = None;
    let is_provisioned = async || {
        file = secret_text(&kube.get(secret).await?.unwrap_or_default(), "default-main.yaml");
        Ok(file.is_some())
    };
    kube.until(LONG_TIMEOUT, "a data source", is_provisioned).await.unwrap();
    let file: Value = serde_saphyr::from_str(&file.unwrap()).unwrap();
    let response = get_as_grafana(&file["datasources"][0], ip, "/api/search?q=%7B%7D").await;
    assert!(response.text().await.unwrap().contains("traceID"));
    assert_eq!(
        kube.items("/api/v1/namespaces/impostor/secrets").await.unwrap().len(),
        0
    );
    assert_eq!(
        condition(&harness.cluster("main").await, "AccessProtected").1,
        "ReadsProtected"
    );

    for namespace in ["monitoring", "impostor"] {
        let path = format!("/api/v1/namespaces/{namespace}/pods/grafana");
        kube.delete(&path, json!({"gracePeriodSeconds": 0})).await.unwrap();
    }
}

/// A spec that was stored before a rule can still be edited, while the same spec is refused as a new one.
pub(super) async fn new_rules_spare_the_stored_spec(harness: &Harness) {
    let kube = &harness.kube;
    let yaml = std::fs::read_to_string(charts().join("files/crds/tracingclusters.yaml")).unwrap();
    let definition = documents(&yaml).unwrap().remove(0);
    let mut lax = definition.clone();
    let spec = &mut lax["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    spec["x-kubernetes-validations"] = json!([]);
    let with = |name: &str, (field, value): &(&str, Value)| {
        let mut cluster = minimal(name, &harness.s3);
        cluster["spec"][field] = value.clone();
        cluster
    };
    for setting in [
        ("auth", json!({"mode": "Header"})),
        (
            "exposure",
            json!({"ingress": {"enabled": true, "host": "traces.example.com"}}),
        ),
    ] {
        kube.apply(&lax).await.unwrap();
        let is_stored = async || Ok(kube.apply(&with("stored", &setting)).await.is_ok());
        kube.until(LONG_TIMEOUT, "a spec without a mode", is_stored)
            .await
            .unwrap();
        kube.apply(&definition).await.unwrap();
        let is_refused = async || {
            let refusal = kube.dry_run(&with("new", &setting)).await.err();
            Ok(refusal.is_some_and(|error| error.to_string().contains("auth.access.mode")))
        };
        kube.until(LONG_TIMEOUT, "a refusal", is_refused).await.unwrap();

        let path = format!("{CLUSTERS}/stored");
        kube.merge(&path, json!({"spec": {"retention": {"default": "3d"}}}))
            .await
            .unwrap();
        let mode = |mode: Value| json!({"spec": {"auth": {"access": {"mode": mode}}}});
        kube.merge(&path, mode(json!("ProtectReads"))).await.unwrap();
        kube.merge(&path, mode(Value::Null)).await.unwrap_err();
        kube.delete(&path, json!({})).await.unwrap();
    }
}
