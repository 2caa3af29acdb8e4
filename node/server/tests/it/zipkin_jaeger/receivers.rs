//! Zipkin's and Jaeger's ingest protocols, and Jaeger's sampling strategies.

use std::sync::Arc;

use ports::receiver::datagram::{self, UdpListener};
use ports::receiver::sampling::Sampling;
use serde_json::{Value, json};
use settings::receivers::SamplingSettings;
use tokio::sync::Notify;

use super::{
    JSON, POST_SPANS, REPORT, SETTINGS, STRATEGY, THRIFT, example, ids, send_datagram, start, status_and_text, until,
};
use crate::test_server::{compressed, open};

#[tokio::test]
async fn every_receiver_stores_its_example() {
    let node = start(SETTINGS).await;
    for (url, content_type, name) in [
        ("zipkin/api/v2/spans", "text/plain", "zipkin_json/v2"),
        ("zipkin/api/v1/spans", JSON, "zipkin_json/v1"),
        ("zipkin/api/v1/spans", THRIFT, "zipkin_thrift/seed-0"),
        (
            "zipkin/zipkin/api/v2/spans",
            "application/x-protobuf",
            "zipkin_protobuf/seed-0",
        ),
        (
            "jaeger-http/api/traces?format=jaeger.thrift",
            "application/x-thrift; charset=utf-8",
            "jaeger_thrift/batch",
        ),
    ] {
        let request = node.post(url, content_type, compressed("gzip", &example(name)));
        assert_eq!(
            status_and_text(request.header("content-encoding", "gzip")).await,
            (202, String::new()),
            "{name}"
        );
    }
    assert_eq!(
        node.call("zipkin", REPORT, &example("zipkin_protobuf/seed-0"))
            .await
            .code,
        "0"
    );
    assert_eq!(
        node.call("jaeger-grpc", POST_SPANS, &example("jaeger_protobuf/post-spans"))
            .await
            .code,
        "0"
    );
    for protocol in ["compact", "binary"] {
        let datagram = example(&format!("jaeger_thrift/{protocol}-datagram"));
        for sent in [&datagram[..40], &datagram] {
            send_datagram(node.running.addresses[&*format!("jaeger-{protocol}")], sent);
        }
    }
    until(async || node.json("http/api/status/ingest").await["received"]["spans"] == 10).await;
    let (_, metrics) = status_and_text(node.get("http/metrics")).await;
    assert!(metrics.contains("dropped_datagrams_total{transport=\"jaeger_udp_binary\",reason=\"malformed\"} 1\n"));
    let found = node
        .running
        .json("/api/search?q={}&start=1699999999&end=1700000010")
        .await;
    assert!(
        ids(&found["traces"], "/traceID").starts_with("a 11 a1 1111 "),
        "{found}"
    );

    let mut sent: Value = serde_json::from_slice(&example("zipkin_json/v2")).unwrap();
    (sent[0]["traceId"], sent[0]["id"]) = (json!("00000000000000a1"), json!("00000000000000b2"));
    assert_eq!(node.json("zipkin/api/v2/trace/a1").await, sent);
    assert_eq!(
        node.json("jaeger-sampling/?service=a").await["probabilisticSampling"]["samplingRate"],
        0.5
    );
    assert!(
        node.call("jaeger-grpc", STRATEGY, b"")
            .await
            .body
            .ends_with(&0.5f64.to_le_bytes())
    );
    assert!(
        node.running
            .stop()
            .await
            .contains("listening jaeger-compact 127.0.0.1:")
    );
}

#[tokio::test]
async fn the_datagram_queue_is_bounded_and_drained_on_shutdown() {
    const BYTES: usize = 1 << 20;
    let (server, gate) = (open("").await, Arc::new(Notify::new()));
    *server.recorder.gate.lock() = Some(Arc::clone(&gate));
    let listener = UdpListener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
    (0..20).for_each(|_| send_datagram(listener.address(), b"x"));
    let convert = |_: &[u8], _| {
        Ok(compat::ConvertedRequest {
            request: vec![0; BYTES],
            ..Default::default()
        })
    };
    let (receiver, tenant) = (Arc::clone(&server.receiver), model::TenantId::single());
    let serving = tokio::spawn(datagram::serve(
        receiver,
        listener,
        "udp",
        tenant,
        convert,
        server.stop.clone(),
    ));
    until(async || server.metrics.encode().contains("reason=\"queue_full\"} 13\n")).await;
    server.stop.cancel();
    *server.recorder.gate.lock() = None;
    gate.notify_one();
    serving.await.unwrap();
    assert_eq!(
        Vec::from_iter(server.taken().iter().map(|(_, body)| body.len())),
        [BYTES; 7]
    );
}

#[tokio::test(start_paused = true)]
async fn strategies_are_reloaded_and_survive_a_bad_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let settings = SamplingSettings {
        strategies_file: Some(file.path().into()),
        ..Default::default()
    };
    assert!(Sampling::load(settings.clone()).is_err());
    std::fs::write(&file, "{}").unwrap();
    let (sampling, notices) = (Arc::new(Sampling::load(settings).unwrap()), Arc::default());
    tokio::spawn(Arc::clone(&sampling).watch(Arc::clone(&notices), Default::default()));
    std::fs::write(&file, example("jaeger_strategies/strategies")).unwrap();
    until(async || sampling.strategies().to_json("shop").contains("0.8")).await;
    std::fs::write(&file, "{").unwrap();
    until(async || notices.lines().contains("invalid JSON")).await;
    assert!(sampling.strategies().to_json("shop").contains("0.8"));
}
