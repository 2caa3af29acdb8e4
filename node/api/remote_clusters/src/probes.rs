//! Probes every remote cluster on a timer, for the node's status and the gauge `vivace_remote_cluster_up`.

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::RemoteClusterView;
use context::NodeContext;
use futures::StreamExt as _;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use settings::RemoteCluster;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::client::{Failure, UNREACHABLE};
use crate::{Clients, Question, RemoteSource};
use backend::querier::{Consistency, HeldMemory};

const INTERVAL: Duration = Duration::from_secs(15);
/// Changed settings are probed within this time.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_PROBES: usize = 32;
/// The reply to a probe has no content.
const REPLY_BYTES_MAX: u64 = 1 << 20;

type Labels = [(&'static str, String); 2];

/// Whether the probe of a cluster got no answer at all.
pub fn is_unreachable(view: &RemoteClusterView) -> bool {
    view.problem
        .as_ref()
        .is_some_and(|problem| problem.starts_with(UNREACHABLE))
}

/// Runs until it is stopped.
pub async fn watch(context: NodeContext, clients: Arc<Clients>, stop: CancellationToken) {
    let gauges = Family::<Labels, Gauge>::default();
    context.metrics.register(|registry| {
        let help = "Whether the last probe of a remote cluster has succeeded";
        registry.register("remote_cluster_up", help, gauges.clone());
    });
    let mut last = None;
    loop {
        let probed = (context.remote_clusters.load_full(), context.access.protects_reads());
        if last
            .as_ref()
            .is_none_or(|(known, due)| *known != probed || *due <= Instant::now())
        {
            let probes = Vec::from_iter(
                probed
                    .0
                    .all()
                    .map(|(tenant, cluster)| probe(&clients, tenant, cluster, probed.1)),
            );
            let probing = futures::stream::iter(probes).buffered(CONCURRENT_PROBES).collect();
            let Some(views) = stop.run_until_cancelled(probing).await else {
                return;
            };
            publish(views, &context, &gauges);
            last = Some((probed, Instant::now() + INTERVAL));
        }
        if !process::sleep_unless_stopped(POLL_INTERVAL, &stop).await {
            return;
        }
    }
}

async fn probe(clients: &Arc<Clients>, tenant: &str, cluster: &RemoteCluster, sends_token: bool) -> RemoteClusterView {
    let source = RemoteSource {
        clients: Arc::clone(clients),
        cluster: cluster.clone(),
        sends_token,
        view: Vec::new(),
        was_unreachable: false,
    };
    let held = HeldMemory::from(query::budget::Budget::new(query::budget::Limits {
        memory_max: REPLY_BYTES_MAX,
        ..Default::default()
    }));
    let asking = source.ask(Question::Probe(()), Consistency::default(), held);
    let too_late = |_| Err(Failure::unreachable(format!("no answer came within {TIMEOUT:?}")));
    let outcome = tokio::time::timeout(TIMEOUT, asking).await.unwrap_or_else(too_late);
    RemoteClusterView {
        tenant: tenant.to_owned(),
        name: cluster.name.clone(),
        problem: outcome.err().map(|failure| failure.reason.text),
    }
}

fn publish(views: Vec<RemoteClusterView>, context: &NodeContext, gauges: &Family<Labels, Gauge>) {
    let former = context.remote_cluster_views.load();
    gauges.clear();
    for view in &views {
        let labels = [("tenant", view.tenant.clone()), ("remote_cluster", view.name.clone())];
        gauges.get_or_create(&labels).set(view.problem.is_none().into());
        if let Some(problem) = view.problem.as_ref().filter(|_| !former.contains(view)) {
            tracing::warn!(
                tenant = view.tenant,
                cluster = view.name,
                problem,
                "a remote cluster cannot be queried"
            );
        }
    }
    context.remote_cluster_views.store(Arc::new(views));
}
