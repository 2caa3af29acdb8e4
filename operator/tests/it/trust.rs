//! Which Grafana and which Prometheus get the read tokens of a cluster without settings.

use serde_json::{Value, json};
use vivace_operator::cluster::Environment;
use vivace_operator::objects::DiscoveredKinds;

use crate::kubernetes::Kubernetes;
use crate::objects::current_environment;
use crate::stack::{
    CLUSTER, GRAFANA, PROMETHEUS, SOURCES, edit, expect, file, grafana, install, let_time_pass, supply_token,
};

const IMPOSTORS_SOURCES: &str = "v1/evil/secrets/a-main-datasources";
const CHANGES: &str = "monitoring.coreos.com/v1/a/podmonitors/main-changes";

/// A cluster beside the stack, and its read token. `named` is the chart's `monitoringNamespaces`.
async fn default_cluster(named: &[&str]) -> (Kubernetes, String) {
    let environment = Environment {
        monitoring_namespaces: named.iter().map(|name| (*name).to_owned()).collect(),
        ..current_environment()
    };
    let kubernetes = install(Kubernetes::with(environment).await, json!({})).await;
    kubernetes.put(GRAFANA, json!({"spec": {"serviceAccountName": "grafana"}}));
    let token = supply_token(&kubernetes, "read");
    (kubernetes, token)
}

fn has_token(kubernetes: &Kubernetes, path: &str, token: &str) -> bool {
    file(kubernetes, path).to_string().contains(token)
}

#[tokio::test]
async fn a_grafana_that_may_read_all_secrets_needs_no_line_and_an_impostor_gets_nothing() {
    let (kubernetes, token) = default_cluster(&[]).await;
    kubernetes.privilege(&["monitoring:grafana"]);
    let mut impostor = grafana(&[]);
    impostor["spec"]["serviceAccountName"] = json!("grafana");
    kubernetes.put("v1/evil/pods/grafana", impostor);
    expect(&kubernetes, "GrafanaReady", "True", "namespace monitoring").await;
    expect(&kubernetes, "PrometheusReady", "True", "monitoring/stack").await;
    assert!(has_token(&kubernetes, SOURCES, &token));
    let status = kubernetes.get(CLUSTER).unwrap()["status"].take();
    assert_eq!(status["access"]["trustedAccounts"], json!(["monitoring/grafana"]));

    // The pod is being replaced.
    kubernetes.delete(GRAFANA);
    kubernetes.runs("a", "main", 2).await;
    assert!(has_token(&kubernetes, SOURCES, &token) && kubernetes.get(CHANGES).is_some());

    kubernetes.privilege(&[]);
    kubernetes.runs("a", "main", 2).await;
    assert!(!has_token(&kubernetes, SOURCES, &token) && kubernetes.get(CHANGES).is_none());
    assert_eq!(kubernetes.get(IMPOSTORS_SOURCES), None);
}

#[tokio::test]
async fn any_other_grafana_has_to_be_named() {
    for is_review_forbidden in [false, true] {
        let (kubernetes, token) = default_cluster(&[]).await;
        if is_review_forbidden {
            kubernetes.privilege(&["monitoring:grafana"]);
            kubernetes.forbid(&["subjectaccessreviews"]);
        }
        let lines = "spec.grafana.sidecar.namespace: monitoring, or add monitoring to monitoringNamespaces";
        expect(&kubernetes, "GrafanaReady", "False", lines).await;
        expect(&kubernetes, "PrometheusReady", "False", "monitoringNamespaces").await;
        assert_eq!(kubernetes.get(SOURCES), None);
        edit(
            &kubernetes,
            json!({"grafana": {"sidecar": {"namespace": "monitoring"}}}),
        )
        .await;
        assert!(has_token(&kubernetes, SOURCES, &token));
    }
    let (kubernetes, token) = default_cluster(&["monitoring"]).await;
    expect(&kubernetes, "GrafanaReady", "True", "").await;
    expect(&kubernetes, "PrometheusReady", "True", "").await;
    assert!(has_token(&kubernetes, SOURCES, &token));
}

#[tokio::test]
async fn a_trusted_sidecar_cannot_pass_the_tokens_to_another_namespace() {
    let (kubernetes, _) = default_cluster(&["monitoring"]).await;
    kubernetes.put(GRAFANA, grafana(&[("NAMESPACE", "evil")]));
    expect(&kubernetes, "GrafanaReady", "False", "sidecar.namespace: evil").await;
    assert_eq!(kubernetes.get(IMPOSTORS_SOURCES), None);
}

#[tokio::test]
async fn an_untrusted_grafana_keeps_its_data_source_without_a_token_while_reading_is_open() {
    let (kubernetes, token) = default_cluster(&[]).await;
    edit(&kubernetes, json!({"auth": {"access": {"mode": "Observe"}}})).await;
    expect(&kubernetes, "GrafanaReady", "False", "gets no token").await;
    assert_eq!(file(&kubernetes, SOURCES)["datasources"][0]["name"], "a/main");
    assert!(!has_token(&kubernetes, SOURCES, &token));
}

#[tokio::test]
async fn an_untrusted_prometheus_that_selects_everything_gets_no_monitor_with_read_tokens() {
    let (kubernetes, _) = default_cluster(&[]).await;
    kubernetes.put(
        PROMETHEUS,
        json!({"spec": {"podMonitorSelector": {"matchLabels": null}}}),
    );
    expect(
        &kubernetes,
        "PrometheusReady",
        "False",
        r#"podMonitor.labels: {"prometheus":"stack"}"#,
    )
    .await;
    assert_eq!(kubernetes.get(CHANGES), None);
    edit(
        &kubernetes,
        json!({"observability": {"podMonitor": {"labels": {"prometheus": "stack"}}}}),
    )
    .await;
    expect(&kubernetes, "PrometheusReady", "True", "").await;
    assert!(kubernetes.get(CHANGES).is_some());
}

#[tokio::test]
async fn grafana_operator_gets_tokens_only_within_a_trusted_namespace() {
    let (kubernetes, _) = default_cluster(&[]).await;
    kubernetes.delete(GRAFANA);
    let served = &kubernetes.context().served;
    served.write().await.0.insert(DiscoveredKinds::GRAFANA_DATASOURCE);
    for namespace in ["evil", "monitoring"] {
        let instance = json!({"metadata": {"labels": {"dashboards": "grafana"}}});
        kubernetes.put(
            &format!("grafana.integreatly.org/v1beta1/{namespace}/grafanas/one"),
            instance,
        );
    }
    // The namespaces of the data source, each with whether it crosses namespaces and whether it has a token.
    let places = || {
        let found = ["a", "evil", "monitoring"].into_iter().filter_map(|namespace| {
            let path = format!("grafana.integreatly.org/v1beta1/{namespace}/grafanadatasources/x");
            let spec: Value = kubernetes.get(&path)?["spec"].take();
            Some((
                namespace,
                spec["allowCrossNamespaceImport"] == true,
                spec["valuesFrom"].is_array(),
            ))
        });
        Vec::from_iter(found)
    };
    let observing = json!({"auth": {"access": {"mode": "Observe"}}, "grafana": {"datasource": {"uid": "x"}}});
    edit(&kubernetes, observing).await;
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(places(), [("a", true, false)]);

    let operator =
        json!({"metadata": {"labels": {"app.kubernetes.io/name": "grafana-operator"}}, "spec": {"containers": []}});
    kubernetes.put("v1/monitoring/pods/operator", operator);
    kubernetes.privilege(&["monitoring:default"]);
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(places(), [], "the successor waits for the finalizer");
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(places(), [("monitoring", false, true)]);
    let headers = "v1/monitoring/secrets/a-main-grafana";
    assert!(kubernetes.get(headers).is_some());

    kubernetes.delete(CLUSTER);
    kubernetes.runs("a", "main", 1).await;
    assert_eq!((places(), kubernetes.get(headers)), (Vec::new(), None));
}

#[tokio::test]
async fn a_deleted_cluster_leaves_no_token_with_a_trusted_grafana() {
    let (kubernetes, token) = default_cluster(&["monitoring"]).await;
    kubernetes.runs("a", "main", 3).await;
    kubernetes.delete(CLUSTER);
    kubernetes.runs("a", "main", 1).await;
    assert!(!has_token(&kubernetes, SOURCES, &token));
    let_time_pass(&kubernetes, 1);
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(kubernetes.get(SOURCES), None);
}
