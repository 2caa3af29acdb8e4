//! Fuzzes `compat::fuzzing::jaeger_protobuf`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| compat::fuzzing::jaeger_protobuf(bytes));
