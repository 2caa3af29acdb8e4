//! The corpus of the fuzz targets, replayed and mutated. Its named files are also the examples of the other tests.

use compat::fuzzing;

use crate::replay::replay;
use crate::senders::{samples, zipkin_protobuf, zipkin_thrift};

const ROUNDS: u32 = 2_000;

pub(crate) fn example(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/fuzz/corpus/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

#[test]
fn zipkin() {
    replay("zipkin_json", fuzzing::zipkin_json, ROUNDS, Vec::new);
    replay("zipkin_protobuf", fuzzing::zipkin_protobuf, ROUNDS, || {
        vec![zipkin_protobuf(&samples(1))]
    });
    replay("zipkin_thrift", fuzzing::zipkin_thrift, ROUNDS, || {
        vec![zipkin_thrift(&samples(1))]
    });
}

#[test]
fn jaeger() {
    replay("jaeger_thrift", fuzzing::jaeger_thrift, ROUNDS, Vec::new);
    replay("jaeger_protobuf", fuzzing::jaeger_protobuf, ROUNDS, Vec::new);
    replay("jaeger_strategies", fuzzing::jaeger_strategies, ROUNDS, Vec::new);
}

#[test]
fn queries() {
    replay("compat_queries", fuzzing::compat_queries, ROUNDS, Vec::new);
}

#[test]
fn jaeger_json() {
    replay("jaeger_json", fuzzing::jaeger_json, ROUNDS, Vec::new);
}

#[test]
fn json_tree() {
    replay("json_tree", fuzzing::json_tree, ROUNDS, Vec::new);
}

#[test]
fn xray_segments() {
    replay("xray_segments", fuzzing::xray_segments, ROUNDS, Vec::new);
}
