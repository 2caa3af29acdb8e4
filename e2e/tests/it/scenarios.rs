//! Multi-node scenarios under the operator, independent of how pods run: `operator` uses processes and `real_node`
//! containers.
//!
//! [`ScenarioContext`] acts as a user with kubectl, and as clients of the Services of the cluster "main".

mod autoscaling;
mod deletion;
mod idle;
mod lifecycle;
mod load;
pub(crate) mod machines;
pub(crate) mod reverts;
mod scanners;
mod upgrade;
pub(crate) mod zones;

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::kube::{Kube, condition, path_of};
use vivace_e2e::ledger::Ledger;

pub(crate) use load::Load;
use load::{Endpoints, read_all};

pub(crate) const TENANT: &str = "single-tenant";
const CLUSTER: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingclusters/main";
const PODS: &str = "/api/v1/namespaces/default/pods";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const LONG_TIMEOUT: Duration = Duration::from_secs(600);

/// The environment of a scenario.
pub(crate) struct ScenarioContext<'a> {
    pub(crate) kube: Kube,
    /// The URLs for spans and queries; `None` means the Services' cluster IPs.
    pub(crate) urls: Option<[String; 2]>,
    /// `spec.storage.s3`.
    pub(crate) store: Value,
    /// The store's access key id and secret key.
    pub(crate) keys: [&'static str; 2],
    /// Whether pods run from images, including "vivace:next".
    pub(crate) has_images: bool,
    /// The logs of operators and nodes.
    pub(crate) logs: &'a (dyn Fn() -> String + Sync),
}

impl ScenarioContext<'_> {
    async fn cluster(&self) -> Value {
        self.kube.get(CLUSTER).await.unwrap().unwrap_or_default()
    }

    pub(crate) async fn wait(&self, what: &str, mut holds: impl FnMut(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        let waited = self
            .kube
            .until(LONG_TIMEOUT, what, async || {
                last = self.kube.get(CLUSTER).await?.unwrap_or_default();
                Ok(holds(&last))
            })
            .await;
        if let Err(error) = waited {
            self.fail(&format!("{error:#}")).await;
        }
        last
    }

    /// Fails the test with the status of the cluster and its pods, and with the logs.
    async fn fail(&self, why: &str) -> ! {
        let pods = self.kube.items(PODS).await.unwrap_or_default();
        let pods: Vec<String> = pods
            .iter()
            .map(|pod| format!("{}: {}", pod["metadata"]["name"], pod["status"]))
            .collect();
        let status = self.cluster().await["status"].clone();
        panic!("{why}: {status:#}\n{}\n{}", pods.join("\n"), (self.logs)());
    }

    /// Waits until the resource's current generation is Ready, as `kubectl wait` does, and no operation is running.
    pub(crate) async fn ready(&self) -> Value {
        self.wait("a cluster that is ready", |cluster| {
            cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"]
                && condition(cluster, "Ready").0 == "True"
                && condition(cluster, "Reconciling").0.is_empty()
        })
        .await
    }

    async fn change(&self, patch: Value) {
        self.kube.merge(CLUSTER, patch).await.unwrap();
    }

    async fn url(&self, index: usize, service: &str, port: u16) -> String {
        if let Some(urls) = &self.urls {
            return urls[index].clone();
        }
        let path = format!("/api/v1/namespaces/default/services/{service}");
        let found = self.kube.get(&path).await.unwrap().unwrap();
        format!("http://{}:{port}", found["spec"]["clusterIP"].as_str().unwrap())
    }

    async fn ingest_url(&self) -> String {
        self.url(0, "main-ingest", 4317).await
    }

    async fn query_url(&self) -> String {
        self.url(1, "main-query", 3200).await
    }

    async fn endpoints(&self) -> Endpoints {
        Endpoints {
            ingest_url: self.ingest_url().await,
            query_url: self.query_url().await,
            read_token: self.kube.issued_token("trc-main-read").await.unwrap(),
        }
    }

    /// A client of one pod, with the token of this grant.
    async fn node(&self, pod: &Value, grant: &str) -> Tempo {
        let url = format!("http://{}:3200", pod["status"]["podIP"].as_str().unwrap());
        let token = self.kube.issued_token(&format!("trc-main-{grant}")).await.unwrap();
        Tempo::new(&url, None).unwrap().with_token(&token)
    }

    /// Creates the standard three-node cluster and writes a few spans.
    pub(crate) async fn deploy_three_nodes(&self, ledger: &Ledger) {
        self.deploy_and_verify("three nodes", &lifecycle::manifests(self), ledger)
            .await;
    }

    /// Applies manifests, waits for Ready, sends spans and reads them back.
    pub(crate) async fn deploy_and_verify(&self, what: &str, manifests: &[Value], ledger: &Ledger) {
        let began = Instant::now();
        for object in manifests {
            let path = path_of(object).unwrap();
            let applied = self.kube.apply(object).await;
            applied.unwrap_or_else(|error| panic!("{path}: {error:#}"));
        }
        self.ready().await;
        let ready = began.elapsed();
        let mut otlp = Otlp::grpc(&self.ingest_url().await, None).unwrap();
        let sent = ledger.send(0, 0, 50);
        let reply = otlp.export(ledger.workload().request(0, 0, 50)).await;
        ledger.settle(sent, reply.outcome());
        assert_eq!(reply, Reply::Accepted);
        read_all(&self.endpoints().await, ledger).await;
        println!(
            "{what}: from kubectl apply to Ready {ready:?}, to the first span read back through the Services {:?}",
            began.elapsed()
        );
    }

    /// Starts a writer and a reader that run until they are stopped.
    pub(crate) async fn load(&self, ledger: &Arc<Ledger>) -> Load {
        let load = Load::start(ledger.clone(), 1_000, self.endpoints().await);
        load.wait_for_acks(5).await;
        load
    }

    /// Scales one node to three, which then lose a pod and a volume and get a new image.
    pub(crate) async fn run_growth_scenarios(&self, load: &Load) {
        lifecycle::growth_scenarios(self, load).await;
    }

    /// Asserts that neither repeated reconciliations nor the following idle time cause a write.
    pub(crate) async fn assert_no_writes_when_idle(&self, idle: Duration) {
        idle::assert_no_writes(self, idle).await;
    }

    /// Stops the writer and the reader, and reads back all acknowledged spans.
    pub(crate) async fn end(&self, ledger: &Ledger, load: Load) {
        lifecycle::end(self, ledger, load).await;
    }

    /// Deletes the resource with this deletion policy, and waits until it and its pods are deleted.
    async fn delete(&self, policy: &str) {
        self.change(json!({"spec": {"deletionPolicy": policy}})).await;
        self.kube.delete(CLUSTER, json!({})).await.unwrap();
        let ended = self.kube.until(LONG_TIMEOUT, "no resource and no pods", async || {
            let is_gone = self.kube.get(CLUSTER).await?.is_none() && self.kube.items(PODS).await?.is_empty();
            Ok(is_gone && (policy == "Retain" || self.kube.items(CLAIMS).await?.is_empty()))
        });
        if let Err(error) = ended.await {
            self.fail(&format!("{policy}: {error:#}")).await;
        }
    }

    /// Loss of pods, volumes and the machine; image changes; scaling up and down.
    pub(crate) async fn run_pod_scenarios(&self) {
        lifecycle::pod_scenarios(self).await;
    }

    /// CA renewal, limit changes, autoscaling, idleness, and deletion under each policy. Leaves the bucket empty.
    pub(crate) async fn run_settings_and_deletion_scenarios(&self) {
        lifecycle::settings_and_deletion_scenarios(self).await;
    }
}
