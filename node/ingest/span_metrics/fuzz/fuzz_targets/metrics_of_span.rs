//! Fuzzes `span_metrics::fuzzing::metrics_of_span`; the corpus is replayed by an ordinary test.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| span_metrics::fuzzing::metrics_of_span(bytes));
