//! Fuzzes `migrate::fuzzing::saved_file`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| migrate::fuzzing::saved_file(bytes));
