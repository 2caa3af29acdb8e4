//! The values of the two Helm charts, and the resources that they become.

use serde_json::{Value, json};
use settings::ByteSize;
use tempo_config::{KeyTranslation, Target, translate};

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
        ("/auth/access/mode", json!("Required")),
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
    let unsupported = keys_with(&translation.report, KeyTranslation::Unsupported);
    assert_eq!(unsupported, ["gateway.basicAuth.enabled", "gateway.basicAuth.password"]);
}

#[test]
fn a_setting_that_a_tenant_resource_lacks_is_unsupported() {
    let overrides = include_str!("../../testdata/overrides.yaml");
    let report = translate("multitenancy_enabled: true", Some(overrides), Some(Target::Resources))
        .unwrap()
        .report;
    assert_eq!(
        keys_with(&report, KeyTranslation::Unsupported),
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
        keys_with(&report, KeyTranslation::Unnecessary),
        ["config>http_api_prefix", "server.logLevel"]
    );
}

#[test]
fn a_copied_template_keeps_the_branch_in_effect_and_the_charts_defaults() {
    let config = "config: |
  distributor:
    receivers:
      {{- toYaml .Values.tempo.receivers | nindent 4 }}
  {{- if .Values.tempo.metricsGenerator.enabled }}
  overrides: {metrics_generator_processors: [service-graphs]}
  metrics_generator:
    storage:
      remote_write:
        - url: {{ .Values.tempo.metricsGenerator.remoteWriteUrl }}
  {{- else }}
  http_api_prefix: /off
  {{- end }}";
    for is_on in [true, false] {
        let values = format!("tempo: {{metricsGenerator: {{enabled: {is_on}}}}}\n{config}");
        let Translated { settings, report, .. } = translated(&values, None);
        assert_eq!(
            settings.span_metrics.sends() && settings.span_metrics.of("any").makes_any(),
            is_on
        );
        assert_eq!(settings.query.path_prefix.is_empty(), is_on);
        assert!(settings.receivers.jaeger.is_some());
        assert_eq!(report.count(KeyTranslation::Unsupported), 0, "{report}");
    }
    let report = translated(&config.replace("if .Values", "if not .Values"), None).report;
    assert!(keys_with(&report, KeyTranslation::Unsupported).contains(&"config"));
    assert!(
        report
            .notes
            .iter()
            .any(|note| note.contains("metrics_generator, overrides")),
        "{report}"
    );
}

#[test]
fn a_guarded_tempo_is_not_opened() {
    for config in [
        "gateway: {enabled: true, basicAuth: {enabled: true}}",
        "server: {http_tls_config: {client_auth_type: RequireAndVerifyClientCert}}",
    ] {
        assert!(translated(config, None).settings.missing_access().is_some(), "{config}");
        let resources = translate(config, None, Some(Target::Resources)).unwrap().yaml;
        assert!(resources.contains("mode: Required"), "{config}");
    }
}

#[test]
fn a_key_that_clients_would_miss_is_unsupported() {
    for config in [
        "service: {type: LoadBalancer}",
        "podLabels: {azure.workload.identity/use: 'true'}",
        "gateway: {enabled: true, nginxConfig: {serverSnippet: a}}",
        "server: {http_listen_port: 3100}",
        "distributor: {receivers: {opencensus: }}",
        "query_frontend: {search: {duration_slo: 5s}}",
        "search_enabled: false",
    ] {
        let report = translate(config, None, Some(Target::Resources)).unwrap().report;
        assert_eq!(report.count(KeyTranslation::Unsupported), 1, "{config}");
    }
    let usual =
        "service: {type: ClusterIP}\ntraces: {kafka: {}}\nqueryFrontend: {config: {search: {duration_slo: 0s}}}";
    assert_eq!(
        translate(usual, None, None)
            .unwrap()
            .report
            .count(KeyTranslation::Unsupported),
        0
    );
}

#[test]
fn the_oldest_charts_have_their_tenants_as_text() {
    let limits = translated(
        "global_overrides: {}\noverrides: 'overrides: {shop: {block_retention: 90d}}'",
        None,
    )
    .settings
    .limits;
    assert_eq!(limits.of("shop").retention, settings::Period::days(90));
}
