//! Tests of `vivace import` and `vivace export` against a real node.

use std::collections::HashMap;
use std::path::Path;

use clap::Parser as _;
use commands::cli::{Cli, Command};
use serde_json::{Value, json};
use test_spans::json::{attribute, span, traces};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use crate::access::{READ, READ_SHA256};
use crate::live_limits::now_unix_nanos;
use crate::single_node::{Running, count_by_trace, start_with};
use crate::strict;
use crate::test_server::new_client;

const SECOND: u128 = 1_000_000_000;
pub(crate) const HOUR: u128 = 3_600 * SECOND;
/// The blocks of [`tempo_bucket`] are from 2023.
const LONG_RETENTION: &str = "limits: {defaults: {retention: 36500d}}";

/// The output of a command line, followed by its error if it fails.
pub(crate) async fn vivace(line: &str) -> Result<String, String> {
    let mut out = Vec::new();
    let result = match Cli::try_parse_from(format!("vivace {line}").split_whitespace())
        .unwrap()
        .command
    {
        Command::Import(command) => commands::import_export::import(command, &mut out).await,
        Command::Export(args) => commands::import_export::export(args, &mut out).await,
        Command::Redact(args) => commands::redact::command(args, &mut out).await,
        other => panic!("{other:?}"),
    };
    let out = String::from_utf8(out).unwrap();
    result.map_err(|error| format!("{out}{error:#}")).map(|()| out)
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// Three blocks, one of each format, that hold the same four spans in two row groups.
fn tempo_bucket(bucket: &Path, tenant: &str) {
    let seeds = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ingest/migrate/fuzz/corpus/tempo_block");
    for format in [3, 4, 5] {
        let block = bucket.join(format!("{tenant}/block-{format}"));
        std::fs::create_dir_all(&block).unwrap();
        std::fs::copy(seeds.join(format!("seed-{}", format - 3)), block.join("data.parquet")).unwrap();
        let meta = json!({"format": format!("vParquet{format}"), "startTime": "2023-11-14T22:13:20Z", "endTime": "2023-11-14T22:13:21Z"});
        std::fs::write(block.join("meta.json"), meta.to_string()).unwrap();
    }
}

pub(crate) async fn post(node: &Running, path: &str, spans: &[Value]) -> Vec<u8> {
    post_to(node.otlp_http, path, spans).await
}

pub(crate) async fn post_to(otlp_http: std::net::SocketAddr, path: &str, spans: &[Value]) -> Vec<u8> {
    let request = traces("shop", spans);
    let post = new_client().post(format!("http://{otlp_http}{path}"));
    let body = wire::json::export_request(request.to_string().as_bytes()).unwrap();
    let response = strict::send(post.header("content-type", "application/x-protobuf").body(body))
        .await
        .unwrap();
    assert_eq!(response.status(), 200, "{}", response.text().await.unwrap());
    response.bytes().await.unwrap().to_vec()
}

#[tokio::test]
async fn a_tempo_bucket_is_stored_once_however_often_it_is_imported() {
    let folder = tempfile::tempdir().unwrap();
    let (dir, data) = (folder.path().display(), folder.path().join("data"));
    tempo_bucket(&folder.path().join("tempo"), "shop");
    let line = |node: &Running| {
        format!(
            "import tempo --from {dir}/tempo --to http://{} --read-back http://{}",
            node.otlp_http, node.http
        )
    };

    let node = start_with(&data, "").await;
    assert_contains(&vivace(&line(&node)).await.unwrap_err(), "3 past the retention");
    vivace(&format!("{} --since 14d", line(&node))).await.unwrap();
    node.stop().await;

    let node = start_with(&data, LONG_RETENTION).await;
    assert_contains(
        &vivace(&format!("{} --since 1d --skip-block block-3", line(&node)))
            .await
            .unwrap(),
        "2 outside",
    );
    let resumable = format!("{} --checkpoint {dir}/checkpoint --batch-bytes 1B", line(&node));
    let out = vivace(&resumable).await.unwrap();
    assert_contains(
        &out,
        "read 12 traces with 12 spans; stored 4, already there 8, rejected 0",
    );
    assert_contains(&out, "read back 6 of 6");
    // As if the command had been killed while it recorded the last row group.
    let checkpoint = folder.path().join("checkpoint");
    std::fs::write(&checkpoint, std::fs::read_to_string(&checkpoint).unwrap().trim_end()).unwrap();
    assert_contains(
        &vivace(&resumable).await.unwrap(),
        "read 2 traces with 2 spans; stored 0",
    );
    assert_contains(&vivace(&resumable).await.unwrap(), "3 finished by an earlier run");
    assert_contains(
        &vivace(&resumable.replace("/tempo", "/data")).await.unwrap_err(),
        "is not a checkpoint of",
    );
    node.stop().await;

    let node = start_with(&data, LONG_RETENTION).await;
    assert_contains(&vivace(&line(&node)).await.unwrap(), "stored 0, already there 12");
    let found = node
        .json("/api/search?q=%7Bstatus%3Derror%7D&start=1699999000&end=1700001000")
        .await;
    assert_eq!(found["traces"].as_array().unwrap().len(), 4, "{found}");
    tempo_bucket(&folder.path().join("tempo"), "bank");
    assert_contains(&vivace(&line(&node)).await.unwrap_err(), "enable multitenancy");
    node.stop().await;
}

/// A client and a server span with one id.
fn sides_of_a_call(start: u128) -> [Value; 2] {
    [3, 2].map(|kind| {
        let mut side = span(1, 1, start);
        side["kind"] = json!(kind);
        side
    })
}

#[tokio::test]
async fn an_export_that_is_imported_into_its_own_store_adds_no_span() {
    let folder = tempfile::tempdir().unwrap();
    let (dir, start) = (folder.path().display(), now_unix_nanos() - HOUR);
    let node = start_with(&folder.path().join("data"), "").await;
    // The export shows the server span under another id.
    post(&node, "/v1/import", &sides_of_a_call(start)).await;
    let export = format!("export --url http://{} --start 2h --to {dir}/out", node.http);
    assert_contains(&vivace(&export).await.unwrap(), "with 2 spans");
    let import = format!("import file --from {dir}/out --to http://{}", node.otlp_http);
    assert_contains(&vivace(&import).await.unwrap(), "stored 0, already there 2");
    // A span that only shares its ids with a stored one is another span.
    let receipt: Value =
        serde_json::from_slice(&post(&node, "/v1/import", &[span(1, 1, start + SECOND)]).await).unwrap();
    assert_eq!(receipt["stored"], 1);
    node.stop().await;
}

#[tokio::test]
async fn an_import_completes_a_stored_trace_and_counts_every_span() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "compaction: {enabled: false}").await;
    let start = now_unix_nanos() - HOUR;
    let [client_side, server_side] = sides_of_a_call(start);
    post(&node, "/v1/import", &[client_side]).await;
    let spans = [
        span(1, 1, start + 1),
        server_side,
        span(1, 2, start),
        span(1, 2, start),
        span(0, 1, start),
        span(2, 1, SECOND),
    ];
    let receipt: Value = serde_json::from_slice(&post(&node, "/v1/import", &spans).await).unwrap();
    assert_eq!(
        (&receipt["stored"], &receipt["duplicates"]),
        (&json!(2), &json!(2)),
        "{receipt}"
    );
    assert_eq!(
        receipt["rejected"].as_object().unwrap().values().collect::<Vec<_>>(),
        [1, 1]
    );
    assert_eq!(node.span_count().await, 3.0);
    // Only a query that joins both blocks sees three spans.
    let found = node.json("/api/search?q=%7B%7D%7Ccount()%3D3&since=2h").await;
    assert_eq!(found["traces"].as_array().map(Vec::len), Some(1), "{found}");
    // A larger block has its kinds in a dictionary.
    let many: Vec<_> = (1..=500).map(|id| span(3, id, start)).collect();
    for stored in [500, 0] {
        let receipt: Value = serde_json::from_slice(&post(&node, "/v1/import", &many).await).unwrap();
        assert_eq!(receipt["stored"], stored);
    }
    node.stop().await;
}

#[tokio::test]
async fn an_import_needs_the_role_write_for_its_tenant() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().display();
    tempo_bucket(&folder.path().join("tempo"), "shop");
    std::fs::write(folder.path().join("token"), READ).unwrap();
    for (roles, is_allowed) in [("read, admin", false), ("write", true)] {
        let settings = format!(
            "{LONG_RETENTION}\ntenancy: {{multitenancy_enabled: true}}\n\
             access: {{grants: [{{name: a, token_sha256: [{READ_SHA256}], tenants: [shop], roles: [{roles}]}}]}}"
        );
        let node = start_with(&folder.path().join("data"), &settings).await;
        let line = format!("import tempo --from {dir}/tempo --to http://{}", node.otlp_http);
        assert_contains(&vivace(&line).await.unwrap_err(), "401 Unauthorized");
        let line = format!("{line} --token-file {dir}/token");
        assert_contains(
            &vivace(&format!("{line} --to-tenant bank")).await.unwrap_err(),
            "403 Forbidden",
        );
        match is_allowed {
            true => assert_contains(&vivace(&line).await.unwrap(), "stored 4"),
            false => assert_contains(&vivace(&line).await.unwrap_err(), "403 Forbidden"),
        }
        node.stop().await;
    }
}

pub(crate) fn exported(folder: &Path, extension: &str) -> Vec<Vec<u8>> {
    let mut paths: Vec<_> = folder.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    paths.sort();
    paths.iter().map(|path| std::fs::read(path).unwrap()).collect()
}

#[tokio::test]
async fn an_export_has_every_trace_once_and_complete_across_searches_hours_and_runs() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(&folder.path().join("data"), "").await;
    let start = (now_unix_nanos() / HOUR - 3) * HOUR;
    // A trace every five minutes whose second span is five minutes later, so that spans lie on the edges of windows.
    let spans = |id: u128| {
        (0..20)
            .map(|n| span(n + 1, id, start + (n + id - 1) * 300 * SECOND))
            .collect::<Vec<_>>()
    };
    post(&node, "/v1/import", &spans(1)).await;
    post(&node, "/v1/traces", &spans(2)).await;
    let line = format!(
        "export --url http://{} --start {} --limit 5 --to {}",
        node.http,
        start / SECOND,
        folder.path().display()
    );

    vivace(&format!("{line}/json --end {}", (start + HOUR) / SECOND))
        .await
        .unwrap();
    assert_contains(&vivace(&format!("{line}/json")).await.unwrap(), "continuing from");
    let files = exported(&folder.path().join("json"), "jsonl");
    let text = String::from_utf8(files.concat()).unwrap();
    let otlp: Vec<u8> = text
        .lines()
        .flat_map(|line| wire::json::export_request(line.as_bytes()).unwrap())
        .collect();
    assert_eq!((files.len(), text.lines().count()), (2, 20));
    assert_eq!(count_by_trace(&otlp).into_values().collect::<Vec<_>>(), [2; 20]);

    let one = format!("--format proto --query {{trace:id=\"{:032x}\"&&name=\"s2\"}}", 12);
    assert_contains(
        &vivace(&format!("{line}/json {one}")).await.unwrap_err(),
        "another query",
    );
    assert_contains(
        &vivace(&format!("{line}/proto {one}")).await.unwrap(),
        "exported 1 traces with 2 spans",
    );
    let file = exported(&folder.path().join("proto"), "binpb").concat();
    assert_eq!(file[..4], u32::try_from(file.len() - 4).unwrap().to_be_bytes());
    assert_eq!(count_by_trace(&file[4..]).into_values().collect::<Vec<_>>(), [2]);

    post(
        &node,
        "/v1/traces",
        &(21..26).map(|trace| span(trace, 1, start)).collect::<Vec<_>>(),
    )
    .await;
    assert_contains(&vivace(&format!("{line}/crowded")).await.unwrap(), "exported 25 traces");
    node.stop().await;
}

/// Spans of short traces arrive in random order between the runs, so traces appear, grow, and move to an earlier hour.
#[tokio::test]
async fn a_repeated_export_has_every_late_span_once() {
    use rand::seq::SliceRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    for (seed, format) in [(1, "json"), (2, "json"), (3, "proto")] {
        let mut random = rand::rngs::StdRng::seed_from_u64(seed);
        let folder = tempfile::tempdir().unwrap();
        let node = start_with(&folder.path().join("data"), "").await;
        let start = (now_unix_nanos() / HOUR - 6) * HOUR;
        let mut spans = Vec::new();
        for trace in 1..=24 {
            // Most traces cross a full hour, and some cross the start of the export.
            let first = start + random.random_range(0..4) * HOUR - random.random_range(0..20) * 60 * SECOND;
            spans.extend((1..=3).map(|id| span(trace, id, first + (id - 1) * 600 * SECOND)));
        }
        spans.shuffle(&mut random);
        for (run, late) in (1..).zip(spans.chunks(12)) {
            post(&node, if run % 2 == 0 { "/v1/import" } else { "/v1/traces" }, late).await;
            let line = format!(
                "export --url http://{} --start {} --end {} --limit 5 --format {format} --to {}/out",
                node.http,
                start / SECOND,
                (start + run.min(4) * HOUR) / SECOND,
                folder.path().display()
            );
            vivace(&line).await.unwrap();
            assert_contains(&vivace(&line).await.unwrap(), "exported 0 traces with 0 spans");
        }
        let mut otlp = Vec::new();
        for line in String::from_utf8(exported(&folder.path().join("out"), "jsonl").concat())
            .unwrap()
            .lines()
        {
            otlp.extend(wire::json::export_request(line.as_bytes()).unwrap());
        }
        let framed = exported(&folder.path().join("out"), "binpb").concat();
        let mut rest = &framed[..];
        while let Some(length) = rest.split_off(..4) {
            otlp.extend(
                rest.split_off(..u32::from_be_bytes(length.try_into().unwrap()) as usize)
                    .unwrap(),
            );
        }
        assert_eq!(
            count_by_trace(&otlp).into_values().collect::<Vec<_>>(),
            [3; 24],
            "seed {seed}"
        );
        node.stop().await;
    }
}

#[tokio::test]
async fn an_export_passes_the_limits_of_the_nodes_searches_and_traces() {
    let folder = tempfile::tempdir().unwrap();
    let limits = "limits: {defaults: {search_limit_max: 20, search_range_max: 20m, trace_spans_max: 3}}";
    let node = start_with(&folder.path().join("data"), limits).await;
    let start = (now_unix_nanos() / HOUR - 3) * HOUR;
    let mut spans: Vec<_> = (1..=150)
        .map(|n| span(n, 1, start + n % 3 * HOUR / 2 + n % 2 * n * SECOND))
        .collect();
    spans.extend((1..=3).map(|id| span(999, id, start)));
    post(&node, "/v1/import", &spans).await;
    let line = format!(
        "export --url http://{} --start 5h --retry-for 1s --to {}/out",
        node.http,
        folder.path().display()
    );

    let out = vivace(&line).await.unwrap_err();
    assert_contains(&out, "3e7 is incomplete");
    assert_contains(&out, "exported 151 traces with 153 spans");
    assert_contains(&vivace(&line).await.unwrap(), "earlier runs reported 1 incomplete");
    for output in ["text", "json"] {
        let url = format!("http://{}", node.http);
        let Command::Query(args) = Cli::parse_from(["vivace", "query", "3e7", "--url", &url, "-o", output]).command
        else {
            panic!("the arguments parsed as another command");
        };
        let mut out = Vec::new();
        let error = commands::query::command(args, &mut out).await.unwrap_err();
        assert_contains(
            &format!("{}{error}", String::from_utf8(out).unwrap()),
            "trace_spans_max",
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn an_export_is_imported_into_the_tenants_that_it_came_from() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().display();
    let settings = format!("{LONG_RETENTION}\ntenancy: {{multitenancy_enabled: true}}");
    let old = start_with(&folder.path().join("old"), &settings).await;
    for (tenant, format) in [("bank", "json"), ("shop", "proto")] {
        tempo_bucket(&folder.path().join("tempo"), tenant);
        vivace(&format!(
            "import tempo --from {dir}/tempo --to http://{}",
            old.otlp_http
        ))
        .await
        .unwrap();
        let range = "--start 1699999000 --end 1700001000";
        let line = format!(
            "export --url http://{} {range} --tenant {tenant} --format {format} --to {dir}/out",
            old.http
        );
        vivace(&line).await.unwrap();
    }
    old.stop().await;

    let node = start_with(&folder.path().join("new"), &settings).await;
    let line = format!(
        "import file --from {dir}/out --to http://{} --read-back http://{} --checkpoint {dir}/checkpoint",
        node.otlp_http, node.http
    );
    let out = vivace(&line).await.unwrap();
    assert_contains(&out, "tenant bank: read 4 traces with 4 spans; stored 4");
    assert_contains(&out, "tenant shop: read 4 traces with 4 spans; stored 4");
    assert_contains(&out, "tenant shop: read back 1 of 1");
    assert_contains(&vivace(&line).await.unwrap(), "tenant shop: read 0 traces");
    node.stop().await;
}

/// A Zipkin span of a millisecond with an annotation at its start.
fn saved_span(trace: u32, id: u32, micros: u64) -> Value {
    json!({"traceId": format!("{trace:x}"), "id": format!("{id:x}"), "timestamp": micros, "duration": 1000,
        "annotations": [{"timestamp": micros, "value": "begun"}]})
}

#[tokio::test]
async fn saved_traces_past_the_retention_fail_unless_they_are_shifted() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(&folder.path().join("data"), "").await;
    let (then, minute) = (1_700_000_000_000_000, 60_000_000);
    let spans = [(1, 1, then), (1, 2, then - 5), (2, 1, then - minute), (3, 1, then / 2)];
    let file = folder.path().join("saved");
    std::fs::write(
        &file,
        json!(spans.map(|(trace, id, at)| saved_span(trace, id, at))).to_string(),
    )
    .unwrap();
    let line = format!("import file --from {} --to http://{}", file.display(), node.otlp_http);

    assert_contains(&vivace(&line).await.unwrap_err(), "add --shift-to-now");
    assert_contains(
        &vivace(&format!("{line} --shift-to-now")).await.unwrap(),
        "read 3 traces with 4 spans; stored 4",
    );
    let mut starts = Vec::new();
    for trace in 1..=3 {
        let found = node.json(&format!("/api/traces/{trace}")).await;
        for span in found["batches"][0]["scopeSpans"][0]["spans"].as_array().unwrap() {
            assert_eq!(span["events"][0]["timeUnixNano"], span["startTimeUnixNano"]);
            starts.push(span["startTimeUnixNano"].as_str().unwrap().parse::<u128>().unwrap());
        }
    }
    let newest = *starts.iter().max().unwrap();
    starts[..2].sort();
    assert_eq!(starts, [newest - 5_000, newest, newest - 60 * SECOND, newest]);
    assert!(now_unix_nanos() - newest < HOUR);
    node.stop().await;
}

#[tokio::test]
async fn a_batch_that_the_node_refuses_fails_the_import_with_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "tenancy: {multitenancy_enabled: true}\nlimits: {defaults: {ingest_rate: 1KiB, ingest_burst: 1KiB}}";
    let node = start_with(&folder.path().join("data"), settings).await;
    let spans: Vec<_> = (1..100)
        .map(|id| saved_span(1, id, (now_unix_nanos() / 1_000) as u64))
        .collect();
    let file = folder.path().join("saved");
    std::fs::write(&file, json!(spans).to_string()).unwrap();
    let line = format!(
        "import file --from {} --to-tenant a --to http://{}",
        file.display(),
        node.otlp_http
    );
    assert_contains(&vivace(&line).await.unwrap_err(), "ingest_burst");
    node.stop().await;
}

#[tokio::test]
async fn a_posted_file_is_converted_and_not_stored() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    let convert = async |file: Vec<u8>| {
        let post = new_client().post(format!("http://{}/api/file", node.http));
        let response = post.body(file).send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    };
    let file = |traces: u32| {
        let spans: Vec<_> = (0..2 * traces)
            .map(|n| saved_span(n % traces + 1, n + 1, (now_unix_nanos() / 1_000) as u64))
            .collect();
        json!(spans).to_string().into_bytes()
    };
    for (traces, shown, status) in [(2, 2, "COMPLETE"), (1_001, 1_000, "PARTIAL")] {
        let answer: Value = serde_json::from_str(&convert(file(traces)).await.1).unwrap();
        assert_eq!(
            (answer["traces"].as_array().unwrap().len(), answer["status"].as_str()),
            (shown, Some(status))
        );
        assert_eq!(
            answer["traces"][1]["resourceSpans"][0]["scopeSpans"][0]["spans"]
                .as_array()
                .unwrap()
                .len(),
            2
        );
    }
    let (status, text) = convert(zstd::encode_all(&vec![b' '; 65 << 20][..], 1).unwrap()).await;
    assert!(status == 400 && text.contains("too large when decompressed"), "{text}");
    assert_eq!(node.span_count().await, 0.0);
    node.stop().await;
}

#[tokio::test]
async fn jaeger_and_zipkin_are_imported_beyond_their_search_limit() {
    let folder = tempfile::tempdir().unwrap();
    let source = start_with(
        &folder.path().join("source"),
        "query: {jaeger: {address: 0}, zipkin: {}}",
    )
    .await;
    let node = start_with(&folder.path().join("node"), "").await;
    let start = (now_unix_nanos() / HOUR - 1) * HOUR;
    let mut spans: Vec<_> = (0..24)
        .map(|n| span(n / 2 + 1, n % 2 + 1, start + n * 150 * SECOND))
        .collect();
    spans[1]["attributes"] = json!([
        {"key": "big", "value": {"intValue": "9007199254740993"}}, {"key": "ok", "value": {"boolValue": true}},
        {"key": "ratio", "value": {"doubleValue": 2}}, {"key": "raw", "value": {"bytesValue": "AQI="}}]);
    spans[1]["events"] = json!([{"name": "retry", "timeUnixNano": start.to_string()}]);
    post(&source, "/v1/import", &spans).await;
    let line = |system: &str| {
        let (from, to, since) = (source.http, node.otlp_http, start / SECOND);
        format!("import {system} --from http://{from}/{system} --to http://{to} --since {since} --limit 4")
    };

    let resumable = format!("{} --checkpoint {}/checkpoint", line("jaeger"), folder.path().display());
    assert_contains(
        &vivace(&resumable).await.unwrap(),
        "read 12 traces with 24 spans; stored 24",
    );
    assert_eq!(node.json("/api/traces/1").await, source.json("/api/traces/1").await);
    assert_contains(&vivace(&resumable).await.unwrap(), "read 0 traces");
    assert_contains(&vivace(&line("zipkin")).await.unwrap(), "stored 0, already there 24");

    post(
        &source,
        "/v1/traces",
        &(21..26).map(|trace| span(trace, 1, start)).collect::<Vec<_>>(),
    )
    .await;
    assert_contains(&vivace(&line("zipkin")).await.unwrap_err(), "raise --limit");
    source.stop().await;
    node.stop().await;
}

#[tokio::test]
async fn an_import_fails_only_if_it_leaves_out_history_that_was_asked_for() {
    let folder = tempfile::tempdir().unwrap();
    let settings = format!("{LONG_RETENTION}\nquery: {{jaeger: {{address: 0}}, zipkin: {{}}}}");
    let source = start_with(&folder.path().join("source"), &settings).await;
    let node = start_with(&folder.path().join("node"), "limits: {defaults: {retention: 3h}}").await;
    let import = async |system: &str, since: &str| {
        vivace(&format!(
            "import {system} --from http://{}/{system} --to http://{} --since {since}",
            source.http, node.otlp_http
        ))
        .await
    };
    post(&source, "/v1/import", &[span(1, 1, now_unix_nanos() - HOUR)]).await;
    for system in ["jaeger", "zipkin"] {
        import(system, "12h").await.unwrap();
    }
    post(&source, "/v1/import", &[span(2, 1, now_unix_nanos() - 6 * HOUR)]).await;
    for system in ["jaeger", "zipkin"] {
        assert_contains(&import(system, "12h").await.unwrap_err(), "past the retention");
        import(system, "3h").await.unwrap();
    }
    source.stop().await;
    node.stop().await;
}

/// The response of a mock Jaeger without API v1 that holds six traces, a minute apart. Each of two resources has one
/// span of every trace.
fn jaeger_v3_response(target: &str, start: u128) -> (u16, Value) {
    let url = reqwest::Url::parse(&format!("http://jaeger{target}")).unwrap();
    match url.path() {
        "/api/v3/services" => return (200, json!({"services": ["shop"]})),
        "/api/v3/traces" => {}
        _ => return (404, json!("404 page not found")),
    }
    let query: HashMap<_, _> = url.query_pairs().into_owned().collect();
    assert_eq!(query["query.rawTraces"], "true");
    let bound = |name: &str| {
        query[name]
            .parse::<jiff::Timestamp>()
            .unwrap()
            .as_nanosecond()
            .unsigned_abs()
    };
    let found: Vec<_> = (0..6)
        .map(|n| (n + 1, start + n * 60 * SECOND))
        .filter(|(_, time)| bound("query.startTimeMin") < *time && *time < bound("query.startTimeMax"))
        .take(query["query.searchDepth"].parse().unwrap())
        .collect();
    if found.is_empty() {
        return (404, json!({"error": {"httpCode": 404, "message": "No traces found"}}));
    }
    let resource = |id| {
        let spans: Vec<_> = found.iter().map(|&(trace, time)| span(trace, id, time)).collect();
        json!({"scopeSpans": [{"scope": {"name": "checkout"}, "spans": spans}]})
    };
    let second = match query["query.serviceName"].as_str() {
        "broken" => json!({"scopeSpans": 1}),
        _ => resource(2),
    };
    (200, json!({"result": {"resourceSpans": [resource(1), second]}}))
}

#[tokio::test]
async fn jaeger_without_api_v1_is_imported_through_v3() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    let start = (now_unix_nanos() / HOUR - 1) * HOUR;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (from, to, since) = (listener.local_addr().unwrap(), node.otlp_http, start / SECOND);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(&mut stream).lines();
            let request = lines.next_line().await.unwrap().unwrap();
            while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            let (status, body) = jaeger_v3_response(request.split(' ').nth(1).unwrap(), start);
            let response = format!("HTTP/1.1 {status} \r\nconnection: close\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    let line = format!("import jaeger --to http://{to} --since {since} --limit 4 --retry-for 5s --from http://{from}");

    assert_contains(&vivace(&line).await.unwrap(), "read 6 traces with 12 spans; stored 12");
    assert_contains(&node.json("/api/traces/6").await.to_string(), "checkout");
    let out = vivace(&format!("{line} --service broken")).await.unwrap_err();
    assert_contains(&out, "not imported: a trace of \"broken\"");
    assert_contains(&out, "read 6 traces with 6 spans");
    assert_contains(
        &vivace(&format!("{line}/wrong --service shop")).await.unwrap_err(),
        "404 Not Found",
    );
    node.stop().await;
}

#[tokio::test]
async fn live_spans_that_share_an_id_are_not_doubled_by_their_own_export() {
    let folder = tempfile::tempdir().unwrap();
    let (node, dir) = (
        start_with(&folder.path().join("data"), "").await,
        folder.path().display(),
    );
    let of_kind = |kind: u8| {
        let mut span = span(1, 1, now_unix_nanos() - 60 * SECOND);
        span["kind"] = json!(kind);
        span
    };
    post(
        &node,
        "/v1/traces",
        &[of_kind(3), of_kind(2), span(1, 2, now_unix_nanos() - 60 * SECOND)],
    )
    .await;
    vivace(&format!("export --start 1h --to {dir}/out --url http://{}", node.http))
        .await
        .unwrap();
    let out = vivace(&format!("import file --from {dir}/out --to http://{}", node.otlp_http)).await;
    assert_contains(&out.unwrap(), "stored 0, already there 3");
    node.stop().await;
}

#[tokio::test]
async fn a_file_with_log_events_and_pending_spans_is_imported_and_read_back() {
    let folder = tempfile::tempdir().unwrap();
    let (node, file) = (
        start_with(&folder.path().join("data"), "").await,
        folder.path().join("all.json"),
    );
    let start = now_unix_nanos() - 60 * SECOND;
    let mut pending = span(1, 2, start);
    pending["endTimeUnixNano"] = json!(start.to_string());
    pending["attributes"] = json!([attribute("logfire.span_type", "pending_span")]);
    let mut record = crate::parts_and_links::ids(1);
    record["attributes"] = json!([attribute("exception.type", "KeyError")]);
    let spans = traces("shop", &[pending, span(1, 1, start)]);
    std::fs::write(&file, format!("{spans}\n{}\n", crate::parts_and_links::logs(&[record]))).unwrap();
    let line = format!(
        "import file --from {} --to http://{} --read-back http://{}",
        file.display(),
        node.otlp_http,
        node.http
    );
    assert_contains(&vivace(&line).await.unwrap(), "read back 1 of 1");
    assert_contains(&node.json("/api/v2/traces/1").await.to_string(), "KeyError");
    node.stop().await;
}
