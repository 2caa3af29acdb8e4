//! Tests of merged trace-id indexes in the catalog.

use super::*;

#[test]
fn a_trace_index_is_added_replaced_and_removed_with_the_last_block() {
    let mut catalog = open_catalog();
    let now = at(START_NANOS);
    let put = |old: &[u64], new: Option<IndexRecord>| Command::PutTraceIndex {
        tenant: tenant(1),
        old: old.iter().map(|n| object_id(*n)).collect(),
        new,
    };
    let first = || Some(trace_index(50, 1, START_NANOS));
    assert_eq!(
        catalog.apply(put(&[], first()), now),
        Err(CatalogError::NothingToIndex { tenant: tenant(1) })
    );
    catalog.apply(flush(group(0, 1), 0, 10, 1, &[1, 2]), now).unwrap();
    assert_eq!(catalog.apply(put(&[], first()), now), Ok(Change::default()));
    let names = |catalog: &Catalog| -> Vec<ObjectId> {
        let indexes = catalog.view().trace_indexes_of(&tenant(1));
        indexes.map(|index| index.object.id).collect()
    };
    assert_eq!(names(&catalog), [object_id(50)]);
    assert!(catalog.view().knows_object(object_id(50)));
    assert_eq!(catalog.view().trace_indexes_of(&tenant(2)).count(), 0);

    // A refused command changes nothing.
    let before = catalog.clone();
    let contradicting = IndexRecord {
        kind: IndexKind::TraceIds { blocks: 0, entries: 70 },
        ..trace_index(51, 1, START_NANOS)
    };
    let too_short = {
        let mut index = trace_index(51, 1, START_NANOS);
        index.object.bytes -= 1;
        index
    };
    let too_old = object_named(51, START_NANOS - NAME_AGE_MAX_NANOS - NANOS_PER_SECOND);
    for (command, refusal) in [
        (put(&[], None), CatalogError::NothingToReplace),
        (
            put(&[], first()),
            CatalogError::DuplicateObject { object: object_id(50) },
        ),
        (put(&[49], None), CatalogError::NoSuchIndex { object: object_id(49) }),
        (
            put(&[50, 50], None),
            CatalogError::NoSuchIndex { object: object_id(50) },
        ),
        // A block object is not a trace-id index.
        (put(&[1], None), CatalogError::NoSuchIndex { object: object_id(1) }),
        (
            put(&[], Some(contradicting)),
            CatalogError::ImplausibleIndex { object: object_id(51) },
        ),
        (
            put(&[], Some(too_short)),
            CatalogError::ImplausibleIndex { object: object_id(51) },
        ),
        (
            put(&[], Some(trace_index(51, 2, START_NANOS))),
            CatalogError::ImplausibleIndex { object: object_id(51) },
        ),
        (
            put(
                &[],
                Some(IndexRecord {
                    object: object(too_old),
                    ..trace_index(51, 1, START_NANOS)
                }),
            ),
            CatalogError::NameTooOld {
                object: too_old,
                age_nanos: NAME_AGE_MAX_NANOS + NANOS_PER_SECOND,
            },
        ),
    ] {
        assert_eq!(catalog.apply(command, now), Err(refusal));
        assert_eq!(catalog, before);
    }

    catalog
        .apply(put(&[50], Some(trace_index(52, 1, START_NANOS))), now)
        .unwrap();
    assert_eq!(names(&catalog), [object_id(52)]);
    let pending_ids =
        |catalog: &Catalog| -> Vec<ObjectId> { catalog.view().pending().map(|pending| pending.object.id).collect() };
    assert_eq!(pending_ids(&catalog), [object_id(50)]);
    // An object id cannot be reused while the object is pending deletion.
    assert_eq!(
        catalog.apply(put(&[], first()), now),
        Err(CatalogError::DuplicateObject { object: object_id(50) })
    );
    assert_eq!(Catalog::decode(&catalog.encode()).unwrap(), catalog);
    let delete = Command::Delete {
        ids: vec![block_id(101)],
        reason: DeleteReason::Retention,
    };
    catalog.apply(delete, now).unwrap();
    assert_eq!(names(&catalog), []);
    assert_eq!(pending_ids(&catalog), [object_id(50), object_id(52)]);
    check_invariants(catalog.view());
}

#[test]
fn trace_indexes_per_tenant_are_bounded() {
    let mut catalog = open_catalog();
    let now = at(START_NANOS);
    catalog.apply(flush(group(0, 1), 0, 10, 1, &[1]), now).unwrap();
    let put = |old: Vec<ObjectId>, n: u64| Command::PutTraceIndex {
        tenant: tenant(1),
        old,
        new: Some(trace_index(n, 1, START_NANOS)),
    };
    for n in 0..TRACE_INDEXES_MAX as u64 {
        catalog.apply(put(vec![], 100 + n), now).unwrap();
    }
    assert!(matches!(
        catalog.apply(put(vec![], 1000), now),
        Err(CatalogError::TooManyIndexes { .. })
    ));
    catalog.apply(put(vec![object_id(100)], 1000), now).unwrap();
    assert_eq!(catalog.view().trace_index_count(), TRACE_INDEXES_MAX);
    let ranged = Command::PutTraceIndex {
        tenant: tenant(1),
        old: vec![],
        new: Some(IndexRecord {
            hashes: Some((0, u64::MAX)),
            ..trace_index(1001, 1, START_NANOS)
        }),
    };
    catalog.apply(ranged, now).unwrap();
}
