//! Every part of a resource takes effect or is reported: pod templates, `spec.config`, Secrets, and the typed fields for
//! scheduling, metadata and quantities.

use crds::{Period, Size};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use vivace_operator::quantity::millis;

use crate::kubernetes::{Kubernetes, merge};
use crate::objects::ADMISSIONS;

const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/main";
const SET: &str = "apps/v1/a/statefulsets/main-node";

fn resource(more: &Value) -> Value {
    let mut spec =
        json!({"storage": {"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}}});
    merge(&mut spec, more);
    json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "metadata": {"name": "main"}, "spec": spec})
}

async fn created(spec: Value) -> Kubernetes {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(CLUSTER, ADMISSIONS[0].admit(resource(&spec), None).unwrap());
    kubernetes.runs("a", "main", 4).await;
    kubernetes
}

async fn change(kubernetes: &Kubernetes, spec: Value) {
    kubernetes.put(CLUSTER, json!({"spec": spec}));
    kubernetes.runs("a", "main", 2).await;
}

fn pod_template(kubernetes: &Kubernetes) -> Value {
    kubernetes.get(SET).unwrap()["spec"]["template"].take()
}

fn with_variable(value: &Value) -> Value {
    let containers = json!([{"name": "node", "env": [{"name": "COST_CENTRE", "value": value}]}]);
    json!({"podTemplate": {"spec": {"tolerations": [{"key": "dedicated", "operator": "Exists"}], "containers": containers}}})
}

#[tokio::test]
async fn a_mistake_in_the_pod_template_keeps_the_last_good_one_and_names_the_field() {
    let misspelt = json!({"podTemplate": {"spec": {"tolerations": null, "toleration": [{"key": "dedicated"}]}}});
    for (mistake, field) in [
        (
            with_variable(&json!(4711)),
            "spec.podTemplate.spec.containers[0].env[0].value",
        ),
        (misspelt, "spec.podTemplate.spec.toleration:"),
    ] {
        let kubernetes = created(with_variable(&json!("1"))).await;
        let before = pod_template(&kubernetes);
        change(&kubernetes, mistake).await;
        change(&kubernetes, json!({"retention": {"default": "3d"}})).await;
        assert_eq!(pod_template(&kubernetes), before);
        let (_, reason, message) = kubernetes.condition("a", "main", "PodTemplateIgnored");
        assert!(
            reason == "PodTemplateInvalid" && message.contains(field),
            "{reason}: {message}"
        );
        assert_eq!(
            kubernetes.settings("a", "main").limits.defaults.retention.to_string(),
            "3d"
        );

        change(&kubernetes, json!({"podTemplate": null})).await;
        change(&kubernetes, with_variable(&json!("4711"))).await;
        assert!(pod_template(&kubernetes).to_string().contains("4711"));
        assert_eq!(kubernetes.condition("a", "main", "PodTemplateIgnored").0, "");
    }
}

#[tokio::test]
async fn a_new_cluster_waits_for_a_readable_pod_template_and_reports_an_unknown_key() {
    let kubernetes = created(with_variable(&json!(4711))).await;
    assert_eq!(kubernetes.condition("a", "main", "Stalled").1, "ConfigInvalid");
    assert_eq!(kubernetes.get(SET), None);

    let kubernetes =
        created(json!({"podTemplate": {"spec": {"hostname": "x", "securityContext": {"runAsUsr": 1}}}})).await;
    let (_, reason, message) = kubernetes.condition("a", "main", "PodTemplateIgnored");
    assert!(
        reason == "UnknownFields" && message.contains("securityContext.runAsUsr"),
        "{message}"
    );
    assert!(kubernetes.get(SET).is_some());
}

#[tokio::test]
async fn config_adds_rules_of_redaction_and_the_status_shows_the_result() {
    let kubernetes = created(json!({
        "retention": {"default": "90d"},
        "limits": {"redact": [{"attribute": "password"}]},
        "config": {"limits": {"defaults": {"retention": "2d", "redact": [{"attribute": "cookie"}]}}},
    }))
    .await;
    let rules = json!(kubernetes.settings("a", "main").limits.defaults.redact);
    assert_eq!([&rules[0]["attribute"], &rules[1]["attribute"]], ["password", "cookie"]);
    let effective = kubernetes.get(CLUSTER).unwrap()["status"]["effective"].take();
    assert_eq!(effective["retention"], "2d");
    assert_eq!(effective["redact"].as_array().unwrap().len(), 2, "{effective:#}");
}

#[tokio::test]
async fn a_missing_secret_or_key_is_reported_with_its_field() {
    let variable = json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": "named", "key": "a"}}});
    let backup = json!({"type": "S3", "s3": {"bucket": "safe"}, "credentials": {"secretRef": {"name": "named"}}});
    for (spec, field, data) in [
        (
            json!({"incidents": {"receivers": [{"name": "chat", "type": "Slack", "secretName": "named"}]}}),
            "spec.incidents.receivers",
            json!({"url": "YQ=="}),
        ),
        (
            json!({"backup": {"storage": backup}}),
            "spec.backup.storage.credentials",
            json!({"access_key_id": "YQ==", "access_key_secret": "YQ=="}),
        ),
        (
            json!({"podTemplate": {"spec": {"containers": [{"name": "node", "env": [variable]}]}}}),
            "spec.podTemplate",
            json!({"a": "YQ=="}),
        ),
    ] {
        let kubernetes = created(spec).await;
        let (_, reason, message) = kubernetes.condition("a", "main", "SecretsReady");
        assert!(
            reason == "SecretNotFound" && message.contains(field),
            "{field}: {message}"
        );
        for (data, reason) in [(json!({"other": "YQ=="}), "SecretKeyMissing"), (data, "")] {
            kubernetes.put("v1/a/secrets/named", json!({"data": data}));
            kubernetes.runs("a", "main", 1).await;
            assert_eq!(kubernetes.condition("a", "main", "SecretsReady").1, reason, "{field}");
        }
    }
}

#[tokio::test]
async fn the_buckets_secret_may_have_other_keys() {
    let keys = json!({"accessKeyId": "AWS_ACCESS_KEY_ID", "secretAccessKey": "AWS_SECRET_ACCESS_KEY"});
    let credentials = json!({"mode": "Static", "secretRef": {"name": "s3"}, "secretKeys": keys});
    let kubernetes = created(json!({"storage": {"credentials": credentials}})).await;
    let data = json!({"AWS_ACCESS_KEY_ID": "YQ==", "AWS_SECRET_ACCESS_KEY": "YQ=="});
    kubernetes.put("v1/a/secrets/s3", json!({"data": data}));
    kubernetes.runs("a", "main", 4).await;
    assert_eq!(kubernetes.condition("a", "main", "StorageReady").1, "WaitingForNodes");
    let s3 = kubernetes.settings("a", "main").storage.s3.unwrap();
    assert!(s3.access_key_id_file.unwrap().ends_with("AWS_ACCESS_KEY_ID"));
    assert!(s3.secret_access_key_file.unwrap().ends_with("AWS_SECRET_ACCESS_KEY"));
}

#[tokio::test]
async fn typed_fields_reach_pods_services_and_volumes() {
    let tolerations = json!([{"key": "dedicated", "operator": "Exists"}]);
    let kubernetes = created(json!({
        "nodeSelector": {"pool": "tracing"},
        "tolerations": tolerations,
        "priorityClassName": "high",
        "auth": {"access": {"mode": "Required"}},
        "exposure": {"service": {"type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8"]}},
        "persistence": {"size": "1.5Ti"},
    }))
    .await;
    let pod = pod_template(&kubernetes)["spec"].take();
    assert_eq!(pod["nodeSelector"]["pool"], "tracing");
    assert_eq!(pod["nodeSelector"]["kubernetes.io/os"], "linux");
    assert_eq!(pod["tolerations"], tolerations);
    assert_eq!(pod["priorityClassName"], "high");
    let names = kubernetes.names();
    let services = names.iter().filter(|name| name.starts_with("services/"));
    let services = services.map(|name| kubernetes.get(&format!("v1/a/{name}")).unwrap()["spec"].take());
    let balancers = Vec::from_iter(services.filter(|spec| spec["type"] == "LoadBalancer"));
    assert!(!balancers.is_empty());
    for spec in balancers {
        assert_eq!(spec["loadBalancerSourceRanges"], json!(["10.0.0.0/8"]));
    }
    let claim = kubernetes.get(SET).unwrap()["spec"]["volumeClaimTemplates"][0].take();
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "1536Gi");
}

#[tokio::test]
async fn common_metadata_reaches_every_object_and_spares_the_operators_keys() {
    let kubernetes = created(json!({"auth": {"access": {"mode": "Required"}}})).await;
    let common = json!({"labels": {"team": "platform"}, "annotations": {"example.com/owner": "me"}});
    change(&kubernetes, json!({"commonMetadata": common})).await;
    let mut found = vec![pod_template(&kubernetes)];
    for name in kubernetes
        .names()
        .iter()
        .filter(|name| !name.starts_with("tracingclusters/"))
    {
        let groups = ["v1", "apps/v1", "policy/v1", "networking.k8s.io/v1"];
        let object = groups
            .iter()
            .find_map(|group| kubernetes.get(&format!("{group}/a/{name}")));
        found.push(object.unwrap());
    }
    assert!(found.len() > 10);
    for object in found {
        let metadata = &object["metadata"];
        assert_eq!(metadata["labels"]["team"], "platform", "{metadata:#}");
        assert_eq!(metadata["annotations"]["example.com/owner"], "me", "{metadata:#}");
    }
    change(
        &kubernetes,
        json!({"commonMetadata": {"labels": {"app.kubernetes.io/instance": "other"}}}),
    )
    .await;
    let (_, reason, message) = kubernetes.condition("a", "main", "Stalled");
    assert!(
        reason == "ConfigInvalid" && message.contains("app.kubernetes.io/instance"),
        "{message}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_size_has_the_bytes_that_kubernetes_reads(text in "[1-9][0-9]{0,2}([.][0-9]{1,3})?(Ki|Mi|Gi|Ti|k|M|G|T)") {
        prop_assert_eq!(Size::new(&text).bytes().ok(), millis(&Quantity(text.clone())).map(|millis| millis.div_ceil(1_000)));
    }

    #[test]
    fn no_text_makes_a_quantity_panic(text in "[0-9.wdhmsKGTPi +é-]{0,45}") {
        prop_assert!(Size::new(&text).bytes().is_err() || text.is_ascii());
        prop_assert!(Period::new(&text).duration().is_err() || text.is_ascii());
    }

    /// The schema demands a retention of an hour or more, and computes that in CEL.
    #[test]
    fn the_schema_and_the_operator_agree_on_a_period(text in "(0w)?([01]d)?([01]h)?(5[0-9]m)?[1-9][0-9]{0,3}s") {
        let length = Period::new(&text).duration().unwrap();
        let admitted = ADMISSIONS[0].admit(resource(&json!({"retention": {"default": text}})), None);
        prop_assert_eq!(admitted.is_ok(), length.as_secs() >= 3_600, "{:?}", admitted.err());
    }
}
