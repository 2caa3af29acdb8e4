//! Fuzzes `ports::fuzzing::peer_calls`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| ports::fuzzing::peer_calls(bytes));
