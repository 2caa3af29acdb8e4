//! Assigns each trace of a merge to a partition, so that a service's traces lie in few of them.
//!
//! ```text
//! a uniform sample │ traces with an error status │ all other traces
//! ```
//! Within the last two tiers, the service with the fewest unplaced rows in its traces gets all of them placed next.
//! Traces are known by their hashes: a collision only puts two traces together.

use std::collections::BTreeSet;

use futures::TryStreamExt as _;
use hashbrown::HashMap;
use model::TraceId;
use model::table::Interner;

use super::MERGE_READS_IN_FLIGHT;
use super::clustering::read_groups;
use crate::bloom;
use crate::error::Result;
use crate::format::SAMPLE_DIVISOR;
use crate::index::BlockIndex;
use crate::reader::{Block, Columns, RowGroup};
use crate::schema::Field;
use crate::section::service_name;

/// Differs from the seed of every other sample by trace id, so that they are independent.
const SEED: u64 = 0x636c_7573_7465_7273;
/// Bounds the members of all sets of services together. A trace with a further set counts under its rarest service.
const MEMBERS_MAX: usize = 1 << 19;

pub(super) fn hash_of(trace: &TraceId) -> u64 {
    bloom::hash(SEED, &trace.0)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    Sample,
    Failed,
    Other,
}

/// A trace, or its piece in one row group.
#[derive(Debug, Clone, Copy)]
pub struct Trace {
    /// The upper half of [`hash_of`].
    pub hash: u32,
    /// A number of [`ServiceSets`].
    pub set: u32,
    pub rows: u32,
    pub partition: u16,
    pub tier: Tier,
}

/// The partition of every trace.
#[derive(Debug)]
pub struct Partitions {
    /// Ascending by hash, once they are assigned.
    pub traces: Vec<Trace>,
    pub count: usize,
    /// The number of leading partitions that hold the sample.
    pub sampled: usize,
}

impl Partitions {
    /// A partition has at most `rows_max` rows, or a single trace.
    pub(super) async fn plan(inputs: &[Block], rows_max: u32, has_tiers: bool) -> Result<Self> {
        let mut sets = ServiceSets::default();
        let mut traces = Vec::with_capacity(inputs.iter().map(|input| input.index().totals().traces as usize).sum());
        let columns = [Field::TraceId, Field::Status, Field::Resource].map(Field::ordinal);
        let mut groups = read_groups(inputs, Columns::Some(&columns), MERGE_READS_IN_FLIGHT);
        let mut services = Vec::new();
        while let Some(group) = groups.try_next().await? {
            if group.number() == 0 {
                services = sets.services_by_resource(group.index())?;
            }
            add_pieces(&group, &services, &mut sets, &mut traces)?;
        }
        join_pieces(&mut traces, &mut sets);
        if !has_tiers {
            traces.iter_mut().for_each(|trace| trace.tier = Tier::Other);
        }
        Ok(Self::assign(traces, &sets, rows_max))
    }

    pub fn assign(mut traces: Vec<Trace>, sets: &ServiceSets, rows_max: u32) -> Self {
        let ranks = sets.ranks(&traces);
        traces.sort_unstable_by_key(|trace| {
            let rank = if trace.tier == Tier::Sample {
                0
            } else {
                ranks[trace.set as usize]
            };
            (trace.tier, rank, trace.hash)
        });
        let mut plan = Self::cut(traces, rows_max);
        plan.traces.sort_unstable_by_key(|trace| trace.hash);
        plan
    }

    /// Fills partitions with the traces in their order.
    fn cut(mut traces: Vec<Trace>, rows_max: u32) -> Self {
        let mut count: u16 = 0;
        let mut sampled = 0;
        for tier in traces.chunk_by_mut(|one, next| one.tier == next.tier) {
            let mut room = 0;
            for trace in tier {
                if trace.rows > room {
                    count = count.saturating_add(1);
                    room = rows_max;
                }
                room = room.saturating_sub(trace.rows);
                trace.partition = count - 1;
                if trace.tier == Tier::Sample {
                    sampled = count.into();
                }
            }
        }
        Self {
            traces,
            count: count.into(),
            sampled,
        }
    }

    pub(super) fn of(&self, trace: &TraceId) -> usize {
        let found = self
            .traces
            .binary_search_by_key(&((hash_of(trace) >> 32) as u32), |known| known.hash);
        found.map_or(0, |at| self.traces[at].partition.into())
    }
}

/// `services` has the service of each resource.
fn add_pieces(group: &RowGroup, services: &[u32], sets: &mut ServiceSets, traces: &mut Vec<Trace>) -> Result<()> {
    let (ordinals, ids) = group.traces()?;
    let resources = group.numbers32(Field::Resource, &(0..group.len() as u32))?;
    let statuses = group.numbers(Field::Status, &(0..group.len() as u32))?;
    let mut members = Vec::new();
    let mut rows = 0..0;
    for piece in ordinals.chunk_by(|one, next| one == next) {
        rows = rows.end..rows.end + piece.len();
        members.clear();
        members.extend(
            resources[rows.clone()]
                .iter()
                .filter_map(|resource| services.get(*resource as usize)),
        );
        let hash = hash_of(&ids[piece[0] as usize]);
        let tier = if hash <= u64::MAX / SAMPLE_DIVISOR {
            Tier::Sample
        } else if statuses[rows.clone()].contains(&classifier::ERROR.into()) {
            Tier::Failed
        } else {
            Tier::Other
        };
        traces.push(Trace {
            hash: (hash >> 32) as u32,
            set: sets.number(&mut members),
            rows: piece.len() as u32,
            partition: 0,
            tier,
        });
    }
    Ok(())
}

fn join_pieces(traces: &mut Vec<Trace>, sets: &mut ServiceSets) {
    traces.sort_unstable_by_key(|piece| (piece.hash, piece.set));
    traces.dedup_by(|piece, whole| {
        if piece.hash == whole.hash {
            whole.set = sets.number(&mut [piece.set, whole.set].map(|set| &*sets.members[set as usize]).concat());
            whole.rows = whole.rows.saturating_add(piece.rows);
            whole.tier = whole.tier.min(piece.tier);
        }
        piece.hash == whole.hash
    });
}

/// Numbers services, and the sets of them that traces have.
#[derive(Debug, Default)]
pub struct ServiceSets {
    pub names: Interner,
    /// By service: the traces so far.
    pub frequencies: Vec<u64>,
    /// By set: its services, ascending.
    members: Vec<Vec<u32>>,
    member_count: usize,
    numbers: HashMap<Vec<u32>, u32>,
}

impl ServiceSets {
    fn services_by_resource(&mut self, index: &BlockIndex) -> Result<Vec<u32>> {
        let resources = index.owners().resources.view().iter();
        let services = resources
            .map(|blob| Ok(self.names.intern(service_name(blob)?.unwrap_or_default())))
            .collect();
        self.frequencies.resize(self.names.len(), 0);
        services
    }

    pub fn number(&mut self, services: &mut Vec<u32>) -> u32 {
        services.dedup();
        services.sort_unstable();
        services.dedup();
        services
            .iter()
            .for_each(|service| self.frequencies[*service as usize] += 1);
        if self.member_count >= MEMBERS_MAX && !self.numbers.contains_key(services) {
            services.sort_by_key(|service| self.frequencies[*service as usize]);
            services.truncate(1);
        }
        if let Some(known) = self.numbers.get(services) {
            return *known;
        }
        let number = self.members.len() as u32;
        self.member_count += services.len();
        self.members.push(services.clone());
        self.numbers.insert(services.clone(), number);
        number
    }

    /// The position of each set in the block's order.
    fn ranks(&self, traces: &[Trace]) -> Vec<usize> {
        let turns = self.turns(traces);
        let mut ordered = Vec::from_iter(0..self.members.len());
        ordered.sort_by_cached_key(|set| {
            let mut own = Vec::from_iter(self.members[*set].iter().map(|service| turns[*service as usize]));
            own.sort_unstable();
            own
        });
        let mut ranks = vec![0; ordered.len()];
        ordered
            .into_iter()
            .enumerate()
            .for_each(|(rank, set)| ranks[set] = rank);
        ranks
    }

    /// For each service, the turn in which the rest of its traces are placed.
    fn turns(&self, traces: &[Trace]) -> Vec<usize> {
        let mut rows_of_set = vec![0u64; self.members.len()];
        traces
            .iter()
            .for_each(|trace| rows_of_set[trace.set as usize] += u64::from(trace.rows));
        let mut sets_of_service = vec![Vec::new(); self.names.len()];
        let mut unplaced = vec![0u64; self.names.len()];
        for (set, members) in self.members.iter().enumerate() {
            for service in members {
                sets_of_service[*service as usize].push(set);
                unplaced[*service as usize] += rows_of_set[set];
            }
        }
        let mut waiting = BTreeSet::from_iter(unplaced.iter().copied().zip(0usize..));
        let mut turns = vec![0; unplaced.len()];
        while let Some((_, next)) = waiting.pop_first() {
            turns[next] = turns.len() - waiting.len();
            for set in &sets_of_service[next] {
                let rows @ 1.. = std::mem::take(&mut rows_of_set[*set]) else {
                    continue;
                };
                for service in self.members[*set].iter().map(|service| *service as usize) {
                    if waiting.remove(&(unplaced[service], service)) {
                        unplaced[service] -= rows;
                        waiting.insert((unplaced[service], service));
                    }
                }
            }
        }
        turns
    }
}
