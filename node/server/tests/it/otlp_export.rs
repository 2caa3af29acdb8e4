//! Tests that `vivace export` downloads whole traces in bulk, through `/api/export/traces`.

use serde_json::json;
use test_spans::json::span;

use crate::live_limits::now_unix_nanos;
use crate::migration::{HOUR, assert_contains, exported, post, vivace};
use crate::single_node::start_with;
use crate::test_server::new_client;

#[tokio::test]
async fn an_export_has_the_bytes_of_lookups_by_id_and_makes_none() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(&folder.path().join("data"), "").await;
    let start = now_unix_nanos() - HOUR;
    for (id, path) in [(1, "/v1/import"), (2, "/v1/import"), (3, "/v1/traces")] {
        post(
            &node,
            path,
            &Vec::from_iter((id..=40).map(|trace| span(trace, id, start + id))),
        )
        .await;
    }
    let line = format!(
        "export --url http://{} --start 2h --format proto --to {}/out",
        node.http,
        folder.path().display()
    );
    assert_contains(&vivace(&line).await.unwrap(), "exported 40 traces with 117 spans");
    let get = |path: String| {
        let request = new_client().get(format!("http://{}{path}", node.http));
        request.header("accept", "application/protobuf").send()
    };
    let metrics = get("/metrics".to_owned()).await.unwrap().text().await.unwrap();
    let has_served = |route| {
        metrics
            .lines()
            .any(|line| line.contains(route) && !line.ends_with(" 0"))
    };
    assert!(
        has_served("/api/export/traces") && !has_served("/api/v2/traces/"),
        "{metrics}"
    );

    let file = exported(&folder.path().join("out"), "binpb").concat();
    for trace in 1..=40 {
        let alone = get(format!("/api/traces/{trace:x}"))
            .await
            .unwrap()
            .bytes()
            .await
            .unwrap();
        let record = [&u32::try_from(alone.len()).unwrap().to_be_bytes(), &alone[..]].concat();
        assert!(file.windows(record.len()).any(|part| part == record), "trace {trace}");
    }
    for (ids, status) in [
        (json!(["ff"]), 204),
        (json!(["x"]), 400),
        (json!(vec!["1"; 25_001]), 400),
    ] {
        let request = new_client().post(format!("http://{}/api/export/traces", node.http));
        let response = request.body(json!({"traceIds": ids}).to_string()).send().await.unwrap();
        assert_eq!(response.status(), status);
    }
    node.stop().await;
}
