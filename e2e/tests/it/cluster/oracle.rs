//! Runs the oracle against three real nodes: every complete answer is judged while late spans, parts, copies and links
//! arrive, the bucket is slow, and faults overlap.
//!
//! `VIVACE_SEED` chooses the data and the faults, `VIVACE_ORACLE_SECONDS` the length of the run with faults.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use oracle::{Answer, Batch, Form, Oracle, Question};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::s3::{Op, Rule, S3Options, S3Server, Toxic};
use vivace_e2e::spans::mix;
use vivace_e2e::stores::Settings;

use super::members::Cluster;
use super::namespaces::Namespaces;

const TRACE_EVERY: Duration = Duration::from_millis(50);
/// Several flushes long.
const LATE_MILLIS: u64 = 8_000;
const READERS: usize = 4;
const WRITES_MAX: usize = 32;
/// Complete answers that are judged after all has settled.
const LAST_ANSWERS: u64 = 100;

struct Run {
    oracle: Mutex<Oracle>,
    /// Each node's OTLP and query URLs, which its restarts keep.
    urls: Vec<(String, String)>,
    requests: AtomicU64,
    judged: AtomicU64,
    violations: Mutex<Vec<String>>,
    has_new_traces: AtomicBool,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn complete_answers_are_right_while_spans_arrive() {
    run(Cluster::new("cluster::oracle"), Duration::from_secs(15)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn complete_answers_are_right_under_overlapping_faults() {
    let mut cluster = Cluster::new("cluster::oracle_with_faults");
    cluster.namespaces = Some(Namespaces::create(3));
    run(cluster, Duration::from_secs(variable("VIVACE_ORACLE_SECONDS", 300))).await;
}

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// A cluster with namespaces gets faults.
async fn run(mut cluster: Cluster, length: Duration) {
    let seed = variable("VIVACE_SEED", 20_261_227);
    println!("VIVACE_SEED={seed}");
    let ip = cluster
        .namespaces
        .as_ref()
        .map_or("127.0.0.1".to_owned(), Namespaces::gateway);
    let options = S3Options {
        listen: SocketAddr::new(ip.parse().unwrap(), 0),
        ..S3Options::default()
    };
    let store = S3Server::start(options).await.unwrap();
    cluster.storage = Settings::of(&store)
        .for_node(&cluster.scratch.path().join("store"))
        .unwrap();
    cluster.sections = vec![
        ("tenancy", json!({"multitenancy_enabled": true})),
        ("compaction", json!({"interval": "3s", "window": "1m"})),
    ];
    for _ in 0..3 {
        cluster.grow().await;
    }
    cluster.settled(3, 3).await;
    store.toxics().set(vec![slow_reads()]);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let run = Arc::new(Run {
        oracle: Mutex::new(Oracle::new(seed, now, LATE_MILLIS)),
        urls: cluster
            .running()
            .map(|(_, node)| (node.otlp_http_url(), node.http_url()))
            .collect(),
        requests: AtomicU64::new(0),
        judged: AtomicU64::new(0),
        violations: Mutex::default(),
        has_new_traces: AtomicBool::new(true),
    });
    let (writer, mut readers) = (tokio::spawn(Arc::clone(&run).write()), JoinSet::new());
    (0..READERS).for_each(|_| drop(readers.spawn(Arc::clone(&run).read())));
    let (begun, mut round) = (Instant::now(), 0);
    while begun.elapsed() < length {
        round += 1;
        tokio::time::sleep(Duration::from_secs(5)).await;
        if cluster.namespaces.is_some() {
            overlapping_faults(&mut cluster, &store, mix(seed, round)).await;
        }
    }
    run.has_new_traces.store(false, Ordering::Relaxed);
    writer.await.unwrap();
    let wanted = run.judged.load(Ordering::Relaxed) + LAST_ANSWERS;
    let has_judged = async || run.judged.load(Ordering::Relaxed) >= wanted;
    crate::fixture::eventually("answers are complete", super::SETTLE_SECONDS, has_judged).await;
    readers.shutdown().await;
    println!("{wanted} complete answers were judged");
    assert_eq!(*run.violations.lock().unwrap(), [""; 0]);
    cluster.running().for_each(|(_, node)| node.assert_no_panic().unwrap());
}

/// Keeps queries in flight while spans arrive.
fn slow_reads() -> Rule {
    Rule::always(&[Op::Get], Toxic::Latency { ms: 20, jitter_ms: 130 })
}

/// Injects the faults that the bits of `draw` choose, and ends them: one of a process, one of the network, one of the store.
async fn overlapping_faults(cluster: &mut Cluster, store: &S3Server, draw: u64) {
    let choice = |byte: usize, count: u8| usize::from(draw.to_le_bytes()[byte] % count);
    let (node, from) = (choice(0, 3), choice(1, 3));
    let (next, last) = ((from + 1) % 3, (from + 2) % 3);
    let isolated = [(from, next), (next, from), (from, last), (last, from)];
    let cuts = &isolated[..[0, 0, 1, 2, 4][choice(2, 5)]];
    let toxic = [Toxic::slow_down(), Toxic::DropReply].into_iter().nth(choice(3, 5));
    println!(
        "faults: process {} of node {node}, cuts {cuts:?}, store {toxic:?}",
        choice(4, 5)
    );
    cuts.iter()
        .for_each(|(from, to)| cluster.namespaces.as_ref().unwrap().cut(*from, *to));
    toxic
        .into_iter()
        .for_each(|toxic| store.toxics().add(Rule::sometimes(&[Op::Get, Op::Put], 0.4, toxic)));
    match choice(4, 5) {
        0 => cluster.kill(node).await,
        1 => cluster.stop(node).await,
        2 => cluster.node(node).process.signal(Signal::STOP).unwrap(),
        _ => {}
    }
    tokio::time::sleep(Duration::from_secs([1, 4, 8, 12][choice(5, 4)])).await;
    cuts.iter()
        .for_each(|(from, to)| cluster.namespaces.as_ref().unwrap().heal(*from, *to));
    store.toxics().set(vec![slow_reads()]);
    match choice(4, 5) {
        0 | 1 => cluster.start(node).await,
        2 => cluster.node(node).process.signal(Signal::CONT).unwrap(),
        _ => {}
    }
}

impl Run {
    /// The URLs of the nodes in turn.
    fn next_urls(&self) -> &(String, String) {
        &self.urls[self.requests.fetch_add(1, Ordering::Relaxed) as usize % self.urls.len()]
    }

    /// Returns when every piece is acknowledged.
    async fn write(self: Arc<Self>) {
        let (begun, mut writes) = (Instant::now(), JoinSet::new());
        while self.has_new_traces.load(Ordering::Relaxed) || !self.oracle.lock().unwrap().has_sent_all() {
            tokio::time::sleep(TRACE_EVERY).await;
            if writes.len() >= WRITES_MAX {
                writes.join_next().await.unwrap().unwrap();
            }
            let (now, mut oracle) = (begun.elapsed().as_millis() as u64, self.oracle.lock().unwrap());
            if self.has_new_traces.load(Ordering::Relaxed) {
                oracle.add_trace(now);
            }
            for batch in oracle.due(now) {
                writes.spawn(Arc::clone(&self).send(batch));
            }
            while let Some(sent) = writes.try_join_next() {
                sent.unwrap();
            }
        }
        writes.join_all().await;
    }

    async fn send(self: Arc<Self>, batch: Batch) {
        for _ in 0..1000 {
            let mut client = Otlp::http(&self.next_urls().0, Some(batch.tenant)).unwrap();
            match client.export(batch.request.clone()).await {
                Reply::Accepted => return self.oracle.lock().unwrap().acknowledge(&batch),
                Reply::Busy(_) | Reply::Broken(_) => tokio::time::sleep(Duration::from_millis(300)).await,
                refusal => panic!("{refusal:?}"),
            }
        }
        panic!("no node acknowledges a batch");
    }

    async fn read(self: Arc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let Some(question) = self.oracle.lock().unwrap().question() else {
                continue;
            };
            let tempo = Tempo::new(&self.next_urls().1, Some(question.tenant)).unwrap();
            let wrong = match ask(&tempo, &question).await {
                Ok(Some(answer)) => {
                    self.judged.fetch_add(1, Ordering::Relaxed);
                    self.oracle.lock().unwrap().check(&question, &answer).err()
                }
                Ok(None) => None,
                // Faults do not make a request invalid.
                Err(error) => {
                    Some(format!("{error:#}")).filter(|error| error.contains(": 400 ") || error.contains(": 500 "))
                }
            };
            self.violations.lock().unwrap().extend(wrong);
        }
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// `None`: the answer is marked as partial.
pub(crate) async fn ask(tempo: &Tempo, question: &Question) -> anyhow::Result<Option<Answer>> {
    let (path, text, more): (_, _, &[_]) = match &question.form {
        Form::Trace(id) => {
            let trace = tempo.trace(*id).await?;
            return Ok(trace.partial.is_none().then_some(Answer::Trace(trace.resource_spans)));
        }
        Form::Search(text) => ("/api/search", text, &[("limit", "1000"), ("spss", "100")]),
        Form::Count(text) => ("/api/metrics/query", text, &[]),
        Form::Values(text) => ("/api/v2/search/tag/span.u/values", text, &[]),
    };
    let (start, end) = (
        question.unix_seconds.start.to_string(),
        question.unix_seconds.end.to_string(),
    );
    let path = vivace_e2e::client::with_query(
        path,
        &[&[("q", text.as_str()), ("start", &start), ("end", &end)], more].concat(),
    )?;
    let response = tempo.get(&path, "application/json").await?;
    let (status, is_partial) = (response.status(), response.headers().contains_key("x-vivace-partial"));
    let body = response.text().await?;
    anyhow::ensure!(status.is_success(), "GET {path}: {status}: {body}");
    let body: Value = serde_json::from_str(&body).context(body)?;
    let number = |text: &Value, radix| u64::from_str_radix(text.as_str().unwrap_or_default(), radix).unwrap_or(0);
    let answer = match question.form {
        Form::Count(_) => {
            let name = |series: &Value| series["labels"][0]["value"]["stringValue"].as_str().map(str::to_owned);
            let count = |series: &Value| {
                (
                    name(series).unwrap_or_default(),
                    series["value"].as_f64().unwrap_or(0.0) as u64,
                )
            };
            Answer::Counts(list(&body["series"]).map(count).collect())
        }
        Form::Values(_) => Answer::Spans(list(&body["tagValues"]).map(|tag| number(&tag["value"], 10)).collect()),
        Form::Search(_) | Form::Trace(_) => {
            let sets = list(&body["traces"]).flat_map(|trace| list(&trace["spanSets"]));
            Answer::Spans(
                sets.flat_map(|set| list(&set["spans"]))
                    .map(|span| number(&span["spanID"], 16))
                    .collect(),
            )
        }
    };
    Ok((!is_partial && body["status"] != "PARTIAL").then_some(answer))
}
