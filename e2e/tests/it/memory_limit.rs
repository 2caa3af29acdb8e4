//! Tests a node limited to 512 MiB under many expensive concurrent queries and continuous ingest. The node must
//! survive, accept every span, and name the limit that a query hit.
//!
//! A cgroup enforces the limit, as in a pod; creating one needs root.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::json;
use vivace_e2e::noisy_neighbour::{self, GREEDY, QueryClient, expensive_queries};
use vivace_e2e::process::vivace_bin;

use crate::fixture::fixture;

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 512 * MIB;
/// Spans of each tenant in blocks before the queries begin.
const STORED_SPANS: u32 = 150_000;
const QUERY_CLIENTS: usize = 10;
const DURATION: Duration = Duration::from_secs(25);

/// A memory cgroup that is removed on drop, when its processes have exited.
struct Cgroup {
    folder: PathBuf,
    is_v2: bool,
}

impl Cgroup {
    fn new(bytes: u64) -> Self {
        let name = format!("vivace-test-{}", std::process::id());
        let v1 = Path::new("/sys/fs/cgroup/memory");
        let (folder, is_v2) = match v1.is_dir() {
            true => (v1.join(name), false),
            false => (Path::new("/sys/fs/cgroup").join(name), true),
        };
        let limit = if is_v2 { "memory.max" } else { "memory.limit_in_bytes" };
        let created = fs::create_dir(&folder).and_then(|()| {
            let cgroup = Self {
                folder: folder.clone(),
                is_v2,
            };
            fs::write(folder.join(limit), bytes.to_string()).map(|()| cgroup)
        });
        created.expect("a cgroup that limits memory needs root")
    }

    /// Writes a wrapper script that joins the cgroup and then executes `program`.
    fn wrapper_script(&self, program: &Path, folder: &Path) -> PathBuf {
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

    /// The number of OOM kills in the cgroup.
    fn oom_kills(&self) -> u64 {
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

impl Drop for Cgroup {
    fn drop(&mut self) {
        // A process that has just exited may still be in the cgroup.
        for _ in 0..100 {
            if fs::remove_dir(&self.folder).is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn greedy_queries_do_not_oom_kill_a_node_of_512_mib() {
    const TEST: &str = "memory_limit::greedy";
    let mut settings = noisy_neighbour::settings();
    settings["limits"]["tenants"][GREEDY]["queries_concurrent_max"] = json!(QUERY_CLIENTS);
    let mut fixture = fixture(TEST, settings);
    let cgroup = Cgroup::new(LIMIT);
    fixture.options.bin = cgroup.wrapper_script(&fixture.options.bin, fixture.scratch.path());
    let node = fixture.start().await;
    noisy_neighbour::load(&node, STORED_SPANS).await.unwrap();

    let config = QueryClient::of(&node, GREEDY)
        .unwrap()
        .query("/status/config", &[])
        .await
        .unwrap();
    assert!(config.1.contains("queries: 62MiB"), "{}", config.1);
    let mut sending = tokio::process::Command::new(vivace_bin().unwrap());
    let sending = sending
        .args(["load", "--rate", "2000", "--seed", "8", "--json"])
        .args(["--duration", &format!("{}s", DURATION.as_secs())])
        .args(["--endpoint", &node.otlp_grpc.to_string(), "--tenant", GREEDY])
        .output();
    let end = Instant::now() + DURATION;
    let query_tasks = (0..QUERY_CLIENTS).map(|first| {
        let query_client = QueryClient::of(&node, GREEDY).unwrap();
        tokio::spawn(async move {
            let mut refusals = Vec::new();
            for (path, parameters) in expensive_queries().iter().cycle().skip(first) {
                if Instant::now() > end {
                    break;
                }
                let parameters: Vec<(&str, &str)> = parameters.iter().map(|(k, v)| (*k, &**v)).collect();
                let (status, message) = query_client.query(path, &parameters).await.unwrap();
                if !status.is_success() {
                    refusals.push(format!("{status} {message}"));
                }
            }
            refusals
        })
    });
    let query_tasks: Vec<_> = query_tasks.collect();
    let sent = sending.await.unwrap();
    let mut refusals = Vec::new();
    for task in query_tasks {
        refusals.extend(task.await.unwrap());
    }
    assert_eq!(cgroup.oom_kills(), 0);
    let sent: serde_json::Value = serde_json::from_slice(&sent.stdout).unwrap();
    assert_eq!(
        (&sent["spans_rejected"], &sent["spans_failed"]),
        (&json!(0), &json!(0)),
        "{sent}"
    );
    let is_named = |message: &String| {
        ["_max", "timeout", "memory.queries"]
            .iter()
            .any(|word| message.contains(word))
    };
    let unnamed: Vec<_> = refusals.iter().filter(|message| !is_named(message)).collect();
    assert!(unnamed.is_empty(), "{unnamed:#?}");
    assert!(
        refusals.iter().any(|message| message.contains("memory")),
        "some queries must hit a memory limit: {refusals:#?}"
    );
    node.assert_no_panic().unwrap();
    node.stop().await.unwrap();
}
