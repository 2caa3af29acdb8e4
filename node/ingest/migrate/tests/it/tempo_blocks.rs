//! Tests of the Tempo block import: converting vParquet3, 4 and 5 to OTLP, and reading a bucket.

use std::sync::Arc;

use bytes::Bytes;
use migrate::import::Import;
use migrate::tempo::{Source, read_file};
use migrate::window::Window;
use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};
use wire::json::Dialect;
use wire::tempopb::table;

use crate::parquet_writer::write;

const START: u64 = 1_700_000_000_000_000_000;

fn meta(format: u8) -> Value {
    json!({"format": format!("vParquet{format}"), "startTime": "2023-11-14T22:13:20Z", "endTime": "2023-11-14T22:13:21Z",
        "dedicatedColumns": [{"n": "blob", "o": ["blob"]}, {"s": "resource", "n": "zone"}, {"n": "port", "t": "int"}, {"n": "route"}]})
}

fn read(file: Vec<u8>, format: u8) -> Vec<Value> {
    let traces = read_file(&file.into(), &serde_json::from_value(meta(format)).unwrap()).unwrap();
    let as_json = |trace: &Vec<u8>| {
        let mut text = Vec::new();
        wire::json::write(&table::TRACE, trace, Dialect::Otlp, &mut text).unwrap();
        serde_json::from_slice(&text).unwrap()
    };
    traces.iter().map(as_json).collect()
}

/// The same span in each format.
fn row(format: u8, trace: u32) -> Value {
    let map = r#"{"kvlistValue":{"values":[{"key":"raw","value":{"bytesValue":"AQI="}}]}}"#;
    let mut span = json!({"SpanID": "11111111", "ParentSpanID": "", "Name": "GET", "Kind": 2, "StartTimeUnixNano": START,
        "DurationNano": 50, "StatusCode": 2, "StatusMessage": "boom", "DroppedEventsCount": 3,
        "DedicatedAttributes": {"String01": "/cart"}, "HttpStatusCode": 500,
        "Attrs": [{"Key": "zero", "ValueInt": [0]}, {"Key": "list", "IsArray": true, "ValueDouble": [1.5]},
            {"Key": "none", "IsArray": true}, {"Key": "map", "ValueUnsupported": map}],
        "Events": [{"Name": "early", "TimeSinceStartNano": -1, "Attrs": [{"Key": "n", "ValueInt": [7]}, {"Key": "ok", "ValueBool": [true]}]}],
        "Links": [{"TraceID": "2222222222222222", "SpanID": "33333333"}]});
    if format == 3 {
        span["Attrs"] = json!([{"Key": "zero", "ValueInt": 0}, {"Key": "list", "ValueArray": r#"{"arrayValue":{"values":[{"doubleValue":1.5}]}}"#},
            {"Key": "none", "ValueArray": r#"{"arrayValue":{}}"#}, {"Key": "map", "ValueKVList": map}]);
        span["Events"] = json!([{"Name": "early", "TimeUnixNano": START - 1,
            "Attrs": [{"Key": "n", "Value": "\x18\x07"}, {"Key": "ok", "Value": r#"{"boolValue":true}"#}]}]);
        span["Links"] = json!("\x0a\x1c\x0a\x102222222222222222\x12\x0833333333");
    }
    if format == 5 {
        span["DedicatedAttributes"] = json!({"String02": ["/cart"], "Int01": [80, 443]});
        span.as_object_mut().unwrap().remove("HttpStatusCode");
    }
    json!({"TraceID": format!("{trace:016}"), "rs": [{"Resource": {"ServiceName": "shop", "DedicatedAttributes": {"String01": "a"}},
        "ss": [{"Scope": {"Name": "http", "Version": "1"}, "Spans": [span]}]}]})
}

/// Four traces of one span each, in two row groups.
fn block(format: u8) -> Vec<u8> {
    write(&[0, 1, 2, 3].map(|trace| row(format, trace)), 2, format < 5)
}

#[test]
fn every_format_yields_the_stored_span() {
    let pair = |key: &str, value: Value| json!({"key": key, "value": value});
    let text = |key: &str, value: &str| pair(key, json!({"stringValue": value}));
    for format in [3, 4, 5] {
        let last = match format {
            5 => pair(
                "port",
                json!({"arrayValue": {"values": [{"intValue": "80"}, {"intValue": "443"}]}}),
            ),
            _ => pair("http.status_code", json!({"intValue": "500"})),
        };
        let attributes = [
            pair("zero", json!({"intValue": "0"})),
            pair("list", json!({"arrayValue": {"values": [{"doubleValue": 1.5}]}})),
            pair("none", json!({"arrayValue": {}})),
            pair(
                "map",
                json!({"kvlistValue": {"values": [pair("raw", json!({"bytesValue": "AQI="}))]}}),
            ),
            text("route", "/cart"),
            last,
        ];
        let span = json!({"traceId": "30".repeat(16), "spanId": "31".repeat(8), "name": "GET", "kind": 2,
            "startTimeUnixNano": START.to_string(), "endTimeUnixNano": (START + 50).to_string(), "attributes": attributes,
            "events": [{"timeUnixNano": (START - 1).to_string(), "name": "early",
                "attributes": [pair("n", json!({"intValue": "7"})), pair("ok", json!({"boolValue": true}))]}],
            "droppedEventsCount": 3, "links": [{"traceId": "32".repeat(16), "spanId": "33".repeat(8)}],
            "status": {"message": "boom", "code": 2}});
        let expected = json!({"resourceSpans": [{"resource": {"attributes": [text("service.name", "shop"), text("zone", "a")]},
            "scopeSpans": [{"scope": {"name": "http", "version": "1"}, "spans": [span]}]}]});
        let traces = read(block(format), format);
        assert_eq!((traces.len(), &traces[0]), (4, &expected), "vParquet{format}");
    }
}

fn map_list<T>(list: &Value, item: impl Fn(&Value) -> T) -> Vec<T> {
    list.as_array().into_iter().flatten().map(item).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// Nested lists (traces, resources, scopes, spans, event names), with empty lists at every depth, over several
    /// batches.
    #[test]
    fn nested_lists_keep_their_shape(
        mut traces in vec(vec(vec(vec(vec("[a-z]", 0..3), 0..3), 0..3), 0..3), 0..300),
        group_rows in 100..300usize,
        is_wrapped: bool,
    ) {
        traces.push(vec![vec![vec![vec!["last".to_owned()]]]]);
        let span = |names: &Value| json!({"SpanID": "11111111", "Events": map_list(names, |name| json!({"Name": name}))});
        let scope = |spans: &Value| json!({"Scope": {"Name": ""}, "Spans": map_list(spans, span)});
        let resource = |scopes: &Value| json!({"Resource": {"ServiceName": ""}, "ss": map_list(scopes, scope)});
        let rows = map_list(&json!(traces), |trace| json!({"TraceID": "0".repeat(16), "rs": map_list(trace, resource)}));

        let span = |span: &Value| map_list(&span["events"], |event| event["name"].clone());
        let resource = |resource: &Value| map_list(&resource["scopeSpans"], |scope| map_list(&scope["spans"], span));
        let found = json!(read(write(&rows, group_rows, is_wrapped), 5));
        prop_assert_eq!(json!(map_list(&found, |trace| map_list(&trace["resourceSpans"], resource))), json!(traces));
    }
}

#[test]
fn a_small_file_cannot_expand_to_an_unbounded_trace() {
    let mut row = row(5, 0);
    row["rs"][0]["ss"][0]["Spans"] = json!(vec![
        json!({"SpanID": "11111111", "DedicatedAttributes": {"String01": "x"}});
        65
    ]);
    let mut meta = meta(5);
    meta["dedicatedColumns"] = json!([{"n": "k".repeat(1 << 20)}]);
    let error = read_file(&write(&[row], 1, false).into(), &serde_json::from_value(meta).unwrap()).unwrap_err();
    assert_eq!(
        format!("{error:#}"),
        format!("trace {}: larger than 64 MiB", "30".repeat(16))
    );
}

async fn put_block(store: &InMemory, id: &str, format: u8, data: Vec<u8>) {
    for (name, bytes) in [
        ("meta.json", Bytes::from(meta(format).to_string())),
        ("data.parquet", data.into()),
    ] {
        store
            .put(&format!("traces/shop/{id}/{name}").into(), bytes.into())
            .await
            .unwrap();
    }
}

async fn dry_run(store: Arc<InMemory>, out: &mut (dyn std::io::Write + Send)) -> anyhow::Result<()> {
    let source = Source {
        store,
        prefix: "traces".into(),
        tenants: Vec::new(),
        skipped: Vec::new(),
        window: Window {
            start: 0,
            end: u64::MAX,
        },
    };
    let mut import = Import {
        destination: None,
        read_back: None,
        checkpoint: Default::default(),
        batch_bytes: 1 << 20,
    };
    source.import(&mut import, out).await
}

#[tokio::test]
async fn an_unreadable_block_is_reported_and_the_others_are_read() {
    let (store, mut out) = (Arc::new(InMemory::new()), Vec::new());
    put_block(&store, "a", 2, block(3)).await;
    put_block(&store, "b", 4, block(4)[..1000].to_vec()).await;
    put_block(&store, "c", 5, write(&[json!({"other": 1})], 1, false)).await;
    put_block(&store, "d", 5, block(5)).await;
    assert!(dry_run(store, &mut out).await.is_err());
    let out = String::from_utf8(out).unwrap();
    for line in [
        "not imported: block shop/a: format \"vParquet2\"",
        "not imported: block shop/b: not a Parquet file, or truncated",
        "not imported: block shop/c, row group 0: 1 traces: the file does not have Tempo's columns",
        "tenant shop: read 4 traces with 4 spans",
    ] {
        assert!(out.contains(line), "{line}\n{out}");
    }
}

/// Replaces block `b` by `c` when the import reports its first block.
struct Compactor(Arc<InMemory>, Vec<u8>);

impl std::io::Write for Compactor {
    fn write(&mut self, text: &[u8]) -> std::io::Result<usize> {
        use futures::FutureExt as _;
        for name in ["meta.json", "data.parquet"].into_iter().filter(|_| self.1.is_empty()) {
            let [from, to] = ["b", "c"].map(|id| format!("traces/shop/{id}/{name}").into());
            self.0.rename(&from, &to).now_or_never().unwrap().unwrap();
        }
        self.1.write(text)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn a_block_compacted_during_the_import_is_read_under_its_new_id() {
    let store = Arc::new(InMemory::new());
    put_block(&store, "a", 5, block(5)).await;
    put_block(&store, "b", 5, block(5)).await;
    let mut out = Compactor(Arc::clone(&store), Vec::new());
    dry_run(store, &mut out).await.unwrap();
    let out = String::from_utf8(out.1).unwrap();
    assert!(
        out.contains("2 read, 1 deleted by Tempo meanwhile\ntenant shop: read 8 traces"),
        "{out}"
    );
}

/// The server's tests import the seeds.
#[test]
fn tempo_block() {
    crate::replay::replay("tempo_block", migrate::fuzzing::tempo_block, 1_000, || {
        [3, 4, 5].map(block).to_vec()
    });
}
