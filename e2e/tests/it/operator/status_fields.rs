//! Every field of the two status schemas gets a value from a real operator and real nodes.
//!
//! The test watches the resources through a series of scenarios, and at the end compares the fields that it saw with the
//! installed schemas. Zero, false and empty values do not count. A new field needs a scenario here that sets it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use serde_json::{Value, json};
use vivace_e2e::client::Otlp;
use vivace_e2e::kube::{Kube, condition};
use vivace_e2e::s3::Availability;
use vivace_e2e::spans::Workload;

use super::{CLUSTERS, Harness, LONG_TIMEOUT, PODS, ServiceProxy, defaults, grafana, minimal, proxies, secret};

const TENANTS: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingtenants";
/// Counts that stay zero here, or leave zero too briefly to be seen for certain.
const MAY_BE_ZERO: [&str; 4] = [
    "tracingclusters.members.lag",
    "tracingclusters.ring.moving",
    "tracingclusters.ring.unavailable",
    "tracingclusters.ring.worst.id",
];
/// These need nodes of the last release, or real volumes: `scenarios::upgrade` and `scenarios::reverts` check them.
const SET_ELSEWHERE: [&str; 15] = [
    "tracingclusters.shards",
    "tracingclusters.storage.folder",
    "tracingclusters.storage.copiedAt",
    // These need a second machine or site. The operator's `sim::moves` and `sim::recovery` depend on them.
    "tracingclusters.lastMove.at",
    "tracingclusters.lastMove.pod",
    "tracingclusters.ownerSeenAt",
    // These need a second bucket. The operator's tests in `backups` depend on them.
    "tracingclusters.backup.lastSuccess",
    "tracingclusters.backup.lastRepair",
    "tracingclusters.backup.restoredPercent",
    // These need a storm of queries: `scenarios::scanners`.
    "tracingclusters.scanners.desiredReplicas",
    "tracingclusters.scanners.readyReplicas",
    "tracingclusters.scanners.reason",
    "tracingclusters.scanners.recommendations.at",
    "tracingclusters.scanners.recommendations.low",
    "tracingclusters.scanners.recommendations.high",
];
/// Kubernetes' own type, copied from the spec.
const OPAQUE: &str = "tracingclusters.effective.resources";

type Fields = Arc<Mutex<BTreeSet<String>>>;

/// Adds the paths of the fields that have a value.
fn add_set(path: &str, value: &Value, fields: &mut BTreeSet<String>) {
    match value {
        Value::Object(_) if path == OPAQUE => drop(fields.insert(path.to_owned())),
        Value::Object(object) => object
            .iter()
            .for_each(|(name, value)| add_set(&format!("{path}.{name}"), value, fields)),
        Value::Array(items) => items.iter().for_each(|item| add_set(path, item, fields)),
        Value::Null => {}
        _ if (*value == 0 && !MAY_BE_ZERO.contains(&path)) || *value == "" || *value == false => {}
        _ => drop(fields.insert(path.to_owned())),
    }
}

/// Adds the paths of a schema's leaves.
fn add_declared(path: &str, schema: &Value, fields: &mut BTreeSet<String>) {
    match schema["properties"].as_object().filter(|_| path != OPAQUE) {
        Some(properties) => properties
            .iter()
            .for_each(|(name, schema)| add_declared(&format!("{path}.{name}"), schema, fields)),
        None if schema["items"].is_object() => add_declared(path, &schema["items"], fields),
        None => drop(fields.insert(path.to_owned())),
    }
}

/// Records the status fields of one resource until the test ends.
fn record(kube: &Kube, list: &'static str, name: &str, fields: &Fields) {
    let (kube, path, fields) = (kube.clone(), format!("{list}/{name}"), fields.clone());
    let kind = list.rsplit('/').next().unwrap();
    tokio::spawn(async move {
        // The API server refuses or ends watches until its cache of a new kind is current.
        loop {
            if let Ok(mut changes) = kube.watch(&path).await {
                while let Ok(Some(object)) = changes.next().await {
                    add_set(kind, &object["status"], &mut fields.lock().unwrap());
                }
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
}

async fn unset(kube: &Kube, seen: &Fields) -> Vec<String> {
    let mut declared = BTreeSet::new();
    for kind in ["tracingclusters", "tracingtenants"] {
        let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{kind}.tracing.vivace.dev");
        let definition = kube.get(&path).await.unwrap().unwrap();
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        add_declared(kind, &schema["properties"]["status"], &mut declared);
    }
    assert!(
        SET_ELSEWHERE.iter().all(|field| declared.remove(*field)) && declared.len() > 100,
        "{declared:?}"
    );
    declared.difference(&seen.lock().unwrap()).cloned().collect()
}

impl Harness {
    async fn change_main(&self, patch: Value) {
        self.kube.merge(&format!("{CLUSTERS}/main"), patch).await.unwrap();
    }

    async fn until_main(&self, what: &str, holds: impl Fn(&Value) -> bool) {
        let holds = async || Ok(holds(&self.cluster("main").await));
        if let Err(error) = self.kube.until(LONG_TIMEOUT, what, holds).await {
            panic!("{error:#}: {:#}", self.cluster("main").await["status"]);
        }
    }

    async fn cordon(&self, is_cordoned: bool) {
        let patch = json!({"spec": {"unschedulable": is_cordoned}});
        self.kube.merge("/api/v1/nodes/here", patch).await.unwrap();
    }
}

fn tenant(name: &str, mut spec: Value) -> Value {
    spec["clusterRef"] = json!({"name": "main"});
    json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "metadata": {"name": name}, "spec": spec})
}

/// A cluster with tenants and every option that the status reports on, and a single node that judges rollouts itself.
async fn manifests(harness: &Harness) -> Vec<Value> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let receiver = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().fallback(async || StatusCode::NO_CONTENT)).into_future());
    let (mut main, mut solo) = (minimal("main", &harness.s3), minimal("solo", &harness.s3));
    solo["spec"]["rollouts"] = json!({"workloads": ["default/shop"]});
    let viewer = json!({"name": "viewer", "roles": ["Read"], "hide": ["user.email"]});
    solo["spec"]["auth"] = json!({"access": {"mode": "Observe", "grants": [viewer]}});
    solo["spec"]["limits"] = json!({"redact": [{"attribute": "password"}], "sampling": {"percent": 50}});
    solo["spec"]["grafana"] = json!({"sidecar": {"enabled": "Always"}});
    let rules =
        json!([{"name": "a", "attribute": "a", "with": "drop"}, {"pattern": "a{9}"}, {"named": "card-numbers"}]);
    let limits = json!({"redact": rules, "sampling": {"percent": 50}});
    let options = json!({
        "size": "small",
        "topology": {"zones": ["a", "b", "c"]},
        "resources": {"requests": {"cpu": "50m"}, "limits": {"memory": "768Mi"}},
        "auth": {"mode": "Header", "access": {"mode": "ProtectReads"}},
        "retention": {"maxBytes": "100Gi"},
        "autoscaling": {"mode": "Operator", "minReplicas": 3, "maxReplicas": 3, "targets": {"ingestBytesPerSecond": "1Ki"}, "scaleUp": {"stabilization": "1s"}},
        "exposure": {"ingress": {"enabled": true, "host": "traces.example.com"}},
        "grafana": {"api": [{"url": receiver, "tokenSecretRef": {"name": "absent", "key": "token"}}]},
        "spanMetrics": {"interval": "5s", "maxLabelSets": 1, "remoteWrite": [{"name": "test", "url": receiver}]},
        "remoteClusters": {"clusters": [{"name": "us", "url": receiver, "allowPlaintext": true, "localTenant": "shop"}]},
        "config": {"flush": {"tail_age": "5s"}, "retention": {"interval": "5s"}},
    });
    main["spec"]
        .as_object_mut()
        .unwrap()
        .extend(options.as_object().unwrap().clone());
    let rule = json!({"apiGroups": ["apps"], "resources": ["replicasets"], "verbs": ["list"]});
    let rbac = "rbac.authorization.k8s.io";
    let objects = [
        secret(),
        json!({"apiVersion": format!("{rbac}/v1"), "kind": "Role", "metadata": {"name": "rollouts"}, "rules": [rule]}),
        json!({
            "apiVersion": format!("{rbac}/v1"), "kind": "RoleBinding", "metadata": {"name": "rollouts"},
            "roleRef": {"apiGroup": rbac, "kind": "Role", "name": "rollouts"},
            "subjects": [{"kind": "ServiceAccount", "name": "vivace-operator", "namespace": "tracing-system"}],
        }),
        grafana::foreign_sources(json!([{"name": "Loki", "type": "loki"}])),
        main,
        solo,
        tenant(
            "shop",
            json!({"rollouts": {"workloads": ["shop"]}, "retention": {"maxBytes": "10Gi"}, "limits": limits}),
        ),
        tenant("twin", json!({"tenantId": "shop"})),
    ];
    [defaults::privileged_grafana(), objects.into()].concat()
}

async fn an_application_is_rolled_out(kube: &Kube) {
    for revision in 1..=2 {
        let template = json!({
            "metadata": {"labels": {"app": "shop"}},
            "spec": {"containers": [{"name": "shop", "image": format!("shop:{revision}")}]},
        });
        let spec = json!({"replicas": 0, "selector": {"matchLabels": {"app": "shop"}}, "template": template});
        let deployment =
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "shop"}, "spec": spec});
        kube.apply(&deployment).await.unwrap();
        let sets = async || Ok(kube.items("/apis/apps/v1/namespaces/default/replicasets").await?.len() == revision);
        kube.until(LONG_TIMEOUT, "a ReplicaSet", sets).await.unwrap();
    }
}

async fn send_for_ever(url: &str, tenant: Option<&str>) {
    let workload = Workload::starting_now(16);
    for first in (0..).step_by(50) {
        // Nodes come and go, so requests may fail.
        Otlp::grpc(url, tenant)
            .unwrap()
            .export(workload.request(0, first, 50))
            .await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

async fn the_autoscaler_is_held_by_its_maximum_and_by_the_bucket(harness: &Harness) {
    let is_limited = |reason: &'static str| move |cluster: &Value| condition(cluster, "ScalingLimited").1 == reason;
    harness
        .until_main("the limit of nodes", is_limited("MaxReplicas"))
        .await;
    harness.s3.toxics().set_availability(Availability::Refusing);
    harness
        .until_main("the bucket's absence", is_limited("StorageUnusable"))
        .await;
    harness
        .change_main(json!({"spec": {"autoscaling": {"maxReplicas": 4}}}))
        .await;
    harness.wait("main", "StorageReady", "False").await;
    assert_eq!(
        harness.cluster("main").await["status"]["autoscaling"]["desiredReplicas"],
        3
    );
    harness.s3.toxics().set_availability(Availability::Up);
    harness
        .until_main("a fourth member", |cluster| cluster["status"]["raft"]["learners"] == 1)
        .await;
    harness
        .change_main(json!({"spec": {"autoscaling": {"maxReplicas": 3}}}))
        .await;
    harness
        .until_main("its removal", |cluster| cluster["status"]["retired"].is_array())
        .await;
    harness.wait("main", "Ready", "True").await;
}

async fn a_rate_limit_is_reported_while_it_lasts(harness: &Harness) {
    let path = format!("{TENANTS}/shop");
    let low = json!({"ingestBytesPerSecond": "1Ki", "ingestBurstBytes": "1Ki"});
    let lifted = json!({"ingestBytesPerSecond": null, "ingestBurstBytes": null});
    for (limits, reason) in [(low, "TenantRefused"), (lifted, "")] {
        harness
            .kube
            .merge(&path, json!({"spec": {"limits": limits}}))
            .await
            .unwrap();
        let is_told =
            async || Ok(condition(&harness.kube.get(&path).await?.unwrap_or_default(), "WritesAccepted").1 == reason);
        harness
            .kube
            .until(LONG_TIMEOUT, "the tenant's condition", is_told)
            .await
            .unwrap();
    }
}

async fn a_restart_is_refused_by_a_budget(harness: &Harness) {
    let spec = json!({"maxUnavailable": 0, "selector": {"matchLabels": {"app.kubernetes.io/instance": "main"}}});
    let budget =
        json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "none"}, "spec": spec});
    harness.kube.apply(&budget).await.unwrap();
    harness
        .change_main(json!({"metadata": {"annotations": {"tracing.vivace.dev/restart": "now"}}}))
        .await;
    harness
        .until_main("a refused eviction", |cluster| {
            cluster["status"]["operation"]["trouble"].is_string()
        })
        .await;
}

async fn a_volume_and_then_the_quorum_are_lost(harness: &Harness) {
    let kube = &harness.kube;
    let kill = async |pod: &str| {
        kube.delete(&format!("{PODS}/{pod}"), json!({"gracePeriodSeconds": 0}))
            .await
            .unwrap()
    };
    harness.cordon(true).await;
    kill("main-c-0").await;
    let elsewhere =
        json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["gone"]}]});
    let spec = json!({
        "capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": "/data"},
        "claimRef": {"namespace": "default", "name": "data-main-c-0"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [elsewhere]}},
    });
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "of-a-lost-machine"}, "spec": spec});
    kube.apply(&volume).await.unwrap();
    let is_noticed = |cluster: &Value| {
        cluster["status"]["members"][2]["lostSince"].is_string() && cluster["status"]["ring"]["worst"].is_array()
    };
    harness.until_main("the lost volume", is_noticed).await;
    kill("main-b-0").await;
    harness
        .until_main("no leader", |cluster| {
            cluster["status"]["raft"]["unseenSince"].is_string()
        })
        .await;
    harness.change_main(json!({"spec": {"version": "99.0.0"}})).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn every_status_field_is_set_in_a_scenario() {
    let mut harness = Harness::start("operator::status_fields").await;
    harness.control.install().await.unwrap();
    harness.kube.apply(&grafana::datasource_crd()).await.unwrap();
    harness.start_operator().await;
    let (kube, seen) = (&harness.kube, Fields::default());
    for (list, name) in [(CLUSTERS, "main"), (CLUSTERS, "solo"), (TENANTS, "shop")] {
        record(kube, list, name, &seen);
    }
    an_application_is_rolled_out(kube).await;
    for object in manifests(&harness).await {
        kube.apply(&object).await.unwrap();
    }
    for name in ["main", "solo"] {
        harness.wait(name, "Ready", "True").await;
        let status = harness.cluster(name).await["status"].take();
        let mut members = status["members"].as_array().unwrap().iter();
        assert!(
            members.all(|member| member["walBytes"].as_u64() > Some(0)),
            "{status:#}"
        );
    }
    let [spans, _] = proxies(&harness).await;
    let selector = "app.kubernetes.io%2Finstance%3Dsolo";
    let solo_spans = ServiceProxy::open(kube.clone(), selector, 4317).await.unwrap();
    let scenarios = async {
        the_autoscaler_is_held_by_its_maximum_and_by_the_bucket(&harness).await;
        a_rate_limit_is_reported_while_it_lasts(&harness).await;
        a_restart_is_refused_by_a_budget(&harness).await;
        a_volume_and_then_the_quorum_are_lost(&harness).await;
    };
    tokio::select! {
        () = Box::pin(scenarios) => {}
        () = send_for_ever(&spans.url, Some("shop")) => {}
        () = send_for_ever(&solo_spans.url, None) => {}
    }
    let are_set = async || Ok(unset(kube, &seen).await.is_empty());
    let waited = kube.until(super::SHORT_TIMEOUT, "every field", are_set).await;
    assert!(waited.is_ok(), "no scenario sets {:#?}", unset(kube, &seen).await);
    harness.close().await;
}
