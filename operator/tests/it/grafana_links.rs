//! The links between traces, logs and metrics: which data sources are discovered, and what the status says about each link.

use serde_json::{Value, json};
use vivace_operator::objects::DiscoveredKinds;
use vivace_operator::plugin::grafana::{self, Options, Provisioner};

use crate::kubernetes::Kubernetes;
use crate::stack::{
    CLUSTER, GRAFANA, PROMETHEUS, SOURCES, add_tenant, assert_link, beside_the_stack, edit, expect, file,
    prometheus_source, provide,
};

const LOKI_UID: &str = "P8E80F9AEF21F6940";

fn loki() -> Value {
    json!({"name": "Loki", "type": "loki"})
}

fn json_data(kubernetes: &Kubernetes) -> Value {
    file(kubernetes, SOURCES)["datasources"][0]["jsonData"].take()
}

/// The uids of the links to logs, metrics and the service graph.
fn linked(kubernetes: &Kubernetes) -> Value {
    let data = json_data(kubernetes);
    json!(["tracesToLogsV2", "tracesToMetrics", "serviceMap"].map(|key| &data[key]["datasourceUid"]))
}

async fn with_loki_and_prometheus(spec: Value) -> Kubernetes {
    let kubernetes = beside_the_stack(spec).await;
    provide(&kubernetes, "monitoring", json!([loki(), prometheus_source()]));
    kubernetes.runs("a", "main", 3).await;
    kubernetes
}

fn printed(kubernetes: &Kubernetes, provisioner: Provisioner, loki_url: Option<&str>) -> String {
    let options = Options {
        provisioner: Some(provisioner),
        loki_url: loki_url.map(str::to_owned),
        loki_tenant: None,
    };
    grafana::text(
        &serde_json::from_value(kubernetes.get(CLUSTER).unwrap()).unwrap(),
        &options,
    )
    .unwrap()
}

#[tokio::test]
async fn the_status_leads_from_the_defaults_to_all_links() {
    let kubernetes = with_loki_and_prometheus(json!({})).await;
    assert_eq!(linked(&kubernetes), json!([LOKI_UID, null, null]));
    assert_link(&kubernetes, "logs", "Works", "Loki");
    for name in ["metrics", "serviceGraph", "metricsToTraces"] {
        assert_link(&kubernetes, name, "NeedsSetting", "spec.spanMetrics.enabled: Always");
    }
    // Without span metrics, only the links of logs are in use.
    expect(&kubernetes, "LinksReady", "False", "logsToTraces").await;

    edit(&kubernetes, json!({"spanMetrics": {"enabled": "Always"}})).await;
    assert_eq!(linked(&kubernetes), json!([LOKI_UID, "prometheus", "prometheus"]));
    for name in ["metrics", "serviceGraph"] {
        assert_link(&kubernetes, name, "Works", "Prometheus");
    }
    for name in ["logsToTraces", "metricsToTraces"] {
        assert_link(&kubernetes, name, "NeedsSetting", "kubectl tracing grafana main -n a");
    }

    let values = printed(&kubernetes, Provisioner::KubePrometheusStack, Some("http://loki"));
    let values: Value = serde_saphyr::from_str(&values).unwrap();
    let loki = &values["grafana"]["additionalDataSources"][0];
    assert_eq!(loki["uid"], LOKI_UID);
    assert_eq!(loki["jsonData"]["derivedFields"][0]["url"], "$${__value.raw}");
    let exemplars = &values["grafana"]["sidecar"]["datasources"]["exemplarTraceIdDestinations"];
    let mut prometheus = prometheus_source();
    let destination = json!({"name": exemplars["traceIdLabelName"], "datasourceUid": exemplars["datasourceUid"]});
    prometheus["jsonData"] = json!({"exemplarTraceIdDestinations": [destination]});
    provide(&kubernetes, "monitoring", json!([loki, prometheus]));
    expect(&kubernetes, "LinksReady", "False", "exemplar-storage").await;
    kubernetes.put(PROMETHEUS, json!({"spec": values["prometheus"]["prometheusSpec"]}));
    expect(&kubernetes, "LinksReady", "True", "").await;
    let writes = kubernetes.writes();
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(kubernetes.writes(), writes);
}

#[tokio::test]
async fn among_several_candidates_none_is_guessed_and_an_explicit_uid_wins() {
    let kubernetes =
        with_loki_and_prometheus(json!({"grafana": {"correlations": {"logsDatasourceUid": "mine"}}})).await;
    assert_eq!(linked(&kubernetes)[0], "mine");
    assert_link(&kubernetes, "logs", "Unknown", LOKI_UID);

    edit(
        &kubernetes,
        json!({"grafana": {"correlations": null, "discoverCorrelations": false}}),
    )
    .await;
    assert_eq!(linked(&kubernetes)[0], Value::Null);
    assert_link(
        &kubernetes,
        "logs",
        "NeedsSetting",
        &format!("logsDatasourceUid: {LOKI_UID}"),
    );

    provide(
        &kubernetes,
        "monitoring",
        json!([loki(), {"name": "Audit", "uid": "audit", "type": "loki"}]),
    );
    edit(&kubernetes, json!({"grafana": null})).await;
    assert_eq!(linked(&kubernetes)[0], Value::Null);
    for text in [
        r#""Audit" (uid audit)"#,
        r#""Loki""#,
        "spec.grafana.correlations.logsDatasourceUid: ",
    ] {
        assert_link(&kubernetes, "logs", "NeedsSetting", text);
    }
}

#[tokio::test]
async fn only_the_config_maps_that_our_grafana_reads_are_used() {
    let kubernetes = beside_the_stack(json!({})).await;
    provide(&kubernetes, "elsewhere", json!([loki()]));
    let contents = json!({"datasources": [loki()]}).to_string();
    let data = json!({"loki.yaml": k8s_openapi::ByteString(contents.clone().into_bytes())});
    let secret = json!({"metadata": {"labels": {"grafana_datasource": "1"}}, "data": data});
    kubernetes.put("v1/monitoring/secrets/loki", secret);
    kubernetes.runs("a", "main", 3).await;
    assert_link(&kubernetes, "logs", "NeedsSetting", "sees no Loki");

    // The chart's value `datasources` is mounted, not collected.
    let mut pod = kubernetes.get(GRAFANA).unwrap();
    let mount =
        json!({"name": "config", "mountPath": "/etc/grafana/provisioning/datasources/a.yaml", "subPath": "a.yaml"});
    pod["spec"]["containers"][0]["volumeMounts"] = json!([mount]);
    pod["spec"]["volumes"] = json!([{"name": "config", "configMap": {"name": "grafana"}}]);
    kubernetes.put(GRAFANA, pod);
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a.yaml": contents}});
    kubernetes.put("v1/monitoring/configmaps/grafana", map);
    kubernetes.runs("a", "main", 1).await;
    assert_link(&kubernetes, "logs", "Works", LOKI_UID);
}

#[tokio::test]
async fn with_grafana_operator_the_resources_of_the_same_instance_are_used() {
    const GROUP: &str = "grafana.integreatly.org/v1beta1";
    let kubernetes = beside_the_stack(json!({"grafana": {"datasource": {"uid": "x"}}})).await;
    kubernetes.delete(GRAFANA);
    kubernetes
        .context()
        .served
        .write()
        .await
        .0
        .insert(DiscoveredKinds::GRAFANA_DATASOURCE);
    let labels = json!({"dashboards": "grafana"});
    kubernetes.put(
        &format!("{GROUP}/b/grafanas/one"),
        json!({"metadata": {"labels": labels}}),
    );
    for (place, uid, labels) in [
        ("b", "ours", &labels),
        ("b", "unselected", &json!({"a": "b"})),
        ("c", "confined", &labels),
    ] {
        let spec = json!({"uid": uid, "instanceSelector": {"matchLabels": labels}, "datasource": loki()});
        kubernetes.put(
            &format!("{GROUP}/{place}/grafanadatasources/{uid}"),
            json!({ "spec": spec }),
        );
    }
    kubernetes.runs("a", "main", 3).await;
    let ours = kubernetes.get(&format!("{GROUP}/a/grafanadatasources/x")).unwrap();
    assert_eq!(
        ours["spec"]["datasource"]["jsonData"]["tracesToLogsV2"]["datasourceUid"],
        "ours"
    );

    let text = printed(&kubernetes, Provisioner::GrafanaOperator, None);
    let patch: Value = serde_saphyr::from_str(text.split("---\n").next().unwrap()).unwrap();
    assert_eq!(
        patch["spec"]["datasource"]["jsonData"]["derivedFields"][0]["url"],
        "${__value.raw}"
    );
    kubernetes.put(&format!("{GROUP}/b/grafanadatasources/ours"), patch);
    kubernetes.runs("a", "main", 1).await;
    assert_link(&kubernetes, "logsToTraces", "Works", "");
}

#[tokio::test]
async fn json_data_is_merged_at_every_depth_with_two_exceptions() {
    let kubernetes = with_loki_and_prometheus(json!({})).await;
    let with = async |overlay: Value| {
        kubernetes.put(CLUSTER, json!({"spec": {"grafana": null}}));
        edit(&kubernetes, json!({"grafana": {"datasource": {"jsonData": overlay}}})).await;
        json_data(&kubernetes)
    };
    let usual = with(json!({"tracesToLogsV2": {"spanEndTimeShift": "$SHIFT"}})).await["tracesToLogsV2"].take();
    assert_eq!(
        [&usual["datasourceUid"], &usual["spanEndTimeShift"]],
        [LOKI_UID, "$SHIFT"]
    );
    let query = usual["query"].as_str().unwrap();
    assert!(
        query.starts_with("# trace $${__span.traceId}\n") && query.contains(" or trace_id="),
        "{query}"
    );

    let unfiltered = with(json!({"tracesToLogsV2": {"filterByTraceID": false}})).await;
    assert!(
        !unfiltered["tracesToLogsV2"]["query"]
            .as_str()
            .unwrap()
            .contains("trace_id")
    );
    let tags = json!([{"key": "k8s.pod.name", "value": "pod"}]);
    let tagged = with(json!({"tracesToLogsV2": {"tags": tags}})).await["tracesToLogsV2"].take();
    assert_eq!(
        [&tagged["datasourceUid"], &tagged["tags"], &tagged["customQuery"]],
        [&json!(LOKI_UID), &tags, &Value::Null]
    );

    for (key, whole) in [
        ("tracesToLogsV2", json!({"datasourceUid": "splunk"})),
        ("streamingEnabled", json!({"metrics": true})),
    ] {
        assert_eq!(with(json!({key: whole})).await[key], whole);
    }
    // Grafana does not forward the user's identity while it streams.
    assert_eq!(
        with(json!({"oauthPassThru": true})).await["streamingEnabled"]["search"],
        false
    );
    let streamed = json!({"oauthPassThru": true, "streamingEnabled": {"search": true}});
    assert_eq!(with(streamed).await["streamingEnabled"]["search"], true);
}

#[tokio::test]
async fn series_and_links_name_the_tenant_and_the_cluster_unless_that_is_turned_off() {
    let receiver = json!({"name": "stack", "url": "http://stack.monitoring.svc:9090/api/v1/write"});
    let kubernetes =
        with_loki_and_prometheus(json!({"auth": {"mode": "Header"}, "spanMetrics": {"remoteWrite": [receiver]}})).await;
    add_tenant(&kubernetes, "shop", json!({}));
    kubernetes.runs("a", "main", 3).await;
    let settings = kubernetes.settings("a", "main").span_metrics;
    assert_eq!(settings.tenant_label(true), "tenant");
    assert_eq!(settings.external_labels["tracing_cluster"], "a/main");
    let link = json_data(&kubernetes)["tracesToMetrics"]["queries"][0]["query"].take();
    assert!(
        link.as_str()
            .unwrap()
            .contains(r#"tenant="shop",tracing_cluster="a/main""#),
        "{link}"
    );

    edit(&kubernetes, json!({"spanMetrics": {"tenantLabel": ""}})).await;
    assert_link(
        &kubernetes,
        "metrics",
        "NeedsSetting",
        "spec.spanMetrics.tenantLabel: tenant",
    );
    assert!(!json_data(&kubernetes)["tracesToMetrics"].to_string().contains("shop"));

    edit(&kubernetes, json!({"spanMetrics": {"tenantLabel": "team"}})).await;
    assert_eq!(kubernetes.settings("a", "main").span_metrics.tenant_label(true), "team");
    assert_link(&kubernetes, "metrics", "Unknown", "no node has written");
    let queries = json_data(&kubernetes)["tracesToMetrics"]["queries"].take();
    let is_filtered = |query: &Value| query["query"].as_str().unwrap().contains(r#"{$$__tags,team="shop""#);
    assert_eq!(
        queries
            .as_array()
            .unwrap()
            .iter()
            .filter(|query| is_filtered(query))
            .count(),
        3
    );

    edit(&kubernetes, json!({"grafana": {"datasource": {"perTenant": false}}})).await;
    expect(&kubernetes, "GrafanaReady", "False", "perTenant").await;
}

#[tokio::test]
async fn the_web_ui_gets_the_uids_without_a_restart() {
    let runbook = json!({"name": "Runbook", "url": "https://wiki.example/{service}", "pages": ["incident"]});
    let spec =
        json!({"auth": {"mode": "Header"}, "links": [runbook], "grafana": {"publicUrl": "https://grafana.example/"}});
    let kubernetes = beside_the_stack(spec).await;
    add_tenant(&kubernetes, "shop", json!({}));
    add_tenant(
        &kubernetes,
        "bank",
        json!({"grafana": {"correlations": {"logsDatasourceUid": "bank"}}}),
    );
    edit(&kubernetes, json!({"spanMetrics": {"enabled": "Always"}})).await;
    kubernetes.runs("a", "main", 2).await;
    let template = || kubernetes.get("apps/v1/a/statefulsets/main-node").unwrap()["spec"]["template"].take();
    let before = template();
    assert_eq!(kubernetes.settings("a", "main").links.logs_datasource, "");
    provide(&kubernetes, "monitoring", json!([loki(), prometheus_source()]));
    kubernetes.runs("a", "main", 2).await;
    let expected = json!({
        "grafana_url": "https://grafana.example",
        "logs_datasource": LOKI_UID,
        "metrics_datasource": "prometheus",
        "scraped_tenant_label": "",
        "tenants": {"bank": {"logs_datasource": "bank", "metrics_datasource": "prometheus"}},
        "custom": [runbook],
    });
    assert_eq!(json!(kubernetes.settings("a", "main").links), expected);
    assert_eq!(template(), before);
}
