//! Tests of `block::rle`.

use block::rle::{EQUAL_WIDTH_MAX, decode, decode_rows, encode, encode_rows, mark, mark_equal, rank_rows, select};

fn assert_round_trip(ids: &[u32], width: u8) {
    let mut bytes = Vec::new();
    encode(ids, width, &mut bytes);
    let mut back = vec![7; ids.len()];
    decode(&bytes, width, &mut back).unwrap();
    assert_eq!(back, ids, "width {width}");
    let (positions, mut selected) = ((0..ids.len()).filter(|at| at % 7 < 2).collect::<Vec<_>>(), Vec::new());
    select(&bytes, width, ids.len(), &positions, &mut selected).unwrap();
    assert!(
        selected.iter().eq(positions.iter().map(|at| &ids[*at])),
        "width {width}"
    );
    assert!(select(&bytes, width, ids.len(), &[ids.len()], &mut selected).is_none());
    if let Some(last) = ids.iter().max().filter(|_| width <= 16) {
        let is_wanted: Vec<u8> = (0..=*last).map(|id| u8::from(id % 3 == 0)).collect();
        let mut bits = vec![0; ids.len().div_ceil(64)];
        mark(&bytes, width, ids.len(), &is_wanted, &mut bits).unwrap();
        let marked = (0..bits.len() * 64).filter(|at| bits[at / 64] >> (at % 64) & 1 == 1);
        assert!(
            marked.eq((0..ids.len()).filter(|at| ids[*at].is_multiple_of(3))),
            "width {width}"
        );
        assert!(mark(&bytes, width, ids.len(), &is_wanted[1..], &mut bits).is_none());
    }
    for wanted in ids
        .iter()
        .take(3)
        .chain([&0])
        .filter(|_| (1..=EQUAL_WIDTH_MAX).contains(&width))
    {
        let mut bits = vec![0; ids.len().div_ceil(64)];
        mark_equal(&bytes, width, ids.len(), *wanted, &mut bits).unwrap();
        let marked = (0..bits.len() * 64).filter(|at| bits[at / 64] >> (at % 64) & 1 == 1);
        assert!(
            marked.eq((0..ids.len()).filter(|at| ids[*at] == *wanted)),
            "width {width}"
        );
    }
    if !bytes.is_empty() {
        assert!(decode(&bytes[..bytes.len() - 1], width, &mut back).is_none());
    }
}

#[test]
fn every_width_and_run_shape_round_trips() {
    let mut seed = 1u64;
    let mut next = move || {
        seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (seed >> 33) as u32
    };
    for width in 0..=32u8 {
        let mask = ((1u64 << width) - 1) as u32;
        for len in [0usize, 1, 7, 8, 9, 15, 16, 17, 63, 64, 65, 100, 1000, 8192] {
            let random: Vec<u32> = (0..len).map(|_| next() & mask).collect();
            assert_round_trip(&random, width);
            let mut runs = Vec::new();
            while runs.len() < len {
                let (v, n) = (next() & mask, 1 + next() as usize % 40);
                runs.extend(std::iter::repeat_n(v, n));
            }
            runs.truncate(len);
            assert_round_trip(&runs, width);
            assert_round_trip(&vec![mask; len], width);
        }
    }
}

#[test]
fn rows_round_trip_at_every_density() {
    let mut seed = 3u64;
    for count in [1usize, 5, 8, 9, 64, 100, 8191, 8192] {
        for keep in [0u64, 1, 10, 50, 90, 99, 100] {
            let rows: Vec<u32> = (0..count as u32)
                .filter(|_| {
                    seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
                    (seed >> 33) % 100 < keep
                })
                .collect();
            let mut bytes = Vec::new();
            encode_rows(&rows, count, &mut bytes);
            let mut back = Vec::new();
            assert_eq!(decode_rows(&bytes, count, 1000, &mut back), Some(rows.len()));
            assert_eq!(
                back,
                rows.iter().map(|r| r + 1000).collect::<Vec<_>>(),
                "{count} {keep}"
            );
            for step in [1, 3, 65] {
                let wanted = Vec::from_iter((1000..1000 + count as u32).step_by(step));
                let mut ranked = Vec::new();
                let values = rank_rows(&bytes, count, 1000, &wanted, |row, rank| ranked.push((row, rank)));
                let expected = wanted
                    .iter()
                    .filter_map(|row| Some((*row, back.binary_search(row).ok()?)));
                assert_eq!(
                    (values, ranked),
                    (Some(rows.len()), expected.collect()),
                    "{count} {keep}"
                );
            }
        }
    }
}

#[test]
fn malformed_runs_are_refused() {
    for bytes in [
        &[][..],
        &[0x00],
        &[0x01],
        &[0xff; 6],
        &[0x02],
        &[0x03],
        &[0xfe, 0xff, 0xff, 0xff, 0x0f, 1],
    ] {
        assert!(decode(bytes, 3, &mut [0; 100]).is_none(), "{bytes:?}");
        assert!(decode_rows(bytes, 100, 0, &mut Vec::new()).is_none(), "{bytes:?}");
    }
    // An RLE value wider than the bit width would index past the dictionary's power of two.
    assert!(decode(&[16, 9], 3, &mut [0; 8]).is_none());
}
