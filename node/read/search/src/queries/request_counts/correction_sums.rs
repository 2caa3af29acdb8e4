//! Adds up corrections by minute into the steps of one plan. Readers share the sum, as they share that of the stored tables.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, Weak};

use counts::{Counts, Plan};
use query::budget::Budget;
use shard::read::cache::{CatalogContents, Key, Kind};
use summaries::CountSums;

use super::empty_sums;
use super::sum_key::{EMPTY_SUM_BYTES, view_key};
use crate::context::QueryContext;
use crate::corrections::Correction;
use crate::snapshot::Snapshot;

/// Names a cached correction by its address, which no other can have while this reference exists.
#[derive(Debug)]
struct CorrectionRef {
    address: Weak<Correction<Counts>>,
    /// Serves as the hash, because an address would make the simulation's evictions differ between runs.
    series: usize,
}

impl CorrectionRef {
    fn to(correction: &Arc<Correction<Counts>>) -> Self {
        let tables = correction.added.tables.iter().chain(&correction.removed.tables);
        Self {
            address: Arc::downgrade(correction),
            series: tables.map(|table| table.keys().len()).sum(),
        }
    }
}

impl PartialEq for CorrectionRef {
    fn eq(&self, other: &Self) -> bool {
        self.address.ptr_eq(&other.address)
    }
}

impl Eq for CorrectionRef {}

impl Hash for CorrectionRef {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.series.hash(state);
    }
}

/// Each correction belongs to one tenant and its rules, so the key needs neither.
#[derive(Debug, PartialEq, Eq, Hash)]
struct CorrectionSumKey {
    corrections: Vec<CorrectionRef>,
    plan: Plan,
    view: Option<String>,
    hidden_by: Vec<String>,
}

impl Key for CorrectionSumKey {
    type Value = Arc<Correction<Counts>>;
    const KIND: Kind = Kind::CountSum;

    fn heap_bytes(&self, sum: &Self::Value) -> usize {
        let peers = self.plan.peers.iter().flatten();
        let texts: usize = peers.chain(&self.view).chain(&self.hidden_by).map(String::len).sum();
        let of_references = self.corrections.len() * size_of::<Correction<Counts>>();
        sum.added.heap_bytes() + sum.removed.heap_bytes() + of_references + texts + EMPTY_SUM_BYTES
    }

    fn is_current(&self, _: &Self::Value, _: &CatalogContents<'_>) -> bool {
        self.corrections
            .iter()
            .all(|correction| correction.address.strong_count() > 0)
    }
}

/// The result is not charged to the budget.
///
/// Errors: budget errors.
pub(super) async fn shared(
    by_minute: Vec<Arc<Correction<Counts>>>,
    plan: &Plan,
    snapshot: &Snapshot,
    context: &QueryContext,
) -> query::Result<Arc<Correction<Counts>>> {
    let key = CorrectionSumKey {
        corrections: by_minute.iter().map(CorrectionRef::to).collect(),
        plan: plan.clone(),
        view: view_key(context),
        hidden_by: snapshot.hidden_by.clone(),
    };
    let adding = async {
        let added = empty_sums(plan, snapshot, context);
        let removed = empty_sums(plan, snapshot, context);
        let plan = plan.clone();
        let computing = context.compute(&snapshot.tenant, move |budget| {
            let mut by_step = Correction {
                added: sum_of(&added, by_minute.iter().map(|one| &one.added), &plan, budget)?,
                removed: sum_of(&removed, by_minute.iter().map(|one| &one.removed), &plan, budget)?,
            };
            by_step.added.cancel_out(&mut by_step.removed);
            Ok(Arc::new(by_step))
        });
        computing.await
    };
    context.caches.get_or_load(key, Box::pin(adding)).await
}

fn sum_of<'a>(
    sums: &CountSums,
    by_minute: impl Iterator<Item = &'a Counts>,
    plan: &Plan,
    budget: &Budget,
) -> query::Result<Counts> {
    for counts in by_minute {
        for breakdown in &plan.breakdowns {
            sums.add_stored(*breakdown, &counts[*breakdown], budget)?;
        }
    }
    let sum = sums.finish(budget)?;
    budget.release(sum.heap_bytes());
    Ok(sum)
}
