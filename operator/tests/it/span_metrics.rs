//! Tests of span metrics with several tenants: scraping by Prometheus, and which tenant's Secrets supply the
//! remote-write credentials.

use serde_json::{Value, json};
use vivace_operator::cluster::span_metrics::{Source, sources};
use vivace_operator::objects::{Objects, build};
use vivace_operator::token::Token;

use crate::objects::{input, validated};

const CLUSTER: &str = "# pods=3 served=all
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata: {name: main, namespace: tracing, uid: u}
spec:
  storage: {type: S3, s3: {bucket: traces}, credentials: {secretRef: {name: s3}}}
  auth: {mode: Header, access: {mode: Required}}
  spanMetrics: {enabled: Always, scrape: Always, tenantTargets: [metrics.example]}
";
const RECEIVER: &str =
    "remoteWrite: [{name: own, url: 'https://metrics.example/w', bearerTokenSecretRef: {name: receiver, key: token}}]";

/// A TracingTenant `namespace/name` of the cluster.
fn tenant(namespaced_name: &str, id: &str, span_metrics: &str) -> String {
    let (namespace, name) = namespaced_name.split_once('/').unwrap();
    format!(
        "---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {{name: {name}, namespace: {namespace}, uid: {name}}}
spec: {{clusterRef: {{name: main, namespace: tracing}}, tenantId: {id}, spanMetrics: {{{span_metrics}}}}}
"
    )
}

/// The spec of the PodMonitor for span metrics.
fn monitor(objects: &Objects) -> Option<&Value> {
    let mut found = objects.foreign.iter();
    let found = found.find(|object| object.metadata.name.as_deref() == Some("main-span-metrics"))?;
    Some(&found.data["spec"])
}

#[test]
fn prometheus_scrapes_each_tenant_with_its_token() {
    let text = [
        CLUSTER.to_owned(),
        tenant("tracing/shop", "web", ""),
        tenant("tracing/stock", "stock", ""),
        tenant("tracing/quiet", "quiet", "enabled: Never"),
        tenant("tracing/elsewhere", "elsewhere", RECEIVER),
    ];
    let mut input = input(&text.concat());
    let cluster = validated(&input);
    // Without a token nodes refuse a scrape.
    assert_eq!(monitor(&build(&cluster, &input.given)), None);

    for name in ["shop", "stock", "quiet", "elsewhere"] {
        let namespaced_name = format!("tracing/trt-{name}-read");
        input.given.tokens.insert(namespaced_name, Token::random());
    }
    let objects = build(&cluster, &input.given);
    let endpoints = monitor(&objects).unwrap()["podMetricsEndpoints"].as_array().unwrap();
    let mut secrets = objects.secrets.iter();
    let secret = secrets.find(|secret| secret.metadata.name.as_deref() == Some("main-span-metrics-tokens"));
    let data = secret.unwrap().data.as_ref().unwrap();
    let expected = [("stock", "stock"), ("web", "shop")];
    assert_eq!((endpoints.len(), data.len()), (expected.len(), expected.len()));
    for (endpoint, (id, name)) in endpoints.iter().zip(expected) {
        let labels = json!([{"targetLabel": "tenant", "replacement": id}]);
        let credentials = json!({"name": "main-span-metrics-tokens", "key": id});
        assert_eq!(endpoint["relabelings"], labels);
        assert_eq!(endpoint["authorization"]["credentials"], credentials);
        let token = &input.given.tokens[&format!("tracing/trt-{name}-read")];
        assert_eq!(data[id].0, token.as_str().as_bytes());
    }
}

/// Otherwise a rejected TracingTenant could send another tenant's metrics to its own account.
#[test]
fn only_the_accepted_tenant_supplies_receiver_credentials() {
    let text = [
        CLUSTER.to_owned(),
        tenant("other/shop", "web", RECEIVER),
        tenant("tracing/shop", "web", RECEIVER),
        tenant("zoo/shop", "web", RECEIVER),
    ];
    let input = input(&text.concat());
    let found = sources("main", "tracing", &input.cluster.spec, &input.lookups.candidates);
    let token = Source::Secret {
        namespace: "tracing".to_owned(),
        name: "receiver".to_owned(),
        key: "token".to_owned(),
    };
    assert_eq!(found, [("web.own.token".to_owned(), token)].into());
}
