//! Tests of `block::range`.

use block::error::Result;
use block::range::{GAP_BYTES_MAX, JoiningReader, RangeReader, split_ranges};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::sync::Mutex;

/// Records the requests; byte `n` of its object is `n` modulo 251.
#[derive(Debug, Default)]
struct Source {
    requested: Mutex<Vec<Range<u64>>>,
}

impl RangeReader for Source {
    fn read<'a>(&'a self, _: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        self.requested.lock().unwrap().extend_from_slice(ranges);
        let bytes = |range: &Range<u64>| range.clone().map(|at| (at % 251) as u8).collect();
        futures::future::ready(Ok(ranges.iter().map(bytes).collect())).boxed()
    }
}

#[test]
fn a_range_does_not_keep_the_buffer_of_its_response_alive() {
    let buffer = Bytes::from(vec![7; 1_000]);
    let range = std::slice::from_ref(&(1..5));
    let parts = split_ranges(range, range, &[buffer.slice(100..104)]);
    assert!(buffer.is_unique());
    assert_eq!(parts, [vec![7; 4]]);
}

#[test]
fn nearby_ranges_are_coalesced_and_results_keep_their_order() {
    let gap = GAP_BYTES_MAX;
    let ranges = |of: &[(u64, u64)]| of.iter().map(|(start, end)| *start..*end).collect::<Vec<_>>();
    let cases = [
        (ranges(&[]), ranges(&[])),
        (ranges(&[(5, 9)]), ranges(&[(5, 9)])),
        (ranges(&[(5, 9), (9, 12), (14, 15)]), ranges(&[(5, 15)])),
        (ranges(&[(14, 15), (5, 9), (6, 8)]), ranges(&[(5, 15)])),
        (ranges(&[(0, 4), (4 + gap, 5 + gap)]), ranges(&[(0, 5 + gap)])),
        (
            ranges(&[(0, 4), (5 + gap, 6 + gap), (2, 3)]),
            ranges(&[(0, 4), (5 + gap, 6 + gap)]),
        ),
    ];
    for (ranges, requested) in cases {
        let source = Arc::new(Source::default());
        let reader = JoiningReader::new(Arc::clone(&source) as _);
        let object: Arc<str> = "o".into();
        let read = reader.read(&object, &ranges).now_or_never().unwrap().unwrap();
        assert_eq!(*source.requested.lock().unwrap(), requested);
        let uncoalesced = Source::default()
            .read(&object, &ranges)
            .now_or_never()
            .unwrap()
            .unwrap();
        assert_eq!(read, uncoalesced);
    }
}
