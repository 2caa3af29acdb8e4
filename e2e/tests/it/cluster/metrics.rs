//! Metrics from spans while nodes are restarted, shards are split and moved, settings change and nodes are killed:
//! every acknowledged span is counted once. Prometheus takes them, which also checks that it understands them.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use vivace_e2e::client::{Tempo, http_client};
use vivace_e2e::tools::Tool;

use super::SOON;
use super::load::{IN_FLIGHT_MAX, Load, WITHIN};
use super::members::Cluster;
use crate::fixture::eventually;
use crate::prometheus::receiver::Prometheus;

const CALLS: &str = "traces_spanmetrics_calls_total";
const STATUS: &str = "http.response.status_code";
/// As many shards as there are after the split.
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
struct Account {
    prometheus: Prometheus,
    acknowledged: usize,
    /// Sent without an answer: it may be stored.
    open: usize,
    /// Spans that nodes may have counted and not written when they were killed.
    unwritten: usize,
    /// Spans that may be stored twice, because they were in flight when their shard began a new generation.
    stored_twice: usize,
}

impl Account {
    async fn counted(&self) -> usize {
        self.prometheus.growth(CALLS).await as usize
    }

    /// Ends the load and waits until all of it is counted.
    async fn settle(&mut self, mut load: Load, when: &str) {
        load.end().await;
        self.acknowledged += load.ledger.acknowledged();
        self.open += load.ledger.open();
        let least = self.acknowledged - self.unwritten;
        eventually(when, SOON, async || self.counted().await >= least).await;
        self.check(when).await;
    }

    async fn check(&self, when: &str) {
        let counted = self.counted().await;
        let least = self.acknowledged - self.unwritten;
        let most = self.acknowledged + self.open + self.stored_twice;
        println!("{when}: {counted} spans counted, {least} to {most} expected");
        assert!(
            (least..=most).contains(&counted),
            "{when}: {counted} spans counted, not {least} to {most}"
        );
    }

    /// Nodes were killed: counts not `written` before may be lost with them.
    fn lost(&mut self, written: usize, load: &Load) {
        let sent = self.acknowledged + load.ledger.acknowledged() + load.ledger.open();
        self.unwritten += sent.saturating_sub(written);
    }
}

/// Stops a node in order and starts it again.
async fn restart(cluster: &mut Cluster, load: &Load, number: usize) {
    cluster.stop(number).await;
    load.now_at(cluster);
    cluster.start(number).await;
    load.now_at(cluster);
    cluster.settled(cluster.members.len(), 3).await;
    load.goes_on(10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_every_span_once_whatever_happens() {
    let test = "cluster::metrics";
    let Some(mut cluster) = Cluster::new(test) else {
        return;
    };
    let Some(prometheus) = Prometheus::start(test, Tool::PackagedPrometheus, &cluster.scratch).await else {
        return;
    };
    cluster.span_metrics = settings(&prometheus, &[]);
    let mut account = Account {
        prometheus,
        acknowledged: 0,
        open: 0,
        unwritten: 0,
        stored_twice: 0,
    };

    let load = cluster.three_under_load().await;
    for number in 0..3 {
        restart(&mut cluster, &load, number).await;
    }
    account.settle(load, "all were restarted").await;

    let load = Load::of(&cluster, 2, WITHIN);
    // A batch resent after its shard has changed nodes is stored, and counted, twice. Nodes and clients go on repeating
    // unanswered batches, which concerns a few spans in flight at a split or a move.
    load.repeat_nothing();
    account.stored_twice = 2 * IN_FLIGHT_MAX;
    for number in 0..3 {
        cluster.set(number, "shards", json!({"count": SHARDS}));
        restart(&mut cluster, &load, number).await;
    }
    eventually("more shards", SOON, async || {
        let status = cluster.leader().await;
        status.is_some_and(|(_, status)| status["view"]["shards"]["total"] == SHARDS)
    })
    .await;
    cluster.grow().await;
    load.now_at(&cluster);
    cluster.settled(4, 3).await;
    let moved = cluster.status(3).await.unwrap();
    println!("the fourth node: {}", moved["view"]["members"]);
    load.goes_on(20).await;
    account.settle(load, "shards were split and moved").await;

    let load = Load::of(&cluster, 3, WITHIN);
    load.goes_on(20).await;
    let more = settings(&account.prometheus, &[STATUS]);
    for number in 0..4 {
        cluster.reload(number, "span_metrics", more.clone());
    }
    let by_status = format!("sum by (http_response_status_code) ({CALLS}{{http_response_status_code!=\"\"}})");
    eventually("another label", SOON, async || {
        account.prometheus.query(&by_status).await.len() == 4
    })
    .await;
    load.goes_on(20).await;
    account.settle(load, "a dimension came").await;

    let load = Load::of(&cluster, 4, WITHIN);
    load.goes_on(20).await;
    for (of_shard, of_ring) in [(true, false), (false, true), (true, true)] {
        let (ring, _) = cluster.leader().await.unwrap();
        let shard = leads_a_shard(&cluster, ring).await;
        let killed = [(shard, of_shard), (ring, of_ring)];
        let killed: Vec<usize> = killed
            .into_iter()
            .filter(|(_, dies)| *dies)
            .map(|(number, _)| number)
            .collect();
        let written = account.counted().await;
        for number in &killed {
            cluster.kill(*number).await;
        }
        account.lost(written, &load);
        load.now_at(&cluster);
        for number in &killed {
            cluster.start(*number).await;
        }
        load.now_at(&cluster);
        cluster.settled(4, 3).await;
        load.goes_on(20).await;
    }
    account.settle(load, "nodes were killed").await;

    for number in 0..4 {
        cluster.stop(number).await;
    }
    account.check("all were stopped").await;
}

/// A node that leads a shard, and not the ring.
async fn leads_a_shard(cluster: &Cluster, ring: usize) -> usize {
    let mut found = None;
    eventually("a shard's leader", SOON, async || {
        for (number, node) in cluster.running().filter(|(number, _)| *number != ring) {
            let live = Tempo::new(&node.http_url(), None)
                .unwrap()
                .metric("vivace_live_spans")
                .await;
            // Followers have none in memory.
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
        // Not at once where a leader is missing.
        eventually("a shard that takes spans", SOON, async || {
            let (_, node) = cluster.running().next().unwrap();
            let url = format!("{}/v1/traces", node.otlp_http_url());
            let answer = client.post(url).json(&body).send().await;
            answer.is_ok_and(|answer| answer.status().is_success())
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

/// Series of a metric that a node shows.
async fn series(cluster: &Cluster, number: usize, metric: &str) -> Vec<String> {
    let tempo = Tempo::new(&cluster.node(number).http_url(), None).unwrap();
    let page = tempo.get("/metrics/spans", "text/plain").await.unwrap();
    let page = page.text().await.unwrap();
    let series = page.lines().filter(|line| line.starts_with(metric));
    series.map(str::to_owned).collect()
}

/// The node that shows a series with this label.
async fn find(cluster: &Cluster, metric: &str, label: &str) -> usize {
    let mut found = None;
    eventually(label, SOON, async || {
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
    let Some(mut cluster) = Cluster::new("cluster::edges") else {
        return;
    };
    cluster.span_metrics = json!({
        "defaults": {"processors": ["span-metrics-count", "service-graphs"], "service_graphs": {"wait": "2m"}},
    });
    for _ in 0..3 {
        cluster.grow().await;
    }
    cluster.settled(3, 3).await;

    let cut = Request { name: "cut", trace: 1 };
    cut.send(&cluster, "shop").await;
    let leader = cut.counted(&cluster, "shop").await;
    cluster.kill(leader).await;
    cut.send(&cluster, "stock").await;
    cut.counted(&cluster, "stock").await;

    // One whose leader stays is counted, however long its second span takes.
    let whole = Request {
        name: "whole",
        trace: 2,
    };
    whole.send(&cluster, "shop").await;
    whole.counted(&cluster, "shop").await;
    whole.send(&cluster, "stock").await;
    find(&cluster, EDGES, &whole.edge()).await;
    for (number, _) in cluster.running() {
        let edges = series(&cluster, number, EDGES).await;
        assert!(!edges.iter().any(|line| line.contains(&cut.edge())), "{edges:#?}");
    }
}
