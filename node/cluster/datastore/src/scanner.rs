//! A scanner: a stateless process of the query pool, which scans row groups from the bucket for the nodes' queries.
//!
//! ```text
//! nodes ◄─ dials ─ [`nodes`] ─► greeting, or scan ─► [`scans`] ─► caches in memory ─► bucket
//! probes, scrapes ─► [`port`]
//! ```
//!
//! | task | owns | starts | ends |
//! |---|---|---|---|
//! | one for each address of a node | its connection | a setting or a greeting names the address | neither does; stop token |
//! | eviction of idle blocks | nothing | [`Scanner::run`] | stop token |
//! | reload of the certificates, memory monitor, HTTP port | sockets | [`Scanner::serve`] | stop token |
//!
//! Invariants: a scanner writes nothing, to a disk or to the bucket; all that an answer depends on comes with its request; it may
//! be killed at any moment.

mod nodes;
mod port;
mod scans;

use std::net::SocketAddr;
use std::sync::Arc;

use admin_protocol::feature_level;
use anyhow::Context as _;
use model::{Clock, NodeId};
use net::certificates;
use object_store::ObjectStore;
use peer::stream_network::StreamNetwork;
use peer::tls::PeerTls;
use peer::{PeerIdentity, PeerTransport, Security};
use settings::NodeSettings;
use settings::memory::Budgets;
use telemetry::metrics::Metrics;
use tokio_util::sync::CancellationToken;

use self::nodes::Nodes;
use self::scans::Scans;

pub struct Scanner {
    settings: Arc<NodeSettings>,
    budgets: Budgets,
    nodes: Arc<Nodes>,
    scans: Arc<Scans>,
}

impl std::fmt::Debug for Scanner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scanner").finish_non_exhaustive()
    }
}

impl Scanner {
    /// Reads the certificates, and contacts nobody yet. The settings have passed [`NodeSettings::validate_for_scanner`].
    ///
    /// Errors: a certificate is unreadable or is that of a node, or the store's client refuses its settings.
    pub fn new(
        settings: NodeSettings,
        objects: Arc<dyn ObjectStore>,
        network: Arc<dyn StreamNetwork>,
        clock: Arc<dyn Clock>,
    ) -> anyhow::Result<Self> {
        let security = match &settings.cluster.tls {
            Some(files) => {
                let tls = PeerTls::load(files).context("cluster.tls")?;
                anyhow::ensure!(
                    !tls.is_of_node(),
                    "cluster.tls.certificate_file: the certificate is for {}, so it has the rights of a node: give the scanner \
                     one for the nodes' scanners.certificate_name",
                    files.peer_name
                );
                Security::Tls(Arc::new(tls))
            }
            None => Security::Plaintext,
        };
        let identity = PeerIdentity {
            node: NodeId(rand::random::<u64>().max(1)),
            address: Arc::default(),
            feature_level: feature_level::NEWEST,
        };
        let timeout = settings.cluster.connect_timeout.duration();
        let transport = PeerTransport::new(network, identity, 0, security, timeout);
        let budgets = Budgets::of_scanner(&settings, process::memory::available());
        let scans = Arc::new(Scans::new(&settings, &budgets, objects, clock)?);
        let settings = Arc::new(settings);
        Ok(Self {
            nodes: Nodes::new(Arc::clone(&settings), transport, Arc::clone(&scans)),
            settings,
            budgets,
            scans,
        })
    }

    /// Scans for the nodes until stopped.
    #[boxed::future]
    pub async fn run(&self, stop: CancellationToken) {
        let working = async { futures::join!(self.nodes.keep_connected(), self.scans.evict_idle_blocks()) };
        stop.run_until_cancelled(working).await;
    }

    /// [`Scanner::run`] in a process of its own, which also has an HTTP port, and follows its certificates and its memory limit.
    /// `on_listening` gets the address of the port.
    ///
    /// Errors: the port cannot be bound.
    pub async fn serve(&self, stop: CancellationToken, on_listening: impl FnOnce(SocketAddr)) -> anyhow::Result<()> {
        let address = self.settings.listen.http;
        let listener = net::Listener::bind(address).await;
        let listener = listener.with_context(|| format!("listen.http: cannot listen on {address}"))?;
        on_listening(listener.address());
        // The helpers that nodes and scanners share report to a node's metrics, of which the port shows only theirs.
        let metrics = Metrics::new();
        if let Some(tls) = self.nodes.tls() {
            let (reload, metrics) = (move || tls.reload(), Arc::clone(&metrics));
            tokio::spawn(certificates::watch(
                "cluster.tls",
                reload,
                metrics,
                Arc::default(),
                stop.clone(),
            ));
        }
        let (queries, budget) = (Arc::clone(&self.scans.memory), self.budgets.queries);
        tokio::spawn(process::memory::keep_queries_within(queries, budget, stop.clone()));
        tokio::spawn(port::serve(listener, self, &metrics, stop.clone()));
        self.run(stop).await;
        Ok(())
    }

    /// The row groups that this scanner has scanned.
    pub fn row_groups(&self) -> u64 {
        self.scans.counters.row_groups.get()
    }
}
