//! A noisy-neighbour test: one tenant's flood of requests, and its effect on another tenant.
//!
//! [`Storm`] asks ten times as many queries at once as it may, each of them allowed and dear, and sends ten times the
//! bytes it may; [`Neighbour`] asks and sends a little, one request at a time. That the neighbour is served is a test; how
//! much longer it waits depends on the machine and is measured by the benchmark `neighbours`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use prost::Message as _;
use reqwest::StatusCode;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::client::{Otlp, Reply, TENANT_HEADER, http_client, with_query};
use crate::process::{Node, vivace_bin};
use crate::spans::Workload;
use crate::strict;

/// Asks ten times as much as it may at once.
pub const GREEDY: &str = "greedy";
/// Asks a little.
pub const CALM: &str = "calm";
/// Sends ten times as much as it may.
const FLOOD: &str = "flood";
/// A tenant that sends a little. Separate from the querying tenant, so that the queried data does not grow.
const WRITER: &str = "writer";

const GREEDY_CONCURRENT_MAX: usize = 2;
const ASKS_AT_ONCE: usize = 10 * GREEDY_CONCURRENT_MAX;
const FLOOD_RATE: u64 = 1_000_000;
const FLOOD_EVERY: Duration = Duration::from_millis(50);

/// The tenants' limits, as a node's settings.
pub fn settings() -> Value {
    json!({
        "tenancy": {"multitenancy_enabled": true},
        "limits": {
            "defaults": {"ingest_rate": "1GB", "ingest_burst": "1GB"},
            "tenants": {
                GREEDY: {"queries_concurrent_max": GREEDY_CONCURRENT_MAX},
                FLOOD: {"ingest_rate": format!("{FLOOD_RATE}B"), "ingest_burst": format!("{FLOOD_RATE}B")},
            },
        },
    })
}

/// Sends the same spans for both querying tenants.
pub async fn load(node: &Node, spans: u32) -> anyhow::Result<()> {
    for tenant in [GREEDY, CALM] {
        let status = tokio::process::Command::new(vivace_bin().map_err(|why| anyhow::anyhow!("{why}"))?)
            .args(["load", "--seed", "7", "--endpoint", &node.otlp_grpc.to_string()])
            .args(["--tenant", tenant, "--spans", &spans.to_string()])
            .stdout(std::process::Stdio::null())
            .stderr(std::process::Stdio::null())
            .status();
        ensure!(status.await?.success(), "vivace load failed");
    }
    Ok(())
}

/// Asks for one tenant.
#[derive(Debug, Clone)]
pub struct Asker {
    client: reqwest::Client,
    url: String,
    tenant: &'static str,
}

impl Asker {
    /// With connections of its own.
    pub fn of(node: &Node, tenant: &'static str) -> anyhow::Result<Self> {
        Ok(Self {
            client: http_client()?,
            url: node.http_url(),
            tenant,
        })
    }

    /// The answer, whatever its status.
    pub async fn ask(&self, path: &str, parameters: &[(&str, &str)]) -> anyhow::Result<(StatusCode, String)> {
        let answer = strict::send(self.get(path, parameters)?).await?;
        Ok((answer.status(), answer.text().await?))
    }

    /// Has the answer sent and compressed, and forgets it: parsing it is no cost of the node. `Some`: why there is
    /// none.
    async fn burden(&self, path: &str, parameters: &[(&str, &str)]) -> anyhow::Result<Option<(StatusCode, String)>> {
        let request = self.get(path, parameters)?.header("accept-encoding", "gzip");
        let mut answer = request.send().await?;
        if !answer.status().is_success() {
            return Ok(Some((answer.status(), answer.text().await?)));
        }
        while answer.chunk().await?.is_some() {}
        Ok(None)
    }

    fn get(&self, path: &str, parameters: &[(&str, &str)]) -> anyhow::Result<reqwest::RequestBuilder> {
        let url = format!("{}{}", self.url, with_query(path, parameters)?);
        let request = self.client.get(url).header(TENANT_HEADER, self.tenant);
        Ok(request.timeout(Duration::from_secs(120)))
    }
}

/// A path and its parameters.
pub type Query = (&'static str, Vec<(&'static str, String)>);

/// Queries that are allowed and dear.
pub fn greedy_questions() -> Vec<Query> {
    let search = |query: String| {
        (
            "/api/search",
            vec![("q", query), ("limit", "5000".into()), ("spss", "100".into())],
        )
    };
    let range = |query: &str, step: &str| {
        let since = ("since", "3h".to_owned());
        (
            "/api/metrics/query_range",
            vec![("q", query.to_owned()), since, ("step", step.to_owned())],
        )
    };
    vec![
        search(vec!["{ }"; 60].join(" >> ")),
        search("{ name =~ \".*(a|b|c|d){1,30}.*(x|y|z){1,30}.*\" }".into()),
        search("{ } | by(span:id) | count() > 0".into()),
        search(vec!["{ }"; 60].join(" &~ ")),
        range("{ } | compare({ status = error }, 1000)", "10"),
        range("{ } | quantile_over_time(duration, .1, .5, .9) by(span:id)", "60"),
        range("{ } | rate() by(span:id)", "2"),
    ]
}

/// The neighbour's query and ingest latencies.
#[derive(Debug, Clone, Copy)]
pub struct Waits {
    /// For an answer.
    pub query: Duration,
    /// For an acknowledgement.
    pub ingest: Duration,
}

/// A client that queries and sends by turns, one request at a time.
#[derive(Debug)]
pub struct Neighbour {
    asker: Asker,
    otlp: Otlp,
    workload: Workload,
    sent: u64,
}

impl Neighbour {
    const SPANS: u64 = 20;

    /// A neighbour that has made no requests yet.
    pub fn of(node: &Node) -> anyhow::Result<Self> {
        Ok(Self {
            asker: Asker::of(node, CALM)?,
            otlp: Otlp::grpc(&node.otlp_grpc_url(), Some(WRITER))?,
            workload: Workload::starting_now(10),
            sent: 0,
        })
    }

    /// A query and then a few spans. An error if the query is not answered, or the spans are not taken.
    pub async fn turn(&mut self) -> anyhow::Result<Waits> {
        let query = "{ kind = server && duration > 1ms } >> { kind = client } | count() > 3";
        let begun = Instant::now();
        let (status, said) = self.asker.ask("/api/search", &[("q", query)]).await?;
        let asked = begun.elapsed();
        ensure!(status.is_success(), "{status} {said}");
        let request = self.workload.request(1, self.sent, Self::SPANS);
        self.sent += Self::SPANS;
        let begun = Instant::now();
        let reply = self.otlp.export(request).await;
        ensure!(reply == Reply::Accepted, "{reply:?}");
        Ok(Waits {
            query: asked,
            ingest: begun.elapsed(),
        })
    }
}

/// Blows until it is dropped; requests that are under way then are broken off.
#[derive(Debug)]
pub struct Storm {
    got: Arc<Got>,
    blowing: JoinSet<anyhow::Error>,
}

/// Counts of the storm's responses, to detect a storm that has no effect.
#[derive(Debug, Default)]
struct Got {
    answered: AtomicUsize,
    throttled: AtomicUsize,
}

impl Storm {
    /// Begins.
    pub fn over(node: &Node) -> anyhow::Result<Self> {
        let got = Arc::new(Got::default());
        let mut blowing = JoinSet::new();
        for n in 0..ASKS_AT_ONCE {
            let (got, asker) = (Arc::clone(&got), Asker::of(node, GREEDY)?);
            blowing.spawn(async move { ended(got.ask(asker, n).await) });
        }
        let (flood, url) = (Arc::clone(&got), format!("{}/v1/traces", node.otlp_http_url()));
        blowing.spawn(async move { ended(flood.send(url).await) });
        Ok(Self { got, blowing })
    }

    /// Dear queries that were answered, or stopped by a limit.
    pub fn answered(&self) -> usize {
        self.got.answered.load(Ordering::Relaxed)
    }

    /// Requests with spans that were refused because there are too many.
    pub fn throttled(&self) -> usize {
        self.got.throttled.load(Ordering::Relaxed)
    }

    /// Fails if the storm got an unexpected response.
    pub fn check(&mut self) -> anyhow::Result<()> {
        match self.blowing.try_join_next() {
            Some(ended) => Err(ended?),
            None => Ok(()),
        }
    }
}

fn ended(result: anyhow::Result<()>) -> anyhow::Error {
    match result {
        Ok(()) => anyhow::anyhow!("the storm ended by itself"),
        Err(error) => error,
    }
}

impl Got {
    async fn ask(&self, asker: Asker, n: usize) -> anyhow::Result<()> {
        let queries = greedy_questions();
        for (path, parameters) in queries.iter().cycle().skip(n) {
            let parameters: Vec<(&str, &str)> = parameters.iter().map(|(k, v)| (*k, &**v)).collect();
            let refused = asker.burden(path, &parameters).await?;
            self.answered.fetch_add(1, Ordering::Relaxed);
            if let Some((status, said)) = refused {
                let is_named = ["_max", "timeout"].iter().any(|word| said.contains(word));
                ensure!(is_named, "refused without the limit's name: {status} {said}");
            }
        }
        Ok(())
    }

    async fn send(&self, url: String) -> anyhow::Result<()> {
        let workload = Workload::starting_now(9);
        let bytes_wanted = usize::try_from(10 * FLOOD_RATE)? / (1_000 / FLOOD_EVERY.as_millis() as usize);
        let bytes_of_span = workload.request(1, 0, 100).encoded_len() / 100;
        let spans = (bytes_wanted / bytes_of_span) as u64;
        let bodies: Vec<bytes::Bytes> = (0..20)
            .map(|n| workload.request(2, n * spans, spans).encode_to_vec().into())
            .collect();
        let client = http_client()?;
        let mut every = tokio::time::interval(FLOOD_EVERY);
        let mut under_way = JoinSet::new();
        for body in bodies.iter().cycle() {
            every.tick().await;
            let post = client
                .post(&url)
                .header(TENANT_HEADER, FLOOD)
                .header("content-type", "application/x-protobuf")
                .body(body.clone());
            under_way.spawn(post.send());
            while let Some(answer) = under_way.try_join_next() {
                match answer?.context("spans were not answered")?.status() {
                    StatusCode::TOO_MANY_REQUESTS => {
                        self.throttled.fetch_add(1, Ordering::Relaxed);
                    }
                    status if status.is_success() => {}
                    status => bail!("spans were answered with {status}"),
                }
            }
        }
        Ok(())
    }
}
