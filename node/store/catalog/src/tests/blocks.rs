//! Tests of the commands that add and replace blocks: flushes, merges and imports.

use super::*;

#[test]
fn of_two_imports_checked_against_one_revision_only_the_first_is_adopted() {
    let mut catalog = Catalog::new();
    catalog.open_group(group(0, 1));
    let adopt = |n, revision| Command::Adopt {
        revision,
        object: object(object_id(n)),
        record: Box::new(block(n, 1, object_id(n))),
    };
    let (revision, now) = (catalog.view().revision(), at(START_NANOS));
    assert_eq!(Command::decode(&adopt(1, revision).encode()), Ok(adopt(1, revision)));
    assert_eq!(catalog.apply(adopt(1, revision), now).unwrap().added, 1);
    assert_eq!(
        catalog.apply(adopt(2, revision), now),
        Err(CatalogError::Stale { revision })
    );
    assert_eq!(catalog.apply(adopt(2, revision + 1), now).unwrap().added, 1);
    assert_eq!(Catalog::decode(&catalog.encode()).unwrap(), catalog);
}

#[test]
fn a_flush_advances_the_watermark_and_adds_its_blocks() {
    let mut catalog = open_catalog();
    let before = catalog.view().clone();
    let change = catalog
        .apply(flush(group(0, 1), 0, 10, 1, &[1, 2]), at(START_NANOS))
        .unwrap();
    assert_eq!(change.added, 2);
    assert_eq!(catalog.view().watermark(group(0, 1)), Some(LogIndex(10)));
    assert_eq!((ids(&catalog, 1), ids(&catalog, 2)), (vec![101], vec![102]));
    let record = catalog.view().block(block_id(101)).unwrap();
    let range = LogRange {
        group: group(0, 1),
        from: LogIndex(0),
        to: LogIndex(10),
    };
    assert_eq!((record.source, record.created_unix_nanos), (Some(range), START_NANOS));
    assert!(catalog.view().revision() > before.revision());
    assert_eq!(before.block_count(), 0, "a reader's view is unchanged");
}

#[test]
fn a_flush_must_start_at_the_watermark() {
    let mut catalog = open_catalog();
    let of = group(0, 1);
    catalog.apply(flush(of, 0, 10, 1, &[1]), at(START_NANOS)).unwrap();
    let state = catalog.clone();
    for (from, to) in [(0, 10), (0, 20), (9, 20), (11, 20)] {
        let refused = catalog
            .apply(flush(of, from, to, 2, &[1]), at(START_NANOS))
            .unwrap_err();
        assert_eq!(
            refused,
            CatalogError::NotContiguous {
                group: of,
                watermark: LogIndex(10),
                from: LogIndex(from)
            }
        );
    }
    for to in [9, 10] {
        let refused = catalog.apply(flush(of, 10, to, 2, &[1]), at(START_NANOS)).unwrap_err();
        assert!(matches!(refused, CatalogError::EmptyRange { .. }));
    }
    assert_eq!(catalog, state, "a refusal changes nothing");
    catalog.apply(flush(of, 10, 11, 2, &[1]), at(START_NANOS)).unwrap();
}

#[test]
fn a_flush_without_spans_only_advances_the_watermark() {
    let mut catalog = open_catalog();
    let (from, to) = (LogIndex(0), LogIndex(3));
    let command = Command::AddBlock {
        group: group(0, 1),
        from,
        to,
        object: None,
        records: Vec::new(),
    };
    catalog.apply(command, at(START_NANOS)).unwrap();
    assert_eq!(catalog.view().watermark(group(0, 1)), Some(to));
    assert_eq!(catalog.view().objects().count(), 0);
}

#[test]
fn only_open_generations_accept_flushes() {
    let mut catalog = open_catalog();
    let unknown = CatalogError::UnknownGroup { group: group(0, 2) };
    assert_eq!(
        catalog
            .apply(flush(group(0, 2), 0, 1, 1, &[1]), at(START_NANOS))
            .unwrap_err(),
        unknown
    );
    assert!(!catalog.open_group(group(0, 1)), "opening twice keeps the watermark");
    catalog
        .apply(flush(group(0, 1), 0, 10, 1, &[1]), at(START_NANOS))
        .unwrap();
    let too_early = catalog.retire_group(group(0, 1), LogIndex(11)).unwrap_err();
    assert!(matches!(too_early, CatalogError::NotCovered { .. }));
    catalog.retire_group(group(0, 1), LogIndex(10)).unwrap();
    let retired = CatalogError::UnknownGroup { group: group(0, 1) };
    assert_eq!(
        catalog
            .apply(flush(group(0, 1), 10, 11, 2, &[1]), at(START_NANOS))
            .unwrap_err(),
        retired
    );
    assert_eq!(ids(&catalog, 1), [101], "a retired generation's blocks stay");
}

#[test]
fn objects_with_old_names_are_refused() {
    let age = |age_nanos: u64, is_trusted| {
        let mut catalog = open_catalog();
        let now = RingTime {
            unix_nanos: START_NANOS + age_nanos,
            is_trusted,
        };
        catalog.apply(flush(group(0, 1), 0, 1, 1, &[1]), now).is_ok()
    };
    assert!(age(NAME_AGE_MAX_NANOS, true));
    assert!(!age(NAME_AGE_MAX_NANOS + 1, true));
    assert!(
        age(10 * NAME_AGE_MAX_NANOS, false),
        "a clock that jumped does not stop flushes"
    );
}

#[test]
fn a_replacement_is_all_or_nothing() {
    let mut catalog = open_catalog();
    catalog
        .apply(flush(group(0, 1), 0, 10, 1, &[1, 2]), at(START_NANOS))
        .unwrap();
    catalog
        .apply(flush(group(0, 1), 10, 20, 2, &[1]), at(START_NANOS))
        .unwrap();
    let state = catalog.clone();
    let refusals = [
        (
            merge(&[101, 999], 3, 1),
            CatalogError::NoSuchBlock { id: block_id(999) },
        ),
        (
            merge(&[999, 101], 3, 1),
            CatalogError::NoSuchBlock { id: block_id(999) },
        ),
        (merge(&[101, 102], 3, 1), CatalogError::MixedTenants),
        (merge(&[101, 201], 3, 2), CatalogError::MixedTenants),
        (merge(&[101, 101], 3, 1), CatalogError::DuplicateBlock),
        (merge(&[], 3, 1), CatalogError::NothingToReplace),
        (
            merge(&[101, 201], 1, 1),
            CatalogError::DuplicateObject { object: object_id(1) },
        ),
    ];
    for (command, expected) in refusals {
        assert_eq!(catalog.apply(command, at(START_NANOS)).unwrap_err(), expected);
        assert_eq!(catalog, state);
    }
    let change = catalog.apply(merge(&[101, 201], 3, 1), at(START_NANOS)).unwrap();
    assert_eq!((change.added, change.removed), (1, 2));
    assert_eq!((ids(&catalog, 1), ids(&catalog, 2)), (vec![301], vec![102]));
    let merged = catalog.view().block(block_id(301)).unwrap();
    assert_eq!((merged.level, merged.source), (1, None));
    assert_eq!(
        catalog.apply(merge(&[101, 201], 4, 1), at(START_NANOS)),
        Err(CatalogError::NoSuchBlock { id: block_id(101) })
    );
}

#[test]
fn the_number_of_blocks_is_bounded() {
    assert_eq!(check_capacity(BLOCKS_MAX - 3, 2), Ok(()));
    assert_eq!(check_capacity(BLOCKS_MAX - 2, 2), Ok(()));
    let (blocks, blocks_max) = (BLOCKS_MAX + 1, BLOCKS_MAX);
    assert_eq!(
        check_capacity(BLOCKS_MAX - 1, 2),
        Err(CatalogError::Full { blocks, blocks_max })
    );
}

#[test]
fn inconsistent_records_are_refused() {
    let refuse = |change: fn(&mut ObjectRecord, &mut Vec<BlockRecord>)| {
        let mut catalog = open_catalog();
        let (mut object, mut records) = (object(object_id(1)), vec![block(1, 1, object_id(1))]);
        change(&mut object, &mut records);
        let (from, to) = (LogIndex(0), LogIndex(1));
        let command = Command::AddBlock {
            group: group(0, 1),
            from,
            to,
            object: Some(object),
            records,
        };
        catalog.apply(command, at(START_NANOS)).unwrap_err()
    };
    assert_eq!(
        refuse(|_, records| records.clear()),
        CatalogError::UnusedObject { object: object_id(1) }
    );
    assert_eq!(
        refuse(|_, records| records.push(records[0].clone())),
        CatalogError::DuplicateBlock
    );
    let elsewhere = refuse(|_, records| records[0].object = object_id(2));
    assert_eq!(elsewhere, CatalogError::UnknownObject { object: object_id(2) });
    let implausible = CatalogError::Implausible { id: block_id(1) };
    assert_eq!(refuse(|_, records| records[0].spans = 0), implausible);
    assert_eq!(refuse(|_, records| records[0].traces = 11), implausible);
    assert_eq!(refuse(|_, records| records[0].min_unix_nanos = 10), implausible);
    assert_eq!(refuse(|_, records| records[0].row_groups = 2..2), implausible);
}

#[test]
fn a_change_copies_no_record_that_it_does_not_touch() {
    let (mut catalog, now) = (open_catalog(), at(START_NANOS));
    for n in 0..10_000 {
        catalog.apply(flush(group(0, 1), n, n + 1, n + 1, &[1]), now).unwrap();
    }
    let reader = Arc::clone(catalog.view());
    let references = || -> usize {
        let blocks = reader.blocks().map(Arc::strong_count);
        blocks.chain(reader.objects().map(Arc::strong_count)).sum()
    };
    let before = references();
    let next = flush(group(0, 1), 10_000, 10_001, 20_000, &[1]);
    catalog.apply(next, now).unwrap();
    catalog.apply(merge(&[101, 500_001], 20_001, 1), now).unwrap();
    assert_eq!(
        (reader.block_count(), catalog.view().block(block_id(101))),
        (10_000, None)
    );
    assert!(reader.block(block_id(101)).is_some(), "the reader's view is unchanged");
    let copied = references() - before;
    assert!(copied <= 8, "{copied} references were copied");
}

#[test]
fn recent_blocks_are_found_by_their_end() {
    let mut catalog = open_catalog();
    for (n, end) in [(0, 30), (1, 10), (2, 20)] {
        let mut command = flush(group(0, 1), n, n + 1, n + 1, &[1]);
        if let Command::AddBlock { records, .. } = &mut command {
            records[0].max_unix_nanos = end;
        }
        catalog.apply(command, at(START_NANOS)).unwrap();
    }
    let ends = |from| -> Vec<u64> {
        let blocks = catalog.view().blocks_ending_from(&tenant(1), from);
        blocks.map(|block| block.max_unix_nanos).collect()
    };
    assert_eq!([ends(20), ends(21), ends(31)], [vec![20, 30], vec![30], vec![]]);
}
