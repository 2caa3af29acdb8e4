//! The rate limit of all distributors together.

use serde_json::json;
use settings::ByteSize;
use tempo_config::KeyTranslation;

use crate::{Translated, keys_with, translated};

const RATE: &str = "overrides: {defaults: {ingestion: {rate_limit_bytes: 2000000}}}";
const TENANTS: &str = "multitenancyEnabled: true";

#[test]
fn the_rate_is_that_of_the_most_distributors() {
    for (pods, limit, megabytes) in [
        ("target: all", RATE, Some(2)),
        ("replicas: 2", RATE, Some(4)),
        (
            "distributor: {replicas: 4, autoscaling: {enabled: false, maxReplicas: 9}}",
            RATE,
            Some(8),
        ),
        (
            "distributor: {replicas: 4, autoscaling: {enabled: true, maxReplicas: 9}}",
            RATE,
            Some(18),
        ),
        (
            "distributor: {replicas: 4, autoscaling: {enabled: true}}",
            RATE,
            Some(6),
        ),
        ("distributor: {replicas: 10}", TENANTS, Some(300)),
        ("distributor: {replicas: 10}", "", None),
        (
            "distributor: {replicas: 10}\noverrides: {ingestion_rate_strategy: global}",
            TENANTS,
            None,
        ),
    ] {
        let limits = translated(&format!("{pods}\n{limit}"), None).settings.limits;
        assert_eq!(
            limits.defaults.ingest_rate,
            megabytes.map(ByteSize::mb),
            "{pods} {limit}"
        );
    }
}

#[test]
fn an_unknown_number_of_distributors_is_unsupported_unless_manifests_have_it() {
    for (limit, megabytes) in [(RATE, 14), ("multitenancy_enabled: true", 210)] {
        let config = format!("memberlist: {{join_members: [a]}}\n{limit}");
        assert_eq!(
            keys_with(&translated(&config, None).report, KeyTranslation::Unsupported),
            ["overrides.defaults.ingestion.rate_limit_bytes"]
        );
        let pod = json!({"spec": {"containers": [{"args": ["-target=distributor"]}]}});
        let manifests = [
            json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"tempo.yaml": config}}),
            json!({"kind": "Deployment", "metadata": {"name": "d"}, "spec": {"template": pod}}),
            json!({"kind": "HorizontalPodAutoscaler", "spec": {"scaleTargetRef": {"name": "d"}, "maxReplicas": 7}}),
        ];
        let Translated { settings, report, .. } =
            translated(&manifests.map(|one| one.to_string()).join("\n---\n"), None);
        assert_eq!(settings.limits.defaults.ingest_rate, Some(ByteSize::mb(megabytes)));
        assert_eq!(report.count(KeyTranslation::Unsupported), 0);
    }
}
