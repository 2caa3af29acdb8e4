//! The resources that `vivace translate tempo` prints pass admission and validation, and give the nodes Tempo's limits.

use settings::Period;
use tempo_config::{Target, translate};
use vivace_operator::cluster::Cluster;

use crate::objects::{input, validated};

fn cluster_of(config: &str, overrides: Option<&str>) -> Cluster {
    let translation = translate(config, overrides, Some(Target::Resources)).unwrap();
    let mut input = input(
        &translation
            .yaml
            .replace("metadata:\n", "metadata:\n  namespace: tracing\n"),
    );
    let keys = ["access_key_id", "access_key_secret", "account_key", "key.json"];
    input.lookups.credential_keys = Some(keys.map(str::to_owned).into());
    let cluster = validated(&input);
    assert!(
        cluster.tenants.verdicts.iter().all(|verdict| verdict.outcome.is_ok()),
        "{}",
        translation.yaml
    );
    cluster
}

#[test]
fn a_translated_config_keeps_its_tenants_retentions() {
    let config = include_str!("../../../node/cli/tempo_config/testdata/tempo.yaml");
    let overrides = include_str!("../../../node/cli/tempo_config/testdata/overrides.yaml");
    let settings = cluster_of(config, Some(overrides)).settings;
    assert_eq!(settings.limits.of("shop").retention, Period::days(90));
    assert_eq!(settings.limits.of("Team_B.eu").retention, Period::days(30));
    assert!(!settings.span_metrics.of("Team_B.eu").makes_any());
}

#[test]
fn translated_values_generate_metrics_for_the_same_tenants() {
    let values = include_str!("../../../node/cli/tempo_config/testdata/distributed-values.yaml");
    let metrics = cluster_of(values, None).settings.span_metrics;
    assert!(metrics.of("shop").makes_any());
    assert!(!metrics.of("other").makes_any());
}

#[test]
fn every_backend_and_the_longest_retention_are_valid() {
    for config in [
        "tempo: {retention: '${RETENTION}', metricsGenerator: {enabled: true}}\ntempoQuery: {enabled: true}",
        "tempo: {multitenancyEnabled: false}\ngateway: {enabled: true, basicAuth: {enabled: true}}",
        "{querier: {search: {query_timeout: 5m}}, overrides: {max_bytes_per_trace: 50000000}, \
         distributor: {receivers: {otlp: {protocols: {grpc: {max_recv_msg_size_mib: 100}}}}}, \
         metrics_generator: {registry: {inject_tenant_id_as: team}}}",
        "storage: {trace: {backend: azure, azure: {container_name: spans, storage_account_name: shop, storage_account_key: k}}}",
        "storage: {trace: {backend: s3, s3: {bucket: '${BUCKET}', endpoint: '${ENDPOINT}'}}}",
    ] {
        cluster_of(config, None);
    }
}
