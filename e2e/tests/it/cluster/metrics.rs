//! Tests that span metrics count every acknowledged span once while nodes restart or are killed, shards split and move,
//! and settings change. A real Prometheus receives the metrics, which also validates their format.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use vivace_e2e::client::{Tempo, http_client};
use vivace_e2e::tools::Tool;

use super::SETTLE_SECONDS;
use super::load::{IN_FLIGHT_MAX, Load, WRITE_TIMEOUT};
use super::members::Cluster;
use crate::fixture::eventually;
use crate::prometheus::receiver::Prometheus;

const CALLS: &str = "traces_spanmetrics_calls_total";
const STATUS: &str = "http.response.status_code";
/// The number of shards after the split.
const SHARDS: u64 = 8;

/// Few series: only the totals matter.
fn settings(prometheus: &Prometheus, dimensions: &[&str]) -> Value {
    json!({
        "interval": "1s",
        "remote_write": [{"url": prometheus.write_url()}],
        "defaults": {
            "processors": ["span-metrics-count"],
            "span_metrics": {"intrinsic_dimensions": {"span_name": false}, "dimensions": dimensions},
        },
    })
}

/// The spans sent, for comparison with the counts in Prometheus.
struct SentSpans {
    prometheus: Prometheus,
    acknowledged: usize,
    /// Spans with an unknown outcome, which may be stored.
    in_doubt: usize,
    /// Spans that nodes may have counted and not written when they were killed.
    unwritten: usize,
    /// Spans that may be stored twice, because they were in flight when their shard began a new generation.
    stored_twice: usize,
}

impl SentSpans {
    async fn counted(&self) -> usize {
        self.prometheus.growth(CALLS).await as usize
    }

    /// Ends the load and waits until all of it is counted.
    async fn settle(&mut self, mut load: Load, when: &str) {
        load.end().await;
        self.acknowledged += load.ledger.acknowledged();
        self.in_doubt += load.ledger.in_doubt();
        let least = self.acknowledged - self.unwritten;
        eventually(when, SETTLE_SECONDS, async || self.counted().await >= least).await;
        self.check(when).await;
    }

    async fn check(&self, when: &str) {
        let counted = self.counted().await;
        let least = self.acknowledged - self.unwritten;
        let most = self.acknowledged + self.in_doubt + self.stored_twice;
        println!("{when}: {counted} spans counted, {least} to {most} expected");
        assert!(
            (least..=most).contains(&counted),
            "{when}: {counted} spans counted, not {least} to {most}"
        );
    }

    /// Accounts for killed nodes: all counts beyond the `written` ones may be lost.
    fn lost(&mut self, written: usize, load: &Load) {
        let sent = self.acknowledged + load.ledger.acknowledged() + load.ledger.in_doubt();
        self.unwritten += sent.saturating_sub(written);
    }
}

/// Restarts a node gracefully.
async fn restart(cluster: &mut Cluster, load: &Load, number: usize) {
    cluster.stop(number).await;
    load.update_endpoints(cluster);
    cluster.start(number).await;
    load.update_endpoints(cluster);
    cluster.settled(cluster.members.len(), 3).await;
    load.wait_for_acks(10).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn span_metrics_count_every_span_once_across_restarts_and_moves() {
    let test = "cluster::metrics";
    let mut cluster = Cluster::new(test);
    let prometheus = Prometheus::start(Tool::PackagedPrometheus, &cluster.scratch).await;
    cluster.span_metrics = settings(&prometheus, &[]);
    cluster.sections = vec![("shards", json!({"count": 4, "follow_nodes": false}))];
    let mut tally = SentSpans {
        prometheus,
        acknowledged: 0,
        in_doubt: 0,
        unwritten: 0,
        stored_twice: 0,
    };

    let load = cluster.three_under_load().await;
    for number in 0..3 {
        restart(&mut cluster, &load, number).await;
    }
    tally.settle(load, "all were restarted").await;

    let load = Load::of(&cluster, 2, WRITE_TIMEOUT);
    // A batch resent after its shard has moved is stored, and counted, twice. So acknowledged batches are not resent
    // here. Nodes and clients still retry unanswered batches, which affects the few spans in flight during a split or a
    // move.
    load.disable_resends();
    tally.stored_twice = 2 * IN_FLIGHT_MAX;
    for number in 0..3 {
        cluster.set(number, "shards", json!({"count": SHARDS, "follow_nodes": false}));
        restart(&mut cluster, &load, number).await;
    }
    eventually("more shards", SETTLE_SECONDS, async || {
        let status = cluster.leader().await;
        status.is_some_and(|(_, status)| status["view"]["shards"]["total"] == SHARDS)
    })
    .await;
    cluster.grow().await;
    load.update_endpoints(&cluster);
    cluster.settled(4, 3).await;
    let moved = cluster.status(3).await.unwrap();
    println!("the fourth node: {}", moved["view"]["members"]);
    load.wait_for_acks(20).await;
    tally.settle(load, "shards were split and moved").await;

    let load = Load::of(&cluster, 3, WRITE_TIMEOUT);
    load.wait_for_acks(20).await;
    let more = settings(&tally.prometheus, &[STATUS]);
    for number in 0..4 {
        cluster.reload(number, "span_metrics", more.clone());
    }
    let by_status = format!("sum by (http_response_status_code) ({CALLS}{{http_response_status_code!=\"\"}})");
    eventually("another label", SETTLE_SECONDS, async || {
        tally.prometheus.query(&by_status).await.len() == 4
    })
    .await;
    load.wait_for_acks(20).await;
    tally.settle(load, "a dimension was added").await;

    let load = Load::of(&cluster, 4, WRITE_TIMEOUT);
    load.wait_for_acks(20).await;
    for (of_shard, of_ring) in [(true, false), (false, true), (true, true)] {
        let (ring, _) = cluster.leader().await.unwrap();
        let shard = leads_a_shard(&cluster, ring).await;
        let killed = [(shard, of_shard), (ring, of_ring)];
        let killed: Vec<usize> = killed
            .into_iter()
            .filter(|(_, dies)| *dies)
            .map(|(number, _)| number)
            .collect();
        let written = tally.counted().await;
        for number in &killed {
            cluster.kill(*number).await;
        }
        tally.lost(written, &load);
        load.update_endpoints(&cluster);
        for number in &killed {
            cluster.start(*number).await;
        }
        load.update_endpoints(&cluster);
        cluster.settled(4, 3).await;
        load.wait_for_acks(20).await;
    }
    tally.settle(load, "nodes were killed").await;

    for number in 0..4 {
        cluster.stop(number).await;
    }
    tally.check("all were stopped").await;
}

/// Finds a node that leads a shard but not the ring.
async fn leads_a_shard(cluster: &Cluster, ring: usize) -> usize {
    let mut found = None;
    eventually("a shard's leader", SETTLE_SECONDS, async || {
        for (number, node) in cluster.running().filter(|(number, _)| *number != ring) {
            let live = Tempo::new(&node.http_url(), None)
                .unwrap()
                .metric("vivace_live_spans")
                .await;
            // Followers keep no live spans in memory.
            if live.unwrap().unwrap_or_default() > 0.0 {
                found = Some(number);
                return true;
            }
        }
        false
    })
    .await;
    found.unwrap()
}

/// A request from `{name}-shop` to `{name}-stock`, whose two spans are sent one after the other.
struct Request {
    name: &'static str,
    trace: u8,
}

impl Request {
    async fn send(&self, cluster: &Cluster, side: &str) {
        let (id, parent, kind) = if side == "shop" { (1, 0, 3) } else { (2, 1, 2) };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos();
        let mut span = json!({
            "traceId": format!("{:032x}", self.trace),
            "spanId": format!("{id:016x}"),
            "name": "GET /stock",
            "kind": kind,
            "startTimeUnixNano": (now - 1_000_000).to_string(),
            "endTimeUnixNano": now.to_string(),
        });
        if parent > 0 {
            span["parentSpanId"] = json!(format!("{parent:016x}"));
        }
        let service = json!({"key": "service.name", "value": {"stringValue": format!("{}-{side}", self.name)}});
        let body =
            json!({"resourceSpans": [{"resource": {"attributes": [service]}, "scopeSpans": [{"spans": [span]}]}]});
        let client = http_client().unwrap();
        // Retry, because the shard may be without a leader.
        eventually("a shard that accepts spans", SETTLE_SECONDS, async || {
            let (_, node) = cluster.running().next().unwrap();
            let url = format!("{}/v1/traces", node.otlp_http_url());
            let response = client.post(url).json(&body).send().await;
            response.is_ok_and(|response| response.status().is_success())
        })
        .await;
    }

    /// The node that has counted a span of this side.
    async fn counted(&self, cluster: &Cluster, side: &str) -> usize {
        let label = format!("service=\"{}-{side}\"", self.name);
        find(cluster, CALLS, &label).await
    }

    fn edge(&self) -> String {
        format!("server=\"{}-stock\"", self.name)
    }
}

/// The series of a metric that a node exposes.
async fn series(cluster: &Cluster, number: usize, metric: &str) -> Vec<String> {
    let tempo = Tempo::new(&cluster.node(number).http_url(), None).unwrap();
    let page = tempo.get("/metrics/spans", "text/plain").await.unwrap();
    let page = page.text().await.unwrap();
    let series = page.lines().filter(|line| line.starts_with(metric));
    series.map(str::to_owned).collect()
}

/// Waits until a node exposes a series with this label, and returns that node.
async fn find(cluster: &Cluster, metric: &str, label: &str) -> usize {
    let mut found = None;
    eventually(label, SETTLE_SECONDS, async || {
        for (number, _) in cluster.running() {
            if series(cluster, number, metric)
                .await
                .iter()
                .any(|line| line.contains(label))
            {
                found = Some(number);
            }
        }
        found.is_some()
    })
    .await;
    found.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_whose_leader_is_killed_between_its_spans_is_not_counted() {
    const EDGES: &str = "traces_service_graph_request_total";
    let mut cluster = Cluster::new("cluster::edges");
    cluster.span_metrics = json!({
        "defaults": {"processors": ["span-metrics-count", "service-graphs"], "service_graphs": {"wait": "2m"}},
    });
    for _ in 0..3 {
        cluster.grow().await;
    }
    cluster.settled(3, 3).await;

    let interrupted = Request { name: "cut", trace: 1 };
    interrupted.send(&cluster, "shop").await;
    let leader = interrupted.counted(&cluster, "shop").await;
    cluster.kill(leader).await;
    interrupted.send(&cluster, "stock").await;
    interrupted.counted(&cluster, "stock").await;

    // An edge whose leader survives is counted, however late its second span arrives.
    let complete = Request {
        name: "whole",
        trace: 2,
    };
    complete.send(&cluster, "shop").await;
    complete.counted(&cluster, "shop").await;
    complete.send(&cluster, "stock").await;
    find(&cluster, EDGES, &complete.edge()).await;
    for (number, _) in cluster.running() {
        let edges = series(&cluster, number, EDGES).await;
        assert!(
            !edges.iter().any(|line| line.contains(&interrupted.edge())),
            "{edges:#?}"
        );
    }
}
