//! Tests of several real nodes in this process, over loopback and with one bucket: cluster growth, writes to any node,
//! and node failures.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use catalog::GroupKey;
use clap::Parser as _;
use commands::admin::{Action, AdminArgs, Mode};
use commands::cli::{Cli, Command};
use commands::load::report::LoadTotals;
use commands::load::template::Templates;
use commands::load::{LoadEnd, Plan, Protocol, run};
use context::NodeContext;
use datastore::Node;
use datastore::admin_api::observer::Observer;
use model::{Clock, TenantId, TraceId};
use ports::app::App;
use process::clock::SystemClock;
use settings::storage::FilesystemSettings;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::single_node::count_by_trace;
use crate::strict;
use crate::test_server::{framed, grpc_call};

const TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) struct Member {
    folder: TempDir,
    pub(crate) otlp_grpc: SocketAddr,
    pub(crate) otlp_http: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) admin: SocketAddr,
    pub(crate) peer: Arc<str>,
    pub(crate) observer: Observer,
    stop: CancellationToken,
    task: JoinHandle<anyhow::Result<()>>,
}

async fn start(folder: TempDir, bucket: &Path, join: &[Arc<str>], peer: &str) -> Member {
    let shape = Shape { tail_age: "3s", ..LIVE };
    start_with(folder, bucket, join, peer, shape).await
}

/// The settings that vary between test clusters.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) tail_age: &'static str,
    pub(crate) replicas: u32,
    pub(crate) shards: u32,
    pub(crate) follow_nodes: bool,
    /// `query.share_after`: when a query is distributed.
    pub(crate) share_after: &'static str,
    /// `retention.interval`: how often expired blocks are deleted.
    pub(crate) retention_interval: &'static str,
    /// The section `compaction`, as YAML.
    pub(crate) compaction: &'static str,
    /// Additional default limits as YAML, each preceded by a comma.
    pub(crate) limits: &'static str,
    /// Changes any other settings.
    pub(crate) adjust: fn(&mut settings::NodeSettings),
}

/// Nothing is flushed, so every result comes from live spans.
pub(crate) const LIVE: Shape = Shape {
    tail_age: "1h",
    replicas: 3,
    shards: 2,
    follow_nodes: false,
    share_after: "0s",
    retention_interval: "10m",
    compaction: "{}",
    limits: "",
    adjust: |_| {},
};

pub(crate) async fn start_with(folder: TempDir, bucket: &Path, join: &[Arc<str>], peer: &str, shape: Shape) -> Member {
    start_with_clock(Arc::new(SystemClock::new()), folder, bucket, join, peer, shape).await
}

/// Starts a node with the given clock.
pub(crate) async fn start_with_clock(
    clock: Arc<dyn Clock>,
    folder: TempDir,
    bucket: &Path,
    join: &[Arc<str>],
    peer: &str,
    shape: Shape,
) -> Member {
    let Shape {
        tail_age,
        replicas,
        shards,
        follow_nodes,
        share_after,
        retention_interval,
        compaction,
        limits,
        adjust,
    } = shape;
    let mut settings = settings::parse(&format!(
        "
listen:
  {{otlp_grpc: '127.0.0.1:0', otlp_http: '127.0.0.1:0', http: '127.0.0.1:0', admin: '127.0.0.1:0', peer: '{peer}', shutdown_grace: 2s}}
cluster: {{plaintext: true, replicas: {replicas}}}
shards: {{count: {shards}, follow_nodes: {follow_nodes}}}
flush: {{tail_age: {tail_age}, stop_timeout: 0s}} # A stop stands for a crash in these tests.
retention: {{interval: {retention_interval}}}
compaction: {compaction}
wal: {{segment_bytes: 8MiB, quota_bytes: 512MiB}}
query: {{share_after: {share_after}}}
limits: {{defaults: {{ingest_rate: 1GB, ingest_burst: 1GB{limits}}}}}
span_metrics: {{interval: 1s, defaults: {{processors: [span-metrics, service-graphs]}}}}
"
    ))
    .unwrap();
    adjust(&mut settings);
    settings.cluster.join = join.iter().map(ToString::to_string).collect();
    settings.node.data_dir = folder.path().to_owned();
    settings.storage.filesystem = Some(FilesystemSettings {
        path: Some(bucket.to_owned()),
    });
    let context = NodeContext::new(settings, clock);
    let objects = object_store_client::open(&context.settings).unwrap();
    let app = App::bind(context.clone(), None).await.unwrap();
    let addresses: HashMap<_, _> = app.addresses().into_iter().collect();
    let node = tokio::time::timeout(TIMEOUT, Node::open(context, objects))
        .await
        .unwrap()
        .unwrap();
    let (observer, peer, admin) = (
        node.observer(),
        node.peer_address().unwrap(),
        node.admin_address().unwrap(),
    );
    let stop = CancellationToken::new();
    let token = stop.clone();
    let task = tokio::spawn(async move { app.run(node.backend(), token, &mut Vec::new()).await });
    Member {
        folder,
        otlp_grpc: addresses["otlp-grpc"],
        otlp_http: addresses["otlp-http"],
        http: addresses["http"],
        admin,
        peer,
        observer,
        stop,
        task,
    }
}

impl Member {
    pub(crate) async fn stop(self) -> (TempDir, Arc<str>) {
        self.stop.cancel();
        tokio::time::timeout(TIMEOUT, self.task)
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        (self.folder, self.peer)
    }

    /// The text of `/status`.
    pub(crate) async fn status(&self) -> String {
        let page = strict::get(format!("http://{}/status", self.http)).await.unwrap();
        page.text().await.unwrap()
    }

    /// The output or error of `vivace admin`.
    pub(crate) async fn admin(&self, action: Action) -> Result<String, String> {
        let args = AdminArgs {
            url: format!("http://{}", self.admin),
            ca: None,
            identity: None,
            token_file: None,
            action,
        };
        let mut out = Vec::new();
        let result = commands::admin::command(args, &mut out).await;
        result.map_err(|error| error.to_string())?;
        Ok(String::from_utf8(out).unwrap())
    }

    /// The number of spans that this node finds for a trace; `None` if the request fails or the result is partial.
    async fn spans_of(&self, id: TraceId) -> Option<usize> {
        let (spans, is_complete) = self.lookup(id, "strict").await?;
        is_complete.then_some(spans)
    }

    /// The number of spans that this node finds for a trace, and whether the result is complete.
    async fn lookup(&self, id: TraceId, consistency: &str) -> Option<(usize, bool)> {
        let url = format!("http://{}/api/traces/{id}", self.http);
        let request = http_client().get(url).header("accept", "application/protobuf");
        let request = request.header("x-vivace-consistency", consistency);
        // A connection may be lost if the machine stalls for seconds.
        let response = strict::send(request).await.ok()?;
        let is_complete = !response.headers().contains_key("x-vivace-partial");
        match response.status() {
            reqwest::StatusCode::NOT_FOUND => Some((0, is_complete)),
            status if status.is_success() => {
                let counts = count_by_trace(&response.bytes().await.ok()?);
                Some((counts.get(&id).copied().unwrap_or(0), is_complete))
            }
            _ => None,
        }
    }
}

/// One client for all requests, because building one reads the system's CA certificates. It keeps no idle connections,
/// since those end with their test's runtime.
pub(crate) fn http_client() -> reqwest::Client {
    static CLIENT: LazyLock<reqwest::Client> =
        LazyLock::new(|| reqwest::Client::builder().pool_max_idle_per_host(0).build().unwrap());
    CLIENT.clone()
}

/// The number of spans that a search for a trace finds; `None` if the result is partial. A search reads the live spans
/// of every shard, on whichever node they are.
async fn search(member: &Member, id: TraceId) -> Option<usize> {
    let url = format!(
        "http://{}/api/search?q=%7Btrace:id=%22{id}%22%7D&limit=1&spss=1",
        member.http
    );
    let response = strict::get(url).await.ok()?;
    if response.headers().contains_key("x-vivace-partial") {
        return None;
    }
    let (status, text) = (response.status(), response.text().await.ok()?);
    if !status.is_success() {
        println!("a search failed: {status} {text}");
        return None;
    }
    let response: serde_json::Value = serde_json::from_str(&text).unwrap();
    let matched = response["traces"][0]["spanSets"][0]["matched"].as_u64();
    Some(usize::try_from(matched.unwrap_or(0)).unwrap())
}

/// Asserts that a search through each node finds every span of a sample of the traces exactly once.
pub(crate) async fn check_search(members: &[Member], expected: &HashMap<TraceId, usize>) {
    for member in members {
        for (id, spans) in expected.iter().take(8) {
            until("a search is complete", async || {
                let Some(found) = search(member, *id).await else {
                    return false;
                };
                assert_eq!(found, *spans, "{id} in a search result that is not marked as partial");
                true
            })
            .await;
        }
    }
}

pub(crate) async fn until(condition: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_true().await {
        assert!(Instant::now() < deadline, "timed out waiting until {condition}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

pub(crate) async fn write(to: &Member, templates: &Arc<Templates>, spans: u64) {
    let plan = Plan {
        endpoint: to.otlp_grpc,
        protocol: Protocol::Grpc,
        rate: None,
        until: LoadEnd::Spans(spans),
        connections: 1,
        in_flight: 2,
        tenant: None,
        authorization: None,
        encryption: None,
        retry_for: Duration::from_secs(60),
    };
    let report = run(&plan, Arc::clone(templates), &Arc::new(LoadTotals::default())).await;
    assert_eq!((report.spans_rejected, report.spans_failed), (0, 0), "{report}");
    assert!(report.spans_acknowledged >= spans, "{report}");
}

/// Spans of each trace of the first copy of the templates.
pub(crate) fn expected(templates: &Templates) -> HashMap<TraceId, usize> {
    let mut expected = HashMap::new();
    for request in 0..templates.len() {
        for (id, count) in count_by_trace(&templates.copy(0, request, 1 << 60)[5..]) {
            *expected.entry(id).or_default() += count;
        }
    }
    expected
}

/// Asserts that a complete trace lookup through each node has every span exactly once, for a sample of the traces.
pub(crate) async fn check(members: &[Member], expected: &HashMap<TraceId, usize>) {
    for (id, spans) in expected.iter().take(60) {
        for member in members {
            until(
                &format!("node {} returns a complete result for {id}", member.peer),
                async || {
                    let Some(found) = member.spans_of(*id).await else {
                        return false;
                    };
                    assert_eq!(found, *spans, "{id} in a response that is not marked as partial");
                    true
                },
            )
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_node_grows_to_three_and_loses_one_and_no_span() {
    let bucket = tempfile::tempdir().unwrap();
    let folder = || tempfile::tempdir().unwrap();
    let first = start(folder(), bucket.path(), &[], "127.0.0.1:0").await;
    let old = Arc::new(Templates::new(7));
    write(&first, &old, old.spans()).await;

    let seeds = [Arc::clone(&first.peer)];
    let second = start(folder(), bucket.path(), &seeds, "127.0.0.1:0").await;
    let third = start(folder(), bucket.path(), &seeds, "127.0.0.1:0").await;
    let mut members = vec![first, second, third];
    until("three copies of every shard and three voters", async || {
        members.iter().all(|member| {
            let observer = &member.observer;
            observer.is_settled(3) && observer.ring_group().voters.len() == 3
        })
    })
    .await;
    // The join settings for a further node.
    let join_settings = members[2].admin(Action::Join).await.unwrap();
    assert!(
        members.iter().all(|member| join_settings.contains(&*member.peer)),
        "{join_settings}"
    );
    // A drain is refused, because two nodes cannot keep three replicas.
    let drain = Action::Drain {
        node: members[1].observer.node().0.to_string(),
        mode: Mode::Remove,
    };
    let refused = members[0].admin(drain).await.unwrap_err();
    assert!(refused.contains("add a node first"), "{refused}");
    check(&members, &expected(&old)).await;

    // Any node accepts spans.
    let new = Arc::new(Templates::new(8));
    write(&members[1], &new, new.spans()).await;
    // Any node finds them at once, wherever they are live.
    check(&members, &expected(&new)).await;
    // So does a search, which reads all shards. It runs twice, because a tail read from another node is cached as a
    // mirror.
    check_search(&members, &expected(&new)).await;
    let more = Arc::new(Templates::new(10));
    write(&members[2], &more, more.spans()).await;
    check_search(&members, &expected(&new)).await;
    check_search(&members, &expected(&more)).await;
    check(&members, &expected(&new)).await;

    // One node stops, and the others take over its shards.
    let stopped = members.remove(0);
    let (folder, peer) = stopped.stop().await;
    let later = Arc::new(Templates::new(9));
    write(&members[0], &later, later.spans()).await;
    check(&members, &expected(&old)).await;
    check(&members, &expected(&new)).await;
    check(&members, &expected(&later)).await;
    check_search(&members, &expected(&later)).await;

    // The node restarts.
    let restarted = start(folder, bucket.path(), &[], &peer).await;
    members.push(restarted);
    check(&members, &expected(&later)).await;
    check(&members, &expected(&old)).await;
    for member in members {
        member.stop().await;
    }
}

/// A node without a majority serves the live spans of its own replica, and marks the result as partial.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_majority_serves_its_replica_as_partial() {
    let bucket = tempfile::tempdir().unwrap();
    let folder = || tempfile::tempdir().unwrap();
    let start = async |seeds: &[Arc<str>]| start_with(folder(), bucket.path(), seeds, "127.0.0.1:0", LIVE).await;
    let first = start(&[]).await;
    let seeds = [Arc::clone(&first.peer)];
    let mut members = vec![first, start(&seeds).await, start(&seeds).await];
    until("three copies of every shard and three voters", async || {
        members.iter().all(|member| {
            let observer = &member.observer;
            observer.is_settled(3) && observer.ring_group().voters.len() == 3
        })
    })
    .await;
    let templates = Arc::new(Templates::new(11));
    write(&members[1], &templates, templates.spans()).await;
    until("every copy has everything", async || {
        let applied = |member: &Member| -> HashMap<_, _> {
            let replicas = member.observer.replicas().into_iter();
            replicas.map(|replica| (replica.key, replica.group.applied)).collect()
        };
        let first = applied(&members[0]);
        members.iter().all(|member| applied(member) == first)
    })
    .await;

    let survivor = members.remove(0);
    futures::future::join_all(members.into_iter().map(Member::stop)).await;
    let expected = expected(&templates);
    // Each lookup first waits for a majority, so they run concurrently.
    let lookups = expected.iter().take(16).map(async |(id, spans)| {
        until("the last node serves its replica", async || {
            let found = survivor.lookup(*id, "strict").await;
            assert!(
                found.is_none_or(|(_, is_complete)| !is_complete),
                "{id} is not marked as partial"
            );
            found == Some((*spans, false))
        })
        .await;
    });
    futures::future::join_all(lookups).await;
    // A stale read is not marked as partial: the client asked for no more than one replica's data.
    for (id, spans) in expected.iter().take(16) {
        assert_eq!(survivor.lookup(*id, "stale").await, Some((*spans, true)));
        assert_eq!(survivor.lookup(*id, "recent").await, Some((*spans, false)));
    }
    // gRPC calls report a partial result in metadata, because their messages have no field for it.
    for method in ["Search", "SearchTags", "SearchTagsV2"] {
        let path = format!("/tempopb.StreamingQuerier/{method}");
        let response = grpc_call(survivor.http, &path, &[], framed(false, &[])).await;
        assert_eq!(response.code, "0", "{response:?}");
        assert!(
            response.headers.contains_key("x-vivace-partial"),
            "{method} {response:?}"
        );
        let stale = [("x-vivace-consistency", "stale")];
        let response = grpc_call(survivor.http, &path, &stale, framed(false, &[])).await;
        assert!(
            !response.headers.contains_key("x-vivace-partial"),
            "{method} {response:?}"
        );
    }
    assert_eq!(survivor.observer.ring().state.catalog.view().block_count(), 0);
    survivor.stop().await;
}

/// With most replicas damaged, each one's intact entries are salvaged, and the generation is abandoned.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_generation_with_most_replicas_damaged_is_salvaged_and_abandoned() {
    let bucket = tempfile::tempdir().unwrap();
    let folder = || tempfile::tempdir().unwrap();
    let start = async |(folder, peer): (TempDir, Arc<str>), seeds: &[Arc<str>]| {
        start_with(folder, bucket.path(), seeds, &peer, Shape { shards: 1, ..LIVE }).await
    };
    let anywhere = || Arc::from("127.0.0.1:0");
    let first = start((folder(), anywhere()), &[]).await;
    let seeds = [Arc::clone(&first.peer)];
    let (second, third) = (
        start((folder(), anywhere()), &seeds),
        start((folder(), anywhere()), &seeds),
    );
    let (second, third) = futures::join!(second, third);
    let members = vec![first, second, third];
    let settled = async |members: &[Member]| {
        until("three copies of every shard and three voters", async || {
            members.iter().all(|member| {
                let observer = &member.observer;
                observer.is_settled(3) && observer.ring_group().voters.len() == 3
            })
        })
        .await;
    };
    settled(&members).await;
    for trace in 1..=12 {
        assert_eq!(crate::damaged_log::send_one(members[1].otlp_http, trace).await, "{}");
    }
    let expected: HashMap<_, _> = (1..=12_u128).map(|trace| (TraceId(trace.to_be_bytes()), 1)).collect();

    // The ring's writes at startup prove that the damage is not in its own entries.
    let before = members.iter().map(|member| member.observer.ring().applied).max();
    let stopped = futures::future::join_all(members.into_iter().map(Member::stop)).await;
    let members = futures::future::join_all(stopped.into_iter().map(|place| start(place, &[]))).await;
    until("the ring has written something everywhere", async || {
        let mut members = members.iter();
        members.all(|member| Some(member.observer.ring().applied) > before)
    })
    .await;
    settled(&members).await;
    let stopped = futures::future::join_all(members.into_iter().map(Member::stop)).await;
    for (folder, _) in &stopped[1..] {
        // Damage the record's header, which hides the record.
        let entries = crate::damaged_log::entries(folder.path());
        crate::damaged_log::flip(&entries[entries.len() / 2], -60);
    }
    let mut members = futures::future::join_all(stopped.into_iter().map(|place| start(place, &[]))).await;
    until("the status advises salvage", async || {
        members[1].status().await.contains("vivace salvage")
    })
    .await;
    let ring = members[0].observer.ring();
    let sealed: Vec<_> = ring.state.map.sealed.keys().copied().collect();
    assert_eq!(sealed.len(), 1);
    let abandon = async |member: &Member, key: GroupKey, salvaged: bool| {
        let action = Action::Abandon {
            shard: key.shard.0,
            generation: key.generation.0,
            salvaged,
        };
        member.admin(action).await
    };
    let refused = abandon(&members[0], sealed[0], false).await.unwrap_err();
    assert!(refused.contains("vivace salvage"), "{refused}");

    for _ in 0..members.len() {
        let (folder, peer) = members.remove(0).stop().await;
        let (data, to) = (
            folder.path().to_str().unwrap(),
            format!("http://{}", members[0].otlp_http),
        );
        let words = ["vivace", "salvage", "--data-dir", data, "--to", &to];
        let Command::Salvage(args) = Cli::try_parse_from(words).unwrap().command else {
            panic!("the arguments parsed as another command");
        };
        commands::salvage::command(args, &mut Vec::new()).await.unwrap();
        members.push(start((folder, peer), &[]).await);
    }
    until("the generation is abandoned", async || {
        abandon(&members[0], sealed[0], true).await.is_ok()
    })
    .await;
    settled(&members).await;
    check(&members, &expected).await;
    until("the notice is cleared", async || {
        !members[1].status().await.contains("vivace salvage")
    })
    .await;
    for member in members {
        member.stop().await;
    }
}

/// Two of the ring's three voters are down, and a shard whose only replica is on the remaining node still accepts and
/// serves spans.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ring_without_a_majority_stops_neither_writes_nor_queries() {
    let bucket = tempfile::tempdir().unwrap();
    let start = async |seeds: &[Arc<str>]| {
        let folder = tempfile::tempdir().unwrap();
        start_with(
            folder,
            bucket.path(),
            seeds,
            "127.0.0.1:0",
            Shape { replicas: 1, ..LIVE },
        )
        .await
    };
    let first = start(&[]).await;
    let seeds = [Arc::clone(&first.peer)];
    let members = vec![first, start(&seeds).await, start(&seeds).await];
    until("three voters, two of which have a shard", async || {
        members.iter().all(|member| {
            let observer = &member.observer;
            observer.is_settled(1) && observer.ring_group().voters.len() == 3 && observer.members().len() == 2
        })
    })
    .await;
    let has_shard = |member: &Member| member.observer.members().contains(&member.observer.node());
    let (mut with, mut rest): (Vec<_>, Vec<_>) = members.into_iter().partition(has_shard);
    let survivor = with.remove(0);
    rest.extend(with);
    let map = Arc::clone(&survivor.observer.ring().state.map);
    futures::future::join_all(rest.into_iter().map(Member::stop)).await;

    let mut found = 0;
    for number in 1..40_u128 {
        let trace = TraceId(number.to_be_bytes());
        let shard = map.shard_of(TenantId::single().placement_hash(&trace)).unwrap();
        if shard.members.contains(&survivor.observer.node()) {
            assert_eq!(crate::damaged_log::send_one(survivor.otlp_http, number).await, "{}");
            let of_shard = survivor.lookup(trace, "recent").await;
            assert_eq!(of_shard, Some((1, true)), "a recent read does not need the ring");
            found += 1;
        }
    }
    assert!(found > 0);
    let trace = TraceId(1_u128.to_be_bytes());
    let (_, is_complete) = survivor.lookup(trace, "strict").await.unwrap();
    assert!(!is_complete, "the shard map may have changed");
    survivor.stop().await;
}

/// Raising `shards.count` splits shards while spans arrive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn shards_are_split_and_no_span_is_lost_or_counted_twice() {
    let bucket = tempfile::tempdir().unwrap();
    let start = async |(folder, peer): (TempDir, &str), seeds: &[Arc<str>], shards| {
        let shape = Shape {
            tail_age: "2s",
            shards,
            ..LIVE
        };
        start_with(folder, bucket.path(), seeds, peer, shape).await
    };
    let folder = || tempfile::tempdir().unwrap();
    let anywhere = "127.0.0.1:0";
    let first = start((folder(), anywhere), &[], 2).await;
    let seeds = [Arc::clone(&first.peer)];
    let mut members = vec![first];
    for _ in 0..2 {
        members.push(start((folder(), anywhere), &seeds, 2).await);
    }
    let settled = async |members: &[Member], shards| {
        until(&format!("{shards} shards, each in three copies"), async || {
            let has = |member: &Member| member.observer.ring().state.map.shards.len() == shards;
            members
                .iter()
                .all(|member| has(member) && member.observer.is_settled(3))
        })
        .await;
    };
    settled(&members, 2).await;
    let mut all = HashMap::new();
    for seed in 20..23 {
        let templates = Arc::new(Templates::new(seed));
        write(&members[0], &templates, templates.spans()).await;
        all.extend(expected(&templates));
        // A rolling restart gives each node the higher shard count.
        let (folder, peer) = members.pop().unwrap().stop().await;
        members.insert(0, start((folder, &peer), &[], 8).await);
    }
    let during = Arc::new(Templates::new(23));
    write(&members[1], &during, during.spans()).await;
    all.extend(expected(&during));
    settled(&members, 8).await;
    check(&members, &all).await;
    check_search(&members, &all).await;
    for member in members {
        member.stop().await;
    }
}
