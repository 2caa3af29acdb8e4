//! Tests of `vivace export --format parquet` against a real node, and of the manual's SQL against TraceQL.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};
use test_spans::json::{attribute, merged, traces};

use crate::migration::{assert_contains, vivace};
use crate::parts_and_links::{get, ids, logs, now_unix_nanos, post, root, send};
use crate::single_node::{Running, start_with};

const SECOND: u64 = 1_000_000_000;
const TRACES: u64 = 300;
const PAGE: &str = include_str!("../../../../docs/query/sql.md");

/// A request of the front, its call, and the cart's server span, which shares the id of the call in every tenth trace.
pub(crate) fn spans_of(trace: u64, now: u64) -> [Value; 3] {
    let ids = |trace: u64, id: u64| json!({"traceId": format!("{trace:032x}"), "spanId": format!("{id:016x}")});
    let span = |id: u64, parent: u64, name: &str, kind: u8, more: Value| {
        let start = now - 7_000 * SECOND + trace * 20 * SECOND + u64::from(kind);
        let own = json!({"parentSpanId": format!("{parent:016x}"), "name": name, "kind": kind,
            "startTimeUnixNano": start, "endTimeUnixNano": start + trace * 10_000_000 / id});
        merged(merged(own, &ids(trace, id)), &more)
    };
    let status = json!({"key": "http.response.status_code", "value": {"intValue": 200 + 303 * (trace % 7 / 6)}});
    let route = attribute("http.route", ["/cart", "/pay", "/"][trace as usize % 3]);
    let links = Vec::from_iter(trace.is_multiple_of(4).then(|| ids(trace - 1, 1)));
    let exception = json!({"name": "exception", "timeUnixNano": now, "attributes": [attribute("exception.type", "Timeout"),
        attribute("exception.message", "late")]});
    let failure = json!({"status": {"code": 2}, "events": [{"name": "retry"}, exception]});
    [
        span(1, 0, "GET", 2, json!({"attributes": [route, status], "links": links})),
        span(
            2,
            1,
            "call",
            3,
            json!({"attributes": [attribute("db.system.name", "redis")]}),
        ),
        span(
            if trace.is_multiple_of(10) { 2 } else { 3 },
            2,
            "load",
            2,
            if trace % 7 == 6 { failure } else { json!({}) },
        ),
    ]
}

async fn store(node: &Running, service: &str, spans: Vec<Value>) {
    let mut request = traces(service, &spans);
    let resource = &mut request["resourceSpans"][0]["resource"]["attributes"];
    resource
        .as_array_mut()
        .unwrap()
        .push(attribute("k8s.pod.name", &format!("{service}-0")));
    send(post(node.otlp_http, "/v1/traces", &request)).await;
}

/// Every trace lies in a block and in the live spans; some spans are in both, and trace 5 is erased.
async fn shop(folder: &Path) -> Running {
    let now = now_unix_nanos();
    let all = |at: usize| Vec::from_iter((1..=TRACES).map(|trace| spans_of(trace, now)[at].clone()));
    let node = start_with(&folder.join("data"), "").await;
    store(&node, "front", [all(0), all(1)].concat()).await;
    node.stop().await;
    let node = start_with(
        &folder.join("data"),
        "limits: {defaults: {erase: ['{ trace:id = \"5\" }']}}",
    )
    .await;
    store(&node, "cart", all(2)).await;
    store(&node, "front", all(0).split_off(250)).await;
    // A few scans of the rule pass before live spans are hidden.
    while node.json("/api/v2/traces/5").await["trace"]["resourceSpans"][0].is_object() {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    node
}

async fn export(node: &Running, folder: &Path, more: &str) -> Result<String, String> {
    let (to, url) = (folder.join("spans"), node.http);
    vivace(&format!(
        "export --format parquet --start 3h --to {} --url http://{url} {more}",
        to.display()
    ))
    .await
}

#[tokio::test]
async fn every_span_that_is_not_erased_is_exported_once() {
    let folder = tempfile::tempdir().unwrap();
    let node = shop(folder.path()).await;
    assert_contains(
        &export(&node, folder.path(), "").await.unwrap(),
        &format!("exported {} spans", 3 * (TRACES - 1)),
    );
    assert_contains(&export(&node, folder.path(), "").await.unwrap(), "exported 0 spans");
    let failed = export(&node, &folder.path().join("failed"), "--query {status=error}").await;
    assert_contains(&failed.unwrap(), &format!("exported {} spans", 3 * ((TRACES + 1) / 7)));
    let invalid = export(&node, &folder.path().join("invalid"), "--query {status=").await;
    assert_contains(&invalid.unwrap_err(), "400");
    node.stop().await;
}

/// The rows of all files as text.
pub(crate) fn exported_rows(folder: &Path) -> Vec<String> {
    let paths = std::fs::read_dir(folder.join("spans"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let files = paths.filter(|path| path.extension().is_some_and(|extension| extension == "parquet"));
    let rows = files.flat_map(|path| parquet::file::reader::SerializedFileReader::try_from(&*path).unwrap());
    rows.map(|row| row.unwrap().to_string()).collect()
}

#[tokio::test]
async fn a_later_run_adds_the_ends_and_late_events_of_long_spans() {
    let (folder, now) = (tempfile::tempdir().unwrap(), now_unix_nanos());
    let (folder, settings) = (folder.path(), "receivers: {log_events: true}\nflush: {tail_age: 1s}");
    let node = start_with(&folder.join("data"), settings).await;
    let job = |trace, end| merged(root(trace, 1, now - 10_000 * SECOND), &json!({"endTimeUnixNano": end}));
    let log = async |trace, name: &str| {
        let record = merged(
            ids(trace),
            &json!({"timeUnixNano": now - 900 * SECOND, "eventName": name}),
        );
        send(post(node.otlp_http, "/v1/logs", &logs(&[record]))).await;
        node.wait_until_flushed().await;
    };
    let rows = async || {
        export(&node, folder, "--end 10m").await.unwrap();
        let rows = exported_rows(folder);
        ["span_id", "duration_ns: null", "early", "late"]
            .map(|text| rows.iter().filter(|row| row.contains(text)).count())
    };
    log(2, "early").await;
    store(&node, "shop", vec![job(1, 0)]).await;
    assert_eq!(rows().await, [2, 2, 1, 0]);
    store(&node, "shop", vec![job(1, now), job(2, now)]).await;
    node.wait_until_flushed().await;
    assert_eq!(rows().await, [2, 0, 1, 0]);
    log(1, "late").await;
    assert_eq!(rows().await, [2, 0, 1, 1]);
    node.stop().await;

    // A node without the earlier spans does not replace their file.
    let node = start_with(&folder.join("other"), "").await;
    store(&node, "shop", vec![job(3, now)]).await;
    assert_contains(&export(&node, folder, "").await.unwrap_err(), "1 files are incomplete");
    assert_eq!(exported_rows(folder).len(), 2);
    node.stop().await;
}

#[tokio::test]
async fn a_run_whose_messages_exceed_the_querys_memory_is_exported_whole() {
    let (folder, start) = (tempfile::tempdir().unwrap(), now_unix_nanos() - 60 * SECOND);
    let settings = "flush: {tail_age: 1s}\nlimits: {defaults: {query_memory_max: 4MiB}}";
    let node = start_with(&folder.path().join("data"), settings).await;
    let history = String::from_iter((0..20_000).map(|word| format!("{word} ")));
    for step in 1..=60 {
        let own =
            json!({"spanId": format!("{step:016x}"), "attributes": [attribute("gen_ai.input.messages", &history)]});
        store(&node, "agent", vec![merged(root(1, 3, start), &own)]).await;
        if step == 30 {
            node.wait_until_flushed().await;
        }
    }
    assert_contains(&export(&node, folder.path(), "").await.unwrap(), "exported 60 spans");
    assert_eq!(
        exported_rows(folder.path())
            .iter()
            .filter(|row| row.contains(&history))
            .count(),
        60
    );
    node.stop().await;
}

/// The rows of a statement: the last column by the others.
fn duckdb(folder: &Path, statement: &str) -> BTreeMap<String, f64> {
    let view = PAGE.split("```sql\n").nth(1).unwrap().split("```").next().unwrap();
    let script = "import duckdb, json, sys; duckdb.sql(sys.argv[1])
print(json.dumps({' '.join(map(str, row[:-1])): float(row[-1]) for row in duckdb.sql(sys.argv[2]).fetchall()}))";
    let python = std::env::var_os("VIVACE_PYTHON").unwrap_or_else(|| "python3".into());
    let output = std::process::Command::new(python)
        .args(["-c", script, view, statement])
        .current_dir(folder)
        .output()
        .unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)))
}

#[tokio::test]
#[ignore = "needs DuckDB"]
async fn duckdb_answers_the_manuals_questions_as_traceql_does() {
    let folder = tempfile::tempdir().unwrap();
    let node = shop(folder.path()).await;
    export(&node, folder.path(), "").await.unwrap();
    let questions = PAGE
        .split("```sql\n-- ")
        .skip(1)
        .map(|block| block.split("```").next()?.split_once('\n'));
    let questions = Vec::from_iter(questions.flatten());
    assert_eq!(questions.len(), 10);
    for (traceql, sql) in questions {
        let query: String = traceql.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let answer = send(get(node.http, &format!("/api/metrics/query?since=3h&q={query}"))).await;
        let rows = duckdb(folder.path(), sql);
        assert_eq!(
            answer["series"].as_array().unwrap().len(),
            rows.len(),
            "{traceql}: {answer} {rows:?}"
        );
        for series in answer["series"].as_array().unwrap() {
            let labels = series["labels"].as_array().unwrap().iter();
            let labels = labels.filter(|label| label["key"] != "__name__" && label["key"] != "p");
            let values = labels.filter_map(|label| label["value"].as_object()?.values().next()?.as_str());
            let (key, value) = (Vec::from_iter(values).join(" "), series["value"].as_f64().unwrap());
            let tolerance = if traceql.contains("quantile") { 0.0101 } else { 1e-9 };
            assert!(
                rows.get(&key)
                    .is_some_and(|row| (row - value).abs() <= value * tolerance),
                "{traceql}: {series} {rows:?}"
            );
        }
    }
    node.stop().await;
}
