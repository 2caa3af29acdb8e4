//! Fuzzes `redaction::fuzzing::redaction`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| redaction::fuzzing::redaction(bytes));
