//! Watches the scan work of each cluster, and triggers a reconciliation when it needs more scanners.
//!
//! A reconciliation is too expensive to run every few seconds, and a query that waits for scanners cannot wait for the next
//! regular one. So each reconciliation leaves a [`DemandProbe`], with which this module polls the nodes. **Always holds:**
//! the watch decides nothing and sends no request to the API server. A probe triggers once, so a reconciliation that keeps
//! failing is not hurried.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crds::TracingCluster;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _};
use kube::runtime::reflector::{ObjectRef, Store};

use crate::admin::NodeAddress;
use crate::admin::http::HttpAdmin;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

type ClusterRef = ObjectRef<TracingCluster>;

/// How to ask the nodes of a cluster whose pool may grow.
#[derive(Debug)]
pub struct DemandProbe {
    pub admin: HttpAdmin,
    pub nodes: Vec<NodeAddress>,
    /// The cores of the scanners that are already wanted.
    pub cores: u32,
}

impl DemandProbe {
    /// Does not wait for a silent node if the others have enough work.
    async fn is_exceeded(&self) -> bool {
        let mut answers = FuturesUnordered::from_iter(self.nodes.iter().map(|node| self.admin.scanners(node)));
        let mut wanted = 0.0;
        while let Some(answer) = answers.next().await {
            wanted += answer.map_or(0.0, |view| view.cores_wanted);
            if wanted > f64::from(self.cores) {
                return true;
            }
        }
        false
    }
}

/// The probes that reconciliations have left. It is a cache: a new operator reconciles every cluster when it starts.
#[derive(Debug, Clone, Default)]
pub struct DemandProbes(Arc<Mutex<HashMap<ClusterRef, Arc<DemandProbe>>>>);

impl DemandProbes {
    fn lock(&self) -> MutexGuard<'_, HashMap<ClusterRef, Arc<DemandProbe>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, cluster: ClusterRef, probe: Option<DemandProbe>) {
        match probe {
            Some(probe) => self.lock().insert(cluster, Arc::new(probe)),
            None => self.lock().remove(&cluster),
        };
    }

    /// The cores above which the demand of this cluster triggers a reconciliation; `None` if it is not watched.
    pub fn threshold(&self, cluster: &ClusterRef) -> Option<u32> {
        self.lock().get(cluster).map(|probe| probe.cores)
    }

    /// Yields each of `clusters` whose nodes want more cores than its probe names.
    pub(crate) fn triggers(self, clusters: Store<TracingCluster>) -> impl Stream<Item = ClusterRef> + Send + 'static {
        let rounds = futures::stream::repeat((self, clusters)).then(async |(probes, clusters)| {
            tokio::time::sleep(POLL_INTERVAL).await;
            futures::stream::iter(probes.poll(|cluster| clusters.get(cluster).is_some()).await)
        });
        rounds.flatten()
    }

    /// Polls the clusters that `is_watched` selects, and takes the probes that are exceeded.
    pub(crate) async fn poll(&self, is_watched: impl Fn(&ClusterRef) -> bool) -> Vec<ClusterRef> {
        let mut probes = self.lock().clone();
        probes.retain(|cluster, _| is_watched(cluster));
        let polls = probes
            .into_iter()
            .map(|(cluster, probe)| async move { probe.is_exceeded().await.then_some(cluster) });
        let exceeded = Vec::from_iter(join_all(polls).await.into_iter().flatten());
        self.lock().retain(|cluster, _| !exceeded.contains(cluster));
        exceeded
    }
}

#[cfg(test)]
mod tests {
    //! Tests which answers of the nodes trigger a reconciliation.

    use axum::Router;

    use super::*;
    use crate::admin::{SCANNERS_PATH, ScannersView, TIMEOUT, standalone};

    #[tokio::test]
    async fn the_sum_of_the_nodes_that_answer_triggers_once() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let view = ScannersView {
            cores_wanted: 1.5,
            ..ScannersView::default()
        };
        let answer = serde_json::to_string(&view).unwrap();
        let server = Router::new().route(SCANNERS_PATH, axum::routing::get(async move || answer));
        tokio::spawn(axum::serve(listener, server).into_future());
        let node = |ip: &str| NodeAddress {
            pod: String::new(),
            host: String::new(),
            ip: ip.to_owned(),
            client_host: None,
        };
        let (probes, cluster) = (DemandProbes::default(), |name| ClusterRef::new(name).within("a"));
        for (name, cores) in [("small", 2), ("enough", 3), ("elsewhere", 0)] {
            let probe = DemandProbe {
                admin: HttpAdmin::new(standalone::client(TIMEOUT).unwrap(), None).at(port),
                nodes: ["127.0.0.1", "no address", "127.0.0.1"].map(node).into(),
                cores,
            };
            probes.set(cluster(name), Some(probe));
        }
        let is_watched = |cluster: &ClusterRef| cluster.name != "elsewhere";
        assert_eq!(probes.poll(is_watched).await, [cluster("small")]);
        assert_eq!(probes.poll(is_watched).await, []);
    }
}
