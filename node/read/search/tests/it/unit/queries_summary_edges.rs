//! Tests of `vivace_search::queries::summary::edges`.

use query::source::TimeRange;
use vivace_search::queries::summary::edges::Division;

#[test]
fn every_nanosecond_is_counted_once_and_a_wider_range_is_reported() {
    let ranges = (1..30).flat_map(|start| (start + 1..40).map(move |end| (start, end)));
    for ((start, end), scanned_from) in ranges.flat_map(|range| [0, 15, 99].map(|from| (range, from))) {
        let asked = TimeRange {
            start_unix_nanos: start,
            end_unix_nanos: end,
        };
        let division = Division::of_range(asked, 10, 0, |edge| edge.start_unix_nanos >= scanned_from);
        assert!(scanned_from > 0 || division.widened.is_none());
        let counted = division.widened.unwrap_or(asked);
        let summed = division.summed.map(|intervals| intervals.window());
        for at in (0..50).filter(|at| scanned_from == 0 || *at != counted.start_unix_nanos || at % 10 != 0) {
            let has = |range: &TimeRange| (range.start_unix_nanos..=range.end_unix_nanos).contains(&at);
            let times = division.edges.iter().chain(&summed).filter(|range| has(range)).count();
            assert_eq!(times, usize::from(has(&counted)), "{at} in {asked:?}: {division:?}");
        }
    }
}

#[test]
fn an_edge_that_cannot_be_scanned_is_not_widened_to_expired_spans() {
    for (start, end) in (1..30).flat_map(|start| (start + 1..40).map(move |end| (start, end))) {
        let asked = TimeRange {
            start_unix_nanos: start,
            end_unix_nanos: end,
        };
        for since in 0..=start {
            let summed = Division::of_range(asked, 10, since, |_| false).summed;
            let first = summed.map(|intervals| intervals.window().start_unix_nanos);
            assert!(first.is_none_or(|first| since <= first), "{asked:?} since {since}");
            assert!(
                first.is_some() || end <= start.next_multiple_of(10),
                "{asked:?} since {since}"
            );
        }
    }
}
