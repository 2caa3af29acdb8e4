//! Tests that a cluster answers questions about fresh spans from the copies on its volumes.

use std::collections::BTreeSet;

use serde_json::json;
use vivace_e2e::client::{Tempo, with_query};
use vivace_e2e::s3::{Availability, Op, S3Options, S3Server};
use vivace_e2e::stores::Settings;

use super::SETTLE_SECONDS;
use super::members::Cluster;
use crate::fixture::eventually;

const QUESTIONS: [(&str, &str); 4] = [
    ("/api/search", "{ status = error }"),
    ("/api/search", r#"{ .* =~ ".*no such text.*" }"#),
    ("/api/metrics/query_range", "{ } >> { } | rate() by (name)"),
    ("/api/v2/search/tag/name/values", "{ duration > 1ms }"),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn first_questions_about_fresh_spans_read_no_block_from_the_bucket() {
    let server = S3Server::start(S3Options::default()).await.unwrap();
    let mut cluster = Cluster::new("cluster::copies");
    let secrets = cluster.scratch.path().join("secrets");
    cluster.storage = Settings::of(&server).for_node(&secrets).unwrap();
    // Merges read the bucket, and their reads would be counted.
    cluster.sections = vec![("compaction", json!({"enabled": false}))];
    let mut load = cluster.three_under_load().await;
    load.end().await;
    let tempo = |cluster: &Cluster, number| Tempo::new(&cluster.node(number).http_url(), None).unwrap();
    for number in 0..3 {
        let is_flushed = async || tempo(&cluster, number).has_stored_all().await.unwrap();
        eventually("all spans are in blocks", SETTLE_SECONDS, is_flushed).await;
    }
    // A restart empties the memory caches.
    for number in 0..3 {
        cluster.stop(number).await;
        cluster.start(number).await;
        cluster.settled(3, 3).await;
    }

    for availability in [Availability::Up, Availability::Refusing] {
        server.toxics().set_availability(availability);
        let reads_only_copies = async || {
            server.traffic().reset();
            let mut is_whole = true;
            for (number, (route, query)) in (0..3).flat_map(|number| QUESTIONS.map(|question| (number, question))) {
                let path = with_query(route, &[("q", query), ("since", "1h")]).unwrap();
                let response = tempo(&cluster, number).get(&path, "application/json").await.unwrap();
                is_whole &= response.status().is_success() && !response.headers().contains_key("x-vivace-partial");
            }
            let requests = server.traffic().recent();
            let blocks = requests.iter().filter(|request| request.op == Op::Get);
            let blocks = Vec::from_iter(blocks.filter(|request| request.key.ends_with(".parquet")));
            assert!(blocks.is_empty(), "{blocks:#?}");
            is_whole
        };
        assert!(reads_only_copies().await, "with the bucket {availability:?}");
    }
    cluster.assert_everything(&load, "without the bucket").await;

    let files = (0..3).flat_map(|number| std::fs::read_dir(cluster.data_dir(number).join("cache")).unwrap());
    let mut copies = Vec::from_iter(files.map(|file| file.unwrap().file_name()));
    copies.retain(|name| name.to_string_lossy().ends_with(".copy"));
    assert!(!copies.is_empty());
    assert_eq!(BTreeSet::from_iter(&copies).len(), copies.len(), "one copy of each");
}
