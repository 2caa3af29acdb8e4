//! Tests of the ring's stored format: unknown fields and commands, and the golden file of version 1.

use super::*;

#[test]
fn unknown_commands_are_errors_and_unknown_fields_are_not() {
    let mut bytes = RingCommand::new(START, Body::RemoveNode(NodeId(7))).encode();
    let command = RingCommand::decode(&bytes).unwrap();
    model::proto::write_bytes(&mut bytes, 200, b"from the future");
    assert_eq!(RingCommand::decode(&bytes), Ok(command));
    let mut bytes = vec![1];
    model::proto::write_fixed64(&mut bytes, 1, START);
    model::proto::write_bytes(&mut bytes, 150, b"a command from the future");
    assert_eq!(RingCommand::decode(&bytes), Err(DecodeError::Missing("command")));
    assert_eq!(
        RingCommand::decode(&[2]),
        Err(DecodeError::Format { found: 2, known: 1 })
    );
}

/// One command of each kind, matching `testdata/v1/ring.txt` line by line.
fn one_of_each() -> Vec<Body> {
    let tenant = || TenantId::new("team-a").unwrap();
    let lease = || Arc::from("compaction/team-a");
    let flush = catalog::Command::AddBlock {
        group: key(0, 1),
        from: LogIndex(0),
        to: LogIndex(4),
        object: None,
        records: Vec::new(),
    };
    vec![
        bootstrap(),
        Body::Tick,
        Body::PutNode(node(4)),
        Body::SetShardMap {
            epoch: 1,
            shards: shards(2, 2, &[2, 3, 4]),
        },
        Body::Seal {
            key: key(0, 1),
            last: LogIndex(9),
        },
        Body::Catalog(flush),
        Body::PutTenant {
            tenant: tenant(),
            settings: Bytes::from_static(b"settings"),
        },
        Body::AcquireLease {
            lease: lease(),
            holder: NodeId(2),
            duration_nanos: 7 * SECOND,
        },
        Body::RaiseFeatureLevel(1),
        Body::Retire(key(1, 1)),
        Body::Abandon(key(0, 1)),
        Body::RemoveNode(NodeId(1)),
        Body::ReleaseLease {
            lease: lease(),
            holder: NodeId(2),
            fence: 1,
        },
        Body::RemoveTenant(tenant()),
        Body::ResetClock {
            unix_nanos: START + SECOND,
        },
        Body::Restore(restored()),
    ]
}

/// Commands are stored in logs and the state in snapshots, so the lines of `testdata/v1` never change; a new kind of
/// command gets a new line. `WRITE_TESTDATA=1` writes the file if it is missing.
#[test]
fn the_version_1_encoding_of_commands_and_state_is_unchanged() {
    let mut state = RingState::default();
    let mut written = Vec::new();
    for (number, body) in one_of_each().into_iter().enumerate() {
        let command = RingCommand::new(START + number as u64, body);
        let bytes = command.encode();
        assert_eq!(RingCommand::decode(&bytes).as_ref(), Ok(&command));
        written.push(format!("command {}", hex(&bytes)));
        // After command 8 the state has a sealed generation, a tenant, a lease and a watermark.
        let result = state.apply(command);
        assert!(number > 8 || result.is_ok(), "command {number}: {result:?}");
        if number == 8 {
            assert_eq!(RingState::decode(&state.encode()).as_ref(), Ok(&state));
            written.push(format!("state {}", hex(&state.encode())));
        }
    }
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/v1/ring.txt");
    if std::env::var_os("WRITE_TESTDATA").is_some() && !path.exists() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, written.join("\n") + "\n").unwrap();
    }
    let frozen = std::fs::read_to_string(path).unwrap();
    let frozen: Vec<&str> = frozen.lines().collect();
    assert_eq!(written, frozen);
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
