//! A reader that queries acknowledged spans during faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use vivace_e2e::client::Tempo;
use vivace_e2e::ledger::{Ledger, Reading};
use vivace_e2e::spans::{flatten, mix};

use super::load::Load;
use super::members::{Cluster, TENANT};

/// The reader's timeout before it tries another node.
const PATIENCE: Duration = Duration::from_secs(5);

pub(super) struct Reader {
    urls: Arc<std::sync::Mutex<Vec<String>>>,
    waits: Arc<std::sync::Mutex<Waits>>,
    is_over: Arc<AtomicBool>,
    task: JoinHandle<Vec<String>>,
}

/// How long there was no complete answer.
#[derive(Debug)]
struct Waits {
    last: Instant,
    longest: Duration,
}

impl Waits {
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
        let urls = Arc::new(std::sync::Mutex::new(cluster.queries()));
        let waits = Arc::new(std::sync::Mutex::new(Waits::begin()));
        let is_over = Arc::<AtomicBool>::default();
        let task = tokio::spawn(read(
            Arc::clone(&load.ledger),
            Arc::clone(&urls),
            Arc::clone(&waits),
            Arc::clone(&is_over),
        ));
        Self {
            urls,
            waits,
            is_over,
            task,
        }
    }

    pub(super) fn now_at(&self, cluster: &Cluster) {
        *self.urls.lock().unwrap() = cluster.queries();
    }

    /// The longest time without a complete answer since the last call, the present one included. The next one begins now.
    pub(super) fn gap(&self) -> Duration {
        let waits = std::mem::replace(&mut *self.waits.lock().unwrap(), Waits::begin());
        waits.longest.max(waits.last.elapsed())
    }

    /// Complete answers that were wrong.
    pub(super) async fn end(self) -> Vec<String> {
        self.is_over.store(true, Ordering::Relaxed);
        self.task.await.unwrap()
    }
}

async fn read(
    ledger: Arc<Ledger>,
    urls: Arc<std::sync::Mutex<Vec<String>>>,
    waits: Arc<std::sync::Mutex<Waits>>,
    is_over: Arc<AtomicBool>,
) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut turn = 0;
    while !is_over.load(Ordering::Relaxed) {
        turn += 1;
        let url = {
            let urls = urls.lock().unwrap();
            urls.get(turn % urls.len().max(1)).cloned()
        };
        // Taken before the query: spans acknowledged by now have to be in the answer.
        let floor = ledger.floor();
        let traces = ledger.traces_of(TENANT);
        let id = traces[(mix(7, turn as u64) % traces.len() as u64) as usize];
        let answer = async {
            Tempo::new(&url.ok_or_else(|| anyhow::anyhow!("nobody"))?, None)?
                .trace(id)
                .await
        };
        match tokio::time::timeout(PATIENCE, answer).await {
            Ok(Ok(answer)) if answer.partial.is_none() => {
                waits.lock().unwrap().answered();
                let verdict = ledger.verify(&Reading {
                    floor,
                    tenant: TENANT,
                    traces: Some([id].into()),
                    spans: flatten(answer.resource_spans),
                });
                if !verdict.is_clean() {
                    complaints.push(format!("node {}: {verdict}", turn % 3));
                }
            }
            _ => tokio::time::sleep(Duration::from_millis(100)).await,
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    complaints
}
