//! Tag name and tag value lookups, for autocompletion.
//!
//! Names come from the key lists that every live table and row group keeps, values from the dictionaries of their
//! columns. Each chunk is read once, on threads that may wait for the object store. A lookup that times out returns a
//! partial result instead of an error, because a user is typing.

use std::sync::Arc;
use std::time::Duration;

use model::{Scope, TenantId};
use parking_lot::Mutex;
use query::budget::Budget;
use query::field::PRECEDENCE;
use query::reason::Reason;
use query::source::TimeRange;
use query::tags::{TagNames, TagValues};
use search::context::QueryContext;
use search::distributed::remote_plan::{RemotePlan, TagLookup};
use search::execute::executor::ProgressObserver;
use search::execute::scan::ScanResult;

use super::reader::{Helpers, Reader};
use backend::api_error::ApiError;
use backend::progress::OnProgress;
use backend::querier::{ScanStats, TagsAnswer, TagsQuery, ValuesAnswer, ValuesQuery};

impl Reader {
    pub(crate) async fn read_tags(
        &self,
        query: TagsQuery,
        on_progress: OnProgress<TagsAnswer>,
    ) -> Result<TagsAnswer, ApiError> {
        let scopes: Vec<Scope> = query.scope.map_or(PRECEDENCE.to_vec(), |scope| vec![scope]);
        let window = query.window.unwrap_or(TimeRange::ALWAYS);
        let helpers = (Helpers::Scanners, Some(query.time_max));
        let (context, _cancel) = self.distributed_context(&query.tenants, query.view.clone(), query.limits, helpers);
        let shown = scopes.clone();
        let tags = Arc::new(Collected {
            sum: Mutex::new(TagNames::new(query.names_max)),
            merge: |names, parts| parts.into_iter().for_each(|part| names.merge(part)),
            answer: Box::new(move |names, stats| names_answer(names, &shown, stats)),
            preview: on_progress,
        });
        let mut stats = ScanStats::default();
        for tenant in query.tenants.iter() {
            let cutoff = self.cutoff(tenant, window);
            stats.missing.extend(cutoff.mark.clone());
            let Some(window) = cutoff.clamp(window) else { continue };
            let lookup = TagLookup::new(window, query.filter.as_ref(), query.names_max);
            let plan = RemotePlan::TagNames(lookup.clone(), scopes.clone());
            let snapshot = self.snapshot(tenant, query.consistency, Some(&plan), &context).await?;
            let scan = search::queries::tags::names(&snapshot, &lookup, &scopes, &context, Some(tags.clone()));
            if !tags.add(scan, query.time_max, tenant, &context, &mut stats).await? {
                break;
            }
        }
        Ok((tags.answer)(&mut tags.sum.lock(), stats))
    }

    pub(crate) async fn read_values(
        &self,
        query: ValuesQuery,
        on_progress: OnProgress<ValuesAnswer>,
    ) -> Result<ValuesAnswer, ApiError> {
        let window = query.window.unwrap_or(TimeRange::ALWAYS);
        let helpers = (Helpers::Scanners, Some(query.time_max));
        let (context, _cancel) = self.distributed_context(&query.tenants, query.view.clone(), query.limits, helpers);
        let tags = Arc::new(Collected {
            sum: Mutex::new(TagValues::new(query.values_max)),
            merge: |values, parts| {
                parts.into_iter().for_each(|part| values.merge(part));
                // `is_truncated` sorts the values: once here, instead of in each copy.
                values.is_truncated();
            },
            answer: Box::new(move |values, stats| values_answer(values, query.bytes_max, stats)),
            preview: on_progress,
        });
        let mut stats = ScanStats::default();
        for tenant in query.tenants.iter() {
            let cutoff = self.cutoff(tenant, window);
            stats.missing.extend(cutoff.mark.clone());
            let Some(window) = cutoff.clamp(window) else { continue };
            let lookup = TagLookup::new(window, query.filter.as_ref(), query.values_max);
            let plan = RemotePlan::TagValues(lookup.clone(), query.field.clone());
            let snapshot = self.snapshot(tenant, query.consistency, Some(&plan), &context).await?;
            let scan = search::queries::tags::values(&snapshot, &lookup, &query.field, &context, Some(tags.clone()));
            if !tags.add(scan, query.time_max, tenant, &context, &mut stats).await? {
                break;
            }
        }
        Ok((tags.answer)(&mut tags.sum.lock(), stats))
    }
}

/// Waits for a scan. On timeout the scan ends at its threads' next budget check, with partial results.
async fn with_timeout<T>(
    scan: impl Future<Output = search::Result<ScanResult<T>>>,
    time_max: Duration,
    budget: &Budget,
) -> Result<ScanResult<T>, ApiError> {
    let mut scan = std::pin::pin!(scan);
    match tokio::time::timeout(time_max, &mut scan).await {
        Ok(scanned) => Ok(scanned?),
        Err(_) => {
            budget.cancel();
            Ok(scan.await?)
        }
    }
}

fn truncation_reason(stopped_by: Option<&query::Error>, time_max: Duration) -> Option<Reason> {
    Some(Reason::limit(match stopped_by? {
        query::Error::Cancelled => format!("lookup exceeds query.tag_timeout: {time_max:?}"),
        error => error.to_string(),
    }))
}

fn names_answer(names: &TagNames, scopes: &[Scope], stats: ScanStats) -> TagsAnswer {
    let of = |scope: &Scope| (*scope, names.names(*scope).map(str::to_owned).collect());
    TagsAnswer {
        scopes: scopes.iter().map(of).collect(),
        is_truncated: names.is_truncated(),
        stats,
    }
}

fn values_answer(values: &mut TagValues, bytes_max: usize, stats: ScanStats) -> ValuesAnswer {
    let is_truncated = values.is_truncated();
    let mut values = values.clone().into_list();
    ValuesAnswer {
        is_truncated: values.truncate_to(bytes_max) || is_truncated,
        values,
        stats,
    }
}

type ToAnswer<T, A> = Box<dyn Fn(&mut T, ScanStats) -> A + Send + Sync>;

/// The names or values of one lookup, from which its previews and its answer are made.
struct Collected<T, A> {
    sum: Mutex<T>,
    merge: fn(&mut T, Vec<T>),
    answer: ToAnswer<T, A>,
    preview: OnProgress<A>,
}

impl<T: Send + 'static, A: Send + 'static> Collected<T, A> {
    /// Adds one tenant's scan, and returns whether the lookup goes on.
    async fn add(
        self: &Arc<Self>,
        scan: impl Future<Output = search::Result<ScanResult<T>>>,
        time_max: Duration,
        tenant: &TenantId,
        context: &QueryContext,
        stats: &mut ScanStats,
    ) -> Result<bool, ApiError> {
        let (scanned, this) = (with_timeout(scan, time_max, &context.budget).await?, Arc::clone(self));
        stats.add(scanned.stats);
        stats
            .missing
            .extend(truncation_reason(scanned.stopped_by.as_ref(), time_max));
        // Sorting a high-cardinality tag takes milliseconds.
        let merging = context.compute(tenant, move |_| {
            (this.merge)(&mut this.sum.lock(), scanned.parts);
            Ok(())
        });
        merging.await?;
        Ok(scanned.stopped_by.is_none())
    }
}

impl<T: Send + 'static, A: Send + 'static> ProgressObserver<ScanResult<T>> for Collected<T, A> {
    fn wants_progress(&self) -> bool {
        self.preview.as_ref().is_some_and(|preview| preview.is_wanted())
    }

    fn show(&self, so_far: ScanResult<T>) {
        if let Some(preview) = &self.preview {
            let mut sum = self.sum.lock();
            (self.merge)(&mut sum, so_far.parts);
            preview.show((self.answer)(&mut sum, so_far.stats));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lookup_returns_partial_results_on_timeout() {
        let (milli, time_max) = (Duration::from_millis(1), Duration::from_secs(5));
        for (takes, expected) in [(time_max - milli, None), (time_max + milli, Some("5s"))] {
            let budget = Budget::default();
            let scan = async {
                let begun = tokio::time::Instant::now();
                let mut scanned = ScanResult {
                    parts: vec![1],
                    ..ScanResult::default()
                };
                while begun.elapsed() < takes {
                    tokio::time::sleep(milli).await;
                    if let Err(cancelled) = budget.check() {
                        scanned.stopped_by = Some(cancelled);
                        break;
                    }
                }
                Ok(scanned)
            };
            let scanned = with_timeout(scan, time_max, &budget).await.unwrap();
            assert_eq!(scanned.parts, [1], "partial results are kept");
            let expected = expected.map(|time| format!("lookup exceeds query.tag_timeout: {time}"));
            assert_eq!(
                truncation_reason(scanned.stopped_by.as_ref(), time_max),
                expected.map(Reason::limit)
            );
        }
    }
}
