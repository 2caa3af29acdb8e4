//! Runs the web UI's property test against a real node: every filter that the page builds from a span finds that span.

use serde_json::json;
use tokio::process::Command;

use crate::fixture::fixture;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/api/ui/test/filters_on_node.js");

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Node.js"]
async fn every_filter_finds_its_span() {
    let fixture = fixture("ui::filters", json!({}));
    let node = fixture.start().await;
    let mut script = Command::new("node");
    script.arg(SCRIPT).arg(node.otlp_http_url()).arg(node.http_url());
    let status = script.kill_on_drop(true).status().await.unwrap();
    assert!(status.success(), "the script has printed its seed and its faults");
}
