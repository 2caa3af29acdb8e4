//! Tests of `block::summary`.

use block::summary::{Grain, Group, Service, Summary};
use model::cells::Histogram;

/// One span in each five-minute interval of two hours.
fn two_hours() -> Summary {
    let mut summary = Summary::default();
    summary.groups.push(Group::new(Service::Unnamed, 0, 0));
    let mut histogram = Histogram::default();
    for interval in 1..=24 {
        histogram.add(5);
        summary.cells.push_histogram(0, interval, 1, &mut histogram);
    }
    summary
}

#[test]
fn a_grain_with_too_many_cells_is_dropped_from_a_summary_and_its_merges() {
    let (fine, hour) = (Some(Grain::FiveMinutes), Some(Grain::Hour));
    for (cells_max, grain, spans) in [(24, fine, vec![2; 24]), (23, hour, vec![24; 2]), (1, None, Vec::new())] {
        let mut large = two_hours();
        large.shrink(cells_max);
        let mut merged = two_hours();
        merged.add(&large);
        assert_eq!(merged.grain, grain);
        assert_eq!(merged.cells.iter().map(|cell| cell.spans).collect::<Vec<_>>(), spans);
    }
}
