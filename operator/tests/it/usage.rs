//! Tests of `status.usage`, the condition `BudgetEnforced`, and the plugin's table of them.

use ::usage::{Budget, BudgetState, ClusterUsage, Received, Report, TenantUsage, Totals};
use settings::{ByteSize, LimitsPatch};
use vivace_operator::admin::StorageView;
use vivace_operator::plugin::usage::from_statuses;
use vivace_operator::status::by_type;

use crate::fixture::Operator;

const GIB: u64 = 1 << 30;

/// Has the leader report these figures for the tenant `shop` and for the cluster.
fn report(operator: &mut Operator, stored_bytes: u64, bytes_per_minute: u64, budget: Option<Budget>) {
    let totals = Totals {
        received: Received {
            bytes_per_minute,
            ..Received::default()
        },
        stored_bytes,
        growth_bytes_per_day: GIB,
        budget,
        ..Totals::default()
    };
    let tenant = TenantUsage {
        totals: totals.clone(),
        ..TenantUsage::default()
    };
    let leader = operator.observed.nodes.values_mut().next().unwrap();
    leader.storage = StorageView::Usable {
        used_bytes: Some(2 * stored_bytes),
    };
    leader.usage = Some(Report {
        tenants: [("shop".to_owned(), tenant)].into(),
        cluster: Some(ClusterUsage {
            totals,
            ..ClusterUsage::default()
        }),
        ..Report::default()
    });
}

#[tokio::test]
async fn figures_are_steady_under_load_exact_at_rest_and_kept_without_a_leader() {
    let mut operator = Operator::new().await;
    for (stored, per_minute, is_written, shown) in [
        (50_000, 6_000, true, 50_000),
        (50_400, 6_500, false, 50_000),
        (50_600, 6_500, true, 50_600),
        (50_601, 0, true, 50_601),
    ] {
        report(&mut operator, stored, per_minute, None);
        assert_eq!(operator.reconcile().await.0, is_written, "{stored}");
        for usage in [&operator.status().usage, &operator.tenant_status().usage] {
            assert_eq!(usage.as_ref().unwrap().stored_bytes, Some(shown));
        }
    }
    let before = operator.status().clone();
    assert_eq!(before.storage.unwrap().used_bytes, Some(101_200));
    assert!(!by_type(&before.conditions).contains_key("BudgetEnforced"));
    operator.observed.nodes.clear();
    operator.reconcile().await;
    assert_eq!(
        [&operator.status().usage, &operator.tenant_status().usage],
        [&before.usage; 2]
    );
}

#[tokio::test]
async fn a_budget_says_how_long_it_holds_or_why_it_waits() {
    let mut operator = Operator::new().await;
    let (limits, max) = (&mut operator.cluster.settings.limits, Some(ByteSize::gib(3)));
    limits.retention_bytes_max = max;
    let patch = LimitsPatch {
        retention_bytes_max: Some(max),
        ..LimitsPatch::default()
    };
    limits.tenants.insert("shop".to_owned(), patch);
    for (max_bytes, state, status, reason, text) in [
        (
            9 * GIB,
            BudgetState::Enforced,
            "Unknown",
            "NodesUnseen",
            "no leader has reported",
        ),
        (
            3 * GIB,
            BudgetState::TooSmall,
            "False",
            "TooSmall",
            "Raise it to at least 8.00 GiB",
        ),
        (3 * GIB, BudgetState::Delayed, "False", "Delayed", "raise it meanwhile"),
        (3 * GIB, BudgetState::Enforced, "True", "Enforced", "it holds 3 days"),
    ] {
        let budget = Budget {
            max_bytes,
            state,
            holds_seconds: Some(3 * 86_400),
            last_hour_bytes: 4 * GIB,
        };
        report(&mut operator, 5 * GIB, 0, Some(budget));
        operator.reconcile().await;
        for conditions in [&operator.status().conditions, &operator.tenant_status().conditions] {
            let condition = by_type(conditions)["BudgetEnforced"];
            assert_eq!((&*condition.status, &*condition.reason), (status, reason));
            assert!(condition.message.contains(text), "{}", condition.message);
        }
    }
    let text = "{apiVersion: x, kind: y, metadata: {name: shop}, spec: {clusterRef: {name: main}, retention: {maxBytes: 3Gi}}}";
    let mut tenant: crds::TracingTenant = crate::test_yaml::parse(text);
    let mut status = operator.tenant_status().clone();
    status.effective.get_or_insert_default().retention = "2w".to_owned();
    tenant.status = Some(status);
    let table = ::usage::text::report(&from_statuses(None, &[tenant], operator.observed.now), 0);
    let row: Vec<&str> = table
        .lines()
        .nth(1)
        .unwrap()
        .split("  ")
        .map(str::trim)
        .filter(|cell| !cell.is_empty())
        .collect();
    let expected = [
        "shop",
        "0",
        "0 B",
        "0",
        "5.00 GiB",
        "-",
        "1.00 GiB",
        "0 B",
        "3 days",
        "3.00 GiB, holds 3 days",
    ];
    assert_eq!(row, expected);
}
