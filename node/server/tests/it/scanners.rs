//! Tests of a node and its scanners as real processes, with mutual TLS between them.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_spans::json::traces;

use crate::cluster::until;
use crate::migration::vivace;
use crate::parquet_export::{exported_rows, spans_of};
use crate::parts_and_links::{get, now_unix_nanos, post, send};

const NODES: &str = "peers.vivace.internal";
const SCANNERS: &str = "scanners.vivace.internal";
const ANY: &str = "127.0.0.1:0";
const TRACES: u64 = 300;
const ERASED: &str = "{ trace:id = \"5\" }";

/// A node or a scanner. It is killed on drop.
struct Process {
    child: Child,
    addresses: HashMap<String, SocketAddr>,
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Process {
    /// Reads its addresses up to the line that begins with `last`.
    fn start(mut command: Command, last: &str) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut addresses = HashMap::new();
        for line in BufReader::new(child.stdout.as_mut().unwrap())
            .lines()
            .map(Result::unwrap)
        {
            if let ["listening", port, address] = Vec::from_iter(line.split(' '))[..] {
                addresses.insert(port.to_owned(), address.parse().unwrap());
            }
            if line.starts_with(last) {
                break;
            }
        }
        Self { child, addresses }
    }

    fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.child.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    }

    async fn page(&self, path: &str) -> (u16, String) {
        let response = get(self.addresses["http"], path).send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    }

    async fn metric(&self, name: &str) -> f64 {
        let (_, page) = self.page("/metrics").await;
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.expect(name).parse().unwrap()
    }

    async fn wait_for_scanners(&self, count: u8) {
        let is_reached = async || self.metric("vivace_scanners_connected").await == f64::from(count);
        until(&format!("{count} scanners are connected"), is_reached).await;
    }

    /// Waits until a scanner's readiness probe gives this reason.
    async fn wait_for_refusal(&self, reason: &str) {
        let is_refused = async || matches!(self.page("/ready").await, (503, text) if text.contains(reason));
        until(&format!("the scanner reports: {reason}"), is_refused).await;
    }
}

/// The CA, the bucket and the files of one cluster.
struct Site {
    folder: TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Site {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let site = Self {
            folder: tempfile::tempdir().unwrap(),
            issuer: CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap(),
        };
        site.write("ca.pem", &site.issuer.pem());
        site
    }

    /// Writes a file that only its owner may read.
    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.folder.path().join(name);
        let mut file = tempfile::NamedTempFile::new_in(self.folder.path()).unwrap();
        std::io::Write::write_all(&mut file, text.as_bytes()).unwrap();
        file.persist(&path).unwrap();
        path
    }

    /// The settings that nodes and scanners share, with a certificate for `dns_name`. It has both usages, so only its name
    /// restricts it.
    fn settings(&self, name: &str, dns_name: &str) -> Value {
        let (key, mut params) = (
            KeyPair::generate().unwrap(),
            CertificateParams::new([dns_name.to_owned()]).unwrap(),
        );
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        self.write(
            &format!("{name}.identity"),
            &format!("{certificate}{}", key.serialize_pem()),
        );
        json!({
            "listen": {"otlp_grpc": ANY, "otlp_http": ANY, "http": ANY},
            "node": {"data_dir": self.folder.path().join(name)},
            "storage": {"filesystem": {"path": self.folder.path().join("bucket")}},
            "cluster": {"tls": {
                "certificate_file": self.write(&format!("{name}.pem"), &certificate),
                "key_file": self.write(&format!("{name}.key"), &key.serialize_pem()),
                "ca_file": self.folder.path().join("ca.pem"),
            }},
        })
    }

    fn command(&self, role: &str, name: &str, settings: &Value) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vivace"));
        let config = self.write(&format!("{name}.yaml"), &settings.to_string());
        command.args([role, "--config"]).arg(config);
        command
    }

    fn node_settings(&self, name: &str, dns_name: &str) -> Value {
        let mut settings = self.settings(name, dns_name);
        (settings["listen"]["peer"], settings["listen"]["admin"]) = (json!(ANY), json!(ANY));
        settings["wal"] = json!({"segment_bytes": "8MiB"});
        settings["flush"] = json!({"tail_age": "1s"});
        settings["compaction"] = json!({"enabled": false});
        settings["query"] = json!({"share_after": "0s"});
        settings["scanners"] = json!({"cores_max": 4, "spans_min": 1});
        let rule = json!({"name": "calls", "match": {"name": "call"}, "set": {"failed": true}});
        settings["limits"] = json!({"defaults": {"erase": [ERASED], "classification": {"rules": [rule]}}});
        settings
    }

    fn node(&self, name: &str, join: Option<&Process>) -> Process {
        let mut settings = self.node_settings(name, NODES);
        settings["cluster"]["join"] = json!(Vec::from_iter(join.map(|node| node.addresses["peer"])));
        Process::start(self.command("serve", name, &settings), "ready")
    }

    fn scanner_with(&self, name: &str, node: &Process, settings: &Value) -> Process {
        let mut command = self.command("scanner", name, settings);
        command.args(["--threads", "1", "--join", &node.addresses["peer"].to_string()]);
        Process::start(command, "listening http")
    }

    fn scanner(&self, name: &str, node: &Process) -> Process {
        self.scanner_with(name, node, &self.settings(name, SCANNERS))
    }

    /// One answer of each kind. `round` keeps metrics out of the cache of aggregates, and exports apart.
    async fn answers(&self, node: &Process, now: u64, round: u32) -> Vec<Value> {
        let window = format!("start={}&end={}", now / 1_000_000_000 - 7_200, now / 1_000_000_000 - 60);
        let metrics = |query| format!("/api/metrics/query_range?step=10m&q={query} with(round={round})");
        let paths = [
            "/api/search?limit=500&q={ kind = server } >> { status = error }".to_owned(),
            "/api/search?limit=500&q={ name = \"GET\" }".to_owned(),
            metrics("{ } | quantile_over_time(duration, .99) by (span.http.route)"),
            metrics("{ span:failed = true } | count_over_time() by (name)"),
            "/api/v2/search/tag/span.http.route/values?q={ name = \"GET\" }".to_owned(),
        ];
        let mut answers = Vec::new();
        for path in paths {
            let response = get(node.addresses["http"], &format!("{path}&{window}"))
                .send()
                .await
                .unwrap();
            assert_eq!(response.headers().get("x-vivace-partial"), None, "{path}");
            let mut answer: Value = response.error_for_status().unwrap().json().await.unwrap();
            answer.as_object_mut().unwrap().remove("metrics");
            answers.push(answer);
        }
        let folder = self.folder.path().join(format!("export-{round}"));
        let (to, url) = (folder.join("spans"), node.addresses["http"]);
        let export = format!(
            "export --format parquet --start 3h --to {} --url http://{url}",
            to.display()
        );
        vivace(&export).await.unwrap();
        let mut rows = exported_rows(&folder);
        rows.sort();
        answers.push(json!(rows));
        answers
    }
}

/// Stores the traces in several blocks, every tenth in two of them, and waits until the erased one is hidden.
async fn fill(node: &Process, now: u64) {
    for round in 0..3 {
        let spans = (1..=TRACES).flat_map(|trace| {
            let is_due = move |at: u64| (trace + if trace % 10 == 0 { at } else { 0 }) % 3 == round;
            (0..).zip(spans_of(trace, now)).filter(move |(at, _)| is_due(*at))
        });
        let spans = Vec::from_iter(spans.map(|(_, span)| span));
        send(post(node.addresses["otlp-http"], "/v1/traces", &traces("shop", &spans))).await;
        let is_flushed =
            async || node.metric("vivace_live_spans").await + node.metric("vivace_spooled_blocks").await == 0.0;
        until("the spans are in blocks", is_flushed).await;
    }
    until("the erased trace is hidden", async || {
        node.page("/api/traces/5").await.0 == 404
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_stay_the_same_while_scanners_come_stall_and_die() {
    let (site, now) = (Site::new(), now_unix_nanos());
    let node = site.node("node", None);
    fill(&node, now).await;
    let expected = site.answers(&node, now, 0).await;
    assert_eq!(expected[5].as_array().unwrap().len() as u64, 3 * (TRACES - 1));
    assert!(
        expected[3].to_string().contains("call"),
        "the tenant's rule fails the calls"
    );
    assert!(node.metric("vivace_scanner_cores_wanted").await > 0.0);

    let scanners = ["one", "two"].map(|name| site.scanner(name, &node));
    node.wait_for_scanners(2).await;
    assert_eq!(site.answers(&node, now, 1).await, expected);
    for scanner in &scanners {
        assert_eq!(scanner.page("/ready").await.0, 200);
        assert!(scanner.metric("vivace_scanner_row_groups_total").await > 0.0);
        assert_eq!(scanner.metric("vivace_scanner_failed_scans_total").await, 0.0);
    }
    assert!(
        !site.folder.path().join("one").exists(),
        "a scanner has no data directory"
    );

    let [frozen, mut other] = scanners;
    frozen.signal("STOP");
    assert_eq!(site.answers(&node, now, 2).await, expected);
    node.wait_for_scanners(1).await;
    frozen.signal("CONT");
    node.wait_for_scanners(2).await;
    drop(frozen);
    assert_eq!(site.answers(&node, now, 3).await, expected);
    other.signal("TERM");
    assert!(other.child.wait().unwrap().success());
    assert_eq!(site.answers(&node, now, 4).await, expected);

    let mut elsewhere = site.settings("lost", SCANNERS);
    elsewhere["storage"]["filesystem"]["path"] = json!(site.folder.path().join("another-bucket"));
    let lost = site.scanner_with("lost", &node, &elsewhere);
    until("the scanner is ready", async || lost.page("/ready").await.0 == 200).await;
    node.wait_for_scanners(1).await;
    assert_eq!(site.answers(&node, now, 5).await, expected);
    assert!(lost.metric("vivace_scanner_failed_scans_total").await > 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scanner_finds_the_nodes_that_its_settings_do_not_name() {
    let site = Site::new();
    let first = site.node("first", None);
    let scanner = site.scanner("scanner", &first);
    let second = site.node("second", Some(&first));
    second.wait_for_scanners(1).await;
    first.wait_for_scanners(1).await;
    assert_eq!(scanner.metric("vivace_scanner_nodes").await, 2.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_certificate_of_a_scanner_serves_for_scans_and_nothing_else() {
    let site = Site::new();
    let node = site.node("node", None);
    let _scanner = site.scanner("scanner", &node);
    node.wait_for_scanners(1).await;

    let status_as = |name: &str| {
        let identity = std::fs::read(site.folder.path().join(format!("{name}.identity"))).unwrap();
        let client = reqwest::Client::builder()
            .tls_certs_only([reqwest::Certificate::from_pem(site.issuer.pem().as_bytes()).unwrap()])
            .identity(reqwest::Identity::from_pem(&identity).unwrap())
            .resolve(NODES, node.addresses["admin"]);
        let url = format!("https://{NODES}:{}/admin/v1/status", node.addresses["admin"].port());
        client.build().unwrap().get(url).send()
    };
    assert!(status_as("scanner").await.is_err());
    let status = async || status_as("node").await.unwrap().json::<Value>().await.unwrap();
    assert_eq!(
        status().await["scanners"],
        json!({"connected": 1, "cores": 1, "coresWanted": 0.0})
    );

    let mut impostor = site.node_settings("impostor", SCANNERS);
    impostor["cluster"]["join"] = json!([node.addresses["peer"]]);
    let mut joining = site.command("serve", "impostor", &impostor);
    let mut impostor = Process {
        child: joining.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap(),
        addresses: HashMap::new(),
    };
    let mut log = BufReader::new(impostor.child.stderr.take().unwrap()).lines();
    assert!(log.any(|line| line.unwrap().contains("nodes and scanners have different ones")));
    assert_eq!(status().await["view"]["members"].as_array().unwrap().len(), 1);

    let mut with_node_rights = site.command("scanner", "wide", &site.settings("wide", "*.vivace.internal"));
    let refused = with_node_rights
        .args(["--join", ANY.replace(":0", ":1").as_str()])
        .output()
        .unwrap();
    assert!(!refused.status.success());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("has the rights of a node"));

    let stranger = site.scanner_with("stranger", &node, &site.settings("stranger", "scanners.other.internal"));
    stranger.wait_for_refusal(&node.addresses["peer"].to_string()).await;
    let mut of_other_cluster = site.settings("other", SCANNERS);
    of_other_cluster["node"]["cluster"] = json!("other");
    let other = site.scanner_with("other", &node, &of_other_cluster);
    other.wait_for_refusal("node.cluster is \"other\" on the scanner").await;
    assert_eq!(node.metric("vivace_scanners_connected").await, 1.0);
}
