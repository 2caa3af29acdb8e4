//! Tests of the `vivace query` command against a node.
//!
//! The rendering of trees and tables has unit tests. These tests check that the command and the node work together.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply, hex};
use vivace_e2e::process::Node;

use crate::fixture::{Fixture, fixture};

const TRACE: [u8; 16] = [0xab; 16];

/// A trace of a shop order with one database call.
fn order() -> ExportTraceServiceRequest {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let start = u64::try_from(now.unwrap().as_nanos()).unwrap() - 1_000_000_000;
    let of = |service: &str, id: u8, parent: &[u8], name: &str, millis: u64| ResourceSpans {
        resource: Some(Resource {
            attributes: vec![KeyValue {
                key: "service.name".to_owned(),
                value: Some(AnyValue {
                    value: Some(any_value::Value::StringValue(service.to_owned())),
                }),
                ..KeyValue::default()
            }],
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            spans: vec![Span {
                trace_id: TRACE.to_vec(),
                span_id: vec![id; 8],
                parent_span_id: parent.to_vec(),
                name: name.to_owned(),
                start_time_unix_nano: start,
                end_time_unix_nano: start + millis * 1_000_000,
                ..Span::default()
            }],
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    };
    ExportTraceServiceRequest {
        resource_spans: vec![
            of("shop", 1, &[], "GET /order", 500),
            of("db", 2, &[1; 8], "SELECT orders", 100),
        ],
    }
}

/// The output of `vivace query`.
async fn run_query(fixture: &Fixture, node: &Node, args: &[&str]) -> String {
    let mut command = tokio::process::Command::new(&fixture.options.bin);
    command.args(["query", "--url", &node.http_url()]).args(args);
    let output = command.output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let (stdout, stderr) = (text(output.stdout), text(output.stderr));
    assert!(output.status.success(), "{args:?}: {stdout}{stderr}");
    stdout
}

/// Whether one line contains all these words.
fn has_line(text: &str, words: &[&str]) -> bool {
    text.lines().any(|line| words.iter().all(|word| line.contains(word)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_is_found_drawn_and_explained() {
    let fixture = fixture("query_command::order", json!({}));
    let node = fixture.start().await;
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_eq!(otlp.export(order()).await, Reply::Accepted);
    let id = hex(&TRACE);
    let query = "{ resource.service.name = \"db\" }";

    let table = run_query(&fixture, &node, &[query]).await;
    assert!(has_line(&table, &["TRACE", "DURATION", "SPANS"]), "{table}");
    assert!(has_line(&table, &[&id, "500ms", "shop", "GET /order"]), "{table}");
    assert!(has_line(&table, &["SELECT orders"]), "{table}");

    let tree = run_query(&fixture, &node, &[&id]).await;
    assert!(
        has_line(&tree, &["trace", &id, "2 spans", "2 services", "500ms"]),
        "{tree}"
    );
    assert!(has_line(&tree, &["shop", "GET /order", "500ms", "█"]), "{tree}");
    assert!(has_line(&tree, &["db", "└ SELECT orders", "100ms"]), "{tree}");

    let response: Value = serde_json::from_str(&run_query(&fixture, &node, &["-o", "json", query]).await).unwrap();
    assert_eq!(response["traces"][0]["traceID"], *id, "{response}");
    assert_eq!(response["traces"][0]["spanSets"][0]["matched"], 1, "{response}");

    let plan = run_query(&fixture, &node, &["explain", query]).await;
    let words = "resource.service.name = \"db\": resource table";
    assert!(
        has_line(&plan, &[words]) && has_line(&plan, &["found: 1 traces"]),
        "{plan}"
    );
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_uuid_is_a_trace_and_a_value_and_a_scan_goes_back_in_slices() {
    let fixture = fixture("query_command::text", json!({}));
    let node = fixture.start().await;
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    let (uuid, mut request) = ("abababab-abab-abab-abab-abababababab", order());
    let spans = &mut request.resource_spans[0].scope_spans[0].spans;
    // The second lasts from one slice into the next.
    for (id, minutes) in [(0x11, 30), (0x22, 65), (0x33, 600)] {
        let start = spans[0].start_time_unix_nano - minutes * 60_000_000_000;
        spans.push(Span {
            trace_id: vec![id; 16],
            name: format!("retry {uuid}"),
            start_time_unix_nano: start,
            end_time_unix_nano: start + 600_000_000_000,
            ..spans[0].clone()
        });
    }
    assert_eq!(otlp.export(request).await, Reply::Accepted);
    for (args, listed) in [
        (&[uuid][..], "123"),
        (&["etry", "--since", "2d"], "123"),
        (&["etry", "--since", "2d", "--limit", "2"], "12"),
        (&["etry", "--since", "5h"], "12"),
    ] {
        let text = run_query(&fixture, &node, args).await;
        let rows = text.lines().filter(|line| line.contains("name="));
        assert_eq!(String::from_iter(rows.map(|row| &row[..1])), listed, "{text}");
        assert_eq!(text.contains("└ SELECT orders"), args == [uuid], "{text}");
    }
    node.stop().await.unwrap();
}
