//! Tests of the web UI's frame, home, search and status screens, in a real Chromium on a real node.
//!
//! Tests wait for conditions and assert no timings. After each test the browser's console must have no error and no
//! Content Security Policy violation.

use std::process::Command;
use std::time::SystemTime;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message as _;
use serde_json::{Value, json};
use vivace_e2e::browser::{self, Browser, Options, key};
use vivace_e2e::client::{Otlp, Reply, TENANT_HEADER, hex, http_client};
use vivace_e2e::process::{Node, Process};
use vivace_e2e::shop::{self, shop};

use crate::fixture::{Fixture, binary, fixture, token};

/// Starts a node with these settings and a browser, with both logs in one folder.
pub(crate) async fn open_node(test: &str, settings: Value, options: Options) -> (Node, Browser, Fixture) {
    browser::installed().unwrap();
    let fixture = fixture(test, settings);
    let node = fixture.start().await;
    let browser = Browser::start(fixture.scratch.path(), options).await.unwrap();
    (node, browser, fixture)
}

/// Like [`open_node`], with the shop's traces loaded.
pub(crate) async fn open_shop(test: &str, options: Options) -> (Node, Browser, Fixture) {
    let opened = open_node(test, json!({}), options).await;
    send_shop(&opened.0, None).await;
    opened
}

/// Sends the shop's traces, the newest of which is seconds old.
pub(crate) async fn send_shop(node: &Node, tenant: Option<&str>) {
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), tenant).unwrap();
    assert_eq!(otlp.export(shop_now()).await, Reply::Accepted);
}

/// Clicks the highest point of a chart's line.
pub(crate) async fn click_peak(browser: &Browser, line: &str) {
    // Wait for the error groups, which shift the charts when they load.
    browser
        .until("document.querySelector('.overview[aria-busy=false]')")
        .await
        .unwrap();
    let script = "const path = document.querySelector(arguments[0]); \
        const points = [...path.getAttribute('d').matchAll(/[ML]([\\d.]+) ([\\d.]+)/g)]; \
        const [, x, y] = points.sort((a, b) => a[2] - b[2])[0]; \
        const box = path.ownerSVGElement.getBoundingClientRect(); \
        return [box.x + (x / 1000) * box.width, box.y + (y / 100) * box.height]";
    let peak = browser.run(script, &[json!(line)]).await.unwrap();
    let peak = (peak[0].as_f64().unwrap(), peak[1].as_f64().unwrap());
    browser.drag(peak, peak).await.unwrap();
}

pub(crate) fn shop_now() -> ExportTraceServiceRequest {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    shop(u64::try_from(now.as_nanos()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn an_empty_node_shows_setup_instructions_until_spans_arrive() {
    let (node, browser, _fixture) = open_node("ui::empty", json!({}), Options::default()).await;
    browser.open(&node.http_url()).await.unwrap();
    browser
        .text(&format!("vivace load --endpoint {}", node.otlp_grpc))
        .await
        .unwrap();
    browser
        .text(&format!("OTEL_EXPORTER_OTLP_ENDPOINT={}", node.otlp_http_url()))
        .await
        .unwrap();
    send_shop(&node, None).await;
    browser
        .until("document.querySelectorAll('.services tbody tr').length >= 7")
        .await
        .unwrap();
    browser.text("POST /checkout").await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_pasted_trace_id_opens_its_trace() {
    let (node, browser, _fixture) = open_shop("ui::paste", Options::default()).await;
    browser.open(&node.http_url()).await.unwrap();
    browser.text("Newest traces").await.unwrap();
    let id = hex(&shop::trace_id(3));
    let paste = "const data = new DataTransfer(); data.setData('text', arguments[0]); \
                 document.body.dispatchEvent(new ClipboardEvent('paste', { clipboardData: data, bubbles: true, cancelable: true }))";
    let pasted = json!(format!(" \"{}\"\n", id.to_uppercase()));
    browser.run(paste, &[pasted]).await.unwrap();
    browser
        .until(&format!("location.search === '?trace={id}'"))
        .await
        .unwrap();
    browser.text("INSERT orders").await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_peak_of_the_errors_leads_to_failed_traces() {
    let (node, browser, _fixture) = open_shop("ui::errors", Options::default()).await;
    // The shop's failures do not reach its root requests, which home counts.
    let address = format!("{}/?service=payment&since=15m", node.http_url());
    browser.open(&address).await.unwrap();
    click_peak(&browser, ".card .line.failed").await;
    browser
        .until("location.search.includes('span:failed+%3D+true')")
        .await
        .unwrap();
    browser
        .until("document.activeElement.matches('.rows') && document.querySelector('.row.found .error')")
        .await
        .unwrap();
    let all_failed = browser
        .run(
            "return [...document.querySelectorAll('.row.found')].every((row) => row.innerText.includes('!'))",
            &[],
        )
        .await
        .unwrap();
    assert_eq!(all_failed, json!(true));
    browser.keys(key::ENTER).await.unwrap();
    browser.until("location.search.includes('trace=')").await.unwrap();
    browser.text("POST /charge").await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_query_is_completed_from_the_data() {
    let (node, browser, _fixture) = open_shop("ui::completion", Options::default()).await;
    browser.open(&node.http_url()).await.unwrap();
    browser.text("Newest traces").await.unwrap();
    let proposed =
        |text: &str| format!("document.querySelector('.proposals [aria-selected=true] code')?.innerText === '{text}'");
    browser.keys("/").await.unwrap();
    browser.keys("{ resource.ser").await.unwrap();
    browser.until(&proposed("resource.service.name")).await.unwrap();
    browser.keys(key::TAB).await.unwrap();
    browser.keys("= \"o").await.unwrap();
    browser.until(&proposed("\"orders\"")).await.unwrap();
    browser.keys(key::TAB).await.unwrap();
    browser.keys("}").await.unwrap();
    browser.keys(key::ENTER).await.unwrap();
    let found = "document.querySelectorAll('.row.found').length > 5 && \
                 document.querySelector('.box').value === '{ resource.service.name = \"orders\" }'";
    browser.until(found).await.unwrap();
    let address = browser.run("return location.href", &[]).await.unwrap();
    browser.open(address.as_str().unwrap()).await.unwrap();
    browser.until(found).await.unwrap();
    // Every listed trace has a span of orders.
    browser
        .until("[...document.querySelectorAll('.row .services')].every((cell) => /orders|\\+/.test(cell.innerText))")
        .await
        .unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_syntax_error_is_underlined_at_its_position() {
    let (node, browser, _fixture) = open_shop("ui::wrong", Options::default()).await;
    browser.open(&node.http_url()).await.unwrap();
    browser.keys("/").await.unwrap();
    browser.keys("{ .a = }").await.unwrap();
    browser.keys(key::ENTER).await.unwrap();
    browser.text("col 8").await.unwrap();
    let marked = "(() => { const mark = document.querySelector('.wrong u'); \
                  return mark && `${mark.previousSibling.data.length + 1}${mark.innerText}` })()";
    assert_eq!(browser.until(marked).await.unwrap(), json!("8}"));
    // The only console error is the refused request.
    let console_errors = browser.console_errors().await.unwrap();
    assert!(
        console_errors.iter().all(|line| line.contains("status of 400")),
        "{console_errors:?}"
    );
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_differences_of_slow_traces_name_the_insert() {
    let (node, browser, _fixture) = open_shop("ui::different", Options::default()).await;
    browser
        .open(&format!(
            "{}/?q=%7B+rootServiceName+%3D+%22frontend%22+%7D",
            node.http_url()
        ))
        .await
        .unwrap();
    browser
        .until("document.querySelectorAll('.row.found').length > 5")
        .await
        .unwrap();
    let plot = browser
        .until("(() => { const box = document.querySelector('.dots .plot').getBoundingClientRect(); return [box.x, box.y, box.width, box.height] })()")
        .await
        .unwrap();
    let plot: Vec<f64> = plot
        .as_array()
        .unwrap()
        .iter()
        .map(|part| part.as_f64().unwrap())
        .collect();
    // The slow orders take ten times as long as the others, so only they are in the upper third.
    let at = |x: f64, y: f64| (plot[0] + plot[2] * x, plot[1] + plot[3] * y);
    browser.drag(at(0.06, 0.01), at(0.999, 0.3)).await.unwrap();
    browser
        .until("location.search.includes('trace:duration+%3E%3D')")
        .await
        .unwrap();
    browser
        .until("document.querySelectorAll('.row.found').length > 3")
        .await
        .unwrap();
    browser
        .until("[...document.querySelectorAll('.row .took')].every((cell) => /^1\\.\\d+ s/.test(cell.innerText))")
        .await
        .unwrap();
    browser.run("[...document.querySelectorAll('.tools button')].find((one) => one.innerText.startsWith('Correlations')).click()", &[]).await.unwrap();
    let first = browser
        .until("document.querySelector('.findings li')?.innerText")
        .await
        .unwrap();
    assert!(first.as_str().unwrap().starts_with("orders INSERT orders"), "{first}");
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_slowest_traces_are_correct_beyond_the_series_limit() {
    let settings = json!({"limits": {"defaults": {"metrics_series_max": 50}}});
    let (node, browser, _fixture) = open_node("ui::slowest", settings, Options::default()).await;
    send_shop(&node, None).await;
    for page in ["", "?service=frontend"] {
        browser.open(&format!("{}/{page}", node.http_url())).await.unwrap();
        let link = "document.querySelector('.slowest a')?.search";
        let link = browser.until(link).await.unwrap();
        // Of the orders that waited for their INSERT, this one has the most jitter.
        assert!(link.as_str().unwrap().contains(&hex(&shop::trace_id(179))), "{link}");
    }
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn every_screen_works_behind_a_path_prefix() {
    let (node, browser, _fixture) = open_node(
        "ui::prefix",
        json!({"query": {"path_prefix": "/tempo"}}),
        Options::default(),
    )
    .await;
    send_shop(&node, None).await;
    browser.open(&format!("{}/tempo", node.http_url())).await.unwrap();
    browser.text("Newest traces").await.unwrap();
    browser.until("document.querySelector('.traces a')").await.unwrap();
    for (screen, expected) in [
        ("search", "document.querySelector('.row.found')"),
        ("map", "document.body.innerText.includes('pricing')"),
        (
            "usage",
            "/ of .* is \\d+.* % of /.test(document.querySelector('h1')?.innerText)",
        ),
        ("errors", "document.querySelector('.errors .error-groups')"),
        ("status", "document.body.innerText.includes('OTLP over gRPC')"),
        ("home", "document.querySelector('.services tbody tr')"),
    ] {
        browser.click(&format!("nav [data-screen={screen}]")).await.unwrap();
        browser.until(expected).await.unwrap();
    }
    browser
        .until("document.querySelector('.overview[aria-busy=false]')")
        .await
        .unwrap();
    browser.click(".traces a").await.unwrap();
    browser.until("location.search.includes('trace=')").await.unwrap();
    let elsewhere = "return performance.getEntriesByType('resource').map(({ name }) => new URL(name).pathname).filter((path) => !path.startsWith('/tempo/'))";
    assert_eq!(browser.run(elsewhere, &[]).await.unwrap(), json!([]));
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_tenant_is_prompted_for_once_and_sees_only_its_spans() {
    let (node, browser, _fixture) = open_node(
        "ui::tenant",
        json!({"tenancy": {"multitenancy_enabled": true}}),
        Options::default(),
    )
    .await;
    send_shop(&node, Some("acme")).await;
    browser.open(&node.http_url()).await.unwrap();
    browser.click(".problem input").await.unwrap();
    // The requests without a tenant got 401.
    let console_errors = browser.console_errors().await.unwrap();
    assert!(
        console_errors.iter().all(|line| line.contains("status of 401")),
        "{console_errors:?}"
    );
    browser.keys("acme").await.unwrap();
    browser.keys(key::ENTER).await.unwrap();
    browser
        .until("location.search === '?tenant=acme' && document.querySelector('.services tbody tr')")
        .await
        .unwrap();
    browser.click("nav [data-screen=search]").await.unwrap();
    browser
        .until("location.search.includes('tenant=acme') && document.querySelector('.row.found')")
        .await
        .unwrap();
    browser
        .open(&format!("{}/?tenant=other", node.http_url()))
        .await
        .unwrap();
    browser.text("No spans yet").await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_token_prompt_repeats_until_the_token_is_valid() {
    let bin = binary();
    let (token, grant) = token(&bin, &["--role", "write,read"]);
    let settings = json!({"access": {"mode": "required", "grants": [grant]}});
    let (node, browser, _fixture) = open_node("ui::token", settings, Options::default()).await;
    let sent = http_client()
        .unwrap()
        .post(format!("{}/v1/traces", node.otlp_http_url()))
        .header("content-type", "application/x-protobuf")
        .bearer_auth(&token)
        .body(shop_now().encode_to_vec())
        .send()
        .await
        .unwrap();
    assert_eq!(sent.status(), 200);
    browser.open(&node.http_url()).await.unwrap();
    for (prompt, typed) in [
        ("A token is needed here.", "wrong"),
        ("credential is not valid here", token.as_str()),
    ] {
        browser.text(prompt).await.unwrap();
        browser.click(".problem input").await.unwrap();
        browser.keys(typed).await.unwrap();
        browser.keys(key::ENTER).await.unwrap();
    }
    let shown = "document.querySelector('.services tbody tr')";
    browser.until(shown).await.unwrap();
    // The requests without a token and with the wrong token got 401.
    let console_errors = browser.console_errors().await.unwrap();
    assert!(
        console_errors.iter().all(|line| line.contains("status of 401")),
        "{console_errors:?}"
    );
    // The tab keeps the token across page loads.
    browser.open(&node.http_url()).await.unwrap();
    browser.until(shown).await.unwrap();
    // A new tab, as after Ctrl+click, gets the token from the first tab.
    browser.new_tab().await.unwrap();
    browser
        .open(&format!("{}/?trace={}", node.http_url(), hex(&shop::trace_id(3))))
        .await
        .unwrap();
    browser.text("INSERT orders").await.unwrap();
    let console_errors = browser.console_errors().await.unwrap();
    assert!(
        console_errors.iter().all(|line| line.contains("status of 401")),
        "{console_errors:?}"
    );
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_page_reconnects_to_a_restarted_node() {
    let (mut node, browser, fixture) = open_shop("ui::away", Options::default()).await;
    let live = "[...document.querySelectorAll('button')].find((one) => one.innerText === 'Live')";
    for (page, drawn) in [("", ".services tbody tr"), ("?q", ".row.found")] {
        let drawn = format!("document.querySelector('{drawn}')");
        browser.open(&format!("{}/{page}", node.http_url())).await.unwrap();
        browser.until(&drawn).await.unwrap();
        browser
            .run(&format!("{live}?.focus(); {live}?.click()"), &[])
            .await
            .unwrap();
        let address = node.http;
        node.stop().await.unwrap();
        browser.text("The node does not answer.").await.unwrap();
        let mut command = Command::new(&fixture.options.bin);
        command.arg("serve").arg("--data-dir").arg(&fixture.options.data_dir);
        command.args(["--otlp-grpc-listen", "127.0.0.1:0", "--otlp-http-listen", "127.0.0.1:0"]);
        command.arg("--http-listen").arg(address.to_string());
        let name = format!("again-{}", page.len());
        let again = Process::start(&name, command, fixture.scratch.path()).await.unwrap();
        node = Node::from_process(again).await.unwrap();
        browser
            .until(&format!("!document.querySelector('.problem') && {drawn}"))
            .await
            .unwrap();
    }
    // Requests made in between failed, and the browser logged those failures.
    browser.console_errors().await.unwrap();
    browser.end().await.unwrap();
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_status_screen_shows_refused_spans_with_a_remedy() {
    let (node, browser, _fixture) = open_shop("ui::refused", Options::default()).await;
    let client = http_client().unwrap();
    // One client sends spans without a trace id; another uses the wrong port.
    let nameless = json!({"resourceSpans": [{"scopeSpans": [{"spans": [{"spanId": "0102030405060708", "name": "lost", "traceId": ""}]}]}]});
    let url = format!("{}/v1/traces", node.otlp_http_url());
    client
        .post(&url)
        .header(TENANT_HEADER, "ignored")
        .json(&nameless)
        .send()
        .await
        .unwrap();
    client
        .get(format!("{}/api/search", node.otlp_http_url()))
        .send()
        .await
        .unwrap();
    browser.open(&format!("{}/?status", node.http_url())).await.unwrap();
    browser.text("Spans are arriving").await.unwrap();
    browser.text("invalid_trace_id").await.unwrap();
    browser.text("this port is for OTLP over HTTP").await.unwrap();
    browser.text("Change the port").await.unwrap();
    browser.end().await.unwrap();
}

/// A script that lists the texts whose contrast with their background is under 4.5 to 1.
pub(crate) const LOW_CONTRAST_TEXTS: &str = r"
const lit = (colour) => {
  const canvas = new OffscreenCanvas(1, 1).getContext('2d');
  canvas.fillStyle = colour;
  canvas.fillRect(0, 0, 1, 1);
  const [r, g, b, a] = canvas.getImageData(0, 0, 1, 1).data;
  const part = (value) => (value / 255 <= 0.04045 ? value / 255 / 12.92 : ((value / 255 + 0.055) / 1.055) ** 2.4);
  return { a, l: 0.2126 * part(r) + 0.7152 * part(g) + 0.0722 * part(b) };
};
const behind = (element) => {
  for (let at = element; at; at = at.parentElement) {
    const found = lit(getComputedStyle(at).backgroundColor);
    if (found.a > 250) return found.l;
  }
  return 1;
};
const pale = [];
for (const element of document.querySelectorAll('body *')) {
  const hasText = [...element.childNodes].some((child) => child.nodeType === 3 && child.data.trim() !== '');
  if (!hasText || element.disabled || element.getClientRects().length === 0 || element.closest('svg, .unseen, .skip, noscript, option')) continue;
  const [ink, ground] = [lit(getComputedStyle(element).color).l, behind(element)];
  const ratio = (Math.max(ink, ground) + 0.05) / (Math.min(ink, ground) + 0.05);
  if (ratio < 4.5) pale.push(`${element.tagName} ${element.className} ${element.innerText}: ${ratio.toFixed(1)}`);
}
return pale;";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn both_themes_have_enough_contrast_and_the_time_zone_is_shown() {
    for dark in [false, true] {
        let options = Options { dark, size: None };
        let (node, browser, _fixture) = open_shop("ui::contrast", options).await;
        browser.open(&node.http_url()).await.unwrap();
        browser
            .until("document.querySelector('.services tbody tr')")
            .await
            .unwrap();
        let is_dark = "return getComputedStyle(document.body).backgroundColor === 'rgb(18, 21, 26)'";
        assert_eq!(browser.run(is_dark, &[]).await.unwrap(), json!(dark));
        if browser
            .run("return document.querySelector('#zone').innerText", &[])
            .await
            .unwrap()
            != "UTC"
        {
            browser.click("#zone").await.unwrap();
        }
        browser
            .until("document.querySelector('#zone').innerText === 'UTC'")
            .await
            .unwrap();
        for (address, expected) in [
            ("/", ".services tbody tr"),
            ("/?q=%7B+%7D", ".row.found"),
            ("/?q=%7B+.nothing+%3D+1+%7D", ".nothing p"),
            ("/?q=%7B+%7D+%7C+rate()+by+(resource.service.name)", ".series path"),
            ("/?usage", ".shares .stack"),
            ("/?status", ".overview table"),
        ] {
            browser.open(&format!("{}{address}", node.http_url())).await.unwrap();
            browser
                .until(&format!("document.querySelector('{expected}')"))
                .await
                .unwrap();
            assert_eq!(
                browser.run(LOW_CONTRAST_TEXTS, &[]).await.unwrap(),
                json!([]),
                "{address}, dark: {dark}"
            );
        }
        browser.end().await.unwrap();
    }
}
