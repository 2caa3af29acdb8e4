//! Fuzzes `remote_clusters::fuzzing::exchange`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| remote_clusters::fuzzing::exchange(bytes));
