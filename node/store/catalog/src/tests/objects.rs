//! Tests of an object's lifecycle: its announcement, and the grace period before its deletion.

use super::*;

#[test]
fn an_unreferenced_object_is_kept_for_the_grace_period() {
    let mut catalog = open_catalog();
    catalog
        .apply(flush(group(0, 1), 0, 10, 1, &[1, 2]), at(START_NANOS))
        .unwrap();
    let delete = |ids: &[u64]| Command::Delete {
        ids: ids.iter().map(|id| block_id(*id)).collect(),
        reason: DeleteReason::Retention,
    };
    catalog.apply(delete(&[101]), at(START_NANOS)).unwrap();
    assert_eq!(
        catalog.view().pending().count(),
        0,
        "the object still holds the other tenant's block"
    );
    let change = catalog.apply(delete(&[101, 102]), at(START_NANOS)).unwrap();
    assert_eq!(change.removed, 1);
    let not_before_unix_nanos = START_NANOS + DELETE_GRACE_NANOS;
    let pending: Vec<_> = catalog
        .view()
        .pending()
        .map(|p| (p.object.id, p.not_before_unix_nanos))
        .collect();
    assert_eq!(pending, [(object_id(1), not_before_unix_nanos)]);
    assert!(
        catalog.view().knows_object(object_id(1)),
        "a pending object is not an orphan"
    );
    let forget = Command::ForgetObject { object: object_id(1) };
    let early = catalog
        .apply(forget.clone(), at(not_before_unix_nanos - 1))
        .unwrap_err();
    assert_eq!(
        early,
        CatalogError::TooEarly {
            object: object_id(1),
            not_before_unix_nanos
        }
    );
    // Ring time was a day ahead when the object became pending, and is now reset.
    let mut ahead = catalog.clone();
    ahead.restart_grace_periods(at(START_NANOS));
    assert_eq!(ahead, catalog, "a deadline within the grace period is unchanged");
    let day = 24 * DELETE_GRACE_NANOS;
    ahead.restart_grace_periods(at(START_NANOS - day));
    let deadlines = ahead.view().pending().map(|pending| pending.not_before_unix_nanos);
    assert_eq!(deadlines.collect::<Vec<_>>(), [not_before_unix_nanos - day]);
    catalog.apply(forget.clone(), at(not_before_unix_nanos)).unwrap();
    assert!(!catalog.view().knows_object(object_id(1)));
    assert_eq!(
        catalog.apply(forget, at(not_before_unix_nanos)),
        Err(CatalogError::NotPending { object: object_id(1) })
    );
}

#[test]
fn an_announcement_is_kept_until_its_object_is_added() {
    let mut catalog = open_catalog();
    let announce = |n: u64| Command::Announce { object: object_id(n) };
    for n in [1, 2, 3, 1] {
        catalog.apply(announce(n), at(START_NANOS)).unwrap();
    }
    let announced = |catalog: &Catalog| catalog.view().announced().collect::<Vec<_>>();
    assert_eq!(announced(&catalog), [1, 2, 3].map(object_id));
    assert!(
        !catalog.view().knows_object(object_id(1)),
        "an announced object is not added"
    );
    assert_eq!(Catalog::decode(&catalog.encode()).as_ref(), Ok(&catalog));
    // A flush, a merge and a trace-id index each end an announcement.
    catalog
        .apply(flush(group(0, 1), 0, 10, 1, &[1]), at(START_NANOS))
        .unwrap();
    catalog.apply(merge(&[101], 2, 1), at(START_NANOS)).unwrap();
    let index = Command::PutTraceIndex {
        tenant: tenant(1),
        old: Vec::new(),
        new: Some(IndexRecord {
            object: object(object_id(3)),
            ..trace_index(3, 1, START_NANOS)
        }),
    };
    catalog.apply(index, at(START_NANOS)).unwrap();
    assert_eq!(announced(&catalog), []);
    for n in 1..=3 {
        let object = object_id(n);
        let refused = catalog.apply(announce(n), at(START_NANOS));
        assert_eq!(
            refused,
            Err(CatalogError::DuplicateObject { object }),
            "the object is live or pending deletion"
        );
    }
    catalog.apply(announce(4), at(START_NANOS)).unwrap();
    let revision = catalog.view().revision();
    let withdraw = Command::Withdraw {
        objects: [1, 4, 5].map(object_id).to_vec(),
    };
    catalog.apply(withdraw.clone(), at(START_NANOS)).unwrap();
    assert_eq!(announced(&catalog), []);
    catalog.apply(withdraw, at(START_NANOS)).unwrap();
    assert_eq!(
        catalog.view().revision(),
        revision + 1,
        "the second withdrawal changes nothing"
    );
    let late = at(START_NANOS + NAME_AGE_MAX_NANOS + 1_000_000_000);
    let refused = catalog.apply(announce(5), late);
    assert!(matches!(refused, Err(CatalogError::NameTooOld { .. })), "{refused:?}");
}

#[test]
fn the_number_of_announcements_is_bounded() {
    let mut catalog = open_catalog();
    for n in 0..=ANNOUNCED_MAX as u64 {
        catalog
            .apply(Command::Announce { object: object_id(n) }, at(START_NANOS))
            .unwrap();
        let expected = (n + 1).min(ANNOUNCED_MAX as u64);
        if n + 2 >= ANNOUNCED_MAX as u64 {
            assert_eq!(catalog.view().announced().count() as u64, expected);
        }
    }
    assert!(
        !catalog.view().is_announced(object_id(0)),
        "the oldest announcement is dropped"
    );
    assert!(catalog.view().is_announced(object_id(1)));
}

#[test]
fn a_batch_forgets_only_objects_whose_grace_period_is_over() {
    let mut catalog = open_catalog();
    for n in 0..3 {
        let command = flush(group(0, 1), n, n + 1, n + 1, &[1]);
        catalog.apply(command, at(START_NANOS)).unwrap();
    }
    for (id, time) in [(101, START_NANOS), (201, START_NANOS + 1)] {
        let (ids, reason) = (vec![block_id(id)], DeleteReason::Retention);
        catalog.apply(Command::Delete { ids, reason }, at(time)).unwrap();
    }
    let objects = (1..=4).map(object_id).collect();
    let forget = Command::ForgetObjects { objects };
    catalog.apply(forget, at(START_NANOS + DELETE_GRACE_NANOS)).unwrap();
    let known = [1, 2, 3].map(|n| catalog.view().knows_object(object_id(n)));
    assert_eq!(known, [false, true, true]);
}
