//! Tests estimates from a sample of row groups: they are close, cheap, repeatable and marked, and need the hint.

use std::sync::Arc;

use model::weight::ONE;
use opentelemetry_proto::tonic::trace::v1::Span;
use query::budget::{Budget, Limits};
use query::metrics::Intervals;
use query::metrics::attributes::Side;
use search::queries::estimate;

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
        let error = if plan.is_comparison() {
            ""
        } else {
            ", so a count of 1152 traces is within about 10 %"
        };
        assert_eq!(
            answer.stats.missing,
            [format!(
                "estimated from a sample of 540 of 2160 stored spans{error} (sample=true)"
            )]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comparison_reads_a_rare_side_from_all_blocks_that_its_limits_allow() {
    let mut fixture = Fixture::new();
    for block in 0..12_u64 {
        // Only the first block has errors, and they have a name of their own.
        let spans = (0..100).map(|number| Span {
            trace_id: u128::from(1 + block * 1_000 + number).to_be_bytes().to_vec(),
            ..span(0, 0, 0, block, u8::from(block > 0 || number >= 3))
        });
        fixture.send(&Vec::from_iter(spans));
        fixture.flush().await;
    }
    let intervals = Intervals::instant(NOW - DAY, NOW + DAY).unwrap();
    let plan = Arc::new(metrics_plan("{ } | compare({ status = error })", intervals).into_long_range());
    for _ in 0..3 {
        let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::default()));
        let answer = estimate::answer(&snapshot, &plan, 0.25, &context).await.unwrap();
        let sides = [Side::Selection, Side::Baseline].map(|side| answer.partial.legs[0].comparison.spans(side) / ONE);
        assert_eq!(sides, [3, 1_200]);
        assert_eq!(
            answer.stats.missing,
            [
                "estimated from a sample of 300 of 1200 stored spans, and the selection from 1200 (sample=false reads all)"
            ]
        );
    }
    // The first sample fits into this limit, and a scan of all blocks does not.
    let context = fixture.context(Budget::new(Limits {
        spans_max: 1_000,
        ..Limits::default()
    }));
    let plan = Arc::new(metrics_plan("{ } | compare({ status = ok })", intervals).into_long_range());
    let answer = estimate::answer(&fixture.snapshot().await, &plan, 0.25, &context)
        .await
        .unwrap();
    assert_eq!(answer.stats.row_groups, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cost_of_a_scan_is_known_before_it_begins() {
    let mut fixture = Fixture::new();
    for trace in 0..24 {
        fixture.send(&[span(trace, 0, 0, 1, 1), span(trace, 1, 0, 2, 2)]);
        fixture.flush().await;
    }
    let intervals = Intervals::range(NOW, NOW + 60 * SECOND, SECOND).unwrap();
    let plan = Arc::new(metrics_plan("{ } | rate() by (span.flavour)", intervals));
    let (stored, scanning) = ([fixture.snapshot().await], fixture.context(Budget::default()));
    search::queries::metrics_query::measure(&stored[0], &plan, &scanning, None)
        .await
        .unwrap();
    let needed = scanning.budget.bytes_spent();
    for (bytes_max, is_refused) in [(needed, false), (needed * 3 / 4, true)] {
        let context = fixture.context(Budget::new(Limits {
            bytes_max,
            ..Limits::default()
        }));
        let verdict = search::queries::cost::check(&stored, &plan, 0, &context).await;
        assert_eq!(matches!(verdict, Err(query::Error::Foreseen { .. })), is_refused);
        assert_eq!(context.budget.bytes_spent(), 0, "the pilot is not charged");
    }
}
