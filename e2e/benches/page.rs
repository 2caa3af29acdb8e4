//! Benchmark of the web UI's load times: `cargo bench -p vivace-e2e --bench page`.
//!
//! A node holds the [`shop`] and one trace of [`SPANS`] spans. A headless Chromium without a GPU runs on the same
//! cores. For each screen the benchmark reports first paint, time until fully drawn, API requests, DOM elements, and
//! heap size after garbage collection. Values are medians of [`LOADS`] page loads, after one uncounted load with an
//! empty cache. It then measures [`FRAMES`] frames of scrolling through the long trace. No result is asserted.
//! `VIVACE_BIN` names the binary (default: the newest build).

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::{Value, json};
use vivace_e2e::browser::{Browser, Options};
use vivace_e2e::client::{Otlp, Reply, hex};
use vivace_e2e::process::{Node, NodeOptions, Scratch, vivace_bin};
use vivace_e2e::shop::{of_service, shop, trace_id};

const SPANS: u32 = 50_000;
const LOADS: usize = 8;
const FRAMES: u32 = 200;
const LONG_TRACE_ID: [u8; 16] = [7; 16];
/// Spans per request.
const BATCH: u32 = 5_000;

/// A screen, the condition that shows it fully drawn, and its budget in milliseconds.
const SCREENS: &[(&str, &str, &str, u32)] = &[
    (
        "home",
        "?",
        "document.querySelectorAll('.services tr').length > 5 && document.querySelector('.overview[aria-busy=false]') && document.querySelector('.line.p99')",
        300,
    ),
    ("search", "?q=%7B+%7D", "document.querySelector('.row.found')", 300),
    (
        "trace, 14 spans",
        "?trace=SHORT",
        "document.querySelectorAll('[role=treegrid] [role=row]').length > 10",
        200,
    ),
    (
        "trace, 50,000 spans",
        "?trace=LONG",
        "document.querySelectorAll('[role=treegrid] [role=row]').length > 10",
        1500,
    ),
    ("map", "?map", "document.querySelector('tbody tr')", 300),
    (
        "comparison",
        "?trace=SHORT&with=SLOW",
        "document.querySelectorAll('[role=row], tbody tr').length > 1",
        300,
    ),
    ("status", "?status", "document.querySelector('tbody tr')", 300),
];

fn main() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(run())
}

async fn run() -> anyhow::Result<()> {
    let scratch = Scratch::new("bench-page")?;
    let options = NodeOptions {
        bin: vivace_bin()?,
        data_dir: scratch.dir("data")?,
        log_dir: scratch.path().to_path_buf(),
        settings: json!({}),
    };
    let node = Node::start(&options).await?;
    let now = u64::try_from(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_nanos())?;
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None)?;
    let batches = (0..SPANS).step_by(BATCH as usize).map(|first| long_trace(now, first));
    for request in [shop(now)].into_iter().chain(batches) {
        let reply = otlp.export(request).await;
        if reply != Reply::Accepted {
            bail!("not accepted: {reply:?}");
        }
    }
    println!(
        "{:22}{:>8}{:>8}{:>8}{:>10}{:>10}{:>8}",
        "", "paint", "drawn", "budget", "requests", "elements", "MB"
    );
    for (name, address, drawn, budget) in SCREENS {
        let address = address
            .replace("SHORT", &hex(&trace_id(2)))
            .replace("SLOW", &hex(&trace_id(19)))
            .replace("LONG", &hex(&LONG_TRACE_ID));
        let url = format!("{}/{address}", node.http_url());
        let measured = measure(&scratch, &url, drawn)
            .await
            .with_context(|| (*name).to_owned())?;
        let [paint, drawn, requests, elements, heap] = measured;
        println!("{name:22}{paint:>8.0}{drawn:>8.0}{budget:>8}{requests:>10}{elements:>10}{heap:>8.1}");
    }
    scroll(&scratch, &format!("{}/?trace={}", node.http_url(), hex(&LONG_TRACE_ID))).await?;
    node.stop().await
}

/// One batch of the long trace, starting at span `first`. The spans form groups of ten below the root.
fn long_trace(now_ns: u64, first: u32) -> ExportTraceServiceRequest {
    let id = |number: u32| u64::from(number + 1).to_be_bytes().to_vec();
    let spans = (first..first + BATCH).map(|number| Span {
        trace_id: LONG_TRACE_ID.to_vec(),
        span_id: id(number),
        parent_span_id: match number {
            0 => Vec::new(),
            _ if number % 10 == 0 => id(0),
            _ => id(number - number % 10),
        },
        name: format!("step {}", number % 97),
        start_time_unix_nano: now_ns - 60_000_000_000 + u64::from(number) * 1_000_000,
        end_time_unix_nano: now_ns - 60_000_000_000
            + if number == 0 {
                60_000_000_000
            } else {
                u64::from(number) * 1_000_000 + 900_000
            },
        ..Span::default()
    });
    ExportTraceServiceRequest {
        resource_spans: vec![of_service("batch", spans.collect())],
    }
}

/// Returns first paint (ms), time until fully drawn (ms), API requests, DOM elements and heap size (MB).
async fn measure(scratch: &Scratch, url: &str, drawn: &str) -> anyhow::Result<[f64; 5]> {
    let browser = Browser::start(scratch.path(), Options::default()).await?;
    let watch = format!(
        "const poll = () => {{ if (document.body && ({drawn})) requestAnimationFrame(() => (window.drawn = performance.now())); \
         else requestAnimationFrame(poll) }}; poll()"
    );
    browser
        .devtools("Page.addScriptToEvaluateOnNewDocument", &json!({"source": watch}))
        .await?;
    let mut samples = Vec::new();
    for _ in 0..=LOADS {
        browser.open(url).await?;
        browser.until("window.drawn").await?;
        browser.devtools("HeapProfiler.collectGarbage", &json!({})).await?;
        let read = "const paint = performance.getEntriesByName('first-paint')[0]; \
                    const requests = performance.getEntriesByType('resource').filter(({ name }) => name.includes('/api/')); \
                    return [paint?.startTime ?? 0, window.drawn, requests.length, document.querySelectorAll('*').length, \
                    performance.memory.usedJSHeapSize / 1e6]";
        let read = browser.run(read, &[]).await?;
        samples.push(
            read.as_array()
                .context("the script returned no array")?
                .iter()
                .map(|one| one.as_f64().unwrap_or(0.0))
                .collect::<Vec<_>>(),
        );
    }
    browser.end().await?;
    samples.remove(0);
    Ok(std::array::from_fn(|column| {
        let mut values: Vec<f64> = samples.iter().map(|sample| sample[column]).collect();
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    }))
}

async fn scroll(scratch: &Scratch, url: &str) -> anyhow::Result<()> {
    let browser = Browser::start(scratch.path(), Options::default()).await?;
    browser.open(url).await?;
    browser
        .until("document.querySelectorAll('[role=treegrid] [role=row]').length > 10")
        .await?;
    // Wait until the page has finished its work after drawing the trace.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let script = "const list = document.querySelector('[role=treegrid]'); const times = []; let last = performance.now(); \
                  const frame = (now) => { times.push(now - last); last = now; list.scrollTop += 240; \
                  if (times.length <= arguments[0]) requestAnimationFrame(frame); else window.frames200 = times.slice(1).sort((a, b) => a - b) }; \
                  requestAnimationFrame(frame)";
    browser.run(script, &[json!(FRAMES)]).await?;
    let times = browser.until("window.frames200").await?;
    let at = |part: f64| {
        times[((f64::from(FRAMES) - 1.0) * part) as usize]
            .as_f64()
            .unwrap_or(0.0)
    };
    println!(
        "{FRAMES} frames of scrolling, ms: median {:.0}, 95 % {:.0}, longest {:.0} (budget 17, 34, 50)",
        at(0.5),
        at(0.95),
        at(1.0)
    );
    let elements: Value = browser.run("return document.querySelectorAll('*').length", &[]).await?;
    println!("elements after scrolling: {elements} (budget 1500)");
    browser.end().await
}
