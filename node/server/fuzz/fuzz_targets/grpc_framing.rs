//! Fuzzes `ports::fuzzing::grpc_framing`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| ports::fuzzing::grpc_framing(bytes));
