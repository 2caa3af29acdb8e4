//! Tests of the web UI's charts, with clicks and drags on real pixels, in a real Chromium on a real node.

use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use serde_json::{Value, json};
use vivace_e2e::browser::{Browser, Options, key};
use vivace_e2e::process::Node;
use vivace_e2e::shop::text;

use crate::fixture::Fixture;
use crate::ui::open_node;
use crate::ui_causes::{press, text_of, value, visit};
use crate::ui_trace::{MILLI, now, send, span};

/// The routes of `payment` with their milliseconds. Their lines lie close together at both edges of a chart.
const ROUTES: [(&str, u64); 5] = [("/a", 2), ("/b", 5), ("/c", 93), ("/d", 96), ("/e", 99)];
const IS_DRAWN: &str = "document.querySelector('.answer[aria-busy=false]')";

/// Each route has a request from `web` every 10 seconds, for ten minutes. Every sixth request of `/a` fails in both services.
async fn open_routes(test: &str) -> (Node, Browser, Fixture) {
    let opened = open_node(test, json!({}), Options::default()).await;
    let (mut callers, mut callees) = (Vec::new(), Vec::new());
    for (request, (route, millis)) in (0..300_u64).zip(ROUTES.into_iter().cycle()) {
        let start = now() - (620 - request / 5 * 10) * 1_000 * MILLI;
        let step = |ids: (u32, u32), name: &str| Span {
            trace_id: u128::from(request + 1).to_be_bytes().into(),
            status: (request % 30 == 0).then(|| Status {
                code: StatusCode::Error as i32,
                message: "no".to_owned(),
            }),
            ..span(ids, name, start, (0, millis))
        };
        callers.push(Span {
            attributes: vec![text("card", "visa")],
            ..step((1, 0), "Pay")
        });
        callees.push(Span {
            attributes: vec![text("http.route", route)],
            ..step((2, 1), "Charge")
        });
    }
    send(&opened.0, "web", callers).await;
    send(&opened.0, "payment", callees).await;
    opened
}

async fn parameter(browser: &Browser, name: &str) -> String {
    let found = value(browser, &format!("new URLSearchParams(location.search).get('{name}')")).await;
    found.as_str().unwrap_or_default().to_owned()
}

fn pixel(pair: &Value) -> (f64, f64) {
    (pair[0].as_f64().unwrap(), pair[1].as_f64().unwrap())
}

/// The pixel at these parts of the plot's width and height.
async fn in_plot(browser: &Browser, across: f64, down: f64) -> (f64, f64) {
    let script = format!(
        "((box) => [box.x + {across} * box.width, box.y + {down} * box.height])(document.querySelector('.plot').getBoundingClientRect())"
    );
    pixel(&value(browser, &script).await)
}

async fn choose(browser: &Browser, select: &str, option: &str) {
    let script = format!(
        "((one) => one && (one.value = '{option}') && one.value && one.dispatchEvent(new Event('change')))(document.querySelector('{select}'))"
    );
    browser.until(&script).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_click_on_a_point_opens_the_spans_of_its_series() {
    let (node, browser, _fixture) = open_routes("ui::chart-clicks").await;
    let chart = r#"q={ name = "Charge" } | max_over_time(duration) by (span.http.route)&since=15m"#;
    for width in [1280, 390] {
        browser.resize(width, 900).await.unwrap();
        // The largest series is drawn first.
        for (line, (route, _)) in ROUTES.into_iter().rev().enumerate() {
            visit(&node, &browser, chart).await;
            browser.until(IS_DRAWN).await.unwrap();
            let script = "const path = document.querySelectorAll('.series .line:not(.lone)')[arguments[0]]; \
                const [, x, y] = [...path.getAttribute('d').matchAll(/[ML]([\\d.]+) ([\\d.]+)/g)][5 + 9 * arguments[0]]; \
                const box = path.ownerSVGElement.getBoundingClientRect(); \
                return [box.x + (x / 1000) * box.width, box.y + (y / 100) * box.height]";
            let point = pixel(&browser.run(script, &[json!(line)]).await.unwrap());
            browser.drag(point, point).await.unwrap();
            text_of(&browser, ".row.found", "Charge").await;
            let opened = parameter(&browser, "q").await;
            assert!(
                opened.contains(&format!("\"{route}\"")),
                "{route} at {width} px: {opened}"
            );
        }
    }
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_drag_zooms_the_time_of_every_kind_of_chart() {
    let (node, browser, _fixture) = open_routes("ui::chart-drags").await;
    let end = now() / (1_000 * MILLI) / 60 * 60;
    let start = end - 600;
    let heatmap = "{ } | histogram_over_time(duration)";
    for (query, drawn) in [
        ("{ } | rate()", ".series .line"),
        (heatmap, ".heatmap .cell"),
        ("{ }", ".dots .cell"),
    ] {
        // A hand drags neither exactly level nor always to the right.
        for (from, to) in [((0.25, 0.5), (0.75, 0.5)), ((0.75, 0.5), (0.25, 0.54))] {
            visit(&node, &browser, &format!("q={query}&start={start}&end={end}")).await;
            browser.centre_of(drawn).await.unwrap();
            let (from, to) = (
                in_plot(&browser, from.0, from.1).await,
                in_plot(&browser, to.0, to.1).await,
            );
            browser.drag(from, to).await.unwrap();
            browser
                .until(&format!("!location.search.includes('start={start}')"))
                .await
                .unwrap();
            assert_eq!(parameter(&browser, "q").await, query);
            for (name, expected) in [("start", start + 150), ("end", start + 450)] {
                let found: u64 = parameter(&browser, name).await.parse().unwrap();
                assert!(
                    found.abs_diff(expected) <= 6,
                    "{query}: {name} is {found}, not {expected}"
                );
            }
        }
    }

    visit(&node, &browser, &format!("q={heatmap}&start={start}&end={end}")).await;
    browser.centre_of(".heatmap .cell").await.unwrap();
    let (from, to) = (in_plot(&browser, 0.25, 0.005).await, in_plot(&browser, 0.75, 0.4).await);
    browser.drag(from, to).await.unwrap();
    text_of(&browser, ".builder .chip", "duration >=").await;
    browser.centre_of(".heatmap .cell").await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_list_its_chart_and_its_chips_have_the_same_spans() {
    let (node, browser, _fixture) = open_routes("ui::chart-model").await;
    visit(&node, &browser, "q").await;
    press(&browser, ".tools button", "Errors").await;
    text_of(&browser, ".matches", "20 matching").await;
    choose(&browser, ".tools select", "payment").await;
    text_of(&browser, ".matches", "10 matching").await;
    press(&browser, ".choice button", "Chart").await;
    assert_eq!(text_of(&browser, ".values a.count", "").await, "10");

    browser.click("[aria-label='Add a filter']").await.unwrap();
    browser.keys(&format!("visa{}", key::ENTER)).await.unwrap();
    text_of(&browser, ".builder .chip", "visa").await;
    assert_eq!(value(&browser, "document.querySelectorAll('.chip').length").await, 3);
    assert_eq!(text_of(&browser, ".values a.count", "").await, "10");
    browser
        .click("[aria-label^='Remove the filter span:failed']")
        .await
        .unwrap();
    text_of(&browser, ".values a.count", "300").await;
    press(&browser, ".choice button", "Spans").await;
    text_of(&browser, ".matches", "300 matching").await;
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_builder_keeps_its_choices_and_its_focus_and_gives_hints() {
    let (node, browser, _fixture) = open_routes("ui::chart-builder").await;
    visit(
        &node,
        &browser,
        r#"q={ name = "Charge" } | count_over_time() by (.route)"#,
    )
    .await;
    press(&browser, ".hint button", "http.route").await;
    text_of(&browser, ".values", "/e").await;
    value(&browser, "document.querySelector('.builder select').focus()").await;
    for drawn in ["/s", "%"] {
        browser.keys(key::DOWN).await.unwrap();
        text_of(&browser, ".values td", drawn).await;
    }
    press(&browser, ".choice button", "Spans").await;
    text_of(&browser, ".matches", "300 matching").await;
    press(&browser, ".choice button", "Chart").await;
    assert_eq!(text_of(&browser, ".values tr", "/a").await, "/a 17 %");
    assert_eq!(text_of(&browser, ".values tr", "/b").await, "/b 0 %");

    visit(&node, &browser, "q=duration>1").await;
    press(&browser, ".hint a", "1ms").await;
    text_of(&browser, ".chip", "duration > 1ms").await;
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn distinct_values_are_counted_once_in_the_whole_range() {
    let (node, browser, _fixture) = open_routes("ui::chart-distinct").await;
    visit(&node, &browser, "q={ } | count_over_time()").await;
    choose(&browser, ".builder select", "distinct").await;
    text_of(&browser, ".values td", "300").await;
    browser.click("[aria-label='Another attribute']").await.unwrap();
    browser.keys(&format!("http.route{}", key::ENTER)).await.unwrap();
    text_of(&browser, ".builder code", "http.route").await;
    assert_eq!(text_of(&browser, ".values td", "").await, "5");
    press(&browser, ".values a", "Distinct values").await;
    text_of(&browser, ".matches", "300 matching").await;
    browser.end().await.unwrap();
}
