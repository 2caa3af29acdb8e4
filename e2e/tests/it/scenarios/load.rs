//! A writer and a reader that run throughout pod disruptions. They use the Services and a new connection per request,
//! as many small clients would.
//!
//! A query's response is complete, marked as partial, or missing (a broken connection or an error). A complete response
//! is checked against the spans acknowledged before the query, and any violation fails the test.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use vivace_e2e::client::{Otlp, Reply, Tempo, TraceResponse};
use vivace_e2e::ledger::{Floor, Ledger, ReadResult};
use vivace_e2e::spans::{flatten, mix};

use super::{LONG_TIMEOUT, TENANT};

/// Spans per request.
const BATCH: u64 = 10;
/// The pause between two write requests.
const PAUSE_MILLIS: u64 = 150;
/// A client's request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings of the clients. The writer has no token.
#[derive(Clone)]
pub(super) struct Endpoints {
    pub(super) ingest_url: String,
    pub(super) query_url: String,
    pub(super) read_token: String,
}

impl Endpoints {
    pub(super) fn reader(&self) -> Tempo {
        Tempo::new(&self.query_url, None).unwrap().with_token(&self.read_token)
    }
}

/// The clients' observations since the last check.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    pub(super) write_gap: Duration,
    pub(super) writes_refused: Vec<String>,
    complete: u32,
    partial: u32,
    pub(super) unanswered: Vec<String>,
    violations: Vec<String>,
}

pub(crate) struct Load {
    pub(super) ledger: Arc<Ledger>,
    is_stopped: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    pause_millis: Arc<AtomicU64>,
    observations: Arc<Mutex<Observations>>,
    checked_at: Mutex<Instant>,
    endpoints: Arc<Mutex<Endpoints>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts writing at sequence number `first`.
    pub(super) fn start(ledger: Arc<Ledger>, first: u64, endpoints: Endpoints) -> Self {
        let mut load = Self {
            ledger,
            is_stopped: Arc::default(),
            acknowledged: Arc::default(),
            pause_millis: Arc::new(AtomicU64::new(PAUSE_MILLIS)),
            observations: Arc::default(),
            checked_at: Mutex::new(Instant::now()),
            endpoints: Arc::new(Mutex::new(endpoints)),
            tasks: Vec::new(),
        };
        load.tasks.push(tokio::spawn(write(load.shared(), first)));
        load.tasks.push(tokio::spawn(read(load.shared())));
        load
    }

    fn shared(&self) -> Shared {
        Shared {
            ledger: self.ledger.clone(),
            is_stopped: self.is_stopped.clone(),
            acknowledged: self.acknowledged.clone(),
            pause_millis: self.pause_millis.clone(),
            observations: self.observations.clone(),
            endpoints: self.endpoints.clone(),
        }
    }

    /// Recreated Services have new addresses.
    pub(super) fn update_endpoints(&self, endpoints: Endpoints) {
        *self.endpoints.lock().unwrap() = endpoints;
    }

    /// Waits until this many more requests are acknowledged.
    pub(crate) async fn wait_for_acks(&self, requests: u64) {
        let until = self.acknowledged.load(Ordering::Relaxed) + requests;
        let deadline = Instant::now() + LONG_TIMEOUT;
        while self.acknowledged.load(Ordering::Relaxed) < until {
            assert!(Instant::now() < deadline, "writes are no longer acknowledged");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Prints and returns the clients' observations since the last call. Fails the test on a wrong response.
    pub(crate) async fn check(&self, what: &str) -> Observations {
        self.wait_for_acks(5).await;
        let observations = std::mem::take(&mut *self.observations.lock().unwrap());
        let took = std::mem::replace(&mut *self.checked_at.lock().unwrap(), Instant::now()).elapsed();
        println!(
            "{what} ({:.0} s): longest time without an acknowledgement {:.1} s, {} writes retried; {} complete responses, {} marked \
             partial, {} without a response",
            took.as_secs_f64(),
            observations.write_gap.as_secs_f64(),
            observations.writes_refused.len(),
            observations.complete,
            observations.partial,
            observations.unanswered.len()
        );
        assert!(
            observations.violations.is_empty(),
            "{what}: {:#?}",
            observations.violations
        );
        observations
    }

    /// Reduces the write rate to a tenth.
    pub(super) fn slow_down(&self) {
        self.pause_millis.store(10 * PAUSE_MILLIS, Ordering::Relaxed);
    }

    pub(super) async fn end(self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
    }
}

/// State shared with the client tasks.
struct Shared {
    ledger: Arc<Ledger>,
    is_stopped: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    pause_millis: Arc<AtomicU64>,
    observations: Arc<Mutex<Observations>>,
    endpoints: Arc<Mutex<Endpoints>>,
}

impl Shared {
    fn endpoints(&self) -> Endpoints {
        self.endpoints.lock().unwrap().clone()
    }

    fn is_running(&self) -> bool {
        !self.is_stopped.load(Ordering::Relaxed)
    }

    /// Records a write's reply and the time since the last acknowledgement. Returns whether the write was acknowledged.
    fn record_write(&self, waited: Duration, reply: Reply) -> bool {
        let mut observations = self.observations.lock().unwrap();
        observations.write_gap = observations.write_gap.max(waited);
        match reply {
            Reply::Accepted => {
                self.acknowledged.fetch_add(1, Ordering::Relaxed);
                return true;
            }
            Reply::Busy(why) | Reply::Broken(why) => observations.writes_refused.push(why),
            refused => panic!("{refused:?}"),
        }
        false
    }

    fn record_read(&self, id: [u8; 16], floor: Floor, response: Result<TraceResponse, String>) {
        let mut observations = self.observations.lock().unwrap();
        let response = match response {
            Err(why) => return observations.unanswered.push(why),
            Ok(response) => response,
        };
        if response.partial.is_some() {
            observations.partial += 1;
            return;
        }
        observations.complete += 1;
        let verdict = self.ledger.verify(&ReadResult {
            floor,
            tenant: TENANT,
            traces: Some([id].into()),
            spans: flatten(response.resource_spans),
        });
        if !verdict.is_clean() {
            observations.violations.push(verdict.to_string());
        }
    }
}

async fn write(shared: Shared, mut first: u64) {
    let mut last = Instant::now();
    while shared.is_running() {
        let mut otlp = Otlp::grpc(&shared.endpoints().ingest_url, None).unwrap();
        let sent = shared.ledger.send(0, first, BATCH);
        let export = otlp.export(shared.ledger.workload().request(0, first, BATCH));
        let reply = tokio::time::timeout(REQUEST_TIMEOUT, export).await;
        // An unanswered request may or may not have arrived.
        let reply = reply.unwrap_or_else(|_| Reply::Broken("timed out".to_owned()));
        shared.ledger.settle(sent, reply.outcome());
        if shared.record_write(last.elapsed(), reply) {
            last = Instant::now();
            first += BATCH;
        }
        let pause = shared.pause_millis.load(Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
}

async fn read(shared: Shared) {
    for iteration in 0.. {
        if !shared.is_running() {
            return;
        }
        let floor = shared.ledger.floor();
        let traces = shared.ledger.traces_of(TENANT);
        // The load may begin with an empty ledger.
        if traces.is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        }
        let id = traces[(mix(7, iteration) % traces.len() as u64) as usize];
        let tempo = shared.endpoints().reader();
        let response = match tokio::time::timeout(REQUEST_TIMEOUT, tempo.trace(id)).await {
            Ok(response) => response.map_err(|error| format!("{error:#}")),
            Err(_) => Err("timed out".to_owned()),
        };
        shared.record_read(id, floor, response);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Reads back every acknowledged trace; returns their number.
pub(super) async fn read_all(endpoints: &Endpoints, ledger: &Ledger) -> usize {
    let tempo = endpoints.reader();
    let (floor, traces) = (ledger.floor(), ledger.traces_of(TENANT));
    let (mut read, mut spans) = (0, Vec::new());
    for id in traces.iter().copied() {
        // Retry, because nodes may be down briefly; an error or a partial response is not a violation.
        let mut response = tempo.trace(id).await;
        for _ in 0..100 {
            if response.as_ref().is_ok_and(|response| response.partial.is_none()) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
            response = tempo.trace(id).await;
        }
        let found = flatten(response.unwrap().resource_spans);
        assert!(found.iter().all(|full| full.span.trace_id == id), "{found:?}");
        read += usize::from(!found.is_empty());
        spans.extend(found);
    }
    // Once for all traces, because each verification goes through the whole ledger.
    let verdict = ledger.verify(&ReadResult {
        floor,
        tenant: TENANT,
        traces: Some(traces.into_iter().collect()),
        spans,
    });
    assert!(verdict.is_clean() && verdict.required > 0, "{verdict}");
    read
}
