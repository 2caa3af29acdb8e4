//! Tests of the web UI's list of search results and of Back, in a real Chromium on a real node.

use std::ops::Range;

use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::json;
use vivace_e2e::browser::{Browser, Options, key};
use vivace_e2e::shop::text;

use crate::ui::{open_node, open_shop};
use crate::ui_causes::{press, text_of, value, visit};
use crate::ui_trace::{MILLI, SELECTED, now, send, span};

const LIST: &str = "document.querySelector('.search .rows')";

/// Traces of one span each, named by their numbers, the highest of which is the newest.
fn requests(numbers: Range<u32>) -> Vec<Span> {
    let start = now() - 2000 * MILLI;
    let request = |number: u32| Span {
        trace_id: u128::from(number + 1).to_be_bytes().into(),
        ..span(
            (1, 0),
            &format!("GET /{number}"),
            start + u64::from(number) * 1000,
            (0, 1),
        )
    };
    numbers.map(request).collect()
}

async fn leave_and_come_back(browser: &Browser) {
    press(browser, "nav a", "Status").await;
    browser.until("document.querySelector('.screen.status')").await.unwrap();
    value(browser, "history.back()").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn back_restores_the_position_in_a_list_beyond_its_first_page() {
    let (node, browser, _fixture) = open_node("ui::back-to-list", json!({}), Options::default()).await;
    send(&node, "shop", requests(0..300)).await;
    visit(&node, &browser, "q").await;
    browser.until(SELECTED).await.unwrap();
    browser.keys(key::END).await.unwrap();
    browser.text("Showing 300 traces").await.unwrap();
    browser.keys(key::END).await.unwrap();
    let is_last_selected = format!("{SELECTED}?.innerText.includes('GET /0')");
    browser.until(&is_last_selected).await.unwrap();
    let top = value(&browser, &format!("{LIST}.scrollTop")).await;
    browser.keys(key::ENTER).await.unwrap();
    browser.text("Download").await.unwrap();
    value(&browser, "history.back()").await;
    let restored = format!("{LIST}?.scrollTop === {top} && {is_last_selected}");
    browser.until(&restored).await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn back_restores_the_position_on_home() {
    let (node, browser, _fixture) = open_shop("ui::back-to-home", Options::default()).await;
    // On a phone the whole page scrolls.
    for (width, scroller) in [(1440, "#screen"), (400, "html")] {
        let window = json!({"width": width, "height": 400, "deviceScaleFactor": 1, "mobile": false});
        let resized = browser.devtools("Emulation.setDeviceMetricsOverride", &window).await;
        resized.unwrap();
        visit(&node, &browser, "").await;
        let loaded = "document.querySelector('.overview[aria-busy=false]')";
        browser.until(loaded).await.unwrap();
        let top = format!("document.querySelector('{scroller}').scrollTop");
        value(&browser, &format!("{top} = 400")).await;
        leave_and_come_back(&browser).await;
        browser.until(&format!("{loaded} && {top} === 400")).await.unwrap();
    }
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn back_resumes_live() {
    let (node, browser, _fixture) = open_node("ui::back-to-live", json!({}), Options::default()).await;
    send(&node, "shop", requests(0..1)).await;
    visit(&node, &browser, "q").await;
    text_of(&browser, ".row.found", "GET /0").await;
    press(&browser, "button", "Live").await;
    leave_and_come_back(&browser).await;
    text_of(&browser, ".matches", "1").await;
    send(&node, "shop", requests(1..2)).await;
    text_of(&browser, ".row.found", "GET /1").await;
    text_of(&browser, ".matches", "2 matching").await;
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_reason_of_a_failure_fits_its_column() {
    let (node, browser, _fixture) = open_node("ui::failure-column", json!({}), Options::default()).await;
    let mut spans = requests(0..1);
    spans[0].attributes = vec![text("rpc.grpc.status_code", "4")];
    send(&node, "shop", spans).await;
    visit(&node, &browser, "q=error%3Dtrue").await;
    text_of(&browser, ".row .errors", "gRPC DEADLINE_EXCEEDED").await;
    let cut =
        "[...document.querySelectorAll('.found .errors')].filter((one) => one.scrollWidth > one.clientWidth).length";
    assert_eq!(value(&browser, cut).await, json!(0));
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_slowest_spans_lead_whatever_their_traces_and_all_are_listed() {
    let (node, browser, _fixture) = open_node("ui::slowest-spans", json!({}), Options::default()).await;
    let start = now() - 60_000 * MILLI;
    // One trace has more spans than a search returns of it, and its last is the slowest.
    let mut spans = Vec::from_iter((1..=150).map(|id| {
        span(
            (id, 0),
            &format!("step {id}"),
            start,
            (u64::from(id), u64::from(2 * id)),
        )
    }));
    spans.extend(requests(0..250));
    send(&node, "shop", spans).await;
    visit(&node, &browser, "q&list=spans&sort=took").await;
    text_of(&browser, ".row[aria-rowindex='2']", "step 150").await;
    let scrolled =
        format!("({LIST}.scrollTop = 1e6) && document.body.innerText.includes('Showing 400 spans in 251 traces')");
    browser.until(&scrolled).await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_builder_writes_traceql_and_its_chart_leads_to_the_spans() {
    let (node, browser, _fixture) = open_shop("ui::builder", Options::default()).await;
    visit(&node, &browser, "q").await;
    press(&browser, ".choice button", "Chart").await;
    let box_has = |text: &str| {
        format!(
            "document.querySelector('#ask .box').value.includes({text:?}) && document.querySelector('.answer[aria-busy=false]')"
        )
    };
    for (control, typed, written) in [
        (
            "Add a filter",
            "service=orders",
            r#"{ resource.service.name = "orders" } | count_over_time()"#,
        ),
        ("Add a key", "name", "count_over_time() by (name)"),
    ] {
        browser.click(&format!("[aria-label='{control}']")).await.unwrap();
        browser.keys(&format!("{typed}{}", key::ENTER)).await.unwrap();
        browser.until(&box_has(written)).await.unwrap();
    }
    for (measure, written, drawn) in [
        ("failures", ") / (", "%"),
        ("heatmap", "histogram_over_time(duration) by (name)", "ms – "),
        ("p95", "quantile_over_time(duration, 0.95) by (name)", "INSERT orders"),
    ] {
        let choose = format!(
            "((one) => (one.value = '{measure}') && one.dispatchEvent(new Event('change')))(document.querySelector('.builder select'))"
        );
        value(&browser, &choose).await;
        browser.until(&box_has(written)).await.unwrap();
        text_of(&browser, ".answer table", drawn).await;
    }
    press(&browser, ".values a", "INSERT orders").await;
    text_of(&browser, ".row.found", "INSERT orders").await;
    browser.end().await.unwrap();
}
