//! Tests of one real node in this process: acknowledged spans are found while live, after a flush, and after a restart.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use commands::load::report::LoadTotals;
use commands::load::template::Templates;
use commands::load::{LoadEnd, Plan, Protocol, run};
use context::NodeContext;
use datastore::Node;
use model::otlp::{self, RawSpanField, read_span};
use model::proto::Malformed;
use ports::app::App;
use process::clock::SystemClock;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::live_limits::now_unix_nanos;
use crate::strict;
use crate::test_server::new_client;

pub(crate) struct Running {
    pub(crate) otlp_grpc: SocketAddr,
    pub(crate) otlp_http: SocketAddr,
    pub(crate) http: SocketAddr,
    /// All ports, by the names under which they are announced.
    pub(crate) addresses: HashMap<&'static str, SocketAddr>,
    pub(crate) context: NodeContext,
    stop: CancellationToken,
    task: JoinHandle<anyhow::Result<Vec<u8>>>,
}

async fn start(dir: &Path) -> Running {
    let settings = "flush: {tail_age: 1s}\nlimits: {defaults: {ingest_rate: 1GB, ingest_burst: 1GB}}\n";
    start_with(dir, settings).await
}

/// Starts a node with these settings, on free ports and by default with a small log.
pub(crate) async fn start_with(dir: &Path, settings: &str) -> Running {
    start_with_background(dir, settings, None).await
}

/// [`start_with`] for a node that has a runtime for its queries and jobs.
pub(crate) async fn start_with_background(dir: &Path, settings: &str, background: Option<Handle>) -> Running {
    let ports = match settings.starts_with("listen:") {
        true => "",
        false => {
            "listen: {otlp_grpc: '127.0.0.1:0', otlp_http: '127.0.0.1:0', http: '127.0.0.1:0', shutdown_grace: 5s}\n"
        }
    };
    let wal = match settings.contains("wal:") {
        true => "",
        false => "wal: {segment_bytes: 8MiB, quota_bytes: 512MiB}\n",
    };
    let mut settings = settings::parse(&format!("{ports}{wal}{settings}")).unwrap();
    settings.node.data_dir = dir.to_owned();
    let mut context = NodeContext::new(settings, Arc::new(SystemClock::new()));
    context.background_runtime = background;
    let objects = object_store_client::open(&context.settings).unwrap();
    let app = App::bind(context.clone(), None).await.unwrap();
    let addresses: HashMap<_, _> = app.addresses().into_iter().collect();
    let node = Node::open(context.clone(), objects).await.unwrap();
    let stop = CancellationToken::new();
    let token = stop.clone();
    let task = tokio::spawn(async move {
        let mut out = Vec::new();
        app.run(node.backend(), token, &mut out).await?;
        Ok(out)
    });
    Running {
        otlp_grpc: addresses["otlp-grpc"],
        otlp_http: addresses["otlp-http"],
        http: addresses["http"],
        addresses,
        context,
        stop,
        task,
    }
}

impl Running {
    pub(crate) async fn stop(self) -> String {
        self.stop.cancel();
        let out = tokio::time::timeout(Duration::from_secs(60), self.task)
            .await
            .expect("the node stops");
        String::from_utf8(out.unwrap().unwrap()).unwrap()
    }

    pub(crate) async fn json(&self, path: &str) -> Value {
        let response = strict::get(format!("http://{}{path}", self.http)).await.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status.is_success(), "{path}: {status} {text}");
        serde_json::from_str(&text).unwrap()
    }

    /// The number of spans in a trace's protobuf response.
    async fn spans_of(&self, id: model::TraceId) -> usize {
        let url = format!("http://{}/api/traces/{id}", self.http);
        let request = new_client().get(url).header("accept", "application/protobuf");
        let response = strict::send(request).await.unwrap();
        if response.status() == 404 {
            return 0;
        }
        assert_eq!(response.status(), 200, "{}", response.text().await.unwrap());
        assert!(
            !response.headers().contains_key("x-vivace-partial"),
            "{:?}",
            response.headers()
        );
        count_by_trace(&response.bytes().await.unwrap())
            .get(&id)
            .copied()
            .unwrap_or(0)
    }

    /// The number of spans of the last two hours, according to a metrics query.
    pub(crate) async fn span_count(&self) -> f64 {
        // The step is the warm-up's, which reads no start times of a block that lies within one of its steps.
        let path = "/api/metrics/query_range?q=%7B%7D%7Ccount_over_time()by(resource.service.name)\
                    with(extrapolate=false)&since=2h&step=1m";
        let found = self.json(path).await;
        assert_eq!(found.get("status"), None, "{found}");
        let series = found["series"].as_array().cloned().unwrap_or_default();
        let samples = series.iter().flat_map(|one| one["samples"].as_array().unwrap());
        samples.filter_map(|sample| sample["value"].as_f64()).sum()
    }

    async fn check(&self, expected: &HashMap<model::TraceId, usize>) {
        let spans: usize = expected.values().sum();
        assert_eq!(self.span_count().await, spans as f64);
        for (id, spans) in expected.iter().take(100) {
            assert_eq!(self.spans_of(*id).await, *spans, "{id}");
        }
    }
}

pub(crate) fn count_by_trace(body: &[u8]) -> HashMap<model::TraceId, usize> {
    let mut counts = HashMap::new();
    for span in otlp::spans(body) {
        let view = read_span(span.unwrap(), |_: RawSpanField<'_>| Ok::<(), Malformed>(())).unwrap();
        *counts
            .entry(model::TraceId(view.trace_id.try_into().unwrap()))
            .or_default() += 1;
    }
    counts
}

/// Asserts that only the owner may access the files below `folder`, except the local object store's contents. Returns
/// the checked paths.
fn assert_owner_only(folder: &Path) -> Vec<PathBuf> {
    let mut paths = vec![folder.to_owned()];
    let mut next = 0;
    while next < paths.len() {
        let path = paths[next].clone();
        let mode = path.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{}: {mode:o}", path.display());
        if path.is_dir() && !path.ends_with("objects") {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        }
        next += 1;
    }
    paths
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_spans_are_found_live_flushed_and_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let templates = Arc::new(Templates::new(7));
    let mut expected = HashMap::new();
    for request in 0..templates.len() {
        for (id, count) in count_by_trace(&templates.copy(0, request, 1 << 60)[5..]) {
            *expected.entry(id).or_default() += count;
        }
    }
    let node = start(&data).await;
    let plan = Plan {
        endpoint: node.otlp_grpc,
        protocol: Protocol::Grpc,
        rate: None,
        until: LoadEnd::Spans(templates.spans()),
        connections: 2,
        in_flight: 4,
        tenant: None,
        authorization: None,
        encryption: None,
        retry_for: Duration::from_secs(60),
    };
    let report = run(&plan, Arc::clone(&templates), &Arc::new(LoadTotals::default())).await;
    assert_eq!(
        (report.spans_acknowledged, report.spans_rejected, report.spans_failed),
        (templates.spans(), 0, 0),
        "{report}"
    );
    node.check(&expected).await;

    let found = node.json("/api/search?q=%7B+status+%3D+error+%7D&limit=5&spss=1").await;
    assert_eq!(found["traces"].as_array().unwrap().len(), 5, "{found}");
    let tags = node.json("/api/v2/search/tags?scope=resource").await;
    assert!(tags.to_string().contains("k8s.pod.name"), "{tags}");
    let values = node
        .json("/api/v2/search/tag/resource.telemetry.sdk.language/values")
        .await;
    assert!(values.to_string().contains("\"rust\""), "{values}");

    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let found = node.json("/api/search?q=%7B%7D&limit=1").await;
        if found["metrics"]["totalBlocks"].as_u64().unwrap_or(0) >= 1 {
            break;
        }
        assert!(Instant::now() < deadline, "nothing was flushed: {found}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    node.check(&expected).await;
    let out = node.stop().await;
    let lines: Vec<_> = out
        .lines()
        .map(|line| line.rsplit_once(' ').map_or(line, |(name, _)| name))
        .collect();
    assert_eq!(
        lines,
        ["listening otlp-grpc", "listening otlp-http", "listening http", "ready"]
    );

    let paths = assert_owner_only(&data);
    for name in ["wal/LOCK", "node-id", "cluster-id", "spool", "snapshots", "objects"] {
        assert!(paths.iter().any(|path| path.ends_with(name)), "{name}: {paths:?}");
    }

    let node = start(&data).await;
    node.check(&expected).await;
    let found = node.json("/api/search?q=%7B+status+%3D+error+%7D&limit=5").await;
    assert_eq!(found["traces"].as_array().unwrap().len(), 5);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_lists_the_tenants_with_live_or_flushed_spans() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "tenancy: {multitenancy_enabled: true}\nflush: {tail_age: 1s}\n";
    let node = start_with(folder.path(), settings).await;
    assert_eq!(node.page("/status/tenants").await, "");
    let span = json!({"traceId": "01".repeat(16), "spanId": "01".repeat(8), "name": "a",
        "startTimeUnixNano": now_unix_nanos().to_string()});
    for tenant in ["shop", "bank"] {
        let sent = new_client()
            .post(format!("http://{}/v1/traces", node.otlp_http))
            .header("x-scope-orgid", tenant)
            .json(&json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}));
        assert_eq!(strict::send(sent).await.unwrap().status(), 200);
    }
    assert_eq!(node.page("/status/tenants").await, "bank\nshop\n");
    node.wait_until_flushed().await;
    assert_eq!(node.page("/status/tenants").await, "bank\nshop\n");
    assert_eq!(node.page("/status/tenants?after=bank").await, "shop\n");
    assert_eq!(node.page("/status/tenants?after=shop").await, "");
    node.stop().await;
}

/// The former process is still terminating, as after a forced pod deletion.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_as_soon_as_the_former_one_has_ended() {
    let dir = tempfile::tempdir().unwrap();
    let former = start(dir.path()).await;
    let end = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        former.stop().await
    };
    let (next, _) = tokio::join!(start(dir.path()), end);
    next.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn warm_up_spares_the_first_query_any_block_reads() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path()).await;
    node.load(7).await;
    node.stop().await;
    // On a busy machine the warm-up may time out at one start, but not at all five.
    for _ in 0..5 {
        let node = start(folder.path()).await;
        node.wait_for_text("/ready", "ready\n").await;
        let reads = async || {
            let page = node.page("/metrics").await;
            let line = page.lines().find(|line| line.starts_with("vivace_store_reads_total "));
            line.map(str::to_owned).expect("reads are counted")
        };
        let before = reads().await;
        assert!(node.span_count().await > 0.0);
        let after = reads().await;
        node.stop().await;
        if before == after {
            return;
        }
    }
    panic!("the first query had to read from the object store");
}

fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in from.read_dir().unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_folder(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

impl Running {
    pub(crate) async fn page(&self, path: &str) -> String {
        let response = strict::get(format!("http://{}{path}", self.http)).await.unwrap();
        response.text().await.unwrap()
    }

    /// Waits until the page at `path` contains `text`.
    pub(crate) async fn wait_for_text(&self, path: &str, text: &str) -> String {
        self.wait_for_page(path, &format!("contains {text}"), |page| page.contains(text))
            .await
    }

    /// Waits until the page at `path` no longer contains `text`.
    async fn wait_for_text_to_clear(&self, path: &str, text: &str) {
        self.wait_for_page(path, &format!("stops containing {text}"), |page| !page.contains(text))
            .await;
    }

    async fn wait_for_page(&self, path: &str, wanted: &str, is_match: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let page = self.page(path).await;
            if is_match(&page) {
                return page;
            }
            assert!(Instant::now() < deadline, "{path} never {wanted}: {page}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Sends spans and waits until they are in blocks.
    pub(crate) async fn load(&self, seed: u64) {
        self.send_spans(seed).await;
        self.wait_until_flushed().await;
    }

    pub(crate) async fn wait_until_flushed(&self) {
        self.wait_for_text("/metrics", "vivace_live_spans 0\n").await;
        self.wait_for_text("/metrics", "vivace_spooled_blocks 0\n").await;
    }

    async fn send_spans(&self, seed: u64) {
        self.send_first(1_000, Arc::new(Templates::new(seed))).await;
    }

    pub(crate) async fn send_templates(&self, templates: Templates) {
        self.send_first(templates.spans(), Arc::new(templates)).await;
    }

    async fn send_first(&self, spans: u64, templates: Arc<Templates>) {
        let plan = Plan {
            endpoint: self.otlp_grpc,
            protocol: Protocol::Grpc,
            rate: None,
            until: LoadEnd::Spans(spans),
            connections: 1,
            in_flight: 1,
            tenant: None,
            authorization: None,
            encryption: None,
            retry_for: Duration::from_secs(60),
        };
        let report = run(&plan, templates, &Arc::new(LoadTotals::default())).await;
        assert_eq!(report.spans_failed, 0, "{report}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_restored_from_an_older_copy_is_detected() {
    let (store, data, copy) = (
        tempfile::tempdir().unwrap(),
        tempfile::tempdir().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let settings = format!(
        "storage: {{filesystem: {{path: '{}'}}}}\nflush: {{tail_age: 1s}}\nretention: {{interval: 1s}}\n\
         limits: {{defaults: {{ingest_rate: 1GB, ingest_burst: 1GB}}}}\n",
        store.path().display()
    );
    let node = start_with(data.path(), &settings).await;
    node.load(1).await;
    node.stop().await;
    copy_folder(data.path(), copy.path());
    // A normal restart raises no warning.
    let node = start_with(data.path(), &settings).await;
    node.load(2).await;
    node.wait_for_text("/metrics", "vivace_unknown_objects 0\n").await;
    assert!(!node.page("/status").await.contains("object store:"));
    node.stop().await;
    let objects = |dir: &Path| files_below(dir).len();
    let before = objects(store.path());
    // The disk is lost and restored from the older copy.
    let node = start_with(copy.path(), &settings).await;
    let status = node.wait_for_text("/status", "were never announced").await;
    assert!(
        status.contains("start them on the newest") && status.contains("instance l0/"),
        "{status}"
    );
    assert!(!node.page("/metrics").await.contains("vivace_unknown_objects 0\n"));
    assert_eq!(objects(store.path()), before);
    node.stop().await;
    // The newest copy is found again. It knows every object, because the older copy added none.
    let node = start_with(data.path(), &settings).await;
    node.wait_for_text("/metrics", "vivace_unknown_objects 0\n").await;
    node.stop().await;
}

/// Every file below a folder.
fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in folder.read_dir().unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_data_directory_does_not_take_over_an_owned_prefix() {
    let (store, first, second) = (
        tempfile::tempdir().unwrap(),
        tempfile::tempdir().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let settings = format!("storage: {{filesystem: {{path: '{}'}}}}\n", store.path().display());
    let node = start_with(first.path(), &settings).await;
    let open = async |dir: &Path| {
        let mut settings = settings::parse(&settings).unwrap();
        settings.node.data_dir = dir.to_owned();
        let context = NodeContext::new(settings, Arc::new(SystemClock::new()));
        let objects = object_store_client::open(&context.settings).unwrap();
        format!("{:#}", Node::open(context, objects).await.unwrap_err())
    };
    // The prefix is owned even before the first flush.
    let refused = open(second.path()).await;
    assert!(
        refused.contains(admin_protocol::PREFIX_IN_USE) && !refused.contains("rebuild"),
        "{refused}"
    );
    node.stop().await;
    // If the owner file is deleted, the cluster claims the prefix again at its next start.
    std::fs::remove_file(store.path().join("owner.json")).unwrap();
    start_with(first.path(), &settings).await.stop().await;
    let refused = open(second.path()).await;
    assert!(refused.contains("belongs to cluster"), "{refused}");
    // The prefix belongs to another cluster.
    std::fs::write(store.path().join("owner.json"), r#"{"cluster": "other"}"#).unwrap();
    let refused = open(first.path()).await;
    assert!(refused.contains("belongs to cluster other"), "{refused}");
}

/// Simulates a volume that is unmounted while the node runs: its mount point is an empty directory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unmounted_object_directory_is_not_written_to() {
    let (volume, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (mounted, elsewhere) = (volume.path().join("objects"), volume.path().join("elsewhere"));
    let settings = format!(
        "storage: {{filesystem: {{path: '{}'}}}}\nflush: {{tail_age: 1s}}\n\
         limits: {{defaults: {{ingest_rate: 1GB, ingest_burst: 1GB}}}}\n",
        mounted.display()
    );
    let node = start_with(data.path(), &settings).await;
    node.load(1).await;
    // The first checkpoint and the reserve follow the first block. A write under way fails, but may leave its file in the
    // mount point.
    let deadline = Instant::now() + Duration::from_secs(60);
    while !mounted.join("catalog/reserve/7").is_file() {
        assert!(Instant::now() < deadline, "the reserve's last piece was not written");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let before = files_below(&mounted);
    std::fs::rename(&mounted, &elsewhere).unwrap();
    std::fs::create_dir(&mounted).unwrap();
    node.send_spans(2).await;
    let status = node.wait_for_text("/status", "owner.json is gone").await;
    assert!(status.contains("is the volume not mounted"), "{status}");
    assert!(!node.page("/metrics").await.contains("vivace_failed_flushes_total 0\n"));
    node.stop().await;
    // A restart does not claim the empty directory either.
    let node = start_with(data.path(), &settings).await;
    node.wait_for_text("/status", "owner.json is gone").await;
    assert_eq!(files_below(&mounted), Vec::<PathBuf>::new());
    // The volume is mounted again.
    std::fs::remove_dir(&mounted).unwrap();
    std::fs::rename(&elsewhere, &mounted).unwrap();
    node.wait_until_flushed().await;
    // The last spans are in a block shortly before the flush round ends and clears the notice.
    node.wait_for_text_to_clear("/status", "owner.json is gone").await;
    assert!(files_below(&mounted).len() > before.len());
    node.stop().await;
}

/// A bit of the log is flipped while its spans are still unflushed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_in_the_log_is_found_while_its_spans_are_in_memory() {
    let data = tempfile::tempdir().unwrap();
    let settings = "flush: {tail_age: 1h}\nwal: {segment_bytes: 8MiB, quota_bytes: 512MiB, scrub_interval: 1s}\n\
                    limits: {defaults: {ingest_rate: 1GB, ingest_burst: 1GB}}\n";
    let node = start_with(data.path(), settings).await;
    // More than one segment, less than a shard's flush threshold: 20 requests of half a megabyte once compressed.
    let (mut random, now) = (1_u64, now_unix_nanos().to_string());
    for _ in 0..20 {
        let mut text = |digits: usize| -> String {
            let mut next = || {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                format!("{:08x}", random >> 32)
            };
            (0..digits / 8).map(|_| next()).collect()
        };
        let spans: Vec<Value> = (0..500)
            .map(|_| {
                let note = json!({"key": "note", "value": {"stringValue": text(2000)}});
                json!({"traceId": text(32), "spanId": text(16), "name": "x", "startTimeUnixNano": now, "attributes": [note]})
            })
            .collect();
        let response = new_client()
            .post(format!("http://{}/v1/traces", node.otlp_http))
            .json(&json!({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]}))
            .send()
            .await
            .unwrap();
        assert_eq!(response.text().await.unwrap(), "{}");
    }
    node.wait_for_text("/metrics", "vivace_spooled_blocks 0\n").await;
    assert!(
        node.page("/metrics").await.contains("vivace_blocks 0\n"),
        "nothing was cut yet"
    );
    let is_oldest = |path: &PathBuf| {
        let bytes = std::fs::read(path).unwrap();
        path.extension().is_some_and(|ext| ext == "wal") && bytes[24..32] == 1_u64.to_le_bytes()
    };
    let oldest = files_below(&data.path().join("wal"))
        .into_iter()
        .find(is_oldest)
        .unwrap();
    let file = std::fs::OpenOptions::new().read(true).write(true).open(oldest).unwrap();
    let (mut byte, at) = ([0], 1 << 20);
    std::os::unix::fs::FileExt::read_exact_at(&file, &mut byte, at).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &[byte[0] ^ 4], at).unwrap();
    node.wait_for_text("/status", "log: damaged on disk at 1 places, the first in segment 1")
        .await;
    // All spans are flushed, and the damaged segment is freed.
    node.wait_until_flushed().await;
    node.wait_for_text("/metrics", "vivace_wal_damaged_places 0\n").await;
    assert!(!node.page("/status").await.contains("damaged on disk"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_names_waits_that_are_longer_than_their_settings() {
    let raised = [
        "minimum wait: retention.delete_grace is 1m, but 1h is in effect",
        "minimum wait: retention.orphan_age is 2m, but 13h is in effect",
    ];
    for (settings, expected) in [
        ("retention: {delete_grace: 1m, orphan_age: 2m}", &raised[..]),
        ("retention: {delete_grace: 1h, orphan_age: 13h}", &[]),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let node = start_with(folder.path(), settings).await;
        let page = strict::get(format!("http://{}/status", node.http)).await.unwrap();
        let page = page.text().await.unwrap();
        assert_eq!(page.matches("minimum wait").count(), expected.len(), "{page}");
        assert!(expected.iter().all(|notice| page.contains(notice)), "{page}");
        node.stop().await;
    }
}
