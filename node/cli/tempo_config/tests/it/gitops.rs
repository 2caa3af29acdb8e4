//! Values within Flux's HelmRelease and Argo CD's Application.

use serde_json::{Value, json};
use tempo_config::{Error, KeyTranslation, RETENTION_LONGEST, translate};

use crate::{Translated, keys_with, translated};

fn manifest(kind: &str, spec: &Value) -> String {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "traces"}, "spec": spec}).to_string()
}

fn flux(chart: &str, version: &str, values: &Value) -> String {
    let spec = json!({"chart": {"spec": {"chart": chart, "version": version}}, "values": values});
    manifest("HelmRelease", &spec)
}

fn argo(helm: &Value) -> String {
    manifest("Application", &json!({"source": {"chart": "tempo", "helm": helm}}))
}

#[test]
fn a_release_is_translated_as_its_values_are() {
    let values = json!({"tempo": {"retention": "720h", "multitenancyEnabled": true}});
    let parameters =
        json!([{"name": "tempo.retention", "value": "720h"}, {"name": "tempo.multitenancyEnabled", "value": "true"}]);
    let source = json!({"chart": "tempo", "helm": {"valuesObject": values}});
    let url = "oci://charts.example/tempo";
    for text in [
        flux("tempo", "*", &values),
        [flux("loki", "*", &json!({"tempo": {}})), flux("tempo", "*", &values)].join("\n---\n"),
        [
            manifest("OCIRepository", &json!({"url": url})),
            manifest(
                "HelmRelease",
                &json!({"chartRef": {"kind": "OCIRepository", "name": "traces"}, "values": values}),
            ),
        ]
        .join("\n---\n"),
        argo(&json!({"values": values.to_string()})),
        argo(&json!({"values": "replicas: 9", "valuesObject": values})),
        argo(&json!({"values": "tempo: {retention: 1h}", "parameters": parameters})),
        manifest("Application", &json!({"sources": [{"path": "extras/tempo"}, source]})),
        manifest("ApplicationSet", &json!({"template": {"spec": {"source": source}}})),
    ] {
        let expected = translate(&values.to_string(), None, None).unwrap();
        assert_eq!(translate(&text, None, None).unwrap(), expected, "{text}");
    }
}

#[test]
fn values_that_lie_elsewhere_are_unsupported_and_shorten_no_retention() {
    let values = json!({"tempo": {"retention": "1h"}, "per_tenant_overrides": {"shop": {}}});
    let chart = json!({"spec": {"chart": "tempo"}});
    let in_git = json!({"spec": {"chart": "./tempo", "sourceRef": {"kind": "GitRepository"}}});
    let release = |spec: Value| manifest("HelmRelease", &spec);
    for (text, key) in [
        (
            release(json!({"chart": chart, "values": values, "valuesFrom": [{}]})),
            "spec.valuesFrom",
        ),
        (
            release(json!({"chart": chart, "postRenderers": [{}]})),
            "spec.postRenderers",
        ),
        (
            release(json!({"chart": in_git, "values": values})),
            "spec.chart.spec.chart",
        ),
        (
            argo(&json!({"valuesObject": values, "valueFiles": ["a"]})),
            "spec.source.helm.valueFiles",
        ),
        (
            argo(&json!({"parameters": [{"name": "a[0]", "value": "1"}]})),
            "spec.source.helm.parameters.0",
        ),
        (
            manifest("Application", &json!({"source": {"path": "tempo", "helm": {}}})),
            "spec.source.path",
        ),
    ] {
        let Translated { settings, report, .. } = translated(&text, None);
        assert_eq!(keys_with(&report, KeyTranslation::Unsupported), [key]);
        assert_eq!(settings.limits.of("shop").retention, RETENTION_LONGEST, "{key}");
    }
}

#[test]
fn the_charts_name_and_version_choose_its_defaults() {
    let values = json!({"tempo": {"metricsGenerator": {"enabled": true}}});
    for (chart, version, expected) in [
        ("tempo", "1.18.3", (true, true)),
        ("tempo", "1.19.0", (false, true)),
        ("tempo-distributed", "1.18.3", (false, false)),
    ] {
        let settings = translated(&flux(chart, version, &values), None).settings;
        let generates = settings.span_metrics.sends() && settings.span_metrics.of("any").makes_any();
        assert_eq!(
            (generates, settings.receivers.jaeger.is_some()),
            expected,
            "{chart} {version}"
        );
    }
}

#[test]
fn there_must_be_one_release_of_tempo() {
    let release = |chart| flux(chart, "*", &json!({}));
    assert_eq!(translate(&release("loki"), None, None), Err(Error::NotTempo));
    let both = [release("tempo"), release("tempo-distributed")].join("\n---\n");
    assert_eq!(translate(&both, None, None), Err(Error::SeveralReleases));
}

#[test]
fn an_endpoint_that_is_not_known_never_means_amazon() {
    let storage = |s3: Value| json!({"trace": {"backend": "s3", "s3": s3}});
    let without = storage(json!({"bucket": "traces", "region": "us-east-1", "insecure": true}));
    let amazon = storage(json!({"bucket": "traces", "endpoint": "s3.amazonaws.com"}));
    let release = |storage: &Value, values_from: Value| {
        let values = json!({"tempo": {"storage": storage}});
        let spec = json!({"chart": {"spec": {"chart": "tempo"}}, "values": values, "valuesFrom": values_from});
        manifest("HelmRelease", &spec)
    };
    let path = "tempo.storage.trace.s3.endpoint";
    let flag = "-storage.trace.s3.endpoint=minio:9000";
    let config = json!({"storage": amazon}).to_string();
    let config_map = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"tempo.yaml": config}});
    let template = "storage:\n  trace:\n    backend: s3\n    s3:\n      bucket: traces\n      {{- toYaml .Values.s3 | nindent 6 }}";
    for text in [
        release(&without, json!([{"kind": "Secret", "name": "bucket"}])),
        release(&without, json!([{"name": "bucket", "targetPath": path}])),
        release(&amazon, json!([{"name": "bucket", "targetPath": path}])),
        argo(&json!({"valuesObject": {"tempo": {"storage": without}}, "valueFiles": ["bucket.yaml"]})),
        argo(&json!({"valuesObject": {"tempo": {"storage": amazon}}, "fileParameters": [{"name": path}]})),
        json!({"tempo": {"storage": amazon, "extraArgs": {"storage.trace.s3.endpoint": "minio:9000"}}}).to_string(),
        json!({"storage": amazon, "global": {"extraArgs": [flag]}}).to_string(),
        json!({"storage": without, "minio": {"enabled": true}}).to_string(),
        json!({"config": template}).to_string(),
        format!(
            "{config_map}\n---\n{}",
            manifest("StatefulSet", &json!({"args": [flag]}))
        ),
        json!({"storage": without}).to_string(),
        json!({"storage": storage(json!({"bucket": "traces", "endpoint": ""}))}).to_string(),
        json!({"storage": storage(json!({"bucket": "traces", "endpoint": null}))}).to_string(),
        json!({"storage": storage(json!({"bucket": "traces", "endpoint": {"secret": "bucket"}}))}).to_string(),
    ] {
        let Translated { settings, report, .. } = translated(&text, None);
        let endpoint = settings.storage.s3.unwrap().endpoint;
        assert_eq!(endpoint.as_deref(), Some("https://replaceme.invalid"), "{text}");
        let unsupported = keys_with(&report, KeyTranslation::Unsupported);
        assert!(unsupported.iter().any(|key| key.contains("s3.endpoint")), "{text}");
    }
    let only_keys_elsewhere = json!([{"name": "keys", "targetPath": "tempo.storage.trace.s3.secret_key"}]);
    let known = translated(&release(&amazon, only_keys_elsewhere), None);
    assert_eq!(known.settings.storage.s3.unwrap().endpoint, None);
}
