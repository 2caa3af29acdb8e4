//! Writers that send to any node that responds, and record acknowledgements and latencies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use vivace_e2e::client::{Otlp, Reply};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::spans::{TRACE_SPANS, Workload};

use super::SETTLE_SECONDS;
use super::members::{Cluster, TENANT};
use crate::fixture::{eventually, send};

const WRITERS: u16 = 3;
/// Spans per request: two traces, so that a request may go to two shards. Every node is asked for each trace in the end.
const BATCH: u64 = 2 * TRACE_SPANS;
/// The maximum number of spans in flight.
pub(super) const IN_FLIGHT_MAX: usize = WRITERS as usize * BATCH as usize;
/// How long a writer waits for a response before it retries on another node.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(12);
/// One in this many acknowledged batches is resent to another node.
const RESEND_EVERY: u64 = 7;

/// Writers that run until they are stopped, regardless of node failures.
pub(super) struct Load {
    pub(super) ledger: Arc<Ledger>,
    endpoints: Arc<std::sync::Mutex<Vec<String>>>,
    acknowledged: Arc<AtomicU64>,
    gap_millis: Arc<AtomicU64>,
    control: Arc<Control>,
    writers: JoinSet<()>,
}

/// Control flags for the writers.
#[derive(Default)]
struct Control {
    is_stopped: AtomicBool,
    /// Acknowledged batches are not resent.
    is_resend_disabled: AtomicBool,
    is_slow: AtomicBool,
}

impl Load {
    pub(super) fn start(cluster: &Cluster) -> Self {
        Self::of(cluster, 20_261_122, WRITE_TIMEOUT)
    }

    /// Starts writers with their own workload seed and request timeout.
    pub(super) fn of(cluster: &Cluster, seed: u64, within: Duration) -> Self {
        let workload = Workload::starting_now(seed);
        let tenants = (0..WRITERS).map(|client| (client, TENANT.to_owned()));
        let ledger = Ledger::new(workload, tenants)
            .logging_to(&cluster.scratch.path().join(format!("ledger-{seed}.jsonl")))
            .unwrap();
        let mut load = Self {
            ledger: Arc::new(ledger),
            endpoints: Arc::new(std::sync::Mutex::new(cluster.endpoints())),
            acknowledged: Arc::default(),
            gap_millis: Arc::default(),
            control: Arc::default(),
            writers: JoinSet::new(),
        };
        for client in 0..WRITERS {
            load.writers.spawn(write(
                Arc::clone(&load.ledger),
                Arc::clone(&load.endpoints),
                Arc::clone(&load.acknowledged),
                Arc::clone(&load.gap_millis),
                Arc::clone(&load.control),
                client,
                within,
            ));
        }
        load
    }

    /// Stops resending acknowledged batches.
    pub(super) fn disable_resends(&self) {
        self.control.is_resend_disabled.store(true, Ordering::Relaxed);
    }

    /// Limits each writer to four requests a second, so that a long test can still read everything back.
    pub(super) fn slow_down(&self) {
        self.control.is_slow.store(true, Ordering::Relaxed);
    }

    pub(super) fn update_endpoints(&self, cluster: &Cluster) {
        *self.endpoints.lock().unwrap() = cluster.endpoints();
    }

    /// Waits until this many more requests are acknowledged.
    pub(super) async fn wait_for_acks(&self, requests: u64) {
        let until = self.acknowledged.load(Ordering::Relaxed) + requests;
        eventually("more writes are acknowledged", SETTLE_SECONDS, async || {
            self.acknowledged.load(Ordering::Relaxed) >= until
        })
        .await;
    }

    /// The longest any writer waited for an acknowledgement since the last call.
    pub(super) fn gap(&self) -> Duration {
        Duration::from_millis(self.gap_millis.swap(0, Ordering::Relaxed))
    }

    pub(super) async fn end(&mut self) {
        self.control.is_stopped.store(true, Ordering::Relaxed);
        while let Some(writer) = self.writers.join_next().await {
            writer.unwrap();
        }
        println!("{} spans acknowledged", self.ledger.acknowledged());
    }
}

async fn write(
    ledger: Arc<Ledger>,
    endpoints: Arc<std::sync::Mutex<Vec<String>>>,
    acknowledged: Arc<AtomicU64>,
    gap_millis: Arc<AtomicU64>,
    control: Arc<Control>,
    client: u16,
    within: Duration,
) {
    let (mut node_index, mut first) = (usize::from(client), 0);
    let mut last = Instant::now();
    let connect = |node_index: usize| {
        let endpoints = endpoints.lock().unwrap();
        let url = endpoints.get(node_index % endpoints.len().max(1))?;
        Otlp::grpc(url, None).ok()
    };
    let mut otlp = connect(node_index);
    while !control.is_stopped.load(Ordering::Relaxed) {
        let reply = match &mut otlp {
            // A node may have stored the batch before it died; the retry on another node must not duplicate it.
            Some(otlp) => match tokio::time::timeout(within, send(otlp, &ledger, client, first, BATCH)).await {
                Ok(reply) => reply,
                Err(_) => Reply::Broken("no response".to_owned()),
            },
            None => Reply::Broken("no node is running".to_owned()),
        };
        match reply {
            Reply::Accepted => {
                let waited = u64::try_from(last.elapsed().as_millis()).unwrap_or(u64::MAX);
                gap_millis.fetch_max(waited, Ordering::Relaxed);
                last = Instant::now();
                let count = acknowledged.fetch_add(1, Ordering::Relaxed);
                if count.is_multiple_of(RESEND_EVERY)
                    && !control.is_resend_disabled.load(Ordering::Relaxed)
                    && let Some(mut other) = connect(node_index + 1)
                {
                    let again = send(&mut other, &ledger, client, first, BATCH);
                    let _ = tokio::time::timeout(within, again).await;
                }
                first += BATCH;
                let pause = if control.is_slow.load(Ordering::Relaxed) {
                    250
                } else {
                    5
                };
                tokio::time::sleep(Duration::from_millis(pause)).await;
            }
            Reply::Broken(_) | Reply::Busy(_) => {
                node_index += 1;
                otlp = connect(node_index);
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            refused @ (Reply::Refused(_) | Reply::Partial { .. }) => panic!("client {client} at {first}: {refused:?}"),
        }
    }
}
