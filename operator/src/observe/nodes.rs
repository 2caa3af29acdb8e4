//! Polls the nodes of a cluster for their status, with retries.
//!
//! **Always holds:** a node that does not answer after retries is absent from the result.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::admin::http::HttpAdmin;
use crate::admin::standalone::StandaloneAdmin;
use crate::admin::{AdminError, Command, NodeAddress, NodeStatus};
use crate::cluster::locator::Locator;
use crate::names;
use crate::objects::client_tls::{ClientCa, Hosts};
use crate::observe::state::{ObservedCluster, ObservedPod};

/// The admin client for a cluster's nodes.
#[derive(Debug, Clone)]
pub enum Nodes {
    Http(HttpAdmin),
    Standalone(Box<StandaloneAdmin>),
}

impl Nodes {
    /// Authenticates with the peer certificate, or with the operator's token at a standalone node.
    pub fn of(cluster: Locator<'_>, http: reqwest::Client, observed: &ObservedCluster) -> Self {
        if !cluster.is_single {
            return Self::Http(HttpAdmin::new(http, observed.certificate_secrets.trust()));
        }
        let token = observed.token_secrets.of_operator(cluster);
        let ca = ClientCa(observed.client_tls.ca.clone());
        Self::Standalone(Box::new(StandaloneAdmin::new(http, token, ca)))
    }

    async fn status(&self, node: &NodeAddress) -> Result<NodeStatus, AdminError> {
        let span = self_tracing::Span::client("node status").with_name("k8s.pod.name", &node.pod);
        span.record(match self {
            Self::Http(admin) => admin.status(node).await,
            Self::Standalone(admin) => admin.status(node).await,
        })
    }

    pub async fn send_command(&self, node: &NodeAddress, command: &Command) -> Result<(), AdminError> {
        match self {
            Self::Http(admin) => admin.send_command(node, command).await,
            Self::Standalone(admin) => admin.send_command(node, command).await,
        }
    }
}

fn address(cluster: Locator<'_>, pod: &str, ip: &str) -> NodeAddress {
    NodeAddress {
        pod: pod.to_owned(),
        host: names::host(pod, cluster.name, cluster.namespace),
        ip: ip.to_owned(),
        client_host: None,
    }
}

/// A node's address, with the name for client TLS if its pod serves that; `None` until the pod has an IP.
pub(crate) fn client_address(cluster: Locator<'_>, name: &str, pod: &ObservedPod) -> Option<NodeAddress> {
    let host = || Hosts::of(cluster.name, cluster.namespace, cluster.spec.client_tls.mode).query;
    Some(NodeAddress {
        client_host: pod.has_client_tls.then(host),
        ..address(cluster, name, pod.ip.as_ref()?)
    })
}

/// Attempts before a node counts as unreachable or the ring as leaderless. Enough to outlast a load spike or an
/// election, so that the status does not flap with every late response.
const ATTEMPTS: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(700);

/// Polls the nodes and returns their status, by pod, and whether a TLS handshake has failed.
pub(super) async fn poll(
    cluster: Locator<'_>,
    nodes: &Nodes,
    pods: &BTreeMap<String, ObservedPod>,
    has_ring: bool,
) -> (BTreeMap<String, NodeStatus>, bool) {
    let (mut responses, mut is_distrusted) = (BTreeMap::<String, NodeStatus>::new(), false);
    let mut to_poll: Vec<&String> = pods.keys().collect();
    for attempt in 0..ATTEMPTS {
        if attempt > 0 {
            to_poll = pods_to_retry(pods, &responses, has_ring);
            if to_poll.is_empty() {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let requests = to_poll.iter().filter_map(|name| {
            let pod = &pods[*name];
            let address = client_address(cluster, name, pod).filter(|_| !pod.is_terminating)?;
            Some(async move { (*name, nodes.status(&address).await) })
        });
        for (pod, response) in futures::future::join_all(requests).await {
            match response {
                Ok(status) => drop(responses.insert(pod.clone(), status)),
                Err(error) => {
                    is_distrusted |= error.is_of_tls();
                    tracing::debug!(%error, pod, "a node did not answer");
                }
            }
        }
    }
    (responses, is_distrusted)
}

/// The pods to poll again: ready ones that did not answer, or all of them if there is a ring and no node reported being
/// its leader.
fn pods_to_retry<'a>(
    pods: &'a BTreeMap<String, ObservedPod>,
    responses: &BTreeMap<String, NodeStatus>,
    has_ring: bool,
) -> Vec<&'a String> {
    let leads = |node: &NodeStatus| node.view.as_ref().is_some_and(|view| view.has_quorum);
    let ready = || pods.iter().filter(|(_, pod)| pod.is_ready && !pod.is_terminating);
    let is_leaderless = has_ring && !responses.values().any(leads);
    let pods_to_retry = ready().filter(|(name, _)| is_leaderless || !responses.contains_key(*name));
    pods_to_retry.map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    //! Tests which nodes are polled again, given the pods and their responses.

    use k8s_openapi::api::core::v1::Pod;

    use super::*;
    use crate::admin::{RingView, Shards, Signals, standalone_like};
    use crate::observe::workload::observed_pod;

    fn pod(is_ready: bool) -> ObservedPod {
        let text = format!("{{metadata: {{}}, status: {{conditions: [{{type: Ready, status: '{is_ready}'}}]}}}}");
        let text = text.replace("true", "True").replace("false", "False");
        observed_pod(&crate::test_yaml::parse::<Pod>(&text))
    }

    fn node(leads: bool) -> NodeStatus {
        let view = RingView {
            term: 1,
            commit_index: 1,
            last_index: 1,
            leader: None,
            has_quorum: leads,
            format: 1,
            members: Vec::new(),
            shards: Shards::default(),
            tenants: None,
        };
        NodeStatus {
            view: Some(view),
            ..standalone_like(Signals::default())
        }
    }

    #[test]
    fn nodes_are_polled_again_if_one_or_the_leader_did_not_answer() {
        let pods: BTreeMap<String, ObservedPod> = [("a", true), ("b", true), ("c", false)]
            .map(|(name, is_ready)| (name.to_owned(), pod(is_ready)))
            .into();
        for (responses, has_ring, wanted) in [
            (vec![("a", true), ("b", false)], true, vec![]),
            // Only ready pods are retried.
            (vec![("a", true)], true, vec!["b"]),
            // The leader may have changed or answered late.
            (vec![("a", false), ("b", false)], true, vec!["a", "b"]),
            (vec![("a", false), ("b", false)], false, vec![]),
        ] {
            let responses = responses
                .into_iter()
                .map(|(name, leads)| (name.to_owned(), node(leads)));
            assert_eq!(pods_to_retry(&pods, &responses.collect(), has_ring), wanted);
        }
    }
}
