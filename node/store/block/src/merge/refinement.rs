//! Moves traces between partitions so that each service lies in fewer: simulated annealing on a partitioned hypergraph.
//!
//! The greedy order of [`super::partitions`] scatters a service that shares its traces with many rarer ones. Each partition that has
//! a service adds to the cost, and more for a rare service, whose queries read little else.
//!
//! Invariants: no partition becomes empty or grows beyond its limit. The work is proportional to the rows, and equal inputs give
//! equal results.

use crate::bloom;

/// The greedy order leaves the rows of a partition divided by this free, so that traces can move.
pub(super) const SLACK_DIVISOR: u32 = 20;
/// Fewer services keep the greedy order and full partitions.
const SERVICES_MIN: usize = 32;
/// Bounds the table of partitions and services, which has 4 bytes a cell.
const CELLS_MAX: usize = 1 << 20;
/// A step takes about 10 nanoseconds, and merging a row takes microseconds.
const STEPS_PER_ROW: usize = 16;
/// The steps that choosing a move counts as.
const CHOICE_STEPS: usize = 16;
/// A service with more bundles begins no move, because finding them would take most of the steps.
const BUNDLES_MAX: usize = 600;
/// In units of the cost, which is 1 for a partition of the rarest service. It falls to 0.
const FIRST_TEMPERATURE: f64 = 0.15;

/// Traces with the same services, which move together.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bundle<'a> {
    /// Distinct.
    pub services: &'a [u32],
    pub rows: u64,
    pub partition: usize,
}

pub(super) fn applies_to(services: usize, partitions: usize) -> bool {
    services >= SERVICES_MIN && services.saturating_mul(partitions) <= CELLS_MAX
}

/// Changes the partitions of `bundles`, whose services are numbers below `services`.
pub(super) fn refine(bundles: &mut [Bundle<'_>], services: usize, rows_max: u64) {
    let mut annealing = Annealing::new(bundles, services, rows_max);
    let steps_max = STEPS_PER_ROW * annealing.rows.iter().sum::<u64>() as usize;
    while annealing.steps < steps_max {
        let progress = annealing.steps as f64 / steps_max as f64;
        if let Some(chosen) = annealing.choose() {
            annealing.attempt(&chosen, FIRST_TEMPERATURE * (1.0 - progress));
        }
    }
}

struct Move {
    bundles: Vec<usize>,
    from: usize,
    to: usize,
}

struct Annealing<'a, 's> {
    bundles: &'a mut [Bundle<'s>],
    bundles_by_service: Vec<Vec<usize>>,
    /// By service: the cost of each partition that has it.
    costs: Vec<f64>,
    /// By partition, then by service: the number of bundles.
    counts: Vec<Vec<u32>>,
    /// By partition.
    rows: Vec<u64>,
    rows_max: u64,
    steps: usize,
    draws: u64,
}

impl<'a, 's> Annealing<'a, 's> {
    fn new(bundles: &'a mut [Bundle<'s>], services: usize, rows_max: u64) -> Self {
        let partitions = bundles.iter().map(|bundle| bundle.partition + 1).max().unwrap_or(0);
        let mut counts = vec![vec![0; services]; partitions];
        let mut rows = vec![0; partitions];
        let mut bundles_by_service = vec![Vec::new(); services];
        for (number, bundle) in bundles.iter().enumerate() {
            rows[bundle.partition] += bundle.rows;
            for service in bundle.services {
                counts[bundle.partition][*service as usize] += 1;
                bundles_by_service[*service as usize].push(number);
            }
        }
        let costs = Vec::from_iter(bundles_by_service.iter().map(|own| {
            let filled = own.iter().map(|number| bundles[*number].rows).sum::<u64>() as f64 / rows_max as f64;
            // A query also reads a partition of the sample, and one of errors.
            2.0 / (2.0 + filled)
        }));
        Self {
            bundles,
            bundles_by_service,
            costs,
            counts,
            rows,
            rows_max,
            steps: 0,
            draws: 0,
        }
    }

    fn random(&mut self) -> u64 {
        self.draws += 1;
        bloom::hash(0, &self.draws.to_le_bytes())
    }

    /// 0 for a bound of 0.
    fn random_below(&mut self, bound: usize) -> usize {
        ((u128::from(self.random()) * bound as u128) >> u64::BITS) as usize
    }

    fn random_bundle(&mut self, service: usize) -> Option<usize> {
        let at = self.random_below(self.bundles_by_service[service].len());
        self.bundles_by_service[service].get(at).copied()
    }

    /// A move of one bundle, or of all that a service has in one partition, to a partition that shares a service with them.
    fn choose(&mut self) -> Option<Move> {
        self.steps += CHOICE_STEPS;
        let service = self.random_below(self.costs.len());
        let number = self.random_bundle(service)?;
        let bundle = self.bundles[number];
        let shared = bundle.services[self.random_below(bundle.services.len())];
        let neighbour = self.random_bundle(shared as usize)?;
        let from = bundle.partition;
        let to = self.bundles[neighbour].partition;
        let moves_alone = self.random_below(3) == 0;
        let own = &self.bundles_by_service[service];
        if from == to || own.len() > BUNDLES_MAX || self.rows[to] + bundle.rows > self.rows_max {
            return None;
        }
        let bundles = if moves_alone {
            vec![number]
        } else {
            self.steps += own.len();
            Vec::from_iter(
                own.iter()
                    .copied()
                    .filter(|other| self.bundles[*other].partition == from),
            )
        };
        let rows: u64 = bundles.iter().map(|moved| self.bundles[*moved].rows).sum();
        let fits = self.rows[to] + rows <= self.rows_max;
        (fits && rows < self.rows[from]).then_some(Move { bundles, from, to })
    }

    /// Keeps the move by the Metropolis rule.
    fn attempt(&mut self, chosen: &Move, temperature: f64) {
        let tolerated = -temperature * (self.random() as f64 / u64::MAX as f64).ln();
        if self.place(&chosen.bundles, chosen.to) > tolerated {
            self.place(&chosen.bundles, chosen.from);
        }
    }

    /// Returns the rise of the cost.
    fn place(&mut self, bundles: &[usize], to: usize) -> f64 {
        let mut rise = 0.0;
        for number in bundles {
            let bundle = &mut self.bundles[*number];
            let from = std::mem::replace(&mut bundle.partition, to);
            self.rows[from] -= bundle.rows;
            self.rows[to] += bundle.rows;
            self.steps += bundle.services.len();
            for service in bundle.services.iter().map(|service| *service as usize) {
                self.counts[from][service] -= 1;
                self.counts[to][service] += 1;
                let added = i32::from(self.counts[to][service] == 1) - i32::from(self.counts[from][service] == 0);
                rise += f64::from(added) * self.costs[service];
            }
        }
        rise
    }
}
