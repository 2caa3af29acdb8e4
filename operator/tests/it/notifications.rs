//! Tests of the receivers of notifications, from the resources to the nodes' settings and pods.

use serde_json::{Value, json};
use vivace_operator::validate::validate;

use crate::kubernetes::Kubernetes;
use crate::objects::{ADMISSIONS, current_environment, input};

const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/main";
const TENANT: &str = "tracing.vivace.dev/v1alpha1/a/tracingtenants/shop";

fn resource(receivers: &Value) -> Value {
    let storage = json!({"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}});
    let spec = json!({"storage": storage, "auth": {"mode": "Header", "access": {"mode": "Open"}}, "incidents": {"receivers": receivers}});
    let metadata = json!({"name": "main", "namespace": "a"});
    let resource = json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "metadata": metadata, "spec": spec});
    ADMISSIONS[0].admit(resource, None).unwrap()
}

async fn created(receivers: Value) -> Kubernetes {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(CLUSTER, resource(&receivers));
    kubernetes.runs("a", "main", 4).await;
    kubernetes
}

fn pod_template(kubernetes: &Kubernetes) -> Value {
    kubernetes.get("apps/v1/a/statefulsets/main-node").unwrap()["spec"]["template"].take()
}

#[tokio::test]
async fn each_file_of_a_receivers_settings_is_mounted_from_its_source() {
    let kubernetes = created(json!([{
        "name": "am", "type": "Alertmanager", "secretName": "address", "bearerTokenSecretRef": {"name": "login"},
        "headers": {"X-Scope-OrgID": "ops"}, "headerSecretRefs": {"X-Key": {"name": "login", "key": "key"}},
        "tls": {"caConfigMapRef": {"name": "trust"}, "secretRef": {"name": "client"}},
        "labels": {"severity": "critical"}, "services": ["pay*"],
    }]))
    .await;
    let template = pod_template(&kubernetes);
    let volumes = template["spec"]["volumes"].as_array().unwrap();
    let volume = volumes.iter().find(|volume| volume["name"] == "notifications").unwrap();
    let source_of = |path: &Value| {
        let name = path
            .as_str()
            .unwrap()
            .strip_prefix("/etc/vivace/notifications/")
            .unwrap();
        let sources = volume["projected"]["sources"].as_array().unwrap().iter();
        let mut objects = sources.flat_map(|source| source.as_object().unwrap());
        let (kind, object) = objects.find(|(_, object)| object["items"][0]["path"] == name).unwrap();
        json!([kind, object["name"], object["items"][0]["key"]])
    };
    let receiver = json!(kubernetes.settings("a", "main").incidents.receivers[0]);
    for (file, source) in [
        (&receiver["url_file"], ["secret", "address", "url"]),
        (&receiver["bearer_file"], ["secret", "login", "token"]),
        (&receiver["header_files"]["X-Key"], ["secret", "login", "key"]),
        (&receiver["ca_file"], ["configMap", "trust", "ca.crt"]),
        (&receiver["certificate_file"], ["secret", "client", "tls.crt"]),
        (&receiver["key_file"], ["secret", "client", "tls.key"]),
    ] {
        assert_eq!(source_of(file), json!(source));
    }
    assert_eq!(
        json!([receiver["headers"], receiver["labels"], receiver["services"]]),
        json!([{"X-Scope-OrgID": "ops"}, {"severity": "critical"}, ["pay*"]])
    );
    kubernetes.put("v1/a/secrets/address", json!({"data": {"url": "YQ=="}}));
    kubernetes.runs("a", "main", 1).await;
    let (_, _, message) = kubernetes.condition("a", "main", "SecretsReady");
    assert!(message.contains("login"), "{message}");
}

#[tokio::test]
async fn a_tenant_chooses_among_its_allowed_receivers_without_a_restart() {
    let offered = |name: &str, tenant: &str| json!({"name": name, "type": "Slack", "secretName": name, "optIn": true, "tenants": [tenant]});
    let kubernetes = created(json!([
        offered("of-shop", "shop"),
        offered("of-bank", "bank"),
        offered("secret", "bank")
    ]))
    .await;
    let before = pod_template(&kubernetes);
    for (chosen, in_effect, reason) in [
        (json!(["of-shop"]), 1, json!("Accepted")),
        (json!(["of-bank", "of-shop"]), 1, json!("ReceiverNotAllowed")),
        (json!(["absent"]), 0, json!("ReceiverNotAllowed")),
        (json!([]), 0, Value::Null),
    ] {
        let spec = json!({"clusterRef": {"name": "main"}, "incidents": {"receivers": chosen}});
        let tenant = json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "metadata": {"name": "shop"}, "spec": spec});
        kubernetes.put(TENANT, ADMISSIONS[1].admit(tenant, None).unwrap());
        kubernetes.runs("a", "main", 2).await;
        let settings = kubernetes.settings("a", "main").incidents;
        let written = Vec::from_iter(settings.tenants.values().flat_map(|choice| &choice.receivers));
        assert_eq!(written, ["of-shop"][..in_effect], "{chosen}");
        assert_eq!(pod_template(&kubernetes), before);
        let conditions = kubernetes.get(TENANT).unwrap()["status"]["conditions"].take();
        let found = conditions
            .as_array()
            .unwrap()
            .iter()
            .find(|one| one["type"] == "ReceiversAccepted");
        let condition = found.cloned().unwrap_or_default();
        assert_eq!(condition["reason"], reason, "{chosen}");
        assert!(!condition.to_string().contains("secret"), "{condition}");
    }
}

#[test]
fn nodes_of_release_0_6_do_not_get_the_topic_of_missing_spans() {
    let receiver =
        |name: &str, topics: &str| format!("{{name: {name}, type: Slack, secretName: a, topics: [{topics}]}}");
    let receivers = [receiver("a", "Errors, MissingSpans"), receiver("b", "MissingSpans")].join(", ");
    let mut input = input(&format!(
        "{}  incidents: {{receivers: [{receivers}]}}\n",
        crate::access::CLUSTER
    ));
    for (running, expected) in [
        ("0.6.0", json!([["errors"]])),
        ("0.7.0", json!([["errors", "missing_spans"], ["missing_spans"]])),
    ] {
        input.lookups.oldest_version = Some(running.to_owned());
        let cluster = validate(&input.cluster, &input.lookups, &current_environment()).unwrap();
        let topics = cluster.settings.incidents.receivers.iter().map(|one| &one.topics);
        assert_eq!(json!(Vec::from_iter(topics)), expected);
    }
}
