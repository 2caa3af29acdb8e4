//! Tests of `query::budget`.

use model::shared_memory::SharedMemory;
use query::budget::{Budget, Limits};
use query::error::Error;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering;

#[test]
fn the_span_limit_is_inclusive() {
    let budget = Budget::new(Limits {
        spans_max: 10,
        ..Limits::default()
    });
    assert!(budget.spend_spans(9).is_ok());
    assert!(budget.spend_spans(1).is_ok());
    assert!(matches!(
        budget.spend_spans(1),
        Err(Error::Exhausted {
            limit: 10,
            name: "query_spans_max",
            ..
        })
    ));
}

#[test]
fn the_limit_on_bytes_read_is_inclusive() {
    let spend = |count: usize| {
        let budget = Budget::new(Limits {
            bytes_max: 10,
            ..Limits::default()
        });
        budget.spend_bytes(count).map_err(|error| error.to_string())
    };
    assert_eq!((spend(9), spend(10)), (Ok(()), Ok(())));
    let refused = "query exceeds query_bytes_max: 10 bytes read. A shorter time range or a filter on a rare value makes it \
                       smaller";
    assert_eq!(spend(11), Err(refused.to_owned()));
}

#[test]
fn a_query_that_will_read_far_too_much_is_refused_early() {
    let budget = Budget::new(Limits {
        bytes_max: 100,
        ..Limits::default()
    });
    budget.spend_bytes(10).unwrap();
    assert!(budget.foresee_bytes(1, 20).is_ok());
    let error = budget.foresee_bytes(1, 21).unwrap_err();
    assert_eq!(error.kind(), query::Kind::TooExpensive);
    let refused = "query would exceed query_bytes_max: it needs about 210 bytes read, of 100. A shorter time range";
    assert!(error.to_string().starts_with(refused), "{error}");
}

#[test]
fn cancelling_stops_all_spending() {
    let budget = Budget::default();
    budget.cancel();
    assert!(matches!(budget.spend_spans(1), Err(Error::Cancelled)));
    assert!(matches!(budget.spend_bytes(0), Err(Error::Cancelled)));
}

#[test]
fn the_memory_limit_is_inclusive_and_released_memory_is_reusable() {
    let budget = Budget::new(Limits {
        memory_max: 10,
        ..Limits::default()
    });
    assert!(budget.hold(9).is_ok());
    assert!(budget.hold(1).is_ok());
    let error = budget.hold(1).unwrap_err().to_string();
    assert!(
        error.starts_with("query exceeds query_memory_max: 10 bytes of memory. A shorter"),
        "{error}"
    );
    budget.release(10);
    assert_eq!((budget.held(), budget.held_most()), (0, 10));
    assert!(budget.hold(10).is_ok());
}

#[test]
fn shared_memory_limits_apply_across_queries() {
    let node = Arc::new(SharedMemory::new(100, "memory.queries"));
    let shared = Arc::new(SharedMemory::new(10, "queries_memory_max"));
    let budget = || Budget::sharing(Limits::default(), vec![Arc::clone(&node), Arc::clone(&shared)]);
    let (one, other) = (budget(), budget());
    assert!(one.hold(6).is_ok());
    let error = other.hold(5).unwrap_err().to_string();
    assert!(
        error.starts_with("query exceeds queries_memory_max: 10 bytes"),
        "{error}"
    );
    assert_eq!((other.held(), shared.held(), node.held()), (0, 6, 6));
    assert!(other.hold(4).is_ok());
    one.release(6);
    shared.set_limit(4);
    assert!(one.hold(1).is_err());
    assert_eq!(shared.held(), 4);
    drop(other);
    assert_eq!(
        (shared.held(), node.held()),
        (0, 0),
        "a dropped query releases its memory"
    );
}

#[test]
fn a_budget_check_calls_the_pause_hook() {
    let calls = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&calls);
    let budget = Budget::default();
    let pausing = budget.pausing(Arc::new(move || {
        counted.fetch_add(1, Ordering::Relaxed);
    }));
    pausing.spend_spans(5).unwrap();
    assert_eq!((calls.load(Ordering::Relaxed), budget.spans_spent()), (1, 5));
    budget.cancel();
    assert!(pausing.check().is_err());
    assert_eq!(calls.load(Ordering::Relaxed), 1);
}

#[test]
fn a_reservation_releases_exactly_what_it_was_granted() {
    let budget = Budget::new(Limits {
        memory_max: 100,
        ..Limits::default()
    });
    let mut reservation = budget.reserve(60).unwrap();
    assert!(reservation.grow(41).is_err() && reservation.resize(101).is_err() && budget.reserve(41).is_err());
    assert_eq!(budget.held(), 60);
    for bytes in [100, 10] {
        reservation.resize(bytes).unwrap();
        assert_eq!(budget.held(), bytes as u64);
    }
    drop(reservation);
    assert_eq!(budget.held(), 0);
}

#[test]
fn a_query_is_limited_by_the_sum_of_its_weights_and_not_to_32_bits_of_spans() {
    use model::weight::{HEAVIEST, ONE};
    let spans_max = 1 << 40;
    let budget = Budget::default().extended_to(query::budget::ScanLimits {
        bytes_max: 0,
        spans_max,
    });
    budget.spend_spans(spans_max as usize).unwrap();
    budget.spend_weight(u128::from(100 * ONE) << 40).unwrap();
    let error = budget.spend_weight(u128::from(HEAVIEST) << 31).unwrap_err();
    assert_eq!(error.kind(), query::Kind::TooExpensive);
    assert!(budget.spend_weight(u128::from(u64::MAX) << 8).is_err());
}
