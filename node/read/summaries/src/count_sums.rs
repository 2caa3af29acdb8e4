//! Adds up the tables of one query for counts, on several threads.

use counts::{Breakdown, Counts, Key, Plan, Service, Sum, Table, Visibility};
use hashbrown::HashMap;
use parking_lot::Mutex;
use query::budget::Budget;

/// A thread's larger sum moves into the total, so that a query's memory does not grow with the number of cores.
const PART_BYTES_MAX: usize = 4 << 20;

/// Whether the reader may see a service.
pub type ServiceFilter = Box<dyn Fn(&Service) -> query::Result<bool> + Send + Sync>;

pub struct CountSums {
    plan: Plan,
    filter: Option<ServiceFilter>,
    /// See [`Visibility::lacks_spans`].
    pub lacks_spans: bool,
    /// A thread takes one out while it adds to it.
    parts: Mutex<Vec<[Sum; Breakdown::COUNT]>>,
    total: Mutex<[Sum; Breakdown::COUNT]>,
    /// The filter's verdicts.
    is_shown: Mutex<HashMap<Service, bool>>,
}

impl std::fmt::Debug for CountSums {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CountSums").finish_non_exhaustive()
    }
}

impl CountSums {
    pub fn new(plan: Plan, filter: Option<ServiceFilter>, lacks_spans: bool) -> Self {
        Self {
            plan,
            filter,
            lacks_spans,
            parts: Mutex::default(),
            total: Mutex::default(),
            is_shown: Mutex::default(),
        }
    }

    /// Adds a table of a summary.
    pub fn add_stored(&self, breakdown: Breakdown, table: &Table, budget: &Budget) -> query::Result<()> {
        if let Some(filter) = &self.filter {
            let mut is_shown = self.is_shown.lock();
            for service in table.keys().iter().flat_map(Key::services) {
                if !is_shown.contains_key(service) {
                    is_shown.insert(service.clone(), filter(service)?);
                }
            }
        }
        let shows = |service: &Service| self.filter.is_none() || self.is_shown.lock().get(service) == Some(&true);
        let visibility = Visibility {
            shows: &shows,
            lacks_spans: self.lacks_spans,
        };
        self.with(breakdown, budget, |sum| {
            self.plan.add_minutes(sum, breakdown, table, visibility)
        })
    }

    /// Adds the counts of a chunk, which has only the spans that the reader may see.
    pub fn add_scanned(&self, counts: &Counts, budget: &Budget) -> query::Result<()> {
        let visibility = Visibility {
            shows: &|_| true,
            lacks_spans: self.lacks_spans,
        };
        Breakdown::ALL.into_iter().try_for_each(|one| {
            self.with(one, budget, |sum| {
                self.plan.add_steps(sum, one, &counts[one], visibility)
            })
        })
    }

    /// Adds the result of another node.
    pub fn merge(&self, counts: &Counts, budget: &Budget) -> query::Result<()> {
        Breakdown::ALL
            .into_iter()
            .try_for_each(|one| self.with(one, budget, |sum| sum.add(&counts[one])))
    }

    fn with(&self, breakdown: Breakdown, budget: &Budget, add: impl FnOnce(&mut Sum)) -> query::Result<()> {
        let mut part = self.parts.lock().pop().unwrap_or_default();
        let sum = &mut part[breakdown as usize];
        charged(sum, budget, add)?;
        if sum.heap_bytes() > PART_BYTES_MAX {
            let (bytes, table) = (sum.heap_bytes(), std::mem::take(sum).finish());
            let total = &mut self.total.lock()[breakdown as usize];
            charged(total, budget, |total| total.add(&table))?;
            budget.release(bytes);
        }
        self.parts.lock().push(part);
        budget.check()
    }

    /// Only the result stays charged to the budget.
    pub fn finish(&self, budget: &Budget) -> query::Result<Counts> {
        let mut total = std::mem::take(&mut *self.total.lock());
        let parts = std::mem::take(&mut *self.parts.lock());
        let held = parts.iter().flatten().chain(&total).map(Sum::heap_bytes).sum();
        for part in parts {
            total.iter_mut().zip(part).for_each(|(total, sum)| total.append(sum));
        }
        let counts = Counts {
            tables: total.map(Sum::finish),
            ..Counts::default()
        };
        budget.release(held);
        budget.hold(counts.heap_bytes())?;
        Ok(counts)
    }
}

fn charged(sum: &mut Sum, budget: &Budget, add: impl FnOnce(&mut Sum)) -> query::Result<()> {
    let before = sum.heap_bytes();
    add(sum);
    budget.release(before.saturating_sub(sum.heap_bytes()));
    budget.hold(sum.heap_bytes().saturating_sub(before))
}

#[cfg(test)]
mod tests {
    use counts::SpanTally;

    use super::*;

    #[test]
    fn eight_threads_do_not_hold_eight_large_sums() {
        let table_of = |spans| {
            let tally = SpanTally::of_many(spans, 5, false, model::weight::ONE);
            Table::from_iter((0..180_000).map(|step| (Key::default(), step, tally.clone())))
        };
        let (plan, table, budget) = (Plan::everything(), table_of(1), Budget::default());
        let sums = CountSums::new(plan, None, false);
        sums.parts.lock().resize_with(8, Default::default);
        for _ in 0..8 {
            sums.with(Breakdown::Pods, &budget, |sum| sum.add(&table)).unwrap();
            sums.parts.lock().rotate_left(1);
            assert!(budget.held() < 5 * table.heap_bytes() as u64);
        }
        let found = &sums.finish(&budget).unwrap()[Breakdown::Pods];
        assert!(*found == table_of(8));
        assert_eq!(budget.held(), found.heap_bytes() as u64);
    }
}
