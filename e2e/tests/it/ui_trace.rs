//! Tests of the web UI's trace timeline, span details, trace comparison and service map, in a real Chromium on a real
//! node.

use std::time::{Duration, SystemTime};

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use serde_json::json;
use vivace_e2e::browser::{Browser, Options, key};
use vivace_e2e::client::{Otlp, Reply, Tempo, hex};
use vivace_e2e::process::Node;
use vivace_e2e::shop::{self, of_service, text};

use crate::ui::{LOW_CONTRAST_TEXTS, open_node, open_shop};
use crate::ui_causes::{press, value};
use crate::ui_history::import;

pub(crate) const TRACE: [u8; 16] = [0xab; 16];
pub(crate) const MILLI: u64 = 1_000_000;
/// A JavaScript expression for the selected row of the timeline, as a screen reader finds it.
pub(crate) const SELECTED: &str =
    "document.getElementById(document.querySelector('.rows')?.getAttribute('aria-activedescendant'))";

pub(crate) fn now() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    u64::try_from(now.as_nanos()).unwrap()
}

/// A span of [`TRACE`], from span numbers and from times in milliseconds after `start`.
pub(crate) fn span((id, parent): (u32, u32), name: &str, start: u64, (from, to): (u64, u64)) -> Span {
    let id_of = |id: u32| {
        if id == 0 {
            Vec::new()
        } else {
            u64::from(id).to_be_bytes().to_vec()
        }
    };
    Span {
        trace_id: TRACE.to_vec(),
        span_id: id_of(id),
        parent_span_id: id_of(parent),
        name: name.to_owned(),
        kind: SpanKind::Server as i32,
        start_time_unix_nano: start + from * MILLI,
        end_time_unix_nano: start + to * MILLI,
        ..Span::default()
    }
}

pub(crate) async fn send(node: &Node, service: &str, spans: Vec<Span>) {
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    let resource_spans = vec![of_service(service, spans)];
    let request = ExportTraceServiceRequest { resource_spans };
    assert_eq!(otlp.export(request).await, Reply::Accepted);
}

async fn open_trace(node: &Node, browser: &Browser, trace: &[u8]) {
    let address = format!("{}/?trace={}", node.http_url(), hex(trace));
    browser.open(&address).await.unwrap();
    browser.until(SELECTED).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_slow_trace_is_compared_with_a_usual_one() {
    let (node, browser, _fixture) = open_shop("ui::compare", Options::default()).await;
    let slow = (0..shop::ORDERS).rfind(|order| shop::is_slow(*order)).unwrap();
    open_trace(&node, &browser, &shop::trace_id(slow)).await;
    let insert = browser
        .until(
            "[...document.querySelectorAll('.span-row')].map((row) => row.ariaLabel ?? '')\
             .find((label) => label.includes('INSERT') && label.includes('times the usual'))",
        )
        .await
        .unwrap();
    assert!(insert.as_str().unwrap().contains("critical"), "{insert}");
    browser
        .until("[...document.querySelectorAll('button:enabled')].find((one) => one.innerText.startsWith('Compare'))?.click() ?? location.search.includes('with=')")
        .await
        .unwrap();
    // The largest difference is selected at once.
    let first = browser.until(&format!("{SELECTED}?.ariaLabel")).await.unwrap();
    assert!(first.as_str().unwrap().starts_with("orders, INSERT orders"), "{first}");
    browser.text("same structure").await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn fifty_thousand_spans_are_scrolled_folded_and_searched() {
    let settings = json!({"limits": {"defaults": {"trace_bytes_max": "64MB", "trace_spans_max": 100_000}}});
    let (node, browser, _fixture) = open_node("ui::large", settings, Options::default()).await;
    let start = now() - 60_000 * MILLI;
    let spans = (1..=50_000_u32).map(|id| {
        let at = u64::from(id);
        match id {
            1 => span((1, 0), "root", start, (0, 50_001)),
            // Spans with equal names would be grouped into one row.
            _ => span((id, 1), &format!("step {id}"), start, (at, at + 1)),
        }
    });
    send(&node, "batch", spans.collect()).await;
    open_trace(&node, &browser, &TRACE).await;
    let rows = |count: u32| format!("document.querySelector('.rows').ariaRowCount === '{}'", count + 1);
    browser.until(&rows(50_000)).await.unwrap();
    browser.keys(key::END).await.unwrap();
    browser
        .until(&format!("{SELECTED}?.ariaLabel.includes('step 50000')"))
        .await
        .unwrap();
    let elements = browser
        .run("return document.querySelectorAll('*').length", &[])
        .await
        .unwrap();
    assert!(elements.as_u64().unwrap() < 1500, "{elements} elements");
    browser.keys(key::HOME).await.unwrap();
    browser.keys(key::LEFT).await.unwrap();
    browser.until(&rows(1)).await.unwrap();
    browser.keys("f").await.unwrap();
    browser.keys("step 4999").await.unwrap();
    browser.text("11 found").await.unwrap();
    // The first match expands its collapsed ancestors.
    browser.keys(key::ENTER).await.unwrap();
    browser
        .until(&format!("{SELECTED}?.ariaLabel.includes('step 4999')"))
        .await
        .unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn html_in_spans_is_shown_as_text() {
    let (node, browser, _fixture) = open_node("ui::hostile", json!({}), Options::default()).await;
    let name = "<img src=x onerror=document.title='run'>";
    let mut hostile = span((1, 0), name, now() - 10_000 * MILLI, (0, 9));
    hostile.attributes = vec![
        text("address", "javascript:document.title='run'"),
        text("<b>key</b>", "<script>document.title='run'</script>"),
        text("page", "https://example.com/?a=<b>"),
        text("long", &"x".repeat(60_000)),
    ];
    send(&node, "<u>shop</u>", vec![hostile]).await;
    for view in ["", "&view=flame", "&view=events"] {
        let address = format!("{}/?trace={}{view}", node.http_url(), hex(&TRACE));
        browser.open(&address).await.unwrap();
        for expected in [name, "<u>shop</u>", "<b>key</b>", "javascript:document.title='run'"] {
            browser.text(expected).await.unwrap();
        }
        let links = "return [...document.querySelectorAll('.details a')].map((link) => link.getAttribute('href'))";
        let links = browser.run(links, &[]).await.unwrap();
        assert_eq!(
            links,
            json!(["?service=%3Cu%3Eshop%3C/u%3E", "https://example.com/?a=<b>"])
        );
        let injected = "return document.querySelectorAll('main img, main script, main b b, main u').length";
        assert_eq!(browser.run(injected, &[]).await.unwrap(), json!(0));
    }
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_keyboard_leads_to_an_attribute_and_back() {
    let (node, browser, _fixture) = open_shop("ui::keyboard", Options::default()).await;
    browser.open(&node.http_url()).await.unwrap();
    browser.until("document.querySelector('.traces a')").await.unwrap();
    // Focus must be visible: by the element's outline, or in a list by that of the selected row.
    let is_focus_visible = "return (() => { const one = document.activeElement; \
                   const row = document.getElementById(one.getAttribute('aria-activedescendant')); \
                   return [one, row].some((each) => each && getComputedStyle(each).outlineStyle !== 'none'); })()";
    let mut steps = 0;
    while browser
        .run(
            "return !document.activeElement.matches('.traces a') || !document.activeElement.innerText.includes('checkout')",
            &[],
        )
        .await
        .unwrap()
        == json!(true)
    {
        browser.keys(key::TAB).await.unwrap();
        assert_eq!(
            browser.run(is_focus_visible, &[]).await.unwrap(),
            json!(true),
            "after {steps} steps"
        );
        steps += 1;
        assert!(steps < 100, "no trace can be reached");
    }
    browser.keys(key::ENTER).await.unwrap();
    browser
        .until("document.activeElement.matches('[role=treegrid]')")
        .await
        .unwrap();
    // Go to the first row, because a failed span would be selected initially.
    browser.keys(key::HOME).await.unwrap();
    browser.keys(key::DOWN).await.unwrap();
    let row = browser
        .until(&format!(
            "(() => {{ const row = {SELECTED}; return row && [row.role, row.ariaLevel, row.ariaLabel.split(',')[0]] }})()"
        ))
        .await
        .unwrap();
    assert_eq!(row[0], json!("row"));
    assert_eq!(row[1], json!("2"), "{row}");
    assert_eq!(browser.run(is_focus_visible, &[]).await.unwrap(), json!(true));
    browser.keys(key::ENTER).await.unwrap();
    browser
        .until("document.activeElement.matches('.attribute')")
        .await
        .unwrap();
    assert_eq!(browser.run(is_focus_visible, &[]).await.unwrap(), json!(true));
    browser.keys(key::ESCAPE).await.unwrap();
    browser
        .until("document.activeElement.matches('[role=treegrid]')")
        .await
        .unwrap();
    browser.run("history.back()", &[]).await.unwrap();
    browser.text("Newest traces").await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn an_incomplete_trace_explains_its_gaps() {
    let settings = json!({"limits": {"defaults": {"trace_bytes_max": "64KB"}}});
    let (node, browser, _fixture) = open_node("ui::missing", settings, Options::default()).await;
    let start = now() - 10_000 * MILLI;
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    // Each half is under the limit, and is flushed before the other arrives.
    for half in 0..2 {
        let spans = (0..40).map(|at| {
            let mut one = span((half * 100 + at + 2, 1), &format!("part {half} {at}"), start, (0, 5));
            one.attributes = vec![text("text", &"v".repeat(1000))];
            one
        });
        send(&node, "shop", spans.collect()).await;
        while !tempo.has_stored_all().await.unwrap() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    open_trace(&node, &browser, &TRACE).await;
    browser.text("This trace is not whole").await.unwrap();
    browser.text("trace exceeds max size").await.unwrap();
    browser.text("parent not received").await.unwrap();
    browser.text("Critical path").await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_message_leads_to_its_consumer_and_back() {
    let (node, browser, _fixture) = open_shop("ui::links", Options::default()).await;
    open_trace(&node, &browser, &shop::trace_id(7)).await;
    browser.keys("f").await.unwrap();
    browser.keys("publish").await.unwrap();
    browser.text("1 found").await.unwrap();
    browser.keys(key::ENTER).await.unwrap();
    let link = "[...document.querySelectorAll('.details section a')].find((one) => one.innerText.includes";
    browser
        .until(&format!(
            "{link}('mailer order.placed process'))?.click() ?? document.title.startsWith('mailer')"
        ))
        .await
        .unwrap();
    let back = format!(
        "{link}('{}'))?.click() ?? document.title.startsWith('frontend')",
        &hex(&shop::trace_id(7))[..8]
    );
    browser.until(&back).await.unwrap();
    browser
        .until(&format!("{SELECTED}?.ariaLabel.includes('order.placed publish')"))
        .await
        .unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_map_leads_to_neighbours_and_then_to_traces() {
    let (node, browser, _fixture) = open_shop("ui::map", Options::default()).await;
    let address = format!("{}/?map=rootName+%3D+%22POST+/checkout%22&since=1h", node.http_url());
    browser.open(&address).await.unwrap();
    // Frontend, checkout, the four services that checkout calls, and a database.
    browser
        .until("document.querySelectorAll('[aria-busy=false] .service-node').length === 7")
        .await
        .unwrap();
    browser.text("4 %").await.unwrap();
    browser.click(".service-node[title=payment]").await.unwrap();
    browser
        .until("document.querySelectorAll('.service-node').length === 2")
        .await
        .unwrap();
    browser.click(".service-node[aria-current]").await.unwrap();
    browser
        .until("location.search.includes('q=') && document.querySelector('.row')")
        .await
        .unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_comparison_selects_the_slow_span_although_the_usual_trace_has_a_late_consumer() {
    const USUAL: [u8; 16] = [0xcd; 16];
    let (node, browser, _fixture) = open_node("ui::late_consumer", json!({}), Options::default()).await;
    let start = now() - 60_000 * MILLI;
    let request = |end| {
        vec![
            span((1, 0), "order", start, (0, end)),
            span((2, 1), "charge", start, (10, end)),
        ]
    };
    let mut usual = request(200);
    usual.push(span((3, 1), "ship", start, (2_000, 2_400)));
    usual.iter_mut().for_each(|span| span.trace_id = USUAL.to_vec());
    send(&node, "shop", [usual, request(2_200)].concat()).await;
    let address = format!("{}/?trace={}&with={}", node.http_url(), hex(&TRACE), hex(&USUAL));
    browser.open(&address).await.unwrap();
    let selected = "document.querySelector('.pair-row[aria-selected=true]')?.innerText";
    let text = browser.until(selected).await.unwrap();
    assert!(text.as_str().unwrap().contains("charge"), "{text}");
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn trace_screens_have_enough_contrast_in_both_themes() {
    for dark in [false, true] {
        let options = Options { dark, size: None };
        let (node, browser, _fixture) = open_shop("ui::trace_contrast", options).await;
        let slow = (0..shop::ORDERS).find(|order| shop::is_slow(*order)).unwrap();
        let (slow, usual, failed) = (
            hex(&shop::trace_id(slow)),
            hex(&shop::trace_id(0)),
            hex(&shop::trace_id(24)),
        );
        for (address, expected) in [
            (format!("?trace={slow}&find=orders"), ".note:not(:empty)"),
            (format!("?trace={failed}"), ".row.failed"),
            (format!("?trace={slow}&with={usual}"), ".pair-row.row"),
            ("?map&since=1h".to_owned(), ".calls td"),
            (format!("?trace={}", "1".repeat(32)), ".absent h1"),
        ] {
            browser.open(&format!("{}/{address}", node.http_url())).await.unwrap();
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_dropped_file_is_shown_and_not_stored() {
    let (node, browser, _fixture) = open_node("ui::file", json!({}), Options::default()).await;
    browser.open(&format!("{}/?file", node.http_url())).await.unwrap();
    browser.text("Drop a file").await.unwrap();
    let drop_file = async |text: String| {
        let script = "const dataTransfer = new DataTransfer();
            dataTransfer.items.add(new File([arguments[0]], 'saved.json'));
            document.body.dispatchEvent(new DragEvent('drop', { dataTransfer, bubbles: true, cancelable: true }));";
        browser.run(script, &[json!(text)]).await.unwrap();
    };
    let saved = |trace: &str| json!({"traceId": trace, "id": "1", "name": format!("call {trace}"), "timestamp": 1e15, "duration": 9});
    drop_file(json!([saved("a"), saved("b")]).to_string()).await;
    browser.text("2 traces in saved.json, not stored").await.unwrap();
    browser.click("tbody tr:last-child a").await.unwrap();
    browser
        .until(&format!("{SELECTED}?.textContent.includes('call b')"))
        .await
        .unwrap();
    drop_file(json!([saved("c")]).to_string()).await;
    browser
        .until(&format!("{SELECTED}?.textContent.includes('call c')"))
        .await
        .unwrap();
    assert_eq!(browser.console_errors().await.unwrap(), Vec::<String>::new());
    drop_file("hello".to_owned()).await;
    browser.text("this is not JSON").await.unwrap();
    let errors = browser.console_errors().await.unwrap();
    assert!(errors.iter().all(|error| error.contains("400")), "{errors:?}");
    browser.open(&format!("{}/?trace=c", node.http_url())).await.unwrap();
    browser.text("No span of this trace is here").await.unwrap();
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_shown_spans_of_a_trace_beyond_its_size_limit_are_downloaded() {
    let settings = json!({"limits": {"defaults": {"trace_bytes_max": "10KB"}}});
    let (node, browser, _fixture) = open_node("ui::download", settings, Options::default()).await;
    let start = now() - 60_000 * MILLI;
    // Each import is below the limit.
    for ids in [1..8, 8..15] {
        let spans = ids.map(|id| span((id, id - 1), &"x".repeat(1000), start, (0, 9)));
        import(&node, vec![of_service("batch", spans.collect())]).await;
    }
    open_trace(&node, &browser, &TRACE).await;
    browser.text("trace exceeds max size").await.unwrap();
    let intercept =
        "URL.createObjectURL = (file) => (file.text().then((text) => (window.downloaded = JSON.parse(text))), '#')";
    browser.run(intercept, &[]).await.unwrap();
    browser
        .run("HTMLAnchorElement.prototype.click = () => {}", &[])
        .await
        .unwrap();
    press(&browser, "button", "Download").await;
    let spans = "window.downloaded?.batches.flatMap((one) => one.scopeSpans).flatMap((one) => one.spans).length";
    let saved = browser.until(spans).await.unwrap();
    let heading = value(&browser, "document.querySelector('.trace-head').innerText").await;
    assert!(
        heading.as_str().unwrap().contains(&format!("{saved} spans")),
        "{saved} of {heading}"
    );
    browser.text("The file is not the whole trace").await.unwrap();
    browser.end().await.unwrap();
}
