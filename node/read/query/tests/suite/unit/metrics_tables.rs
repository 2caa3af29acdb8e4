//! Tests of `query::metrics::tables`.

use model::weight::ONE;
use query::metrics::partial::Log2Bucket;
use query::metrics::sketch::NanosCodes;
use query::metrics::sketch::Sketch;
use query::metrics::sketch::VALUES_MAX;
use query::metrics::tables::{Codes, DurationCodes, Log2Counts, OCTAVE_SLOTS_MAX};
use query::metrics::tally::Batch;
use query::value::Static;

#[test]
fn log2_counts_agree_with_log2_bucket() {
    let mut all = vec![0, 1, 2, 3, i64::MAX, i64::MAX - 1];
    for bit in 1..63 {
        all.extend([(1 << bit) - 1, 1 << bit, (1 << bit) + 1]);
    }
    for nanos in all {
        let mut log2_counts = Log2Counts::default();
        assert!(log2_counts.add(3, nanos, 7));
        let found: Vec<(Log2Bucket, u64)> = log2_counts.of_slot(3).collect();
        assert_eq!(
            found,
            [(Log2Bucket::of(&Static::Duration(nanos)).unwrap(), 7)],
            "{nanos}"
        );
    }
    assert!(!Log2Counts::default().add(OCTAVE_SLOTS_MAX as u32, 1, 1));
}

#[test]
fn duration_codes_agree_with_a_map() {
    let check = |durations: &[i64], count: usize| {
        let slot = |row: usize| row * row % 11 % count;
        let codes = NanosCodes::get();
        let (mut map, mut duration_codes) = (Codes::default(), DurationCodes::default());
        for (row, nanos) in durations.iter().enumerate() {
            map.add(slot(row) as u32, codes.of(*nanos), ONE);
            let batch = Batch {
                rows: vec![row as u32],
                slots: vec![slot(row) as u32],
            };
            duration_codes.add(&batch, &[*nanos]);
        }
        let mut expected: Vec<Option<Sketch>> = vec![None; count];
        for (slot, code, weight) in map.all() {
            expected[slot as usize].get_or_insert_default().add_code(code, weight);
        }
        let sketches = duration_codes.by_slot(count).unwrap();
        assert_eq!((0..count).map(|slot| sketches.of(slot)).collect::<Vec<_>>(), expected);
    };
    let durations = [5, 0, 7_000_000, 7_000_001, i64::MAX, 1, 5, -3, 900_000, 5, 0, 12];
    for times in [1, VALUES_MAX] {
        check(&durations.repeat(times), 7);
        check(&[0, 0, -1].repeat(times), 1);
    }
}
