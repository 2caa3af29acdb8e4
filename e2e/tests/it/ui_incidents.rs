//! Tests that all screens and links show the same incidents with the same figures, during two consecutive faults.
//!
//! The node's clock stands still while the browser looks. All times are seconds after the first request.

use std::ops::Range;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use serde_json::{Value, json};
use vivace_e2e::browser::{self, Browser, Options};
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::process::Node;
use vivace_e2e::shop::of_service;

use crate::faked_clock::FakedClock;
use crate::fixture::{eventually, fixture};
use crate::ui::LOW_CONTRAST_TEXTS;
use crate::ui_causes::{text_of, value, visit};
use crate::ui_trace::{MILLI, now, span};

const SECOND: u64 = 1_000 * MILLI;
/// Requests to `pay` fail, and later those to `stock` are slow. Each gets one request in two seconds.
const FAILING: Range<u64> = 1_226..1_490;
const SLOW: Range<u64> = 1_621..1_891;
const STEP: u64 = 30;
/// The state, the time and the impact on each card, the oldest incident first.
const CARDS: &str = "[...document.querySelectorAll('.cause')].map((card) => ({ \
    id: card.querySelector('h2 a')?.search.match(/incident=([^&]*)/)[1] ?? '', \
    state: card.querySelector('.badge').textContent, \
    figures: card.querySelector('header .soft').textContent + ' ' + card.querySelector('.impact').textContent \
  })).sort((a, b) => a.id.localeCompare(b.id))";

struct Drill {
    node: Node,
    browser: Browser,
    clock: FakedClock,
    start_unix_seconds: u64,
    time: u64,
    /// The id of each incident when it was first seen.
    first_ids: Vec<String>,
}

/// The spans of `web`, and the one of the service that it calls.
fn request(start_unix_seconds: u64, at: u64) -> [(&'static str, Span); 3] {
    let is_payment = at.is_multiple_of(2);
    let millis = if !is_payment && SLOW.contains(&at) { 900 } else { 10 };
    let status = (is_payment && FAILING.contains(&at)).then(|| Status {
        code: StatusCode::Error as i32,
        message: "card network is down".to_owned(),
    });
    let nested = |id: u32, name: &str, kind: SpanKind| Span {
        trace_id: [1, at].map(u64::to_be_bytes).concat(),
        kind: kind as i32,
        status: status.clone(),
        ..span(
            (id, id - 1),
            name,
            (start_unix_seconds + at) * SECOND,
            (u64::from(id), millis + 6 - u64::from(id)),
        )
    };
    let callee = if is_payment { "pay" } else { "stock" };
    [
        ("web", nested(1, &format!("GET /{callee}"), SpanKind::Server)),
        ("web", nested(2, "call", SpanKind::Client)),
        (callee, nested(3, "Handle", SpanKind::Server)),
    ]
}

impl Drill {
    async fn send(&self, seconds: Range<u64>) {
        let spans = seconds.flat_map(|at| request(self.start_unix_seconds, at));
        let resource_spans = spans.map(|(service, span)| of_service(service, vec![span])).collect();
        let mut otlp = Otlp::grpc(&self.node.otlp_grpc_url(), None).unwrap();
        let reply = otlp.export(ExportTraceServiceRequest { resource_spans }).await;
        assert_eq!(reply, Reply::Accepted);
    }

    /// Detection runs at each step, because of a scrape.
    async fn run_until(&mut self, end: u64) {
        let tempo = Tempo::new(&self.node.http_url(), None).unwrap();
        while self.time < end {
            self.send(self.time..self.time + STEP).await;
            self.time += STEP;
            self.clock.stop_at(self.start_unix_seconds + self.time);
            tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;
            tempo.get("/metrics/changes", "*/*").await.unwrap();
        }
        eventually("a run of detection", 90, async || {
            let listing: Value = tempo.json("/api/incidents", &[]).await.unwrap();
            listing["detection"]["lastRun"] == self.start_unix_seconds + end
        })
        .await;
    }

    async fn cards(&self) -> Vec<Value> {
        let script = format!("((all) => all.length && all)({CARDS})");
        serde_json::from_value(self.browser.until(&script).await.unwrap()).unwrap()
    }

    /// Home must show these states, and every link must lead to the same cards.
    async fn assert_one_story(&mut self, states: &[&str]) {
        visit(
            &self.node,
            &self.browser,
            &format!("start={}", self.start_unix_seconds + 900),
        )
        .await;
        let home = self.cards().await;
        assert_eq!(Vec::from_iter(home.iter().map(|card| &card["state"])), states);
        for (at, card) in home.iter().enumerate() {
            let fault = [FAILING, SLOW][at].clone();
            let affected = (fault.start..fault.end.min(self.time)).step_by(2).count();
            let harm = ["failed", "slow"][at];
            let impact = format!("100 % {harm}: {affected} of {affected} requests");
            assert!(card["figures"].as_str().unwrap().ends_with(&impact), "{card}: {impact}");

            self.first_ids
                .extend((at == self.first_ids.len()).then(|| card["id"].as_str().unwrap().to_owned()));
            visit(&self.node, &self.browser, &format!("incident={}", self.first_ids[at])).await;
            assert_eq!(self.cards().await, std::slice::from_ref(card));
            let overflows = "document.documentElement.scrollWidth > innerWidth";
            assert_eq!(value(&self.browser, overflows).await, false);
            assert_eq!(self.browser.run(LOW_CONTRAST_TEXTS, &[]).await.unwrap(), json!([]));

            let links =
                "[...new Set([...document.querySelectorAll('main a[href^=\"?\"]')].map((link) => link.search))]";
            let links: Vec<String> = serde_json::from_value(value(&self.browser, links).await).unwrap();
            assert!(links.len() >= 5, "{links:?}");
            for link in links {
                visit(&self.node, &self.browser, &link[1..]).await;
                if link.contains("trace=") {
                    text_of(&self.browser, ".row", "Handle").await;
                    continue;
                }
                let shown = self.cards().await;
                let is_same = shown.contains(card) && shown.iter().all(|one| home.contains(one));
                assert!(is_same, "{link}: {shown:?} instead of {home:?}");
                if link.starts_with("?q=") {
                    self.browser.text(&format!("{affected} traces")).await.unwrap();
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and libfaketime"]
async fn every_link_has_the_same_figures_while_incidents_are_pending_open_and_resolved() {
    browser::installed().unwrap();
    let fixture = fixture("ui::incidents", json!({}));
    let start_unix_seconds = (now() / SECOND / 60 - 40) * 60;
    let time = 1_080;
    let clock = FakedClock::new(&fixture);
    clock.stop_at(start_unix_seconds + time);
    let phone = Options {
        dark: false,
        size: Some((390, 800)),
    };
    let mut drill = Drill {
        node: clock.start(&fixture).await,
        browser: Browser::start(fixture.scratch.path(), phone).await.unwrap(),
        clock,
        start_unix_seconds,
        time,
        first_ids: Vec::new(),
    };
    drill.send(0..time).await;
    let looks: [(u64, &[&str]); 6] = [
        (1_260, &["Pending"]),
        (1_440, &["Open"]),
        (1_680, &["Open, recovering", "Pending"]),
        (1_830, &["Resolved", "Open"]),
        (2_040, &["Resolved", "Open, recovering"]),
        (2_220, &["Resolved", "Resolved"]),
    ];
    for (time, states) in looks {
        drill.run_until(time).await;
        drill.assert_one_story(states).await;
    }
    drill.browser.end().await.unwrap();
}
