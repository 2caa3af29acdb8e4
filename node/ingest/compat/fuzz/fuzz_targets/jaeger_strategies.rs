//! Fuzzes `compat::fuzzing::jaeger_strategies`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| compat::fuzzing::jaeger_strategies(bytes));
