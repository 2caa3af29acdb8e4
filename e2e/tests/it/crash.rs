//! Crash recovery: after many `kill -9`s under load, every acknowledged span is stored exactly once, and no span
//! appears that was never sent.
//!
//! Four writers for two tenants send over both transports, and resend some acknowledged batches. At a moment drawn from
//! the seed, the node is killed and restarted on the same data directory. `VIVACE_CRASHES` sets the number of crashes;
//! `VIVACE_SEED` repeats a run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::json;
use tokio::task::JoinSet;
use vivace_e2e::client::{Otlp, Reply};
use vivace_e2e::ledger::{Ledger, LedgerViolations};
use vivace_e2e::process::Node;
use vivace_e2e::s3::{Availability, Op, Rule, S3Options, S3Server, Toxic};
use vivace_e2e::spans::{Workload, mix};
use vivace_e2e::stores::Settings;

use crate::fixture::{Fixture, eventually, fixture, is_parquet, read_available, read_everything, send};

const TENANTS: [&str; 2] = ["team-a", "team-b"];
const WRITERS: u16 = 4;
/// Spans per request.
const BATCH: u64 = 40;
/// One in this many acknowledged batches is resent.
const RESEND_EVERY: u64 = 10;
/// The minimum and maximum number of acknowledgements before each crash.
const ACKS_BEFORE_CRASH: (u64, u64) = (5, 40);

fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name)
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(default)
}

/// Ten include two reads between crashes and two rounds without a store.
fn crashes() -> u64 {
    env_number("VIVACE_CRASHES", 10)
}

fn tenancy() -> serde_json::Value {
    json!({"multitenancy_enabled": true, "tenants_auto": true})
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn crashes_lose_nothing_on_a_local_folder() {
    let fixture = fixture("crash::folder", json!({"tenancy": tenancy()}));
    let run = Run::new(&fixture);
    for round in 0..crashes() {
        run.write_and_crash(&fixture, round, Store::Healthy).await;
    }
    run.assert_everything(&fixture).await;
    assert!(
        !fixture.parquet_files().is_empty(),
        "the test must cover flushed blocks"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn crashes_lose_nothing_on_a_failing_object_store() {
    let server = S3Server::start(S3Options {
        seed: seed(),
        ..S3Options::default()
    })
    .await
    .unwrap();
    let mut fixture = fixture("crash::toxic_s3", json!({"tenancy": tenancy()}));
    let mut storage = Settings::of(&server)
        .for_node(&fixture.scratch.path().join("secrets"))
        .unwrap();
    // Failures are common here, so the usual timeouts would only prolong the test.
    storage["retry_budget"] = json!("2s");
    storage["request_timeout"] = json!("5s");
    fixture.options.settings["storage"] = storage;

    let run = Run::new(&fixture);
    for round in 0..crashes() {
        // Bootstrapping a cluster needs a working store; later starts must also cope with a failing one.
        if round > 0 {
            server.toxics().set(faults());
        }
        // In every fourth round the store is unreachable.
        let is_unreachable = round % 4 == 3;
        server.toxics().set_availability(if is_unreachable {
            Availability::Refusing
        } else {
            Availability::Up
        });
        let store = if is_unreachable {
            Store::Unreachable
        } else {
            Store::Failing
        };
        run.write_and_crash(&fixture, round, store).await;
    }
    server.toxics().heal();
    server.reachable(true).await;
    run.assert_everything(&fixture).await;
    let objects = server.memory().objects(server.bucket(), "");
    assert!(
        objects.iter().any(|(_, object)| is_parquet(&object.data)),
        "the test must cover flushed blocks"
    );
}

/// All kinds of store faults at once.
fn faults() -> Vec<Rule> {
    vec![
        Rule::always(&[], Toxic::Latency { ms: 1, jitter_ms: 30 }),
        Rule::sometimes(&[], 0.05, Toxic::slow_down()),
        Rule::sometimes(&[], 0.03, Toxic::internal()),
        Rule::sometimes(&[], 0.02, Toxic::DropRequest),
        Rule::sometimes(
            &[Op::Put, Op::CompleteMultipart, Op::UploadPart, Op::Delete],
            0.10,
            Toxic::DropReply,
        ),
        Rule::sometimes(&[Op::Get], 0.05, Toxic::TruncateBody { keep_percent: 60 }),
        Rule::sometimes(&[Op::Get], 0.05, Toxic::FlipBit),
        Rule::sometimes(&[Op::List], 0.5, Toxic::StaleList { mutations: 3 }),
    ]
}

fn seed() -> u64 {
    env_number("VIVACE_SEED", 20_261_122)
}

#[derive(Clone, Copy)]
enum Store {
    Healthy,
    Failing,
    Unreachable,
}

struct Run {
    ledger: Arc<Ledger>,
    /// The next sequence number of each writer.
    next: Arc<[AtomicU64; WRITERS as usize]>,
}

impl Run {
    fn new(fixture: &Fixture) -> Self {
        let workload = Workload::starting_now(seed());
        println!("VIVACE_SEED={}", workload.seed());
        let tenants = (0..WRITERS).map(|client| (client, tenant_of(client).to_owned()));
        let ledger = Ledger::new(workload, tenants)
            .logging_to(&fixture.scratch.path().join("ledger.jsonl"))
            .unwrap();
        Self {
            ledger: Arc::new(ledger),
            next: Arc::new([const { AtomicU64::new(0) }; WRITERS as usize]),
        }
    }

    /// Starts the node, checks the state after the last crash, writes for a while, kills it.
    async fn write_and_crash(&self, fixture: &Fixture, round: u64, store: Store) {
        let mut node = fixture.start().await;
        let draw = mix(self.ledger.workload().seed(), round);
        // A full read takes longer than the time between crashes; a few suffice to find the crash that broke something.
        if round % 5 == 4 {
            let when = format!("after {round} crashes");
            match store {
                Store::Healthy => self.assert_clean(&node, &when).await,
                Store::Failing => self.assert_complete_responses_clean(&node, &when).await,
                // Each of thousands of reads would wait until its retries are exhausted.
                Store::Unreachable => LedgerViolations::default(),
            };
        }
        let until = ACKS_BEFORE_CRASH.0 + draw % (ACKS_BEFORE_CRASH.1 - ACKS_BEFORE_CRASH.0);
        let acknowledged = Arc::new(AtomicU64::new(0));
        let mut writers = JoinSet::new();
        for client in 0..WRITERS {
            writers.spawn(write(
                self.clone_handles(),
                client,
                addresses(&node),
                Arc::clone(&acknowledged),
            ));
        }
        eventually(&format!("{until} acknowledgements in round {round}"), 60, async || {
            acknowledged.load(Ordering::Relaxed) >= until
        })
        .await;
        node.process.kill().await.unwrap();
        node.assert_no_panic().unwrap();
        while let Some(writer) = writers.join_next().await {
            writer.unwrap();
        }
    }

    async fn assert_everything(&self, fixture: &Fixture) {
        let node = fixture.start().await;
        self.assert_clean(&node, "after the last crash").await;
        node.stop().await.unwrap();
        let node = fixture.start().await;
        let verdict = self.assert_clean(&node, "after a graceful restart").await;
        println!("{verdict}");
        assert_eq!(verdict.required, self.ledger.acknowledged());
        node.stop().await.unwrap();
    }

    async fn assert_clean(&self, node: &Node, when: &str) -> LedgerViolations {
        let mut sum = LedgerViolations::default();
        for tenant in TENANTS {
            let verdict = read_everything(node, &self.ledger, tenant).await;
            sum.absorb(verdict.unwrap_or_else(|error| panic!("{when}: {error:#}")));
        }
        assert!(
            sum.is_clean(),
            "{when}, VIVACE_SEED={}: {sum}",
            self.ledger.workload().seed()
        );
        sum
    }

    /// Complete responses must be correct, and all others must report missing data.
    async fn assert_complete_responses_clean(&self, node: &Node, when: &str) -> LedgerViolations {
        let (mut sum, mut missing) = (LedgerViolations::default(), 0);
        for tenant in TENANTS {
            let (verdict, left_out) = read_available(node, &self.ledger, tenant).await.unwrap();
            sum.absorb(verdict);
            missing += left_out;
        }
        println!("{when}: {sum}; {missing} traces without a complete response");
        assert!(
            sum.is_clean(),
            "{when}, VIVACE_SEED={}: {sum}",
            self.ledger.workload().seed()
        );
        sum
    }

    fn clone_handles(&self) -> Self {
        Self {
            ledger: Arc::clone(&self.ledger),
            next: Arc::clone(&self.next),
        }
    }
}

fn tenant_of(client: u16) -> &'static str {
    TENANTS[usize::from(client) % TENANTS.len()]
}

fn addresses(node: &Node) -> (String, String) {
    (node.otlp_grpc_url(), node.otlp_http_url())
}

/// Writes until the connection to the node breaks.
async fn write(run: Run, client: u16, (grpc, http): (String, String), acknowledged: Arc<AtomicU64>) {
    let tenant = Some(tenant_of(client));
    let mut otlp = if client < WRITERS / 2 {
        Otlp::grpc(&grpc, tenant)
    } else {
        Otlp::http(&http, tenant)
    }
    .unwrap();
    let next = &run.next[usize::from(client)];
    loop {
        let first = next.fetch_add(BATCH, Ordering::Relaxed);
        match send(&mut otlp, &run.ledger, client, first, BATCH).await {
            Reply::Accepted => {
                acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            Reply::Broken(_) => return,
            Reply::Busy(_) => tokio::time::sleep(std::time::Duration::from_millis(50)).await,
            refused @ (Reply::Refused(_) | Reply::Partial { .. }) => panic!("client {client} at {first}: {refused:?}"),
        }
        if (first / BATCH).is_multiple_of(RESEND_EVERY) {
            // A client whose acknowledgement was lost resends the batch, which must not be stored twice.
            send(&mut otlp, &run.ledger, client, first, BATCH).await;
        }
    }
}
