//! Fuzzes `consensus::fuzzing::ring_state`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| consensus::fuzzing::ring_state(bytes));
