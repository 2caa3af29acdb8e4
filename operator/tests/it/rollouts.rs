//! Tests of application rollouts: the conditions, events and metric that result from ReplicaSets and a node's verdicts.

use std::sync::{Arc, Mutex};

use axum::extract::RawQuery;
use axum::http::HeaderMap;
use crds::TracingCluster;
use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use vivace_operator::context::Counters;
use vivace_operator::metrics;
use vivace_operator::observe::rollouts::{Endpoint, Subscriber, update};
use vivace_operator::status::Conditions;
use vivace_operator::status::rollouts::{publish_failures, report};

use crate::kubernetes::Kubernetes;

const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/shop/tracingclusters/main";

fn roll_out(kube: &Kubernetes, workload: &str, revision: u32, hash: &str) {
    let (namespace, name) = workload.split_once('/').unwrap();
    let path = format!("apps/v1/{namespace}/replicasets/{name}-{hash}");
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": name, "uid": name, "controller": true});
    kube.put(
        &path,
        json!({"metadata": {"labels": {"pod-template-hash": hash}, "ownerReferences": [owner]}}),
    );
    let annotations = json!({"deployment.kubernetes.io/revision": revision.to_string()});
    kube.put(
        &path,
        json!({"metadata": {"annotations": annotations, "creationTimestamp": Timestamp::now()}}),
    );
}

/// The tenant `shop`, which watches all workloads of its namespace, and a fake node that fails hashes containing `bad`.
struct Watch {
    kube: Kubernetes,
    subscribers: [Subscriber; 1],
    node: Endpoint,
    queries: Arc<Mutex<Vec<String>>>,
    begun: Timestamp,
}

impl Watch {
    async fn new() -> Self {
        let queries = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&queries);
        let respond = move |RawQuery(query): RawQuery, headers: HeaderMap| {
            let query = query.unwrap();
            assert_eq!(headers["x-scope-orgid"], "shop");
            let verdict = if query.contains("bad") { "fail" } else { "pass" };
            seen.lock().unwrap().push(query);
            let findings = json!([{"traces": {"old": "1", "new": "2"}}]);
            std::future::ready(
                json!({"result": {"verdict": verdict, "message": "why"}, "findings": findings}).to_string(),
            )
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(respond)).into_future());
        let workloads = vec![("shop".to_owned(), "*".to_owned())];
        let subscribers = [Subscriber {
            workloads,
            tenant: Some("shop".to_owned()),
            ..Subscriber::default()
        }];
        let kube = Kubernetes::new().await;
        Self {
            node: (kube.context().nodes.clone(), url),
            kube,
            subscribers,
            queries,
            begun: Timestamp::now(),
        }
    }

    /// The condition's reason after a run at this second, and the queries and events so far.
    async fn run(&mut self, second: i64) -> (String, usize, usize) {
        let (context, now) = (self.kube.context(), self.begun + SignedDuration::from_secs(second));
        let (before, writes) = (self.subscribers[0].rollouts.clone(), self.kube.writes());
        Box::pin(update(&mut self.subscribers, &context.client, Some(&self.node), now)).await;
        let mut conditions = Conditions::new(&[], None, now);
        let after = report(&mut conditions, &self.subscribers, "", &[]);
        publish_failures(&context.recorder, &before, &after).await;
        assert_eq!(self.kube.writes(), writes, "only events are written");
        (
            conditions.finish().remove(0).reason,
            self.queries.lock().unwrap().len(),
            self.kube.events().len(),
        )
    }
}

#[tokio::test]
async fn each_failed_rollout_is_one_event() {
    let mut watch = Watch::new().await;
    roll_out(&watch.kube, "bank/vault", 2, "bad");
    for (second, revision, (reason, queries, events)) in [
        (0, Some((1, "first")), ("NoRollouts", 0, 0)),
        (10, Some((2, "bad1")), ("RolloutDiffers", 1, 1)),
        (100, None, ("RolloutDiffers", 1, 1)),
        (110, Some((3, "good")), ("Passed", 2, 1)),
        (169, None, ("Passed", 2, 1)),
        (170, None, ("Passed", 3, 1)),
        (200, Some((10, "bad2")), ("RolloutDiffers", 4, 2)),
        (9000, None, ("RolloutDiffers", 4, 2)),
        // Rolled back.
        (9010, Some((11, "good")), ("NoRollouts", 4, 2)),
    ] {
        if let Some((revision, hash)) = revision {
            roll_out(&watch.kube, "shop/catalog", revision, hash);
        }
        assert_eq!(
            watch.run(second).await,
            (reason.to_owned(), queries, events),
            "second {second}"
        );
    }
    let event = &watch.kube.events()[0];
    assert_eq!(
        [&event["regarding"]["name"], &event["note"]],
        ["catalog", "why; see /?trace=2&with=1"]
    );
}

#[tokio::test]
async fn queries_per_run_are_bounded_and_rotate_through_the_rollouts() {
    let mut watch = Watch::new().await;
    roll_out(&watch.kube, "shop/app-0-primary", 1, "first");
    (0..250).for_each(|at| roll_out(&watch.kube, &format!("shop/app-{at}"), 2, &format!("h{at}")));
    assert_eq!((watch.run(0).await.1, watch.run(100).await.1), (8, 16));
    assert_eq!(watch.subscribers[0].rollouts.len(), 200);
    let queries: std::collections::BTreeSet<_> = watch.queries.lock().unwrap().drain(..).collect();
    assert!(
        queries.len() == 16 && queries.contains("new=h0&namespace=shop&old=app-0-primary"),
        "{queries:?}"
    );
}

#[tokio::test]
async fn a_cluster_reports_rollouts_in_its_status_and_metrics() {
    let kube = Kubernetes::new().await;
    let spec = json!({"size": "demo", "storage": {"type": "Filesystem"}, "rollouts": {"workloads": ["shop/catalog"]}});
    kube.put(CLUSTER, json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "metadata": {"generation": 1}, "spec": spec}));
    roll_out(&kube, "shop/catalog", 2, "new");
    roll_out(&kube, "shop/cart", 2, "other");
    let run = async || {
        kube.runs("shop", "main", 3).await;
        let cluster: TracingCluster = serde_json::from_value(kube.get(CLUSTER).unwrap()).unwrap();
        let page = metrics::text(&Counters::default(), true, [&cluster]);
        let samples = page
            .lines()
            .filter_map(|line| Some(line.split_once(r#"workload_namespace="shop",workload="#)?.1));
        format!(
            "{} {}",
            kube.condition("shop", "main", "RolloutsPass").1,
            samples.collect::<String>()
        )
    };
    assert_eq!(run().await, r#"Inconclusive "catalog"} 0"#);
    kube.forbid(&["replicasets"]);
    assert_eq!(run().await, r#"ReplicaSetsUnreadable "catalog"} 0"#);
    kube.forbid(&[]);
    let mut failed = kube.get(CLUSTER).unwrap();
    failed["status"]["rollouts"][0]["verdict"] = "Fail".into();
    kube.put(CLUSTER, failed);
    assert_eq!(run().await, r#"RolloutDiffers "catalog"} 1"#);

    // In a multi-tenant cluster, messages appear only in the tenants' statuses.
    kube.put(CLUSTER, json!({"spec": {"auth": {"mode": "Header"}}}));
    let tenant = "tracing.vivace.dev/v1alpha1/shop/tracingtenants/shop";
    let spec = json!({"clusterRef": {"name": "main"}, "rollouts": {"workloads": ["cart"]}});
    kube.put(
        tenant,
        json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "spec": spec}),
    );
    assert_eq!(run().await, r#"WrongResource "cart"} 0"#);
    let has_message = |path| kube.get(path).unwrap()["status"]["rollouts"][0]["message"].is_string();
    assert_eq!((has_message(tenant), has_message(CLUSTER)), (true, false));
}
