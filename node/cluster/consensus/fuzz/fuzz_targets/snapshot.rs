//! Fuzzes `consensus::fuzzing::snapshot`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| consensus::fuzzing::snapshot(bytes));
