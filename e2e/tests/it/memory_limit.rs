//! A node limited to 512 MiB, with many expensive concurrent queries and continuous ingest. It survives, accepts every
//! span, and names the limit that a query hit.
//!
//! The limit is a cgroup's, as in a pod; making one needs root.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::json;
use vivace_e2e::process::vivace_bin;
use vivace_e2e::skip::{Unavailable, skipped};
use vivace_e2e::storm::{self, Asker, GREEDY, greedy_questions};

use crate::fixture::fixture;

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 512 * MIB;
/// Spans of each tenant in blocks before the queries begin.
const STORED: u32 = 150_000;
const ASKERS: usize = 10;
const LASTS: Duration = Duration::from_secs(25);

/// A cgroup of its own; removed when it is dropped, by when its processes have ended.
struct Group {
    folder: PathBuf,
    is_v2: bool,
}

impl Group {
    fn new(bytes: u64) -> Result<Self, Unavailable> {
        let name = format!("vivace-test-{}", std::process::id());
        let v1 = Path::new("/sys/fs/cgroup/memory");
        let (folder, is_v2) = match v1.is_dir() {
            true => (v1.join(name), false),
            false => (Path::new("/sys/fs/cgroup").join(name), true),
        };
        let limit = if is_v2 { "memory.max" } else { "memory.limit_in_bytes" };
        let made = fs::create_dir(&folder).and_then(|()| {
            let group = Self {
                folder: folder.clone(),
                is_v2,
            };
            fs::write(folder.join(limit), bytes.to_string()).map(|()| group)
        });
        made.map_err(|error| Unavailable::because("a cgroup that limits memory", error))
    }

    /// A program that enters the group and then becomes `program`.
    fn wrapping(&self, program: &Path, folder: &Path) -> PathBuf {
        let script = folder.join("within-limit");
        let procs = self.folder.join("cgroup.procs");
        let text = format!(
            "#!/bin/sh\necho $$ > '{}' && exec '{}' \"$@\"\n",
            procs.display(),
            program.display()
        );
        fs::write(&script, text).unwrap();
        fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).unwrap();
        script
    }

    /// Processes that the kernel ended for want of memory.
    fn killed(&self) -> u64 {
        let file = if self.is_v2 {
            "memory.events"
        } else {
            "memory.oom_control"
        };
        let text = fs::read_to_string(self.folder.join(file)).unwrap();
        let line = text.lines().find_map(|line| line.strip_prefix("oom_kill "));
        line.unwrap().trim().parse().unwrap()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // A process that has just ended may still be on its way out.
        for _ in 0..100 {
            if fs::remove_dir(&self.folder).is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn greedy_queries_do_not_end_a_node_of_512_mib() {
    const TEST: &str = "memory_limit::greedy";
    let mut with = storm::settings();
    with["limits"]["tenants"][GREEDY]["queries_concurrent_max"] = json!(ASKERS);
    let Some(mut fixture) = fixture(TEST, with) else { return };
    let group = match Group::new(LIMIT) {
        Ok(group) => group,
        Err(reason) => return skipped(TEST, &reason),
    };
    fixture.options.bin = group.wrapping(&fixture.options.bin, fixture.scratch.path());
    let node = fixture.start().await;
    storm::load(&node, STORED).await.unwrap();

    let config = Asker::of(&node, GREEDY)
        .unwrap()
        .ask("/status/config", &[])
        .await
        .unwrap();
    assert!(config.1.contains("queries: 62MiB"), "{}", config.1);
    let mut sending = tokio::process::Command::new(vivace_bin().unwrap());
    let sending = sending
        .args(["load", "--rate", "2000", "--seed", "8", "--json"])
        .args(["--duration", &format!("{}s", LASTS.as_secs())])
        .args(["--endpoint", &node.otlp_grpc.to_string(), "--tenant", GREEDY])
        .output();
    let end = Instant::now() + LASTS;
    let asking = (0..ASKERS).map(|first| {
        let asker = Asker::of(&node, GREEDY).unwrap();
        tokio::spawn(async move {
            let mut refusals = Vec::new();
            for (path, parameters) in greedy_questions().iter().cycle().skip(first) {
                if Instant::now() > end {
                    break;
                }
                let parameters: Vec<(&str, &str)> = parameters.iter().map(|(k, v)| (*k, &**v)).collect();
                let (status, said) = asker.ask(path, &parameters).await.unwrap();
                if !status.is_success() {
                    refusals.push(format!("{status} {said}"));
                }
            }
            refusals
        })
    });
    let asking: Vec<_> = asking.collect();
    let sent = sending.await.unwrap();
    let mut refusals = Vec::new();
    for asker in asking {
        refusals.extend(asker.await.unwrap());
    }
    assert_eq!(group.killed(), 0);
    let sent: serde_json::Value = serde_json::from_slice(&sent.stdout).unwrap();
    assert_eq!(
        (&sent["spans_rejected"], &sent["spans_failed"]),
        (&json!(0), &json!(0)),
        "{sent}"
    );
    let is_named = |said: &String| {
        ["_max", "timeout", "memory.queries"]
            .iter()
            .any(|word| said.contains(word))
    };
    let unnamed: Vec<_> = refusals.iter().filter(|said| !is_named(said)).collect();
    assert!(unnamed.is_empty(), "{unnamed:#?}");
    assert!(
        refusals.iter().any(|said| said.contains("memory")),
        "some of them need more than there is: {refusals:#?}"
    );
    node.assert_no_panic().unwrap();
    node.stop().await.unwrap();
}
