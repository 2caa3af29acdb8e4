//! Peer networking: the listener for other nodes, and the outgoing connections to them.
//!
//! The listener is bound before the ring is opened, because a majority of the ring may need this node's vote. It serves
//! more request types as components open ([`super::peer_service`]).

use std::sync::Arc;

use admin_protocol::feature_level;
use anyhow::Context as _;
use consensus::Groups;
use model::NodeId;
use settings::NodeSettings;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::peer_service::PeerService;
use crate::platform::Platform;
use peer::accept::PeerListener;
use peer::stream_network::StreamListener;
use peer::tls::PeerTls;
use peer::{PeerIdentity, PeerTransport, Security};

/// The transport to the other nodes, and the listener for their connections.
pub(crate) struct Peers {
    pub(crate) transport: PeerTransport,
    pub(crate) service: Arc<PeerService>,
    listener: Option<Box<dyn StreamListener>>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Peers {
    pub(crate) async fn open(
        settings: &NodeSettings,
        platform: &Platform,
        id: NodeId,
        cluster: u128,
    ) -> anyhow::Result<Option<Self>> {
        let Some(address) = settings.listen.peer else {
            return Ok(None);
        };
        let listener = platform
            .network
            .listen(address)
            .await
            .with_context(|| format!("listen.peer: cannot listen on {address}"))?;
        let security = match &settings.cluster.tls {
            Some(tls) => Security::Tls(Arc::new(PeerTls::load(tls).context("cluster.tls")?)),
            None => Security::Plaintext,
        };
        let identity = PeerIdentity {
            node: id,
            address: settings.cluster.advertised(listener.address()?).into(),
            feature_level: feature_level::NEWEST,
        };
        let timeout = settings.cluster.connect_timeout.duration();
        Ok(Some(Self {
            transport: PeerTransport::new(Arc::clone(&platform.network), identity, cluster, security, timeout),
            service: Arc::default(),
            listener: Some(listener),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        }))
    }

    pub(crate) fn serve(&mut self, groups: Groups) {
        if let Some(listener) = self.listener.take() {
            let server = PeerListener::new(self.transport.clone(), groups, Arc::clone(&self.service) as _);
            let serving = server.serve(listener, self.stop.clone(), self.tasks.clone());
            self.tasks.spawn(serving);
        }
    }

    pub(crate) async fn close(self) {
        self.service.close();
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.transport.retain(|_| false);
    }
}
