//! Tests of `query::metrics::finish`.

use query::budget::Budget;
use query::budget::Limits;
use query::metrics::finish::SeriesCollector;

#[test]
fn the_number_of_samples_is_limited() {
    const SAMPLES_MAX: usize = 120;
    let budget = Budget::new(Limits {
        samples_max: SAMPLES_MAX as u64,
        ..Limits::default()
    });
    let lines = |count: usize, points: usize| {
        let mut lines = SeriesCollector::new(points, &budget);
        (0..count).try_for_each(|_| lines.push(Vec::new(), Vec::new(), Vec::new()))
    };
    let points = 10;
    let most = SAMPLES_MAX / points;
    assert!(lines(most - 1, points).is_ok() && lines(most, points).is_ok());
    let refused = lines(most + 1, points).unwrap_err();
    assert_eq!(refused.to_string(), "query exceeds query_samples_max: 120 samples");
    assert!(lines(1, SAMPLES_MAX - 1).is_ok() && lines(1, SAMPLES_MAX).is_ok());
    assert!(lines(1, SAMPLES_MAX + 1).is_err());
}
