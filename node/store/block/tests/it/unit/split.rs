//! Tests of `block::split`.

use block::split::{decode, encode};

#[test]
fn streams_follow_the_format_and_round_trip() {
    for n in [0usize, 1, 7, 8, 9, 100, 8192] {
        let values: Vec<u64> = (0..n as u64).map(|i| i.wrapping_mul(0x9e37_79b9_7f4a_7c15)).collect();
        let mut bytes = Vec::new();
        encode(&values, &mut bytes);
        for (i, v) in values.iter().enumerate() {
            for (s, byte) in v.to_le_bytes().iter().enumerate() {
                assert_eq!(bytes[s * n + i], *byte);
            }
        }
        let mut back = Vec::new();
        assert!(decode(&bytes, &mut back));
        assert_eq!(back, values);
    }
    assert!(!decode(&[1, 2, 3], &mut Vec::new()));
}
