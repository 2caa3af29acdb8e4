//! The values of the two Helm charts, and the resources that they become.

use serde_json::{Value, json};
use settings::ByteSize;
use tempo_config::{Target, Verdict, translate};

use crate::{Translated, keys_with, translated};

#[test]
fn values_become_a_cluster_and_its_tenants() {
    let translation = translate(include_str!("../../testdata/distributed-values.yaml"), None, None).unwrap();
    let documents: Vec<Value> = translation
        .yaml
        .split("---\n")
        .map(|text| serde_saphyr::from_str(text).unwrap())
        .collect();
    let [cluster, tenant] = &documents[..] else {
        panic!("{}", translation.yaml)
    };
    for (pointer, expected) in [
        ("/auth/mode", json!("Header")),
        ("/auth/access/mode", json!("ProtectReads")),
        ("/retention/default", json!("7d")),
        ("/limits/ingestBytesPerSecond", json!("30M")),
        ("/receivers", json!({"jaeger": {"enabled": true}})),
        ("/storage/gcs/bucket", json!("spans-vivace")),
        ("/config/query/search_limit", json!(50)),
        ("/config/span_metrics/defaults/processors", json!([])),
    ] {
        assert_eq!(cluster["spec"].pointer(pointer), Some(&expected), "{pointer}");
    }
    assert_eq!(tenant["spec"]["retention"]["default"], "90d");
    assert_eq!(
        tenant["spec"]["spanMetrics"],
        json!({"enabled": "Always", "processors": ["span-metrics"]})
    );
    let unsupported = keys_with(&translation.report, Verdict::Unsupported);
    assert_eq!(unsupported, ["gateway.basicAuth.enabled", "gateway.basicAuth.password"]);
}

#[test]
fn a_setting_that_a_tenant_resource_lacks_is_unsupported() {
    let overrides = include_str!("../../testdata/overrides.yaml");
    let report = translate("multitenancy_enabled: true", Some(overrides), Some(Target::Resources))
        .unwrap()
        .report;
    assert_eq!(
        keys_with(&report, Verdict::Unsupported),
        ["overrides>Team_B.eu.read.max_bytes_per_tag_values_query"]
    );
}

#[test]
fn older_charts_list_tenants_under_overrides() {
    let values =
        "tempo: {global_overrides: {max_bytes_per_trace: 1000}, overrides: {shop: {max_bytes_per_trace: 2000}}}";
    let limits = translated(values, None).settings.limits;
    assert_eq!(limits.defaults.trace_bytes_max, ByteSize(1000));
    assert_eq!(limits.of("shop").trace_bytes_max, ByteSize(2000));
}

#[test]
fn a_generator_that_is_not_enabled_sends_nothing() {
    for (switch, is_sent) in [("", false), ("enabled: false,", false), ("enabled: true,", true)] {
        let values = format!("tempo: {{metricsGenerator: {{{switch} remoteWriteUrl: 'http://prometheus/write'}}}}");
        let metrics = translated(&values, None).settings.span_metrics;
        assert_eq!(metrics.sends() && metrics.of("any").makes_any(), is_sent, "{values}");
    }
}

#[test]
fn structured_config_replaces_config_which_replaces_values() {
    let values = "server: {logLevel: debug, logFormat: json}\n\
        config: |\n  http_api_prefix: /a\n  server:\n    log_level: warn\n    log_format: {{ .Values.server.logFormat }}\n\
        tempo: {structuredConfig: {http_api_prefix: /b}}";
    let Translated { settings, report, .. } = translated(values, None);
    assert_eq!(settings.log.level, "warn");
    assert_eq!(settings.log.format, settings::node::LogFormat::Json);
    assert_eq!(settings.query.path_prefix, "/b");
    assert_eq!(
        keys_with(&report, Verdict::Unnecessary),
        ["config>http_api_prefix", "server.logLevel"]
    );
}
