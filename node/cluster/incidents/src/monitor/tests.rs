//! Tests of the monitor and the notifier, with scripted detection, a bucket in memory and a local webhook.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;

use model::ManualClock;
use object_store::memory::InMemory;
use serde_json::{Value, json};
use settings::NodeSettings;
use shard::store::Store;

use super::*;
use crate::{Notifier, Sender};

const START: u64 = 1_800_000_000;
const SECRET: &str = "ann@example.com";

struct Cluster {
    store: Store,
    clock: Arc<ManualClock>,
    settings: NodeSettings,
    term: u64,
    tenant_count: usize,
    policy: Policy,
    /// Whether detection finds an open incident; `None` for no incident at all.
    is_open: Option<bool>,
    runs: Mutex<Vec<TenantId>>,
}

fn tenant(number: usize) -> TenantId {
    TenantId::new(&format!("team({number})")).unwrap()
}

impl Host for Cluster {
    fn leading_term(&self) -> Option<u64> {
        Some(self.term)
    }

    fn received(&self) -> BoxFuture<'_, BTreeMap<TenantId, u64>> {
        Box::pin(async { (0..self.tenant_count).map(|number| (tenant(number), 1)).collect() })
    }

    fn policy(&self, _: &TenantId) -> Policy {
        self.policy.clone()
    }

    fn detect<'a>(&'a self, tenant: &'a TenantId, watch: Watch, _: Duration) -> BoxFuture<'a, anyhow::Result<Watch>> {
        self.runs.lock().push(tenant.clone());
        let message = watch.incidents().first().map_or(SECRET, |known| &known.cause.message);
        let found = self.is_open.map_or(json!({}), |is_open| {
            let incident = json!({
                "service": "pay", "environment": "prod", "message": message,
                "since": START, "seen": START + 60, "isOpen": is_open,
            });
            json!({"advanced": self.clock.unix_nanos() / 1_000_000_000, "incidents": [incident]})
        });
        Box::pin(async { Ok(serde_json::from_value(found)?) })
    }

    fn trace<'a>(&'a self, _: &'a TenantId, _: TraceId) -> BoxFuture<'a, Option<Vec<u8>>> {
        Box::pin(async { None })
    }
}

impl Cluster {
    fn new(is_open: Option<bool>) -> Self {
        let clock = Arc::new(ManualClock::default());
        clock.advance(Duration::from_secs(START));
        Self {
            store: Store::new(Arc::new(InMemory::new()), "main".into()),
            clock,
            settings: NodeSettings::default(),
            term: 1,
            tenant_count: 1,
            policy: Policy {
                has_blocks: true,
                ..Policy::default()
            },
            is_open,
            runs: Mutex::default(),
        }
    }

    fn monitor(&self) -> Monitor {
        Monitor::new(
            Files::new(self.store.clone()),
            self.settings.incidents.clone(),
            Arc::clone(&self.clock) as _,
        )
    }

    async fn rounds(&self, monitor: &Monitor, count: usize) {
        for _ in 0..count {
            monitor.round(self).await.unwrap();
            self.clock.advance(ROUND);
        }
    }

    async fn records(&self) -> Vec<Record> {
        self.monitor()
            .files
            .listing(&tenant(0), &self.policy, START)
            .await
            .unwrap()
            .incidents
    }

    async fn stores_secret(&self) -> bool {
        let mut text = String::new();
        for listed in self.store.list("incidents").collect::<Vec<_>>().await {
            let (key, _) = listed.unwrap();
            text += &String::from_utf8_lossy(&self.store.get(&key).await.unwrap());
        }
        text.contains(SECRET)
    }
}

/// Answers with these statuses in turn, and returns the bodies.
fn webhook(listener: TcpListener, statuses: &'static [u16]) -> std::thread::JoinHandle<Vec<Value>> {
    let answer = move |status: &u16| {
        let (stream, _) = listener.accept().unwrap();
        let mut reader = BufReader::new(&stream);
        let head = Vec::from_iter(
            reader
                .by_ref()
                .lines()
                .map(Result::unwrap)
                .take_while(|line| !line.is_empty()),
        );
        let length = head
            .iter()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let body = serde_json::from_reader(reader.take(length.unwrap())).unwrap();
        write!(&stream, "HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n").unwrap();
        body
    };
    std::thread::spawn(move || statuses.iter().map(answer).collect())
}

#[tokio::test]
async fn a_receiver_gets_one_open_and_one_resolved_message_through_failures_and_changes_of_leader() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut file = tempfile::NamedTempFile::new().unwrap();
    writeln!(file, "http://{}/secret-path", listener.local_addr().unwrap()).unwrap();
    let bodies = webhook(listener, &[500, 200, 200]);
    let mut cluster = Cluster::new(Some(true));
    let receivers = json!([
        {"name": "prod", "url_file": file.path(), "environments": ["prod"]},
        {"name": "other", "url_file": file.path(), "tenants": ["other"]},
    ]);
    cluster.settings.incidents.receivers = serde_json::from_value(receivers).unwrap();
    let nodes = [cluster.monitor(), cluster.monitor()];
    let mut errors = Vec::new();
    for (turn, is_open) in [true, true, true, false, false].into_iter().enumerate() {
        cluster.term += 1;
        cluster.is_open = Some(is_open);
        cluster.rounds(&nodes[turn % 2], 3).await;
        for sender in Sender::all(&cluster.settings) {
            errors.extend(
                Notifier::new(sender)
                    .deliver(&nodes[turn % 2], &cluster)
                    .await
                    .err()
                    .map(|error| format!("{error:#}")),
            );
        }
    }
    assert_eq!(
        errors,
        ["receiver prod has not been notified: the answer was 500 Internal Server Error"]
    );
    let [record] = &cluster.records().await[..] else {
        panic!("one record is expected")
    };
    assert_eq!(record.end, Some(START + 60));
    let bodies = bodies.join().unwrap();
    assert_eq!(
        Vec::from_iter(bodies.iter().map(|body| &body["status"])),
        ["firing", "firing", "resolved"]
    );
    assert!(bodies.iter().all(|body| body["id"] == record.id));
}

#[tokio::test]
async fn retention_and_erasure_remove_span_text_also_without_detection() {
    let expired = Policy {
        expired_before: START + 1,
        has_blocks: true,
        erase: Vec::new(),
    };
    let erasing = Policy {
        expired_before: 0,
        has_blocks: true,
        erase: vec!["{ true }".to_owned()],
    };
    for policy in [expired, erasing] {
        for stays_open in [true, false] {
            let mut cluster = Cluster::new(Some(true));
            cluster.rounds(&cluster.monitor(), 3).await;
            cluster.is_open = Some(stays_open);
            cluster.rounds(&cluster.monitor(), 1).await;
            assert!(cluster.stores_secret().await);
            cluster.policy = policy.clone();
            let shown = cluster.records().await;
            assert_eq!(shown.len(), usize::from(stays_open || policy.expired_before == 0));
            assert!(!json!(shown).to_string().contains(SECRET));
            cluster.settings.incidents.enabled = false;
            cluster.rounds(&cluster.monitor(), 1).await;
            assert!(!cluster.stores_secret().await, "{policy:?} {stays_open}");
        }
    }
}

#[tokio::test]
async fn a_thousand_healthy_tenants_take_turns_and_have_no_files() {
    let mut cluster = Cluster::new(None);
    cluster.tenant_count = 1_000;
    let monitor = cluster.monitor();
    let rotation = cluster.tenant_count.div_ceil(RUNS_MAX);
    cluster.rounds(&monitor, 2 + rotation).await;
    for number in 0..cluster.tenant_count {
        assert_eq!(monitor.scrape(&cluster, &tenant(number), PATIENCE).await.unwrap(), []);
    }
    let runs = std::mem::take(&mut *cluster.runs.lock());
    assert_eq!(runs.len(), rotation * RUNS_MAX);
    assert_eq!(BTreeSet::from_iter(runs).len(), cluster.tenant_count);
    assert!(monitor.files.tenants().await.unwrap().is_empty());
    cluster.clock.advance(WATCHED_FOR);
    cluster.rounds(&monitor, 1).await;
    assert!(cluster.runs.lock().is_empty());
}

#[tokio::test]
async fn many_incidents_neither_add_runs_nor_starve_other_tenants() {
    let mut cluster = Cluster::new(Some(true));
    cluster.tenant_count = 10 * RUNS_MAX;
    cluster.rounds(&cluster.monitor(), 2 + 20).await;
    let runs = cluster.runs.into_inner();
    assert_eq!(runs.len(), 20 * RUNS_MAX);
    assert_eq!(BTreeSet::from_iter(runs).len(), cluster.tenant_count);
}

#[tokio::test]
async fn without_the_timer_only_a_scrape_detects_and_version_0_3_reads_its_file() {
    let mut cluster = Cluster::new(Some(true));
    cluster.settings.incidents.enabled = false;
    let monitor = cluster.monitor();
    cluster.rounds(&monitor, 5).await;
    assert!(cluster.runs.lock().is_empty());
    let open = monitor.scrape(&cluster, &tenant(0), PATIENCE).await.unwrap();
    let file = cluster.store.get("incidents/team%280%29.json").await.unwrap();
    assert_eq!(serde_json::from_slice::<Watch>(&file).unwrap().open_incidents(), open);
    assert_eq!(open.len(), 1);
}
