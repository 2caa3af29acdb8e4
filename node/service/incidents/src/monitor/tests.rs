//! Tests of the monitor and the notifier, with scripted detection, a bucket in memory and a local webhook.

mod erasure;

use model::ManualClock;
use object_store::memory::InMemory;
use serde_json::{Value, json};
use settings::NodeSettings;
use shard::store::Store;

use super::*;
use crate::coverage::Period;
use crate::test_receiver::TestReceiver;
use crate::timeline::EventKind;
use crate::warnings::FilterCheck;
use crate::{Listing, Notifier, Sender};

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
    is_pending: bool,
    is_blind: bool,
    /// Of the incident.
    onset: u64,
    /// Each has the service `web`, which the incident affects.
    namespaces: Vec<&'static str>,
    runs: Mutex<Vec<TenantId>>,
    /// When an error has begun in `pay`, after two days without it.
    error_since: Option<u64>,
    /// Of an incident that is closed.
    ending: Option<&'static str>,
    /// Whether `mail` has stopped sending spans.
    is_silent: bool,
}

fn tenant(number: usize) -> TenantId {
    TenantId::new(&format!("team({number})")).unwrap()
}

impl Host for Cluster {
    fn settings(&self) -> Arc<IncidentSettings> {
        Arc::new(self.settings.incidents.clone())
    }

    fn leading_term(&self) -> Option<u64> {
        Some(self.term)
    }

    fn received(&self) -> BoxFuture<'_, BTreeMap<TenantId, u64>> {
        Box::pin(async { (0..self.tenant_count).map(|number| (tenant(number), 1)).collect() })
    }

    fn policy(&self, _: &TenantId) -> Policy {
        self.policy.clone()
    }

    fn detect<'a>(
        &'a self,
        tenant: &'a TenantId,
        watch: Watch,
        _: Duration,
    ) -> BoxFuture<'a, anyhow::Result<DetectionResult>> {
        self.runs.lock().push(tenant.clone());
        let message = watch.incidents().first().map_or(SECRET, |known| &known.cause.message);
        let mut found = self.is_open.map_or(json!({}), |is_open| {
            let affected = |namespace| json!({"service": "web", "namespace": namespace, "isCounted": true});
            let incident = json!({
                "service": if self.is_pending { "web" } else { "pay" }, "environment": "prod", "message": message,
                "since": self.onset, "seen": self.onset + 60, "isOpen": is_open, "ending": self.ending,
                "measured": {"services": Vec::from_iter(self.namespaces.iter().map(affected))},
            });
            let list = if self.is_pending { "pending" } else { "incidents" };
            json!({"advanced": self.now(), list: [incident]})
        });
        if self.is_silent {
            found["silentServices"] = json!([{"service": "mail", "since": START, "rate": 2, "isUnexpected": true}]);
        }
        let run = Run {
            watch: serde_json::from_value(found).unwrap(),
            has_baseline: true,
            is_blind: self.is_blind,
        };
        let missing = self.is_blind.then(|| "a block is lost".to_owned());
        Box::pin(async { Ok(DetectionResult { run, missing }) })
    }

    fn services<'a>(&'a self, _: &'a TenantId, _: Duration) -> BoxFuture<'a, anyhow::Result<BTreeSet<KnownService>>> {
        let service = |namespace: &&str| KnownService {
            environment: "prod".to_owned(),
            namespace: (*namespace).to_owned(),
            service: "web".to_owned(),
        };
        Box::pin(async move { Ok(self.namespaces.iter().map(service).collect()) })
    }

    fn errors<'a>(&'a self, _: &'a TenantId, since: u64) -> BoxFuture<'a, anyhow::Result<ErrorTables>> {
        let cell = |text: Option<&str>, time: u64| {
            let key = counts::Key {
                service: counts::Service::new("prod", "", "pay"),
                subject: text.map(|text| {
                    Arc::new(counts::Subject {
                        text: text.into(),
                        origin: Some(counts::Origin::Trace),
                        ..Default::default()
                    })
                }),
                ..Default::default()
            };
            let seen = counts::StartRange {
                first_unix_nanos: time * 1_000_000_000,
                last_unix_nanos: time * 1_000_000_000,
                first_release: "".into(),
            };
            let tally = counts::SpanTally {
                details: Some(Box::new(counts::Details {
                    seen: Some(seen),
                    ..Default::default()
                })),
                ..counts::SpanTally::of_many(1, 0, true, model::weight::ONE)
            };
            (key, 0, tally)
        };
        let error = self.error_since.map(|time| cell(Some(SECRET), time));
        let table = counts::Table::from_iter(error.into_iter().chain([cell(None, START - 48 * 3_600)]));
        let tables = ErrorTables {
            window: table.clone(),
            unix_nanos: since * 1_000_000_000..(self.now() + 1) * 1_000_000_000,
            history: table,
            ..ErrorTables::default()
        };
        Box::pin(async { Ok(tables) })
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
            is_pending: false,
            is_blind: false,
            onset: START,
            namespaces: vec![""],
            runs: Mutex::default(),
            error_since: None,
            ending: None,
            is_silent: false,
        }
    }

    fn monitor(&self) -> Monitor {
        Monitor::new(Files::new(self.store.clone()), Arc::clone(&self.clock) as _)
    }

    /// Sets the only receiver.
    fn notifier(&mut self, receiver: Value) -> Notifier {
        self.settings.incidents.receivers = vec![serde_json::from_value(receiver).unwrap()];
        Notifier::new(Sender::all(&self.settings).remove(0))
    }

    async fn rounds(&self, monitor: &Monitor, count: usize) {
        for _ in 0..count {
            monitor.round(self).await.unwrap();
            self.clock.advance(ROUND);
        }
    }

    fn now(&self) -> u64 {
        self.clock.unix_nanos() / 1_000_000_000
    }

    async fn listing(&self) -> Listing {
        let files = Files::new(self.store.clone());
        files.listing(&tenant(0), &self.policy, self.now()).await.unwrap()
    }

    async fn records(&self) -> Vec<Record> {
        self.listing().await.incidents
    }

    /// Opens an incident now, and resolves it.
    async fn incident(&mut self, monitor: &Monitor) {
        self.onset = self.now();
        for is_open in [Some(true), Some(false), None] {
            self.is_open = is_open;
            self.rounds(monitor, 3).await;
        }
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

fn kinds_of(record: &Record) -> Vec<EventKind> {
    record.timeline.events().iter().map(|event| event.kind).collect()
}

#[tokio::test]
async fn a_receiver_gets_one_open_and_one_resolved_message_through_failures_and_changes_of_leader() {
    let webhook = TestReceiver::start(&["500 X"]);
    let mut cluster = Cluster::new(Some(true));
    let receivers = json!([
        {"name": "prod", "url_file": webhook.url_file(), "environments": ["prod"]},
        {"name": "other", "url_file": webhook.url_file(), "tenants": ["other"]},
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
        ["receiver prod has not been notified: the answer was 500 Internal Server Error (no_service)"]
    );
    let [record] = &cluster.records().await[..] else {
        panic!("one record is expected")
    };
    assert_eq!(record.end, Some(START + 60));
    let bodies = webhook.bodies();
    assert_eq!(
        Vec::from_iter(bodies.iter().map(|body| &body["status"])),
        ["firing", "firing", "resolved"]
    );
    assert!(bodies.iter().all(|body| body["id"] == record.id));
    let expected = [
        EventKind::Opened,
        EventKind::NotificationFailed,
        EventKind::NotifiedOpen,
        EventKind::Resolved,
        EventKind::NotifiedResolved,
    ];
    assert_eq!(kinds_of(record), expected);
}

#[tokio::test]
async fn an_end_without_a_recovery_says_so() {
    for (receiver_type, field, beginning) in [("webhook", "message", SECRET), ("slack", "text", "Closed: ")] {
        let webhook = TestReceiver::start(&[]);
        let mut cluster = Cluster::new(Some(true));
        let mut notifier =
            cluster.notifier(json!({"name": "a", "type": receiver_type, "url_file": webhook.url_file()}));
        let monitor = cluster.monitor();
        for (is_open, ending) in [(true, None), (false, Some("newBaseline"))] {
            (cluster.is_open, cluster.ending) = (Some(is_open), ending);
            cluster.rounds(&monitor, 3).await;
            notifier.deliver(&monitor, &cluster).await.unwrap();
        }
        let bodies = webhook.bodies();
        let text = bodies[1][field].as_str().unwrap();
        assert!(
            text.starts_with(beginning) && text.contains("the new baseline"),
            "{text}"
        );
        assert_eq!(json!(cluster.records().await[0])["ending"], "newBaseline");
    }
}

#[tokio::test]
async fn missing_spans_are_told_only_on_request_and_are_no_incident() {
    for (topic, expected) in [("missing_spans", &["firing", "resolved"][..]), ("incidents", &[])] {
        let webhook = TestReceiver::start(&[]);
        let mut cluster = Cluster::new(None);
        let receiver = json!({"name": "a", "url_file": webhook.url_file(), "topics": [topic]});
        for is_silent in [true, true, false, false] {
            cluster.term += 1;
            cluster.is_silent = is_silent;
            let (mut notifier, monitor) = (cluster.notifier(receiver.clone()), cluster.monitor());
            cluster.rounds(&monitor, 3).await;
            notifier.deliver(&monitor, &cluster).await.unwrap();
            assert_eq!(cluster.records().await, []);
        }
        let bodies = webhook.bodies();
        assert_eq!(Vec::from_iter(bodies.iter().map(|body| &body["status"])), expected);
        let message = "mail has stopped sending spans; it had 2 requests a second";
        assert!(
            bodies
                .iter()
                .all(|body| body["message"] == message && body["topic"] == topic)
        );
    }
}

#[tokio::test]
async fn a_namespace_that_is_affected_later_gets_its_alert_and_a_new_leader_resolves_all() {
    let manager = TestReceiver::start(&[]);
    let mut cluster = Cluster::new(Some(true));
    let receiver =
        json!({"name": "teams", "type": "alertmanager", "url_file": manager.url_file(), "namespaces": ["team-*"]});
    let mut notifier = cluster.notifier(receiver.clone());
    let monitor = cluster.monitor();
    for namespaces in [vec!["team-a"], vec!["team-b", "other", "team-a"]] {
        cluster.namespaces = namespaces;
        cluster.rounds(&monitor, 3).await;
        for _ in 0..2 {
            notifier.deliver(&monitor, &cluster).await.unwrap();
        }
    }
    cluster.term += 1;
    cluster.is_open = Some(false);
    let successor = cluster.monitor();
    cluster.rounds(&successor, 3).await;
    cluster.notifier(receiver).deliver(&successor, &cluster).await.unwrap();

    let requests = manager.bodies();
    let labels =
        |request: &Value| Vec::from_iter(request.as_array().unwrap().iter().map(|alert| alert["labels"].clone()));
    assert_eq!(
        Vec::from_iter(requests.iter().map(|request| labels(request).len())),
        [1, 2, 2]
    );
    assert_eq!(labels(&requests[1])[0], labels(&requests[0])[0]);
    assert_eq!(labels(&requests[1]), labels(&requests[2]));
    assert_eq!(requests[2][1]["labels"]["namespace"], "team-b");
    assert_eq!(requests[2][1]["endsAt"], crate::report::instant(START + 60));
    let sent = json!(requests).to_string();
    assert!(
        [SECRET, "pay", "other"].iter().all(|foreign| !sent.contains(foreign)),
        "{sent}"
    );
}

#[tokio::test]
async fn a_scrape_says_whether_a_receiver_is_told_of_the_root_cause() {
    let webhook = TestReceiver::start(&[]);
    // Before the first attempt, after it, and minutes later.
    for (fields, is_sending, expected) in [
        (json!({}), true, [true, true, true]),
        (json!({"environments": ["prod"]}), true, [true, true, true]),
        (json!({}), false, [true, true, false]),
        (json!({"url_file": "/missing"}), true, [true, false, false]),
        (json!({"opt_in": true}), true, [false; 3]),
        (json!({"topics": ["errors"]}), true, [false; 3]),
        (json!({"tenants": ["other"]}), true, [false; 3]),
        (json!({"environments": ["staging"]}), true, [false; 3]),
        (json!({"namespaces": ["other"]}), true, [false; 3]),
        // The receiver is told only of an affected service.
        (json!({"services": ["web"]}), true, [false; 3]),
    ] {
        let mut receiver = json!({"name": "oncall", "url_file": webhook.url_file()});
        receiver
            .as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        let mut cluster = Cluster::new(Some(true));
        let mut notifier = cluster.notifier(receiver);
        let monitor = cluster.monitor();
        let is_notified = async || monitor.scrape(&cluster, &tenant(0), PATIENCE).await.unwrap()[0].is_notified;
        let before = is_notified().await;
        if is_sending {
            notifier.deliver(&monitor, &cluster).await.ok();
        }
        let after = is_notified().await;
        cluster.clock.advance(Duration::from_secs(120));
        assert_eq!([before, after, is_notified().await], expected, "{fields}");
    }
}

#[tokio::test]
async fn retry_after_sets_the_pause_and_the_record_has_a_repeated_failure_once() {
    const LIMITED: &str = "429 X\r\nretry-after: 90";
    let chat = TestReceiver::start(&[LIMITED, LIMITED]);
    let mut cluster = Cluster::new(Some(true));
    let mut notifier = cluster.notifier(json!({"name": "chat", "type": "slack", "url_file": chat.url_file()}));
    let monitor = cluster.monitor();
    for (is_delivered, pause) in [(false, 90), (false, 90), (true, 1)] {
        cluster.rounds(&monitor, 3).await;
        assert_eq!(notifier.deliver(&monitor, &cluster).await.is_ok(), is_delivered);
        assert_eq!(notifier.pause(), Duration::from_secs(pause));
    }
    let record = cluster.records().await.remove(0);
    assert_eq!(
        Vec::from_iter(record.timeline.events()[1..].iter().map(|event| event.text())),
        [
            "chat could not be notified: no_service (HTTP 429)",
            "chat was notified that it is open"
        ]
    );
    assert!(!json!(record).to_string().contains("secret-path"));
}

#[tokio::test]
async fn an_optional_receiver_gets_only_the_tenants_that_choose_it_now() {
    let webhook = TestReceiver::start(&[]);
    let mut cluster = Cluster::new(Some(true));
    cluster.tenant_count = 3;
    let mut notifier = cluster.notifier(json!({"name": "chat", "url_file": webhook.url_file(), "opt_in": true}));
    let choices = json!({"team(1)": {"receivers": ["chat"]}, "team(2)": {"receivers": ["chat"]}});
    cluster.settings.incidents.tenants = serde_json::from_value(choices).unwrap();
    let monitor = cluster.monitor();
    cluster.rounds(&monitor, 3).await;
    cluster.settings.incidents.tenants.remove("team(2)");
    notifier.deliver(&monitor, &cluster).await.unwrap();
    assert_eq!(
        Vec::from_iter(webhook.bodies().iter().map(|body| &body["tenant"])),
        ["team(1)"]
    );
}

#[tokio::test]
async fn a_filter_that_matches_no_service_has_a_warning_until_one_appears() {
    let mut cluster = Cluster::new(None);
    cluster.namespaces = vec!["shop"];
    cluster.tenant_count = 8;
    let receivers = json!([
        {"name": "all"},
        {"name": "shop", "namespaces": ["sh*"]},
        {"name": "unchosen", "opt_in": true, "namespaces": ["bank"]},
        {"name": "bank", "namespaces": ["bank"]},
        {"name": "stranger", "tenants": ["stranger"]},
    ]);
    cluster.settings.incidents.receivers = serde_json::from_value(receivers).unwrap();
    let monitor = cluster.monitor();
    let mut check = FilterCheck::default();
    let mut warned = async |cluster: &Cluster, rounds| {
        cluster.rounds(&monitor, rounds).await;
        let warnings = check.warnings(&monitor, cluster).await;
        Vec::from_iter(
            warnings
                .iter()
                .map(|warning| warning.split([' ', ':']).nth(1).unwrap().to_owned()),
        )
    };
    assert_eq!(warned(&cluster, 1).await, [""; 0], "detection has not run");
    assert_eq!(warned(&cluster, 2).await, ["stranger"], "some tenants are unread");
    assert_eq!(warned(&cluster, 1).await, ["bank", "stranger"]);
    cluster.namespaces = vec!["bank"];
    assert_eq!(warned(&cluster, 12).await, ["stranger"]);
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
async fn without_the_timer_only_a_scrape_detects_and_stores_the_incident() {
    let mut cluster = Cluster::new(Some(true));
    cluster.settings.incidents.enabled = false;
    let monitor = cluster.monitor();
    cluster.rounds(&monitor, 5).await;
    assert!(cluster.runs.lock().is_empty());
    let open = monitor.scrape(&cluster, &tenant(0), PATIENCE).await.unwrap();
    let open = Vec::from_iter(open.into_iter().map(|open| open.incident));
    let file = cluster.store.get("incidents/team%280%29.json").await.unwrap();
    assert_eq!(serde_json::from_slice::<Watch>(&file).unwrap().open_incidents(), open);
    assert_eq!(open.len(), 1);
}

#[tokio::test]
async fn a_pending_record_has_no_gauge_and_no_receiver_and_its_id_finds_the_incident() {
    let mut cluster = Cluster::new(Some(true));
    cluster.is_pending = true;
    cluster.settings.incidents.receivers =
        serde_json::from_value(json!([{"name": "all", "url_file": "/absent"}])).unwrap();
    let monitor = cluster.monitor();
    cluster.rounds(&monitor, 3).await;
    let pending = cluster.records().await.remove(0);
    assert_eq!(pending.state, State::Pending);
    assert_eq!(monitor.scrape(&cluster, &tenant(0), PATIENCE).await.unwrap(), []);
    for sender in Sender::all(&cluster.settings) {
        // Any attempt would fail, because the receiver has no address.
        Notifier::new(sender).deliver(&monitor, &cluster).await.unwrap();
    }

    cluster.is_pending = false;
    cluster.rounds(&monitor, 3).await;
    let [open] = &cluster.records().await[..] else {
        panic!("one record is expected")
    };
    assert!(open.id != pending.id && open.has_id(&pending.id), "{open:?}");
    assert_eq!(kinds_of(open), [EventKind::Pending, EventKind::Opened]);
}

#[tokio::test]
async fn only_the_time_of_successful_runs_is_covered() {
    let mut cluster = Cluster::new(None);
    let monitor = cluster.monitor();
    cluster.rounds(&monitor, 30).await;
    let healthy = cluster.listing().await.detection.unwrap();
    let start = START + 20;
    assert_eq!(healthy.covered, [Period { start, end: None }]);

    cluster.is_blind = true;
    for _ in 0..60 {
        monitor.round(&cluster).await.ok();
        cluster.clock.advance(ROUND);
    }
    let blind = cluster.listing().await.detection.unwrap();
    assert_eq!(blind.problem.unwrap(), "detection cannot run: a block is lost");
    let end = healthy.last_run;
    assert_eq!(blind.covered, [Period { start, end }]);

    cluster.is_blind = false;
    cluster.term += 1;
    cluster.clock.advance(INTERVAL);
    monitor.scrape(&cluster, &tenant(0), PATIENCE).await.unwrap();
    cluster.rounds(&monitor, 3).await;
    let again = cluster.listing().await.detection.unwrap();
    assert_eq!(
        Vec::from_iter(again.covered.iter().map(|period| period.end)),
        [end, None]
    );
    assert_eq!(again.problem, None);
}

#[tokio::test]
async fn a_damaged_file_is_kept_and_reported_and_detection_goes_on() {
    let mut cluster = Cluster::new(None);
    let monitor = cluster.monitor();
    cluster.incident(&monitor).await;
    let key = "incidents/team%280%29=archive.json";
    let intact = cluster.store.get(key).await.unwrap();
    let damaged = String::from_utf8_lossy(&intact).replacen("pay", "pax", 1);
    cluster.store.upload(key, damaged.clone().into()).await.unwrap();
    assert!(cluster.listing().await.detection.unwrap().problem.is_some());

    cluster.term += 1;
    cluster.incident(&monitor).await;
    assert_eq!(cluster.records().await.len(), 1);
    let renamed = monitor.files.damaged().remove(0).key;
    assert_eq!(cluster.store.get(&renamed).await.unwrap(), damaged);
    assert!(monitor.damage(&cluster).unwrap().contains(&renamed));
    let covered = cluster.listing().await.detection.unwrap().covered;
    assert!(covered[0].start >= cluster.onset, "{covered:?}");
}

#[tokio::test]
async fn an_incident_that_was_open_in_a_backup_is_resolved_after_the_restore() {
    let mut cluster = Cluster::new(Some(true));
    cluster.rounds(&cluster.monitor(), 3).await;
    cluster.clock.advance(Duration::from_secs(7_200));
    cluster.is_open = None;
    cluster.tenant_count = 0;
    cluster.rounds(&cluster.monitor(), 1).await;
    let record = cluster.records().await.remove(0);
    assert_eq!((record.state, record.end), (State::Resolved, Some(START + 60)));
}

#[tokio::test]
async fn a_new_error_reaches_its_receiver_once_through_failures_and_changes_of_leader() {
    let webhook = TestReceiver::start(&["500 X"]);
    let mut cluster = Cluster::new(None);
    let receivers = json!([
        {"name": "team", "url_file": webhook.url_file(), "topics": ["errors"], "environments": ["prod"]},
        {"name": "other", "url_file": webhook.url_file(), "topics": ["errors"], "services": ["web"]},
        {"name": "pager", "url_file": webhook.url_file()},
    ]);
    cluster.settings.incidents.receivers = serde_json::from_value(receivers).unwrap();
    for turn in 0..12 {
        cluster.term += 1;
        let restarted = cluster.monitor();
        cluster.rounds(&restarted, 5).await;
        cluster.error_since = cluster.error_since.or((turn == 1).then(|| cluster.now()));
        for sender in Sender::all(&cluster.settings) {
            let _ = Notifier::new(sender).deliver(&restarted, &cluster).await;
        }
    }
    let [refused, accepted] = <[Value; 2]>::try_from(webhook.bodies()).unwrap();
    assert_eq!(refused, accepted);
    assert_eq!(accepted["message"], format!("New in pay: {SECRET}"));
    assert_eq!(accepted["errors"][0]["environment"], "prod");
    assert!(!cluster.stores_secret().await);
}
