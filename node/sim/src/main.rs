//! Deterministic simulation: whole nodes in one process, one seed, one scenario, the same every time.
//!
//! ```text
//! vivace-sim --seed 7          one run; exit code 1 and the reason if a promise was broken
//! vivace-sim --seed 7 -v       the same, and everything that happens; -vv also every message and write
//! vivace-sim --seeds 0..40     many runs, each in a process of its own
//! vivace-sim --seed 7 --twice  two runs, which must have the same fingerprint
//! vivace-sim --seeded-bugs     each seeded bug, and the seed that finds it; needs `--features seeded-bugs`
//! ```
//!
//! **Real**: the node from `Node::open_on` on, with everything in it: writer, router, proposal batchers, Raft (openraft
//! over our log store, state machines and snapshots), the log and its recovery, peers' HTTP/2 and hello, members, shard
//! map, generations, flushes, catalog, merges, mirrors of tails, queries by trace and counts. **Simulated**: time
//! ([`host`], [`world`], [`clock`]), randomness ([`entropy`]), the network ([`net`]), the disk under log and snapshots
//! (`wal::SimVfs`), the object store ([`bucket`]), and when which of them fails ([`scenario`]).
//!
//! **Invariants checked** (`I` numbers as in LIMITS.md), by [`client`] and at the end by [`run`]:
//! - I1 acknowledged spans are in every answer that says it is complete; I2 once; I3 unaltered; I4 nothing that was
//!   never sent, and a span once seen stays; I5 no span of another trace or tenant;
//! - I6 an answer that lacks something says so, and once all is well none does; I7 once all is well, everything is taken and
//!   answered within a bound;
//! - I8 the catalog names only objects that are there with their size; I2 also in storage: blocks hold every span once;
//! - I9 an object that holds no block is deleted from the store once it is old, and nothing else is;
//! - I10 a log purges only entries that blocks cover, and blocks cover only committed entries;
//! - I11 members that applied the same entry of the ring have the same state, and members of a shard the same entries;
//! - I14 metrics from spans count a committed span at one node only, and every one while no node is killed or cut off;
//! - no panic, no refusal of a good batch, no span rejected.
//!
//! **Out of scope**: TLS, the HTTP and gRPC listeners, limits of ingest (the client calls the backend directly); the
//! spool, the caches and the node id are files of the real machine, which neither fail nor forget; a full disk (the
//! log's own tests and the end-to-end chaos have it); I13, which takes days (retention's own tests have it); I12 (the
//! chaos). Threads run in turn with their runtime, so races between threads are not explored, only orders of events.
//!
//! **How a run repeats**: all runtimes on one thread, clocks that move only when told to, those of libraries among them
//! ([`clock`]), threads of work in strict turn with their runtime, `getrandom` replaced, addresses not randomised ([`repeat`]),
//! one process per run.

#![allow(clippy::disallowed_methods, reason = "says how long a run took")]

mod bucket;
mod bug_hunt;
mod client;
mod clock;
mod entropy;
mod host;
mod machine;
mod net;
mod repeat;
mod run;
mod scenario;
mod series;
mod spans;
mod watch;
mod world;

use clap::Parser;

#[derive(Debug, Parser)]
#[command(about = "Simulates a cluster and checks its promises")]
struct Args {
    /// The one number from which everything follows.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Runs all of FROM..TO, each in a process of its own.
    #[arg(long, value_name = "FROM..TO", conflicts_with_all = ["seed", "verbose"])]
    seeds: Option<series::Seeds>,
    /// How many at once.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Runs each seed twice and compares.
    #[arg(long)]
    twice: bool,
    /// Switches a seeded bug on (`--features seeded-bugs`).
    #[arg(long)]
    seeded_bug: Option<String>,
    /// Searches for each seeded bug, or for `--seeded-bug` alone, with at most this many seeds (`--features
    /// seeded-bugs`).
    #[arg(long, num_args = 0..=1, default_missing_value = "200", value_name = "SEEDS")]
    seeded_bugs: Option<u64>,
    /// Says everything that happens; given twice, also every message and write.
    #[arg(long, short, action = clap::ArgAction::Count)]
    verbose: u8,
}

fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    if let Some(seeds) = args.seeded_bugs {
        let is_good = bug_hunt::find_all(args.seeded_bug.as_deref(), seeds, args.jobs)?;
        std::process::exit(i32::from(!is_good));
    }
    if args.seeds.is_some() || args.twice {
        let seeds = args.seeds.unwrap_or(series::Seeds::one(args.seed));
        let is_good = series::run(seeds, args.jobs, args.twice)?;
        std::process::exit(i32::from(!is_good));
    }
    repeat::without_random_addresses()?;
    if let Some(name) = &args.seeded_bug {
        bug_hunt::bug(name)?;
    }
    entropy::seed(args.seed);
    bucket::mark_runtime_thread();
    let world = world::World::new(args.verbose);
    watch::watch(&world)?;
    let begun = std::time::Instant::now();
    clock::simulate(true);
    let outcome = run::run(args.seed, world)?;
    clock::simulate(false);
    println!("{outcome}");
    if args.verbose > 0 {
        println!("took {:.1} s", begun.elapsed().as_secs_f64());
    }
    std::process::exit(i32::from(outcome.broken.is_some()));
}
