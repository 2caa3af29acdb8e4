//! Tests of root cause analysis in the web UI (what is broken, since when, for whom and why), in a real Chromium on
//! traces with known faults.

use std::ops::Range;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use serde_json::{Value, json};
use vivace_e2e::browser::{Browser, Options, key};
use vivace_e2e::client::{Otlp, Reply, hex};
use vivace_e2e::process::Node;
use vivace_e2e::shop::{self, of_service, text};

use crate::ui::{LOW_CONTRAST_TEXTS, click_peak, open_node, open_shop};
use crate::ui_trace::{MILLI, SELECTED, TRACE, now, send, span};

pub(crate) async fn visit(node: &Node, browser: &Browser, query: &str) {
    browser.open(&format!("{}/?{query}", node.http_url())).await.unwrap();
}

/// A JavaScript expression for the first element that matches the selector and contains the text.
fn element(selector: &str, text: &str) -> String {
    format!("[...document.querySelectorAll({selector:?})].find((one) => one.innerText.includes({text:?}))")
}

/// Waits for that [`element`] and returns all its text, with whitespace collapsed.
pub(crate) async fn text_of(browser: &Browser, selector: &str, text: &str) -> String {
    let script = format!(r"{}?.innerText.replace(/\s+/g, ' ').trim()", element(selector, text));
    browser.until(&script).await.unwrap().as_str().unwrap().to_owned()
}

/// Waits for that [`element`] and clicks it.
pub(crate) async fn press(browser: &Browser, selector: &str, text: &str) {
    let script = format!("((one) => one && !one.click())({})", element(selector, text));
    browser.until(&script).await.unwrap();
}

pub(crate) async fn value(browser: &Browser, expression: &str) -> Value {
    browser.run(&format!("return {expression}"), &[]).await.unwrap()
}

/// Sends traces of requests to `catalog`, one every 250 ms from `start`. Each queries a database `queries` times and
/// calls an external service, which fails for the tenth of the requests that come from the customer `globex`.
async fn send_catalog(node: &Node, version: &str, start: u64, requests: Range<u64>, queries: u32) {
    let mut spans = Vec::new();
    for request in requests {
        let start = start + request * 250 * MILLI;
        let client = |id: u32, name: &str, (key, value): (&str, &str)| Span {
            kind: SpanKind::Client as i32,
            attributes: vec![text(key, value), text("thread.id", &request.to_string())],
            ..span((id, 1), name, start, (u64::from(id), u64::from(id) + 1))
        };
        let mut root = span((1, 0), "List", start, (0, u64::from(queries) + 4));
        let mut call = client(2, "GET /rates", ("server.address", "rates.example"));
        let has_failed = request % 10 == 9;
        root.attributes = vec![text("customer", if has_failed { "globex" } else { "acme" })];
        call.status = has_failed.then(|| Status {
            code: StatusCode::Error as i32,
            message: format!("no rate for order {request}"),
        });
        let selects = (0..queries).map(|at| client(3 + at, "SELECT prices", ("db.system.name", "mysql")));
        let trace_id = [u64::from(queries), request].map(u64::to_be_bytes).concat();
        spans.extend([root, call].into_iter().chain(selects).map(|span| Span {
            trace_id: trace_id.clone(),
            ..span
        }));
    }
    let mut catalog = of_service("catalog", spans);
    catalog.resource.as_mut().unwrap().attributes = vec![
        text("service.name", "catalog"),
        text("service.version", version),
        text("service.instance.id", version),
    ];
    let resource_spans = vec![catalog];
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_eq!(
        otlp.export(ExportTraceServiceRequest { resource_spans }).await,
        Reply::Accepted
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn home_shows_errors_and_affected_customers_after_a_minute() {
    let (node, browser, _fixture) = open_node("ui::broken", json!({}), Options::default()).await;
    send_catalog(&node, "1.0", now() - 60_000 * MILLI, 0..200, 1).await;
    visit(&node, &browser, "").await;
    let group = text_of(&browser, ".error-groups tbody", "").await;
    assert!(
        group.starts_with("catalog GET /rates to rates.example no rate for order # 20 "),
        "{group}"
    );
    // Averaged over the hour, the rate would be 0.06.
    let rate = text_of(&browser, ".card strong", "/s").await;
    assert!(rate.trim_end_matches(" /s").parse::<f64>().unwrap() > 0.2, "{rate}");
    text_of(&browser, ".slowest", "catalog List").await;
    assert_eq!(
        value(&browser, "document.querySelectorAll('.slowest li').length").await,
        1
    );
    // No request has failed, but 20 of 400 calls have.
    press(&browser, ".services a.error", "5 %").await;
    browser.text("20 traces").await.unwrap();

    visit(&node, &browser, "service=catalog").await;
    text_of(&browser, ".neighbours", "mysql database").await;
    // 988 µs is the middle of the histogram's bucket for 1 ms.
    assert_eq!(
        text_of(&browser, ".neighbours tr", "outside").await,
        "rates.example outside 200 10 % 988 µs"
    );
    press(&browser, ".error-groups a", "Group by").await;
    // The customer is an attribute of the root, not of the span that failed.
    press(&browser, ".panel button", "customer").await;
    browser
        .until("location.search.includes('by=span.customer')")
        .await
        .unwrap();
    browser
        .open(value(&browser, "location.href").await.as_str().unwrap())
        .await
        .unwrap();
    assert!(
        text_of(&browser, ".breakdown tr", "globex")
            .await
            .starts_with("globex 20 20 ")
    );
    assert!(
        text_of(&browser, ".breakdown tr", "acme")
            .await
            .starts_with("acme 0 180 ")
    );
    assert_eq!(browser.run(LOW_CONTRAST_TEXTS, &[]).await.unwrap(), json!([]));

    // Two requests that differ in their threads only.
    visit(&node, &browser, "trace=10000000000000001&with=10000000000000002").await;
    browser
        .until("document.querySelectorAll('.row.pair-row').length === 1")
        .await
        .unwrap();
    press(&browser, "label", "Changed only").await;
    text_of(&browser, ".row.pair-row", "thread.id 2 → 1").await;
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn differences_name_the_cause_with_both_counts() {
    let (node, browser, _fixture) = open_shop("ui::differences", Options::default()).await;
    visit(&node, &browser, "service=frontend").await;
    click_peak(&browser, ".line.p99").await;
    press(&browser, "button", "Correlations").await;
    let first = text_of(&browser, ".findings li", "").await;
    assert!(
        first.starts_with("orders INSERT orders ") && first.contains(" times slower"),
        "{first}"
    );

    visit(&node, &browser, "q=status%3Derror&panel=differences").await;
    let first = text_of(&browser, ".findings li", "").await;
    assert!(
        first.contains("card declined 8 of 8 traces of POST /checkout; others 0 of 192"),
        "{first}"
    );
    // By coincidence, two of the eight also have the slow INSERT.
    assert!(!text_of(&browser, ".findings", "").await.contains("INSERT"));
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_finding_about_a_version_shows_a_request_of_each_side() {
    let (node, browser, _fixture) = open_node("ui::versions", json!({}), Options::default()).await;
    let start = now() - 300_000 * MILLI;
    send_catalog(&node, "1.0", start, 0..1000, 1).await;
    send_catalog(&node, "2.0", start, 240..1000, 6).await;
    visit(&node, &browser, "service=catalog").await;
    press(&browser, "a", "Compare versions").await;
    assert_eq!(text_of(&browser, ".verdict", "").await, "FAIL");
    for (side, queries) in [("1.0 (old)", 1), ("2.0 (new)", 6)] {
        let request = text_of(&browser, ".findings section", side).await;
        assert_eq!(request.matches("SELECT prices").count(), queries, "{request}");
    }
    text_of(&browser, ".versions td", "2 → 7").await;
    assert_eq!(browser.run(LOW_CONTRAST_TEXTS, &[]).await.unwrap(), json!([]));
    visit(&node, &browser, "versions=unknown").await;
    assert_eq!(text_of(&browser, ".verdict", "").await, "INCONCLUSIVE");
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn home_and_map_name_the_cause_of_a_delay() {
    let (node, browser, _fixture) = open_node("ui::changes", json!({}), Options::default()).await;
    let (start, mut web, mut pay) = (now() - 300_000 * MILLI, Vec::new(), Vec::new());
    for request in 0..290_u64 {
        let (start, delay) = (start + request * 1_000 * MILLI, if request < 200 { 0 } else { 1_000 });
        // Ids of 64 bits, and a name that must stay text.
        let of_trace = |span| Span {
            trace_id: [0, u64::MAX - request].map(u64::to_be_bytes).concat(),
            ..span
        };
        let call = |id, (key, peer)| Span {
            kind: SpanKind::Client as i32,
            attributes: vec![text(key, peer), text("grpc.error_message", "no such host")],
            ..of_trace(span((id, 1), "call", start, (1, 9 + delay * u64::from(id == 2))))
        };
        let mut refused = call(4, ("net.peer.name", "cart"));
        refused.status = Some(Status {
            code: StatusCode::Error as i32,
            message: String::new(),
        });
        let root = of_trace(span((1, 0), "<b>Buy</b>", start, (0, 10 + delay)));
        web.extend([root, call(2, ("server.address", "pay")), refused]);
        pay.push(Span {
            kind: SpanKind::Server as i32,
            ..of_trace(span((3, 2), "Charge", start, (2 + delay, 8 + delay)))
        });
    }
    let resource_spans = vec![of_service("web", web), of_service("pay", pay)];
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_eq!(
        otlp.export(ExportTraceServiceRequest { resource_spans }).await,
        Reply::Accepted
    );

    visit(&node, &browser, "").await;
    let cause = text_of(
        &browser,
        ".cause",
        "calls from web to pay spend 1002 ms on the way instead of 2",
    )
    .await;
    assert!(cause.contains("Since ") && cause.contains("90 of 90"), "{cause}");
    browser.text("<b>Buy</b>").await.unwrap();
    let group = text_of(&browser, ".error-groups tbody", "ffffff").await;
    assert!(group.contains("no such host"), "{group}");
    let rate = text_of(&browser, ".card strong", "/s").await;
    assert!(rate.trim_end_matches(" /s").parse::<f64>().unwrap() < 1.1, "{rate}");
    assert_eq!(browser.run(LOW_CONTRAST_TEXTS, &[]).await.unwrap(), json!([]));

    press(&browser, ".cause a", "Service map").await;
    text_of(&browser, ".blamed", "pay").await;
    assert_eq!(
        value(&browser, "document.querySelectorAll('.affected').length").await,
        1
    );
    assert!(text_of(&browser, ".calls tr", "pay").await.ends_with(" s"));
    text_of(&browser, ".calls tr", "cart outside").await;

    // A drag over a curve fixes the window.
    let second = start / (1_000 * MILLI);
    visit(&node, &browser, &format!("start={}&end={}", second + 100, second + 190)).await;
    text_of(&browser, ".changes", "Nothing changed in").await;
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn slowest_lists_cover_the_selected_requests_in_the_whole_window() {
    let (node, browser, _fixture) = open_shop("ui::slow", Options::default()).await;
    // One old, long trace has most of the spans, and many quick requests of the same operation.
    let start = now() - 1_800_000 * MILLI;
    let mut batch = vec![span((1, 0), "batch", start, (0, 300_000))];
    batch.extend((2..900).map(|id| span((id, 1), if id < 30 { "checkout.Place" } else { "step" }, start, (1, 2))));
    send(&node, "checkout", batch).await;
    visit(&node, &browser, "service=checkout").await;
    let link = browser
        .until(&format!("{}?.search", element(".slowest a", "checkout.Place")))
        .await
        .unwrap();
    assert!(link.as_str().unwrap().contains("&span="), "{link}");
    press(&browser, ".slowest a", "checkout.Place").await;
    let selected = browser.until(&format!("{SELECTED}?.ariaLabel")).await.unwrap();
    assert!(
        selected.as_str().unwrap().starts_with("checkout, checkout.Place"),
        "{selected}"
    );
    // A span id opens its trace at that span, although another span has failed there.
    let declined = hex(&shop::trace_id(99));
    visit(&node, &browser, "trace=6400000000000103").await;
    let is_opened = format!("location.search.includes('{declined}') && {SELECTED}?.ariaLabel.startsWith('checkout')");
    browser.until(&is_opened).await.unwrap();

    visit(&node, &browser, "service=checkout").await;
    press(&browser, ".services a", "checkout.Place").await;
    press(&browser, ".trace-head a.count", "requests").await;
    press(&browser, "button", "Slower than p95").await;
    let query = "document.querySelector('.box').value";
    browser
        .until(&format!(r"/ duration >= 1\d\d\b.*ms/.test({query})"))
        .await
        .unwrap();
    visit(&node, &browser, "").await;
    browser.keys(&format!("/service=checkout{}", key::ENTER)).await.unwrap();
    browser.text("200 traces, more on scrolling").await.unwrap();
    // The batch trace is not among the listed traces, but has a dot at the left edge of the plot.
    browser
        .until(r"/M\d\.\d /.test(document.querySelector('.dot.accent')?.getAttribute('d'))")
        .await
        .unwrap();
    press(&browser, "button", "Slowest first").await;
    text_of(&browser, ".row[aria-rowindex='2']", "batch").await;
    press(&browser, "button", "Slower than p95").await;
    browser
        .until(&format!(r"/trace:duration >= 1\.\d+s/.test({query})"))
        .await
        .unwrap();
    browser.text("11 traces").await.unwrap();

    let copy = "navigator.clipboard.writeText = (text) => { window.copied = text }";
    browser.run(copy, &[]).await.unwrap();
    press(&browser, "button", "Copy link").await;
    browser
        .until(r"/sort=took&start=\d+&end=\d+$/.test(window.copied)")
        .await
        .unwrap();
    visit(&node, &browser, "").await;
    browser.keys("/").await.unwrap();
    text_of(&browser, ".proposals li", "service=checkout").await;
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_trace_shows_its_outlier_long_values_statistics_and_logs() {
    let settings = json!({
        "query": {"ui_logs_url": "https://logs.example/?q={app={service}}&span={span_id}&pod={resource.k8s.pod.name}"},
    });
    let (node, browser, _fixture) = open_node("ui::reader", settings, Options::default()).await;
    let start = now() - 10_000 * MILLI;
    let mut spans = vec![span((1, 0), "List", start, (0, 122))];
    // The node truncates this value, which makes it invalid JSON.
    let prompt = json!([{"role": "user", "content": "Lorem ipsum.\n".repeat(22_000)}]);
    spans[0].attributes = vec![text("gen_ai.input.messages", &prompt.to_string())];
    spans.extend((2..26).map(|id| {
        let from = u64::from(id);
        span(
            (id, 1),
            "SELECT prices",
            start,
            (from, from + if id == 25 { 93 } else { 1 }),
        )
    }));
    send(&node, "a&b", spans).await;
    visit(&node, &browser, &format!("trace={}", hex(&TRACE))).await;
    text_of(&browser, ".row", "23 × SELECT prices").await;
    assert_eq!(text_of(&browser, ".row", "93 ms").await, "SELECT prices 93 ms");
    assert_eq!(
        value(&browser, "document.querySelector('.external').getAttribute('href')").await,
        "https://logs.example/?q={app=a%26b}&span=0000000000000001&pod=a%26b-0"
    );
    press(&browser, "button", "Read all").await;
    text_of(&browser, ".reader", "content: Lorem ipsum.\nLorem").await;
    let fits = "((one) => one.clientWidth > 1000 && one.scrollHeight < 2000)(document.querySelector('.reader .value'))";
    assert_eq!(value(&browser, fits).await, true);
    browser.keys(key::ESCAPE).await.unwrap();
    press(&browser, "button", "Statistics").await;
    assert_eq!(
        text_of(&browser, ".row.statistics-row", "").await,
        "a&b SELECT prices 24 – 116 ms 116 ms 93 ms"
    );
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn screens_fit_a_phone() {
    let options = Options {
        dark: false,
        size: Some((390, 800)),
    };
    let (node, browser, _fixture) = open_shop("ui::narrow", options).await;
    let trace = format!("trace={}", hex(&shop::trace_id(3)));
    for (query, drawn) in [
        ("", ".error-groups"),
        ("errors", ".error-groups"),
        ("q", ".row"),
        (trace.as_str(), ".row"),
        ("map", ".calls"),
    ] {
        visit(&node, &browser, query).await;
        text_of(&browser, drawn, "").await;
        let overflowing = "[...document.querySelectorAll('html, header, main, .rows')]\
                           .filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.tagName)";
        assert_eq!(value(&browser, overflowing).await, json!([]), "{query}");
        assert_eq!(
            value(&browser, "document.querySelector('.box').clientWidth > 300").await,
            true
        );
    }
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn panels_that_cannot_cover_thirty_days_state_their_range() {
    let (node, browser, _fixture) = open_shop("ui::long_range", Options::default()).await;
    for (query, drawn, note) in [
        (
            "service=checkout&endpoint=checkout.Place",
            ".call-tree",
            "Latency breakdown: only the newest 1 d",
        ),
        ("q&panel=breakdown", "table.breakdown", "Traces: only the newest 14 d"),
        ("map=duration>0ms", ".calls", "Calls: only the newest 1 d"),
    ] {
        visit(&node, &browser, &format!("{query}&since=30d")).await;
        text_of(&browser, drawn, "").await;
        browser.text(note).await.unwrap();
    }
    // A refused query would appear as a console error.
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn thinned_time_is_marked() {
    let (node, browser, _fixture) = open_shop("ui::thinned", Options::default()).await;
    let id = hex(&shop::trace_id(3));
    visit(&node, &browser, &format!("trace={id}&since=6h")).await;
    browser.text("INSERT orders").await.unwrap();
    // Thinning takes hours, so the node's status is faked: half of the window is thinned.
    let fake = "const real = fetch; window.fetch = async (url, options) => url.includes('status/ui') \
                ? Response.json({ thinned_before_ms: Date.now() - 3 * 3600e3 }) : real(url, options)";
    browser.run(fake, &[]).await.unwrap();
    for (screen, plot) in [("Search", ".dots"), ("Home", ".card")] {
        press(&browser, "nav a", screen).await;
        let half = format!("Math.abs(document.querySelector('{plot} .thinned')?.getBBox().width - 500) < 50");
        browser.until(&half).await.unwrap();
        browser.text("only kept traces are here").await.unwrap();
    }
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn answers_of_500_in_one_environment_lead_to_their_spans() {
    let (node, browser, _fixture) = open_node("ui::environments", json!({}), Options::default()).await;
    let resource_spans = [(1, "production", "500"), (2, "staging", "200")].map(|(trace, environment, code)| {
        // The span has no status, and its parent is never sent.
        let request = Span {
            trace_id: vec![trace; 16],
            kind: SpanKind::Server as i32,
            attributes: vec![text("http.status_code", code), text("url.path", "/<b>7</b>")],
            ..span((2, 1), "Buy", now() - 60_000 * MILLI, (0, 5))
        };
        let mut web = of_service("web", vec![request]);
        web.resource
            .as_mut()
            .unwrap()
            .attributes
            .push(text("deployment.environment", environment));
        web
    });
    let request = ExportTraceServiceRequest {
        resource_spans: resource_spans.into(),
    };
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_eq!(otlp.export(request).await, Reply::Accepted);
    visit(&node, &browser, "service=web&since=15m").await;
    text_of(&browser, ".services a.error", "50 %").await;
    text_of(&browser, ".error-groups", "HTTP 500").await;
    let choose = "((one) => one.length === 3 && (one.value = 'production') && one.dispatchEvent(new Event('change')))\
                  (document.querySelector('#environment'))";
    browser.until(choose).await.unwrap();
    press(&browser, ".pods a.error", "100 %").await;
    press(&browser, "button", "Columns").await;
    press(&browser, "dialog label", "span.url.path").await;
    press(&browser, "dialog button", "Show").await;
    let address = value(&browser, "location.href").await;
    browser.open(address.as_str().unwrap()).await.unwrap();
    text_of(&browser, ".row .origin", "web Buy").await;
    let row = text_of(&browser, ".row.found", "").await;
    assert!(row.ends_with("! HTTP 500 /<b>7</b> web Buy"), "{row}");
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_slow_panel_holds_up_no_other_and_ends_with_its_screen() {
    let (node, browser, _fixture) = open_shop("ui::slow_panel", Options::default()).await;
    visit(&node, &browser, "status").await;
    browser.text("Spans are arriving").await.unwrap();
    let stall = "const real = fetch; window.stalled = []; window.fetch = (url, options) => url.includes('by=call') \
                 ? new Promise(() => stalled.push(options.signal)) : real(url, options)";
    browser.run(stall, &[]).await.unwrap();
    press(&browser, "nav a", "Home").await;
    for drawn in [
        ".services tbody tr",
        ".error-groups",
        ".slowest a",
        ".part:has(.services) .progress",
    ] {
        browser
            .until(&format!("document.querySelector('{drawn}')"))
            .await
            .unwrap();
    }
    press(&browser, "nav a", "Status").await;
    assert_eq!(
        value(&browser, "stalled.map(({ aborted }) => aborted)").await,
        json!([true])
    );
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn spans_and_services_link_to_grafana_and_to_the_pages_of_the_settings() {
    let custom = json!([{"name": "Pod", "url": "https://pods.example/{pod}"}, {"name": "Runbook", "url": "https://wiki.example/{service}"}]);
    let links = json!({"grafana_url": "https://grafana.example", "metrics_datasource": "prometheus", "custom": custom});
    let (node, browser, _fixture) = open_node("ui::links", json!({ "links": links }), Options::default()).await;
    send(
        &node,
        "a&b",
        vec![span((1, 0), "List", now() - 10_000 * MILLI, (0, 122))],
    )
    .await;
    for (page, names) in [
        (format!("trace={}", hex(&TRACE)), "Logs Metrics Pod Runbook"),
        ("service=a%26b".to_owned(), "Logs Metrics Runbook"),
    ] {
        visit(&node, &browser, &page).await;
        text_of(&browser, ".external", "Runbook").await;
        let all = "[...document.querySelectorAll('.external')]";
        assert_eq!(
            value(&browser, &format!("{all}.map((link) => link.textContent).join(' ')")).await,
            names
        );
        assert_eq!(
            value(&browser, &format!("{all}.at(-1).href")).await,
            "https://wiki.example/a%26b"
        );
    }
    assert_eq!(browser.console_errors().await.unwrap(), [""; 0]);
    browser.end().await.unwrap();
}
