//! Tests the counts of blocks that other rules have counted.

use counts::{Overrides, Rules, TenantRules};

use super::*;

struct Found {
    failed_by_step: Vec<(u32, u64)>,
    missing: String,
}

/// The blocks were written without this override.
async fn with_429_as_failure(fixture: &Fixture, needs_same_rules: bool) -> Found {
    let rules = TenantRules::new(|_| {
        Rules::new(&Overrides {
            failure_codes: vec!["429".to_owned()],
            ..Overrides::default()
        })
    });
    let context = fixture.context(Budget::default().with_rules(rules));
    let query = CountsPlan {
        plan: Plan {
            needs_same_rules,
            ..plan(5)
        },
        filter: None,
    };
    let (counts, stats) = search::queries::request_counts::answer(&fixture.snapshot().await, &query, &context)
        .await
        .unwrap();
    let points = counts[Breakdown::Services].series().flat_map(|series| series.points());
    Found {
        failed_by_step: points.map(|(step, tally)| (step, tally.failed)).collect(),
        missing: stats.missing.join("; "),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_rules_is_no_change_of_traffic() {
    let refused = |trace, minute| Sent {
        attribute: ("http.status_code", "429"),
        minute,
        ..server(trace, 1, "a")
    };
    let mut fixture = flushed(&[refused(0, 7)]).await;
    fixture.send_body(&refused(2, 20).body());
    let recounted = with_429_as_failure(&fixture, false).await;
    assert_eq!(recounted.failed_by_step, [(1, 1), (4, 1)]);
    assert_eq!(recounted.missing, "");

    // A thinned block cannot be counted again.
    rewrite(
        &fixture,
        Rewrite::Thin {
            keeps: Arc::new(|_| true),
        },
    )
    .await;
    let mixed = with_429_as_failure(&fixture, false).await;
    assert_eq!(mixed.failed_by_step, [(1, 0), (4, 1)]);
    assert!(
        mixed.missing.contains("earlier version or setting"),
        "{}",
        mixed.missing
    );
    assert_eq!(with_429_as_failure(&fixture, true).await.failed_by_step, [(4, 1)]);
}
