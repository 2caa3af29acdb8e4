//! The node's side of the query pool: greets the scanners that connect, and carries scans to them.
//!
//! Invariant: a scanner is in the pool only while it answers its greetings, and its scans fail as soon as it leaves.
//! Out of scope: which scans go there ([`search::distributed::scanner_pool`]); the scanner's side ([`crate::scanner`]).

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::ScannersView;
use anyhow::Context as _;
use bytes::Bytes;
use context::NodeContext;
use futures::FutureExt as _;
use peer::scanners::ScannerLink;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use query::codec::{decode, encode};
use search::distributed::scan_request::FORMAT;
use search::distributed::scanner_messages::{Greeting, Scan, ScannerRequest, Welcome};
use search::distributed::scanner_pool::{Order, Scanner, ScannerPool, Transport};
use telemetry::error_chain;
use telemetry::metrics::encode_values;
use tokio_util::sync::CancellationToken;

use super::reader::Reader;
use super::tenant_memory::share_of;

const GREETING_INTERVAL: Duration = Duration::from_secs(1);
/// A scanner answers a greeting on its async threads, however many scans it runs.
const GREETING_TIMEOUT: Duration = Duration::from_secs(3);
/// Scanners share the peer port's connections with the nodes, and must leave those enough.
const SCANNERS_MAX: usize = 2_000;
const SCANNER_CORES_MAX: usize = 1_024;

/// Takes a scanner out of the pool, also when its connection's future is dropped.
struct Membership {
    pool: Arc<ScannerPool>,
    scanner: Arc<Scanner>,
    name: String,
    gone: CancellationToken,
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.pool.remove(&self.scanner);
        self.gone.cancel();
        tracing::info!(scanner = self.name, "a scanner has left");
    }
}

impl Reader {
    /// Keeps a scanner in the pool for as long as it answers.
    pub(crate) async fn use_scanner(self: Arc<Self>, link: ScannerLink) {
        let Err(error) = self.keep_greeting(link).await;
        tracing::warn!(reason = format!("{error:#}"), "closed the connection of a scanner");
    }

    async fn keep_greeting(&self, link: ScannerLink) -> anyhow::Result<std::convert::Infallible> {
        let Welcome { name, cores } = self.greet(&link).await?;
        anyhow::ensure!(
            self.pool.size().0 < SCANNERS_MAX,
            "the node has {SCANNERS_MAX} scanners already"
        );
        let gone = CancellationToken::new();
        let transport = transport(link.clone(), self.node_context.clone(), gone.clone());
        let member = Membership {
            pool: Arc::clone(&self.pool),
            scanner: Scanner::new(link.id, cores.min(SCANNER_CORES_MAX), transport),
            name,
            gone,
        };
        self.pool.add(&member.scanner);
        let id = format!("{:016x}", link.id);
        tracing::info!(scanner = member.name, id, cores, "a scanner has connected");
        loop {
            tokio::time::sleep(GREETING_INTERVAL).await;
            self.greet(&link).await.context(member.name.clone())?;
        }
    }

    async fn greet(&self, link: &ScannerLink) -> anyhow::Result<Welcome> {
        let (settings, ring) = (&self.node_context.settings, self.ring.ring_view());
        let greeting = ScannerRequest::Greeting(Greeting {
            format: Bytes::from_static(FORMAT),
            cluster: settings.node.cluster.clone(),
            prefix: settings.storage.prefix.clone(),
            members: ring.state.nodes.values().map(|node| node.address.to_string()).collect(),
        });
        drop(ring);
        let answer = tokio::time::timeout(GREETING_TIMEOUT, link.clone().ask(encode(&greeting).into())).await;
        Ok(decode(&answer.context("it does not answer")??)?)
    }

    /// `None` on a standalone node.
    pub(crate) fn scanners_view(&self) -> Option<ScannersView> {
        let (connected, cores) = self.pool.size();
        self.peers.as_ref().map(|_| ScannersView {
            connected: connected as u32,
            cores: cores as u32,
            cores_wanted: self.pool.cores_wanted(),
        })
    }

    pub(super) fn register_pool_gauges(&self) {
        let gauges = Box::new(PoolGauges(Arc::clone(&self.pool)));
        let metrics = &self.node_context.metrics;
        metrics.register(|registry| registry.register_collector(gauges));
    }
}

fn transport(link: ScannerLink, context: NodeContext, gone: CancellationToken) -> Transport {
    Box::new(move |Order { tenant, blocks, scan }| {
        let classification = serde_json::to_vec(context.limits.load().classification(tenant.as_str()));
        let request = encode(&ScannerRequest::Scan(Scan {
            classification: classification.expect("settings have only strings as keys").into(),
            memory: share_of(&tenant, &context),
            tenant,
            blocks,
            scan,
        }));
        let (link, metrics, gone) = (link.clone(), Arc::clone(&context.metrics), gone.clone());
        async move {
            metrics.scanner_bytes.inc_by(request.len() as u64);
            match gone.run_until_cancelled(link.ask(request.into())).await? {
                Ok(response) => {
                    metrics.scanner_bytes.inc_by(response.len() as u64);
                    Some(response)
                }
                Err(error) => {
                    tracing::debug!(reason = error_chain(&error), "a scanner has failed a scan");
                    None
                }
            }
        }
        .boxed()
    })
}

#[derive(Debug)]
struct PoolGauges(Arc<ScannerPool>);

impl Collector for PoolGauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let (connected, cores) = self.0.size();
        let gauges = [
            (
                "scanners_connected",
                "Scanners that are connected to this node",
                connected as u64,
            ),
            (
                "scanner_cores",
                "Cores of the scanners that are connected to this node",
                cores as u64,
            ),
        ];
        encode_values(&mut encoder, &gauges, &[])?;
        let help = "Cores of scanners that the large scans of this node could use, at the peak of the last 30 seconds";
        let wanted = encoder.encode_descriptor("scanner_cores_wanted", help, None, MetricType::Gauge)?;
        ConstGauge::new(self.0.cores_wanted()).encode(wanted)
    }
}
