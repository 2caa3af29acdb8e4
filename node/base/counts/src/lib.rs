//! Counts of requests and calls (RED metrics) by minute, with which the web UI and the alert begin. No I/O.
//!
//! ```text
//!       verdicts ─► Counter ─┬► by minute, in each block ─► Plan::add_minutes ─┬► Sum ─► Counts by step
//!                            └► by step, in a scan ───────► Plan::add_steps ───┘
//! ```
//! Invariants: tables add up in any order; equal tables have equal bytes; the counts of a trace depend on no other trace.
//!
//! Out of scope: their place in a block (`block::summary`), and which spans a query has to count itself (`search::request_counts`).

mod counter;
pub mod definitions;
mod edges;
mod encoding;
mod ends;
mod grouping;
mod key;
mod plan;
mod table;
mod tally;

use std::ops::{Index, IndexMut};

pub use classifier::{Overrides, Peer, Role, Rules, RulesId, TenantRules, peer_label};
pub use counter::{Counter, Observation};
pub use edges::Callees;
pub use grouping::Grouping;
pub use key::{Key, Service, Text};
pub use plan::{ExactSteps, Plan, Visibility};
pub use table::{Series, Sum, Table};
pub use tally::{LONG_NANOS, Tally, bucket_nanos, first_nanos_reaching};

pub const MINUTE_NANOS: u64 = 60 * 1_000_000_000;
pub const HOUR_MINUTES: u32 = 60;
pub const DAY_MINUTES: u32 = 24 * HOUR_MINUTES;

/// The period whose blocks a rollup adds up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rolled {
    Hour,
    Day,
}

impl Rolled {
    pub const fn hours(self) -> u32 {
        match self {
            Self::Hour => 1,
            Self::Day => 24,
        }
    }

    /// The length of the shortest cells in its table.
    pub const fn cell_minutes(self, breakdown: Breakdown) -> u32 {
        match (self, breakdown) {
            (Self::Hour, Breakdown::Services) => 10,
            (Self::Hour, _) => HOUR_MINUTES,
            (Self::Day, _) => 3 * HOUR_MINUTES,
        }
    }
}

/// One of the tables. The first three count the same requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Breakdown {
    Services,
    Operations,
    Pods,
    Calls,
}

impl Breakdown {
    pub const ALL: [Self; 4] = [Self::Services, Self::Operations, Self::Pods, Self::Calls];

    /// The part of the verdicts that these tables need.
    pub fn extent(breakdowns: &[Self]) -> classifier::Extent {
        if breakdowns.contains(&Self::Calls) {
            classifier::Extent::All
        } else {
            classifier::Extent::Requests
        }
    }
}

/// A table for each [`Breakdown`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    pub tables: [Table; 4],
    /// Some spans are counted under a [`Service`] that lacks values of their resource, so that no view can judge them.
    pub is_lossy: bool,
    /// The rules that classified the spans. `None` in an answer, and before anything was added.
    pub rules: Option<RulesId>,
}

impl Index<Breakdown> for Counts {
    type Output = Table;

    fn index(&self, breakdown: Breakdown) -> &Table {
        &self.tables[breakdown as usize]
    }
}

impl IndexMut<Breakdown> for Counts {
    fn index_mut(&mut self, breakdown: Breakdown) -> &mut Table {
        &mut self.tables[breakdown as usize]
    }
}

impl Counts {
    /// Adds counts by minute, within the limits of one block.
    pub fn add(&mut self, other: Counts) {
        self.is_lossy |= other.is_lossy;
        self.rules = match (self.rules, other.rules) {
            (Some(own), Some(added)) if own != added => Some(RulesId::OTHER),
            (own, added) => own.or(added),
        };
        for (table, other) in self.tables.iter_mut().zip(other.tables) {
            table.add(other);
        }
        self.fold_names();
        for table in &mut self.tables {
            self.is_lossy |= table.limit_keys(table::KEYS_MAX);
            table.limit_bytes(table::BYTES_MAX);
        }
    }

    /// See [`conventions::folded_names`].
    pub fn fold_names(&mut self) {
        self[Breakdown::Operations].fold_names(|_| true);
        self[Breakdown::Calls].fold_names(|call| call.peer == Peer::Unnamed);
    }

    /// The counts that outlive their spans: services by five minutes, and the rest by the hour. They keep only the names that the
    /// `remaining` spans have, because erasure finds a block by its spans.
    #[must_use]
    pub fn thinned(mut self, remaining: &Counts) -> Counts {
        self[Breakdown::Services] = self[Breakdown::Services].coarsened(5);
        for breakdown in [Breakdown::Operations, Breakdown::Pods, Breakdown::Calls] {
            let keys = remaining[breakdown].keys().iter();
            let texts = keys.flat_map(|key| [&key.name, &key.detail].map(|text| (&key.service, text)));
            let mut known = hashbrown::HashSet::new();
            for (service, text) in texts {
                known.insert((service, Text::clone(text)));
                known.extend(conventions::name_pattern(text).map(|pattern| (service, pattern.into())));
            }
            self[breakdown] = self[breakdown].coarsened(HOUR_MINUTES).regroup(|key| {
                let [name, detail] =
                    [&key.name, &key.detail].map(|text| match known.contains(&(&key.service, Text::clone(text))) {
                        true => Text::clone(text),
                        false => Text::default(),
                    });
                Some(Key {
                    name,
                    detail,
                    ..key.clone()
                })
            });
        }
        self
    }
}
