//! Tests estimates from a sample of row groups: they are close, cheap, repeatable and marked, and need the hint.

use std::sync::Arc;

use opentelemetry_proto::tonic::trace::v1::Span;
use query::budget::{Budget, Limits};
use query::metrics::Intervals;
use search::estimate;

use crate::fixture::{Fixture, NOW, SECOND, metrics_plan, span};
use crate::stand_ins::DAY;

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_of_each_step_is_scaled_to_its_spans() {
    // Three days of twelve blocks; a block of day `d` has `30 * (d + 1)` spans with the same mix.
    let (mut fixture, first) = (Fixture::new(), (NOW / DAY - 5) * DAY);
    for block in 0..36_u64 {
        let start = first + block / 12 * DAY + (1 + block % 12) * 3_600 * SECOND;
        let spans = (0..30 * (1 + block / 12)).map(|number| Span {
            trace_id: u128::from(1 + block * 1_000 + number).to_be_bytes().to_vec(),
            start_time_unix_nano: start,
            end_time_unix_nano: start + 1 + number % 5,
            ..span(0, 0, 0, 0, (number % 5) as u8)
        });
        fixture.send(&spans.collect::<Vec<_>>());
        fixture.flush().await;
    }
    fixture.send(&[Span {
        start_time_unix_nano: first + 1,
        end_time_unix_nano: first + 2,
        ..span(1, 0, 0, 0, 1)
    }]);
    let (snapshots, intervals) = (
        [fixture.snapshot().await],
        Intervals::range(first, first + 3 * DAY, DAY).unwrap(),
    );
    let limits = Limits {
        spans_max: 8 * 540,
        ..Limits::default()
    };
    for function in [
        "rate() by (span.flavour)",
        "sum_over_time(duration) by (span.flavour)",
        "quantile_over_time(duration, .5) by (span.flavour)",
        "histogram_over_time(duration)",
        "compare({ status = error })",
    ] {
        let exact = format!("{{ }} | {function} with(exemplars=false)");
        assert_eq!(
            estimate::share(&snapshots, &metrics_plan(&exact, intervals).into_long_range(), &limits),
            None
        );
        let plan = Arc::new(metrics_plan(&exact.replace("with(", "with(sample=true, "), intervals).into_long_range());
        assert_eq!(
            estimate::share(&snapshots, &plan, &Limits::default()),
            None,
            "few spans are scanned"
        );
        let share = estimate::share(&snapshots, &plan, &limits).unwrap();
        let context = fixture.context(Budget::new(limits));
        let answer = estimate::answer(&snapshots[0], &plan, share, &context).await.unwrap();
        assert_eq!(
            answer.partial.finish(&plan, &context.budget).unwrap(),
            fixture.measure(&exact, intervals).await.0
        );
        assert_eq!(answer.stats.row_groups, 9);
        assert_eq!(
            answer.stats.missing,
            ["estimated from a sample of 540 of 2160 stored spans (sample=true)"]
        );
    }
}
