//! Tests a node on a full disk: writes are refused with a retry delay, acknowledged spans stay readable even after a
//! crash, and the node recovers by itself when space is freed.
//!
//! The data directory is a small tmpfs, so the test needs root.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::process::Node;
use vivace_e2e::spans::Workload;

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
