//! Follows one trace across two clusters in a real Chromium.

use serde_json::json;
use vivace_e2e::browser::Options;
use vivace_e2e::client::{Otlp, Reply, hex};
use vivace_e2e::shop::trace_id;

use crate::several_clusters::{Region, listing, service_of};
use crate::ui::{open_node, shop_now};
use crate::ui_causes::{press, text_of, value, visit};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn a_trace_that_crosses_clusters_is_whole_once_all_are_chosen() {
    let mut us = Region::start("ui-us", json!({})).await;
    let (eu, browser, _fixture) = open_node("ui_clusters", listing([us.entry("us")]), Options::default()).await;
    let mut request = shop_now();
    let is_remote = |service: &str| ["checkout", "payment"].contains(&service);
    let remote = request
        .resource_spans
        .extract_if(.., |group| is_remote(service_of(group)));
    us.send(remote.collect(), &[]).await;
    assert_eq!(
        Otlp::grpc(&eu.otlp_grpc_url(), None).unwrap().export(request).await,
        Reply::Accepted
    );

    visit(&eu, &browser, &format!("trace={}", hex(&trace_id(0)))).await;
    press(&browser, "a", "Look for the missing spans in all clusters").await;
    assert!(text_of(&browser, ".trace-head", "14 spans").await.contains("in eu, us"));
    text_of(&browser, ".span-row .cluster", "us").await;
    assert_eq!(
        value(&browser, "document.querySelector('#clusters').value").await,
        "all"
    );

    for (screen, text) in [
        ("Home", "payment"),
        ("Map", "payment"),
        ("Errors", "card declined"),
        ("Incidents", "None was found"),
    ] {
        press(&browser, "nav a", screen).await;
        text_of(&browser, "main", text).await;
        assert_eq!(
            value(&browser, "document.querySelector('.problem')?.innerText").await,
            json!(null),
            "{screen}"
        );
    }
    press(&browser, "nav a", "Instrumentation").await;
    text_of(&browser, ".problem", "This analysis covers one cluster").await;
    assert_eq!(browser.console_errors().await.unwrap(), [""; 0]);

    us.node.process.kill().await.unwrap();
    press(&browser, "nav a", "Home").await;
    text_of(&browser, ".partial", "cluster us: it cannot be reached").await;
    browser.end().await.unwrap();
}
