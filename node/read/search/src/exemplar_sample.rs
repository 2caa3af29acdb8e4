//! Chooses the row groups of a large block from which a metrics query takes exemplars.
//!
//! An exemplar needs the ids and starts of spans, which have several times the bytes that a rate reads otherwise. A block's rows
//! are ordered by trace id, so with random ids each row group is a random sample of its traces, and one can stand for many.
//!
//! Invariants: the choice depends on the block's index alone; the weights of a block's row groups add up to their number.

use block::Fence;

/// The most row groups for which one stands, and the fewest for which that pays.
const RUN_MAX: usize = 16;
const RUN_MIN: usize = 4;

/// The number of row groups for whose exemplars `group` stands; see [`query::metrics::metrics_chunk_sampling`].
pub(crate) fn weight(fences: &[Fence], group: usize) -> u32 {
    let run = fences.chunks(RUN_MAX).nth(group / RUN_MAX).unwrap_or_default();
    // A block's last row group takes the rest, and may be small.
    let ends_block = group / RUN_MAX == fences.len().saturating_sub(1) / RUN_MAX;
    let run = &run[..run.len().saturating_sub(usize::from(ends_block))];
    let (at, middle) = (group % RUN_MAX, run.len() / 2);
    if at >= run.len() || run.len() < RUN_MIN || !run.iter().all(|fence| is_like(fence, &run[middle])) {
        return 1;
    }
    if at == middle { run.len() as u32 } else { 0 }
}

/// False if trace ids follow the time, as X-Ray's do, or if some senders' ids are shorter than others'.
fn is_like(fence: &Fence, sample: &Fence) -> bool {
    let ids = |fence: &Fence| fence.last_trace.to_u128().saturating_sub(fence.first_trace.to_u128());
    let slack = sample.max_start.saturating_sub(sample.min_start) / 8;
    ids(fence).min(ids(sample)) >= ids(fence).max(ids(sample)) / 2
        && fence.min_start.abs_diff(sample.min_start) <= slack
        && fence.max_start.abs_diff(sample.max_start) <= slack
}

#[cfg(test)]
mod tests {
    use model::TraceId;

    use super::*;

    /// The weights of row groups that each have this many trace ids, and a hundred nanoseconds from this start.
    fn weights(groups: impl Iterator<Item = (u128, u64)>) -> Vec<u32> {
        let fences = Vec::from_iter(groups.map(|(ids, start)| Fence {
            first_trace: TraceId([0; 16]),
            last_trace: TraceId(ids.to_be_bytes()),
            offset: 0,
            length: 0,
            rows: 0,
            traces: 0,
            min_start: start,
            max_start: start + 100,
            max_end: start + 100,
            tail_keys: Vec::new(),
            tail_is_open: false,
        }));
        (0..fences.len()).map(|group| weight(&fences, group)).collect()
    }

    #[test]
    fn one_row_group_stands_for_its_like_neighbours() {
        let alike = |count| weights((0..count).map(|group| (1_000, group % 5)));
        assert_eq!(alike(4), [1, 1, 1, 1]);
        assert_eq!(alike(6), [0, 0, 5, 0, 0, 1]);
        for count in 1..50 {
            assert_eq!(u64::from(alike(count).iter().sum::<u32>()), count);
        }
    }

    #[test]
    fn row_groups_are_no_samples_unless_trace_ids_are_random() {
        assert_eq!(weights((0..6).map(|group| (1_000, 100 * group))), [1; 6]);
        assert_eq!(
            weights([1, 900, 1_000, 1_000, 900, 1_000].map(|ids| (ids, 0)).into_iter()),
            [1; 6]
        );
    }
}
