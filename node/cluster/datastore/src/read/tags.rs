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
use query::tags::{TagFilter, TagNames, TagValues};
use search::executor::ProgressObserver;
use search::fair_scheduler::FairScheduler;
use search::remote_plan::{RemotePlan, TagLookup};
use search::scan::{ScanObserver, Scanned};

use super::reader::Reader;
use backend::api_error::{ApiError, Kind};
use backend::progress::{OnProgress, Progress};
use backend::querier::{ScanStats, TagsAnswer, TagsQuery, ValuesAnswer, ValuesQuery};

impl Reader {
    pub(crate) async fn read_tags(
        &self,
        query: TagsQuery,
        on_progress: OnProgress<TagsAnswer>,
    ) -> Result<TagsAnswer, ApiError> {
        let scopes: Vec<Scope> = query.scope.map_or(PRECEDENCE.to_vec(), |scope| vec![scope]);
        let window = query.window.unwrap_or(TimeRange::ALWAYS);
        let wanted = Arc::new(TagFilter::new(window, query.filter.as_ref())?);
        let (context, _cancel) = self.context(&query.tenants, query.view.clone(), query.limits);
        let lookup = TagLookup::new(window, query.filter.as_ref(), query.names_max);
        let plan = RemotePlan::TagNames(lookup, scopes.clone());
        let names = Arc::new(Mutex::new(TagNames::new(query.names_max)));
        let observer = on_progress.map(|preview| {
            let (names, scopes) = (Arc::clone(&names), scopes.clone());
            let to_answer = move |Scanned { parts, stats, .. }: Scanned<TagNames>| {
                let mut names = names.lock();
                parts.into_iter().for_each(|part| names.merge(part));
                names_answer(&names, &scopes, stats)
            };
            Arc::new(Watcher { preview, to_answer }) as ScanObserver<_>
        });
        let mut stats = ScanStats::default();
        for tenant in query.tenants.iter() {
            let snapshot = self.snapshot(tenant, query.consistency, Some(&plan), &context).await?;
            let scan = search::tags::names(&snapshot, window, &wanted, &scopes, &context, Option::clone(&observer));
            let scanned = with_timeout(scan, query.time_max, &context.budget).await?;
            stats.add(scanned.stats);
            stats
                .missing
                .extend(truncation_reason(scanned.cut.as_ref(), query.time_max));
            let mut names = names.lock();
            scanned.parts.into_iter().for_each(|part| names.merge(part));
            if scanned.cut.is_some() {
                break;
            }
        }
        Ok(names_answer(&names.lock(), &scopes, stats))
    }

    pub(crate) async fn read_values(
        &self,
        query: ValuesQuery,
        on_progress: OnProgress<ValuesAnswer>,
    ) -> Result<ValuesAnswer, ApiError> {
        let window = query.window.unwrap_or(TimeRange::ALWAYS);
        let wanted = Arc::new(TagFilter::new(window, query.filter.as_ref())?);
        let (context, _cancel) = self.context(&query.tenants, query.view.clone(), query.limits);
        let lookup = TagLookup::new(window, query.filter.as_ref(), query.values_max);
        let plan = RemotePlan::TagValues(lookup, query.field.clone());
        let values = Arc::new(Mutex::new(TagValues::new(query.values_max)));
        let bytes_max = query.bytes_max;
        let observer = on_progress.map(|preview| {
            let values = Arc::clone(&values);
            let to_answer = move |Scanned { parts, stats, .. }: Scanned<TagValues>| {
                let mut values = values.lock();
                parts.into_iter().for_each(|part| values.merge(part));
                // `is_cut` sorts the values: once here, instead of in each copy.
                values.is_cut();
                values_answer(values.clone(), bytes_max, stats)
            };
            Arc::new(Watcher { preview, to_answer }) as ScanObserver<_>
        });
        let mut stats = ScanStats::default();
        for tenant in query.tenants.iter() {
            let snapshot = self.snapshot(tenant, query.consistency, Some(&plan), &context).await?;
            let scan = search::tags::values(
                &snapshot,
                window,
                &wanted,
                &query.field,
                &context,
                Option::clone(&observer),
            );
            let scanned = with_timeout(scan, query.time_max, &context.budget).await?;
            stats.add(scanned.stats);
            stats
                .missing
                .extend(truncation_reason(scanned.cut.as_ref(), query.time_max));
            merge_values(&context.scheduler, tenant, &values, scanned.parts).await?;
            if scanned.cut.is_some() {
                break;
            }
        }
        let values = std::mem::take(&mut *values.lock());
        Ok(values_answer(values, bytes_max, stats))
    }
}

/// Merges the parts while holding a CPU slot: sorting a high-cardinality tag takes milliseconds.
async fn merge_values(
    scheduler: &Arc<FairScheduler>,
    tenant: &TenantId,
    values: &Arc<Mutex<TagValues>>,
    parts: Vec<TagValues>,
) -> Result<(), ApiError> {
    let (slot, values) = (scheduler.of(tenant), Arc::clone(values));
    let sorting = scheduler.spawn(move || {
        slot.take();
        let mut values = values.lock();
        parts.into_iter().for_each(|part| values.merge(part));
        values.is_cut();
    });
    sorting
        .await
        .map_err(|_| ApiError::new(Kind::Internal, "the task that sorts tag values failed"))
}

/// Waits for a scan. On timeout the scan ends at its threads' next budget check, with partial results.
async fn with_timeout<T>(
    scan: impl Future<Output = search::Result<Scanned<T>>>,
    time_max: Duration,
    budget: &Budget,
) -> Result<Scanned<T>, ApiError> {
    let mut scan = std::pin::pin!(scan);
    match tokio::time::timeout(time_max, &mut scan).await {
        Ok(scanned) => Ok(scanned?),
        Err(_) => {
            budget.cancel();
            Ok(scan.await?)
        }
    }
}

fn truncation_reason(cut: Option<&query::Error>, time_max: Duration) -> Option<Reason> {
    Some(Reason::limit(match cut? {
        query::Error::Cancelled => format!("lookup exceeds query.tag_timeout: {time_max:?}"),
        error => error.to_string(),
    }))
}

fn names_answer(names: &TagNames, scopes: &[Scope], stats: ScanStats) -> TagsAnswer {
    let of = |scope: &Scope| (*scope, names.names(*scope).map(str::to_owned).collect());
    TagsAnswer {
        scopes: scopes.iter().map(of).collect(),
        is_cut: names.is_cut(),
        stats,
    }
}

fn values_answer(mut values: TagValues, bytes_max: usize, stats: ScanStats) -> ValuesAnswer {
    let is_cut = values.is_cut();
    let mut values = values.into_list();
    ValuesAnswer {
        is_cut: values.cut_to(bytes_max) || is_cut,
        values,
        stats,
    }
}

/// Publishes the results so far as a preview.
struct Watcher<A, F> {
    preview: Arc<Progress<A>>,
    to_answer: F,
}

impl<T, A, F> ProgressObserver<Scanned<T>> for Watcher<A, F>
where
    A: Send,
    F: Fn(Scanned<T>) -> A + Send + Sync,
{
    fn wants_progress(&self) -> bool {
        self.preview.is_wanted()
    }

    fn show(&self, so_far: Scanned<T>) {
        self.preview.show((self.to_answer)(so_far));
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
                let mut scanned = Scanned {
                    parts: vec![1],
                    ..Scanned::default()
                };
                while begun.elapsed() < takes {
                    tokio::time::sleep(milli).await;
                    if let Err(cancelled) = budget.check() {
                        scanned.cut = Some(cancelled);
                        break;
                    }
                }
                Ok(scanned)
            };
            let scanned = with_timeout(scan, time_max, &budget).await.unwrap();
            assert_eq!(scanned.parts, [1], "partial results are kept");
            let expected = expected.map(|time| format!("lookup exceeds query.tag_timeout: {time}"));
            assert_eq!(
                truncation_reason(scanned.cut.as_ref(), time_max),
                expected.map(Reason::limit)
            );
        }
    }
}
