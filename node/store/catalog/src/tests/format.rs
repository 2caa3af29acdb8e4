//! Tests of the stored format: golden files of version 1, and truncated input.

use super::*;

#[test]
fn a_truncated_catalog_is_refused_or_consistent() {
    let mut catalog = open_catalog();
    catalog
        .apply(flush(group(0, 1), 0, 10, 1, &[1]), at(START_NANOS))
        .unwrap();
    let bytes = catalog.encode();
    assert_eq!(Catalog::decode(&bytes).unwrap(), catalog);
    assert_eq!(Catalog::decode(&[]), Err(DecodeError::Empty));
    assert_eq!(Catalog::decode(&[9]), Err(DecodeError::Format { found: 9, known: 1 }));
    for length in 1..bytes.len() {
        if let Ok(shorter) = Catalog::decode(&bytes[..length]) {
            check_invariants(shorter.view());
        }
    }
}

/// The files in `testdata/v1` never change.
#[test]
fn catalogs_of_earlier_versions_decode() {
    let open = |name: &str| {
        let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/v1");
        let bytes = std::fs::read(dir.join(name)).unwrap();
        let catalog = Catalog::decode(&bytes).unwrap();
        assert!(catalog.encode() == bytes, "{name} re-encodes to the same bytes");
        catalog
    };
    // Written before announcements existed.
    let catalog = open("catalog.bin");
    let view = catalog.view();
    assert_eq!((view.block_count(), view.objects().count()), (2, 2));
    assert_eq!(view.announced().count(), 0);
    let announced = open("catalog-announced.bin");
    assert_eq!(announced.view().block_count(), 2);
    let names = [0x63, 0x64].map(|n| ObjectId(BlockId(0x018b_cfe5_6800_7000_8000_0000_0000_0000 + n)));
    assert_eq!(announced.view().announced().collect::<Vec<_>>(), names);
}

/// The catalog commands in the ring's log, one per line; a new kind of command gets a new line. `WRITE_TESTDATA=1`
/// writes the file if it is missing.
#[test]
fn the_version_1_encoding_of_commands_is_unchanged() {
    let all_split = match merge(&[101, 201], 3, 1) {
        Command::Replace { old, objects, records } => Command::Replace {
            old,
            objects,
            records: records
                .into_iter()
                .map(|record| BlockRecord {
                    split_traces: SplitTraces::All,
                    ..record
                })
                .collect(),
        },
        other => other,
    };
    let commands = [
        flush(group(0, 1), 0, 4, 1, &[1, 2]),
        merge(&[101, 201], 3, 1),
        all_split,
        Command::Delete {
            ids: vec![block_id(101)],
            reason: DeleteReason::Retention,
        },
        Command::Delete {
            ids: vec![block_id(102)],
            reason: DeleteReason::TenantRemoved,
        },
        Command::PutTraceIndex {
            tenant: tenant(1),
            old: vec![object_id(7)],
            new: Some(trace_index(8, 1, START_NANOS)),
        },
        Command::Announce { object: object_id(9) },
        Command::Withdraw {
            objects: vec![object_id(9), object_id(10)],
        },
        Command::ForgetObject { object: object_id(1) },
    ];
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mut written = Vec::new();
    for command in &commands {
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes).as_ref(), Ok(command));
        written.push(hex(&bytes));
    }
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/v1/catalog-commands.txt");
    if std::env::var_os("WRITE_TESTDATA").is_some() && !path.exists() {
        std::fs::write(&path, written.join("\n") + "\n").unwrap();
    }
    let frozen = std::fs::read_to_string(path).unwrap();
    assert_eq!(written, frozen.lines().collect::<Vec<_>>());
}
