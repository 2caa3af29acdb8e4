//! Tests of the transition times of conditions.

use super::*;

#[test]
fn a_conditions_time_changes_with_its_status_only() {
    let early: Timestamp = "2026-11-22T10:00:00Z".parse().unwrap();
    let late: Timestamp = "2026-11-22T11:00:00Z".parse().unwrap();
    let mut first = Conditions::new(&[], Some(1), early);
    first.set(ConditionType::Ready, false, "Bootstrapping", "one");
    let first = first.finish();
    let mut second = Conditions::new(&first, Some(2), late);
    second.set(ConditionType::Ready, false, "Unavailable", "another");
    let second = second.finish();
    assert_eq!(second[0].last_transition_time, Time(early));
    assert_eq!(second[0].observed_generation, Some(2));
    let mut third = Conditions::new(&second, Some(2), late);
    third.set(
        ConditionType::Ready,
        true,
        "Running",
        "x".repeat(5_000) + ": the remedy",
    );
    let third = third.finish();
    assert_eq!(third[0].last_transition_time, Time(late));
    assert_eq!(third[0].message.chars().count(), MESSAGE_MAX);
    assert!(third[0].message.ends_with("x: the remedy"));
}
