//! The support bundle of `kubectl tracing report`, redacted for sharing: no bucket, host, address or key.
//!
//! Owns [`report`]. **Always holds:** a string of the spec is shown only if it is known to be harmless: an enum value
//! of the schema, a quantity, or the value of a field in [`SHOWN`]. So a new field is hidden until it is allowlisted.
//! Metadata written by others (annotations, managed fields) is left out entirely. Messages in the status, pods and
//! events may repeat hidden values; these are redacted too, as are IP addresses and the hosts of URLs.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crds::{Period, Size, TracingCluster};
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use serde_json::{Map, Value, json};

use super::session::Session;
use crate::names;

const REDACTED: &str = "REDACTED";

/// Allowlist of the spec fields whose values name Kubernetes objects, versions and zones.
const SHOWN: [&str; 13] = [
    "className",
    "digest",
    "dimensions",
    "disabledAlerts",
    "key",
    "name",
    "namespace",
    "storageClassName",
    "tag",
    "tenants",
    "version",
    "whenUnsatisfiable",
    "zones",
];

/// Spec fields whose values must be redacted from messages even if they contain no dot or colon that marks them as a
/// host.
const NAMES: [&str; 4] = ["account", "bucket", "container", "host"];

impl Session {
    pub async fn report(&self, name: &str) -> anyhow::Result<String> {
        let cluster = self.get(name).await?;
        let pods = Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
        let pods = pods
            .list(&ListParams::default().labels(&names::list_selector(name)))
            .await?;
        let events = Api::<Event>::namespaced(self.client.clone(), &self.namespace);
        let events = events
            .list(&ListParams::default().fields(&format!("involvedObject.name={name}")))
            .await?;
        Ok(serde_json::to_string_pretty(&report(&cluster, &pods.items, &events.items))? + "\n")
    }
}

/// The redacted support report of a cluster.
fn report(cluster: &TracingCluster, pods: &[Pod], events: &[Event]) -> Value {
    let mut hidden = Hidden::default();
    let written = serde_json::to_value(&cluster.spec).unwrap_or_default();
    let spec = public(&written, &schema(), "", &mut hidden);
    for pod in pods {
        let spec = pod.spec.as_ref();
        hidden.add(spec.and_then(|spec| spec.node_name.as_deref()).unwrap_or_default());
        let containers = spec
            .into_iter()
            .flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        containers.for_each(|container| hidden.add_registry(container.image.as_deref().unwrap_or_default()));
        let statuses = pod
            .status
            .iter()
            .flat_map(|status| status.container_statuses.iter().flatten());
        statuses.for_each(|status| hidden.add_registry(&status.image));
    }
    let metadata = &cluster.metadata;
    let ours = cluster
        .annotations()
        .iter()
        .filter(|(key, _)| key.starts_with("tracing.vivace.dev/"));
    let annotations: Map<String, Value> = ours.map(|(key, value)| (key.clone(), json!(value))).collect();
    let pods: Vec<Value> = pods
        .iter()
        .map(|pod| json!({"name": pod.name_any(), "status": pod.status}))
        .collect();
    let events: Vec<Value> = events
        .iter()
        .map(|event| json!({"reason": event.reason, "message": event.message, "type": event.type_}))
        .collect();
    let mut report = json!({
        "cluster": {
            "metadata": {
                "name": metadata.name,
                "namespace": metadata.namespace,
                "uid": metadata.uid,
                "generation": metadata.generation,
                "creationTimestamp": metadata.creation_timestamp,
                "deletionTimestamp": metadata.deletion_timestamp,
                "finalizers": metadata.finalizers,
                "annotations": annotations,
            },
            "status": cluster.status,
        },
        "pods": pods,
        "events": events,
    });
    if let Some(status) = report["cluster"]["status"].as_object_mut() {
        status.remove("appliedSpec");
        // A rule's label may be the name of an attribute.
        if let Some(effective) = status.get_mut("effective").and_then(Value::as_object_mut) {
            effective.remove("redact");
        }
    }
    hidden.remove_from(&mut report);
    report["cluster"]["spec"] = spec;
    report
}

/// The spec's schema, which lists the values of enum fields.
fn schema() -> Value {
    let [cluster, _] = crds::definitions();
    let mut definition = serde_json::to_value(cluster).unwrap_or_default();
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"].take()
}

/// Redacts identifying text from the value and records it in `hidden`.
fn public(value: &Value, schema: &Value, key: &str, hidden: &mut Hidden) -> Value {
    match value {
        Value::Object(fields) => {
            let field = |(name, field): (&String, &Value)| {
                let known = &schema["properties"][name];
                let schema = if known.is_null() {
                    &schema["additionalProperties"]
                } else {
                    known
                };
                (name.clone(), public(field, schema, name, hidden))
            };
            Value::Object(fields.iter().map(field).collect())
        }
        Value::Array(items) => items
            .iter()
            .map(|item| public(item, &schema["items"], key, hidden))
            .collect(),
        Value::String(text) => {
            let is_word = schema["enum"].as_array().is_some_and(|words| words.contains(value));
            let is_amount =
                Period::new(text).duration().is_ok() || Size::new(text).bytes().is_ok() || text.parse::<f64>().is_ok();
            // Without a schema a field's meaning is unknown, so its name allows nothing.
            if text.is_empty() || is_word || is_amount || (!schema.is_null() && SHOWN.contains(&key)) {
                return value.clone();
            }
            if NAMES.contains(&key) || text.contains(['.', ':']) {
                hidden.add(text);
            }
            json!(REDACTED)
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

/// The redacted values of the spec, which messages may repeat.
#[derive(Debug, Default)]
struct Hidden(BTreeSet<String>);

impl Hidden {
    /// Records a name, or the host in a URL.
    fn add(&mut self, text: &str) {
        let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
        let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
        let host = host.rsplit_once(':').map_or(host, |(host, _)| host);
        let names = [text, host].into_iter().filter(|name| name.len() > 2);
        self.0.extend(names.map(str::to_owned));
    }

    /// Records the registry of an image. The first path component is a registry only if it has a dot or a port.
    fn add_registry(&mut self, image: &str) {
        if let Some((registry, _)) = image.split_once('/')
            && registry.contains(['.', ':'])
        {
            self.add(registry);
        }
    }

    /// Redacts the recorded names, IP addresses and URL hosts in every string.
    fn remove_from(&self, value: &mut Value) {
        match value {
            Value::Object(fields) => fields.values_mut().for_each(|field| self.remove_from(field)),
            Value::Array(items) => items.iter_mut().for_each(|item| self.remove_from(item)),
            Value::String(text) => *text = without_addresses(&self.without_names(text)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn without_names(&self, text: &str) -> String {
        // Longest names first, because one name may contain another.
        let mut names: Vec<&String> = self.0.iter().collect();
        names.sort_by_key(|name| std::cmp::Reverse(name.len()));
        names
            .into_iter()
            .fold(text.to_owned(), |text, name| without(&text, name))
    }
}

/// Redacts `name` where it occurs as a whole word: a bucket `main` does not match in `main-node-0`.
fn without(text: &str, name: &str) -> String {
    let is_part = |character: char| character.is_alphanumeric() || character == '-' || character == '_';
    let (mut out, mut rest) = (String::new(), text);
    while let Some(at) = rest.find(name) {
        let (before, from) = rest.split_at(at);
        let after = &from[name.len()..];
        let last = before.chars().next_back().or(out.chars().next_back());
        let is_alone = !last.is_some_and(is_part) && !after.starts_with(is_part);
        out.push_str(before);
        out.push_str(if is_alone { REDACTED } else { name });
        rest = after;
    }
    out + rest
}

/// Redacts IP addresses and the hosts of URLs, except for in-cluster Services.
fn without_addresses(text: &str) -> String {
    let is_end = |character: char| character.is_whitespace() || "\"'`(),;<>[]{}=".contains(character);
    let words = text.split_inclusive(is_end).map(|word| {
        let bare = word.trim_end_matches(is_end);
        let end = &word[bare.len()..];
        let (scheme, rest) = bare
            .split_once("://")
            .map_or(("", bare), |(scheme, rest)| (scheme, rest));
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (name, port) = match host.rsplit_once(':') {
            Some((name, port)) if port.parse::<u16>().is_ok() => (name, &host[name.len()..]),
            _ => (host, ""),
        };
        let is_ours = name.ends_with(".svc") || name.contains(".svc.") || name == REDACTED;
        let is_address = host.parse::<IpAddr>().is_ok() || name.parse::<IpAddr>().is_ok();
        if !is_address && (scheme.is_empty() || is_ours) {
            return word.to_owned();
        }
        let scheme = if scheme.is_empty() {
            String::new()
        } else {
            format!("{scheme}://")
        };
        format!("{scheme}{REDACTED}{port}{path}{end}")
    });
    words.collect()
}

#[cfg(test)]
mod tests {
    //! Tests the redaction of a resource and its status.

    use super::*;

    /// Every value that must be redacted contains the word `secret`.
    const CLUSTER: &str = r#"
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
  namespace: tracing
  labels: {team: secret-team}
  annotations:
    kubectl.kubernetes.io/last-applied-configuration: '{"spec": {"storage": {"s3": {"bucket": "secret-bucket"}}}}'
    argocd.argoproj.io/tracking-id: secret-app
    tracing.vivace.dev/restart: once
  managedFields: [{manager: secret-manager}]
spec:
  size: small
  retention: {default: 30d}
  storage:
    type: S3
    prefix: secret-prefix
    s3: {bucket: secret-bucket, endpoint: 'https://s3.secret-host.example:9000'}
    credentials: {secretRef: {name: keys}}
  topology: {zones: [a, b, c]}
  image: {registry: registry.secret.example}
  receivers: {otlp: {http: {allowedOrigins: ['https://shop.secret.example']}}}
  exposure:
    ingress: {enabled: true, host: traces.secret.example, annotations: {a: secret-balancer}}
    gateway: {hostnames: [gateway.secret.example]}
  spanMetrics: {remoteWrite: [{name: main, url: 'https://user:pass@metrics.secret.example/w'}], tenantTargets: ['*.secret.example']}
  podTemplate: {spec: {containers: [{name: node, env: [{name: PROXY, value: 'http://proxy.secret.example'}]}]}}
  config: {storage: {s3: {endpoint: 'https://other.secret.example'}}}
status:
  phase: Stalled
  effective: {redact: [secret-attribute]}
  endpoints: {query: 'http://main-query.tracing.svc:3200'}
  conditions:
    - {type: StorageReady, status: 'False', reason: AccessDenied, lastTransitionTime: '2026-11-22T00:00:00Z', message:
        'cannot write secret-bucket/a at https://secret-bucket.s3.secret-host.example:9000/x (10.1.2.3:9000, fd00::7): main-node-0'}
"#;

    fn report_text() -> String {
        let cluster = crate::test_yaml::parse(CLUSTER);
        let pod = serde_json::from_value(json!({
            "metadata": {"name": "main-node-0"},
            "spec": {"nodeName": "secret-machine", "containers": [{"name": "node", "image": "other.secret.example:5000/vivace:1"}]},
            "status": {
                "hostIP": "10.9.8.7",
                "podIP": "10.9.8.6",
                "containerStatuses": [{
                    "name": "node", "image": "other.secret.example:5000/vivace:1", "imageID": "", "ready": false, "restartCount": 7,
                    "state": {"waiting": {"message": "Back-off pulling image \"other.secret.example:5000/vivace:1\""}},
                }],
            },
        }));
        let event = serde_json::from_value(json!({
            "metadata": {}, "involvedObject": {}, "reason": "AccessDenied", "message": "secret-bucket on secret-machine refuses main",
        }));
        let report = report(&cluster, &[pod.unwrap()], &[event.unwrap()]);
        serde_json::to_string_pretty(&report).unwrap()
    }

    #[test]
    fn the_report_names_no_bucket_host_or_address() {
        let text = report_text();
        let found: Vec<&str> = text
            .lines()
            .filter(|line| line.contains("secret") && !line.contains("secretRef"))
            .collect();
        assert!(found.is_empty(), "{found:#?}");
        for address in ["10.1.2.3", "fd00::7", "10.9.8", "user:pass"] {
            assert!(!text.contains(address), "{address}: {text}");
        }
    }

    /// A report without these values would be useless.
    #[test]
    fn harmless_values_are_not_redacted() {
        let text = report_text();
        for shown in [
            "\"small\"",
            "\"30d\"",
            "\"S3\"",
            "\"keys\"",
            "\"AccessDenied\"",
            "main-node-0",
            "http://main-query.tracing.svc:3200",
            "\"tracing.vivace.dev/restart\": \"once\"",
            "cannot write REDACTED/a",
            "REDACTED/vivace:1",
            "\"restartCount\": 7",
        ] {
            assert!(text.contains(shown), "{shown}: {text}");
        }
    }
}
