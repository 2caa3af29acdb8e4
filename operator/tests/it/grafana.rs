//! Tests of the objects for Grafana: their names, and the series that their queries select.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use vivace_operator::objects::{DiscoveredKinds, build};

use crate::objects::{input, validated};

const CLUSTER: &str = "# pods=3 served=all sidecar=yes
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata: {name: main, namespace: tracing, uid: u}
spec:
  storage: {type: S3, s3: {bucket: traces}, credentials: {secretRef: {name: s3}}}
";

/// Every GrafanaDatasource of a cluster and its tenants.
fn datasources(text: &str) -> Vec<Value> {
    let input = input(&format!("{CLUSTER}{text}"));
    let objects = build(&validated(&input), &input.given);
    let kind = DiscoveredKinds::GRAFANA_DATASOURCE.rsplit_once('/').unwrap().1;
    let objects = objects
        .foreign
        .iter()
        .map(|object| serde_json::to_value(object).unwrap());
    objects.filter(|object| object["kind"] == kind).collect()
}

fn tenant(name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: tracing.vivace.dev/v1alpha1\nkind: TracingTenant\nmetadata: {{name: {name}, namespace: tracing, uid: \
         {name}}}\nspec: {{clusterRef: {{name: main}}, {spec}}}\n"
    )
}

/// A Grafana uid may contain capitals and underscores; a Kubernetes object name may not.
#[test]
fn any_data_source_uid_yields_a_valid_object_name() {
    let named = |uid: &str| {
        let found = datasources(&format!("  grafana: {{datasource: {{uid: {uid}}}}}\n"));
        assert_eq!(found[0]["spec"]["uid"], uid);
        found[0]["metadata"]["name"].as_str().unwrap().to_owned()
    };
    // A uid that is a valid name is used unchanged, so existing objects keep their names.
    assert_eq!(named("tempo-main"), "tempo-main");
    let names: BTreeSet<String> = ["Tempo_Main", "tempo_main", "Tempo-Main", "-tempo-main-"]
        .map(named)
        .into();
    assert_eq!(names.len(), 4, "{names:?}");
    let is_valid = |name: &String| {
        name.bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
            && !name.starts_with('-')
            && !name.ends_with('-')
    };
    assert!(names.iter().all(is_valid), "{names:?}");
}

#[test]
fn any_tenant_id_yields_a_distinct_valid_label() {
    let long = "t".repeat(64);
    let ids = ["shop", "shop-", "shop_", "shop.", &long];
    let tenants = ids
        .iter()
        .enumerate()
        .map(|(index, id)| tenant(&format!("t{index}"), &format!("tenantId: {id}")));
    let found = datasources(&format!(
        "  auth: {{mode: Header, access: {{mode: Open}}}}\n{}",
        tenants.collect::<String>()
    ));
    let labels = found.iter().map(|object| {
        object["metadata"]["labels"]["tracing.vivace.dev/tenant"]
            .as_str()
            .unwrap()
    });
    let labels: BTreeSet<&str> = labels.collect();
    assert_eq!(labels.len(), ids.len(), "{labels:?}");
    assert!(labels.contains("shop"));
    let is_valid = |label: &&str| label.len() <= 63 && label.ends_with(|end: char| end.is_ascii_alphanumeric());
    assert!(labels.iter().all(is_valid), "{labels:?}");
}

/// Grafana identifies data sources by name, so a second one with the same name would replace the first.
#[test]
fn colliding_data_source_names_are_made_distinct() {
    let tenants = [
        tenant("a", "displayName: Shop"),
        tenant("b", "displayName: Shop"),
        tenant("c", "displayName: Shop (a)"),
        tenant("d", "displayName: Bank"),
        tenant("e", &format!("displayName: {0}", "x".repeat(128))),
        tenant("f", &format!("grafana: {{name: {0}}}", "y".repeat(190))),
        tenant("g", &format!("grafana: {{name: {0}}}", "y".repeat(190))),
    ];
    let found = datasources(&format!(
        "  auth: {{mode: Header, access: {{mode: Open}}}}\n{}",
        tenants.concat()
    ));
    let names = found
        .iter()
        .map(|object| object["spec"]["datasource"]["name"].as_str().unwrap());
    let names: BTreeSet<&str> = names.collect();
    assert_eq!(names.len(), tenants.len(), "{names:?}");
    assert!(
        names.contains("tracing/main: Bank") && names.contains("tracing/main: Shop (b)"),
        "{names:?}"
    );
    assert!(names.iter().all(|name| name.chars().count() <= 190), "{names:?}");
}

/// Native histograms have no `_bucket` series.
#[test]
fn trace_to_metrics_queries_match_the_histogram_form() {
    let of = |form: &str, receivers: &str| {
        let spec = format!(
            "  grafana: {{correlations: {{metricsDatasourceUid: prometheus}}}}\n  spanMetrics: {{enabled: Always, histograms: {form}, \
             remoteWrite: [{receivers}]}}\n"
        );
        let found = datasources(&spec);
        let data = &found[0]["spec"]["datasource"]["jsonData"];
        let queries = data["tracesToMetrics"]["queries"].as_array().unwrap();
        let latency = queries
            .iter()
            .find(|query| query["name"].as_str().unwrap().starts_with("Latency"));
        let queries_buckets = latency.unwrap()["query"].as_str().unwrap().contains("latency_bucket");
        (
            queries_buckets,
            data["serviceMap"]["histogramType"].as_str().map(str::to_owned),
        )
    };
    let receiver = "{name: main, url: 'http://prometheus:9090/api/v1/write'}";
    let forms = ["Classic", "Both", "Native"].map(|form| (form, of(form, receiver)));
    let native = (false, Some("native".to_owned()));
    assert_eq!(
        BTreeMap::from(forms),
        [("Classic", (true, None)), ("Both", (true, None)), ("Native", native)].into()
    );
    // Scraped metrics have classic histograms regardless of the spec.
    assert_eq!(of("Native", ""), (true, None));
}

#[test]
fn the_address_decides_about_the_ca_and_about_streaming() {
    let route = "route: {enabled: true, queryHost: direct.example}";
    let ingress = "ingress: {enabled: true, host: proxy.example, tlsSecretName: a}";
    for (url, plaintext, has_ca, streams) in [
        ("", "Allow", true, true),
        // Without a token there is no basic auth, which Grafana 12 needs to stream over TLS.
        ("", "Refuse", true, false),
        ("url: 'https://direct.example'", "Allow", true, true),
        ("url: 'https://proxy.example'", "Allow", false, false),
        ("url: 'http://other.example'", "Allow", false, false),
    ] {
        let exposure = if url.contains("proxy") { ingress } else { route };
        let spec = format!(
            "  auth: {{access: {{mode: Open}}}}\n  exposure: {{{exposure}}}\n  clientTls: {{mode: SelfSigned, plaintext: {plaintext}}}\n  grafana: {{datasource: {{{url}}}}}\n"
        );
        let input = input(&format!("{CLUSTER}{spec}").replace("pods=3", "pods=3 client_ca=PEM"));
        let source = build(&validated(&input), &input.given).datasources.remove(0);
        assert_eq!(source.json_data.contains_key("tlsAuthWithCACert"), has_ca, "{spec}");
        assert_eq!(source.json_data["streamingEnabled"]["search"], streams, "{spec}");
    }
}
