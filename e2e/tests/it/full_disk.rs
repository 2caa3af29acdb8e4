//! Tests a node on a full disk: writes are refused with a retry delay, acknowledged spans stay readable even after a
//! crash, and the node recovers by itself when space is freed, also by its own retention.
//!
//! The data directory is a small tmpfs, so the test needs root.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::process::Node;
use vivace_e2e::s3::{Availability, S3Options, S3Server};
use vivace_e2e::spans::{Workload, mix, text};
use vivace_e2e::stores::Settings;

use crate::faked_clock::FakedClock;
use crate::fixture::{assert_retry_info, eventually, fixture, read_everything, send};

const TENANT: &str = "single-tenant";
const BATCH: u64 = 200;
/// Space for the WAL's first segment, a few more, and some blocks.
const DISK_MIB: u32 = 128;

/// A small file system that is removed after the test.
pub(crate) struct Disk {
    path: PathBuf,
}

impl Disk {
    pub(crate) fn mount(path: &Path, mib: u32) -> Self {
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"])
            .arg(path)
            .output();
        let mount = mount.unwrap();
        assert!(mount.status.success(), "mounting a file system needs root: {mount:?}");
        Self { path: path.to_owned() }
    }

    fn filler(&self) -> PathBuf {
        self.path.join("filler")
    }

    /// Fills all free space with one file.
    pub(crate) fn fill(&self) {
        let mut filler = std::fs::File::create(self.filler()).unwrap();
        for piece in [1 << 20, 4 << 10] {
            while filler.write_all(&vec![0; piece]).is_ok() {}
        }
    }

    pub(crate) fn free_space(&self) {
        std::fs::remove_file(self.filler()).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A lazy unmount, because a process that is about to exit may still have a file open.
        let _ = Command::new("umount").arg("-l").arg(&self.path).status();
    }
}

struct Run {
    ledger: Ledger,
    next: u64,
}

impl Run {
    async fn send(&mut self, node: &Node) -> Reply {
        let mut otlp = Otlp::http(&node.otlp_http_url(), None).unwrap();
        let first = self.next;
        self.next += BATCH;
        send(&mut otlp, &self.ledger, 1, first, BATCH).await
    }

    /// Sends spans until the node refuses them for lack of space.
    async fn send_until_refused(&mut self, node: &Node) {
        for _ in 0..2_000 {
            match self.send(node).await {
                Reply::Accepted => {}
                Reply::Busy(message) => {
                    assert!(message.contains("503"), "{message}");
                    return;
                }
                other => panic!("{other:?}"),
            }
        }
        panic!("the disk is full, and nothing was refused");
    }

    async fn assert_nothing_lost(&self, node: &Node, when: &str) {
        let verdict = read_everything(node, &self.ledger, TENANT).await;
        let verdict = verdict.unwrap_or_else(|error| panic!("{when}: {error:#}"));
        assert!(verdict.is_clean(), "{when}: {verdict}");
        assert_eq!(verdict.required, self.ledger.acknowledged(), "{when}");
        node.assert_no_panic().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_full_disk_refuses_writes_and_loses_nothing() {
    let fixture = fixture("full_disk::writes", json!({}));
    let disk = Disk::mount(&fixture.options.data_dir, DISK_MIB);
    let mut run = Run {
        ledger: Ledger::new(Workload::starting_now(5), [(1, TENANT.to_owned())]),
        next: 0,
    };
    let node = fixture.start().await;
    assert_eq!(run.send(&node).await, Reply::Accepted);
    disk.fill();
    run.send_until_refused(&node).await;
    let mut sent = 0;
    assert_retry_info(&node, || {
        sent += 1;
        run.ledger.workload().request(2, sent - 1, 1)
    })
    .await;
    run.assert_nothing_lost(&node, "while the disk is full").await;

    // Crash, and restart while the disk is still full.
    let mut node = node;
    node.process.kill().await.unwrap();
    let node = fixture.start().await;
    run.assert_nothing_lost(&node, "after a crash on a full disk").await;
    run.send_until_refused(&node).await;

    // The notice needs no traffic, neither to appear nor to go.
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    let has_notice = async || {
        let page = tempo.get("/status", "*/*").await.unwrap().text().await.unwrap();
        page.contains("\nwrites: spans are refused, because the volume")
    };
    eventually("a notice", 60, has_notice).await;
    disk.free_space();
    eventually("no notice", 60, async || !has_notice().await).await;
    eventually("writes are accepted again", 60, async || {
        run.send(&node).await == Reply::Accepted
    })
    .await;
    for _ in 0..20 {
        assert_eq!(run.send(&node).await, Reply::Accepted);
    }
    run.assert_nothing_lost(&node, "after space was freed").await;
    eventually("a block of the spans", 90, async || !fixture.parquet_files().is_empty()).await;
    run.assert_nothing_lost(&node, "when blocks are written again").await;
    node.stop().await.unwrap();
    let node = fixture.start().await;
    run.assert_nothing_lost(&node, "after a restart").await;
    node.stop().await.unwrap();
    drop(disk);
}

/// A node's clock that is set ahead in steps.
struct HurriedClock {
    faked: FakedClock,
    ahead: Duration,
}

impl HurriedClock {
    /// Less than the ring takes for a jump.
    const STEP: Duration = Duration::from_secs(55 * 60);

    /// Returns when the ring's time has followed, so that two steps never add up to a jump.
    async fn step(&mut self, tempo: &Tempo) {
        self.ahead += Self::STEP;
        self.faked.set_ahead(self.ahead);
        let reached_unix_ms = self.workload().start_ns() / 1_000_000;
        eventually("the ring's time", 60, async || {
            let usage: serde_json::Value = tempo.json("/api/usage", &[]).await.unwrap();
            usage["nowUnixMs"].as_u64().unwrap() + 600_000 > reached_unix_ms
        })
        .await;
    }

    fn workload(&self) -> Workload {
        let ahead_nanos = u64::try_from(self.ahead.as_nanos()).unwrap();
        Workload::new(self.ahead.as_secs(), Workload::starting_now(0).start_ns() + ahead_nanos)
    }
}

/// The log, the spool and the blocks share the volume, and only retention frees it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and libfaketime"]
async fn a_volume_that_blocks_have_filled_recovers_when_they_expire() {
    let settings = json!({
        "limits": {"defaults": {"retention": "1h"}},
        // The log's spans expire while the volume is full, so their blocks wait as a large deletion.
        "retention": {"interval": "1s", "clock_jump_max": "999d", "large_drop_wait": "2s"},
        "flush": {"tail_bytes": "64MiB"},
        "compaction": {"interval": "1s"},
    });
    let fixture = fixture("full_disk::retention", settings);
    let _disk = Disk::mount(&fixture.options.data_dir, 72);
    let mut clock = HurriedClock {
        faked: FakedClock::new(&fixture),
        ahead: Duration::ZERO,
    };
    let mut node = clock.faked.start(&fixture).await;
    // The second time shows that the reserves are whole again, and has a crash while the volume is full.
    for crashes in [false, true] {
        fill_with_spans(&node, clock.workload()).await;
        let expiring = fixture.parquet_files();
        assert!(!expiring.is_empty());
        if crashes {
            node.process.kill().await.unwrap();
            node = clock.faked.start(&fixture).await;
        }
        let tempo = Tempo::new(&node.http_url(), None).unwrap();
        let has_recovered =
            async || expiring.iter().all(|file| !file.is_file()) && tempo.has_stored_all().await.unwrap();
        for _ in 0..8 {
            if !has_recovered().await {
                clock.step(&tempo).await;
                // Retention runs before the next step.
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
        }
        eventually("old blocks are gone, and the log is flushed", 60, has_recovered).await;
        let mut run = Run {
            ledger: Ledger::new(clock.workload(), [(1, TENANT.to_owned())]),
            next: 0,
        };
        eventually("a write is accepted", 90, async || {
            run.send(&node).await == Reply::Accepted
        })
        .await;
        eventually("its flush", 60, async || tempo.has_stored_all().await.unwrap()).await;
        run.assert_nothing_lost(&node, "after the recovery").await;
    }
    node.stop().await.unwrap();
}

/// Sends spans that do not compress, until they are refused while flushes fail.
async fn fill_with_spans(node: &Node, workload: Workload) {
    const SPANS: u64 = 100;
    let mut otlp = Otlp::http(&node.otlp_http_url(), None).unwrap();
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    let mut first = 0;
    let is_full = async || {
        loop {
            let mut request = workload.request(2, first, SPANS);
            let scopes = request
                .resource_spans
                .iter_mut()
                .flat_map(|resource| &mut resource.scope_spans);
            for span in scopes.flat_map(|scope| &mut scope.spans) {
                first += 1;
                let noise: String = (0..250).map(|at| format!("{:016x}", mix(first, at))).collect();
                span.attributes.push(text("noise", &noise));
            }
            if otlp.export(request).await != Reply::Accepted {
                break;
            }
        }
        let page = tempo.get("/status", "*/*").await.unwrap().text().await.unwrap();
        page.contains("\nflush: ") && page.contains("\nwrites: spans are refused")
    };
    eventually("a full volume", 300, is_full).await;
}

/// The spans that a node accepts during an outage of the bucket, on a volume that had room for its disk cache before.
async fn accepted_in_an_outage(read_cache: &str) -> usize {
    /// The disk cache leaves this much free.
    const RESERVED_MIB: u32 = 1024;
    let server = S3Server::start(S3Options::default()).await.unwrap();
    let mut fixture = fixture("full_disk::outage", json!({"compaction": {"enabled": false}}));
    let secrets = fixture.scratch.path().join("secrets");
    fixture.options.settings["storage"] = Settings::of(&server).for_node(&secrets).unwrap();
    fixture.options.settings["storage"]["read_cache"] = json!(read_cache);
    let disk = Disk::mount(&fixture.options.data_dir, RESERVED_MIB + DISK_MIB);
    let mut run = Run {
        ledger: Ledger::new(Workload::starting_now(5), [(1, TENANT.to_owned())]),
        next: 0,
    };
    let node = fixture.start().await;
    for _ in 0..200 {
        assert_eq!(run.send(&node).await, Reply::Accepted);
    }
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    eventually("the flushes", 60, async || tempo.has_stored_all().await.unwrap()).await;
    let cached = async || tempo.metric("vivace_read_cache_bytes").await.unwrap().unwrap_or(0.0);
    assert_eq!(cached().await > 0.0, read_cache != "0B");

    server.toxics().set_availability(Availability::Refusing);
    std::fs::write(disk.filler(), vec![0; (RESERVED_MIB as usize + 64) << 20]).unwrap();
    let before = run.ledger.acknowledged();
    run.send_until_refused(&node).await;
    assert_eq!(cached().await, 0.0);
    run.ledger.acknowledged() - before
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn the_disk_cache_shortens_no_outage_of_the_bucket() {
    let (without, with) = (accepted_in_an_outage("0B").await, accepted_in_an_outage("1GiB").await);
    println!("accepted {without} spans without the cache, and {with} with it");
    // The log grows by whole segments.
    assert!(with >= without * 3 / 4, "{with} against {without}");
}
