//! Fuzzes `compat::fuzzing::json_tree`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| compat::fuzzing::json_tree(bytes));
