//! Deterministic simulation testing: whole nodes in one process. Each seed is one reproducible scenario.
//!
//! ```text
//! vivace-sim --seed 7          one run; exit code 1 and the reason if an invariant is violated
//! vivace-sim --seed 7 -v       the same, and prints every event; -vv also every message and write
//! vivace-sim --seeds 0..40     many runs, each in a process of its own
//! vivace-sim --seed 7 --twice  two runs, which must have the same fingerprint
//! vivace-sim --ownership       with any of those: only the contest of clusters for a prefix
//! vivace-sim --seeded-bugs     each seeded bug, and the seed that finds it; needs `--features seeded-bugs`
//! ```
//!
//! **Real**: the node from `Node::open_on` on, with everything in it: writer, router, proposal batchers, Raft (openraft
//! over our log store, state machines and snapshots), the log and its recovery, peers' transport, members, shard
//! map, generations, flushes, catalog, merges, mirrors of tails, queries by trace and counts. **Simulated**: time
//! ([`host`], [`world`], [`clock`]), randomness ([`entropy`]), the network ([`net`]), the disk under log and snapshots
//! (`wal::SimVfs`), the object store ([`bucket`]), and the fault schedule ([`scenario`]).
//!
//! **Invariants checked** (`I` numbers as in docs/operate/failure-modes.md and docs/development/design/cluster.md),
//! by [`client`] and at the end by [`run`]:
//! - I1 acknowledged spans are in every answer that is marked complete; I2 once; I3 unaltered; I4 nothing that was
//!   never sent, and a span once seen stays; I5 no span of another trace or tenant;
//! - I6 an incomplete answer is marked partial, and none is incomplete after the faults end; I7 after the faults end, every
//!   write is accepted and every query answered within a bound;
//! - I8 the catalog names only objects that are there with their size; I2 also in storage: blocks hold every span once;
//! - I9 an object that holds no block is deleted from the store once it is old, and nothing else is;
//! - I10 a log purges only entries that blocks cover, and blocks cover only committed entries;
//! - I11 members that applied the same entry of the ring have the same state, and members of a shard the same entries;
//! - I14 metrics from spans count a committed span at one node only, and every one while no node is killed or cut off;
//! - I13 and I16 retention deletes nothing early, and resumes by itself under a quota, refusals and nightly stops
//!   (`run::liveness`), and with wrong clocks and backups (`run::clock_faults`);
//! - I17 of racing, paused, rebuilt and purged clusters one writes or deletes, in a store that ignores conditions and lists
//!   deleted objects ([`ownership`]);
//! - I18 sampling at ingestion stores a trace whole or not at all, with the weight of its time (`run::sampling`);
//! - searches, metrics, tag values and traces agree with a naive evaluator, while late spans, parts, copies and links
//!   arrive, flush and merge between the scans of each query (`run::oracle`), with and without word indexes;
//! - counts of requests equal the spans (`run::request_counts`);
//! - no panic, no refusal of a valid batch, no span rejected.
//!
//! **Out of scope**: TLS, the HTTP and gRPC listeners, limits of ingest (the client calls the backend directly); the
//! spool, the caches and the node id are files of the real machine, which neither fail nor lose data; a full disk (covered by
//! the log's tests and the end-to-end chaos tests); I12 (the chaos
//! tests). Threads alternate with their runtime, so races between threads are not explored, only orders of events.
//!
//! **Determinism**: all runtimes run on one thread; all clocks, including those of libraries, are simulated ([`clock`]);
//! blocking threads alternate strictly with their runtime; `getrandom` is replaced; address randomisation is off ([`aslr`]);
//! each run has its own process.

#![allow(clippy::disallowed_methods, reason = "prints how long a run took")]

#[cfg(target_os = "linux")]
mod aslr;
mod bucket;
mod bug_hunt;
mod client;
mod clock;
mod entropy;
mod host;
mod log_capture;
mod machine;
mod net;
mod ownership;
mod questions;
mod run;
mod scanners;
mod scenario;
mod seed_runner;
mod spans;
mod world;

use clap::Parser;

#[derive(Debug, Parser)]
#[command(about = "Simulates a cluster and checks its invariants")]
struct Args {
    /// Determines the scenario and every random choice.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Runs all of FROM..TO, each in a process of its own.
    #[arg(long, value_name = "FROM..TO", conflicts_with_all = ["seed", "verbose"])]
    seeds: Option<seed_runner::Seeds>,
    /// Number of concurrent runs.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Runs each seed twice and compares.
    #[arg(long)]
    twice: bool,
    /// Runs only the contest of clusters for a prefix, which otherwise ends every third seed.
    #[arg(long)]
    ownership: bool,
    /// Switches a seeded bug on (`--features seeded-bugs`).
    #[arg(long)]
    seeded_bug: Option<String>,
    /// Searches for each seeded bug, or for `--seeded-bug` alone, with at most this many seeds (`--features
    /// seeded-bugs`).
    #[arg(long, num_args = 0..=1, default_missing_value = "200", value_name = "SEEDS")]
    seeded_bugs: Option<u64>,
    /// Prints every event; given twice, also every message and write.
    #[arg(long, short, action = clap::ArgAction::Count)]
    verbose: u8,
}

fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    anyhow::ensure!(
        cfg!(target_os = "linux"),
        "the simulation runs only on Linux, where it can replace the clock and the random numbers"
    );
    let (parts, flags): (_, &[&str]) = match args.ownership {
        true => (run::Parts::Ownership, &["--ownership"]),
        false => (run::Parts::All, &[]),
    };
    if let Some(seeds) = args.seeded_bugs {
        let all_passed = bug_hunt::find_all(args.seeded_bug.as_deref(), seeds, args.jobs, flags)?;
        std::process::exit(i32::from(!all_passed));
    }
    if args.seeds.is_some() || args.twice {
        let seeds = args.seeds.unwrap_or(seed_runner::Seeds::one(args.seed));
        let all_passed = seed_runner::run(seeds, args.jobs, args.twice, flags)?;
        std::process::exit(i32::from(!all_passed));
    }
    #[cfg(target_os = "linux")]
    aslr::restart_without_aslr()?;
    if let Some(name) = &args.seeded_bug {
        bug_hunt::enable(name)?;
    }
    entropy::seed(args.seed);
    bucket::mark_runtime_thread();
    let world = world::World::new(args.verbose);
    log_capture::install(&world)?;
    let begun = std::time::Instant::now();
    clock::simulate(true);
    let outcome = run::run(args.seed, &world, parts)?;
    clock::simulate(false);
    println!("{outcome}");
    if args.verbose > 0 {
        println!("took {:.1} s", begun.elapsed().as_secs_f64());
    }
    std::process::exit(i32::from(outcome.violation.is_some()));
}
