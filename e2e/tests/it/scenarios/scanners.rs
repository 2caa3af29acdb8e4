//! A storm of queries scales the pool of scanners up from zero and back, while a counted load loses no span. Prints the time
//! of each step.
//!
//! Every query of the storm counts the same stored spans, so a row group that is lost or merged twice changes its answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vivace_e2e::client::Tempo;
use vivace_e2e::kube::condition;
use vivace_e2e::ledger::Ledger;
use vivace_e2e::spans::Workload;

use super::{LONG_TIMEOUT, PODS, ScenarioContext, TENANT, autoscaling, lifecycle};

const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/default/deployments/main-scanners";
const STORED_SPANS: u64 = 40_000;
const READERS: u64 = 4;

/// The readers of the storm.
struct Storm {
    tempo: Tempo,
    /// The time range of the queries, and the spans that they must count.
    range: [String; 2],
    spans: u64,
    asked: AtomicU64,
}

impl Storm {
    /// No summary or cache has the answer, because the regular expression is always a new one. It leaves out the counted load.
    async fn count(&self) -> u64 {
        let serial = self.asked.fetch_add(1, Ordering::Relaxed);
        let query = format!(
            r#"{{ resource.service.name !~ "service-[0-9]+|absent-{serial}" }} | count_over_time() with(extrapolate=false)"#
        );
        let parameters = [
            ("q", query.as_str()),
            ("start", &self.range[0]),
            ("end", &self.range[1]),
        ];
        let answer: Value = self.tempo.json("/api/metrics/query", &parameters).await.unwrap();
        assert!(answer["status"] != "PARTIAL", "{answer}");
        answer["series"][0]["value"]
            .as_f64()
            .unwrap_or_else(|| panic!("{answer}")) as u64
    }

    /// Never returns.
    async fn run(&self) {
        let reader = async || loop {
            assert_eq!(self.count().await, self.spans);
            tokio::time::sleep(Duration::from_millis(200)).await;
        };
        futures::future::join_all((0..READERS).map(|_| reader())).await;
    }
}

impl ScenarioContext<'_> {
    async fn pods_of(&self, component: &str) -> Vec<Value> {
        let selected = format!("{PODS}?labelSelector=app.kubernetes.io%2Fcomponent%3D{component}");
        self.kube.items(&selected).await.unwrap()
    }

    async fn node_uids(&self) -> Vec<Value> {
        let pods = self.pods_of("storage").await;
        Vec::from_iter(pods.iter().map(|pod| pod["metadata"]["uid"].clone()))
    }

    async fn until(&self, what: &str, holds: impl AsyncFn() -> bool) {
        if let Err(error) = self.kube.until(LONG_TIMEOUT, what, async || Ok(holds().await)).await {
            self.fail(&format!("{error:#}")).await;
        }
    }

    /// A scanner that has scanned row groups, other than `except`.
    async fn working_scanner(&self, except: &str) -> Option<String> {
        for pod in self.pods_of("scanner").await {
            let (name, ip) = (pod["metadata"]["name"].as_str()?, pod["status"]["podIP"].as_str());
            let Some(ip) = ip.filter(|_| name != except) else {
                continue;
            };
            let Ok(response) = vivace_e2e::strict::get(format!("http://{ip}:3200/metrics")).await else {
                continue;
            };
            let page = response.text().await.unwrap_or_default();
            let mut counts = page
                .lines()
                .filter_map(|line| line.strip_prefix("vivace_scanner_row_groups_total "));
            if counts.any(|count| count != "0") {
                return Some(name.to_owned());
            }
        }
        None
    }

    /// Stores the spans that the storm reads.
    async fn prepare_storm(&self) -> Storm {
        let endpoint = self.ingest_url().await.replace("http://", "");
        let report = autoscaling::load(&format!("--endpoint {endpoint} --spans {STORED_SPANS} --json")).await;
        let report: Value = serde_json::from_str(&report).unwrap();
        // Scanners read only blocks. The status rounds the count.
        let is_flushed =
            |cluster: &Value| cluster["status"]["usage"]["storedSpans"].as_u64() > Some(STORED_SPANS / 10 * 9);
        self.wait("blocks", is_flushed).await;
        let now = jiff::Timestamp::now().as_second();
        Storm {
            tempo: self.endpoints().await.reader(),
            range: [now - 7_200, now + 600].map(|second| second.to_string()),
            spans: report["spans_acknowledged"].as_u64().unwrap(),
            asked: AtomicU64::new(0),
        }
    }

    async fn the_pool_grows_and_replaces_a_killed_scanner(&self) {
        let began = Instant::now();
        let pool = |cluster: &Value, field: &str| cluster["status"]["scanners"][field].as_u64() > Some(0);
        self.wait("a scanner is wanted", |cluster| pool(cluster, "desiredReplicas"))
            .await;
        println!("a scanner is wanted after {:.1?}", began.elapsed());
        self.until("a scanner that works", async || {
            self.working_scanner("").await.is_some()
        })
        .await;
        println!("a scanner has scanned after {:.1?}", began.elapsed());
        let cluster = self
            .wait("a ready scanner", |cluster| pool(cluster, "readyReplicas"))
            .await;
        let status = &cluster["status"]["scanners"];
        println!("{status}");
        assert!(status["reason"].is_string() && status["recommendations"][0]["at"].is_string());

        let first = self.working_scanner("").await.unwrap();
        let at_once = json!({"gracePeriodSeconds": 0});
        self.kube.delete(&format!("{PODS}/{first}"), at_once).await.unwrap();
        self.until("another scanner that works", async || {
            self.working_scanner(&first).await.is_some()
        })
        .await;
    }

    /// Server-side apply resets a count that its only owner stops writing, which no fake API server shows.
    async fn an_external_autoscaler_takes_over_the_count(&self) {
        let replicas = async || self.kube.get(DEPLOYMENT).await.unwrap().unwrap()["spec"]["replicas"].take();
        let change = async |pool: Value| {
            self.change(json!({"spec": {"scanners": pool}})).await;
            self.ready().await;
        };
        change(json!({"mode": "External"})).await;
        assert_eq!(replicas().await, 0);
        let scale = format!("{DEPLOYMENT}/scale");
        self.kube.merge(&scale, json!({"spec": {"replicas": 2}})).await.unwrap();
        change(json!({"podTemplate": {"metadata": {"labels": {"changed": "yes"}}}})).await;
        self.wait("two scanners", |cluster| {
            cluster["status"]["scanners"]["readyReplicas"] == 2
        })
        .await;
        assert_eq!(replicas().await, 2);
    }

    pub(crate) async fn run_query_storm(&self) {
        let mut manifests = lifecycle::manifests(self);
        let config = &mut manifests.last_mut().unwrap()["spec"]["config"];
        // Every scan of stored spans counts as large.
        config["scanners"] = json!({"spans_min": 10_000});
        config["query"] = json!({"share_after": "0s"});
        for object in &manifests {
            self.kube.apply(object).await.unwrap();
        }
        self.ready().await;
        let nodes = self.node_uids().await;
        let storm = self.prepare_storm().await;

        let resources = json!({"requests": {"cpu": "50m"}, "limits": {"memory": "512Mi"}});
        let pool = json!({"maxReplicas": 2, "resources": resources, "scaleDown": {"stabilization": "20s"}});
        self.change(json!({"spec": {"scanners": pool}})).await;
        self.wait("an idle pool", |cluster| {
            condition(cluster, "ScannersReady").1 == "Idle"
        })
        .await;
        let ledger = Arc::new(Ledger::new(Workload::starting_now(17), [(0, TENANT.to_owned())]));
        let load = self.load(&ledger).await;
        assert_eq!(self.pods_of("scanner").await, [] as [Value; 0]);

        tokio::select! {
            () = Box::pin(self.the_pool_grows_and_replaces_a_killed_scanner()) => {}
            () = storm.run() => unreachable!(),
        }
        let (ended, queries) = (Instant::now(), storm.asked.load(Ordering::Relaxed));
        load.check(&format!("a storm of {queries} queries")).await;
        self.until("no scanner", async || self.pods_of("scanner").await.is_empty())
            .await;
        println!("the pool is back at zero after {:.1?}", ended.elapsed());

        self.an_external_autoscaler_takes_over_the_count().await;
        self.change(json!({"spec": {"scanners": null}})).await;
        self.until("no scanner", async || self.pods_of("scanner").await.is_empty())
            .await;
        assert_eq!(self.ready().await["status"]["scanners"], Value::Null);
        assert_eq!(self.node_uids().await, nodes, "the pool has restarted or added a node");
        load.check("the pool shrinks and is removed").await;
        self.end(&ledger, load).await;
    }
}
