//! Discovery of nodes: a scanner dials the addresses of its settings, and then those that the nodes' greetings name.
//!
//! Invariant: it has one connection to a node, however many addresses lead there.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use model::NodeId;
use parking_lot::Mutex;
use peer::PeerTransport;
use peer::scanners::NodeConnection;
use peer::tls::PeerTls;
use query::codec::{decode, encode};
use search::distributed::scan_request::FORMAT;
use search::distributed::scanner_messages::{Greeting, ScannerRequest, Welcome};
use settings::NodeSettings;
use telemetry::error_chain;
use tokio::sync::watch;

use super::scans::Scans;

const REDIAL_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Nodes {
    settings: Arc<NodeSettings>,
    transport: PeerTransport,
    scans: Arc<Scans>,
    /// The members that the latest greeting has named.
    members: watch::Sender<Vec<String>>,
    connected: watch::Sender<BTreeSet<NodeId>>,
    /// The connected nodes whose greeting this scanner has accepted.
    served: Mutex<BTreeSet<NodeId>>,
    /// Why the latest connection has failed.
    problem: Mutex<String>,
}

impl Nodes {
    pub(super) fn new(settings: Arc<NodeSettings>, transport: PeerTransport, scans: Arc<Scans>) -> Arc<Self> {
        Arc::new(Self {
            settings,
            transport,
            scans,
            members: watch::Sender::default(),
            connected: watch::Sender::default(),
            served: Mutex::default(),
            problem: Mutex::new("no node has answered yet".to_owned()),
        })
    }

    pub(super) fn tls(&self) -> Option<Arc<PeerTls>> {
        self.transport.tls()
    }

    /// The number of nodes that send scans here. Errors: why there is none.
    pub(super) fn served(&self) -> Result<usize, String> {
        match self.served.lock().len() {
            0 => Err(self.problem.lock().clone()),
            count => Ok(count),
        }
    }

    /// Never ends.
    pub(super) async fn keep_connected(self: &Arc<Self>) {
        let mut members = self.members.subscribe();
        let (mut dialed, mut dialers) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            for address in self.settings.cluster.join.iter().chain(&*members.borrow_and_update()) {
                if dialed.insert(address.clone()) {
                    dialers.push(self.keep_dialing(address.clone()));
                }
            }
            tokio::select! {
                _ = members.changed() => {}
                Some(address) = dialers.next() => drop(dialed.remove(&address)),
            }
        }
    }

    /// Returns the address when it is no longer that of a member.
    async fn keep_dialing(self: &Arc<Self>, address: String) -> String {
        let mut reported = String::new();
        while self.settings.cluster.join.contains(&address) || self.members.borrow().contains(&address) {
            let problem = match self.transport.offer_scans(&address.as_str().into()).await {
                Ok(connection) => self.serve(connection).await.map(|why| format!("{address}: {why}")),
                Err(error) => Some(error_chain(&error)),
            };
            if let Some(problem) = problem {
                if problem != reported {
                    tracing::warn!(reason = problem, "cannot scan for a node; retrying");
                }
                self.problem.lock().clone_from(&problem);
                reported = problem;
            }
            tokio::time::sleep(REDIAL_PAUSE).await;
        }
        address
    }

    /// Serves a connection, and returns why it has ended. `None`: another address leads to the same node, and its connection has ended.
    async fn serve(self: &Arc<Self>, connection: NodeConnection) -> Option<String> {
        let node = connection.node;
        if !self.connected.send_if_modified(|nodes| nodes.insert(node)) {
            drop(connection);
            let _ = self
                .connected
                .subscribe()
                .wait_for(|nodes| !nodes.contains(&node))
                .await;
            return None;
        }
        let reason = Arc::new(Mutex::new("the connection has ended".to_owned()));
        let (this, refusal) = (Arc::clone(self), Arc::clone(&reason));
        let serving = connection.serve(move |request| match decode(&request) {
            Ok(ScannerRequest::Scan(scan)) => Arc::clone(&this.scans).run(scan).boxed(),
            Ok(ScannerRequest::Greeting(greeting)) => {
                let welcome = this
                    .welcome(node, greeting)
                    .inspect_err(|why| refusal.lock().clone_from(why));
                std::future::ready(welcome).boxed()
            }
            Err(malformed) => std::future::ready(Err(malformed.to_string())).boxed(),
        });
        serving.await;
        self.served.lock().remove(&node);
        self.connected.send_if_modified(|nodes| nodes.remove(&node));
        Some(std::mem::take(&mut *reason.lock()))
    }

    /// Errors: why this scanner cannot scan for that node.
    fn welcome(&self, node: NodeId, greeting: Greeting) -> Result<Bytes, String> {
        let settings = &self.settings;
        let text = |format: &[u8]| String::from_utf8_lossy(format).trim_end_matches(';').to_owned();
        for (what, ours, theirs) in [
            ("node.cluster", &settings.node.cluster, &greeting.cluster),
            ("storage.prefix", &settings.storage.prefix, &greeting.prefix),
            ("the version of scans", &text(FORMAT), &text(&greeting.format)),
        ] {
            if ours != theirs {
                return Err(format!("{what} is {ours:?} on the scanner and {theirs:?} on the node"));
            }
        }
        if self.served.lock().insert(node) {
            tracing::info!(%node, "scanning for a node");
        }
        if *self.members.borrow() != greeting.members {
            self.members.send_replace(greeting.members);
        }
        let id = || format!("{:016x}", self.transport.identity().node.0);
        let welcome = Welcome {
            name: settings.cluster.name.clone().unwrap_or_else(id),
            cores: self.scans.cores(),
        };
        Ok(encode(&welcome).into())
    }
}
