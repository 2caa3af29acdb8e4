//! Tests of the load generator against a test server with scripted responses.

use std::sync::Arc;
use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use backend::ingest::IngestOutcome;
use commands::load::report::LoadTotals;
use commands::load::template::Templates;
use commands::load::{LoadEnd, Plan, Protocol, Report, run};

use crate::test_server::{TestServer, open};

fn plan(server: &TestServer, protocol: Protocol, spans: u64) -> Plan {
    Plan {
        endpoint: if protocol == Protocol::Grpc {
            server.grpc
        } else {
            server.http
        },
        protocol,
        rate: None,
        until: LoadEnd::Spans(spans),
        connections: 2,
        in_flight: if protocol == Protocol::Grpc { 2 } else { 1 },
        tenant: None,
        authorization: None,
        encryption: None,
        retry_for: Duration::from_secs(20),
    }
}

async fn send(server: &TestServer, plan: &Plan) -> Report {
    let _ = server;
    run(plan, Arc::new(Templates::new(1)), &Arc::new(LoadTotals::default())).await
}

#[tokio::test]
async fn everything_is_acknowledged_over_both_transports() {
    let server = open("limits: {defaults: {ingest_rate: 1GB, ingest_burst: 1GB}}").await;
    for protocol in [Protocol::Grpc, Protocol::Http] {
        server.recorder.taken.lock().clear();
        let report = send(&server, &plan(&server, protocol, 2_000)).await;
        assert_eq!((report.spans_failed, report.retries, report.last_failure), (0, 0, None));
        assert!(
            (2_000..2_600).contains(&report.spans_acknowledged),
            "{}",
            report.spans_acknowledged
        );
        assert_eq!(server.taken().len() as u64, report.requests);
        let bytes: usize = server.taken().iter().map(|(_, body)| body.len()).sum();
        assert_eq!(bytes as u64, report.bytes);
    }
}

#[tokio::test]
async fn the_rate_is_not_exceeded() {
    let server = open("").await;
    let slow = Plan {
        rate: Some(3_000.0),
        ..plan(&server, Protocol::Grpc, 1_500)
    };
    let report = send(&server, &slow).await;
    // Five requests of 300 spans, the last due after 0.4 s.
    assert!(report.seconds >= 0.39, "{report}");
    assert_eq!(report.spans_failed, 0);
}

#[tokio::test]
async fn throttling_is_waited_out_and_counted() {
    let server = open("").await;
    server.answer(Err(ApiError::throttled("later", Duration::from_millis(50))));
    let (recorder, wanted) = (server.recorder.clone(), 6);
    // Stop throttling after a few refusals.
    tokio::spawn(async move {
        while recorder.taken.lock().len() < wanted {
            tokio::task::yield_now().await;
        }
        *recorder.answer.lock() = None;
    });
    for protocol in [Protocol::Grpc, Protocol::Http] {
        let report = send(&server, &plan(&server, protocol, 600)).await;
        assert_eq!(report.spans_failed, 0, "{report}");
        if protocol == Protocol::Grpc {
            assert!(report.throttled >= 1 && report.retries >= report.throttled, "{report}");
        }
    }
}

#[tokio::test]
async fn permanent_errors_are_not_retried() {
    let server = open("").await;
    server.answer(Err(ApiError::new(Kind::Rejected, "broken")));
    for protocol in [Protocol::Grpc, Protocol::Http] {
        let report = send(&server, &plan(&server, protocol, 600)).await;
        assert_eq!((report.spans_acknowledged, report.retries), (0, 0));
        assert!(report.spans_failed >= 600 && report.last_failure.unwrap().contains("broken"));
    }
}

#[tokio::test]
async fn spans_rejected_in_partial_success_are_counted_separately() {
    let server = open("").await;
    server.answer(Ok(IngestOutcome {
        accepted_spans: 290,
        rejected_spans: 10,
        message: "ten".into(),
        ..IngestOutcome::default()
    }));
    let report = send(&server, &plan(&server, Protocol::Grpc, 300)).await;
    assert_eq!(report.spans_rejected, 10 * report.requests);
    assert_eq!(report.spans_failed, 0);
}

#[tokio::test]
async fn a_refused_connection_is_reported_at_the_first_retry() {
    let server = open("").await;
    let closed_port = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let plan = Plan {
        endpoint: closed_port.local_addr().unwrap(),
        retry_for: Duration::from_secs(3600),
        ..plan(&server, Protocol::Grpc, 300)
    };
    drop(closed_port);
    let tally = Arc::new(LoadTotals::default());
    let reason = tokio::select! {
        report = run(&plan, Arc::new(Templates::new(1)), &tally) => panic!("the run ended first: {report}"),
        reason = tally.first_retry() => reason,
    };
    assert!(reason.contains("refused"), "{reason}");
}

#[tokio::test]
async fn connections_that_reach_their_age_cost_no_retry() {
    let server = open("{listen: {connection_age_max: 1s}, limits: {defaults: {ingest_rate: 1GB}}}").await;
    for protocol in [Protocol::Grpc, Protocol::Http] {
        let busy = Plan {
            until: LoadEnd::Elapsed(Duration::from_secs(2)),
            rate: Some(30_000.0),
            ..plan(&server, protocol, 0)
        };
        server.recorder.taken.lock().clear();
        let report = send(&server, &busy).await;
        assert_eq!((report.spans_failed, report.retries), (0, 0));
        assert_eq!(server.taken().len() as u64, report.requests);
    }
}
