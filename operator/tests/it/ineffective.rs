//! Fields that do nothing are named, and no field is named that does something.

use serde_json::{Value, json};
use vivace_operator::cluster::{Cluster, Problem};
use vivace_operator::objects::build;

use crate::fixture::Operator;
use crate::kubernetes::merge;
use crate::objects::{input, printed, validated};

fn manifest(spec: &Value, tenant: Option<&Value>) -> String {
    let storage = json!({"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}});
    let resource = |kind: &str, name: &str, mut base: Value, spec: &Value| {
        merge(&mut base, spec);
        let metadata = json!({"name": name, "namespace": "tracing", "uid": name});
        json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": base})
    };
    let cluster = resource("TracingCluster", "main", json!({"storage": storage}), spec);
    let tenant = tenant.map(|spec| resource("TracingTenant", "shop", json!({"clusterRef": {"name": "main"}}), spec));
    let tenant = tenant.map(|tenant| format!("\n---\n{tenant}")).unwrap_or_default();
    format!("# pods=3 served=all sidecar=yes\n{cluster}{tenant}")
}

fn cluster(spec: &Value) -> Cluster {
    validated(&input(&manifest(spec, None)))
}

fn fields(problems: &[Problem]) -> Vec<&str> {
    let mut fields = Vec::from_iter(problems.iter().map(|problem| problem.field.as_str()));
    fields.dedup();
    fields
}

#[test]
fn the_fields_of_a_section_that_is_switched_off_are_named_and_change_no_object() {
    assert_eq!(cluster(&json!({})).ineffective, []);
    let objects = |spec: &Value| {
        let input = input(&manifest(spec, None));
        printed(&build(&validated(&input), &input.given))
    };
    for (field, spec) in [
        ("exposure.ingress.host", "exposure: {ingress: {host: traces.example}}"),
        (
            "exposure.gateway.hostnames",
            "exposure: {gateway: {hostnames: [a.example]}}",
        ),
        ("exposure.route.queryHost", "exposure: {route: {queryHost: a.example}}"),
        (
            "exposure.networkPolicy.queryFrom",
            "exposure: {networkPolicy: {enabled: false, queryFrom: [{podSelector: {}}]}}",
        ),
        (
            "exposure.service.loadBalancerClass",
            "exposure: {service: {loadBalancerClass: a}}",
        ),
        ("autoscaling.maxReplicas", "autoscaling: {maxReplicas: 6}"),
        ("scanners.minReplicas", "scanners: {mode: External, minReplicas: 2}"),
        (
            "autoscaling.scaleUp.cooldown",
            "autoscaling: {mode: External, scaleUp: {cooldown: 1m, maxStep: 2}}",
        ),
        (
            "auth.access.grants",
            "auth: {access: {mode: Open, grants: [{name: a, roles: [Read]}]}}",
        ),
        (
            "grafana.dashboards.folder",
            "grafana: {dashboards: {mode: Disabled, folder: a}}",
        ),
        (
            "grafana.datasource.isDefault",
            "grafana: {datasource: {enabled: false, isDefault: true}}",
        ),
        (
            "grafana.operator.resyncPeriod",
            "grafana: {operator: {enabled: Never, resyncPeriod: 1m}, dashboards: {mode: Disabled}}",
        ),
        (
            "grafana.sidecar.labelValue",
            "grafana: {sidecar: {enabled: Never, labelValue: a}}",
        ),
        ("incidents.externalUrl", "incidents: {externalUrl: 'https://a.example'}"),
        (
            "observability.prometheusRule.labels",
            "observability: {prometheusRule: {enabled: Never, labels: {a: b}}}",
        ),
        ("receivers.jaeger.udp", "receivers: {jaeger: {udp: true}}"),
        (
            "receivers.otlp.grpc.port",
            "receivers: {otlp: {grpc: {enabled: false, port: 1}}}",
        ),
        (
            "serviceAccount.annotations",
            "serviceAccount: {create: false, name: a, annotations: {a: b}}",
        ),
        (
            "spanMetrics.dimensions",
            "spanMetrics: {enabled: Never, dimensions: [a]}",
        ),
    ] {
        let mut spec: Value = crate::test_yaml::parse(spec);
        assert_eq!(fields(&cluster(&spec).ineffective), [format!("spec.{field}")]);
        let with = objects(&spec);
        merge(
            &mut spec,
            &field.rsplit('.').fold(Value::Null, |inner, key| json!({key: inner})),
        );
        assert!(with == objects(&spec), "{field} has an effect");
    }
}

#[test]
fn a_nodes_warnings_have_the_names_of_the_spec() {
    for (field, spec) in [
        (
            "spec.limits.redact[0].attribute",
            "limits: {redact: [{attribute: '${TEAM_HEADER}'}]}",
        ),
        (
            "spec.config.limits.defaults.redact[0].attribute",
            "config: {limits: {defaults: {redact: [{attribute: '${A}'}]}}}",
        ),
        ("spec.retention.keep", "retention: {keep: ['{ true }']}"),
        ("spec.retention.keepPercent", "retention: {keepPercent: 5}"),
        ("spec.retention.thinAfter", "retention: {thinAfter: 2h}"),
    ] {
        let found = cluster(&crate::test_yaml::parse(spec)).ineffective;
        assert_eq!(fields(&found), [field]);
        assert!(!found[0].message.contains('_'), "{found:?}");
    }
}

#[test]
fn a_tenants_fields_are_named_to_it_alone() {
    let spec = json!({"auth": {"mode": "Header", "access": {"mode": "Required"}}});
    let tenant = json!({"tenantId": "shop.eu", "retention": {"thinAfter": "2h"}});
    let cluster = validated(&input(&manifest(&spec, Some(&tenant))));
    assert_eq!(cluster.ineffective, []);
    assert_eq!(
        fields(&cluster.tenants.verdicts[0].ineffective),
        ["spec.retention.thinAfter"]
    );
}

#[tokio::test]
async fn an_unused_field_is_a_condition_and_an_event_of_a_ready_cluster() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    operator.cluster.ineffective = cluster(&json!({"exposure": {"ingress": {"host": "a.example"}}})).ineffective;
    assert_eq!(operator.reconcile().await.1, ["SpecIneffective"]);
    assert_eq!(
        [
            operator.condition("SpecIneffective").message,
            operator.condition("Ready").status
        ],
        ["spec.exposure.ingress.host: is unused while enabled is false", "True"]
    );
}
