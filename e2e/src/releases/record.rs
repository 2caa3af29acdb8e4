//! Records a release's fixture: runs three nodes of its program until they have stored every kind of data, and kills them.
//!
//! Thinning and deletions wait for an hour, so the nodes begin in the past, and restart with ever later clocks. In their last
//! run they do not merge, so that flushed blocks remain, and get indexes and rollups.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, ensure};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use prost::Message as _;
use serde_json::{Value, json};

use super::{
    ARCHIVE_NOTE, BACKUP, BUCKET, DROPPED_KEY, FAILING, Feature, HASHED_KEY, HASHED_VALUE, KEY_FILE, Manifest, Member,
    Place, REDACTED, Release, SAMPLED, SAVED_QUERY, SENT, SHOP, THINNED, archives, member_name, settled_status,
};
use crate::client::{Otlp, Reply, TENANT_HEADER, Tempo, hex, http_client};
use crate::shop::of_service;
use crate::spans::{Workload, mix, text};

const SECOND_NANOS: u64 = 1_000_000_000;
/// Long enough that no span of a fixture expires.
const RETENTION: &str = "36500d";
const STEP_TIMEOUT: Duration = Duration::from_secs(180);
/// Background jobs have ended when the bucket has had the same objects for this long. Rollups wait for 30 seconds.
const QUIET: Duration = Duration::from_secs(40);
/// The step of the clocks at a restart. From an hour on, the cluster would distrust its time.
const CLOCK_STEP: Duration = Duration::from_secs(50 * 60);
const MERGED_BATCHES: u64 = 6;
const MERGED_BATCH_SPANS: u64 = 32;
/// With two shards, these make more blocks than stay without a trace-id index.
const FLUSHED_BATCHES: u64 = 10;
const FLUSHED_BATCH_SPANS: u64 = 16;

/// Records the fixture `name` with a release's `program`, which has these `features`. Returns the archive's path.
pub async fn record(program: &Path, name: &str, features: Vec<Feature>) -> anyhow::Result<PathBuf> {
    let archive = archives().join(format!("{name}.tar.zst"));
    ensure!(!archive.exists(), "{} is never recorded again", archive.display());
    let program = program.canonicalize()?;
    // A backup stores the path of its bucket, which must not name anybody's home.
    let release = prepare(std::env::temp_dir().join(format!("vivace-{name}")), name, features)?;
    let mut recording = Recording {
        program,
        release,
        members: Vec::new(),
    };
    recording.fill_past().await?;
    recording.fill_present().await?;
    if recording.release.has(Feature::Backup) {
        let mut backup = recording
            .release
            .command(&recording.program, &["backup"], &member_name(0));
        ensure!(backup.status()?.success(), "the backup has failed");
    }
    let logged = recording.workload().request(2, 0, MERGED_BATCH_SPANS);
    recording.send(SHOP, Place::Logs, logged).await?;
    for member in &mut recording.members {
        member.node.process.kill().await?;
    }
    recording.release.pack(&archive)?;
    std::fs::remove_dir_all(&recording.release.folder)?;
    Ok(archive)
}

fn prepare(folder: PathBuf, name: &str, features: Vec<Feature>) -> anyhow::Result<Release> {
    std::fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    for inner in [SENT, BUCKET, BACKUP] {
        std::fs::create_dir(folder.join(inner))?;
    }
    std::fs::write(folder.join(KEY_FILE), "the key of a fixture, which is no secret\n")?;
    let mut tenants = json!({SHOP: {"retention": RETENTION}, FAILING: {"retention": RETENTION}});
    if features.contains(&Feature::Thinning) {
        tenants[THINNED] = json!({"retention": RETENTION, "thin_after": "1d", "keep": ["{ status = error }"]});
    }
    if features.contains(&Feature::Redaction) {
        let rules = json!([{"attribute": DROPPED_KEY, "with": "drop"}, {"attribute": HASHED_KEY, "with": "hash"}]);
        tenants[REDACTED] = json!({"retention": RETENTION, "redact": rules});
    }
    if features.contains(&Feature::SavedWork) {
        tenants[THINNED]["archive_enabled"] = true.into();
        tenants[THINNED]["archive_age_max"] = RETENTION.into();
    }
    if features.contains(&Feature::IngestSampling) {
        tenants[SAMPLED] = json!({"retention": RETENTION, "sampling": {"percent": 50}});
    }
    // Each fixture has a loopback address of its own, so that several can run at once.
    let [.., third, fourth] = twox_hash::XxHash3_64::oneshot(name.as_bytes()).to_be_bytes();
    let manifest = Manifest {
        features,
        recorded_unix_seconds: SystemTime::UNIX_EPOCH.elapsed()?.as_secs(),
        peers: [7946, 7947, 7948].map(|port| SocketAddr::from((Ipv4Addr::new(127, 86, third, fourth), port))),
        tenants,
        incident: None,
        archived_trace: None,
    };
    let release = Release { folder, manifest };
    for tenant in release.tenants() {
        for place in [Place::Blocks, Place::Logs] {
            std::fs::write(release.sent_file(tenant, place), [])?;
        }
    }
    Ok(release)
}

/// Settings under which the background work of days takes seconds.
fn settings(release: &Release, merges: bool) -> Value {
    let mut settings = release.settings();
    settings["limits"]["tenants"] = release.manifest.tenants.clone();
    settings["flush"] = json!({"tail_age": "3s"});
    settings["compaction"] = json!({"enabled": merges, "interval": "1s"});
    settings["retention"] = json!({"interval": "2s", "large_drop_wait": "0s"});
    if release.has(Feature::ClusteredBlocks) {
        settings["compaction"]["row_group_spans"] = 16.into();
    }
    if release.has(Feature::Backup) {
        settings["backup"] = json!({"storage": {"filesystem": {"path": BACKUP}}, "suspended": true});
    }
    settings
}

struct Recording {
    program: PathBuf,
    release: Release,
    members: Vec<Member>,
}

impl Recording {
    /// Starts the nodes anew, with clocks that are `steps` behind.
    async fn restart(&mut self, steps: u32) -> anyhow::Result<()> {
        futures::future::try_join_all(self.members.drain(..).map(|member| member.node.stop())).await?;
        let (release, program) = (&self.release, &self.program);
        let starting = (0..3).map(async |number| {
            let settings = release.as_member(number, settings(release, steps > 0));
            release
                .start(program, &member_name(number), settings, CLOCK_STEP * steps)
                .await
        });
        self.members = futures::future::try_join_all(starting).await?;
        wait_for("a settled cluster", async || Ok(settled_status(&self.members).await)).await?;
        Ok(())
    }

    /// Stores the spans that are merged or thinned, and snapshots of the ring that hold their blocks.
    async fn fill_past(&mut self) -> anyhow::Result<()> {
        self.restart(3).await?;
        let first = self.release.manifest.recorded_unix_seconds - 3 * 86_400;
        let mut history = requests(first, 60, |number| number % 10 == 0);
        if self.release.has(Feature::Thinning) {
            self.send(THINNED, Place::Blocks, export(history.clone())).await?;
        }
        if self.release.has(Feature::SavedWork) {
            // Lookups find this trace also after thinning.
            let archived = hex(&history.remove(1).trace_id);
            self.save_work(&archived).await?;
            self.release.manifest.archived_trace = Some(archived);
        }
        if self.release.has(Feature::IngestSampling) {
            self.send_sampled(requests(first + 1_200, 60, |_| false)).await?;
        }
        if self.release.has(Feature::Redaction) {
            let mut spans = requests(first + 600, 10, |_| false);
            for span in &mut spans {
                let secrets = [text(DROPPED_KEY, "4711"), text(HASHED_KEY, HASHED_VALUE)];
                span.attributes.extend(secrets);
            }
            self.send(REDACTED, Place::Blocks, export(spans)).await?;
        }
        self.fill_shop(0, MERGED_BATCHES, MERGED_BATCH_SPANS).await?;
        self.quiet(QUIET / 4).await?;
        self.restart(2).await?;
        self.quiet(QUIET / 4).await?;
        self.restart(1).await?;
        if self.release.has(Feature::Thinning) {
            self.thinned(&history).await?;
        }
        self.quiet(QUIET / 4).await?;
        for member in &self.members {
            member.run(json!({"command": "snapshot"})).await?;
        }
        Ok(())
    }

    /// Stores the spans that stay in flushed blocks, and waits until the bucket has all that follows from them.
    async fn fill_present(&mut self) -> anyhow::Result<()> {
        self.restart(0).await?;
        let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
        let failing = requests(now - 1_200, 300, |number| number >= 225);
        self.send(FAILING, Place::Blocks, export(failing)).await?;
        if self.release.has(Feature::OpenIncidents) {
            self.release.manifest.incident = self.incident().await?;
        }
        self.fill_shop(1, FLUSHED_BATCHES, FLUSHED_BATCH_SPANS).await?;
        self.quiet(QUIET).await
    }

    async fn fill_shop(&self, client: u16, batches: u64, batch_spans: u64) -> anyhow::Result<()> {
        for batch in 0..batches {
            let request = self.workload().request(client, batch * batch_spans, batch_spans);
            self.send(SHOP, Place::Blocks, request).await?;
            self.flushed().await?;
        }
        Ok(())
    }

    fn workload(&self) -> Workload {
        Workload::new(
            1,
            (self.release.manifest.recorded_unix_seconds - 2 * 86_400) * SECOND_NANOS,
        )
    }

    fn reader(&self, tenant: &str) -> anyhow::Result<Tempo> {
        Tempo::new(&self.members[0].node.http_url(), Some(tenant))
    }

    async fn save_work(&self, trace_id: &str) -> anyhow::Result<()> {
        let url = format!("{}/api/saved/change", self.members[0].node.http_url());
        for change in [
            json!({"action": "createQuery", "name": "Orders", "query": SAVED_QUERY, "since": "6h"}),
            json!({"action": "archiveTrace", "traceId": trace_id, "note": ARCHIVE_NOTE}),
        ] {
            let request = http_client()?.post(&url).header(TENANT_HEADER, THINNED);
            let response = request.json(&change).send().await?;
            ensure!(response.status().is_success(), "{change}: {}", response.text().await?);
        }
        Ok(())
    }

    /// Sends traces of one span each to [`SAMPLED`], and lists those that it keeps.
    async fn send_sampled(&self, spans: Vec<Span>) -> anyhow::Result<()> {
        let reader = self.reader(SAMPLED)?;
        wait_for("the rate of sampling", async || {
            let usage: Value = reader.json("/api/usage", &[]).await?;
            Ok((usage["tenants"][SAMPLED]["sampling"]["percent"] == 50.0).then_some(()))
        })
        .await?;
        self.deliver(SAMPLED, export(spans.clone())).await?;
        let mut kept = Vec::new();
        for span in &spans {
            if reader.trace_v1(span.trace_id[..].try_into()?).await?.is_some() {
                kept.push(Span {
                    trace_state: "vivace=ingest:0.5".to_owned(),
                    ..span.clone()
                });
            }
        }
        ensure!(
            (1..spans.len()).contains(&kept.len()),
            "sampling has kept {} traces",
            kept.len()
        );
        self.list_as_sent(SAMPLED, Place::Blocks, &export(kept))
    }

    async fn send(&self, tenant: &str, place: Place, request: ExportTraceServiceRequest) -> anyhow::Result<()> {
        self.list_as_sent(tenant, place, &request)?;
        self.deliver(tenant, request).await
    }

    fn list_as_sent(&self, tenant: &str, place: Place, request: &ExportTraceServiceRequest) -> anyhow::Result<()> {
        // Encoded requests that are appended to each other are one request.
        let path = self.release.sent_file(tenant, place);
        let mut file = std::fs::File::options().append(true).open(path)?;
        Ok(file.write_all(&request.encode_to_vec())?)
    }

    async fn deliver(&self, tenant: &str, request: ExportTraceServiceRequest) -> anyhow::Result<()> {
        let mut otlp = Otlp::http(&self.members[0].node.otlp_http_url(), Some(tenant))?;
        let reply = otlp.export(request).await;
        ensure!(reply == Reply::Accepted, "spans of {tenant}: {reply:?}");
        Ok(())
    }

    async fn flushed(&self) -> anyhow::Result<()> {
        for member in &self.members {
            let node = Tempo::new(&member.node.http_url(), None)?;
            wait_for("a flush", async || Ok(node.has_stored_all().await?.then_some(()))).await?;
        }
        Ok(())
    }

    async fn thinned(&self, spans: &[Span]) -> anyhow::Result<()> {
        let reader = self.reader(THINNED)?;
        for span in spans.iter().filter(|span| span.status.is_none()) {
            let id = span.trace_id[..].try_into()?;
            let is_gone = async || Ok(reader.trace_v1(id).await?.is_none().then_some(()));
            wait_for("thinning", is_gone).await?;
        }
        Ok(())
    }

    /// Waits until the incident is in the bucket, and returns the id of its record.
    async fn incident(&self) -> anyhow::Result<Option<String>> {
        let reader = self.reader(FAILING)?;
        let file = self.release.folder.join(format!("{BUCKET}/incidents/{FAILING}.json"));
        wait_for("an incident", async || {
            // In some releases the ring's leader detects incidents only when it is scraped.
            for member in &self.members {
                let node = Tempo::new(&member.node.http_url(), Some(FAILING))?;
                node.get("/metrics/changes", "text/plain").await?;
            }
            let stored = std::fs::read_to_string(&file).unwrap_or_default();
            Ok(stored.contains("checkout").then_some(()))
        })
        .await?;
        if !self.release.has(Feature::IncidentRecords) {
            return Ok(None);
        }
        let listed = async || {
            let answer: Value = reader.json("/api/incidents", &[]).await?;
            Ok(answer["incidents"][0]["id"].as_str().map(str::to_owned))
        };
        wait_for("the incident's record", listed).await.map(Some)
    }

    async fn quiet(&self, length: Duration) -> anyhow::Result<()> {
        let (mut known, mut since) = (BTreeSet::new(), Instant::now());
        wait_for("the end of the background jobs", async || {
            let mut found = BTreeSet::new();
            for inner in ["blocks", "traces"] {
                list(&self.release.folder.join(BUCKET).join(inner), &mut found);
            }
            if found != known {
                (known, since) = (found, Instant::now());
            }
            Ok((since.elapsed() >= length).then_some(()))
        })
        .await
    }
}

fn list(path: &Path, found: &mut BTreeSet<PathBuf>) {
    found.insert(path.to_owned());
    for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
        list(&entry.path(), found);
    }
}

/// `count` traces of one request each, four seconds apart.
pub fn requests(first_unix_seconds: u64, count: u64, fails: impl Fn(u64) -> bool) -> Vec<Span> {
    let request = |number: u64| {
        let start = (first_unix_seconds + 4 * number) * SECOND_NANOS;
        let id = mix(first_unix_seconds, number).to_be_bytes();
        Span {
            trace_id: id.repeat(2),
            span_id: id.to_vec(),
            name: "POST /orders".to_owned(),
            kind: SpanKind::Server as i32,
            start_time_unix_nano: start,
            end_time_unix_nano: start + (20 + number % 7) * 1_000_000,
            attributes: vec![text("order.id", &format!("order{number}"))],
            status: fails(number).then(|| Status {
                code: StatusCode::Error as i32,
                message: "the card was declined".to_owned(),
            }),
            ..Span::default()
        }
    };
    (0..count).map(request).collect()
}

/// The spans, as those of the service `checkout`.
pub fn export(spans: Vec<Span>) -> ExportTraceServiceRequest {
    ExportTraceServiceRequest {
        resource_spans: vec![of_service("checkout", spans)],
    }
}

async fn wait_for<T>(what: &str, mut poll: impl AsyncFnMut() -> anyhow::Result<Option<T>>) -> anyhow::Result<T> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        if let Some(found) = poll().await.with_context(|| format!("while waiting for {what}"))? {
            return Ok(found);
        }
        ensure!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
