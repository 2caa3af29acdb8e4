//! Corrects the newest minutes for right-censoring: a span is sent when it ends, so they hold only the requests that were quick.
//!
//! Without a correction, an operation whose jobs take minutes always seems to have lost its traffic, but for the few jobs that are
//! rejected at once. So the requests that still run are estimated, and counted as neither failed nor slow. An anomaly whose own hits
//! are long has [its own rule](super::anomaly::Anomaly::has_ended). All times are unix seconds.

use comparison::store::Store;
use counts::{Key, Series, SpanTally, Table, bucket_nanos};

use crate::history::{History, KNOWN_MINUTES, LATEST_MINUTES, RECENT, plan};

/// Shorter requests are hardly later than their export anyway.
const RUNNING_NANOS_MIN: f64 = 1e9;
/// A minute is finished once this share of its requests has usually ended.
const FINISHED: f64 = 0.99;

impl History {
    /// With the requests that are estimated to be still running.
    pub(crate) async fn recent<S: Store>(store: &S, end: u64) -> Result<Self, S::Error> {
        let partial_reads = store.partial_reads();
        let mut history = Self::read(store, end.saturating_sub(RECENT)..end, &[], true).await?;
        if store.partial_reads() > partial_reads {
            let partial_reads = store.partial_reads();
            let latest = (end / 60).saturating_sub(LATEST_MINUTES);
            store.counts(plan(latest, LATEST_MINUTES + 1, 1)).await?;
            history.whole_from = if store.partial_reads() > partial_reads {
                end
            } else {
                latest * 60
            };
        }
        let completing = store.compute(move || {
            let running = Table::from_iter(running_requests(&history));
            history.operations.add(running);
            history
        });
        completing.await
    }
}

/// The cells of the requests that still run.
fn running_requests(history: &History) -> impl Iterator<Item = (Key, u32, SpanTally)> {
    history.operations.series().flat_map(|series| {
        let cells = running_in(history, &series).unwrap_or_default();
        cells
            .into_iter()
            .map(move |(minute, tally)| (series.key.clone(), minute as u32, tally))
    })
}

/// By minute. `None` if the operation is quick, or has no finished minute.
fn running_in(history: &History, series: &Series<'_>) -> Option<Vec<(usize, SpanTally)>> {
    let longest = series.total().quantile_nanos(FINISHED)?;
    if longest < RUNNING_NANOS_MIN {
        return None;
    }
    let tallies = history.tallies(series);
    let first = series.seen().0 as usize;
    let finished = history.minute_of(history.end.saturating_sub((longest / 1e9).ceil() as u64));
    let recent = first.max(finished.saturating_sub(KNOWN_MINUTES))..finished;
    let mut usual = SpanTally::default();
    tallies.get(recent.clone())?.iter().for_each(|tally| usual.add(tally));
    let weight_per_span = usual.weight.checked_div(usual.spans)?;
    let seconds = history.seconds(recent);
    let running = (finished..history.minutes()).filter_map(|minute| {
        let youngest = (history.end - history.time_of(minute + 1)) as f64;
        let length = history.seconds(minute..minute + 1);
        let unfinished_weight = |&(bucket, weight): &(u16, u64)| {
            weight as f64 / seconds * (bucket_nanos(bucket) / 1e9 - youngest).clamp(0.0, length)
        };
        let expected: f64 = usual.histogram.iter().map(unfinished_weight).sum();
        // Requests that now fail at once have ended, and must not be counted again as running.
        let missing = usual.weight as f64 / seconds * length - tallies[minute].weight as f64;
        let spans = (expected.min(missing) / weight_per_span as f64).round() as u64;
        (spans > 0).then(|| (minute, SpanTally::of_many(spans, 0, false, weight_per_span)))
    });
    Some(running.collect())
}
