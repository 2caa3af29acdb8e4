//! Several nodes under the operator, whatever runs their pods; `operator` does it with processes.
//!
//! Owns [`Scene`], a person with kubectl and clients before the Services of the cluster "main".

mod ends;
mod load;
mod rest;
mod stories;

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply};
use vivace_e2e::kube::{Kube, condition, path_of};
use vivace_e2e::ledger::Ledger;

pub(crate) use load::Load;
use load::read_all;
pub(crate) use rest::idle;

pub(crate) const TENANT: &str = "single-tenant";
const CLUSTER: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingclusters/main";
const PODS: &str = "/api/v1/namespaces/default/pods";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const LONG: Duration = Duration::from_secs(600);

/// The environment of a scenario.
pub(crate) struct Scene<'a> {
    pub(crate) kube: Kube,
    /// The address for spans and queries; `None` means the Services.
    pub(crate) urls: Option<[String; 2]>,
    /// `spec.storage.s3`.
    pub(crate) store: Value,
    /// Key id and key of the store.
    pub(crate) keys: [&'static str; 2],
    /// Whether pods are made of images, "vivace:next" among them.
    pub(crate) has_images: bool,
    /// The logs of operators and nodes.
    pub(crate) logs: &'a (dyn Fn() -> String + Sync),
}

impl Scene<'_> {
    async fn cluster(&self) -> Value {
        self.kube.get(CLUSTER).await.unwrap().unwrap_or_default()
    }

    pub(crate) async fn wait(&self, what: &str, mut holds: impl FnMut(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        let waited = self
            .kube
            .until(LONG, what, async || {
                last = self.kube.get(CLUSTER).await?.unwrap_or_default();
                Ok(holds(&last))
            })
            .await;
        if let Err(error) = waited {
            self.give_up(&format!("{error:#}")).await;
        }
        last
    }

    /// Ends the test with everything there is to know.
    async fn give_up(&self, why: &str) -> ! {
        let pods = self.kube.items(PODS).await.unwrap_or_default();
        let pods: Vec<String> = pods
            .iter()
            .map(|pod| format!("{}: {}", pod["metadata"]["name"], pod["status"]))
            .collect();
        let status = self.cluster().await["status"].clone();
        panic!("{why}: {status:#}\n{}\n{}", pods.join("\n"), (self.logs)());
    }

    /// Waits until the resource as it is written now is Ready, as `kubectl wait` does, and no operation runs.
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

    async fn spans(&self) -> String {
        self.url(0, "main-ingest", 4317).await
    }

    async fn queries(&self) -> String {
        self.url(1, "main-query", 3200).await
    }

    /// Both, spans first.
    async fn both(&self) -> [String; 2] {
        [self.spans().await, self.queries().await]
    }

    /// The usual cluster of three nodes, with a few spans.
    pub(crate) async fn three_nodes(&self, ledger: &Ledger) {
        self.manifest_to_span("three nodes", &stories::manifests(self), ledger)
            .await;
    }

    /// Applies manifests, waits for Ready, sends spans and reads them back.
    pub(crate) async fn manifest_to_span(&self, what: &str, manifests: &[Value], ledger: &Ledger) {
        let began = Instant::now();
        for object in manifests {
            let path = path_of(object).unwrap();
            let applied = self.kube.apply(object).await;
            applied.unwrap_or_else(|error| panic!("{path}: {error:#}"));
        }
        self.ready().await;
        let ready = began.elapsed();
        let mut otlp = Otlp::grpc(&self.spans().await, None).unwrap();
        let sent = ledger.send(0, 0, 50);
        let reply = otlp.export(ledger.workload().request(0, 0, 50)).await;
        ledger.settle(sent, reply.outcome());
        assert_eq!(reply, Reply::Accepted);
        read_all(&self.queries().await, ledger).await;
        println!(
            "{what}: from kubectl apply to Ready {ready:?}, to the first span read back through the Services {:?}",
            began.elapsed()
        );
    }

    /// A writer and a reader that go on until they are ended.
    pub(crate) async fn load(&self, ledger: &Arc<Ledger>) -> Load {
        let load = Load::start(ledger.clone(), 1_000, self.both().await);
        load.goes_on(5).await;
        load
    }

    /// One node becomes three, which lose a pod and a volume and get another image.
    pub(crate) async fn stories_of_growth(&self, load: &Load) {
        stories::of_growth(self, load).await;
    }

    /// Asserts that neither repeated reconciliations nor the following idle time cause a write.
    pub(crate) async fn rests(&self, idle: Duration) {
        rest::nobody_writes_to_an_idle_cluster(self, idle).await;
    }

    /// Ends the writer and the reader, and reads back all that was acknowledged.
    pub(crate) async fn end(&self, ledger: &Ledger, load: Load) {
        stories::end(self, ledger, load).await;
    }

    /// Deletes the resource and waits until it and its pods are gone.
    async fn delete(&self, policy: &str) {
        self.change(json!({"spec": {"deletionPolicy": policy}})).await;
        self.kube.delete(CLUSTER, json!({})).await.unwrap();
        let ended = self.kube.until(LONG, "no resource and no pods", async || {
            let is_gone = self.kube.get(CLUSTER).await?.is_none() && self.kube.items(PODS).await?.is_empty();
            Ok(is_gone && (policy == "Retain" || self.kube.items(CLAIMS).await?.is_empty()))
        });
        if let Err(error) = ended.await {
            self.give_up(&format!("{policy}: {error:#}")).await;
        }
    }

    /// Loss of pods, volumes and the machine; image changes; scaling up and down.
    pub(crate) async fn stories_of_pods(&self) {
        stories::of_pods(self).await;
    }

    /// Certificates, limits, load, rest, and the end of the resource with each policy. Nothing is left in the bucket.
    pub(crate) async fn stories_of_a_life(&self) {
        stories::of_a_life(self).await;
    }
}
