//! Counts by minute, from which the web UI and the alert are served: requests and calls (RED metrics), errors, statements and the
//! slowest requests. No I/O.
//!
//! ```text
//! verdicts, texts ─► Counter ─┬► by minute, in each block and live table ─► Plan::add_minutes ─┬► Sum ─► Counts by step
//!                             └► by step, in a scan ──────────────────────► Plan::add_steps ───┘
//! ```
//! Invariants: tables add up in any order; equal tables have equal bytes; the counts of a trace depend on no other trace.
//!
//! Out of scope: their place in a block (`block::summary`), and which spans a query has to count itself (`search::queries::request_counts`).

mod counter;
pub mod definitions;
mod details;
mod edges;
mod encoding;
mod ends;
mod failures;
mod grouping;
mod key;
mod plan;
mod subject;
mod subtraction;
mod table;
mod tally;
mod thinning;

use std::ops::{Index, IndexMut};

pub use classifier::origins::Origin;
pub use classifier::{Classifier, Overrides, Peer, Role, Rules, RulesId, TenantRules, TextPass, peer_label};
pub use counter::{Counter, Observation};
pub use details::{Details, Example, StartRange};
pub use edges::Callees;
pub use fingerprint::Source as TextSource;
pub use grouping::Grouping;
pub use key::{Key, Labels, Service, Text};
pub use plan::{ExactSteps, Plan, ScanPolicy, Visibility};
pub use subject::Subject;
pub use table::{Series, Sum, Table};
pub use tally::{LONG_NANOS, SpanTally, bucket_nanos, first_nanos_reaching};

pub const MINUTE_NANOS: u64 = 60 * 1_000_000_000;
pub const HOUR_MINUTES: u32 = 60;
pub const DAY_MINUTES: u32 = 24 * HOUR_MINUTES;

/// The period whose blocks a rollup adds up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RollupLength {
    Hour,
    Day,
}

impl RollupLength {
    pub const fn hours(self) -> u32 {
        match self {
            Self::Hour => 1,
            Self::Day => 24,
        }
    }

    /// The length of the shortest cells in its table.
    pub const fn cell_minutes(self, breakdown: Breakdown) -> u32 {
        match (self, breakdown) {
            (Self::Hour, Breakdown::Services | Breakdown::Errors) => 10,
            (Self::Hour, _) => HOUR_MINUTES,
            (Self::Day, _) => 3 * HOUR_MINUTES,
        }
    }
}

/// One of the tables. The first three count the same requests. The order is a part of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Breakdown {
    Services,
    Operations,
    Pods,
    Calls,
    /// Failed requests and calls, and the spans at which errors began. Its cells have no durations. A key without a subject has all
    /// requests and calls of a service's release, which tell when an error would have been seen.
    Errors,
    /// Calls with a statement.
    Statements,
    /// Requests by operation. Its cells have the slowest one in place of durations.
    Slowest,
}

impl Breakdown {
    pub const COUNT: usize = 7;
    pub const ALL: [Self; Self::COUNT] = [
        Self::Services,
        Self::Operations,
        Self::Pods,
        Self::Calls,
        Self::Errors,
        Self::Statements,
        Self::Slowest,
    ];
    /// The tables without [`Details`].
    pub const BASIC: [Self; 4] = [Self::Services, Self::Operations, Self::Pods, Self::Calls];
    pub const DETAILED: [Self; 3] = [Self::Errors, Self::Statements, Self::Slowest];

    pub fn is_detailed(self) -> bool {
        Self::DETAILED.contains(&self)
    }

    /// The attributes of spans and events whose texts its keys are made from, besides those that the classifier reads.
    pub fn text_sources(self) -> Vec<TextSource> {
        match self {
            Self::Errors => fingerprint::ErrorTexts::sources().concat(),
            Self::Statements => fingerprint::StatementTexts::sources().concat(),
            _ => Vec::new(),
        }
    }

    /// The part of the verdicts that these tables need.
    pub fn extent(breakdowns: &[Self]) -> classifier::Extent {
        let needs_calls = |one: &Self| matches!(one, Self::Calls | Self::Errors | Self::Statements);
        if breakdowns.iter().any(needs_calls) {
            classifier::Extent::All
        } else {
            classifier::Extent::Requests
        }
    }
}

/// A table for each [`Breakdown`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    pub tables: [Table; Breakdown::COUNT],
    /// Some spans are counted under a [`Service`] that lacks values of their resource, so that no view can judge them.
    pub is_lossy: bool,
    /// The rules that classified the spans. `None` in an answer, and before anything was added.
    pub rules: Option<RulesId>,
    /// Some of the spans are in counts without the [`Breakdown::DETAILED`] tables, so those are incomplete.
    pub lacks_details: bool,
    /// In an answer: earlier spans may have been left out, or counted by other rules. 0 if none were.
    pub complete_from_unix_nanos: u64,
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
        self.lacks_details |= other.lacks_details;
        self.rules = match (self.rules, other.rules) {
            (Some(own), Some(added)) => Some(own.mixed_with(added)),
            (own, added) => own.or(added),
        };
        for (table, other) in self.tables.iter_mut().zip(other.tables) {
            table.add(other);
        }
        self.fold_names();
        self[Breakdown::Errors].limit_subjects();
        self[Breakdown::Statements].limit_subjects();
        for table in &mut self.tables {
            self.is_lossy |= table.limit_keys(table::KEYS_MAX);
            table.limit_bytes(table::BYTES_MAX);
        }
    }

    /// See [`conventions::folded_names`].
    pub fn fold_names(&mut self) {
        self[Breakdown::Operations].fold_names(|_| true);
        self[Breakdown::Slowest].fold_names(|_| true);
        self[Breakdown::Calls].fold_names(|call| call.peer == Peer::Unnamed);
    }

    pub fn heap_bytes(&self) -> usize {
        self.tables.iter().map(Table::heap_bytes).sum()
    }
}
