//! The newest part of a range that can be scanned in about a second, for the details that summaries lack.

use std::cmp::Reverse;
use std::ops::{Range, RangeInclusive};

use catalog::BlockRecord;
use counts::MINUTE_NANOS;

/// The part has about this many stored spans, and a minute at least. A range with up to twice as many is scanned whole.
const SPANS: u64 = 1_500_000;

/// In unix nanoseconds, up to the newest stored span; `None` for the whole range.
pub fn quick_scan<'a>(
    records: impl Iterator<Item = &'a BlockRecord>,
    range: RangeInclusive<u64>,
) -> Option<Range<u64>> {
    let blocks = records.map(|record| (record.ages_from_unix_nanos().min(*range.end()), record.spans));
    newest(blocks.collect()).filter(|part| part.start > *range.start())
}

/// Each block is its end and its spans.
fn newest(mut blocks: Vec<(u64, u64)>) -> Option<Range<u64>> {
    blocks.sort_unstable_by_key(|block| Reverse(*block));
    let (end, all) = (blocks.first()?.0, blocks.iter().map(|(_, spans)| spans).sum::<u64>());
    let mut newer = 0;
    // A block is not sorted by time, so a part of its time costs as much as all of it.
    let (start, _) = blocks.into_iter().find(|(_, spans)| {
        newer += spans;
        newer - spans >= SPANS
    })?;
    (all > 2 * SPANS).then(|| start.min(end.saturating_sub(MINUTE_NANOS))..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_part_begins_after_the_first_block_that_is_too_many() {
        for (ends, expected) in [
            (&[4, 8, 12][..], None),
            (&[4, 8, 12, 16], Some(8..16)),
            (&[9; 12], Some(8..9)),
        ] {
            let part = newest(ends.iter().map(|minute| (minute * MINUTE_NANOS, 1_000_000)).collect());
            assert_eq!(
                part.map(|part| part.start / MINUTE_NANOS..part.end / MINUTE_NANOS),
                expected
            );
        }
    }
}
