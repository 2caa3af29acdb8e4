//! A reader that queries acknowledged spans during faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use vivace_e2e::client::Tempo;
use vivace_e2e::ledger::{Ledger, ReadResult};
use vivace_e2e::spans::{flatten, mix};

use super::load::Load;
use super::members::{Cluster, TENANT};

/// The reader's timeout before it tries another node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Reader {
    urls: Arc<std::sync::Mutex<Vec<String>>>,
    gaps: Arc<std::sync::Mutex<GapTracker>>,
    is_stopped: Arc<AtomicBool>,
    task: JoinHandle<Vec<String>>,
}

/// Tracks the time between complete responses.
#[derive(Debug)]
struct GapTracker {
    last: Instant,
    longest: Duration,
}

impl GapTracker {
    fn begin() -> Self {
        Self {
            last: Instant::now(),
            longest: Duration::ZERO,
        }
    }

    fn answered(&mut self) {
        self.longest = self.longest.max(self.last.elapsed());
        self.last = Instant::now();
    }
}

impl Reader {
    pub(super) fn start(cluster: &Cluster, load: &Load) -> Self {
        let urls = Arc::new(std::sync::Mutex::new(cluster.query_urls()));
        let gaps = Arc::new(std::sync::Mutex::new(GapTracker::begin()));
        let is_stopped = Arc::<AtomicBool>::default();
        let task = tokio::spawn(read(
            Arc::clone(&load.ledger),
            Arc::clone(&urls),
            Arc::clone(&gaps),
            Arc::clone(&is_stopped),
        ));
        Self {
            urls,
            gaps,
            is_stopped,
            task,
        }
    }

    pub(super) fn update_endpoints(&self, cluster: &Cluster) {
        *self.urls.lock().unwrap() = cluster.query_urls();
    }

    /// The longest time without a complete response since the last call, including the current wait. Restarts the
    /// measurement.
    pub(super) fn gap(&self) -> Duration {
        let gaps = std::mem::replace(&mut *self.gaps.lock().unwrap(), GapTracker::begin());
        gaps.longest.max(gaps.last.elapsed())
    }

    /// Stops the reader and returns the violations in its complete responses.
    pub(super) async fn end(self) -> Vec<String> {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.task.await.unwrap()
    }
}

async fn read(
    ledger: Arc<Ledger>,
    urls: Arc<std::sync::Mutex<Vec<String>>>,
    gaps: Arc<std::sync::Mutex<GapTracker>>,
    is_stopped: Arc<AtomicBool>,
) -> Vec<String> {
    let mut violations = Vec::new();
    let mut iteration = 0;
    while !is_stopped.load(Ordering::Relaxed) {
        iteration += 1;
        let url = {
            let urls = urls.lock().unwrap();
            urls.get(iteration % urls.len().max(1)).cloned()
        };
        // Taken before the query: spans acknowledged by now must be in the response.
        let floor = ledger.floor();
        // Most reads are of live spans, which a flush or a change of the map moves.
        let traces = ledger.newest_traces_of(TENANT, if iteration % 4 == 0 { usize::MAX } else { 20 });
        let id = traces[(mix(7, iteration as u64) % traces.len() as u64) as usize];
        let response = async {
            Tempo::new(url.as_ref().ok_or_else(|| anyhow::anyhow!("no node is running"))?, None)?
                .trace(id)
                .await
        };
        match tokio::time::timeout(REQUEST_TIMEOUT, response).await {
            Ok(Ok(response)) if response.partial.is_none() => {
                gaps.lock().unwrap().answered();
                let verdict = ledger.verify(&ReadResult {
                    floor,
                    tenant: TENANT,
                    traces: Some([id].into()),
                    spans: flatten(response.resource_spans),
                });
                if !verdict.is_clean() {
                    let at = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
                    violations.push(format!("{} at {at:.3}: {verdict}", url.unwrap_or_default()));
                }
            }
            _ => tokio::time::sleep(Duration::from_millis(100)).await,
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    violations
}
