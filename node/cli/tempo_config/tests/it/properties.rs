//! The promises of the translation, on generated files: validity, a line for each key, secrecy and retention.

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::{Value, json};
use settings::Period;
use tempo_config::{Error, Target, translate};

use crate::translated;

const SECRET: &str = "hunter2";

/// Keys that hold a secret as their whole value. A `0` is the first item of a list.
const SECRET_KEYS: &[&str] = &[
    "storage.trace.s3.access_key",
    "storage.trace.s3.secret_key",
    "storage.trace.s3.session_token",
    "storage.trace.s3.sse.encryption_key",
    "storage.trace.azure.storage_account_key",
    "storage.trace.redis.password",
    "ingest.kafka.sasl_password",
    "overrides.defaults.metrics_generator.remote_write_headers.Authorization",
    "metrics_generator.storage.remote_write.0.bearer_token",
    "metrics_generator.storage.remote_write.0.basic_auth.password",
    "metrics_generator.storage.remote_write.0.authorization.credentials",
    "metrics_generator.storage.remote_write.0.headers.X-Key",
    "metrics_generator.storage.remote_write.0.sigv4.secret_key",
    "metrics_generator.storage.remote_write.0.oauth2.client_secret",
    "unheard.of",
];

const OTHER_KEYS: &[&str] = &[
    "multitenancy_enabled",
    "server.http_listen_port",
    "distributor.receivers.otlp.protocols.grpc.endpoint",
    "distributor.receivers.zipkin",
    "compactor.compaction.block_retention",
    "storage.trace.s3.bucket",
    "storage.trace.s3.prefix",
    "storage.trace.s3.region",
    "storage.trace.azure.storage_account_name",
    "metrics_generator.registry.external_labels.a",
    "metrics_generator.processor.span_metrics.dimensions",
    "metrics_generator.storage.remote_write.0.basic_auth.username",
    "overrides.defaults.ingestion.rate_limit_bytes",
    "overrides.max_search_duration",
    "overrides.shop.metrics_generator_processors",
    "overrides.*.max_bytes_per_trace",
];

const RELEASE_FIELDS: &[&str] = &[
    "spec.chart.spec.chart",
    "spec.chart.spec.version",
    "spec.chartRef",
    "spec.values",
    "spec.valuesFrom",
    "spec.sources",
    "spec.source.chart",
    "spec.source.targetRevision",
    "spec.source.helm.valuesObject",
    "spec.source.helm.parameters.0.name",
];

const SECRET_URLS: &[&str] = &[
    "https://me:hunter2@host/write",
    "https://hunter2@host/write",
    "https://me:hunter2/x@host/write",
    "https://me:a@hunter2@host/write",
    "https://host/write?token=hunter2",
    "https://host/write?token=a@hunter2",
    "https://host/write#hunter2",
    "me:hunter2@host",
    "https://host/${TOKEN:-hunter2}",
];

fn put(tree: &mut Value, path: &str, value: Value) {
    let mut section = tree;
    for name in path.split('.') {
        section = match name {
            "0" if section.is_null() => {
                *section = json!([null]);
                &mut section[0]
            }
            "0" => &mut section[0],
            _ => &mut section[name],
        };
    }
    *section = value;
}

fn any_value() -> impl Strategy<Value = Value> {
    let usual = json!([
        null,
        true,
        false,
        0,
        -1,
        0.5,
        4317,
        u64::MAX,
        "",
        "0s",
        "48h",
        "a:1",
        "${A}",
        "${",
        "{{ a }}",
        [],
        ["span-metrics"],
        {}
    ]);
    prop_oneof![4 => select(usual.as_array().unwrap().clone()), 1 => "\\PC{0,8}".prop_map(Value::from)]
}

/// The leaves of a `tempo.yaml`.
fn leaves() -> impl Strategy<Value = Vec<(&'static str, Value)>> {
    let others = (
        subsequence(OTHER_KEYS, 0..OTHER_KEYS.len()),
        prop::collection::vec(any_value(), OTHER_KEYS.len()),
    );
    let backend = select(&["s3", "gcs", "azure", "local", "${BACKEND}"][..]);
    (others, subsequence(SECRET_KEYS, 0..5), select(SECRET_URLS), backend).prop_map(
        |((keys, values), secrets, url, backend)| {
            let fixed = [
                ("storage.trace.backend", json!(backend)),
                ("storage.trace.s3.endpoint", json!(url)),
                ("metrics_generator.storage.remote_write.0.url", json!(url)),
            ];
            let secrets = secrets.into_iter().map(|key| (key, json!(SECRET)));
            keys.into_iter().zip(values).chain(secrets).chain(fixed).collect()
        },
    )
}

/// An entry of the overrides, which may have a retention in hours.
fn entry() -> impl Strategy<Value = Option<Option<u64>>> {
    prop::option::of(prop::option::of(prop_oneof![Just(0), 1..1000_u64]))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn the_output_is_valid_and_every_key_is_reported_without_its_secret(leaves in leaves(), is_chart: bool, is_kubernetes: bool) {
        let section = if is_chart { "tempo.structuredConfig." } else { "" };
        let mut config = Value::Null;
        let mut expected = Vec::new();
        for (key, value) in leaves {
            expected.push(format!("{section}{key}"));
            put(&mut config, &format!("{section}{key}"), value);
        }
        let target = if is_kubernetes { Target::Resources } else { Target::Settings };
        let translation = translate(&config.to_string(), None, Some(target)).unwrap();
        let printed = format!("{}{}", translation.yaml, translation.report);
        prop_assert!(!printed.contains(SECRET), "{}", printed);
        prop_assert!(is_kubernetes || settings::parse(&translation.yaml).is_ok());
        let mut reported: Vec<_> = translation.report.lines.into_iter().map(|line| line.key).collect();
        reported.sort();
        expected.sort();
        prop_assert_eq!(reported, expected);
    }

    /// Each block is a switch with its value, and whether it has an `else`. They nest.
    #[test]
    fn only_the_branch_in_effect_of_a_template_is_read(blocks in prop::collection::vec(any::<(bool, bool)>(), 1..5)) {
        let prefix = |name: usize| format!("http_api_prefix: /{name}\n");
        let (mut config, mut expected) = (prefix(blocks.len()), Some(blocks.len()));
        let mut values = json!({});
        for (depth, (is_on, has_else)) in blocks.into_iter().enumerate() {
            let alternative = if has_else { format!("{{{{ else }}}}\n{}", prefix(depth)) } else { String::new() };
            config = format!("{{{{- if .Values.switch{depth} }}}}\n{config}{alternative}{{{{- end }}}}\n");
            values[format!("switch{depth}")] = json!(is_on);
            expected = if is_on { expected } else { has_else.then_some(depth) };
        }
        values["config"] = json!(config + "target: all");
        let settings = translated(&values.to_string(), None).settings;
        prop_assert_eq!(settings.query.path_prefix, expected.map(|name| format!("/{name}")).unwrap_or_default());
    }

    #[test]
    fn no_release_is_quoted_or_translated_to_invalid_settings(
        fields in prop::collection::vec((select(RELEASE_FIELDS), any_value()), 0..5),
        kind in select(&["HelmRelease", "Application"][..]),
    ) {
        let values = json!({"tempo": {"storage": {"trace": {"s3": {"secret_key": SECRET}}}}});
        let source = json!({"chart": "tempo", "helm": {"values": values.to_string(), "parameters": [{"name": "a", "value": SECRET}]}});
        let spec = json!({"chart": {"spec": {"chart": "tempo"}}, "values": values, "source": source});
        let mut release = json!({"apiVersion": "v1", "kind": kind, "spec": spec});
        for (field, value) in fields {
            put(&mut release, field, value);
        }
        let printed = match translate(&release.to_string(), None, None) {
            Ok(translation) => format!("{}{}", translation.yaml, translation.report),
            Err(error @ Error::InvalidOutput { .. }) => panic!("{error}"),
            Err(error) => error.to_string(),
        };
        prop_assert!(!printed.contains(SECRET), "{}", printed);
    }

    #[test]
    fn broken_yaml_is_not_quoted(before in "[{\\[\"'*&!|:]{0,2}", after in "[}\\]\"':]{0,2}", space in " ?") {
        let config = format!("storage: {{trace: {{s3: {{secret_key:{space}{before}{SECRET}{after}}}}}}}");
        let printed = match translate(&config, None, None) {
            Ok(translation) => format!("{}{}", translation.yaml, translation.report),
            Err(error @ Error::InvalidOutput { .. }) => panic!("{error}"),
            Err(error) => error.to_string(),
        };
        prop_assert!(!printed.contains(SECRET), "{}", printed);
    }

    #[test]
    fn no_retention_is_shorter_than_in_tempo(
        component in select(&["compactor", "backend_worker"][..]),
        base in prop::option::of(1..1000_u64),
        defaults in entry(),
        wildcard in entry(),
        shop in entry(),
        key in select(&["block_retention", "compaction.block_retention"][..]),
    ) {
        let mut config = json!({"target": "all"});
        let mut overrides = json!({"overrides": {}});
        if let Some(hours) = base {
            put(&mut config, &format!("{component}.compaction.block_retention"), json!(format!("{hours}h")));
        }
        if let Some(Some(hours)) = defaults {
            put(&mut config, "overrides.defaults.compaction.block_retention", json!(format!("{hours}h")));
        }
        for (tenant, entry) in [("*", wildcard), ("shop", shop)] {
            let Some(retention) = entry else { continue };
            put(&mut overrides["overrides"][tenant], key, json!(retention.map(|hours| format!("{hours}h"))));
        }
        let limits = translated(&config.to_string(), Some(&overrides.to_string())).settings.limits;
        for (tenant, own) in [("shop", shop), ("other", None)] {
            let stated = own.or(wildcard).or(defaults).flatten().filter(|hours| *hours > 0);
            let in_tempo = Period::hours(stated.or(base).unwrap_or(336));
            prop_assert!(limits.of(tenant).retention >= in_tempo, "{}", tenant);
            prop_assert!(stated.is_none() || limits.of(tenant).retention == in_tempo, "{}", tenant);
        }
    }
}
