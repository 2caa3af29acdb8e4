//! Reads a cluster's counters from outside: the kernel's for CPU and sockets, the bucket's, and the nodes' metrics.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use anyhow::Context as _;
use vivace_e2e::s3::S3Server;

use crate::nodes::{Cluster, ZONES};

/// Totals at one moment, or the difference of two moments.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    pub(crate) seconds: f64,
    /// By node.
    pub(crate) cpu_seconds: Vec<f64>,
    /// TCP payload between nodes, TLS included, on the connections that are open.
    pub(crate) peer_bytes: f64,
    /// The part of it between zones.
    pub(crate) zone_bytes: f64,
    /// TCP segments with payload.
    pub(crate) peer_packets: f64,
    pub(crate) bucket_requests: f64,
    pub(crate) bucket_bytes: f64,
    /// By node: each metric, summed over its labels.
    metrics: Vec<BTreeMap<String, f64>>,
}

impl Reading {
    pub(crate) async fn take(cluster: &Cluster, bucket: &S3Server) -> anyhow::Result<Self> {
        let mut reading = Self::default();
        for node in cluster.nodes.iter().flatten() {
            let text = reqwest::get(format!("{}/metrics", node.http_url()))
                .await?
                .text()
                .await?;
            let mut metrics = BTreeMap::new();
            for (series, value) in text.lines().filter_map(|line| line.rsplit_once(' ')) {
                let name = series.split('{').next().unwrap_or_default().to_owned();
                *metrics.entry(name).or_default() += value.parse().unwrap_or(0.0);
            }
            reading.metrics.push(metrics);
        }
        reading.seconds = UNIX_EPOCH.elapsed()?.as_secs_f64();
        reading.cpu_seconds = cluster.cpu_seconds()?;
        for counts in bucket.traffic().by_op().values() {
            reading.bucket_requests += counts.requests as f64;
            reading.bucket_bytes += counts.bytes_in as f64;
        }
        reading.add_sockets(cluster).await?;
        Ok(reading)
    }

    /// Counts each connection at its caller's end, whose process gives one zone and whose remote port the other.
    async fn add_sockets(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let mut command = tokio::process::Command::new("ss");
        let sockets = command.arg("-tinpHO").output().await.context("cannot run ss")?;
        let pids = pids(cluster);
        for socket in String::from_utf8_lossy(&sockets.stdout).lines() {
            let remote = socket.split_whitespace().nth(4).and_then(|text| text.parse().ok());
            let callee = cluster.peers.iter().position(|peer| Some(*peer) == remote);
            let caller = pids.iter().position(|pid| socket.contains(&format!("pid={pid},")));
            let (Some(caller), Some(callee)) = (caller, callee) else {
                continue;
            };
            let count = |name: &str| {
                let mut values = socket.split_whitespace().filter_map(|field| field.strip_prefix(name));
                values.next().and_then(|value| value.parse().ok()).unwrap_or(0.0)
            };
            let bytes = count("bytes_acked:") + count("bytes_received:");
            self.peer_bytes += bytes;
            self.zone_bytes += if caller % ZONES == callee % ZONES { 0.0 } else { bytes };
            self.peer_packets += count("data_segs_out:") + count("data_segs_in:");
        }
        Ok(())
    }

    pub(crate) fn since(mut self, before: &Self) -> Self {
        for (metrics, before) in self.metrics.iter_mut().zip(&before.metrics) {
            for (name, value) in metrics {
                *value -= before.get(name).unwrap_or(&0.0);
            }
        }
        let cpu_seconds = self.cpu_seconds.iter().zip(&before.cpu_seconds);
        Self {
            seconds: self.seconds - before.seconds,
            cpu_seconds: cpu_seconds.map(|(now, before)| now - before).collect(),
            peer_bytes: self.peer_bytes - before.peer_bytes,
            zone_bytes: self.zone_bytes - before.zone_bytes,
            peer_packets: self.peer_packets - before.peer_packets,
            bucket_requests: self.bucket_requests - before.bucket_requests,
            bucket_bytes: self.bucket_bytes - before.bucket_bytes,
            metrics: self.metrics,
        }
    }

    /// A metric's value at each node; 0 where it is missing.
    pub(crate) fn metric(&self, name: &str) -> Vec<f64> {
        let values = self.metrics.iter().map(|metrics| metrics.get(name).copied());
        values.map(Option::unwrap_or_default).collect()
    }

    /// Acknowledged spans.
    pub(crate) fn spans(&self) -> f64 {
        self.metric("vivace_receiver_accepted_spans_total").iter().sum()
    }
}

fn pids(cluster: &Cluster) -> Vec<u32> {
    let nodes = cluster.nodes.iter().flatten();
    nodes.filter_map(|node| node.process.id()).collect()
}

/// The CPU that all nodes spend during `work`. Reads the threads' nanoseconds, because a process's time is counted in
/// ticks of 10 ms; so it misses threads that end meanwhile.
pub(crate) async fn cpu_seconds_of(
    cluster: &Cluster,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<f64> {
    let threads = || -> BTreeMap<_, f64> {
        let folders = pids(cluster).into_iter().map(|pid| format!("/proc/{pid}/task"));
        let threads = folders.flat_map(std::fs::read_dir).flatten().flatten();
        let nanos = threads.filter_map(|thread| {
            let stat = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
            Some((thread.path(), stat.split(' ').next()?.parse().ok()?))
        });
        nanos.collect()
    };
    let before = threads();
    work.await?;
    let spent = |(thread, nanos)| nanos - before.get(&thread).unwrap_or(&0.0);
    Ok(threads().into_iter().map(spent).sum::<f64>() / 1e9)
}
