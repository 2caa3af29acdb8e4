//! Chaos test: a sequence of faults on three nodes under load, each in its own network namespace, with a faulty object
//! store.
//!
//! During a fault, writers send spans and a reader queries acknowledged ones. Afterwards all spans of the round are
//! read back. Each round prints the spans acknowledged, lost, doubled or altered, and the longest waits for an
//! acknowledgement and for a complete response, with their bounds ([`Nemesis::gap_max`]). Each node's resource usage
//! must then return to about its level before the first fault ([`Footprint`]).
//!
//! | variable | effect |
//! |---|---|
//! | `VIVACE_CHAOS` | the faults to run: `+` combines faults, a comma separates rounds |
//! | `VIVACE_CHAOS_SAMPLE` | `6@1a2b3c`: six of the rounds, chosen by that hexadecimal seed |
//! | `VIVACE_CHAOS_MINUTES` | continues for that long with pairs of faults drawn from `VIVACE_SEED` |
//! | `VIVACE_SECOND_BIN` | the binary for a rolling restart |
//!
//! Needs root for network namespaces, a small tmpfs, strace (to inject fdatasync faults) and iptables.

mod footprint;
mod nemesis;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use vivace_e2e::s3::{S3Options, S3Server};
use vivace_e2e::spans::mix;
use vivace_e2e::stores::Settings;

use super::members::Cluster;
use super::namespaces::Namespaces;
use super::reader::Reader;
use super::{GAP_SLACK, Load, SETTLE_SECONDS};
use crate::fixture::eventually;
use crate::full_disk::Disk;
use footprint::Footprint;
use nemesis::Nemesis;

/// The number of the node with a small disk.
const SMALL_DISK_NODE: usize = 2;
/// Just enough space for the node's WAL quota.
const SMALL_DISK_MIB: u32 = 320;
/// A client's timeout before it tries another node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The cluster, object store and disk into which faults are injected.
struct Harness {
    /// Dropped first, because the scratch directory cannot be removed while this is mounted.
    small_disk: Disk,
    cluster: Cluster,
    store: S3Server,
    /// The nodes' maximum resource usage before the first fault.
    before: Footprint,
    seed: u64,
    round: u64,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, strace and iptables"]
async fn each_fault_loses_nothing() {
    let mut harness = Harness::start().await;
    match std::env::var("VIVACE_CHAOS") {
        Ok(names) => {
            for round in names.split(',') {
                let faults: Vec<Nemesis> = round.split('+').map(Nemesis::named).collect();
                harness.run_round(&faults).await;
            }
        }
        Err(_) => {
            for round in rounds() {
                harness.run_round(&round).await;
            }
        }
    }
    let minutes = std::env::var("VIVACE_CHAOS_MINUTES").ok();
    let minutes: u64 = minutes.map_or(0, |text| text.parse().unwrap());
    let until = Instant::now() + Duration::from_secs(60 * minutes);
    while Instant::now() < until {
        let draw = |salt: u64| {
            let drawn = mix(harness.seed, harness.round * 2 + salt);
            Nemesis::ALL[(drawn % Nemesis::ALL.len() as u64) as usize]
        };
        let pair = [draw(0), draw(1)];
        if pair[0].combines_with(pair[1]) {
            harness.run_round(&pair).await;
        } else {
            harness.run_round(&pair[..1]).await;
        }
    }
}

/// Every single fault and one pair, or the sample of these that `VIVACE_CHAOS_SAMPLE` selects.
fn rounds() -> Vec<Vec<Nemesis>> {
    let mut rounds: Vec<Vec<Nemesis>> = Nemesis::ALL.into_iter().map(|fault| vec![fault]).collect();
    // Spans that are neither in a block nor in memory must be recovered from the WAL.
    rounds.push(vec![Nemesis::StoreUnavailable, Nemesis::KillAll]);
    if let Ok(sample) = std::env::var("VIVACE_CHAOS_SAMPLE") {
        let (count, seed) = sample.split_once('@').expect("VIVACE_CHAOS_SAMPLE is COUNT@SEED");
        let (count, seed) = (count.parse().unwrap(), u64::from_str_radix(seed, 16).unwrap());
        println!("VIVACE_CHAOS_SAMPLE={sample}");
        let mut drawn: Vec<(u64, Vec<Nemesis>)> = (0..).map(|round| mix(seed, round)).zip(rounds).collect();
        drawn.sort_unstable_by_key(|(draw, _)| *draw);
        rounds = drawn.into_iter().take(count).map(|(_, round)| round).collect();
    }
    rounds
}

impl Harness {
    async fn start() -> Self {
        let mut cluster = Cluster::new("cluster::chaos");
        let namespaces = Namespaces::create(3);
        for program in ["strace", "iptables"] {
            let found = std::process::Command::new(program).arg("-V").output();
            assert!(found.is_ok(), "{program} is not installed");
        }
        let listen = SocketAddr::new(namespaces.gateway().parse().unwrap(), 0);
        cluster.namespaces = Some(namespaces);
        let store = S3Server::start(S3Options {
            listen,
            ..S3Options::default()
        });
        let store = store.await.unwrap();
        let secrets = cluster.scratch.path().join("store");
        cluster.storage = Settings::of(&store).for_node(&secrets).unwrap();
        // Without a cache, reads hit the store's faults. Short timeouts end the retries while a request still waits.
        cluster.storage["read_cache"] = serde_json::json!("0B");
        cluster.storage["request_timeout"] = serde_json::json!("3s");
        cluster.storage["retry_budget"] = serde_json::json!("3s");
        let folder = cluster.scratch.dir(&format!("node-{SMALL_DISK_NODE}/data")).unwrap();
        let small_disk = Disk::mount(&folder, SMALL_DISK_MIB);
        for _ in 0..3 {
            cluster.grow().await;
        }
        cluster.settled(3, 3).await;
        let seed = std::env::var("VIVACE_SEED").map_or(20_261_124, |text| text.parse().unwrap());
        println!("VIVACE_SEED={seed}");
        if let Ok(bin) = std::env::var("VIVACE_SECOND_BIN") {
            cluster.second = Some(PathBuf::from(bin));
        }
        let mut harness = Self {
            small_disk,
            cluster,
            store,
            before: Footprint::default(),
            seed,
            round: 0,
        };
        harness.before = harness.footprint();
        println!("chaos: before, a node uses at most {}", harness.before);
        harness
    }

    /// The maximum usage of each resource over the running nodes.
    fn footprint(&self) -> Footprint {
        let nodes = self.cluster.running();
        let taken = nodes.map(|(number, node)| {
            let pid = node.process.id().unwrap();
            Footprint::of(pid, &self.cluster.data_dir(number))
        });
        taken.fold(Footprint::default(), Footprint::max)
    }

    /// Runs one round: injects the faults, heals them, and verifies all spans of the round.
    async fn run_round(&mut self, faults: &[Nemesis]) {
        let names: Vec<&str> = faults.iter().map(|fault| fault.name()).collect();
        let name = names.join(" + ");
        self.round += 1;
        let mut load = Load::of(&self.cluster, mix(self.seed, self.round), REQUEST_TIMEOUT);
        load.wait_for_acks(10).await;
        let reader = Reader::start(&self.cluster, &load);
        load.gap();
        for fault in faults {
            fault.inject(self, &load, &reader).await;
        }
        for fault in faults {
            fault.heal(self).await;
        }
        let blocks_reads = faults
            .iter()
            .any(|fault| fault.is_store_fault() || !fault.leaves_a_majority());
        let gap_during_fault = if blocks_reads { reader.gap() } else { Duration::ZERO };
        load.update_endpoints(&self.cluster);
        reader.update_endpoints(&self.cluster);
        self.cluster.settled(3, 3).await;
        load.wait_for_acks(10).await;
        let write_gap = load.gap();
        load.end().await;
        let read_gap = reader.gap();
        let violations = reader.end().await;
        let verdict = self.cluster.read_once(&load, &name).await;
        let leaves_a_majority = faults.iter().all(|fault| fault.leaves_a_majority());
        let gap_max: Duration = faults.iter().map(|fault| fault.gap_max() + GAP_SLACK).sum();
        // Without any leader, writes may wait for the whole fault and the following election.
        let write_gap_max = leaves_a_majority.then_some(gap_max);
        let read_gap_max = if leaves_a_majority { gap_max } else { 2 * gap_max };
        println!(
            "chaos: {name}: {} spans acknowledged, {} lost, {} doubled, {} altered, longest gap of writes {:.1} s ({}), of \
             reads {:.1} s (at most {} s{})",
            load.ledger.acknowledged(),
            verdict.lost.len(),
            verdict.doubled.len(),
            verdict.altered.len(),
            write_gap.as_secs_f64(),
            write_gap_max.map_or("not bounded".to_owned(), |max| format!("at most {} s", max.as_secs())),
            read_gap.max(gap_during_fault).as_secs_f64(),
            read_gap_max.as_secs(),
            if blocks_reads { " once it is over" } else { "" },
        );
        assert_eq!(violations, Vec::<String>::new(), "{name}");
        assert!(verdict.is_clean(), "{name}: {verdict}");
        assert!(
            write_gap_max.is_none_or(|max| write_gap < max),
            "{name}: {write_gap:?} without an acknowledgement"
        );
        assert!(
            read_gap < read_gap_max,
            "{name}: {read_gap:?} without a complete response"
        );
        eventually(
            &format!("resource usage is back at its level before {name}"),
            SETTLE_SECONDS,
            async || self.footprint().is_within_allowance_of(self.before),
        )
        .await;
        println!("chaos: {name}: afterwards, a node uses at most {}", self.footprint());
    }
}
