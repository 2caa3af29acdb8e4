//! Fuzzes `ports::fuzzing::http_params`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| ports::fuzzing::http_params(bytes));
