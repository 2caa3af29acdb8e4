//! Tests of `vivace_search::execute::exemplars`.

use block::Fence;
use block::PAGE_ROWS;
use model::BlockId;
use model::TraceId;
use vivace_search::execute::exemplars::origin_among;

/// The hashes of four row groups, each with the given last id and first start.
fn hashes(of: impl Fn(u128) -> (u128, u64)) -> Vec<[u64; 2]> {
    let fence = |(id, min_start): (u128, u64)| Fence {
        first_trace: TraceId::default(),
        last_trace: TraceId(id.to_be_bytes()),
        offset: 0,
        length: 0,
        rows: 2 * PAGE_ROWS,
        traces: 1_000,
        min_start,
        max_start: min_start + 100,
        max_end: min_start + 100,
        overflow_keys: Vec::new(),
        overflow_is_open: false,
    };
    let fences: Vec<_> = (1..=4).map(of).map(fence).collect();
    let ranges = (0..4).map(|group| origin_among(BlockId(1), &fences, false, group).unwrap().hashes);
    ranges
        .map(|range| [range.start(), range.end()].map(|hash| hash.div_ceil(1 << 62)))
        .collect()
}

#[test]
fn only_random_samples_divide_the_hashes() {
    assert_eq!(hashes(|at| (at << 120, 5)), [[0, 1], [1, 2], [2, 3], [3, 4]]);
    assert_eq!(hashes(|at| (at, 100 * at as u64)), [[0, 4]; 4], "ids follow the time");
    assert_eq!(
        hashes(|at| (at << if at == 1 { 60 } else { 120 }, 5)),
        [[0, 4]; 4],
        "some ids are short"
    );
}
