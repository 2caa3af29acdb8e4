//! Tests of leases, with real schedulers and workers over a network that can be cut, in paused time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use catalog::RingTime;
use model::NodeId;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::*;
use crate::cataloging::catalog_client::{CatalogClient, LocalCatalog};
use crate::error::Error;

const JOBS_MAX: u32 = 2;
const JOB_TIME: Duration = Duration::from_secs(60);

/// A node whose jobs only take time.
#[derive(Default)]
struct Counted {
    running: AtomicU64,
    most: AtomicU64,
    done: AtomicU64,
    is_broken: Mutex<bool>,
}

/// Ends a job's share of [`Counted::running`], also when the job is cancelled.
struct Running<'a>(&'a Counted);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}

impl JobRunner for Counted {
    fn run(&self, _: JobSpec) -> BoxFuture<'_, Result<JobOutput>> {
        Box::pin(async {
            if *self.is_broken.lock() {
                return Err(Error::Ring("broken".to_owned()));
            }
            let running = self.running.fetch_add(1, Ordering::Relaxed) + 1;
            let _running = Running(self);
            self.most.fetch_max(running, Ordering::Relaxed);
            sleep(JOB_TIME).await;
            self.done.fetch_add(1, Ordering::Relaxed);
            Ok(JobOutput::Obsolete)
        })
    }
}

struct Cluster {
    catalog: Arc<LocalCatalog>,
    nodes: BTreeMap<NodeId, (Arc<Counted>, Arc<Worker>)>,
    /// Nodes that get no request, or whose responses are lost.
    cut: Mutex<BTreeSet<NodeId>>,
    messages: AtomicU64,
}

impl Workers for Cluster {
    fn available(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    fn send(&self, node: NodeId, request: LeaseRequest) -> BoxFuture<'_, Option<LeaseResponse>> {
        Box::pin(async move {
            self.messages.fetch_add(1, Ordering::Relaxed);
            if self.cut.lock().contains(&node) {
                return std::future::pending().await;
            }
            let request = LeaseRequest::decode(&request.encode()).unwrap();
            let response = self.nodes[&node].1.handle(request).await.encode();
            (!self.cut.lock().contains(&node)).then(|| LeaseResponse::decode(&response).unwrap())
        })
    }
}

fn local_catalog() -> Arc<LocalCatalog> {
    let now = RingTime {
        unix_nanos: 0,
        is_trusted: true,
    };
    Arc::new(LocalCatalog::new(Catalog::new(), now))
}

impl Cluster {
    fn of(nodes: u64) -> Arc<Self> {
        let catalog = local_catalog();
        let node = |number| {
            let counted = Arc::new(Counted::default());
            let worker = Worker::new(counted.clone(), catalog.clone(), JOBS_MAX);
            (NodeId(number), (counted, worker))
        };
        Arc::new(Self {
            nodes: (1..=nodes).map(node).collect(),
            catalog,
            cut: Mutex::default(),
            messages: AtomicU64::new(0),
        })
    }

    fn leader(self: &Arc<Self>) -> LeasedRunner {
        self.leader_with(self.catalog.clone())
    }

    fn leader_with(self: &Arc<Self>, catalog: Arc<dyn CatalogClient>) -> LeasedRunner {
        static LEASES: AtomicU64 = AtomicU64::new(0);
        let new_id = Arc::new(|| BlockId(LEASES.fetch_add(1, Ordering::Relaxed).into()));
        Scheduler::new(self.clone(), catalog, new_id, JOBS_MAX).runner(None)
    }

    fn each(&self, counter: fn(&Counted) -> &AtomicU64) -> Vec<u64> {
        let nodes = self.nodes.values();
        nodes.map(|(node, _)| counter(node).load(Ordering::Relaxed)).collect()
    }
}

fn job() -> JobSpec {
    JobSpec::Merge { inputs: Vec::new() }
}

/// Runs `count` jobs at once and returns how many failed.
async fn run_all(leader: &LeasedRunner, count: usize) -> usize {
    let outputs = futures::future::join_all((0..count).map(|_| leader.run(job()))).await;
    outputs.iter().filter(|output| output.is_err()).count()
}

#[tokio::test(start_paused = true)]
async fn jobs_are_spread_over_all_nodes_and_an_idle_cluster_sends_nothing() {
    let cluster = Cluster::of(6);
    let leader = cluster.leader();
    for _ in 0..12 {
        leader.run(job()).await.unwrap();
    }
    assert_eq!(cluster.each(|node| &node.done), [2; 6], "one job at a time");
    assert_eq!(run_all(&leader, 60).await, 0);
    assert_eq!(cluster.each(|node| &node.done), [12; 6], "a backlog");
    let messages = cluster.messages.load(Ordering::Relaxed);
    assert!(
        messages <= 72 * (2 + JOB_TIME.as_secs() / RENEWAL.as_secs()),
        "{messages}"
    );
    sleep(Duration::from_secs(3_600)).await;
    assert_eq!(cluster.messages.load(Ordering::Relaxed), messages);
}

#[tokio::test(start_paused = true)]
async fn concurrent_merges_are_bounded() {
    let cluster = Cluster::of(2);
    // A deposed leader and its successor.
    let (one, other) = (cluster.leader(), cluster.leader());
    assert_eq!(tokio::join!(run_all(&one, 8), run_all(&other, 8)), (0, 0));
    assert_eq!(cluster.each(|node| &node.most), [u64::from(JOBS_MAX); 2]);
    assert_eq!(settings::CompactionSettings::default().jobs_max, JOBS_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_lost_with_a_lease_costs_only_its_own_jobs() {
    let cluster = Cluster::of(3);
    let leader = cluster.leader();
    let cutting = async {
        sleep(JOB_TIME / 6).await;
        cluster.cut.lock().insert(NodeId(2));
    };
    assert_eq!(tokio::join!(run_all(&leader, 30), cutting).0, JOBS_MAX as usize);
    let done = cluster.each(|node| &node.done);
    assert_eq!((done[0] + done[2], done[1]), (28, 0), "the node has cancelled its jobs");
    assert_eq!(cluster.each(|node| &node.running), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_lease_outlasts_a_short_cut_and_a_lost_result_is_sent_again() {
    let cluster = Cluster::of(1);
    let leader = cluster.leader();
    let cutting = async {
        sleep(JOB_TIME - RENEWAL / 2).await;
        cluster.cut.lock().insert(NodeId(1));
        sleep(RENEWAL).await;
        cluster.cut.lock().clear();
    };
    assert_eq!(tokio::join!(run_all(&leader, 1), cutting).0, 0);
    assert_eq!(cluster.each(|node| &node.done), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_fails_at_once_does_not_take_the_whole_backlog() {
    let cluster = Cluster::of(2);
    *cluster.nodes[&NodeId(1)].0.is_broken.lock() = true;
    let leader = cluster.leader();
    run_all(&leader, 100).await;
    assert!(cluster.each(|node| &node.done)[1] >= 12);
}

#[tokio::test(start_paused = true)]
async fn a_worker_waits_for_the_leaders_catalog() {
    let (cluster, ahead) = (Cluster::of(1), local_catalog());
    let group = crate::fixture::GROUP;
    ahead.edit(|catalog| catalog.open_group(group));
    let leader = cluster.leader_with(ahead);
    let error = leader.run(job()).await.unwrap_err();
    assert!(error.to_string().contains("behind"), "{error}");
    let catching_up = async {
        sleep(LEASE / 2).await;
        assert_eq!(cluster.each(|node| &node.running), [0]);
        cluster.catalog.edit(|catalog| catalog.open_group(group));
    };
    assert_eq!(tokio::join!(run_all(&leader, 1), catching_up).0, 0);
}

#[test]
fn trace_ids_out_of_order_are_refused() {
    let job = JobSpec::Erase {
        block: BlockId(1),
        traces: [TraceId([2; 16]), TraceId([1; 16])].into(),
        erase: Vec::new(),
    };
    let (lease, revision) = (1, 1);
    assert!(LeaseRequest::decode(&LeaseRequest::Grant { lease, revision, job }.encode()).is_err());
}

#[test]
fn the_job_of_a_rollup_round_trips() {
    let job = JobSpec::RollUp {
        tenant: TenantId::single(),
        old: vec![ObjectId(BlockId(1))],
        blocks: vec![BlockId(2), BlockId(3)],
        hours: 24,
    };
    let (lease, revision) = (1, 1);
    let grant = LeaseRequest::Grant { lease, revision, job };
    assert_eq!(LeaseRequest::decode(&grant.encode()).unwrap(), grant);
}

#[test]
fn a_repair_and_its_result_round_trip() {
    use crate::store::transfer::Fault;
    let objects = vec![ObjectId(BlockId(1)), ObjectId(BlockId(2))];
    let grant = LeaseRequest::Grant {
        lease: 1,
        revision: 1,
        job: JobSpec::Repair { objects },
    };
    assert_eq!(LeaseRequest::decode(&grant.encode()).unwrap(), grant);
    let faults = [
        Fault::Missing,
        Fault::Unreadable("503".to_owned()),
        Fault::Damaged,
        Fault::Archived,
    ];
    let mended = [MendOutcome::WasIntact, MendOutcome::Copied]
        .into_iter()
        .chain(faults.map(MendOutcome::Failed));
    let done = LeaseResponse::Done(JobOutput::Repaired(mended.collect()));
    assert_eq!(LeaseResponse::decode(&done.encode()).unwrap(), done);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_fails_again_reaches_no_worker_until_its_backoff_ends() {
    let cluster = Cluster::of(1);
    let leader = cluster.leader();
    let (node, _) = &cluster.nodes[&NodeId(1)];
    let merge = || {
        leader.run(JobSpec::Merge {
            inputs: vec![BlockId(1)],
        })
    };
    *node.is_broken.lock() = true;
    for _ in 0..2 {
        merge().await.unwrap_err();
    }
    *node.is_broken.lock() = false;
    assert!(merge().await.unwrap_err().to_string().contains("broken"));
    sleep(JOB_TIME).await;
    merge().await.unwrap();
}
