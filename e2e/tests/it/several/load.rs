//! A writer and a reader that go on whatever becomes of the pods, through the Services and by new connections, as many small
//! clients would.
//!
//! An answer is complete, marked as partial, or missing (the connection broke, or an error came). A complete one is
//! checked against the spans acknowledged before the query; any error in it fails the test.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use vivace_e2e::client::{Otlp, Reply, Tempo, TraceAnswer};
use vivace_e2e::ledger::{Floor, Ledger, Reading};
use vivace_e2e::spans::{flatten, mix};

use super::{LONG, TENANT};

/// Spans of one request.
const BATCH: u64 = 10;
/// Between two requests.
const PAUSE_MILLIS: u64 = 150;
/// A client's request timeout.
const PATIENCE: Duration = Duration::from_secs(5);

/// The clients' observations since the last check.
#[derive(Debug, Default)]
pub(crate) struct Met {
    pub(super) write_gap: Duration,
    pub(super) writes_refused: Vec<String>,
    complete: u32,
    partial: u32,
    pub(super) unanswered: Vec<String>,
    wrong: Vec<String>,
}

pub(crate) struct Load {
    pub(super) ledger: Arc<Ledger>,
    is_over: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    pause_millis: Arc<AtomicU64>,
    met: Arc<Mutex<Met>>,
    looked: Mutex<Instant>,
    urls: Arc<Mutex<[String; 2]>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Load {
    /// Goes on with the ledger from the span `first` on; spans go through the first URL, queries through the other.
    pub(super) fn start(ledger: Arc<Ledger>, first: u64, urls: [String; 2]) -> Self {
        let mut load = Self {
            ledger,
            is_over: Arc::default(),
            acknowledged: Arc::default(),
            pause_millis: Arc::new(AtomicU64::new(PAUSE_MILLIS)),
            met: Arc::default(),
            looked: Mutex::new(Instant::now()),
            urls: Arc::new(Mutex::new(urls)),
            tasks: Vec::new(),
        };
        load.tasks.push(tokio::spawn(write(load.hands(), first)));
        load.tasks.push(tokio::spawn(read(load.hands())));
        load
    }

    fn hands(&self) -> Hands {
        Hands {
            ledger: self.ledger.clone(),
            is_over: self.is_over.clone(),
            acknowledged: self.acknowledged.clone(),
            pause_millis: self.pause_millis.clone(),
            met: self.met.clone(),
            urls: self.urls.clone(),
        }
    }

    /// Recreated Services have other addresses.
    pub(super) fn finds(&self, urls: [String; 2]) {
        *self.urls.lock().unwrap() = urls;
    }

    /// Waits until so many more requests were acknowledged.
    pub(crate) async fn goes_on(&self, requests: u64) {
        let until = self.acknowledged.load(Ordering::Relaxed) + requests;
        let deadline = Instant::now() + LONG;
        while self.acknowledged.load(Ordering::Relaxed) < until {
            assert!(Instant::now() < deadline, "nothing is acknowledged any more");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The clients' observations since the last call. Wrong answers end the test.
    pub(crate) async fn met(&self, what: &str) -> Met {
        self.goes_on(5).await;
        let met = std::mem::take(&mut *self.met.lock().unwrap());
        let took = std::mem::replace(&mut *self.looked.lock().unwrap(), Instant::now()).elapsed();
        println!(
            "{what} ({:.0} s): longest time without an acknowledgement {:.1} s, {} writes to be sent again; {} complete answers, {} marked \
             partial, {} without an answer",
            took.as_secs_f64(),
            met.write_gap.as_secs_f64(),
            met.writes_refused.len(),
            met.complete,
            met.partial,
            met.unanswered.len()
        );
        assert!(met.wrong.is_empty(), "{what}: {:#?}", met.wrong);
        met
    }

    /// Reduces the write rate to a tenth.
    pub(super) fn slow_down(&self) {
        self.pause_millis.store(10 * PAUSE_MILLIS, Ordering::Relaxed);
    }

    pub(super) async fn end(self) {
        self.is_over.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
    }
}

/// State shared with the client tasks.
struct Hands {
    ledger: Arc<Ledger>,
    is_over: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    pause_millis: Arc<AtomicU64>,
    met: Arc<Mutex<Met>>,
    urls: Arc<Mutex<[String; 2]>>,
}

impl Hands {
    fn url(&self, index: usize) -> String {
        self.urls.lock().unwrap()[index].clone()
    }

    fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    /// Records an answer and the time since the last acknowledgement; returns whether it is an acknowledgement.
    fn has_written(&self, waited: Duration, reply: Reply) -> bool {
        let mut met = self.met.lock().unwrap();
        met.write_gap = met.write_gap.max(waited);
        match reply {
            Reply::Accepted => {
                self.acknowledged.fetch_add(1, Ordering::Relaxed);
                return true;
            }
            Reply::Busy(why) | Reply::Broken(why) => met.writes_refused.push(why),
            refused => panic!("{refused:?}"),
        }
        false
    }

    fn has_read(&self, id: [u8; 16], floor: Floor, answer: Result<TraceAnswer, String>) {
        let mut met = self.met.lock().unwrap();
        let answer = match answer {
            Err(why) => return met.unanswered.push(why),
            Ok(answer) => answer,
        };
        if answer.partial.is_some() {
            met.partial += 1;
            return;
        }
        met.complete += 1;
        let verdict = self.ledger.verify(&Reading {
            floor,
            tenant: TENANT,
            traces: Some([id].into()),
            spans: flatten(answer.resource_spans),
        });
        if !verdict.is_clean() {
            met.wrong.push(verdict.to_string());
        }
    }
}

async fn write(hands: Hands, mut first: u64) {
    let mut last = Instant::now();
    while hands.goes_on() {
        let mut otlp = Otlp::grpc(&hands.url(0), None).unwrap();
        let sent = hands.ledger.send(0, first, BATCH);
        let export = otlp.export(hands.ledger.workload().request(0, first, BATCH));
        let reply = tokio::time::timeout(PATIENCE, export).await;
        // An unanswered request may or may not have arrived.
        let reply = reply.unwrap_or_else(|_| Reply::Broken("no answer in time".to_owned()));
        hands.ledger.settle(sent, reply.outcome());
        if hands.has_written(last.elapsed(), reply) {
            last = Instant::now();
            first += BATCH;
        }
        let pause = hands.pause_millis.load(Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
}

async fn read(hands: Hands) {
    for turn in 0.. {
        if !hands.goes_on() {
            return;
        }
        let floor = hands.ledger.floor();
        let traces = hands.ledger.traces_of(TENANT);
        let id = traces[(mix(7, turn) % traces.len() as u64) as usize];
        let tempo = Tempo::new(&hands.url(1), None).unwrap();
        let answer = match tokio::time::timeout(PATIENCE, tempo.trace(id)).await {
            Ok(answer) => answer.map_err(|error| format!("{error:#}")),
            Err(_) => Err("no answer in time".to_owned()),
        };
        hands.has_read(id, floor, answer);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Reads back every acknowledged trace; returns their number.
pub(super) async fn read_all(url: &str, ledger: &Ledger) -> usize {
    let tempo = Tempo::new(url, None).unwrap();
    let mut read = 0;
    for id in ledger.traces_of(TENANT) {
        let floor = ledger.floor();
        // Some or all nodes may be down briefly; an error or a partial answer is not a wrong one.
        let mut answer = tempo.trace(id).await;
        for _ in 0..100 {
            if answer.as_ref().is_ok_and(|answer| answer.partial.is_none()) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
            answer = tempo.trace(id).await;
        }
        let verdict = ledger.verify(&Reading {
            floor,
            tenant: TENANT,
            traces: Some([id].into()),
            spans: flatten(answer.unwrap().resource_spans),
        });
        assert!(verdict.is_clean(), "{verdict}");
        read += usize::from(verdict.required > 0);
    }
    assert!(read > 0);
    read
}
