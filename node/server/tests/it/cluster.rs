//! Several whole nodes in this process, over loopback, with one bucket: they grow into a cluster, any of them takes spans,
//! one of them may go.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use catalog::GroupKey;
use clap::Parser as _;
use model::{Clock, TenantId, TraceId};
use server::app::App;
use server::commands::admin::{Action, AdminArgs, Mode};
use server::commands::cli::{Cli, Command};
use server::commands::load::report::Tally;
use server::commands::load::template::Templates;
use server::commands::load::{LoadEnd, Plan, Protocol, run};
use server::context::NodeContext;
use server::node::Node;
use server::node::admin_api::observer::Observer;
use server::process::clock::SystemClock;
use settings::storage::FilesystemSettings;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::strict;
use crate::test_server::{framed, grpc_call};
use crate::whole::count_by_trace;

const SOON: Duration = Duration::from_secs(300);

pub(crate) struct Member {
    folder: TempDir,
    otlp_grpc: SocketAddr,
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
    /// When queries are shared.
    pub(crate) share_after: &'static str,
    /// How often blocks past their time are looked for.
    pub(crate) forget_every: &'static str,
    /// More limits of tenants, each after a comma.
    pub(crate) limits: &'static str,
}

/// Nothing is flushed, so every result comes from live spans.
pub(crate) const LIVE: Shape = Shape {
    tail_age: "1h",
    replicas: 3,
    shards: 2,
    share_after: "0s",
    forget_every: "10m",
    limits: "",
};

pub(crate) async fn start_with(folder: TempDir, bucket: &Path, join: &[Arc<str>], peer: &str, shape: Shape) -> Member {
    start_by(Arc::new(SystemClock::new()), folder, bucket, join, peer, shape).await
}

/// A node with another clock than this machine's.
pub(crate) async fn start_by(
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
        share_after,
        forget_every,
        limits,
    } = shape;
    let mut settings = settings::parse(&format!(
        "
listen:
  {{otlp_grpc: '127.0.0.1:0', otlp_http: '127.0.0.1:0', http: '127.0.0.1:0', admin: '127.0.0.1:0', peer: '{peer}', shutdown_grace: 2s}}
cluster: {{plaintext: true, replicas: {replicas}}}
shards: {{count: {shards}}}
flush: {{tail_age: {tail_age}}}
retention: {{interval: {forget_every}}}
wal: {{segment_bytes: 8MiB, quota_bytes: 512MiB}}
query: {{share_after: {share_after}}}
limits: {{defaults: {{ingest_rate: 1GB, ingest_burst: 1GB{limits}}}}}
span_metrics: {{interval: 1s, defaults: {{processors: [span-metrics, service-graphs]}}}}
"
    ))
    .unwrap();
    settings.cluster.join = join.iter().map(ToString::to_string).collect();
    settings.node.data_dir = folder.path().to_owned();
    settings.storage.filesystem = Some(FilesystemSettings {
        path: Some(bucket.to_owned()),
    });
    let context = NodeContext::new(settings, clock);
    let objects = server::object_store_client::open(&context.settings).unwrap();
    let app = App::bind(context.clone(), None).await.unwrap();
    let addresses: HashMap<_, _> = app.addresses().into_iter().collect();
    let node = tokio::time::timeout(SOON, Node::open(context, objects))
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
        tokio::time::timeout(SOON, self.task).await.unwrap().unwrap().unwrap();
        (self.folder, self.peer)
    }

    /// The page for people.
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
            action,
        };
        let mut out = Vec::new();
        let told = server::commands::admin::command(args, &mut out).await;
        told.map_err(|error| error.to_string())?;
        Ok(String::from_utf8(out).unwrap())
    }

    /// How many spans of a trace this node finds; `None` when it cannot say, or says that something may be missing.
    async fn spans_of(&self, id: TraceId) -> Option<usize> {
        let (spans, is_whole) = self.spans_so_far(id, "strict").await?;
        is_whole.then_some(spans)
    }

    /// How many spans of a trace this node finds, and whether it says that these are all.
    async fn spans_so_far(&self, id: TraceId, consistency: &str) -> Option<(usize, bool)> {
        let url = format!("http://{}/api/traces/{id}", self.http);
        let request = http_client().get(url).header("accept", "application/protobuf");
        let request = request.header("x-vivace-consistency", consistency);
        // A machine that stood still for seconds loses connections.
        let answer = strict::send(request).await.ok()?;
        let is_whole = !answer.headers().contains_key("x-vivace-partial");
        match answer.status() {
            reqwest::StatusCode::NOT_FOUND => Some((0, is_whole)),
            status if status.is_success() => {
                let counts = count_by_trace(&answer.bytes().await.ok()?);
                Some((counts.get(&id).copied().unwrap_or(0), is_whole))
            }
            _ => None,
        }
    }
}

/// One for all requests, since making one reads the authorities of the system. Connections end with their test's runtime, so none is
/// kept.
fn http_client() -> reqwest::Client {
    static CLIENT: LazyLock<reqwest::Client> =
        LazyLock::new(|| reqwest::Client::builder().pool_max_idle_per_host(0).build().unwrap());
    CLIENT.clone()
}

/// How many spans of a trace a search for it finds; `None` when the answer says that something is missing. It looks at the
/// live spans of every shard, wherever they are.
async fn search(member: &Member, id: TraceId) -> Option<usize> {
    let url = format!(
        "http://{}/api/search?q=%7Btrace:id=%22{id}%22%7D&limit=1&spss=1",
        member.http
    );
    let answer = strict::get(url).await.ok()?;
    if answer.headers().contains_key("x-vivace-partial") {
        return None;
    }
    let (status, text) = (answer.status(), answer.text().await.ok()?);
    if !status.is_success() {
        println!("a search was not answered: {status} {text}");
        return None;
    }
    let answer: serde_json::Value = serde_json::from_str(&text).unwrap();
    let matched = answer["traces"][0]["spanSets"][0]["matched"].as_u64();
    Some(usize::try_from(matched.unwrap_or(0)).unwrap())
}

/// A search through any node finds every one of these spans, once.
async fn check_search(members: &[Member], expected: &HashMap<TraceId, usize>) {
    for member in members {
        for (id, spans) in expected.iter().take(8) {
            until("a search is complete", async || {
                let Some(found) = search(member, *id).await else {
                    return false;
                };
                assert_eq!(found, *spans, "{id} in a search that says it is complete");
                true
            })
            .await;
        }
    }
}

pub(crate) async fn until(what: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + SOON;
    while !is_true().await {
        assert!(Instant::now() < deadline, "{what} did not come true");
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
    let report = run(&plan, Arc::clone(templates), &Arc::new(Tally::default())).await;
    assert_eq!((report.spans_rejected, report.spans_failed), (0, 0), "{report}");
    assert!(report.spans_acknowledged >= spans, "{report}");
}

/// Spans of each trace of the first copy of the templates.
fn expected(templates: &Templates) -> HashMap<TraceId, usize> {
    let mut expected = HashMap::new();
    for request in 0..templates.len() {
        for (id, count) in count_by_trace(&templates.copy(0, request, 1 << 60)[5..]) {
            *expected.entry(id).or_default() += count;
        }
    }
    expected
}

/// A whole answer, from whichever node, has each span once.
async fn check(members: &[Member], expected: &HashMap<TraceId, usize>) {
    for (id, spans) in expected.iter().take(60) {
        for member in members {
            until(&format!("node {} can say where {id} is", member.peer), async || {
                let Some(found) = member.spans_of(*id).await else {
                    return false;
                };
                assert_eq!(found, *spans, "{id} in an answer that says it is complete");
                true
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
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
    let told = members[2].admin(Action::Join).await.unwrap();
    assert!(members.iter().all(|member| told.contains(&*member.peer)), "{told}");
    // Two of them could not keep three copies.
    let drain = Action::Drain {
        node: members[1].observer.node().0.to_string(),
        mode: Mode::Remove,
    };
    let refused = members[0].admin(drain).await.unwrap_err();
    assert!(refused.contains("add a node first"), "{refused}");
    check(&members, &expected(&old)).await;

    // Any node takes spans.
    let new = Arc::new(Templates::new(8));
    write(&members[1], &new, new.spans()).await;
    // And any node finds them at once, wherever they are live.
    check(&members, &expected(&new)).await;
    // Also when it has to look at all of them; twice, since a tail read from another node is kept for the next time.
    check_search(&members, &expected(&new)).await;
    let more = Arc::new(Templates::new(10));
    write(&members[2], &more, more.spans()).await;
    check_search(&members, &expected(&new)).await;
    check_search(&members, &expected(&more)).await;
    check(&members, &expected(&new)).await;

    // One goes, and not gently for those it led: the others go on.
    let gone = members.remove(0);
    let (folder, peer) = gone.stop().await;
    let later = Arc::new(Templates::new(9));
    write(&members[0], &later, later.spans()).await;
    check(&members, &expected(&old)).await;
    check(&members, &expected(&new)).await;
    check(&members, &expected(&later)).await;
    check_search(&members, &expected(&later)).await;

    // And comes back.
    let back = start(folder, bucket.path(), &[], &peer).await;
    members.push(back);
    check(&members, &expected(&later)).await;
    check(&members, &expected(&old)).await;
    for member in members {
        member.stop().await;
    }
}

/// A node left without a majority shows the live spans of its own copy, and says that there may be more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_majority_shows_its_copy_and_says_so() {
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

    let left = members.remove(0);
    futures::future::join_all(members.into_iter().map(Member::stop)).await;
    let expected = expected(&templates);
    // Each answer waits for a majority first, so they wait together.
    let asking = expected.iter().take(16).map(async |(id, spans)| {
        until("the last node shows its copy", async || {
            let found = left.spans_so_far(*id, "strict").await;
            assert!(
                found.is_none_or(|(_, is_whole)| !is_whole),
                "it says that {id} is whole"
            );
            found == Some((*spans, false))
        })
        .await;
    });
    futures::future::join_all(asking).await;
    // A stale read is not marked as partial: the client asked for no more than one replica's data.
    for (id, spans) in expected.iter().take(16) {
        assert_eq!(left.spans_so_far(*id, "stale").await, Some((*spans, true)));
        assert_eq!(left.spans_so_far(*id, "recent").await, Some((*spans, false)));
    }
    // So do calls, whose messages have no place for it.
    for method in ["Search", "SearchTags", "SearchTagsV2"] {
        let path = format!("/tempopb.StreamingQuerier/{method}");
        let answer = grpc_call(left.http, &path, &[], framed(false, &[])).await;
        assert_eq!(answer.code, "0", "{answer:?}");
        assert!(answer.headers.contains_key("x-vivace-partial"), "{method} {answer:?}");
        let stale = [("x-vivace-consistency", "stale")];
        let answer = grpc_call(left.http, &path, &stale, framed(false, &[])).await;
        assert!(!answer.headers.contains_key("x-vivace-partial"), "{method} {answer:?}");
    }
    assert_eq!(left.observer.ring().state.catalog.view().block_count(), 0);
    left.stop().await;
}

/// With most replicas damaged, each one's intact entries are salvaged, and the cluster goes on without them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn most_copies_are_damaged_and_a_person_is_told_what_to_do() {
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
        assert_eq!(crate::damaged::send_one(members[1].otlp_http, trace).await, "{}");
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
        // In the head of the record, which hides it.
        let entries = crate::damaged::entries(folder.path());
        crate::damaged::flip(&entries[entries.len() / 2], -60);
    }
    let mut members = futures::future::join_all(stopped.into_iter().map(|place| start(place, &[]))).await;
    until("the way out is said", async || {
        members[1].status().await.contains("vivace salvage")
    })
    .await;
    let ring = members[0].observer.ring();
    let sealed: Vec<_> = ring.state.map.sealed.keys().copied().collect();
    assert_eq!(sealed.len(), 1);
    let abandon = async |member: &Member, key: GroupKey, salvaged: bool| {
        let what = Action::Abandon {
            shard: key.shard.0,
            generation: key.generation.0,
            salvaged,
        };
        member.admin(what).await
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
            panic!("not what was said");
        };
        server::commands::salvage::command(args, &mut Vec::new()).await.unwrap();
        members.push(start((folder, peer), &[]).await);
    }
    until("it is given up", async || {
        abandon(&members[0], sealed[0], true).await.is_ok()
    })
    .await;
    settled(&members).await;
    check(&members, &expected).await;
    until("nothing is said any more", async || {
        !members[1].status().await.contains("vivace salvage")
    })
    .await;
    for member in members {
        member.stop().await;
    }
}

/// Two of three voters of the ring are away, and a shard that has its only copy here goes on: spans are accepted and
/// found.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ring_without_a_majority_stops_neither_writes_nor_questions() {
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
    until("three voters, and a node without a shard at most", async || {
        members.iter().all(|member| {
            let observer = &member.observer;
            observer.is_settled(1) && observer.ring_group().voters.len() == 3 && observer.members().len() == 2
        })
    })
    .await;
    let has_shard = |member: &Member| member.observer.members().contains(&member.observer.node());
    let (mut with, mut rest): (Vec<_>, Vec<_>) = members.into_iter().partition(has_shard);
    let left = with.remove(0);
    rest.extend(with);
    let map = Arc::clone(&left.observer.ring().state.map);
    futures::future::join_all(rest.into_iter().map(Member::stop)).await;

    let mut found = 0;
    for number in 1..40_u128 {
        let trace = TraceId(number.to_be_bytes());
        let shard = map.shard_of(TenantId::single().placement_hash(&trace)).unwrap();
        if shard.members.contains(&left.observer.node()) {
            assert_eq!(crate::damaged::send_one(left.otlp_http, number).await, "{}");
            let of_shard = left.spans_so_far(trace, "recent").await;
            assert_eq!(of_shard, Some((1, true)), "nothing of the ring is needed for that");
            found += 1;
        }
    }
    assert!(found > 0);
    let trace = TraceId(1_u128.to_be_bytes());
    let (_, is_whole) = left.spans_so_far(trace, "strict").await.unwrap();
    assert!(!is_whole, "the map may be another by now");
    left.stop().await;
}

/// Nodes that ask for more shards than there are get them, while spans arrive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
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
        // The last of the three is the third whose settings ask for more.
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
