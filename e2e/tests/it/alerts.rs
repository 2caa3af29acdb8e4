//! Tests that every alert fires for the fault that its runbook names, and none without a fault.
//!
//! Each fault is caused on a real node. Two scrapes of it are stretched to hours ([`Recording`]), and `promtool`
//! evaluates the operator's rules on them. The rules, and the operator's own metrics during its faults, are recorded by
//! the operator's tests in `operator/testdata/alerts`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::process::{Node, free_addr};
use vivace_e2e::s3::{Op, Rule, S3Options, S3Server, Toxic};
use vivace_e2e::spans::{Workload, mix, text};
use vivace_e2e::stores::Settings;
use vivace_e2e::tools::Tool;

use crate::cluster::authority::Authority;
use crate::fixture::{Fixture, binary, eventually, fixture, token};

/// A fault lasts this long, in samples of 30 seconds; alerts must fire throughout its last hour.
const SAMPLES: u64 = 480;
const NODE: &str = r#"namespace="tracing",pod="main-node-0",job="main-peers""#;
const OPERATOR: &str = r#"namespace="tracing-system",pod="vivace-operator-0""#;

macro_rules! alerts {
    ($($name:ident),*) => {
        /// An alert that no test expects is a variant that is never constructed, which the compiler reports.
        #[derive(Debug)]
        enum Alert {
            $($name),*
        }
        const ALERT_NAMES: &[&str] = &[$(concat!("Vivace", stringify!($name))),*];
    };
}

alerts!(
    AccessStale,
    BackupOld,
    BlocksWaiting,
    BudgetWaiting,
    CatalogCopyOld,
    CertificateEnds,
    CertificateExpiring,
    CertificateStale,
    ClusterNotReady,
    ClusterStalled,
    HousekeepingFails,
    LogFull,
    NodeDown,
    OperatorDown,
    OperatorErrors,
    QuorumLost,
    RetentionHeld,
    RetentionOverdue,
    ScannersDown,
    ServiceChanged,
    SpanMetricsLate,
    SpansRefused,
    SpansUnauthorized,
    ZoneMajority
);

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// The rules of the cluster `tracing/main`, and the chart's for the operator.
fn rules() -> Vec<Value> {
    let read = |path: &str| std::fs::read_to_string(repository(path)).unwrap();
    let mut rules: Vec<Value> = serde_json::from_str(&read("operator/testdata/alerts/rules.json")).unwrap();
    let chart = read("charts/vivace/templates/operator.yaml").replace("{{ .Release.Namespace }}", "tracing-system");
    for alert in chart.split("- alert: ").skip(1) {
        let field = |name: &str| alert.lines().find_map(|line| line.trim().strip_prefix(name)).unwrap();
        rules.push(json!({"alert": alert.lines().next(), "expr": field("expr: "), "for": field("for: ")}));
    }
    rules
}

/// The values of a page of metrics, by series.
type Page = BTreeMap<String, f64>;

fn parse(page: &str) -> Page {
    let samples = page.lines().filter(|line| !line.starts_with('#'));
    let samples = samples.filter_map(|line| line.rsplit_once(' '));
    samples
        .map(|(series, value)| (series.to_owned(), value.parse().unwrap()))
        .collect()
}

/// Series in promtool's notation.
#[derive(Default)]
struct Recording(Vec<Value>);

impl Recording {
    fn add(&mut self, series: &str, labels: &str, values: String) {
        let series = match series.split_once('{') {
            Some((name, own)) => format!("{name}{{{labels},{own}"),
            None => format!("{series}{{{labels}}}"),
        };
        self.0.push(json!({"series": series, "values": values}));
    }

    /// Stretches two scrapes. A counter that rose between them rises by one `every` so many seconds, which is how often
    /// its event recurs with default settings; a gauge of seconds that rose follows the clock; all else stays.
    fn stretch(&mut self, labels: &str, (first, second): (&Page, &Page), every: u64) {
        let rules = json!(rules()).to_string();
        for (series, value) in second {
            let name = series.split('{').next().unwrap();
            let has_risen = *value > first.get(series).copied().unwrap_or(0.0);
            let at = |seconds: u64| match (name, has_risen) {
                (_, true) if name.ends_with("_total") => (seconds / every) as f64,
                (_, true) if name.ends_with("_seconds") => seconds as f64 + 1.0,
                // The test's clock begins at 0.
                (BACKED_UP, false) => value.min(1.0),
                ("vivace_catalog_copied_timestamp_seconds", false) => value.min(1.0),
                _ => *value,
            };
            if rules.contains(name) {
                let values: Vec<String> = (0..=SAMPLES).map(|sample| at(30 * sample).to_string()).collect();
                self.add(series, labels, values.join(" "));
            }
        }
    }

    /// Adds the operator's metrics in one of its recorded states.
    fn with_operator(mut self, state: &str) -> Self {
        let page = std::fs::read_to_string(repository(&format!("operator/testdata/alerts/{state}.txt")));
        let page = parse(&page.unwrap());
        let mut first = page.clone();
        first.retain(|series, _| !series.ends_with("_total"));
        // A failed reconciliation is repeated within ten seconds.
        self.stretch(OPERATOR, (&first, &page), 10);
        self
    }

    /// Adds the `up` of the cluster's three nodes; `None` for a pod without an address, which is no target.
    fn with_targets(mut self, last: Option<u8>) -> Self {
        for (pod, up) in [Some(1), Some(1), last].into_iter().enumerate() {
            if let Some(up) = up {
                self.add(
                    "up",
                    &NODE.replace("node-0", &format!("node-{pod}")),
                    format!("{up}x{SAMPLES}"),
                );
            }
        }
        self
    }

    /// Asserts that these alerts fire throughout the last hour; or, if there are none, that no alert ever fires.
    fn assert_fires(&self, alerts: &[Alert]) {
        let names = Vec::from_iter(alerts.iter().map(|alert| format!("Vivace{alert:?}")));
        let names = Vec::from_iter(names.iter().map(String::as_str));
        self.assert_rules_fire(&json!({"groups": [{"name": "all", "rules": rules()}]}), &names);
    }

    fn assert_rules_fire(&self, rules: &Value, alerts: &[&str]) {
        let firing = |alert: &&str| format!(r#"count(ALERTS{{alertname="{alert}",alertstate="firing"}}) > bool 0"#);
        let always = |alert| format!("min_over_time(({} or vector(0))[1h:1m])", firing(alert));
        let expect = |expr: String, samples: Value| json!({"expr": expr, "eval_time": "4h", "exp_samples": samples});
        let mut tests = Vec::from_iter(alerts.iter().map(|alert| expect(always(alert), json!([{"value": 1}]))));
        if alerts.is_empty() {
            tests.push(expect(
                r#"max_over_time(ALERTS{alertstate="firing"}[4h])"#.to_owned(),
                json!([]),
            ));
        }
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, content: Value| std::fs::write(folder.path().join(name), content.to_string()).unwrap();
        write("rules.json", rules.clone());
        let test = json!({"interval": "30s", "input_series": self.0, "promql_expr_test": tests});
        write(
            "test.json",
            json!({"rule_files": ["rules.json"], "evaluation_interval": "1m", "tests": [test]}),
        );
        let mut promtool = Command::new(Tool::PackagedPrometheus.obtain().unwrap().with_file_name("promtool"));
        let output = promtool
            .args(["test", "rules", "test.json"])
            .current_dir(&folder)
            .output()
            .unwrap();
        let printed = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&printed));
    }
}

/// A node on an S3 server that can refuse requests.
struct Site {
    fixture: Fixture,
    server: S3Server,
    node: Node,
    sent: u64,
}

impl Site {
    async fn start(test: &str, settings: impl FnOnce(&Path) -> Value) -> Self {
        let server = S3Server::start(S3Options::default()).await.unwrap();
        let often = json!({"retention": {"interval": "1s"}, "compaction": {"interval": "1s", "input_blocks_max": 2}});
        let mut fixture = fixture(&format!("alerts::{test}"), often);
        let mut storage = Settings::of(&server)
            .for_node(&fixture.scratch.path().join("secrets"))
            .unwrap();
        storage["prefix"] = json!("p");
        fixture.options.settings["storage"] = storage;
        for (section, value) in settings(fixture.scratch.path()).as_object().unwrap() {
            fixture.options.settings[section] = value.clone();
        }
        let node = fixture.start().await;
        Self {
            fixture,
            server,
            node,
            sent: 0,
        }
    }

    async fn restart(mut self) -> Self {
        self.node.stop().await.unwrap();
        self.node = self.fixture.start().await;
        self
    }

    fn refuse(&self, operations: &[Op], folder: &str) {
        let rule = Rule::always(operations, Toxic::forbidden()).under(&format!("p/{folder}"));
        self.server.toxics().set(vec![rule]);
    }

    /// Sends twenty spans of this age, each with about `kib` KiB that do not compress.
    async fn send(&mut self, age: Duration, kib: u64) -> Reply {
        self.sent += 20;
        let start = (SystemTime::now() - age)
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap();
        let mut request = Workload::new(self.sent, u64::try_from(start.as_nanos()).unwrap()).request(1, 0, 20);
        let scopes = request
            .resource_spans
            .iter_mut()
            .flat_map(|resource| &mut resource.scope_spans);
        for (span, seed) in scopes.flat_map(|scope| &mut scope.spans).zip(self.sent..) {
            let noise: String = (0..kib * 128).map(|at| format!("{:016x}", mix(seed, at))).collect();
            span.attributes.push(text("noise", &noise));
        }
        Otlp::http(&self.node.otlp_http_url(), None)
            .unwrap()
            .export(request)
            .await
    }

    async fn scrape(&self) -> Page {
        self.scrape_at("/metrics").await
    }

    async fn scrape_at(&self, path: &str) -> Page {
        let response = Tempo::new(&self.node.http_url(), None).unwrap().get(path, "*/*").await;
        parse(&response.unwrap().text().await.unwrap())
    }

    /// Sends spans until a series with this prefix is above `floor`'s value of it, and returns that scrape.
    async fn until_rises(&mut self, prefix: &str, floor: &Page, kib: u64) -> Page {
        let mut page = Page::new();
        eventually(prefix, 60, async || {
            self.send(Duration::ZERO, kib).await;
            page = self.scrape().await;
            let mut series = page.iter().filter(|(series, _)| series.starts_with(prefix));
            series.any(|(series, value)| *value > floor.get(series).copied().unwrap_or(0.0))
        })
        .await;
        page
    }

    /// Records the node from now until a series with this prefix rises.
    async fn record(mut self, prefix: &str, every: u64, kib: u64) -> Recording {
        let first = self.scrape().await;
        let second = self.until_rises(prefix, &first, kib).await;
        self.finish((&first, &second), every).await
    }

    async fn finish(mut self, pages: (&Page, &Page), every: u64) -> Recording {
        self.node.process.kill().await.unwrap();
        let mut recording = Recording::default().with_targets(Some(1)).with_operator("healthy");
        recording.stretch(NODE, pages, every);
        recording
    }
}

const BACKED_UP: &str = "vivace_backup_last_success_timestamp_seconds";
const CHANGES: &str = "/metrics/changes";
const COPIED: &str = "vivace_catalog_copied_timestamp_seconds";
const REFUSED: &str = "vivace_receiver_refused_requests_total";
const RUNS_FAILED: &str = "vivace_housekeeping_runs_failed_total";
const WRITES: [Op; 2] = [Op::Put, Op::CreateMultipart];
/// The Collector's longest pause between retries, `retention.interval`, and the backoff of a damaged block.
const RETRY: u64 = 30;
const RETENTION_RUN: u64 = 600;
const MERGE_RETRY: u64 = 3_600;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn a_healthy_cluster_raises_no_alert() {
    let mut site = Site::start("healthy", with_backup).await;
    site.until_rises(COPIED, &Page::new(), 0).await;
    let first = site.scrape().await;
    site.until_rises(BACKED_UP, &first, 0).await;
    let second = site.until_rises(COPIED, &first, 0).await;
    site.finish((&first, &second), RETRY).await.assert_fires(&[]);
}

fn with_backup(folder: &Path) -> Value {
    json!({"backup": {"storage": {"filesystem": {"path": folder.join("backup")}}, "interval": "1s"}})
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn a_backup_that_fails_becomes_too_old() {
    let mut site = Site::start("backup", with_backup).await;
    site.until_rises(BACKED_UP, &Page::new(), 0).await;
    site.refuse(&[Op::List], "");
    let page = site.until_rises("vivace_backup_failing", &Page::new(), 0).await;
    site.finish((&page, &page), RETRY)
        .await
        .assert_fires(&[Alert::BackupOld]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn a_bucket_that_refuses_uploads_fills_the_log() {
    let wal = json!({"wal": {"segment_bytes": "8MiB", "quota_bytes": "80MiB"}});
    let mut site = Site::start("log", |_| wal).await;
    site.refuse(&WRITES, "l0");
    site.until_rises(REFUSED, &Page::new(), 40).await;
    let recording = site.record(REFUSED, RETRY, 40).await;
    recording.assert_fires(&[Alert::LogFull, Alert::BlocksWaiting, Alert::SpansRefused]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn a_bucket_that_refuses_listings_or_merged_blocks_fails_housekeeping() {
    let site = Site::start("listing", |_| json!({})).await;
    site.refuse(&[Op::List], "");
    let recording = site.record(RUNS_FAILED, RETENTION_RUN, 0).await;
    recording.assert_fires(&[Alert::HousekeepingFails]);

    let site = Site::start("merging", |_| json!({})).await;
    site.refuse(&WRITES, "blocks");
    let recording = site
        .record("vivace_compaction_merges_failed_total", MERGE_RETRY, 0)
        .await;
    recording.assert_fires(&[Alert::HousekeepingFails]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn a_checkpoint_that_is_not_written_is_old_also_after_a_restart() {
    for is_restarted in [false, true] {
        let mut site = Site::start(&format!("checkpoint-{is_restarted}"), |_| json!({})).await;
        let healthy = site.until_rises(COPIED, &Page::new(), 0).await;
        site.refuse(&WRITES, "catalog");
        site.until_rises(RUNS_FAILED, &healthy, 0).await;
        if is_restarted {
            site = site.restart().await;
        }
        let recording = site.record(RUNS_FAILED, RETENTION_RUN, 0).await;
        recording.assert_fires(&[Alert::CatalogCopyOld]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn a_shortened_retention_is_held_and_a_small_budget_waits() {
    let mut site = Site::start("held", |_| json!({"compaction": {"enabled": false}})).await;
    for (blocks, hours_old) in [(1.0, 9), (2.0, 0)] {
        assert_eq!(
            site.send(Duration::from_secs(hours_old * 3_600), 0).await,
            Reply::Accepted
        );
        eventually("a block", 60, async || site.scrape().await["vivace_blocks"] >= blocks).await;
    }
    site.fixture.options.settings["limits"] = json!({"defaults": {"retention": "2h", "retention_bytes_max": "1KiB"}});
    let site = site.restart().await;
    eventually("the hold", 60, async || {
        site.scrape().await["vivace_retention_held"] > 0.0
    })
    .await;
    let page = site.scrape().await;
    let recording = site.finish((&page, &page), RETRY).await;
    recording.assert_fires(&[Alert::RetentionHeld, Alert::RetentionOverdue, Alert::BudgetWaiting]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn spans_without_a_token_and_unusable_settings_and_certificates_are_reported() {
    let (reader, grant) = token(&binary(), &["--name", "prometheus", "--role", "metrics"]);
    let mut site = Site::start("access", |folder| {
        let files = Authority::new(folder.to_owned()).sign(0);
        let tls =
            json!({"certificate_file": files["certificate_file"], "key_file": files["key_file"], "plaintext": "allow"});
        json!({"access": {"grants": [grant]}, "listen": {"tls": tls}})
    })
    .await;
    for file in ["vivace.yaml", "node-0.pem"] {
        std::fs::write(site.fixture.scratch.path().join(file), "damaged").unwrap();
    }
    let url = format!("{}/metrics", site.node.http_url());
    let scrape = async || {
        let request = vivace_e2e::client::http_client()
            .unwrap()
            .get(&url)
            .bearer_auth(&reader);
        parse(&request.send().await.unwrap().text().await.unwrap())
    };
    let stale = async || {
        scrape()
            .await
            .iter()
            .filter(|(series, value)| series.contains("_stale") && **value > 0.0)
            .count()
    };
    eventually("the files are read again", 60, async || stale().await == 2).await;
    let first = scrape().await;
    assert!(matches!(site.send(Duration::ZERO, 0).await, Reply::Refused(_)));
    let recording = site.finish((&first, &scrape().await), RETRY).await;
    recording.assert_fires(&[Alert::SpansUnauthorized, Alert::AccessStale, Alert::CertificateStale]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn an_expired_ca_of_clients_is_reported() {
    let mut site = Site::start("expiry", |folder| {
        let mut params = rcgen::CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        let expired = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        let ca_file = folder.join("clients.pem");
        std::fs::write(&ca_file, expired.pem()).unwrap();
        let files = Authority::new(folder.to_owned()).sign(0);
        json!({"listen": {"tls": {"certificate_file": files["certificate_file"], "key_file": files["key_file"],
            "client_ca_file": ca_file, "plaintext": "allow"}}})
    })
    .await;
    let page = site
        .until_rises("vivace_certificates_expiring{setting=\"listen", &Page::new(), 0)
        .await;
    site.finish((&page, &page), RETRY)
        .await
        .assert_fires(&[Alert::CertificateExpiring]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn a_receiver_of_span_metrics_that_is_down_makes_them_late() {
    let url = format!("http://{}/api/v1/write", free_addr().unwrap());
    let site = Site::start(
        "late",
        |_| json!({"span_metrics": {"interval": "1s", "remote_write": [{"url": url}]}}),
    )
    .await;
    let recording = site.record("vivace_span_metrics_lag_seconds", RETRY, 0).await;
    recording.assert_fires(&[Alert::SpanMetricsLate]);
}

async fn with_slow_payment(test: &str) -> Site {
    let site = Site::start(test, |_| json!({})).await;
    let mut load = Command::new(binary());
    load.args("load --incident payment=slow --requests 4 --elapsed 180s --protocol http --endpoint".split(' '));
    assert!(
        load.arg(site.node.otlp_http_url().trim_start_matches("http://"))
            .output()
            .unwrap()
            .status
            .success()
    );
    site
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_erase_rule_takes_span_text_and_trace_ids_out_of_an_open_incident() {
    let names_trace = async |site: &Site| {
        let tempo = Tempo::new(&site.node.http_url(), None).unwrap();
        let changes: Value = tempo.get("/api/changes", "*/*").await.unwrap().json().await.unwrap();
        changes.pointer("/causes/0/traces/new").unwrap() != ""
    };
    let mut site = with_slow_payment("erased").await;
    let first = site.scrape_at(CHANGES).await;
    assert!(names_trace(&site).await);
    site.send(Duration::ZERO, 0).await;
    // The rule matches these spans. The second start has no rule, and shows what the first has left in the bucket.
    for rules in [json!(["{ span.noise != nil }"]), json!([])] {
        site.fixture.options.settings["limits"] = json!({"defaults": {"erase": rules}});
        site = site.restart().await;
        assert!(!names_trace(&site).await, "{rules}");
        let series = site.scrape_at(CHANGES).await;
        assert_eq!(series.len(), first.len());
        assert!(
            series
                .keys()
                .all(|labels| labels.contains("payment: latency increased")),
            "{series:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn a_slow_service_is_named_by_the_same_labels_after_a_restart() {
    let site = with_slow_payment("changed").await;
    let first = site.scrape_at(CHANGES).await;
    let is_named =
        |series: &String| series.contains(r#"message="payment takes "#) && series.contains(r#"service="payment""#);
    assert!(first.len() == 4 && first.keys().all(is_named), "{first:?}");
    let site = site.restart().await;
    let second = site.scrape_at(CHANGES).await;
    assert!(first.keys().eq(second.keys()), "{first:?} {second:?}");
    site.finish((&first, &first), RETRY)
        .await
        .assert_fires(&[Alert::ServiceChanged]);
}

#[test]
#[ignore = "needs Debian's Prometheus"]
fn an_incident_fires_unless_a_receiver_is_told_of_it() {
    for (notified, alerts) in [
        ("0x480", &[Alert::ServiceChanged][..]),
        ("1 0x479", &[Alert::ServiceChanged]),
        ("1x480", &[]),
    ] {
        let mut recording = Recording::default().with_operator("healthy").with_targets(Some(1));
        let mut add = |gauge: &str, service: &str, values: &str| {
            recording.add(&format!(r#"{gauge}{{service="{service}"}}"#), NODE, values.to_owned());
        };
        add("vivace_change", "cart", "1x480");
        add("vivace_change_notified", "cart", "1x480");
        add("vivace_change", "payment", "1x480");
        add("vivace_change_notified", "payment", notified);
        recording.assert_fires(alerts);
    }
}

/// The rules of the manual's page, on a node's counts of a thousand requests in each window.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn the_burn_rate_alerts_of_the_manual_fire_at_their_rates() {
    let page = std::fs::read_to_string(repository("docs/operate/slos.md")).unwrap();
    let rules: Value =
        serde_saphyr::from_str(page.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap()).unwrap();
    let settings = |_: &Path| json!({});
    for (failed, slow, alerts) in [
        (1, 10, &[][..]),
        (20, 0, &["ErrorBudgetBurnsFast", "ErrorBudgetBurns"]),
        (10, 100, &["ErrorBudgetBurns", "LatencyBudgetBurns"]),
        (0, 200, &["LatencyBudgetBurnsFast", "LatencyBudgetBurns"]),
    ] {
        let site = Site::start(&format!("slo-{failed}"), settings).await;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos();
        let span = |at: u32| {
            let start = now - if at < slow { 600_000_000 } else { 400_000_000 };
            json!({"traceId": format!("{:032x}", at + 1), "spanId": "0000000000000001", "name": "Buy", "kind": 2,
                "startTimeUnixNano": start.to_string(), "endTimeUnixNano": now.to_string(), "status": {"code": 2 * u8::from(at < failed)}})
        };
        let resource = json!({"attributes": [{"key": "service.name", "value": {"stringValue": "checkout"}}]});
        let spans = json!({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": Vec::from_iter((0..1_000).map(span))}]}]});
        let post = reqwest::Client::new().post(format!("{}/v1/traces", site.node.otlp_http_url()));
        assert_eq!(post.json(&spans).send().await.unwrap().status(), 200);
        let counts = site.scrape_at("/metrics/requests").await;
        let mut recording = Recording::default();
        // Two minutes of failed scrapes lie within the last hour.
        let before = SAMPLES - 60;
        for (series, count) in &counts {
            recording.add(series, NODE, format!("{count}+0x{before} stale _x3 {count}+0x60"));
        }
        recording.assert_rules_fire(&rules, alerts);
    }
}

#[test]
#[ignore = "needs Debian's Prometheus"]
fn lost_nodes_and_the_operators_findings_raise_their_alerts() {
    for (state, last_node, alerts) in [
        ("healthy", Some(0), &[Alert::NodeDown][..]),
        ("pod_pending", None, &[Alert::NodeDown, Alert::ClusterNotReady]),
        ("quorum_lost", Some(1), &[Alert::QuorumLost]),
        ("zone_majority", Some(1), &[Alert::ZoneMajority]),
        ("no_scanners", Some(1), &[Alert::ScannersDown]),
        ("single_zone", Some(1), &[]),
        ("stalled", Some(1), &[Alert::ClusterStalled]),
        ("certificate_ends", Some(1), &[Alert::CertificateEnds]),
        ("runs_fail", Some(1), &[Alert::OperatorErrors]),
        ("not_leading", Some(1), &[Alert::OperatorDown]),
    ] {
        Recording::default()
            .with_targets(last_node)
            .with_operator(state)
            .assert_fires(alerts);
    }
    Recording::default().assert_fires(&[Alert::OperatorDown]);
}

#[test]
fn every_alert_has_a_fault() {
    let rules = rules();
    let shipped = BTreeSet::from_iter(rules.iter().map(|rule| rule["alert"].as_str().unwrap()));
    assert_eq!(shipped, BTreeSet::from_iter(ALERT_NAMES.iter().copied()));
}
