//! Splits the oracle's spans over three clusters, and judges every unmarked answer while they arrive.

use std::collections::HashMap;
use std::mem::discriminant;
use std::time::SystemTime;

use oracle::{Oracle, TENANTS};
use serde_json::{Map, Value, json};
use vivace_e2e::client::Tempo;
use vivace_e2e::spans::mix;

use super::Region;
use crate::cluster::oracle::ask;

const SEED: u64 = 20_270_109;
const TRACES: u64 = 120;
const QUESTIONS_PER_TRACE: usize = 4;
const TRACE_EVERY_MILLIS: u64 = 50;
const LATE_MILLIS: u64 = 2_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unmarked_answers_equal_those_of_all_spans() {
    let settings = || json!({"tenancy": {"multitenancy_enabled": true}});
    let (us, asia) = tokio::join!(
        Region::start("oracle-us", settings()),
        Region::start("oracle-asia", settings())
    );
    let list_of = |tenant: &str| {
        let mut entries = [us.entry("us"), asia.entry("asia")];
        entries.iter_mut().for_each(|entry| entry["tenant"] = json!(tenant));
        (tenant.to_owned(), json!({"clusters": entries}))
    };
    let mut of_eu = settings();
    of_eu["remote_clusters"] = json!({"tenants": Value::Object(Map::from_iter(TENANTS.map(list_of)))});
    let eu = Region::start("oracle-eu", of_eu).await;

    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let mut oracle = Oracle::new(SEED, now, LATE_MILLIS);
    let mut judged_by_form = HashMap::<_, u64>::new();
    for round in 0..=TRACES + LATE_MILLIS / TRACE_EVERY_MILLIS {
        let millis = round * TRACE_EVERY_MILLIS;
        if round < TRACES {
            oracle.add_trace(millis);
        }
        for batch in oracle.due(millis) {
            for (place, region) in (0..).zip([&eu, &us, &asia]) {
                // All parts of one span reach the same cluster, as those of one process do.
                let is_here = |id: &[u8]| mix(SEED, u64::from_be_bytes(id.try_into().unwrap())) % 3 == place;
                let mut groups = batch.request.resource_spans.clone();
                groups[0].scope_spans[0].spans.retain(|span| is_here(&span.span_id));
                region.send(groups, &[("x-scope-orgid", batch.tenant)]).await;
            }
            oracle.acknowledge(&batch);
        }
        for _ in 0..QUESTIONS_PER_TRACE {
            let question = oracle.question().unwrap();
            let tempo = Tempo::new(&eu.node.http_url(), Some(question.tenant)).unwrap();
            if let Some(answer) = ask(&tempo.with_clusters("all"), &question).await.unwrap() {
                oracle.check(&question, &answer).unwrap();
                *judged_by_form.entry(discriminant(&question.form)).or_default() += 1;
            }
        }
    }
    println!("unmarked answers by their form: {judged_by_form:?}");
    assert!(judged_by_form.len() == 4 && judged_by_form.values().all(|count| *count >= 30));
    for region in [eu, us, asia] {
        region.node.assert_no_panic().unwrap();
    }
}
