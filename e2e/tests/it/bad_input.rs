//! Tests of malformed requests and settings. Each case is one input and its documented response. After all cases the
//! node must still serve, and must not have stored anything that it refused.

use std::io::Write as _;
use std::sync::LazyLock;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message as _;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use vivace_e2e::client::{Otlp, Reply, Tempo, http_client};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::process::Node;
use vivace_e2e::spans::{SpanKey, Workload};

use crate::fixture::{eventually, fixture, read_everything, send};

const PROTOBUF: (&str, &str) = ("content-type", "application/x-protobuf");
const JSON: (&str, &str) = ("content-type", "application/json");

/// An OTLP request and its expected status.
struct Post {
    name: &'static str,
    headers: Vec<(&'static str, &'static str)>,
    body: Vec<u8>,
    status: u16,
}

fn post(name: &'static str, headers: &[(&'static str, &'static str)], body: impl Into<Vec<u8>>, status: u16) -> Post {
    Post {
        name,
        headers: headers.to_vec(),
        body: body.into(),
        status,
    }
}

/// One workload for the whole process, so that a request built twice is identical.
fn workload() -> Workload {
    static WORKLOAD: LazyLock<Workload> = LazyLock::new(|| Workload::starting_now(6));
    *WORKLOAD
}

fn valid_request(first: u64) -> ExportTraceServiceRequest {
    workload().request(9, first, 3)
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn otlp_posts() -> Vec<Post> {
    let valid = valid_request(0).encode_to_vec();
    let truncated = &valid[..valid.len() - 5];
    // Field 1 as a varint instead of a message.
    let wrong_wire_type = [0x08, 0x01];
    let bad_utf8 = {
        let mut bytes = valid_request(3).encode_to_vec();
        let at = bytes.windows(7).position(|window| window == b"e2e.key").unwrap();
        bytes[at] = 0xff;
        bytes
    };
    let bomb = gzip(&vec![0_u8; 200 << 20]);
    let mut trailing = gzip(&valid);
    trailing.extend_from_slice(b"garbage");
    let nested = {
        // Far deeper than any decoder's recursion: an AnyValue in an array in an AnyValue, 10,000 times.
        let mut value = vec![0x0a, 0x01, b'x'];
        for _ in 0..10_000 {
            value = delimited(5, &delimited(1, &value));
        }
        let attribute = [delimited(1, b"deep"), delimited(2, &value)].concat();
        let span = [delimited(1, &[1; 16]), delimited(2, &[1; 8]), delimited(9, &attribute)].concat();
        delimited(1, &delimited(2, &delimited(2, &span)))
    };
    vec![
        post("an empty request has no effect", &[PROTOBUF], Vec::new(), 200),
        post("truncated protobuf", &[PROTOBUF], truncated, 400),
        post("wrong wire type", &[PROTOBUF], wrong_wire_type, 400),
        post("invalid UTF-8, which is repaired", &[PROTOBUF], bad_utf8, 200),
        post("not protobuf at all", &[PROTOBUF], "hello", 400),
        post(
            "unknown content type",
            &[("content-type", "text/plain")],
            valid.clone(),
            415,
        ),
        post(
            "unknown encoding",
            &[PROTOBUF, ("content-encoding", "br")],
            valid.clone(),
            415,
        ),
        post(
            "not gzip",
            &[PROTOBUF, ("content-encoding", "gzip")],
            valid.clone(),
            400,
        ),
        post(
            "truncated gzip",
            &[PROTOBUF, ("content-encoding", "gzip")],
            &gzip(&valid)[..40],
            400,
        ),
        post(
            "garbage after gzip",
            &[PROTOBUF, ("content-encoding", "gzip")],
            trailing,
            400,
        ),
        post("gzip bomb", &[PROTOBUF, ("content-encoding", "gzip")], bomb, 413),
        post(
            "not zstd",
            &[PROTOBUF, ("content-encoding", "zstd")],
            valid.clone(),
            400,
        ),
        post("zstd bomb", &[PROTOBUF, ("content-encoding", "zstd")], zstd_bomb(), 413),
        post("larger than the wire limit", &[PROTOBUF], vec![0; 65 << 20], 413),
        post("not JSON", &[JSON], "{\"resourceSpans\": [", 400),
        post("JSON of another shape", &[JSON], "[1, 2]", 400),
        post("JSON without any id in hex", &[JSON], json_span("zz", "zz"), 400),
        post(
            "a JSON id that is not hex, which costs only its span",
            &[JSON],
            json_span("zz", "0102030405060708"),
            200,
        ),
        post("excessive nesting", &[PROTOBUF], nested, 200),
    ]
}

fn zstd_bomb() -> Vec<u8> {
    zstd::encode_all(&vec![0_u8; 200 << 20][..], 3).unwrap()
}

/// A length-delimited protobuf field.
fn delimited(field: u64, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len() + 6);
    for mut number in [field << 3 | 2, bytes.len() as u64] {
        while number > 0x7f {
            out.push(number as u8 | 0x80);
            number >>= 7;
        }
        out.push(number as u8);
    }
    out.extend_from_slice(bytes);
    out
}

fn json_span(trace_id: &str, span_id: &str) -> Vec<u8> {
    let span = json!({"traceId": trace_id, "spanId": span_id, "name": "x", "kind": 2,
        "startTimeUnixNano": "1700000000000000000", "endTimeUnixNano": "1700000000000000001"});
    json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]})
        .to_string()
        .into_bytes()
}

#[tokio::test(flavor = "multi_thread")]
async fn otlp_requests_are_accepted_or_refused_atomically() {
    let fixture = fixture("bad_input::otlp", json!({}));
    let node = fixture.start().await;
    let client = http_client().unwrap();
    let url = format!("{}/v1/traces", node.otlp_http_url());
    let mut failures = Vec::new();
    for Post {
        name,
        headers,
        body,
        status,
    } in otlp_posts()
    {
        let mut request = client.post(&url).body(body);
        for (header, value) in headers {
            request = request.header(header, value);
        }
        match request.send().await {
            Ok(response) if response.status().as_u16() == status => {}
            Ok(response) => failures.push(format!("{name}: expected {status}, got {}", response.status())),
            Err(error) => failures.push(format!("{name}: expected {status}, got {error:?}")),
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    assert_still_serves(&node).await;
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    // All these spans belong to one trace.
    let id = workload().trace_id(SpanKey { client: 9, seq: 0 });
    let spans = vivace_e2e::spans::flatten(tempo.trace(id).await.unwrap().resource_spans);
    assert_eq!(spans.len(), 3, "only the repaired request is stored");
    node.stop().await.unwrap();
}

/// OTLP recommends accepting 64 MiB, which senders without compression need.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn sixty_mebibytes_in_one_request_are_all_stored() {
    let fixture = fixture("bad_input::large", json!({}));
    let node = fixture.start().await;
    let minutes = |count: u64| count * 60_000_000_000;
    let now = workload().start_ns();
    let workload = Workload::new(7, now - minutes(10));
    let mut request = ExportTraceServiceRequest::default();
    let (mut spans, mut bytes) = (0, 0);
    while bytes < 60 << 20 {
        let more = workload.request(1, spans, 1000);
        spans += 1000;
        bytes += more.encoded_len();
        request.resource_spans.extend(more.resource_spans);
    }
    let url = format!("{}/v1/traces", node.otlp_http_url());
    let body = bytes::Bytes::from(request.encode_to_vec());
    // On a busy machine the node's write deadline may pass. The sender then retries, and no span may be counted twice.
    eventually("an acknowledgement", 150, async || {
        let sent = http_client().unwrap().post(&url).header(PROTOBUF.0, PROTOBUF.1);
        let response = sent
            .timeout(Duration::from_secs(300))
            .body(body.clone())
            .send()
            .await
            .unwrap();
        let (status, text) = (response.status().as_u16(), response.text().await.unwrap());
        assert!(status == 503 || (status, text.as_str()) == (200, ""), "{status} {text}");
        status == 200
    })
    .await;
    let second = |nanos: u64| (nanos / 1_000_000_000).to_string();
    let (start, end) = (second(now - minutes(20)), second(now + minutes(20)));
    let parameters = [("q", "{} | count_over_time()"), ("start", &start), ("end", &end)];
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    let mut counted = Value::Null;
    eventually("a count within the query's timeout", 60, async || {
        let response = tempo.json("/api/metrics/query", &parameters).await;
        counted = response.inspect_err(|error| println!("{error:#}")).unwrap_or_default();
        !counted.is_null()
    })
    .await;
    assert_eq!(counted["series"][0]["value"], json!(spans), "{counted}");
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_spans_are_rejected_and_valid_spans_are_kept() {
    let fixture = fixture("bad_input::partial", json!({}));
    let node = fixture.start().await;
    let workload = workload();
    for (name, corrupt) in [
        (
            "short trace id",
            (|span| span.trace_id = vec![1; 8]) as fn(&mut opentelemetry_proto::tonic::trace::v1::Span),
        ),
        ("no trace id", |span| span.trace_id.clear()),
        ("zero trace id", |span| span.trace_id = vec![0; 16]),
        ("zero span id", |span| span.span_id = vec![0; 8]),
        ("long span id", |span| span.span_id = vec![1; 9]),
    ] {
        for mut otlp in [
            Otlp::grpc(&node.otlp_grpc_url(), None).unwrap(),
            Otlp::http(&node.otlp_http_url(), None).unwrap(),
        ] {
            let mut request = valid_request(0);
            corrupt(&mut request.resource_spans[0].scope_spans[0].spans[1]);
            match otlp.export(request).await {
                Reply::Partial { rejected: 1, message } => assert!(!message.is_empty(), "{name}: no reason given"),
                other => panic!("{name}: {other:?}"),
            }
        }
    }
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    let response = tempo.search("{ span.e2e.key = \"9-0\" }", &[]).await.unwrap();
    assert_eq!(response.traces.len(), 1, "the valid spans are stored");
    let id = workload.trace_id(SpanKey { client: 9, seq: 0 });
    let spans = vivace_e2e::spans::flatten(tempo.trace(id).await.unwrap().resource_spans);
    assert_eq!(spans.len(), 2, "stored once although sent ten times");
    node.stop().await.unwrap();
}

/// Description, path, parameters, status.
type Row<'a> = (&'a str, &'a str, Vec<(&'a str, &'a str)>, u16);

#[tokio::test(flavor = "multi_thread")]
async fn invalid_queries_are_refused_with_a_reason() {
    let fixture = fixture("bad_input::queries", json!({}));
    let node = fixture.start().await;
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    let deep = format!("{{ {}true{} }}", "(".repeat(5_000), ")".repeat(5_000));
    let rows: Vec<Row<'_>> = vec![
        ("syntax", "/api/search", vec![("q", "{ .a = ")], 400),
        ("unknown word", "/api/search", vec![("q", "{ nonsense::a = 1 }")], 400),
        ("type mismatch", "/api/search", vec![("q", "{ duration = \"x\" }")], 400),
        ("regex", "/api/search", vec![("q", "{ .a =~ \"(\" }")], 400),
        (
            "huge regex",
            "/api/search",
            vec![("q", "{ .a =~ \"(a{1000}){1000}\" }")],
            400,
        ),
        ("nesting", "/api/search", vec![("q", &deep)], 400),
        ("limit 0", "/api/search", vec![("q", "{}"), ("limit", "0")], 400),
        (
            "limit in words",
            "/api/search",
            vec![("q", "{}"), ("limit", "many")],
            400,
        ),
        (
            "start alone",
            "/api/search",
            vec![("q", "{}"), ("start", "1700000000")],
            400,
        ),
        (
            "start in words",
            "/api/search",
            vec![("q", "{}"), ("start", "x"), ("end", "1700000000")],
            400,
        ),
        (
            "end before start",
            "/api/search",
            vec![("q", "{}"), ("start", "1700000001"), ("end", "1700000000")],
            400,
        ),
        ("spss", "/api/search", vec![("q", "{}"), ("spss", "101")], 400),
        ("trace id", "/api/traces/xyz", vec![], 400),
        ("trace id", "/api/v2/traces/xyz", vec![], 400),
        (
            "long trace id",
            "/api/traces/000102030405060708090a0b0c0d0e0f10",
            vec![],
            400,
        ),
        ("tag scope", "/api/v2/search/tags", vec![("scope", "nowhere")], 400),
        ("no such path", "/api/nothing", vec![], 404),
    ];
    let mut failures = Vec::new();
    for (name, path, parameters, status) in rows {
        let url = vivace_e2e::client::with_query(path, &parameters).unwrap();
        let response = tempo.get(&url, "application/json").await.unwrap();
        let actual = response.status().as_u16();
        let body = response.text().await.unwrap();
        if actual != status {
            failures.push(format!("{name} ({path}): expected {status}, got {actual}: {body:.200}"));
        } else if body.is_empty() {
            failures.push(format!("{name} ({path}): refused without a reason"));
        }
    }
    // Our HTTP client refuses to send a URL this long; other clients do not.
    let status = raw_get(&node, &format!("/api/search?q={}", "x".repeat(200 << 10))).await;
    if ![400, 414, 431].contains(&status) {
        failures.push(format!("a query of 200 KiB: {status}"));
    }
    assert!(failures.is_empty(), "{failures:#?}");
    assert_still_serves(&node).await;
    node.stop().await.unwrap();
}

/// Sends a GET over a raw socket and returns its status; 0 if the connection was closed without one.
async fn raw_get(node: &Node, path: &str) -> u16 {
    let mut stream = tokio::net::TcpStream::connect(node.http).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    // The server may stop reading an oversized request.
    let _ = stream.write_all(request.as_bytes()).await;
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await;
    let text = String::from_utf8_lossy(&response);
    text.split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok())
        .unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_with_invalid_ids_are_refused() {
    let settings = json!({"tenancy": {"multitenancy_enabled": true}});
    let fixture = fixture("bad_input::tenants", settings);
    let node = fixture.start().await;
    let client = http_client().unwrap();
    let long = "x".repeat(151);
    // Tempo rejects an invalid tenant with 401, other systems with 400; the test accepts both.
    let refused = vec![400, 401];
    let mut failures = Vec::new();
    for (tenant, status) in [
        (None, vec![401]),
        (Some(""), refused.clone()),
        (Some(long.as_str()), refused.clone()),
        (Some("a/b"), refused.clone()),
        (Some(".."), refused.clone()),
        (Some("a\u{fc}"), refused.clone()),
        (Some("a b"), refused.clone()),
        // Only reads may name several tenants.
        (Some("a|b"), refused.clone()),
        (Some("ok-1_2.3!*'()"), vec![200]),
    ] {
        let url = format!("{}/v1/traces", node.otlp_http_url());
        let mut request = client
            .post(url)
            .header(PROTOBUF.0, PROTOBUF.1)
            .body(valid_request(0).encode_to_vec());
        if let Some(tenant) = tenant {
            request = request.header(
                "x-scope-orgid",
                http::HeaderValue::from_bytes(tenant.as_bytes()).unwrap(),
            );
        }
        let actual = request.send().await.unwrap().status().as_u16();
        if !status.contains(&actual) {
            failures.push(format!("{tenant:?}: expected {status:?}, got {actual}"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    let unnamed = Tempo::new(&node.http_url(), None)
        .unwrap()
        .get("/api/search/tags", "*/*")
        .await
        .unwrap();
    assert_eq!(unnamed.status().as_u16(), 401);
    let other: Value = Tempo::new(&node.http_url(), Some("other"))
        .unwrap()
        .tags()
        .await
        .unwrap();
    assert!(!other.to_string().contains("e2e.key"), "another tenant's tags: {other}");
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_errors_name_the_field() {
    let fixture = fixture("bad_input::settings", json!({}));
    let file = fixture.scratch.path().join("bad.yaml");
    for (text, field) in [
        ("listen: {htpp: 127.0.0.1:0}", "htpp"),
        ("wal: {segment_bytes: lots}", "wal.segment_bytes"),
        ("listen: {http: 127.0.0.1:4317}", "listen.http"),
        ("storage: {type: S3}", "storage.s3"),
        ("a: [", ""),
    ] {
        std::fs::write(&file, text).unwrap();
        let output = std::process::Command::new(&fixture.options.bin)
            .args(["serve", "--check-config", "--config"])
            .arg(&file)
            .current_dir(fixture.scratch.path())
            .output()
            .unwrap();
        let text_output =
            String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{text}: {text_output}");
        assert!(
            text_output.contains(field) && !text_output.contains("panicked"),
            "{text}: {text_output}"
        );
    }
}

/// Asserts that the node has not panicked, and that it stores and returns a valid request.
async fn assert_still_serves(node: &Node) {
    node.assert_no_panic().unwrap();
    let ledger = Ledger::new(Workload::starting_now(66), [(1, "single-tenant".to_owned())]);
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_eq!(send(&mut otlp, &ledger, 1, 0, 50).await, Reply::Accepted);
    let verdict = read_everything(node, &ledger, "single-tenant").await.unwrap();
    assert!(verdict.is_clean(), "{verdict}");
}
