//! One fault after the other on three nodes under load, each on its own link, with a store that can be broken.
//!
//! While a fault lasts, writers send and a reader queries acknowledged spans; after it everything of that round is read
//! back. A line for each fault gives the spans acknowledged, those lost, doubled or altered, and the longest time
//! without an acknowledgement and without a complete answer, each with its bound ([`Nemesis::gap_max`]). Then every
//! node takes about as much of its machine as before the first fault ([`Footprint`]).
//!
//! | variable | effect |
//! |---|---|
//! | `VIVACE_CHAOS` | the only faults to try: together with `+`, one after the other with a comma |
//! | `VIVACE_CHAOS_SAMPLE` | `6@1a2b3c`: six rounds of all, chosen by that hexadecimal number |
//! | `VIVACE_CHAOS_MINUTES` | goes on for so long with pairs of faults drawn from `VIVACE_SEED` |
//! | `VIVACE_SECOND_BIN` | the program of a rolling restart |
//!
//! Needs root: network namespaces, a small file system, strace for the calls of the disk, and iptables.

mod footprint;
mod nemesis;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use vivace_e2e::s3::{S3Options, S3Server};
use vivace_e2e::skip::{Unavailable, skipped};
use vivace_e2e::spans::mix;
use vivace_e2e::stores::Settings;

use super::members::Cluster;
use super::namespaces::Namespaces;
use super::reader::Reader;
use super::{BUSY, Load, SOON};
use crate::fixture::eventually;
use crate::full_disk::Disk;
use footprint::Footprint;
use nemesis::Nemesis;

const TEST: &str = "cluster::chaos";
/// The node on a small disk.
const SMALL: usize = 2;
/// Room for its log with its quota, and no more.
const SMALL_MIB: u32 = 320;
/// A client's timeout before it tries another node.
const PATIENCE: Duration = Duration::from_secs(5);

/// A cluster that can be hurt.
struct Stage {
    /// Let go of first, so that the folder it is in can be removed.
    small: Disk,
    cluster: Cluster,
    store: S3Server,
    /// The most that a node took of its machine before the first fault.
    before: Footprint,
    seed: u64,
    round: u64,
}

#[tokio::test(flavor = "multi_thread")]
async fn each_fault_loses_nothing() {
    let Some(mut stage) = Stage::set().await else {
        return;
    };
    match std::env::var("VIVACE_CHAOS") {
        Ok(names) => {
            for round in names.split(',') {
                let faults: Vec<Nemesis> = round.split('+').map(Nemesis::named).collect();
                stage.suffer(&faults).await;
            }
        }
        Err(_) => {
            for round in rounds() {
                stage.suffer(&round).await;
            }
        }
    }
    let minutes = std::env::var("VIVACE_CHAOS_MINUTES").ok();
    let minutes: u64 = minutes.map_or(0, |text| text.parse().unwrap());
    let until = Instant::now() + Duration::from_secs(60 * minutes);
    while Instant::now() < until {
        let draw = |salt: u64| {
            let drawn = mix(stage.seed, stage.round * 2 + salt);
            Nemesis::ALL[(drawn % Nemesis::ALL.len() as u64) as usize]
        };
        let pair = [draw(0), draw(1)];
        if pair[0].goes_with(pair[1]) {
            stage.suffer(&pair).await;
        } else {
            stage.suffer(&pair[..1]).await;
        }
    }
}

/// Every fault alone and one pair, or the sample of them that `VIVACE_CHAOS_SAMPLE` asks for.
fn rounds() -> Vec<Vec<Nemesis>> {
    let mut rounds: Vec<Vec<Nemesis>> = Nemesis::ALL.into_iter().map(|fault| vec![fault]).collect();
    // Spans in neither a block nor memory must be recovered from the log.
    rounds.push(vec![Nemesis::StoreAway, Nemesis::KillAll]);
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

impl Stage {
    async fn set() -> Option<Self> {
        let mut cluster = Cluster::new(TEST)?;
        let no = |why: &str| {
            skipped(TEST, &Unavailable(why.to_owned()));
            None
        };
        let Some(namespaces) = Namespaces::make(3) else {
            return no("network namespaces cannot be made here");
        };
        for program in ["strace", "iptables"] {
            if std::process::Command::new(program).arg("-V").output().is_err() {
                return no(&format!("there is no {program}"));
            }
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
        // Makes reads hit the store's faults, and lets failures end while a request waits.
        cluster.storage["read_cache"] = serde_json::json!("0B");
        cluster.storage["request_timeout"] = serde_json::json!("3s");
        cluster.storage["retry_budget"] = serde_json::json!("3s");
        let folder = cluster.scratch.dir(&format!("node-{SMALL}/data")).unwrap();
        let small = match Disk::mount(&folder, SMALL_MIB) {
            Ok(small) => small,
            Err(reason) => {
                skipped(TEST, &reason);
                return None;
            }
        };
        for _ in 0..3 {
            cluster.grow().await;
        }
        cluster.settled(3, 3).await;
        let seed = std::env::var("VIVACE_SEED").map_or(20_261_124, |text| text.parse().unwrap());
        println!("VIVACE_SEED={seed}");
        if let Ok(bin) = std::env::var("VIVACE_SECOND_BIN") {
            cluster.second = Some(PathBuf::from(bin));
        }
        let mut stage = Self {
            small,
            cluster,
            store,
            before: Footprint::default(),
            seed,
            round: 0,
        };
        stage.before = stage.footprint();
        println!("chaos: before, a node takes at most {}", stage.before);
        Some(stage)
    }

    /// The most that a node takes of its machine, of each thing.
    fn footprint(&self) -> Footprint {
        let nodes = self.cluster.running();
        let taken = nodes.map(|(number, node)| {
            let pid = node.process.id().unwrap();
            Footprint::of(pid, &self.cluster.data_dir(number))
        });
        taken.fold(Footprint::default(), Footprint::max)
    }

    /// One round: faults, then healing, then everything of this round is read.
    async fn suffer(&mut self, faults: &[Nemesis]) {
        let names: Vec<&str> = faults.iter().map(|fault| fault.name()).collect();
        let name = names.join(" + ");
        self.round += 1;
        let mut load = Load::of(&self.cluster, mix(self.seed, self.round), PATIENCE);
        load.goes_on(10).await;
        let reader = Reader::start(&self.cluster, &load);
        load.gap();
        for fault in faults {
            fault.strike(self, &load, &reader).await;
        }
        for fault in faults {
            fault.heal(self).await;
        }
        let keep_from_reading = faults
            .iter()
            .any(|fault| fault.is_of_the_store() || !fault.leaves_a_majority());
        let excused = if keep_from_reading {
            reader.gap()
        } else {
            Duration::ZERO
        };
        load.now_at(&self.cluster);
        reader.now_at(&self.cluster);
        self.cluster.settled(3, 3).await;
        load.goes_on(10).await;
        let write_gap = load.gap();
        load.end().await;
        let read_gap = reader.gap();
        let complaints = reader.end().await;
        let verdict = self.cluster.read_once(&load, &name).await;
        let leaves_a_majority = faults.iter().all(|fault| fault.leaves_a_majority());
        let gap_max: Duration = faults.iter().map(|fault| fault.gap_max() + BUSY).sum();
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
            read_gap.max(excused).as_secs_f64(),
            read_gap_max.as_secs(),
            if keep_from_reading { " once it is over" } else { "" },
        );
        assert_eq!(complaints, Vec::<String>::new(), "{name}");
        assert!(verdict.is_clean(), "{name}: {verdict}");
        assert!(
            write_gap_max.is_none_or(|max| write_gap < max),
            "{name}: {write_gap:?} without an acknowledgement"
        );
        assert!(
            read_gap < read_gap_max,
            "{name}: {read_gap:?} without a complete answer"
        );
        eventually(&format!("nodes take what they took before {name}"), SOON, async || {
            self.footprint().is_back_at(self.before)
        })
        .await;
        println!("chaos: {name}: afterwards, a node takes at most {}", self.footprint());
    }
}
