//! The load rises tenfold and falls: one node grows to six and shrinks to three. Prints the time of each step and the
//! CPU of each node, and checks that every acknowledged span is counted once.
//!
//! A second scenario cuts a zone off while its cluster is overloaded. The senders are `vivace load`, whose gRPC connections last until a node ends them.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vivace_e2e::kube::condition;
use vivace_e2e::kube::local_cluster::LocalCluster;
use vivace_e2e::process::vivace_bin;

use super::{LONG_TIMEOUT, PODS, ScenarioContext, lifecycle};

/// Spans per second at the start. That is 55 % of a node's target, so ten times as many need six nodes.
const RATE: u64 = 100;
/// Three nodes must stay below 80 % of their target, although spans sent at a rate are a seventh larger than the sample's.
const RATE_AFTER_PEAK: u64 = 340;
const PEAK: Duration = Duration::from_secs(330);
/// The busiest node's CPU, as a multiple of the mean.
const IMBALANCE_MAX: f64 = 1.3;
/// Some of the generated spans have a sampling weight.
const STORED_SPANS: &str = "{} | count_over_time() with(extrapolate=false)";

/// Runs `vivace load` and returns its output.
pub(super) async fn load(arguments: &str) -> String {
    let mut command = tokio::process::Command::new(vivace_bin().unwrap());
    command.arg("load").args(arguments.split(' ')).kill_on_drop(true);
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn span_bytes() -> u64 {
    let sample = load("--dry-run --spans 20000").await;
    let span_bytes = sample.split(", ").find_map(|part| part.strip_suffix(" bytes per span"));
    span_bytes.unwrap().parse().unwrap()
}

struct Run<'a> {
    context: &'a ScenarioContext<'a>,
    began: Instant,
}

impl Run<'_> {
    fn note(&self, what: &str) {
        println!("{:4} s  {what}", self.began.elapsed().as_secs());
    }

    /// Sends traces of this seed, and returns the acknowledged spans.
    async fn send(&self, rate: u64, duration: Duration, seed: u64) -> u64 {
        let (url, seconds) = (self.context.ingest_url().await, duration.as_secs());
        let endpoint = url.trim_start_matches("http://");
        self.note(&format!("{rate} spans/s for {seconds} s"));
        let report = load(&format!(
            "--endpoint {endpoint} --connections 16 --rate {rate} --duration {seconds}s --seed {seed} --json"
        ))
        .await;
        let report: Value = serde_json::from_str(&report).unwrap();
        let (spans, retries) = (&report["spans_acknowledged"], &report["retries"]);
        self.note(&format!(
            "{spans} spans acknowledged, {retries} requests retried, the slowest in {:.0} ms",
            report["ack_max_ms"].as_f64().unwrap()
        ));
        assert_eq!(report["spans_failed"], 0, "{report}");
        spans.as_u64().unwrap()
    }

    async fn has_settled_at(&self, nodes: u64) -> bool {
        let cluster = self.context.cluster().await;
        let (status, ring) = (&cluster["status"], &cluster["status"]["ring"]);
        status["replicas"] == nodes && ring["shards"] == nodes && condition(&cluster, "Ready").0 == "True"
    }

    /// Prints each change of the desired and the ready nodes, and records the desired ones. Never returns.
    async fn watch(&self, desired: &mut Vec<u64>) {
        let mut last = String::new();
        loop {
            tokio::time::sleep(Duration::from_millis(500)).await;
            let status = self.context.cluster().await["status"].take();
            let (scaling, ready, shards) = (
                &status["autoscaling"],
                &status["readyReplicas"],
                &status["ring"]["shards"],
            );
            let wanted = scaling["desiredReplicas"].as_u64().unwrap();
            let line = format!("{wanted} nodes wanted, {ready} ready, {shards} shards");
            if line != last {
                self.note(&format!("{line}: {}", scaling["reason"].as_str().unwrap_or_default()));
                last = line;
            }
            desired.push(wanted);
            desired.dedup();
        }
    }

    /// The mean CPU of each of six nodes in millicores, from a minute after they have settled until `end`.
    async fn cpu_by_node(&self, end: Instant) -> Vec<f64> {
        while !self.has_settled_at(6).await {
            assert!(Instant::now() < end, "{:#}", self.context.cluster().await["status"]);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.note("six nodes are Ready");
        tokio::time::sleep(Duration::from_secs(60)).await;
        let pods = self.context.kube.items(PODS).await.unwrap();
        let (mut sums, mut samples) = (vec![0.0; pods.len()], 0.0);
        while Instant::now() < end {
            for (pod, sum) in pods.iter().zip(&mut sums) {
                let node = self.context.node(pod, "operator").await;
                let status: Value = node.json("/admin/v1/status", &[]).await.unwrap();
                *sum += status["signals"]["cpuMillis"].as_f64().unwrap();
            }
            samples += 1.0;
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
        sums.into_iter().map(|sum| sum / samples).collect()
    }

    /// Returns the acknowledged spans, and the nodes' CPU at the peak.
    async fn rise_and_fall(&self) -> (u64, Vec<f64>) {
        let mut spans = self.send(RATE, Duration::from_secs(30), 1).await;
        let (at_peak, cpu) = tokio::join!(self.send(10 * RATE, PEAK, 2), self.cpu_by_node(Instant::now() + PEAK));
        spans += at_peak;
        let deadline = Instant::now() + LONG_TIMEOUT;
        for seed in 3.. {
            spans += self.send(RATE_AFTER_PEAK, Duration::from_secs(90), seed).await;
            if self.has_settled_at(3).await {
                break;
            }
            assert!(
                Instant::now() < deadline,
                "{:#}",
                self.context.cluster().await["status"]
            );
        }
        (spans, cpu)
    }

    async fn counted_spans(&self) -> f64 {
        let now = jiff::Timestamp::now().as_second();
        let (start, end) = ((now - 7_200).to_string(), (now + 600).to_string());
        let parameters = [("q", STORED_SPANS), ("start", &start), ("end", &end)];
        let tempo = self.context.endpoints().await.reader();
        let answer: Value = tempo.json("/api/metrics/query", &parameters).await.unwrap();
        answer["series"][0]["value"]
            .as_f64()
            .unwrap_or_else(|| panic!("{answer}"))
    }
}

impl ScenarioContext<'_> {
    /// Needs machines in the zones b, a and c. The autoscaler has its default times.
    pub(crate) async fn run_overload_without_a_zone(&self, kubernetes: &LocalCluster) {
        let mut manifests = lifecycle::manifests(self);
        let spec = &mut manifests.last_mut().unwrap()["spec"];
        let target = format!("{}Ki", RATE * span_bytes().await / 1024);
        spec["topology"] = json!({"zones": ["a", "b", "c"]});
        spec["autoscaling"] =
            json!({"mode": "Operator", "maxReplicas": 4, "targets": {"ingestBytesPerSecond": target}});
        for object in &manifests {
            self.kube.apply(object).await.unwrap();
        }
        self.ready().await;
        let run = Run {
            context: self,
            began: Instant::now(),
        };
        let outage = async {
            tokio::time::sleep(Duration::from_secs(10)).await;
            // Zone a would get the next pod.
            kubernetes.set_cut_off(1, true).unwrap();
            run.note("zone a is cut off");
            let has_shards =
                |member: &Value| member["pod"] == "main-b-1" && member["ready"] == true && member["shards"] != 0;
            let is_added = |cluster: &Value| cluster["status"]["members"].as_array().unwrap().iter().any(has_shards);
            self.wait("a fourth node", is_added).await;
            run.note("main-b-1 has shards");
        };
        let mut desired = Vec::new();
        let (acknowledged, ()) = tokio::select! {
            outcome = async { tokio::join!(run.send(5 * RATE, Duration::from_secs(240), 1), outage) } => outcome,
            () = run.watch(&mut desired) => unreachable!(),
        };
        kubernetes.set_cut_off(1, false).unwrap();
        self.wait("the zone's return", |cluster| cluster["status"]["readyReplicas"] == 4)
            .await;
        self.ready().await;
        assert_eq!(run.counted_spans().await, acknowledged as f64);
    }

    pub(crate) async fn run_autoscaling_scenario(&self) {
        let span_bytes = span_bytes().await;
        let mut manifests = lifecycle::manifests(self);
        let spec = &mut manifests.last_mut().unwrap()["spec"];
        spec["size"] = json!("demo");
        spec["config"] = json!({});
        spec["autoscaling"] = json!({
            "mode": "Operator", "minReplicas": 1, "maxReplicas": 6,
            "targets": {"ingestBytesPerSecond": format!("{}Ki", RATE * span_bytes * 100 / 55 / 1024)},
            "scaleUp": {"stabilization": "20s", "cooldown": "20s"},
            "scaleDown": {"stabilization": "40s", "cooldown": "15s"},
        });
        for object in &manifests {
            self.kube.apply(object).await.unwrap();
        }
        self.ready().await;
        let (run, mut desired) = (
            Run {
                context: self,
                began: Instant::now(),
            },
            Vec::new(),
        );
        let (acknowledged, cpu) = tokio::select! {
            outcome = run.rise_and_fall() => outcome,
            () = run.watch(&mut desired) => unreachable!(),
        };
        let counted = run.counted_spans().await;
        let imbalance = cpu.iter().copied().fold(0.0, f64::max) * cpu.len() as f64 / cpu.iter().sum::<f64>();
        println!("CPU by node at the peak, in millicores: {cpu:.0?}; the busiest has {imbalance:.2} times the mean");
        println!("{acknowledged} spans acknowledged, {counted} counted");
        assert_eq!(counted, acknowledged as f64);
        // The steps up depend on when the rise was first sampled.
        let rise = desired.strip_suffix(&[5, 4, 3]).unwrap_or_default();
        assert!(rise.is_sorted() && rise.ends_with(&[6]), "{desired:?}");
        assert!(imbalance <= IMBALANCE_MAX);
    }
}
