//! Fuzzes `compat::fuzzing::compat_queries`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| compat::fuzzing::compat_queries(bytes));
