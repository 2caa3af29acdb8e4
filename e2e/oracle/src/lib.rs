//! An oracle for queries that run while spans arrive: a workload, and a naive evaluator that judges answers to it.
//!
//! Traces have late spans, spans in parts, spans that are sent twice, links, and sampling weights. The simulation and the end-to-end
//! tests each drive it with their own transport. It shares no code with the product.
//!
//! ```text
//! Oracle::due ─► Batch ─► a node ─► Oracle::acknowledge
//! Oracle::question ─► a node ─► a complete Answer ─► Oracle::check
//! ```
//! A complete answer must reflect all that was acknowledged, or seen, before it was asked for, and nothing that was not
//! sent when it arrived. No span is in it twice.

mod evaluator;
mod workload;

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

pub use self::evaluator::{Answer, Form, Question};
pub use self::workload::Batch;
use self::workload::{Piece, Trace};

/// The spans of the second tenant arrive in parts. Those of the first never do, so its queries need to join less.
pub const TENANTS: [&str; 2] = ["whole", "parts"];

#[derive(Debug)]
pub struct Oracle {
    rng: Xoshiro256PlusPlus,
    /// The start of the first trace.
    first_unix_seconds: u64,
    late_millis_max: u64,
    traces: Vec<Trace>,
    /// The pieces to be sent, by their time in milliseconds.
    schedule: BTreeSet<(u64, Piece)>,
    /// The order of events: it rises whenever pieces become known to be stored.
    clock: u64,
    sent: BTreeSet<Piece>,
    /// When each piece was first known to be stored.
    stored: BTreeMap<Piece, u64>,
}

impl Oracle {
    /// Spans start during the half hour before `now_unix_seconds`, and arrive up to `late_millis_max` after their trace began.
    pub fn new(seed: u64, now_unix_seconds: u64, late_millis_max: u64) -> Self {
        Self {
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            first_unix_seconds: now_unix_seconds - 1800,
            late_millis_max,
            traces: Vec::new(),
            schedule: BTreeSet::new(),
            clock: 0,
            sent: BTreeSet::new(),
            stored: BTreeMap::new(),
        }
    }

    /// Notes that a node has acknowledged the batch.
    pub fn acknowledge(&mut self, batch: &Batch) {
        self.store(batch.pieces.iter().copied());
    }

    /// Whether no piece is left to be sent.
    pub fn has_sent_all(&self) -> bool {
        self.schedule.is_empty()
    }

    fn store(&mut self, pieces: impl Iterator<Item = Piece>) {
        self.clock += 1;
        for piece in pieces {
            self.stored.entry(piece).or_insert(self.clock);
        }
    }

    fn below(&mut self, end: usize) -> usize {
        self.rng.random_range(0..end as u64) as usize
    }

    fn percent(&mut self, share: usize) -> bool {
        self.below(100) < share
    }
}
