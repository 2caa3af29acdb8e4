//! Tests that scanners change no answer, however they fail, and which scans they get.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use catalog::Catalog;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use model::{BlockId, NodeId, TenantId};
use parking_lot::Mutex;
use parquet::file::reader::SerializedFileReader;
use parquet::record::reader::RowIter;
use query::budget::{Budget, Limits, ScanLimits};
use query::metrics::{Intervals, MetricsPlan, MetricsRequest};
use query::source::TimeRange;
use query::tags::TagValues;
use search::context::QueryContext;
use search::distributed::remote_plan::{HiddenTraceList, TagLookup};
use search::distributed::remote_scan::RemoteScanners;
use search::distributed::scan_request::ScanRequest;
use search::distributed::scanner_pool::{Order, PoolRules, PoolUse, Scanner, ScannerPool};

use crate::fixture::{Fixture, NOW, SECOND, span, trace_id};
use crate::remote_scans::twenty_traces;

/// Every scan is large at once.
const EAGER: PoolRules = PoolRules {
    share_after: Duration::ZERO,
    spans_min: 0,
    time_max: None,
};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Behaviour {
    Answers,
    Fails,
    /// Answers its first scan only.
    Dies,
    Stalls,
    /// Needs 600 ms for a row group, and runs one scan at a time.
    Crawls,
    /// Answers with bytes that are no response.
    Garbles,
}

/// A node without peers.
#[derive(Debug)]
struct OnlyScanners(PoolUse);

impl RemoteScanners for OnlyScanners {
    fn pool(&self) -> Option<&PoolUse> {
        Some(&self.0)
    }

    fn share_delay(&self) -> BoxFuture<'static, ()> {
        std::future::pending().boxed()
    }

    fn home_of(&self, _: BlockId) -> Option<NodeId> {
        None
    }

    fn send(&self, _: NodeId, _: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        panic!("there is no other node")
    }

    fn straggler_timeout(&self, _: NodeId) -> BoxFuture<'static, ()> {
        panic!("there is no other node")
    }
}

#[derive(Default)]
struct TestPool {
    pool: Arc<ScannerPool>,
    orders: Arc<AtomicUsize>,
    row_groups: Arc<AtomicU64>,
    /// The scans that have been sent and not dropped.
    running: Arc<()>,
}

impl TestPool {
    fn of(behaviours: &[Behaviour], fixture: &Fixture) -> Self {
        let this = Self::default();
        for (id, behaviour) in (1..).zip(behaviours.iter().copied()) {
            let context = QueryContext {
                scanners: None,
                ..fixture.context(Budget::default())
            };
            let (orders, row_groups) = (Arc::clone(&this.orders), Arc::clone(&this.row_groups));
            let (own_orders, running) = (AtomicUsize::new(0), Arc::downgrade(&this.running));
            let core = Arc::new(tokio::sync::Mutex::new(()));
            let transport = move |order: Order| {
                let (core, groups) = (Arc::clone(&core), row_groups_of(&order));
                orders.fetch_add(1, Ordering::Relaxed);
                let is_first = own_orders.fetch_add(1, Ordering::Relaxed) == 0;
                let (scanning, running) = (scan(order, context.clone(), Arc::clone(&row_groups)), running.upgrade());
                async move {
                    let _running = running;
                    match behaviour {
                        Behaviour::Answers => scanning.await,
                        Behaviour::Dies if is_first => scanning.await,
                        Behaviour::Dies | Behaviour::Fails => None,
                        Behaviour::Stalls => std::future::pending().await,
                        Behaviour::Crawls => {
                            let _core = core.lock().await;
                            tokio::time::sleep(Duration::from_millis(600) * groups).await;
                            scanning.await
                        }
                        Behaviour::Garbles => Some(Bytes::from_static(b"no response")),
                    }
                }
                .boxed()
            };
            this.pool.add(&Scanner::new(id, 1, Box::new(transport)));
        }
        this
    }

    /// The helpers of one query.
    fn helpers(&self, rules: PoolRules) -> Option<Arc<dyn RemoteScanners>> {
        Some(Arc::new(OnlyScanners(PoolUse::new(Arc::clone(&self.pool), rules))))
    }
}

fn row_groups_of(order: &Order) -> u32 {
    let Ok(ScanRequest::RowGroups(_, source)) = ScanRequest::decode(&order.scan) else {
        panic!("not a scan of row groups")
    };
    source.groups.iter().map(|(_, groups)| groups.len() as u32).sum()
}

/// Scans with nothing but the order and the bucket.
async fn scan(order: Order, context: QueryContext, row_groups: Arc<AtomicU64>) -> Option<Bytes> {
    let Ok(ScanRequest::RowGroups(query, source)) = ScanRequest::decode(&order.scan) else {
        panic!("not a scan of row groups")
    };
    let HiddenTraceList::Listed(hidden) = query.hidden.clone() else {
        panic!("a scanner cannot find the hidden traces")
    };
    let view = Arc::clone(Catalog::decode(&order.blocks).unwrap().view());
    let context = QueryContext {
        budget: Budget::new(query.limits),
        view: query.view.clone(),
        ..context
    };
    let response = search::workers::remote_worker::run((query, source), view, hidden.into(), &context);
    let response = response.await.ok()?;
    row_groups.fetch_add(response.stats.jobs_done.into(), Ordering::Relaxed);
    Some(query::codec::encode(&response).into())
}

fn intervals() -> Intervals {
    Intervals::range(NOW, NOW + 300 * SECOND, 60 * SECOND).unwrap()
}

async fn exported_rows(fixture: &Fixture) -> Vec<String> {
    let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::default()));
    let file = Mutex::new(Vec::new());
    let sink = |piece: Bytes| {
        file.lock().extend_from_slice(&piece);
        std::future::ready(true)
    };
    let stats = search::queries::export::write(&snapshot, (None, TimeRange::ALWAYS), &context, sink).await;
    assert!(stats.unwrap().missing.is_empty());
    let reader = SerializedFileReader::new(Bytes::from(file.into_inner())).unwrap();
    let mut rows = Vec::from_iter(RowIter::from_file_into(Box::new(reader)).map(|row| row.unwrap().to_string()));
    rows.sort();
    rows
}

async fn tag_values(fixture: &Fixture) -> String {
    let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::default()));
    let lookup = TagLookup::new(
        TimeRange::ALWAYS,
        query::parse_lenient("{ name != `op-1` }").as_ref(),
        100,
    );
    let field = query::parse_field("span.flavour").unwrap();
    let scanned = search::queries::tags::values(&snapshot, &lookup, &field, &context, None).await;
    let mut values = TagValues::new(100);
    scanned.unwrap().parts.into_iter().for_each(|part| values.merge(part));
    format!("{:?}", Vec::from_iter(values.into_list().iter()))
}

/// The answer to one question of each kind. `round` keeps metrics out of the cache of aggregates.
async fn answer(fixture: &Fixture, kind: usize, round: usize) -> String {
    let measure = async |query: &str| {
        let (series, answer) = fixture
            .measure(&format!("{query} with(round={round})"), intervals())
            .await;
        format!("{series:?} {:?}", answer.stats.missing)
    };
    let find = async |query| {
        let answer = fixture.search(query, TimeRange::ALWAYS).await;
        format!("{:?} {:?}", answer.traces, answer.stats.missing)
    };
    match kind {
        0 => find("{ }").await,
        1 => find("{ } >> { span.flavour = `f2` }").await,
        2 => measure("{ } | quantile_over_time(duration, .5, .9) by (resource.service.name)").await,
        3 => measure("{ } >> { } | count_over_time() by (span.flavour)").await,
        4 => measure("{ } | compare({ status = error })").await,
        5 => tag_values(fixture).await,
        6 => exported_rows(fixture).await.join("\n"),
        _ => {
            let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::default()));
            let pods = search::queries::compare::pods(&snapshot, TimeRange::ALWAYS, None, &context).await;
            format!("{:?}", pods.unwrap().0.pods)
        }
    }
}

const KINDS: usize = 8;

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_query_has_the_same_answer_however_the_scanners_fail() {
    use Behaviour::{Answers, Dies, Fails, Garbles};
    let mut fixture = twenty_traces().await;
    fixture.hidden = [2, 3, 4].map(trace_id).into();
    let pools: [&[_]; 6] = [
        &[Answers],
        &[Answers; 3],
        &[Dies, Answers, Garbles],
        &[Dies, Dies],
        &[Fails],
        &[],
    ];
    for kind in 0..KINDS {
        fixture.scanners = None;
        let expected = answer(&fixture, kind, 0).await;
        for (round, behaviours) in (1..).zip(pools) {
            let pool = TestPool::of(behaviours, &fixture);
            fixture.scanners = pool.helpers(EAGER);
            assert_eq!(
                answer(&fixture, kind, round).await,
                expected,
                "{kind} on {behaviours:?}"
            );
            let has_scanned = pool.row_groups.load(Ordering::Relaxed) > 0;
            assert!(
                has_scanned || !behaviours.contains(&Answers),
                "{kind} on {behaviours:?}"
            );
        }
    }
}

/// Twenty blocks of one row group, without split traces or live spans.
async fn twenty_blocks() -> Fixture {
    let mut fixture = Fixture::new();
    for trace in 0..20 {
        fixture.send(&[span(trace, 0, 0, u64::from(trace) * 10, trace)]);
        fixture.flush().await;
    }
    fixture
}

#[tokio::test(start_paused = true)]
async fn the_jobs_of_a_stalled_scanner_go_to_another_or_else_to_the_node() {
    use Behaviour::{Answers, Stalls};
    let mut fixture = twenty_blocks().await;
    let expected = answer(&fixture, 2, 0).await;
    for (round, behaviours, on_scanners) in [(1, &[Stalls, Answers][..], 20), (2, &[Stalls, Stalls], 0)] {
        let pool = TestPool::of(behaviours, &fixture);
        fixture.scanners = pool.helpers(EAGER);
        assert_eq!(answer(&fixture, 2, round).await, expected);
        assert_eq!(pool.row_groups.load(Ordering::Relaxed), on_scanners, "{behaviours:?}");
        assert_eq!(Arc::strong_count(&pool.running), 1, "no scan outlives its query");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_scanner_gets_small_scans_and_does_not_count_as_stalled() {
    let mut fixture = twenty_blocks().await;
    let expected = answer(&fixture, 2, 0).await;
    let pool = TestPool::of(&[Behaviour::Crawls], &fixture);
    fixture.scanners = pool.helpers(EAGER);
    assert_eq!(answer(&fixture, 2, 1).await, expected);
    assert_eq!(pool.row_groups.load(Ordering::Relaxed), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_or_quick_query_and_the_nodes_own_work_never_reach_a_scanner() {
    let mut fixture = twenty_blocks().await;
    let pool = TestPool::of(&[Behaviour::Stalls], &fixture);
    let share_after = Duration::from_hours(1);
    let rules = [PoolRules { spans_min: 21, ..EAGER }, PoolRules { share_after, ..EAGER }];
    for (round, rules) in rules.into_iter().enumerate() {
        fixture.scanners = pool.helpers(rules);
        answer(&fixture, 2, round).await;
    }
    fixture.scanners = pool.helpers(EAGER);
    let context = QueryContext {
        cpu_account: TenantId::new("detection").ok(),
        ..fixture.context(Budget::default())
    };
    count(&fixture, &context).await.unwrap();
    assert_eq!(
        (pool.orders.load(Ordering::Relaxed), pool.pool.cores_wanted()),
        (0, 0.0)
    );
}

async fn count(fixture: &Fixture, context: &QueryContext) -> Result<(), String> {
    static ROUND: AtomicUsize = AtomicUsize::new(0);
    let round = ROUND.fetch_add(1, Ordering::Relaxed);
    let query = query::parse(&format!("{{ }} | count_over_time() with(round={round})")).unwrap();
    let request = MetricsRequest {
        intervals: intervals(),
        exemplars: 0,
    };
    let plan = Arc::new(MetricsPlan::new(&query, request).unwrap());
    let answer = search::queries::metrics_query::measure(&fixture.snapshot().await, &plan, context, None).await;
    answer.map(drop).map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn scanners_share_one_limit_on_spans_unless_the_budget_is_extended() {
    let mut fixture = twenty_blocks().await;
    let pool = TestPool::of(&[Behaviour::Answers; 4], &fixture);
    let limits = Limits {
        spans_max: 19,
        ..Limits::default()
    };
    for (spans_max, is_refused) in [(0, true), (20, false)] {
        fixture.scanners = pool.helpers(EAGER);
        let budget = Budget::new(limits).extended_to(ScanLimits {
            bytes_max: 0,
            spans_max,
        });
        let outcome = count(&fixture, &fixture.context(budget)).await;
        assert_eq!(
            outcome.is_err_and(|error| error.contains("query_spans_max")),
            is_refused
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_storm_takes_no_turn_from_another_tenant_and_ends_with_its_clients() {
    let (mut stormy, mut quiet) = (twenty_blocks().await, Fixture::new());
    quiet.tenant = TenantId::new("quiet").unwrap();
    quiet.send(&[span(1, 0, 0, 10, 1)]);
    quiet.flush().await;
    let pool = TestPool::of(&[Behaviour::Stalls], &stormy);
    let mut contexts = Vec::new();
    for _ in 0..8 {
        stormy.scanners = pool.helpers(EAGER);
        contexts.push(stormy.context(Budget::default()));
    }
    quiet.scanners = pool.helpers(EAGER);
    let own = quiet.context(Budget::default());
    let storm = futures::future::join_all(contexts.iter().map(|context| count(&stormy, context)));
    let both = async { futures::join!(storm, count(&quiet, &own)) };
    assert!(tokio::time::timeout(Duration::from_secs(2), both).await.is_err());
    assert_eq!(
        pool.orders.load(Ordering::Relaxed),
        3,
        "two scans of the storm, and the other tenant's"
    );
    assert_eq!(Arc::strong_count(&pool.running), 1, "dropping a query drops its scans");
}

#[tokio::test(start_paused = true)]
async fn the_nodes_help_a_query_that_its_scanners_would_not_finish_in_time() {
    let mut fixture = twenty_blocks().await;
    let pool = TestPool::of(&[Behaviour::Stalls], &fixture);
    let time_max = Some(Duration::from_secs(4));
    for (time_max, is_helped) in [(None, false), (time_max, true)] {
        fixture.scanners = pool.helpers(PoolRules { time_max, ..EAGER });
        let context = fixture.context(Budget::default());
        let running = tokio::time::timeout(Duration::from_secs(1), count(&fixture, &context));
        assert!(running.await.is_err());
        assert_eq!(context.budget.spans_spent() > 0, is_helped);
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_scan_asks_for_scanners_while_none_runs_and_for_half_a_minute_after() {
    let mut fixture = twenty_blocks().await;
    let pool = TestPool::of(&[], &fixture);
    fixture.scanners = pool.helpers(EAGER);
    answer(&fixture, 2, 0).await;
    fixture.scanners = None;
    let wanted = pool.pool.cores_wanted();
    assert!(wanted > 0.0);
    tokio::time::advance(Duration::from_secs(30)).await;
    assert_eq!(pool.pool.cores_wanted(), wanted);
    tokio::time::advance(Duration::from_secs(6)).await;
    assert_eq!(pool.pool.cores_wanted(), 0.0);
}
