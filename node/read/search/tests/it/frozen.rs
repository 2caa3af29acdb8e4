//! Golden-file test of shard snapshots. They are stored on disk and sent between nodes, so old ones must stay readable.

use bytes::Bytes;
use model::{LogIndex, TenantId};
use shard::live::command::ShardCommand;

use crate::fixture::{Fixture, append_command, span};

/// Three batches, of which the third is above the purge point.
fn history(is_sealed: bool) -> Fixture {
    let mut fixture = Fixture::new();
    for n in 0..3 {
        fixture.send(&[span(n, 0, 0, 0, 0)]);
    }
    let mut to = LogIndex(2);
    if is_sealed {
        to = LogIndex(4);
        let seal = ShardCommand::Seal { epoch: 7 }.encode();
        fixture.shard.apply(to, &seal, None).unwrap();
    }
    let flushed = ShardCommand::Flushed { to }.encode();
    fixture.shard.apply(LogIndex(5), &flushed, None).unwrap();
    fixture
}

/// The file has one hex line per form of the snapshot. `WRITE_TESTDATA=1` writes it if it does not exist.
#[test]
fn version_1_snapshots_match_the_golden_file() {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let written = [false, true].map(|is_sealed| hex(&history(is_sealed).shard.snapshot().1));
    let path =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../store/shard/testdata/v1/shard-snapshots.txt");
    if std::env::var_os("WRITE_TESTDATA").is_some() && !path.exists() {
        std::fs::write(&path, written.join("\n") + "\n").unwrap();
    }
    let frozen = std::fs::read_to_string(path).unwrap();
    for (line, (is_sealed, flushed)) in frozen.lines().zip([(false, 2), (true, 4)]) {
        let bytes: Vec<u8> = (0..line.len() / 2)
            .map(|at| u8::from_str_radix(&line[2 * at..2 * at + 2], 16).unwrap())
            .collect();
        let shard = Fixture::new().shard;
        shard.install(LogIndex(flushed), Bytes::from(bytes)).unwrap();
        assert_eq!(shard.flushed(), LogIndex(flushed), "{is_sealed}");
        assert_eq!(shard.sealed(), is_sealed.then_some(LogIndex(4)));
        if !is_sealed {
            // The snapshot records two batches as seen; the third is replayed from the log.
            for (n, known) in [(0, 1), (1, 1), (2, 0)] {
                let again = append_command(&TenantId::single(), &[span(n, 0, 0, 0, 0)]);
                let applied = shard.apply(LogIndex(6 + u64::from(n)), &again, None).unwrap();
                assert_eq!(applied.duplicates, known, "batch {n}");
            }
        }
    }
    assert_eq!(written.as_slice(), frozen.lines().collect::<Vec<_>>());
}
