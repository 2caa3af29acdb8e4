//! Tests of the web UI's screens that reach back over days: errors, the overlay of last week and older releases. They run
//! in a real Chromium on a real node.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span, Status};
use prost::Message as _;
use serde_json::json;
use vivace_e2e::browser::{Browser, Options};
use vivace_e2e::client::http_client;
use vivace_e2e::process::Node;
use vivace_e2e::shop::{of_service, text};

use crate::ui::{LOW_CONTRAST_TEXTS, open_node};
use crate::ui_causes::{press, text_of, value, visit};
use crate::ui_trace::{MILLI, now, span};

const MINUTE: u64 = 60_000 * MILLI;
const DAY_MINUTES: u64 = 24 * 60;
const STACK_TRACE: &str = "Error\n    at <b>redeem</b> (coupons.js:7)";

/// The only span of a trace, whose id is its start.
fn request(start: u64, millis: u64) -> Span {
    Span {
        trace_id: u128::from(start).to_be_bytes().into(),
        ..span((1, 0), "POST /orders", start, (0, millis))
    }
}

fn failed(start: u64, message: &str) -> Span {
    Span {
        status: Some(Status {
            code: StatusCode::Error as i32,
            message: String::new(),
        }),
        events: vec![Event {
            name: "exception".to_owned(),
            time_unix_nano: start,
            attributes: vec![
                text("exception.message", message),
                text("exception.stacktrace", STACK_TRACE),
            ],
            ..Event::default()
        }],
        ..request(start, 10)
    }
}

fn of_release(service: &str, version: &str, spans: Vec<Span>) -> ResourceSpans {
    let mut release = of_service(service, spans);
    release.resource.as_mut().unwrap().attributes = vec![
        text("service.name", service),
        text("service.version", version),
        text("service.instance.id", version),
    ];
    release
}

pub(crate) async fn import(node: &Node, resource_spans: Vec<ResourceSpans>) {
    let post = http_client()
        .unwrap()
        .post(format!("{}/v1/import", node.otlp_http_url()))
        .header("content-type", "application/x-protobuf");
    let body = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
    assert_eq!(post.body(body).send().await.unwrap().status(), 200);
}

/// Waits until the table of errors has exactly these messages with these statuses, in this order.
async fn expect_groups(browser: &Browser, expected: &[&str]) {
    let rows = "[...document.querySelectorAll('.error-groups tbody tr')]\
                .map(({ cells }) => `${cells[1].innerText}: ${cells[2].innerText}`)";
    let is_equal = format!("JSON.stringify({rows}) === JSON.stringify({})", json!(expected));
    browser.until(&is_equal).await.unwrap();
}

/// Ten days of `orders`, whose release 1.1 has a new error. `mail` began minutes ago.
async fn import_errors(node: &Node) {
    let now = now();
    let ago = |minutes: u64| now - minutes * MINUTE;
    let served = (60..10 * DAY_MINUTES).step_by(30);
    let mut old = Vec::from_iter(served.map(|minutes| request(ago(minutes), 10)));
    old.extend((1..10).map(|days| failed(ago(days * DAY_MINUTES + 1), "card declined")));
    old.extend((2..5).map(|minutes| failed(ago(9 * DAY_MINUTES + minutes), "out of stock")));
    let recent = [
        (10..14, "card declined"),
        (14..17, "<img> no coupon"),
        (17..19, "out of stock"),
    ];
    let new = recent
        .into_iter()
        .flat_map(|(minutes, message)| minutes.map(move |minutes| failed(ago(minutes), message)));
    let releases = vec![
        of_release("orders", "1.0", old),
        of_release("orders", "1.1", new.collect()),
        of_release("mail", "7", vec![failed(ago(5), "mailbox is full")]),
    ];
    import(node, releases).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn errors_are_listed_by_status_and_filtered() {
    let (node, browser, _fixture) = open_node("ui::error_list", json!({}), Options::default()).await;
    import_errors(&node).await;
    let all = [
        "card declined: Ongoing",
        "<img> no coupon: New in release",
        "out of stock: Regressed",
        "mailbox is full: Too little history",
    ];
    visit(&node, &browser, "").await;
    expect_groups(&browser, &all).await;
    press(&browser, ".heading a", "1 new").await;
    text_of(&browser, "nav [aria-current]", "Errors").await;
    expect_groups(&browser, &all[1..2]).await;
    assert_eq!(text_of(&browser, "td.release", "").await, "1.1");
    press(&browser, ".choice button", "All 4").await;
    expect_groups(&browser, &all).await;
    assert_eq!(browser.run(LOW_CONTRAST_TEXTS, &[]).await.unwrap(), json!([]));

    browser.click("[type=search]").await.unwrap();
    browser.keys("STOCK").await.unwrap();
    expect_groups(&browser, &all[2..3]).await;
    text_of(&browser, ".choice button", "All 1").await;
    assert_eq!(value(&browser, "location.search").await, "?errors&find=STOCK");
    visit(&node, &browser, "errors&service=mail").await;
    text_of(&browser, ".error-groups", "mailbox is full").await;
    browser.text("Too little history to tell").await.unwrap();

    // The click comes with the change of the service.
    visit(&node, &browser, "errors").await;
    text_of(&browser, ".choice button", "All 4").await;
    browser.click("[aria-label=Service]").await.unwrap();
    browser.keys("orders").await.unwrap();
    browser.click(".choice button:nth-child(2)").await.unwrap();
    browser
        .until("location.search === '?errors&service=orders&only=new'")
        .await
        .unwrap();
    expect_groups(&browser, &all[1..2]).await;
    visit(&node, &browser, "errors&service=order").await;
    browser.text("No service named “order”").await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn an_error_group_has_a_lasting_address_with_its_stack_trace_and_spans() {
    let (node, browser, _fixture) = open_node("ui::error_group", json!({}), Options::default()).await;
    import_errors(&node).await;
    let mut addresses = Vec::new();
    for screen in ["", "errors", "service=orders&endpoint=POST+/orders", "service=orders"] {
        visit(&node, &browser, screen).await;
        press(&browser, ".error-groups a", "no coupon").await;
        text_of(&browser, ".error-head h1", "<img> no coupon").await;
        addresses.push(value(&browser, "location.search").await);
    }
    // The others add which of its failures their rows have counted.
    let address = &addresses[0].as_str().unwrap()[1..];
    assert!(
        addresses.iter().all(|other| other.as_str().unwrap().contains(address)),
        "{addresses:?}"
    );

    visit(&node, &browser, address).await;
    text_of(&browser, ".stack-trace", "at <b>redeem</b> (coupons.js:7)").await;
    text_of(&browser, ".error-head", "Introduced by 1.1").await;
    assert_eq!(
        text_of(&browser, ".error-endpoints tbody", "").await,
        "POST /orders 3 100 %"
    );
    browser.until("document.querySelector('.line.failed')").await.unwrap();
    assert_eq!(browser.run(LOW_CONTRAST_TEXTS, &[]).await.unwrap(), json!([]));
    browser.click(".examples a").await.unwrap();
    text_of(&browser, ".details", "no coupon").await;

    // The link still works in a window without the error, and leads to one with it.
    visit(&node, &browser, &format!("{address}&since=2m")).await;
    text_of(&browser, ".error-head a.count", "0 spans").await;
    browser.click(".error-head a[title='Show that hour']").await.unwrap();
    press(&browser, ".error-head a.count", "3 spans").await;
    text_of(&browser, ".matches", "3 matching").await;
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn charts_overlay_last_week_or_say_that_it_has_no_requests() {
    let (node, browser, _fixture) = open_node("ui::overlay", json!({}), Options::default()).await;
    let now = now();
    let hour = |ago: u64, millis: u64| (1..60).map(move |minutes| request(now - ago - minutes * MINUTE, millis));
    let both_weeks = hour(0, 2_000).chain(hour(7 * DAY_MINUTES * MINUTE, 100));
    let services = vec![
        of_service("orders", both_weeks.collect()),
        of_service("mail", hour(MILLI, 10).collect()),
    ];
    import(&node, services).await;

    visit(&node, &browser, "service=orders&since=1h").await;
    press(&browser, "button", "Overlay last week").await;
    text_of(&browser, ".legend", "Requests last week").await;
    assert_eq!(
        value(&browser, "location.search").await,
        "?service=orders&overlay=week&since=1h"
    );
    visit(&node, &browser, "service=orders&overlay=week&since=1h").await;
    text_of(&browser, ".legend", "p50 last week").await;
    let middle = browser.centre_of(".card:last-child .plot").await.unwrap();
    let pointer = json!({"type": "mouseMoved", "x": middle.0, "y": middle.1});
    browser.devtools("Input.dispatchMouseEvent", &pointer).await.unwrap();
    let earlier = text_of(&browser, ".said p", "p50 last week").await;
    let millis: f64 = earlier.split(' ').nth(3).unwrap().parse().unwrap();
    assert!((97.0..103.0).contains(&millis), "{earlier}");
    press(&browser, "button", "Overlay last week").await;
    browser.until("!document.querySelector('.line.earlier')").await.unwrap();

    visit(&node, &browser, "service=mail&overlay=week").await;
    browser
        .text("No requests are stored for this time last week")
        .await
        .unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_release_of_three_days_ago_is_compared_at_its_rollout() {
    let (node, browser, _fixture) = open_node("ui::older_release", json!({}), Options::default()).await;
    let rollout = now() - 3 * DAY_MINUTES * MINUTE;
    let busy = (1..900).map(|at| at * MINUTE / 30);
    let quiet = (30..3 * DAY_MINUTES).map(|minutes| minutes * MINUTE);
    let offsets = Vec::from_iter(busy.chain(quiet));
    let old = offsets.iter().map(|offset| request(rollout - offset, 200));
    let new = offsets.iter().map(|offset| request(rollout + offset, 600));
    let releases = vec![
        of_release("orders", "1.0", old.collect()),
        of_release("orders", "1.1", new.collect()),
    ];
    import(&node, releases).await;

    for (screen, links) in [
        ("service=orders&since=7d", ".releases a"),
        ("service=orders", ".trace-head a"),
    ] {
        visit(&node, &browser, screen).await;
        press(&browser, links, "Compare").await;
        browser.text("Compared at the rollout of 1.1").await.unwrap();
        text_of(&browser, ".findings", "instead of 200").await;
    }
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_new_service_is_compared_at_its_rollout_whichever_release_is_chosen() {
    let (node, browser, _fixture) = open_node("ui::young_release", json!({}), Options::default()).await;
    let rollout = now() - 100 * MINUTE;
    let old = (1..1_500).map(|at| request(rollout - at * MINUTE / 30, 200));
    let new = (1..3_000).map(|at| request(rollout + at * MINUTE / 30, 600));
    let releases = vec![
        of_release("orders", "1.0", old.collect()),
        of_release("orders", "1.1", new.collect()),
    ];
    import(&node, releases).await;
    for choice in ["", "&new=1.0&since=6h"] {
        visit(&node, &browser, &format!("versions=orders{choice}")).await;
        text_of(&browser, ".trace-head", "1.1 against 1.0").await;
        text_of(&browser, ".findings", "instead of 200").await;
    }
    browser.end().await.unwrap();
}
