//! Tests of the web UI's running spans, linked traces and search for any value, in a real Chromium on a real node.

use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::{Link, SpanKind};
use serde_json::json;
use vivace_e2e::browser::{Browser, Options, key};
use vivace_e2e::client::hex;
use vivace_e2e::shop::text;

use crate::ui::{LOW_CONTRAST_TEXTS, open_node};
use crate::ui_trace::{MILLI, now, send, span};

const HOUR: u64 = 3_600_000 * MILLI;

/// The only span of trace number `trace`, which takes a second.
fn root(trace: u8, name: &str, start: u64) -> Span {
    Span {
        trace_id: vec![trace; 16],
        ..span((1, 0), name, start, (0, 1_000))
    }
}

/// Waits until the elements of a selector have these texts, with runs of white space as one space.
async fn texts(browser: &Browser, selector: &str, expected: &[&str]) {
    let found = format!(
        "[...document.querySelectorAll('{selector}')].map((one) => one.innerText.replace(/\\s+/g, ' ').trim())"
    );
    let is_equal = format!("JSON.stringify({found}) === JSON.stringify({})", json!(expected));
    browser.until(&is_equal).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn running_spans_are_listed_oldest_first_and_drawn_open_ended() {
    let (node, browser, _fixture) = open_node("ui::running", json!({}), Options::default()).await;
    let now = now();
    let jobs = [
        (1, "young", HOUR / 6),
        (2, "<b>old</b>", 3 * HOUR),
        (3, "dead", 30 * HOUR),
    ];
    let running = jobs.map(|(trace, name, age)| Span {
        end_time_unix_nano: 0,
        ..root(trace, name, now - age)
    });
    send(&node, "jobs", running.into()).await;
    send(&node, "web", vec![root(4, "GET", now - HOUR / 60)]).await;
    browser.open(&node.http_url()).await.unwrap();
    texts(
        &browser,
        ".unfinished .cut",
        &["jobs <b>old</b>", "jobs young", "jobs dead"],
    )
    .await;
    browser.click(".unfinished section:last-child li a").await.unwrap();
    texts(&browser, ".open-ended .badge", &["never ended"]).await;

    // The finished version takes a job off the list.
    send(&node, "jobs", vec![root(1, "young", now - HOUR / 6)]).await;
    browser
        .open(&format!("{}/?q=span:running=true", node.http_url()))
        .await
        .unwrap();
    texts(&browser, ".row .services", &["running for 3 h <b>old</b>"]).await;
    browser.click(".row.found a").await.unwrap();
    texts(&browser, ".open-ended .badge", &["running"]).await;
    browser
        .text("No critical path: the root span has not ended")
        .await
        .unwrap();
    assert_eq!(browser.run(LOW_CONTRAST_TEXTS, &[]).await.unwrap(), json!([]));
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn work_is_followed_across_queues_in_a_trace_and_on_the_map() {
    let (node, browser, _fixture) = open_node("ui::queues", json!({}), Options::default()).await;
    let start = now() - 60_000 * MILLI;
    let message = |trace, name: &str, second: u64, queue: Option<&str>, linked: &[u8]| Span {
        kind: if linked.is_empty() {
            SpanKind::Producer
        } else {
            SpanKind::Consumer
        } as i32,
        attributes: Vec::from_iter(queue.map(|queue| text("messaging.destination.name", queue))),
        links: Vec::from_iter(linked.iter().map(|trace| Link {
            trace_id: vec![*trace; 16],
            span_id: 1_u64.to_be_bytes().into(),
            ..Link::default()
        })),
        ..root(trace, name, start + second * 1_000 * MILLI)
    };
    let orders = Some("orders");
    send(
        &node,
        "shop",
        (1..=3).map(|trace| message(trace, "send", 0, orders, &[])).collect(),
    )
    .await;
    // The batch also links to a trace that was never sent.
    send(
        &node,
        "store",
        vec![message(4, "<i>pack</i>", 5, orders, &[1, 2, 3, 99])],
    )
    .await;
    send(&node, "mail", vec![message(5, "notify", 8, None, &[4])]).await;

    browser
        .open(&format!("{}/?trace={}", node.http_url(), hex(&[1; 16])))
        .await
        .unwrap();
    texts(&browser, ".trace-head button", &["caused 1 trace"]).await;
    browser.click(".trace-head button").await.unwrap();
    let (names, waits) = (".row.linked-row .name", ".row.linked-row .wait");
    texts(&browser, names, &["send", "<i>pack</i>", "notify"]).await;
    texts(&browser, waits, &["", "4 s", "2 s"]).await;
    assert_eq!(browser.run(LOW_CONTRAST_TEXTS, &[]).await.unwrap(), json!([]));

    browser
        .open(&format!("{}/?trace={}&view=linked", node.http_url(), hex(&[5; 16])))
        .await
        .unwrap();
    let missing = "trace 63636363… not here: sampled away, expired, or of another tenant";
    texts(&browser, names, &[missing, "3 × send", "<i>pack</i>", "notify"]).await;
    browser.click(".linked-row[aria-expanded] .fold").await.unwrap();
    browser
        .until("document.querySelectorAll('.row.linked-row').length === 7")
        .await
        .unwrap();

    browser.click("nav [data-screen=map]").await.unwrap();
    texts(&browser, ".calls tbody th", &["shop", "orders queue", "store"]).await;
    let waited = "[...document.querySelectorAll('.calls td:nth-child(6)')].map((cell) => Math.round(parseFloat(cell.innerText))).join() === '4,2'";
    browser.until(waited).await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn typed_text_is_found_in_any_attribute() {
    let (node, browser, _fixture) = open_node("ui::any_value", json!({}), Options::default()).await;
    let start = now() - 10_000 * MILLI;
    let order = Span {
        attributes: vec![text("note", "<b>ORD-4711</b> (urgent)")],
        ..root(1, "order", start)
    };
    send(&node, "shop", vec![order, root(2, "other", start)]).await;
    // The digits could be a trace id.
    for typed in ["ORD-4711", "4711", "(urgent)"] {
        browser.open(&format!("{}/?status", node.http_url())).await.unwrap();
        browser.keys(&format!("/{typed}{}", key::ENTER)).await.unwrap();
        texts(&browser, ".row .services", &["note <b>ORD-4711</b> (urgent)"]).await;
        texts(&browser, ".row mark", &[typed]).await;
    }
    browser.open(&format!("{}/?status", node.http_url())).await.unwrap();
    browser.keys(&format!("/RD-47{}", key::ENTER)).await.unwrap();
    let scanning = "!!document.querySelector('.nothing') && !document.querySelector('.range a').click()";
    browser.until(scanning).await.unwrap();
    texts(&browser, ".row mark", &["RD-47"]).await;
    let uuid = "abababab-abab-abab-abab-abababababab";
    let named = Span {
        trace_id: vec![0xab; 16],
        ..root(3, "named", start)
    };
    send(&node, "shop", vec![named, root(4, uuid, start)]).await;
    browser.open(&format!("{}/?status", node.http_url())).await.unwrap();
    browser.keys(&format!("/{uuid}{}", key::ENTER)).await.unwrap();
    texts(&browser, ".mentions a", &["Other traces have this id as a value"]).await;
    browser.open(&format!("{}/?status", node.http_url())).await.unwrap();
    browser.keys("/{ } <<").await.unwrap();
    texts(&browser, ".proposals code", &["<<", "<<-", "&<<-"]).await;
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_queue_shows_the_wait_of_a_consumer_that_is_the_child_of_its_producer() {
    let (node, browser, _fixture) = open_node("ui::children", json!({}), Options::default()).await;
    let start = now() - 120_000 * MILLI;
    for (service, kind, id, from) in [
        ("shop", SpanKind::Producer, 1, 0),
        ("store", SpanKind::Consumer, 2, 45_010),
    ] {
        let message = Span {
            kind: kind as i32,
            attributes: vec![text("messaging.destination.name", "orders")],
            ..span((id, id - 1), "orders", start, (from, from + 10))
        };
        send(&node, service, vec![message]).await;
    }
    let page = format!("{}/?peer=orders&type=queue", node.http_url());
    browser.open(&page).await.unwrap();
    browser.text("45 s").await.unwrap();
    browser.end().await.unwrap();
}
