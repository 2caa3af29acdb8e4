//! A `tempo.yaml` with its overrides: the settings, the storage's location and the errors.

use serde_json::json;
use settings::span_metrics::processors::Processor;
use settings::{ByteSize, Period};
use tempo_config::{Error, KeyTranslation, translate};

use crate::{Translated, keys_with, translated};

const CONFIG: &str = include_str!("../../testdata/tempo.yaml");
const OVERRIDES: &str = include_str!("../../testdata/overrides.yaml");

#[test]
fn a_file_with_overrides_becomes_settings() {
    let Translated { settings, report, .. } = translated(CONFIG, Some(OVERRIDES));
    assert_eq!(
        keys_with(&report, KeyTranslation::Unsupported),
        ["distributor.receivers.kafka.topic"]
    );
    let addresses = settings.listen.addresses().map(|(_, _, address)| address.to_string());
    assert_eq!(addresses, ["0.0.0.0:4317", "127.0.0.1:4318", "0.0.0.0:3100"]);
    assert!(settings.tenancy.multitenancy_enabled && settings.receivers.zipkin.is_some());
    let s3 = settings.storage.s3.unwrap();
    assert_eq!(s3.endpoint.unwrap(), "http://minio:9000");
    assert!(s3.secret_access_key_file.is_some());
    assert_eq!(settings.limits.defaults.ingest_rate, Some(ByteSize::mb(20)));
    assert_eq!(settings.limits.of("shop").retention, Period::days(90));
    assert_eq!(settings.limits.of("shop").trace_bytes_max, ByteSize::mb(50));
    assert_eq!(settings.limits.of("Team_B.eu").ingest_burst, ByteSize::mb(15));
    assert!(
        settings.span_metrics.remote_write[0]
            .header_files
            .contains_key("X-Api-Key")
    );
}

#[test]
fn a_tenant_does_not_inherit_the_metrics_of_the_default_entry() {
    let metrics = translated(CONFIG, Some(OVERRIDES)).settings.span_metrics;
    assert_eq!(metrics.of("other").processors.unwrap(), [Processor::SpanMetrics]);
    assert_eq!(metrics.of("other").span_metrics.dimensions, ["db.system"]);
    assert_eq!(metrics.of("shop").processors.unwrap(), [Processor::ServiceGraphs]);
    assert_eq!(metrics.of("shop").span_metrics.dimensions, ["http.route"]);
    assert!(!metrics.of("Team_B.eu").makes_any());
}

#[test]
fn the_wildcard_replaces_the_defaults() {
    let Translated { settings, report, .. } = translated(CONFIG, Some("overrides: {'*': {max_bytes_per_trace: 7000}}"));
    assert!(settings.limits.tenants.is_empty());
    assert_eq!(settings.limits.defaults.trace_bytes_max, ByteSize(7000));
    assert_eq!(settings.limits.defaults.ingest_rate, None);
    assert!(!settings.span_metrics.of("any").makes_any());
    assert!(keys_with(&report, KeyTranslation::Unnecessary).contains(&"overrides.defaults.ingestion.rate_limit_bytes"));
}

#[test]
fn the_storage_is_outside_tempos() {
    for (tempo_prefix, expected) in [
        ("tempo", "spans/vivace"),
        ("/vivace/old/", "spans/traces-vivace"),
        ("v", "spans/traces-vivace"),
        ("", "spans-vivace/vivace"),
        ("/", "spans-vivace/vivace"),
        ("a/..", "spans-vivace/vivace"),
        ("${PREFIX}", "spans-vivace/vivace"),
    ] {
        let config =
            json!({"storage": {"trace": {"backend": "s3", "s3": {"bucket": "spans", "prefix": tempo_prefix}}}});
        let storage = translated(&config.to_string(), None).settings.storage;
        assert_eq!(
            format!("{}/{}", storage.s3.unwrap().bucket, storage.prefix),
            expected,
            "{tempo_prefix}"
        );
    }
    for (tempo_path, expected) in [("/var/tempo", "/var/lib/vivace"), ("/var/lib", "/srv/vivace")] {
        let config = json!({"storage": {"trace": {"backend": "local", "local": {"path": tempo_path}}}});
        assert_eq!(
            translated(&config.to_string(), None).settings.node.data_dir.to_str(),
            Some(expected)
        );
    }
}

#[test]
fn only_amazons_own_endpoint_is_left_out() {
    for (endpoint, expected) in [
        ("s3.eu-west-1.amazonaws.com", json!([null, "eu-west-1"])),
        (
            "s3.dualstack.eu-west-1.amazonaws.com",
            json!(["https://s3.dualstack.eu-west-1.amazonaws.com", "eu-west-1"]),
        ),
        ("s3.amazonaws.com", json!([null, null])),
        (
            "s3-fips.us-east-2.amazonaws.com",
            json!(["https://s3-fips.us-east-2.amazonaws.com", null]),
        ),
        ("${ENDPOINT}", json!(["https://replaceme.invalid", null])),
    ] {
        let config = json!({"storage": {"trace": {"backend": "s3", "s3": {"bucket": "spans", "endpoint": endpoint}}}});
        let s3 = translated(&config.to_string(), None).settings.storage.s3.unwrap();
        assert_eq!(json!([s3.endpoint, s3.region]), expected);
    }
}

#[test]
fn a_value_that_cannot_be_used_is_unsupported() {
    for config in [
        "overrides: {max_bytes_per_trace: 0}",
        "overrides: {max_bytes_per_trace: -1}",
        "overrides: {max_bytes_per_trace: ${MAX}}",
        "http_api_prefix: {{ .Values.prefix }}",
        "metrics_generator: {registry: {collection_interval: 1h}}",
        "tenants: {shop: {max_bytes_per_trace: 1}}",
    ] {
        let Translated { report, yaml, .. } = translated(config, None);
        assert_eq!(report.count(KeyTranslation::Unsupported), 1, "{config}");
        assert_eq!(yaml, translated("target: all", None).yaml, "{config}");
    }
}

#[test]
fn config_maps_are_unwrapped() {
    let config_map = |name: &str, text: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {name: text}});
    let manifests = format!(
        "{}\n---\n{}",
        config_map("tempo.yaml", CONFIG),
        config_map("overrides.yaml", OVERRIDES)
    );
    assert_eq!(
        translated(&manifests, None).yaml,
        translated(CONFIG, Some(OVERRIDES)).yaml
    );
}

#[test]
fn unusable_files_are_errors() {
    let syntax = Error::Syntax {
        file: "the configuration",
        line: 2,
    };
    assert_eq!(translate("a: 1\na: 2", None, None), Err(syntax));
    assert_eq!(translate("", None, None), Err(Error::NotTempo));
    assert_eq!(translate("[a]", None, None), Err(Error::NotTempo));
    assert_eq!(
        translate("useExternalConfig: true", None, None),
        Err(Error::ExternalConfig)
    );
    assert_eq!(
        translate("target: all", Some("shop: {block_retention: 1y}"), None),
        Err(Error::NotOverrides)
    );
    assert!(translate(&"{a: ".repeat(100_000), None, None).is_err());
}

#[test]
fn the_access_mode_is_written_where_one_is_needed() {
    let yaml = |config, target| translate(config, None, Some(target)).unwrap().yaml;
    let mode = |config| {
        settings::parse(&yaml(config, tempo_config::Target::Settings))
            .unwrap()
            .access
            .map(|access| access.mode)
    };
    assert_eq!(
        mode("server: {http_listen_port: 3200}"),
        Some(settings::AccessMode::Open)
    );
    assert_eq!(mode("server: {http_listen_address: localhost}"), None);
    for (config, is_written) in [
        ("multitenancy_enabled: true", true),
        ("server: {http_listen_port: 3200}", false),
    ] {
        assert_eq!(
            yaml(config, tempo_config::Target::Resources).contains("mode: ProtectReads"),
            is_written,
            "{config}"
        );
    }
}

#[test]
fn one_value_that_cannot_be_translated_leaves_its_neighbours() {
    let config = "overrides: {metrics_generator_processors: [span-metrics, unheard-of]}
metrics_generator:
  storage: {remote_write: [{url: 'https://a/write', headers: {'X A': a, X-B: b}}]}
  processor:
    span_metrics:
      dimensions: [a, '${B}', c]
      filter_policies:
        - exclude: {match_type: regex, attributes: [{key: name, value: '('}]}
        - exclude: {match_type: regex, attributes: [{key: name, value: 'GET /users/{id}'}]}";
    let Translated { settings, report, .. } = translated(config, None);
    let metrics = settings.span_metrics.of("any");
    assert_eq!(metrics.processors.unwrap(), [Processor::SpanMetrics]);
    assert_eq!(metrics.span_metrics.dimensions, ["a", "c"]);
    assert_eq!(metrics.span_metrics.filter_policies.len(), 1);
    assert_eq!(
        Vec::from_iter(settings.span_metrics.remote_write[0].header_files.keys()),
        ["X-B"]
    );
    assert_eq!(report.count(KeyTranslation::Unsupported), 4, "{report}");
}

#[test]
fn limits_that_tempo_has_raised_stay_raised() {
    let config = "querier: {search: {query_timeout: 5m}, trace_by_id: {query_timeout: 1s}}
distributor: {receivers: {otlp: {protocols: {grpc: {max_recv_msg_size_mib: 100}}}}}
overrides: {max_bytes_per_trace: 50000000}";
    let Translated { settings, report, .. } = translated(config, None);
    let (query, limits) = (&settings.query, &settings.limits.defaults);
    assert_eq!([query.search_timeout, limits.query_time_max], [Period::minutes(5); 2]);
    assert_eq!(query.trace_timeout, Period::secs(10));
    assert_eq!(settings.listen.request_bytes_max, ByteSize::mib(100));
    assert_eq!(limits.trace_spans_max, 500_000);
    assert_eq!(report.count(KeyTranslation::Translated), 4, "{report}");
}

#[test]
fn the_report_names_the_defaults_that_change_answers() {
    let notes = translated(CONFIG, Some(OVERRIDES)).report.notes.join("\n");
    for difference in ["redacted", "extrapolate", "the label tenant"] {
        assert!(notes.contains(difference), "{notes}");
    }
}
