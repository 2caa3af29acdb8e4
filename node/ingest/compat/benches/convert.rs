//! Benchmark of the ingest cost per span in each encoding, compared with OTLP: `cargo bench -p vivace-compat`.
//!
//! All rows carry the same spans and end with the same log entry. "To entry" is all the work of a node between a
//! request's body and the WAL: conversion, hash, check, framing and compression. Each figure is the best of several
//! interleaved runs.

#![allow(clippy::disallowed_methods, reason = "measures time")]
#![allow(clippy::unwrap_used, reason = "a benchmark may panic on any error")]

mod senders;

use std::hint::black_box;
use std::time::{Duration, Instant};

use compat::{ConvertedRequest, Converter};
use model::{ShardId, TenantId};
use wire::frame::{BatchHash, EntryBuilder};
use wire::ingest::{IngestLimits, scan};
use wire::{json, tempopb};

const SPANS: u64 = 512;
const RUNS: usize = 50;

fn main() {
    let samples = senders::samples(SPANS);
    let otlp = compat::zipkin::from_protobuf(&senders::zipkin_protobuf(&samples), usize::MAX)
        .unwrap()
        .request;
    let mut otlp_json = Vec::new();
    json::write(&tempopb::table::TRACE, &otlp, json::Dialect::Otlp, &mut otlp_json).unwrap();
    let from_otlp_json: Converter = |body, _| {
        Ok(ConvertedRequest {
            request: json::export_request(body).unwrap(),
            ..ConvertedRequest::default()
        })
    };
    let mut rows = vec![
        ("OTLP protobuf", otlp, None),
        ("OTLP JSON", otlp_json, Some(from_otlp_json)),
    ];
    rows.extend(senders::ENCODINGS.map(|(name, send, convert)| (name, send(&samples), Some(convert))));
    let mut best = vec![(Duration::MAX, Duration::MAX); rows.len()];
    for _ in 0..RUNS {
        for ((_, body, convert), (converting, total)) in rows.iter().zip(&mut best) {
            let start = Instant::now();
            let converted = convert.map(|convert| convert(body, usize::MAX).unwrap().request);
            *converting = start.elapsed().min(*converting);
            to_entry(converted.as_ref().unwrap_or(body));
            *total = start.elapsed().min(*total);
        }
    }
    println!(
        "| encoding | bytes per span | conversion, ns per span | to entry, ns per span | × OTLP |\n|---|---|---|---|---|"
    );
    for ((name, body, _), (converting, total)) in rows.iter().zip(&best) {
        let [bytes, converting, nanos] =
            [body.len() as u128, converting.as_nanos(), total.as_nanos()].map(|all| all / u128::from(SPANS));
        println!(
            "| {name} | {bytes} | {converting} | {nanos} | {:.1} |",
            total.div_duration_f64(best[0].1)
        );
    }
}

fn to_entry(request: &[u8]) {
    let (tenant, mut entry) = (TenantId::single(), EntryBuilder::default());
    let scanned = scan(request, &IngestLimits::default(), |_| ShardId(0)).unwrap();
    for routed in scanned.into_sub_batches(&tenant, BatchHash::of_request(&tenant, request)) {
        entry.push(routed.sub_batch).unwrap();
    }
    black_box(entry.finish());
}
