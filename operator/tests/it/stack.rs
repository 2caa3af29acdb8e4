//! The cluster `a/main` on the fake API server, beside the objects of kube-prometheus-stack in the namespace `monitoring`.

use k8s_openapi::ByteString;
use serde_json::{Value, json};
use vivace_operator::objects::DiscoveredKinds;
use vivace_operator::token::Token;

use crate::kubernetes::{Kubernetes, merge};

pub(crate) const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/main";
pub(crate) const PROMETHEUS: &str = "monitoring.coreos.com/v1/monitoring/prometheuses/stack";
pub(crate) const GRAFANA: &str = "v1/monitoring/pods/grafana";
pub(crate) const SOURCES: &str = "v1/monitoring/secrets/a-main-datasources";
pub(crate) const VARIABLES: [(&str, &str); 3] = [
    ("LABEL", "grafana_datasource"),
    ("RESOURCE", "both"),
    ("RELOAD_URL", "reload"),
];

/// Grafana's pod, with more variables for the sidecar of data sources.
pub(crate) fn grafana(more: &[(&str, &str)]) -> Value {
    let container = |name: &str, more: &[(&str, &str)]| {
        let variables = VARIABLES
            .iter()
            .chain(more)
            .map(|(name, value)| json!({"name": name, "value": value}));
        json!({"name": name, "env": Vec::from_iter(variables)})
    };
    let dashboards = container(
        "grafana-sc-dashboard",
        &[("LABEL", "grafana_dashboard"), ("NAMESPACE", "ALL")],
    );
    json!({
        "metadata": {"labels": {"app.kubernetes.io/name": "grafana"}},
        "spec": {"containers": [dashboards, container("grafana-sc-datasources", more)]},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    })
}

/// The cluster is open and has no TLS, unless `spec` says otherwise.
pub(crate) async fn beside_the_stack(mut spec: Value) -> Kubernetes {
    if spec["auth"]["access"]["mode"].is_null() {
        merge(&mut spec, &json!({"auth": {"access": {"mode": "Open"}}}));
    }
    if spec["clientTls"].is_null() {
        spec["clientTls"] = json!({"mode": "Disabled"});
    }
    install(Kubernetes::new().await, spec).await
}

pub(crate) async fn install(kubernetes: Kubernetes, mut spec: Value) -> Kubernetes {
    kubernetes
        .context()
        .served
        .write()
        .await
        .0
        .extend(&DiscoveredKinds::ALL[..3]);
    let mut prometheus = json!({"status": {"conditions": [{"type": "Available", "status": "True"}]}});
    for kind in ["serviceMonitor", "podMonitor", "rule"] {
        prometheus["spec"][format!("{kind}Selector")] = json!({"matchLabels": {"release": "stack"}});
        prometheus["spec"][format!("{kind}NamespaceSelector")] = json!({});
    }
    kubernetes.put(PROMETHEUS, prometheus);
    kubernetes.put(GRAFANA, grafana(&[]));
    merge(&mut spec, &json!({"size": "demo", "storage": {"type": "Filesystem"}}));
    kubernetes.put(
        CLUSTER,
        json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "spec": spec}),
    );
    kubernetes
}

pub(crate) async fn expect(kubernetes: &Kubernetes, kind: &str, status: &str, text: &str) {
    kubernetes.runs("a", "main", 3).await;
    let found = kubernetes.condition("a", "main", kind);
    assert!(
        found.0 == status && found.2.contains(text),
        "{kind} is not {status} with {text:?}: {found:?}"
    );
}

/// Gives Grafana's sidecar a ConfigMap with these data sources.
pub(crate) fn provide(kubernetes: &Kubernetes, namespace: &str, sources: Value) {
    let file = json!({"apiVersion": 1, "datasources": sources}).to_string();
    let map = json!({"metadata": {"labels": {"grafana_datasource": "1"}}, "data": {"sources.yaml": file}});
    kubernetes.put(&format!("v1/{namespace}/configmaps/sources"), map);
}

pub(crate) fn prometheus_source() -> Value {
    json!({"name": "Prometheus", "uid": "prometheus", "type": "prometheus", "url": "http://stack.monitoring:9090/", "isDefault": true})
}

/// Merges `spec` into the cluster's, and reconciles.
pub(crate) async fn edit(kubernetes: &Kubernetes, spec: Value) {
    kubernetes.put(CLUSTER, json!({ "spec": spec }));
    kubernetes.runs("a", "main", 2).await;
}

/// The provisioning file in a Secret; null if there is none.
pub(crate) fn file(kubernetes: &Kubernetes, path: &str) -> Value {
    let Some(secret) = kubernetes.get(path) else {
        return Value::Null;
    };
    let contents = secret["data"].as_object().unwrap().values().next().unwrap();
    let bytes: ByteString = serde_json::from_value(contents.clone()).unwrap();
    serde_saphyr::from_str(std::str::from_utf8(&bytes.0).unwrap()).unwrap()
}

/// Dates the removals in the cluster's provisioning file back.
pub(crate) fn let_time_pass(kubernetes: &Kubernetes, hours: i64) {
    let mut file = file(kubernetes, SOURCES);
    for removal in file["vivaceRemoved"].as_array_mut().unwrap() {
        removal["since"] = json!(jiff::Timestamp::now() - jiff::SignedDuration::from_hours(hours));
    }
    kubernetes.put(
        SOURCES,
        json!({"data": {"a-main.yaml": ByteString(file.to_string().into_bytes())}}),
    );
}

/// An entry of `status.links`.
pub(crate) fn link(kubernetes: &Kubernetes, name: &str) -> Value {
    let links = kubernetes.get(CLUSTER).unwrap()["status"]["links"].take();
    links
        .as_array()
        .unwrap()
        .iter()
        .find(|link| link["name"] == name)
        .unwrap()
        .clone()
}

#[track_caller]
pub(crate) fn assert_link(kubernetes: &Kubernetes, name: &str, state: &str, text: &str) {
    let link = link(kubernetes, name);
    assert!(
        link["state"] == state && link["message"].as_str().unwrap().contains(text),
        "not {state} with {text:?}: {link}"
    );
}

pub(crate) fn add_tenant(kubernetes: &Kubernetes, name: &str, mut spec: Value) {
    spec["clusterRef"] = json!({"name": "main"});
    let tenant = json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "spec": spec});
    kubernetes.put(&tenant_path(name), tenant);
}

/// Supplies one of the cluster's tokens, which no node then has to accept first. Returns it.
pub(crate) fn supply_token(kubernetes: &Kubernetes, name: &str) -> String {
    let token = Token::random().as_str().to_owned();
    let secret = json!({"data": {"token": ByteString(token.clone().into_bytes())}});
    kubernetes.put(&format!("v1/a/secrets/trc-main-{name}"), secret);
    token
}

pub(crate) fn tenant_path(name: &str) -> String {
    format!("tracing.vivace.dev/v1alpha1/a/tracingtenants/{name}")
}
