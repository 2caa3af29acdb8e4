//! Fuzzes `search::fuzzing::live_scan`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| search::fuzzing::live_scan(bytes));
