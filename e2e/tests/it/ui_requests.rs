//! Tests of the requests that the web UI's screens send, in a real Chromium on a real node.

use std::ops::Range;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use serde_json::{Value, json};
use vivace_e2e::browser::{Browser, Options};
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::process::Node;
use vivace_e2e::shop::{of_service, text};

use crate::fixture::eventually;
use crate::ui::open_node;
use crate::ui_causes::{press, text_of, value, visit};
use crate::ui_trace::{MILLI, now, span};

/// Records each request of a page. Its long timers never fire, so it does not refresh on a slow machine.
const RECORDER: &str = "
window.asked = [];
window.pending = 0;
const plainFetch = fetch;
window.fetch = (url, options) => {
  asked.push(new URL(url, location.href));
  pending += 1;
  return plainFetch(url, options).finally(() => (pending -= 1));
};
const plainTimeout = setTimeout;
window.setTimeout = (run, ms) => (ms < 10000 ? plainTimeout(run, ms) : 0);";

/// The recorded requests by route and `by`, sorted. The analysis of time that detection has not covered is left out,
/// and so is the request for the namespace of a cause that it finds.
const ROUTES: &str = "asked.filter(({ pathname }) => pathname !== '/api/changes')\
    .filter(({ searchParams: of }) => of.get('by') !== 'service' || !of.has('service') || of.has('step'))\
    .map(({ pathname, searchParams }) => `${pathname.slice(5)} ${searchParams.get('by') ?? ''}`.trim()).sort()";

/// Orders of the last minutes, each of four spans: a request with a query and a message, which `mail` takes after a
/// second. One query in ten fails, with one of three messages.
async fn send_orders(node: &Node, orders: Range<u64>) {
    let mut web = Vec::new();
    let mut mail = Vec::new();
    let first_start = now() - 600_000 * MILLI;
    for order in orders {
        let step = |ids, kind: SpanKind, name: &str, times| Span {
            trace_id: u128::from(order + 1).to_be_bytes().into(),
            kind: kind as i32,
            ..span(ids, name, first_start + order * 10 * MILLI, times)
        };
        let message = |ids, kind, times| Span {
            attributes: vec![text("messaging.destination.name", "receipts")],
            ..step(ids, kind, "receipts", times)
        };
        let query = Span {
            attributes: vec![
                text("db.system.name", "mysql"),
                text("db.query.text", &format!("SELECT * FROM carts WHERE id = {order}")),
            ],
            status: (order % 10 == 0).then(|| Status {
                code: StatusCode::Error as i32,
                message: ["deadlock", "timeout", "disk full"][order as usize % 3].to_owned(),
            }),
            ..step((2, 1), SpanKind::Client, "SELECT", (1, 5))
        };
        let request = step((1, 0), SpanKind::Server, "Buy", (0, 10));
        web.extend([request, query, message((3, 1), SpanKind::Producer, (6, 7))]);
        mail.push(message((4, 3), SpanKind::Consumer, (1_007, 1_010)));
    }
    let resource_spans = vec![of_service("web", web), of_service("mail", mail)];
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_eq!(
        otlp.export(ExportTraceServiceRequest { resource_spans }).await,
        Reply::Accepted
    );
}

/// Opens a screen, waits until it has sent as many requests as expected and has loaded, and compares them.
async fn assert_requests(node: &Node, browser: &Browser, screen: &str, expected: &[&str]) {
    visit(node, browser, &format!("{screen}&since=1h")).await;
    let is_loaded = format!(
        "{ROUTES}.length >= {} && pending === 0 && document.querySelector('[aria-busy=false]')",
        expected.len()
    );
    browser.until(&is_loaded).await.unwrap();
    assert_eq!(value(browser, ROUTES).await, json!(expected), "{screen}");
    let may_scan = "asked.filter(({ pathname, searchParams }) => /counts|errors/.test(pathname) && !searchParams.has('prefer'))\
                    .map(String)";
    assert_eq!(value(browser, may_scan).await, json!([]), "{screen}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn home_a_service_and_the_map_send_one_request_for_each_panel_and_no_metrics_query() {
    let (node, browser, _fixture) = open_node("ui::requests", json!({}), Options::default()).await;
    for thousands in 0..16 {
        send_orders(&node, thousands * 1_000..(thousands + 1) * 1_000).await;
    }
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    eventually("the flush", 60, async || tempo.has_stored_all().await.unwrap()).await;
    let parameters = [("by", "call"), ("prefer", "summaries")];
    let counts: Value = tempo.json("/api/counts", &parameters).await.unwrap();
    assert_ne!(counts["fewSpans"], true, "{counts}");
    let recorder = json!({"source": RECORDER});
    browser
        .devtools("Page.addScriptToEvaluateOnNewDocument", &recorder)
        .await
        .unwrap();

    // The two searches are for the newest traces and for running spans. The tags tell whether to offer *Agents*.
    let home = [
        "counts call",
        "counts service",
        "counts slowest",
        "errors",
        "incidents",
        "saved",
        "search",
        "search",
        "status/ui",
        "v2/search/tags",
    ];
    assert_requests(&node, &browser, "", &home).await;
    assert_eq!(
        value(&browser, "document.querySelectorAll('.error-groups tbody tr').length").await,
        3
    );
    // The second request by service is the header's, for the environments.
    let service = [
        "counts call",
        "counts operation",
        "counts pod",
        "counts service",
        "counts service",
        "counts slowest",
        "counts statement",
        "errors",
        "incidents",
        "search",
        "search",
        "status/ui",
        "v2/search/tags",
    ];
    assert_requests(&node, &browser, "service=web", &service).await;
    text_of(&browser, ".statements tr", "16,000").await;
    assert_requests(&node, &browser, "service=mail", &service).await;
    press(&browser, ".waits button", "Scan").await;
    text_of(&browser, ".neighbours th", "Wait p95").await;

    let map = [
        "counts call",
        "counts service",
        "incidents",
        "status/ui",
        "v2/search/tags",
    ];
    assert_requests(&node, &browser, "map", &map).await;
    press(&browser, ".waits button", "Scan").await;
    text_of(&browser, ".service-node small", "queue · wait").await;

    // So many spans are counted in whole minutes, and a count's link has those.
    let start = now() / (60_000 * MILLI) * 60 - 9 * 60 + 1;
    visit(
        &node,
        &browser,
        &format!("service=web&start={start}&end={}", start + 1_799),
    )
    .await;
    let counted = text_of(&browser, ".services a.count", "").await;
    browser.text("Counts are stored in whole intervals").await.unwrap();
    press(&browser, ".services a.count", &counted).await;
    text_of(&browser, ".matches", &format!("{counted} matching")).await;
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_page_of_an_endpoint_refreshes() {
    let (node, browser, _fixture) = open_node("ui::refresh", json!({}), Options::default()).await;
    send_orders(&node, 0..20).await;
    visit(&node, &browser, "service=web&endpoint=Buy").await;
    text_of(&browser, ".trace-head a.count", "20 requests").await;
    send_orders(&node, 20..30).await;
    text_of(&browser, ".trace-head a.count", "30 requests").await;
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_page_of_a_database_has_its_latency_statements_and_errors() {
    let (node, browser, _fixture) = open_node("ui::database", json!({}), Options::default()).await;
    send_orders(&node, 0..20).await;
    visit(&node, &browser, "service=web").await;
    press(&browser, ".neighbours a", "mysql").await;
    text_of(&browser, ".trace-head", "Database").await;
    // A query takes 4 ms, and the calls to the queue take 1 and 3.
    let median = text_of(&browser, ".card:has(.line.p50) strong", "ms").await;
    let millis: f64 = median.trim_end_matches(" ms").parse().unwrap();
    assert!((3.9..4.1).contains(&millis), "{median}");
    let statement = text_of(&browser, ".statements tbody", "").await;
    assert!(
        statement.starts_with("SELECT * FROM carts WHERE id = ? 80 ms 100 % 20 4 ms"),
        "{statement}"
    );
    press(&browser, ".error-groups a", "deadlock").await;
    text_of(&browser, ".error-endpoints", "Buy").await;
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_refresh_keeps_the_focus_the_selection_and_the_typed_text() {
    let (node, browser, _fixture) = open_node("ui::reader_place", json!({}), Options::default()).await;
    send_orders(&node, 0..20).await;
    let hurry = "const plain = setTimeout; window.setTimeout = (run, ms) => plain(run, Math.min(ms, 500));";
    let added = browser
        .devtools("Page.addScriptToEvaluateOnNewDocument", &json!({"source": hurry}))
        .await;
    added.unwrap();
    for (at, screen) in (2..).zip(["peer=mysql&type=database", "map"]) {
        visit(&node, &browser, screen).await;
        let link = "[...document.querySelectorAll('.calls a')].find((one) => one.innerText === 'web')";
        browser.until(link).await.unwrap();
        let mark = format!(
            "(({link}).focus(), getSelection().selectAllChildren({link}), document.querySelector('#ask .box').value = 'half')"
        );
        value(&browser, &mark).await;
        send_orders(&node, at * 10..at * 10 + 10).await;
        text_of(&browser, ".calls a.count", &format!("{}", at * 10 + 10)).await;
        let place =
            "[document.activeElement.innerText, String(getSelection()), document.querySelector('#ask .box').value]";
        assert_eq!(value(&browser, place).await, json!(["web", "web", "half"]), "{screen}");
    }
    browser.end().await.unwrap();
}
