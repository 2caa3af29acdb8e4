//! Follows every link of every screen in a real Chromium, and expects each figure to find the spans that it has counted.

use std::collections::{BTreeSet, VecDeque};

use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span, Status};
use serde::Deserialize;
use serde_json::json;
use vivace_e2e::browser::{Browser, Options};
use vivace_e2e::shop::{of_service, text};

use crate::ui::open_node;
use crate::ui_causes::{text_of, value, visit};
use crate::ui_history::import;
use crate::ui_trace::{MILLI, now, span};

const SECOND: u64 = 1_000 * MILLI;
/// No two have as many requests, so a figure of the wrong one differs.
const DEPLOYMENTS: [(&str, &str, u64); 3] = [("eu", "production", 12), ("us", "production", 7), ("eu", "staging", 4)];
/// Seconds before the test: within the map's window, within the hour, and within the week.
const AGES: [u64; 3] = [60, 2_000, 3 * 86_400];

/// Counts the requests of the page that have no answer yet.
const PENDING: &str = "window.pending = 0; const plain = fetch; \
    window.fetch = (...all) => (pending += 1, plain(...all).finally(() => setTimeout(() => (pending -= 1), 50)));";
const LINKS: &str = r#"[...document.querySelectorAll('main a[href^="?"]')].map((link) => ({
    address: link.search,
    spans: link.matches('.count, .share') ? parseInt((link.matches('.count') ? link.innerText : link.title).replaceAll(',', '')) : null,
    row: link.closest('tr')?.querySelector('a.count')?.innerText ?? null,
}))"#;

#[derive(Debug, Deserialize)]
struct Link {
    address: String,
    /// The figure that the link shows.
    spans: Option<u64>,
    /// The count in its row.
    row: Option<String>,
}

/// Requests to `api`, which asks a database and an outside host. Every third fails at the host.
fn history(now: u64) -> Vec<ResourceSpans> {
    let mut all = Vec::new();
    for (deployment, (namespace, environment, requests)) in (0..).zip(DEPLOYMENTS) {
        for (age, number) in AGES
            .into_iter()
            .flat_map(|age| (0..requests).map(move |number| (age, number)))
        {
            let start = now - (age + 7 * number) * SECOND - deployment * MILLI;
            let step = |ids, kind: SpanKind, name: &str, has_failed: bool| Span {
                trace_id: u128::from(start).to_be_bytes().into(),
                kind: kind as i32,
                status: has_failed.then(|| Status {
                    code: StatusCode::Error as i32,
                    message: "no rate".to_owned(),
                }),
                ..span(ids, name, start, (u64::from(ids.0), 20 + number - u64::from(ids.0)))
            };
            let has_failed = number % 3 == 0;
            let mut middleware = step((2, 1), SpanKind::Internal, "access", false);
            middleware.attributes = vec![text("customer.id", ["ann", "bob"][number as usize % 2])];
            let mut select = step((3, 1), SpanKind::Client, "SELECT", false);
            select.attributes = vec![text("db.system.name", "mysql"), text("db.query.text", "SELECT 1")];
            let mut call = step((4, 1), SpanKind::Client, "GET", has_failed);
            call.attributes = vec![text("server.address", "rates.example")];
            let request = step((1, 0), SpanKind::Server, "GET /items", has_failed);
            let mut api = of_service("api", vec![request, middleware, select, call]);
            api.resource.as_mut().unwrap().attributes = vec![
                text("service.name", "api"),
                text("service.version", "1.0"),
                text("k8s.pod.name", "api-0"),
                text("k8s.namespace.name", namespace),
                text("deployment.environment.name", environment),
            ];
            all.push(api);
        }
    }
    all
}

/// Opens an address as a click does, and waits until its screen has loaded.
async fn follow(browser: &Browser, address: &str) {
    let script = "const link = Object.assign(document.createElement('a'), { href: arguments[0] }); \
                  document.querySelector('.screen')?.classList.add('left'); \
                  document.body.append(link); link.click(); link.remove()";
    for address in ["?file", address] {
        browser.run(script, &[json!(address)]).await.unwrap();
        let is_loaded = "document.querySelector('.screen:not(.left)') && pending === 0 && !document.querySelector('[aria-busy=true]')";
        browser.until(is_loaded).await.unwrap();
    }
    assert_eq!(
        value(browser, "document.querySelector('.problem')?.innerText").await,
        json!(null),
        "{address}"
    );
}

/// Returns the number of figures that it has followed.
async fn crawl(browser: &Browser, window: &str) -> usize {
    let by_customer = "q=service%3Dapi+role%3Drequest&panel=breakdown&by=customer.id";
    let charts = [
        "count_over_time()+by+(name)",
        "histogram_over_time(duration)",
        "compare(%7Bstatus%3Derror%7D,2)",
    ];
    let starts = ["", "service=api", "errors", "map", by_customer]
        .map(str::to_owned)
        .into_iter();
    let starts = starts.chain(charts.map(|stage| format!("q=%7Bkind%3Dserver%7D%7C{stage}")));
    let mut screens = VecDeque::from_iter(starts.map(|screen| format!("?{screen}&{window}")));
    let (mut seen, mut figures) = (BTreeSet::new(), 0);
    while let Some(screen) = screens.pop_front() {
        follow(browser, &screen).await;
        let links: Vec<Link> = serde_json::from_value(value(browser, LINKS).await).unwrap();
        for Link { address, spans, row } in links {
            // The same figure has another window a second later.
            let (subject, times): (Vec<_>, Vec<_>) = address
                .split('&')
                .partition(|part| !part.starts_with("start=") && !part.starts_with("end="));
            let is_group = address.starts_with("?error=");
            // These have windows of their own.
            let is_elsewhere = ["?trace=", "?incident"]
                .iter()
                .any(|screen| address.starts_with(screen));
            let is_other_time = is_group && row.is_none() && !times.is_empty();
            if is_elsewhere
                || is_other_time
                || !seen.insert((subject.join("&"), spans, row.clone().filter(|_| is_group)))
            {
                continue;
            }
            if let Some(spans) = spans {
                follow(browser, &address).await;
                let found = match spans {
                    0 => text_of(browser, ".nothing", "Nothing")
                        .await
                        .replace("Nothing", "0 matching"),
                    _ => text_of(browser, ".matches", "matching").await,
                };
                assert!(
                    found.starts_with(&format!("{spans} matching")),
                    "{screen}: {spans} at {address} finds {found}"
                );
                figures += 1;
            } else if address.starts_with("?q=") {
                follow(browser, &address).await;
                text_of(browser, ".matches", "matching").await;
            } else {
                if let Some(row) = row.filter(|_| is_group) {
                    follow(browser, &address).await;
                    let own = text_of(browser, ".error-head a.count", "span").await;
                    assert!(
                        own.starts_with(&format!("{row} span")),
                        "{screen}: {row} at {address} has {own}"
                    );
                }
                screens.push_back(address);
            }
        }
    }
    figures
}

async fn assert_figures_agree(test: &str, window: impl FnOnce(u64) -> String) {
    let (node, browser, _fixture) = open_node(test, json!({"incidents": {"enabled": false}}), Options::default()).await;
    let now = now();
    import(&node, history(now)).await;
    let counting = json!({"source": PENDING});
    let added = browser
        .devtools("Page.addScriptToEvaluateOnNewDocument", &counting)
        .await;
    added.unwrap();
    visit(&node, &browser, "status").await;
    let figures = crawl(&browser, &window(now / SECOND)).await;
    println!("{test}: {figures} figures");
    assert!(figures > 20, "{figures}");
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn figures_of_the_default_windows_in_one_environment() {
    assert_figures_agree("ui::links_default", |_| "env=production".to_owned()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn figures_of_a_dragged_window() {
    assert_figures_agree("ui::links_dragged", |now| {
        format!("start={}&end={}", now - 2_031, now - 79)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn figures_of_a_week() {
    assert_figures_agree("ui::links_week", |_| "since=7d".to_owned()).await;
}
