//! A cluster beside kube-prometheus-stack or grafana-operator: where its objects go, and what its conditions claim.

use serde_json::{Value, json};
use vivace_operator::objects::DiscoveredKinds;
use vivace_operator::objects::sidecar::{Sidecar, Sidecars};

use crate::kubernetes::Kubernetes;
use crate::stack::{
    CLUSTER, GRAFANA, PROMETHEUS, SOURCES, VARIABLES, beside_the_stack, expect, file, grafana, let_time_pass,
};

/// A running sidecar in the namespace `tracing`, or none.
pub(crate) fn sidecars(has_one: bool) -> Sidecars {
    let sidecar = Sidecar {
        namespace: "tracing".to_owned(),
        variables: VARIABLES
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        is_ready: true,
        ..Sidecar::default()
    };
    Sidecars {
        containers: Vec::from_iter(has_one.then_some(sidecar)),
        ..Sidecars::default()
    }
}

fn release(kubernetes: &Kubernetes, path: &str) -> Value {
    kubernetes.get(&format!("monitoring.coreos.com/v1/{path}")).unwrap()["metadata"]["labels"]["release"].take()
}

#[tokio::test]
async fn an_open_cluster_needs_no_setting_and_leaves_nothing_behind() {
    let kubernetes = beside_the_stack(json!({})).await;
    expect(&kubernetes, "PrometheusReady", "True", "monitoring/stack").await;
    for path in [
        "servicemonitors/main",
        "prometheusrules/main",
        "podmonitors/main-changes",
        "podmonitors/main-conditions",
    ] {
        assert_eq!(release(&kubernetes, &format!("a/{path}")), "stack", "{path}");
    }
    let of_chart = json!({"metadata": {"labels": {"app.kubernetes.io/name": "vivace-operator"}}});
    kubernetes.put("monitoring.coreos.com/v1/vivace-system/servicemonitors/chart", of_chart);
    expect(&kubernetes, "GrafanaReady", "True", "monitoring").await;
    assert_eq!(release(&kubernetes, "vivace-system/servicemonitors/chart"), "stack");
    assert!(!kubernetes.names().contains("podmonitors/main-conditions"));
    let writes = kubernetes.writes();
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(kubernetes.writes(), writes);

    kubernetes.delete(GRAFANA);
    expect(&kubernetes, "GrafanaReady", "Unknown", "no pod").await;
    assert!(kubernetes.get(SOURCES).is_some() && kubernetes.get("v1/a/configmaps/a-main-dashboards").is_some());
    kubernetes.put(GRAFANA, grafana(&[]));
    kubernetes.delete(CLUSTER);
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(file(&kubernetes, SOURCES)["deleteDatasources"][0]["name"], "a/main");
    let_time_pass(&kubernetes, 1);
    kubernetes.runs("a", "main", 1).await;
    assert_eq!((kubernetes.get(SOURCES), kubernetes.get(CLUSTER)), (None, None));
}

#[tokio::test]
async fn read_tokens_leave_the_namespace_only_while_the_spec_says_so() {
    for watched in ["monitoring", "ALL"] {
        let kubernetes = beside_the_stack(json!({"auth": {"access": {"mode": "Required"}}})).await;
        kubernetes.put(GRAFANA, grafana(&[("NAMESPACE", watched)]));
        expect(
            &kubernetes,
            "PrometheusReady",
            "False",
            r#"podMonitor.labels: {"release":"stack"}"#,
        )
        .await;
        assert_eq!(release(&kubernetes, "a/prometheusrules/main"), "stack");
        assert!(!kubernetes.names().contains("podmonitors/main-changes"));
        assert!(!kubernetes.names().contains("secrets/a-main-datasources"));
        kubernetes.put(
            CLUSTER,
            json!({"spec": {"grafana": {"sidecar": {"namespace": "monitoring"}}}}),
        );
        expect(&kubernetes, "GrafanaReady", "True", "").await;
        assert_eq!(kubernetes.condition("a", "main", "PrometheusReady").0, "True");
        assert!(kubernetes.get(SOURCES).is_some());
        kubernetes.put(CLUSTER, json!({"spec": {"grafana": null}}));
        expect(
            &kubernetes,
            "GrafanaReady",
            "False",
            "spec.grafana.sidecar.namespace: monitoring",
        )
        .await;
        assert_eq!(file(&kubernetes, SOURCES)["datasources"], json!([]));
        let_time_pass(&kubernetes, 1);
        kubernetes.runs("a", "main", 1).await;
        assert!(!kubernetes.names().contains("secrets/a-main-datasources"));
    }
}

#[tokio::test]
async fn each_obstacle_is_named_with_its_line() {
    let spec = |spec: Value| json!({ "spec": spec });
    let any_team = json!({"matchExpressions": [{"key": "team", "operator": "In", "values": ["a", "b"]}]});
    let stale = json!({"observability": {"prometheusRule": {"labels": {"release": "old"}}}});
    let closed = json!({"exposure": {"networkPolicy": {"queryFrom": [{"podSelector": {}}]}}});
    for (path, change, status, text) in [
        (PROMETHEUS, spec(json!({"ruleSelector": any_team})), "True", ""),
        (
            PROMETHEUS,
            spec(json!({"ruleSelector": null})),
            "False",
            "ruleSelector: {}",
        ),
        (
            PROMETHEUS,
            spec(json!({"ruleNamespaceSelector": null})),
            "False",
            "ruleNamespaceSelector: {}",
        ),
        (
            PROMETHEUS,
            spec(json!({"ruleNamespaceSelector": any_team})),
            "False",
            "label namespace a",
        ),
        (PROMETHEUS, json!({"status": null}), "Unknown", "not available"),
        (CLUSTER, spec(stale), "False", "prometheusRule.labels"),
        (CLUSTER, spec(closed), "False", "queryFrom"),
        (
            GRAFANA,
            grafana(&[("LABEL", "ours")]),
            "False",
            r#"sidecar.label: "ours""#,
        ),
        (
            GRAFANA,
            grafana(&[("RESOURCE", "configmap")]),
            "False",
            "kind: ConfigMap",
        ),
        (GRAFANA, grafana(&[("METHOD", "LIST")]), "Unknown", "when it starts"),
        (GRAFANA, grafana(&[("RELOAD_URL", "")]), "Unknown", "when it starts"),
        // Grafana's chart before version 15.
        (
            GRAFANA,
            grafana(&[("RELOAD_URL", ""), ("REQ_URL", "reload")]),
            "True",
            "watches",
        ),
        (GRAFANA, json!({"status": null}), "Unknown", "not ready"),
        ("v1/other/pods/grafana", grafana(&[]), "False", "sidecar.namespace"),
    ] {
        let kubernetes = beside_the_stack(json!({})).await;
        kubernetes.put(path, change);
        let kind = if path.ends_with("grafana") {
            "GrafanaReady"
        } else {
            "PrometheusReady"
        };
        expect(&kubernetes, kind, status, text).await;
    }
    let kubernetes = beside_the_stack(json!({})).await;
    kubernetes.forbid(&["prometheuses"]);
    expect(&kubernetes, "PrometheusReady", "Unknown", "release: NAME").await;
}

#[tokio::test]
async fn the_condition_follows_the_report_of_grafana_operator() {
    let kubernetes = beside_the_stack(json!({"grafana": {"datasource": {"uid": "x"}}})).await;
    kubernetes.delete(GRAFANA);
    kubernetes
        .context()
        .served
        .write()
        .await
        .0
        .insert(DiscoveredKinds::GRAFANA_DATASOURCE);
    kubernetes.put(
        "grafana.integreatly.org/v1beta1/b/grafanas/one",
        json!({"metadata": {"labels": {"team": "b"}}}),
    );
    expect(&kubernetes, "GrafanaReady", "Unknown", "has not reported").await;
    for (kind, reported, generation, status, text) in [
        ("NoMatchingInstance", "True", 2, "False", r#"{"team":"b"}"#),
        ("DatasourceSynchronized", "False", 2, "False", "its words"),
        ("DatasourceSynchronized", "True", 1, "Unknown", ""),
        ("DatasourceSynchronized", "True", 2, "True", ""),
    ] {
        let condition =
            json!({"type": kind, "status": reported, "observedGeneration": generation, "message": "its words"});
        let report = json!({"metadata": {"generation": 2}, "status": {"conditions": [condition]}});
        kubernetes.put("grafana.integreatly.org/v1beta1/a/grafanadatasources/x", report);
        expect(&kubernetes, "GrafanaReady", status, text).await;
    }
    for (operator, text) in [
        (
            json!({"instanceSelector": {"matchLabels": {"team": "b"}}}),
            "status of Grafana b/one",
        ),
        (
            json!({"allowCrossNamespaceImport": false}),
            "allowCrossNamespaceImport: true",
        ),
    ] {
        kubernetes.put(CLUSTER, json!({"spec": {"grafana": {"operator": operator}}}));
        expect(&kubernetes, "GrafanaReady", "Unknown", "has not reported").await;
        let condition = json!({"type": "NoMatchingInstance", "status": "True", "observedGeneration": 2});
        let report = json!({"metadata": {"generation": 2}, "status": {"conditions": [condition]}});
        kubernetes.put("grafana.integreatly.org/v1beta1/a/grafanadatasources/x", report);
        expect(&kubernetes, "GrafanaReady", "False", text).await;
    }
}
