//! Tests that a query has the same answer whichever node scans a row group.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use comparison::pods::Pod;
use comparison::scan::{Collector, Scan, Stride};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use model::{BlockId, NodeId};
use query::budget::Budget;
use query::metrics::Intervals;
use query::source::TimeRange;
use search::context::QueryContext;
use search::distributed::remote_plan::{HiddenTraceList, RemotePlan};
use search::distributed::remote_scan::RemoteScanners;
use search::distributed::scan_request::{RowGroups, ScanQuery, ScanRequest};
use shard::cataloging::catalog_client::{CatalogClient as _, LocalCatalog};

use crate::fixture::{Fixture, NOW, SECOND, span, trace_id};

/// Simulates two other nodes with the same catalog and bucket, which are the home nodes of two thirds of the blocks.
#[derive(Debug)]
struct FakePeers {
    catalog: Arc<LocalCatalog>,
    context: QueryContext,
    scans: AtomicUsize,
    /// Every nth remote scan fails; 0 for none.
    fails_every: usize,
    /// Whether a failing scan hangs instead of returning an error.
    hangs: bool,
}

impl RemoteScanners for FakePeers {
    fn share_delay(&self) -> BoxFuture<'static, ()> {
        std::future::ready(()).boxed()
    }

    fn home_of(&self, block: BlockId) -> Option<NodeId> {
        let other = NodeId(2 + (block.0 as u64) % 3);
        (other.0 != 2).then_some(other)
    }

    fn send(&self, _: NodeId, bytes: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        let number = self.scans.fetch_add(1, Ordering::Relaxed);
        if self.fails_every > 0 && number.is_multiple_of(self.fails_every) {
            return match self.hangs {
                true => std::future::pending().boxed(),
                false => std::future::ready(None).boxed(),
            };
        }
        let (view, context) = (self.catalog.view(), self.context.clone());
        async move {
            let Ok(ScanRequest::RowGroups(query, source)) = ScanRequest::decode(&bytes) else {
                panic!("not a scan of row groups")
            };
            assert!(!source.groups.is_empty());
            let HiddenTraceList::Listed(hidden) = query.hidden.clone() else {
                return None;
            };
            let response = search::workers::remote_worker::run((query, source), view, hidden.into(), &context).await;
            Some(query::codec::encode(&response.unwrap()).into())
        }
        .boxed()
    }

    fn straggler_timeout(&self, _: NodeId) -> BoxFuture<'static, ()> {
        match self.hangs {
            true => std::future::ready(()).boxed(),
            false => std::future::pending().boxed(),
        }
    }
}

/// Twenty traces. Some have a part in another block or in the live spans, and some spans were sent twice.
pub(crate) async fn twenty_traces() -> Fixture {
    let mut fixture = Fixture::new();
    for trace in 0..20u8 {
        let start = u64::from(trace) * 10;
        let first = [span(trace, 0, 0, start, trace), span(trace, 1, 0, start + 1, trace)];
        fixture.send(&first);
        fixture.flush().await;
        if trace % 3 == 0 {
            fixture.send(&[span(trace, 2, 1, start + 2, trace + 1)]);
        }
        if trace % 4 == 0 {
            // The same spans in a different request, which the log's deduplication does not detect.
            fixture.send(&[first[0].clone(), first[1].clone(), span(trace, 3, 0, start + 3, 7)]);
        }
    }
    fixture
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_are_the_same_whichever_node_scans_a_block() {
    let mut fixture = twenty_traces().await;
    let searches = [
        "{ }",
        "{ name = \"op-1\" }",
        "{ status = error } | count() > 1",
        "{ } >> { span.flavour = \"f2\" }",
        "{ } | by(name)",
    ];
    let metrics_queries = [
        "{ } | count_over_time()",
        "{ } | rate() by (name)",
        "{ } | quantile_over_time(duration, .5, .9) by (resource.service.name)",
        "{ } | max_over_time(duration)",
        "{ } >> { } | count_over_time() by (span.flavour)",
        "{ } | compare({ status = error })",
    ];
    let intervals = Intervals::range(NOW, NOW + 300 * SECOND, 60 * SECOND).unwrap();
    let window = TimeRange::ALWAYS;
    let mut local_results = (Vec::new(), Vec::new());
    for query in searches {
        local_results.0.push(fixture.search(query, window).await.traces);
    }
    for query in metrics_queries {
        local_results.1.push(fixture.measure(query, intervals).await.0);
    }
    let works = [(0, false), (2, false), (1, false)];
    // Repeated, because returned jobs race with exiting threads.
    let hangs = [(2, true), (1, true)].repeat(5);
    for (round, (fails_every, hangs)) in works.into_iter().chain(hangs).enumerate() {
        let peers = Arc::new(FakePeers {
            catalog: Arc::clone(&fixture.catalog),
            context: fixture.context(Budget::default()),
            scans: AtomicUsize::new(0),
            fails_every,
            hangs,
        });
        fixture.scanners = Some(Arc::clone(&peers) as _);
        for (query, expected) in searches.iter().zip(&local_results.0) {
            let answer = fixture.search(query, window).await;
            assert_eq!(answer.stats.missing, Vec::<String>::new());
            assert_eq!(&answer.traces, expected, "{query}");
        }
        for (query, expected) in metrics_queries.iter().zip(&local_results.1) {
            // A new query is scanned, then scanned and recorded, and then answered from the cache.
            for is_cached in [false, false, true] {
                let (series, answer) = fixture
                    .measure(&format!("{query} with(round={round})"), intervals)
                    .await;
                assert_eq!(
                    (&series, answer.stats.blocks_cached),
                    (expected, 20 * u32::from(is_cached)),
                    "{query}"
                );
            }
        }
        // Every query sends at least one scan.
        let (scans, queries) = (
            peers.scans.load(Ordering::Relaxed),
            searches.len() + metrics_queries.len(),
        );
        assert!(scans >= queries, "{scans} scans for {queries} queries");
        fixture.scanners = None;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_and_comparisons_stay_distributed_while_traces_are_hidden() {
    let mut fixture = twenty_traces().await;
    fixture.hidden = (0..20).step_by(2).map(trace_id).collect();
    let window = TimeRange::ALWAYS;
    let pod = Pod {
        service: "service-1".to_owned(),
        ..Pod::default()
    };
    let scan = Scan::of_service(pod, window);
    let peers = Arc::new(FakePeers {
        catalog: Arc::clone(&fixture.catalog),
        context: fixture.context(Budget::default()),
        scans: AtomicUsize::new(0),
        fails_every: 0,
        hangs: false,
    });
    let (mut results, mut scans) = (Vec::new(), Vec::new());
    for scanners in [None, Some(Arc::clone(&peers) as _)] {
        fixture.scanners = scanners;
        let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::default()));
        let mut count_scans = || scans.push(peers.scans.swap(0, Ordering::Relaxed) > 0);
        let found = fixture.find("{ }").await;
        count_scans();
        let (inventory, _) = search::queries::compare::pods(&snapshot, window, None, &context)
            .await
            .unwrap();
        count_scans();
        let collector = Arc::new(Collector::new(100));
        search::queries::compare::requests(&snapshot, &scan, &collector, &context)
            .await
            .unwrap();
        count_scans();
        let mut requests = Vec::from_iter(collector.finish().requests.rows.iter().map(|request| request.trace));
        requests.sort();
        let traces = found.iter().map(|trace| &trace.trace_id).chain(&requests);
        assert!(!requests.is_empty() && traces.clone().all(|trace| !fixture.hidden.contains(trace)));
        results.push((found, inventory.pods, requests));
    }
    assert_eq!(results[0], results[1]);
    assert_eq!(scans, [false, false, false, true, true, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stride_bounds_the_row_groups_that_a_comparison_reads() {
    let mut fixture = Fixture::new();
    let question = root_causes::Question {
        search: None,
        start_unix_nanos: Some(NOW),
        end_unix_nanos: NOW + 300 * SECOND,
        ago: None,
        now_unix_nanos: u64::MAX,
    };
    let (mut scan, mut found) = (question.scans().remove(0), Vec::new());
    for trace in 1..=48 {
        fixture.send(&[span(trace, 0, 0, trace.into(), 0)]);
        fixture.flush().await;
        if [4, 16, 48].contains(&trace) {
            let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::default()));
            scan.stride = Stride::every(search::queries::compare::step(&[Arc::clone(&snapshot)], scan.window, 4));
            let collector = Arc::new(Collector::new(100));
            let stats = search::queries::compare::requests(&snapshot, &scan, &collector, &context).await;
            let rows = collector.finish().requests.rows;
            let mut seconds = Vec::from_iter(rows.iter().map(|row| (row.start_unix_nanos - NOW) / SECOND));
            seconds.sort_unstable();
            found.push((stats.unwrap().row_groups, seconds));
        }
    }
    let evenly = [[1, 2, 3, 4], [4, 8, 12, 16], [12, 24, 36, 48]];
    assert_eq!(found, evenly.map(|seconds| (4, seconds.to_vec())));
}

/// A remote scan of all blocks for a search, and one for a metrics query.
pub(crate) fn of_each_kind(fixture: &Fixture) -> [(ScanQuery, RowGroups); 2] {
    let window = TimeRange::ALWAYS;
    let request = query::SearchRequest {
        window,
        limit: 5,
        spans_per_spanset: 1,
        after: None,
    };
    let search = query::parse("{ } | by(name) | count() > 0").unwrap();
    let request_of_series = query::metrics::MetricsRequest {
        intervals: Intervals::range(NOW, NOW + 300 * SECOND, 60 * SECOND).unwrap(),
        exemplars: 2,
    };
    let series = query::parse("{ } | quantile_over_time(duration, .5) by (span.flavour)").unwrap();
    let plans = [
        RemotePlan::Search(Arc::new(query::SearchPlan::new(&search, request).unwrap())),
        RemotePlan::Metrics(Arc::new(
            query::metrics::MetricsPlan::new(&series, request_of_series).unwrap(),
        )),
    ];
    let view = fixture.catalog.view();
    let blocks = view.blocks_of(&fixture.tenant);
    let groups: Vec<_> = blocks.map(|record| (record.id, vec![0])).collect();
    let source = RowGroups {
        groups,
        split: vec![trace_id(7)],
        floor: None,
    };
    let query = |plan| ScanQuery {
        view: None,
        tenant: fixture.tenant.clone(),
        plan,
        limits: Default::default(),
        hidden: HiddenTraceList::NONE,
    };
    plans.map(|plan| (query(plan), source.clone()))
}

#[test]
fn a_request_of_another_minor_version_is_refused() {
    let request = ScanRequest::Release(7).encode();
    let (own, _) = env!("CARGO_PKG_VERSION").rsplit_once('.').unwrap();
    let rest = request
        .strip_prefix(own.as_bytes())
        .expect("a request names its version");
    assert!(ScanRequest::decode(&request).is_ok());
    assert!(ScanRequest::decode(&[b"0.6", rest].concat()).is_err());
}

/// A block that the other node does not know is scanned locally; a block of another tenant is not scanned there.
#[tokio::test(flavor = "multi_thread")]
async fn blocks_unknown_to_another_node_are_returned() {
    let fixture = twenty_traces().await;
    let view = fixture.catalog.view();
    let known = view.blocks_of(&fixture.tenant).next().unwrap().id;
    let [mut remote_scan, _] = of_each_kind(&fixture);
    remote_scan.1.groups = vec![(known, vec![0]), (BlockId(5), vec![0])];
    let context = fixture.context(Budget::default());
    let response =
        search::workers::remote_worker::run(remote_scan.clone(), Arc::clone(&view), Arc::default(), &context)
            .await
            .unwrap();
    assert_eq!(
        (response.unknown_blocks, response.stats.jobs_done),
        (vec![BlockId(5)], 1)
    );
    remote_scan.1.groups = vec![(known, vec![99])];
    let response =
        search::workers::remote_worker::run(remote_scan.clone(), Arc::clone(&view), Arc::default(), &context)
            .await
            .unwrap();
    assert_eq!(response.unknown_blocks, [known], "a row group that does not exist");
    remote_scan.1.groups = vec![(known, vec![0])];
    remote_scan.0.tenant = model::TenantId::new("another").unwrap();
    let response = search::workers::remote_worker::run(remote_scan, view, Arc::default(), &context)
        .await
        .unwrap();
    assert_eq!((response.unknown_blocks, response.stats.jobs), (vec![known], 0));
}
