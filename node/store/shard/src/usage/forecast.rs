//! Growth and its projection: stored bytes by the time of their spans, and the size that they reach at each age. Pure.

use ::usage::History;
use settings::Limits;

use super::NANOS_PER_MILLI;
use crate::cataloging::inventory::{SizedBlock, TenantInventory};

const SECOND: u64 = 1_000_000_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// A silence this short is taken for spans that are not flushed yet, and does not lower the growth.
const FLUSH_LAG: u64 = 10 * MINUTE;
/// The intervals of a history; the shortest one that needs at most [`POINTS_MAX`] is chosen.
const STEPS: [u64; 7] = [MINUTE, 5 * MINUTE, 15 * MINUTE, HOUR, 6 * HOUR, DAY, 7 * DAY];
const POINTS_MAX: u64 = 120;

/// The rate at which a tenant's stored bytes grow, before and after thinning.
#[derive(Debug, Clone, Copy)]
pub(super) struct Growth {
    pub(super) bytes_per_second: f64,
    pub(super) measured_seconds: f64,
    thin_after_seconds: f64,
    thinned_bytes_per_second: f64,
}

/// The time from which `blocks` have filled until `end`. A few spans from long before the others do not move it.
fn sending_since<'a>(blocks: impl Iterator<Item = &'a SizedBlock> + Clone, end: u64) -> Option<u64> {
    const STRAGGLERS: u64 = 50;
    let first = blocks.clone().map(SizedBlock::start).min()?;
    let spans_before = |time: u64| -> f64 {
        let share = |block: &SizedBlock| block.bytes_within(0, time) / block.bytes_within(0, u64::MAX).max(1.0);
        blocks
            .clone()
            .map(|block| block.record.spans as f64 * share(block))
            .sum()
    };
    let few = spans_before(u64::MAX) / STRAGGLERS as f64;
    let (mut early, mut late) = (first.max(end.saturating_sub(DAY)), end);
    while early + SECOND < late {
        let time = early.midpoint(late);
        *if spans_before(time) < few {
            &mut early
        } else {
            &mut late
        } = time;
    }
    // A steady sender's first fiftieth takes a fiftieth of its time; twice that allows for unsteady ones.
    let steady = early.saturating_sub(2 * end.saturating_sub(early) / STRAGGLERS);
    Some(first.max(steady))
}

/// Bytes per second in the day up to `end`, or since `blocks` began to fill; and the seconds of that time.
fn rate<'a>(blocks: impl Iterator<Item = &'a SizedBlock> + Clone, end: u64) -> (f64, f64) {
    let Some(first) = sending_since(blocks.clone(), end) else {
        return (0.0, 0.0);
    };
    let start = first.max(end.saturating_sub(DAY));
    let bytes: f64 = blocks
        .map(|block| block.bytes_within(start, end.saturating_add(1)))
        .sum();
    let seconds = end.saturating_sub(start).max(MINUTE) as f64 / SECOND as f64;
    (bytes / seconds, seconds)
}

impl Growth {
    pub(super) fn measure(stored: &TenantInventory, limits: &Limits, now: u64) -> Self {
        let blocks = |is_thinned: bool| {
            let blocks = stored.blocks.iter();
            blocks.filter(move |block| block.record.extent.is_thinned == is_thinned)
        };
        let newest = |is_thinned| {
            blocks(is_thinned)
                .next_back()
                .map(|block| block.record.ages_from_unix_nanos())
        };
        let end = newest(false).filter(|newest| newest.abs_diff(now) <= FLUSH_LAG);
        let (whole, measured_seconds) = rate(blocks(false), end.unwrap_or(now));
        let thinned = match newest(true) {
            Some(end) => rate(blocks(true), end).0.min(whole),
            // The share that `keep` finds is not known before the first block is thinned.
            None => whole * limits.sample_percent() / 100.0,
        };
        let with_indexes = stored.bytes() as f64 / stored.block_bytes().max(1) as f64;
        Self {
            bytes_per_second: whole * with_indexes,
            measured_seconds,
            thin_after_seconds: limits
                .thins_after()
                .map_or(f64::MAX, |after| after.duration().as_secs_f64()),
            thinned_bytes_per_second: thinned * with_indexes,
        }
    }

    /// The bytes of all spans up to this age, in seconds.
    pub(super) fn size_at(&self, age: f64) -> f64 {
        let whole = age.min(self.thin_after_seconds);
        self.bytes_per_second * whole + self.thinned_bytes_per_second * (age - whole)
    }
}

/// The age in seconds at which `size_at` reaches `max_bytes`; beyond `retention` it is extrapolated from the mean
/// growth. `None` if nothing grows.
pub(super) fn holds(max_bytes: u64, retention: f64, size_at: impl Fn(f64) -> f64) -> Option<f64> {
    let (max_bytes, plateau) = (max_bytes as f64, size_at(retention));
    if plateau <= max_bytes {
        return (plateau > 0.0).then(|| retention * max_bytes / plateau);
    }
    let (mut fits, mut exceeds) = (0.0, retention);
    for _ in 0..48 {
        let age = f64::midpoint(fits, exceeds);
        *if size_at(age) <= max_bytes {
            &mut fits
        } else {
            &mut exceeds
        } = age;
    }
    Some(fits)
}

/// The tenant's blocks by the time of their spans, from the oldest one until `now`. A span with a wrong clock cannot
/// stretch it to more than a day beyond the retention.
pub fn history(stored: &TenantInventory, retention_seconds: u64, now: u64) -> History {
    let earliest = now.saturating_sub(retention_seconds.saturating_mul(SECOND).saturating_add(DAY));
    let first = stored.oldest_unix_nanos().unwrap_or(now).clamp(earliest, now);
    let shortest = (now - first).div_ceil(POINTS_MAX);
    let step = STEPS.into_iter().find(|step| *step >= shortest).unwrap_or(shortest);
    let start = first / step * step;
    let last = (now - start) / step;
    let index = |time: u64| (time.saturating_sub(start) / step).min(last);
    let mut bytes = vec![0.0; last as usize + 1];
    for block in &stored.blocks {
        for at in index(block.start())..=index(block.record.max_unix_nanos) {
            let from = if at == 0 { 0 } else { start + at * step };
            let to = if at == last { u64::MAX } else { start + (at + 1) * step };
            bytes[at as usize] += block.bytes_within(from, to);
        }
    }
    let with_indexes = stored.bytes() as f64 / stored.block_bytes().max(1) as f64;
    History {
        start_unix_ms: start / NANOS_PER_MILLI,
        step_ms: step / NANOS_PER_MILLI,
        bytes: bytes
            .iter()
            .map(|bytes| (bytes * with_indexes).round() as u64)
            .collect(),
    }
}
