//! Benchmark of many readers of the web UI at once: `cargo bench -p vivace-e2e --bench readers`.
//!
//! A cluster gets the recent past of the company, and then its traffic in real time. Chromium opens home, a service's page and the
//! map. Their requests are then replayed for [`READERS`] readers at once: one in four on home, and the others on a service each.
//! The CPU time is that of all nodes, with receiving and merges. No result is asserted.
//!
//! `VIVACE_BIN` names the program, `VIVACE_BENCH_NODES` the nodes (default: 1), and `VIVACE_BENCH_SPANS` the spans of the past.

#[path = "cluster/nodes.rs"]
#[expect(dead_code, reason = "the other benchmarks use the rest")]
mod nodes;

use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::StreamExt as _;
use serde_json::{Value, json};
use vivace_e2e::browser::{Browser, Options};
use vivace_e2e::process::{Scratch, vivace_bin};

use nodes::{Cluster, load};

const READERS: usize = 20;
/// As many as a browser opens to one host.
const CONNECTIONS: usize = 6;
const SPANS_PER_SECOND: &str = "10000";
/// The live traffic before the first screen, in which merges catch up and detection begins.
const WARM_UP: Duration = Duration::from_secs(120);
const API_REQUESTS: &str =
    "return performance.getEntriesByType('resource').map(({ name }) => name).filter((name) => name.includes('/api/'))";
const IS_DRAWN: &str = "document.querySelector('[aria-busy=false]') && !document.querySelector('[aria-busy=true]')";

fn main() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(run())
}

async fn run() -> anyhow::Result<()> {
    let variable = |name: &str, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let nodes: usize = variable("VIVACE_BENCH_NODES", "1").parse()?;
    let spans = variable("VIVACE_BENCH_SPANS", "18000000");
    let bin = vivace_bin()?;
    let cluster = Cluster::start(&bin, nodes, nodes.min(3) as u64, json!({})).await?;
    let node = cluster.nodes.iter().flatten().next().context("no node runs")?;
    let endpoint = node.otlp_grpc_url().replace("http://", "");
    let company = ["--company", "--rate", SPANS_PER_SECOND, "--endpoint", &endpoint];
    load(&bin, &[&company[..], &["--spans", &spans]].concat()).await?;
    let in_real_time = [&company[..], &["--duration", "1h"]].concat();
    let measuring = async {
        tokio::time::sleep(WARM_UP).await;
        measure(&cluster, &node.http_url()).await
    };
    tokio::select! {
        measured = measuring => measured?,
        sent = load(&bin, &in_real_time) => anyhow::bail!("the sender has ended: {sent:?}"),
    }
    cluster.stop().await
}

async fn measure(cluster: &Cluster, url: &str) -> anyhow::Result<()> {
    let services = ordinary_services(url).await?;
    let scratch = Scratch::new("bench-readers")?;
    let browser = Browser::start(scratch.path(), Options::default()).await?;
    println!(
        "{:12}{:>9}{:>9}{:>10}{:>9}",
        "", "seconds", "CPU", "requests", "refused"
    );
    let mut screens = Vec::new();
    for (name, address) in [
        ("home", String::new()),
        ("a service", format!("service={}", services[0])),
        ("map", "map".to_owned()),
    ] {
        let timer = Timer::start(cluster)?;
        browser.open(&format!("{url}/?since=1h&{address}")).await?;
        browser.until(IS_DRAWN).await?;
        let requests: Vec<String> = serde_json::from_value(browser.run(API_REQUESTS, &[]).await?)?;
        timer.report(name, requests.len(), 0)?;
        screens.push(requests);
    }
    browser.end().await?;
    let requests_of = |reader: usize| match reader % 4 {
        0 => screens[0].clone(),
        _ => Vec::from_iter(
            screens[1]
                .iter()
                .map(|url| url.replace(&services[0], &services[1 + reader])),
        ),
    };
    let crowd = Vec::from_iter((0..READERS).map(requests_of));
    let timer = Timer::start(cluster)?;
    let refused = futures::future::join_all(crowd.iter().map(|requests| replay(requests))).await;
    timer.report("20 readers", crowd.iter().map(Vec::len).sum(), refused.iter().sum())
}

/// One more than there are readers, from the median on.
async fn ordinary_services(url: &str) -> anyhow::Result<Vec<String>> {
    let counts: Value = reqwest::get(format!("{url}/api/counts?by=service"))
        .await?
        .json()
        .await?;
    let rows = counts["rows"].as_array().context("the counts have no rows")?;
    let names = rows[rows.len() / 2..].iter().filter_map(|row| row["service"].as_str());
    let names = Vec::from_iter(names.take(READERS + 1).map(str::to_owned));
    anyhow::ensure!(names.len() > READERS, "too few services have requests");
    Ok(names)
}

/// Returns the number of refused requests.
async fn replay(requests: &[String]) -> usize {
    let client = reqwest::Client::new();
    let is_refused = async |url: &String| {
        let response = client.get(url).header("accept", "application/json").send().await;
        match response.and_then(reqwest::Response::error_for_status) {
            Ok(response) => response.bytes().await.is_err(),
            Err(_) => true,
        }
    };
    let outcomes = futures::stream::iter(requests)
        .map(is_refused)
        .buffer_unordered(CONNECTIONS);
    outcomes
        .filter(|is_refused| std::future::ready(*is_refused))
        .count()
        .await
}

struct Timer<'a> {
    cluster: &'a Cluster,
    start: Instant,
    cpu_seconds: f64,
}

impl<'a> Timer<'a> {
    fn start(cluster: &'a Cluster) -> anyhow::Result<Self> {
        Ok(Self {
            cluster,
            start: Instant::now(),
            cpu_seconds: cluster.cpu_seconds()?.iter().sum(),
        })
    }

    fn report(&self, name: &str, requests: usize, refused: usize) -> anyhow::Result<()> {
        let seconds = self.start.elapsed().as_secs_f64();
        let cpu_seconds = Self::start(self.cluster)?.cpu_seconds - self.cpu_seconds;
        println!("{name:12}{seconds:>9.1}{cpu_seconds:>9.1}{requests:>10}{refused:>9}");
        Ok(())
    }
}
