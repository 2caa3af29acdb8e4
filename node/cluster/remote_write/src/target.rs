//! The state of one remote-write receiver: its series, queue and client.
//!
//! Owns [`Target`]. The collecting task adds rounds; [`Target::run`] sends due requests. Dropping a future that sends
//! loses nothing: an in-flight request is sent again, and a receiver ignores a repeated sample.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use model::Clock;
use parking_lot::Mutex;
use settings::span_metrics::remote_write::{RemoteWriteSettings, WriteMessage};
use span_metrics::Now;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use wire::remote_write::Version;

use super::client::Client;
use super::queue::{Queue, SLOW_AFTER};
use super::round::{SeriesTracker, TenantSeries, WriteBatch};

pub(super) struct Target {
    client: ArcSwap<Client>,
    tracker: Mutex<SeriesTracker>,
    pub(super) queue: Mutex<Queue>,
    clock: Arc<dyn Clock>,
    added: Notify,
    /// Serializes senders.
    sending: tokio::sync::Mutex<()>,
}

fn version(settings: &RemoteWriteSettings) -> Version {
    match settings.message {
        WriteMessage::V1 => Version::V1,
        WriteMessage::V2 => Version::V2,
    }
}

impl Target {
    pub(super) fn new(settings: RemoteWriteSettings, clock: Arc<dyn Clock>, timeout: Duration) -> Self {
        Self {
            tracker: Mutex::default(),
            queue: Mutex::new(Queue::new(version(&settings))),
            client: ArcSwap::from_pointee(Client::new(settings, timeout)),
            clock,
            added: Notify::new(),
            sending: tokio::sync::Mutex::default(),
        }
    }

    /// Applies changed settings and certificates, and keeps the queued requests. Reads files, as [`Target::new`] does.
    pub(super) fn configure(&self, settings: &RemoteWriteSettings, timeout: Duration) {
        if self.client.load().settings() == settings {
            if let Some(renewed) = self.client.load().renewed() {
                self.client.store(Arc::new(renewed));
            }
            return;
        }
        self.queue.lock().reset_receiver_state(version(settings));
        self.client.store(Arc::new(Client::new(settings.clone(), timeout)));
        self.added.notify_one();
    }

    pub(super) fn now(&self) -> Now {
        Now {
            monotonic: self.clock.monotonic(),
            unix_ms: self.clock.unix_nanos() / 1_000_000,
        }
    }

    /// Queues the series of a round. CPU-bound: milliseconds for ten thousand series.
    pub(super) fn add(&self, at_ms: u64, interval: Duration, tenants: &[TenantSeries<'_>]) {
        let now = self.now();
        let plan = self.queue.lock().plan(now);
        let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
        let round = self.tracker.lock().round(at_ms, interval_ms, tenants, &plan);
        self.queue.lock().push(round, now);
        self.added.notify_one();
    }

    /// Sends all due requests. Returns the time until the next one is due; `None` if none is queued.
    pub(super) async fn send_due(&self) -> Option<Duration> {
        let _sending = self.sending.lock().await;
        self.queue.lock().resume();
        let mut in_flight = FuturesUnordered::new();
        loop {
            while let Some(batch) = self.take() {
                in_flight.push(self.send(batch));
            }
            // A request that hangs must not keep new rounds and retries of other streams waiting.
            if let Ok(None) = tokio::time::timeout(SLOW_AFTER / 4, in_flight.next()).await {
                return self.queue.lock().due_in(self.now());
            }
        }
    }

    fn take(&self) -> Option<WriteBatch> {
        self.queue.lock().take(self.now())
    }

    async fn send(&self, batch: WriteBatch) {
        let client = self.client.load_full();
        let outcome = client.send(&batch).await;
        self.queue.lock().record_response(&batch.stream, outcome, self.now());
    }

    /// Sends due requests until stopped.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        loop {
            let Some(due) = stop.run_until_cancelled(self.send_due()).await else {
                return;
            };
            let wait = async {
                match due {
                    Some(due) => tokio::time::sleep(due).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.added.notified() => {}
                () = wait => {}
            }
        }
    }

    /// Drains the queue, for at most `timeout`.
    pub(super) async fn finish(&self, timeout: Duration) {
        let sending = async {
            while let Some(due) = self.send_due().await.filter(|due| *due < timeout) {
                tokio::time::sleep(due).await;
            }
        };
        // Samples not accepted by then are lost; the counters restart at the next start.
        let _ = tokio::time::timeout(timeout, sending).await;
    }
}
