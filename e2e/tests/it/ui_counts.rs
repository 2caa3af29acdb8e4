//! Follows the link of every count in the web UI, in a real Chromium, and expects the same count there.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use serde_json::{Value, json};
use vivace_e2e::browser::Options;
use vivace_e2e::client::{Otlp, Reply};
use vivace_e2e::shop::{of_service, text};

use crate::ui::open_node;
use crate::ui_causes::{text_of, value, visit};
use crate::ui_trace::{MILLI, now, span};

/// 30 requests in which `web` calls `cart`, which asks its database. Every fifth fails there, and the others have `trace_state`.
fn traces(trace_state: &str) -> ExportTraceServiceRequest {
    let mut resource_spans = Vec::new();
    for request in 1..=30_u64 {
        let start = now() - (60 + request) * 1_000 * MILLI;
        let has_failed = request % 5 == 0;
        let step = |id: u32, kind: SpanKind, name: &str| Span {
            trace_id: u128::from(request).to_be_bytes().into(),
            kind: kind as i32,
            trace_state: if has_failed { "" } else { trace_state }.to_owned(),
            status: has_failed.then(|| Status {
                code: StatusCode::Error as i32,
                message: format!("row {request} is locked"),
            }),
            ..span((id, id - 1), name, start, (u64::from(id), 20 - u64::from(id)))
        };
        let mut select = step(4, SpanKind::Client, "SELECT");
        select.attributes = vec![
            text("db.system.name", "mysql"),
            text("db.query.text", &format!("SELECT * FROM carts WHERE id = {request}")),
        ];
        resource_spans.push(of_service(
            "web",
            vec![step(1, SpanKind::Server, "Home"), step(2, SpanKind::Client, "Get")],
        ));
        resource_spans.push(of_service("cart", vec![step(3, SpanKind::Server, "Get"), select]));
    }
    ExportTraceServiceRequest { resource_spans }
}

async fn assert_counts_agree(test: &str, settings: Value, trace_state: &str, requests: &str) {
    let (node, browser, _fixture) = open_node(test, settings, Options::default()).await;
    assert_eq!(
        Otlp::grpc(&node.otlp_grpc_url(), None)
            .unwrap()
            .export(traces(trace_state))
            .await,
        Reply::Accepted
    );
    for screen in ["", "service=cart", "service=cart&endpoint=Get", "map"] {
        visit(&node, &browser, screen).await;
        text_of(&browser, "a.count", requests).await;
        if screen != "map" {
            text_of(&browser, ".error-groups a.count", "6").await;
        }
        let links = value(&browser, "[...document.querySelectorAll('a.count')].map(({ href, innerText }) => ({ href, count: parseInt(innerText) }))").await;
        for link in links.as_array().unwrap() {
            browser.open(link["href"].as_str().unwrap()).await.unwrap();
            let found = text_of(&browser, ".matches", "matching").await;
            assert!(
                found.starts_with(&format!("{} matching", link["count"])),
                "{screen}: {link} shows {found}"
            );
        }
    }
    browser.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn counts_agree_with_and_without_sampling() {
    assert_counts_agree("ui::counts", json!({}), "", "30").await;
    assert_counts_agree("ui::sampled_counts", json!({}), "ot=th:c", "102").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn counts_agree_in_a_view() {
    let grant = json!({"name": "team", "anonymous": true, "roles": ["read", "write"], "spans": r#"{ resource.service.name = "cart" }"#});
    assert_counts_agree(
        "ui::viewed_counts",
        json!({"access": {"grants": [grant]}}),
        "ot=th:c",
        "102",
    )
    .await;
}

/// `gate` has no environment, and calls `books` in two. Only some pods of `books` have the preferred attributes.
fn mixed_deployments() -> ExportTraceServiceRequest {
    let deployments: [(u64, &[(&str, &str)]); 4] = [
        (
            3,
            &[
                ("k8s.pod.name", "web-1"),
                ("service.version", "2.0"),
                ("container.image.tag", "latest"),
            ],
        ),
        (5, &[("container.image.tag", "latest")]),
        (7, &[("k8s.pod.name", "web-5d8f7c9b6-x2k4q")]),
        (
            11,
            &[
                ("deployment.environment.name", "prod"),
                ("container.image.tag", "latest"),
            ],
        ),
    ];
    let mut resource_spans = Vec::new();
    for (requests, attributes) in deployments {
        for request in 0..requests {
            let step = |id: u32, kind: SpanKind| Span {
                trace_id: u128::from(100 * requests + request).to_be_bytes().into(),
                kind: kind as i32,
                ..span((id, id - 1), "Get", now() - 60_000 * MILLI, (0, 9))
            };
            resource_spans.push(of_service(
                "gate",
                vec![step(1, SpanKind::Server), step(2, SpanKind::Client)],
            ));
            let mut books = of_service("books", vec![step(3, SpanKind::Server)]);
            let common = [
                ("service.name", "books"),
                ("host.name", "node-1"),
                ("deployment.environment", "stage"),
            ];
            let all = common.iter().chain(attributes).map(|(key, value)| text(key, value));
            books.resource.as_mut().unwrap().attributes = all.collect();
            resource_spans.push(books);
        }
    }
    for gate in resource_spans.iter_mut().step_by(2) {
        gate.resource.as_mut().unwrap().attributes = vec![text("service.name", "gate")];
    }
    ExportTraceServiceRequest { resource_spans }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn pods_releases_and_callers_of_an_environment_open_what_they_count() {
    let (node, browser, _fixture) = open_node("ui::mixed_counts", json!({}), Options::default()).await;
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_eq!(otlp.export(mixed_deployments()).await, Reply::Accepted);
    for (table, name, count) in [
        ("pods", "web-1", 3),
        ("pods", "node-1", 5),
        ("releases", "latest", 5),
        ("releases", "5d8f7c9b6", 7),
        ("calls", "gate", 15),
    ] {
        visit(&node, &browser, "service=books&env=stage&since=1h").await;
        let row = format!(
            "[...document.querySelectorAll('.{table} tr')].find((row) => row.cells[0].innerText.includes('{name}'))"
        );
        let click = format!("((link) => link && !link.click() && link.innerText)({row}?.querySelector('a.count'))");
        assert_eq!(browser.until(&click).await.unwrap(), count.to_string(), "{name}");
        let found = text_of(&browser, ".matches", "matching").await;
        assert!(found.starts_with(&format!("{count} matching")), "{name}: {found}");
    }
    browser.end().await.unwrap();
}
