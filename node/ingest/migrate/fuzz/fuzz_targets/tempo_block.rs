//! Fuzzes `migrate::fuzzing::tempo_block`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| migrate::fuzzing::tempo_block(bytes));
