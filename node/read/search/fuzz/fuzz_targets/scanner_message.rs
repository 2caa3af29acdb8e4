//! Fuzzes `search::fuzzing::scanner_message`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| search::fuzzing::scanner_message(bytes));
