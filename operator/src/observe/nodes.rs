//! Polls the nodes of a cluster for their status, with retries.
//!
//! Owns [`Nodes`]. **Always holds:** a node that does not answer, asked again, is not in the result.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::admin::http::HttpAdmin;
use crate::admin::standalone::StandaloneAdmin;
use crate::admin::{AdminError, Command, NodeAddress, NodeAdmin, NodeStatus};
use crate::cluster::Cluster;
use crate::names;
use crate::objects::client_tls::{self, ClientCa};
use crate::observe::certificates::CertificateSecrets;
use crate::observe::state::ObservedPod;
use crate::observe::tokens::TokenSecrets;

/// Whichever way this cluster's nodes are spoken with.
#[derive(Debug, Clone)]
pub enum Nodes {
    Http(HttpAdmin),
    Standalone(Box<StandaloneAdmin>),
}

impl Nodes {
    /// With the certificates that nodes have, and the token that they ask for, where they do; `ca` is that of the certificate for
    /// clients.
    pub fn of(
        cluster: &Cluster,
        http: reqwest::Client,
        certificates: &CertificateSecrets,
        tokens: Option<&TokenSecrets>,
        ca: ClientCa,
    ) -> Self {
        if cluster.is_single {
            let token = tokens.and_then(|tokens| tokens.of_operator(cluster));
            let limits = cluster.settings.limits.clone();
            let admin = StandaloneAdmin::new(http, cluster.uid.clone(), limits, token, ca);
            Self::Standalone(Box::new(admin))
        } else {
            Self::Http(HttpAdmin::new(http, certificates.trust()))
        }
    }

    async fn status(&self, node: &NodeAddress) -> Result<NodeStatus, AdminError> {
        match self {
            Self::Http(admin) => admin.status(node).await,
            Self::Standalone(admin) => admin.status(node).await,
        }
    }

    pub async fn tell(&self, node: &NodeAddress, command: &Command) -> Result<(), AdminError> {
        match self {
            Self::Http(admin) => admin.tell(node, command).await,
            Self::Standalone(admin) => admin.tell(node, command).await,
        }
    }
}

/// Where a pod's node is reached.
pub fn address(cluster: &Cluster, pod: &str, ip: &str) -> NodeAddress {
    NodeAddress {
        pod: pod.to_owned(),
        host: names::host(pod, &cluster.name, &cluster.namespace),
        ip: ip.to_owned(),
        client_host: None,
    }
}

/// Attempts before a node counts as unreachable or the ring as leaderless. Enough to outlast a load spike or an
/// election, so that the status does not flap with every late answer.
const TIMES: u32 = 3;
const PAUSE: Duration = Duration::from_millis(700);

/// The nodes' status, by pod.
pub(super) async fn ask(
    cluster: &Cluster,
    nodes: &Nodes,
    pods: &BTreeMap<String, ObservedPod>,
    has_ring: bool,
) -> BTreeMap<String, NodeStatus> {
    let mut answers: BTreeMap<String, NodeStatus> = BTreeMap::new();
    let mut asked: Vec<&String> = pods.keys().collect();
    for turn in 0..TIMES {
        if turn > 0 {
            asked = missed(pods, &answers, has_ring);
            if asked.is_empty() {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        let asking = asked.iter().filter_map(|name| {
            let pod = &pods[*name];
            let ip = pod.ip.as_ref().filter(|_| !pod.is_terminating)?;
            let mut address = address(cluster, name, ip);
            address.client_host = pod.has_client_tls.then(|| client_tls::hosts(cluster).query);
            Some(async move { (*name, nodes.status(&address).await) })
        });
        for (pod, answer) in futures::future::join_all(asking).await {
            match answer {
                Ok(status) => drop(answers.insert(pod.clone(), status)),
                Err(error) => tracing::debug!(%error, pod, "no answer"),
            }
        }
    }
    answers
}

/// The pods to poll again: ready ones that did not answer, or all of them if there is a ring and no node reported being
/// its leader.
fn missed<'a>(
    pods: &'a BTreeMap<String, ObservedPod>,
    answers: &BTreeMap<String, NodeStatus>,
    has_ring: bool,
) -> Vec<&'a String> {
    let leads = |node: &NodeStatus| node.view.as_ref().is_some_and(|view| view.has_quorum);
    let ready = || pods.iter().filter(|(_, pod)| pod.is_ready && !pod.is_terminating);
    let is_headless = has_ring && !answers.values().any(leads);
    let missed = ready().filter(|(name, _)| is_headless || !answers.contains_key(*name));
    missed.map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    //! Tests which nodes are polled again, given the pods and their answers.

    use k8s_openapi::api::core::v1::Pod;

    use super::*;
    use crate::admin::{RingView, Shards, Signals, standalone_like};
    use crate::observe::workload::observed_pod;

    fn pod(is_ready: bool) -> ObservedPod {
        let text = format!("{{metadata: {{}}, status: {{conditions: [{{type: Ready, status: '{is_ready}'}}]}}}}");
        let text = text.replace("true", "True").replace("false", "False");
        observed_pod(&serde_saphyr::from_str::<Pod>(&text).unwrap(), &BTreeMap::new())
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
    fn a_look_that_missed_somebody_is_repeated() {
        let pods: BTreeMap<String, ObservedPod> = [("a", true), ("b", true), ("c", false)]
            .map(|(name, is_ready)| (name.to_owned(), pod(is_ready)))
            .into();
        for (answers, has_ring, wanted) in [
            (vec![("a", true), ("b", false)], true, vec![]),
            // Only ready pods are retried.
            (vec![("a", true)], true, vec!["b"]),
            // The leader may have changed or answered late.
            (vec![("a", false), ("b", false)], true, vec!["a", "b"]),
            (vec![("a", false), ("b", false)], false, vec![]),
        ] {
            let answers = answers.into_iter().map(|(name, leads)| (name.to_owned(), node(leads)));
            assert_eq!(missed(&pods, &answers.collect(), has_ring), wanted);
        }
    }
}
