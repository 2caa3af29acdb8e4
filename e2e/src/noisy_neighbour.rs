//! Noisy-neighbour load: tenants that exceed their limits, and a quiet tenant that measures the effect.
//!
//! [`Overload`] runs valid but expensive queries at ten times its concurrency limit, and writes at ten times its ingest
//! rate. [`QuietClient`] queries and writes a little, one request at a time. A test checks that the quiet client is
//! served. Its slowdown depends on the machine, and is measured by the benchmark `neighbours`.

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

/// The tenant that queries at ten times its concurrency limit.
pub const GREEDY: &str = "greedy";
/// The tenant that sends one query at a time.
pub const QUIET: &str = "calm";
/// The tenant that writes at ten times its ingest rate.
const FLOOD: &str = "flood";
/// The tenant that writes a little. It is separate from the querying tenant, so that the queried data does not grow.
const WRITER: &str = "writer";

const GREEDY_CONCURRENT_MAX: usize = 2;
const CONCURRENT_QUERIES: usize = 10 * GREEDY_CONCURRENT_MAX;
const FLOOD_RATE: u64 = 1_000_000;
const FLOOD_INTERVAL: Duration = Duration::from_millis(50);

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
    for tenant in [GREEDY, QUIET] {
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

/// An HTTP client that queries as one tenant.
#[derive(Debug, Clone)]
pub struct QueryClient {
    client: reqwest::Client,
    url: String,
    tenant: &'static str,
}

impl QueryClient {
    /// A client with its own connection pool.
    pub fn of(node: &Node, tenant: &'static str) -> anyhow::Result<Self> {
        Ok(Self {
            client: http_client()?,
            url: node.http_url(),
            tenant,
        })
    }

    /// Sends a query and returns the response, whatever its status.
    pub async fn query(&self, path: &str, parameters: &[(&str, &str)]) -> anyhow::Result<(StatusCode, String)> {
        let response = strict::send(self.get(path, parameters)?).await?;
        Ok((response.status(), response.text().await?))
    }

    /// Sends a query and discards the compressed response, because parsing it costs the node nothing. Returns the
    /// status and message if the query fails.
    async fn query_and_discard(
        &self,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> anyhow::Result<Option<(StatusCode, String)>> {
        let request = self.get(path, parameters)?.header("accept-encoding", "gzip");
        let mut response = request.send().await?;
        if !response.status().is_success() {
            return Ok(Some((response.status(), response.text().await?)));
        }
        while response.chunk().await?.is_some() {}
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

/// Queries that are valid but expensive.
pub fn expensive_queries() -> Vec<Query> {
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

/// The quiet client's query and ingest latencies.
#[derive(Debug, Clone, Copy)]
pub struct Latencies {
    /// Time until the query's response.
    pub query: Duration,
    /// Time until the write's acknowledgement.
    pub ingest: Duration,
}

/// A client that alternates between queries and writes, one request at a time.
#[derive(Debug)]
pub struct QuietClient {
    query_client: QueryClient,
    otlp: Otlp,
    workload: Workload,
    sent: u64,
}

impl QuietClient {
    const SPANS: u64 = 20;

    pub fn of(node: &Node) -> anyhow::Result<Self> {
        Ok(Self {
            query_client: QueryClient::of(node, QUIET)?,
            otlp: Otlp::grpc(&node.otlp_grpc_url(), Some(WRITER))?,
            workload: Workload::starting_now(10),
            sent: 0,
        })
    }

    /// Sends a query and then a few spans. Fails unless both succeed.
    pub async fn query_and_write(&mut self) -> anyhow::Result<Latencies> {
        let query = "{ kind = server && duration > 1ms } >> { kind = client } | count() > 3";
        let begun = Instant::now();
        let (status, message) = self.query_client.query("/api/search", &[("q", query)]).await?;
        let query_time = begun.elapsed();
        ensure!(status.is_success(), "{status} {message}");
        let request = self.workload.request(1, self.sent, Self::SPANS);
        self.sent += Self::SPANS;
        let begun = Instant::now();
        let reply = self.otlp.export(request).await;
        ensure!(reply == Reply::Accepted, "{reply:?}");
        Ok(Latencies {
            query: query_time,
            ingest: begun.elapsed(),
        })
    }
}

/// Overloads a node until dropped, which cancels the requests in flight.
#[derive(Debug)]
pub struct Overload {
    counters: Arc<Counters>,
    tasks: JoinSet<anyhow::Error>,
}

/// Counts of the overload's responses, to detect an overload that has no effect.
#[derive(Debug, Default)]
struct Counters {
    answered: AtomicUsize,
    throttled: AtomicUsize,
}

impl Overload {
    pub fn start(node: &Node) -> anyhow::Result<Self> {
        let counters = Arc::new(Counters::default());
        let mut tasks = JoinSet::new();
        for n in 0..CONCURRENT_QUERIES {
            let (counters, query_client) = (Arc::clone(&counters), QueryClient::of(node, GREEDY)?);
            tasks.spawn(async move { into_error(counters.run_queries(query_client, n).await) });
        }
        let (flood, url) = (Arc::clone(&counters), format!("{}/v1/traces", node.otlp_http_url()));
        tasks.spawn(async move { into_error(flood.run_writes(url).await) });
        Ok(Self { counters, tasks })
    }

    /// The number of expensive queries that completed or were stopped by a limit.
    pub fn answered(&self) -> usize {
        self.counters.answered.load(Ordering::Relaxed)
    }

    /// The number of write requests refused with 429.
    pub fn throttled(&self) -> usize {
        self.counters.throttled.load(Ordering::Relaxed)
    }

    /// Fails if the overload got an unexpected response.
    pub fn check(&mut self) -> anyhow::Result<()> {
        match self.tasks.try_join_next() {
            Some(ended) => Err(ended?),
            None => Ok(()),
        }
    }
}

fn into_error(result: anyhow::Result<()>) -> anyhow::Error {
    match result {
        Ok(()) => anyhow::anyhow!("an overload task ended unexpectedly"),
        Err(error) => error,
    }
}

impl Counters {
    async fn run_queries(&self, query_client: QueryClient, n: usize) -> anyhow::Result<()> {
        let queries = expensive_queries();
        for (path, parameters) in queries.iter().cycle().skip(n) {
            let parameters: Vec<(&str, &str)> = parameters.iter().map(|(k, v)| (*k, &**v)).collect();
            let refused = query_client.query_and_discard(path, &parameters).await?;
            self.answered.fetch_add(1, Ordering::Relaxed);
            if let Some((status, message)) = refused {
                let is_named = ["_max", "timeout"].iter().any(|word| message.contains(word));
                ensure!(is_named, "refused without the limit's name: {status} {message}");
            }
        }
        Ok(())
    }

    async fn run_writes(&self, url: String) -> anyhow::Result<()> {
        let workload = Workload::starting_now(9);
        let bytes_wanted = usize::try_from(10 * FLOOD_RATE)? / (1_000 / FLOOD_INTERVAL.as_millis() as usize);
        let bytes_of_span = workload.request(1, 0, 100).encoded_len() / 100;
        let spans = (bytes_wanted / bytes_of_span) as u64;
        let bodies: Vec<bytes::Bytes> = (0..20)
            .map(|n| workload.request(2, n * spans, spans).encode_to_vec().into())
            .collect();
        let client = http_client()?;
        let mut ticks = tokio::time::interval(FLOOD_INTERVAL);
        let mut in_flight = JoinSet::new();
        for body in bodies.iter().cycle() {
            ticks.tick().await;
            let post = client
                .post(&url)
                .header(TENANT_HEADER, FLOOD)
                .header("content-type", "application/x-protobuf")
                .body(body.clone());
            in_flight.spawn(post.send());
            while let Some(response) = in_flight.try_join_next() {
                match response?.context("a write got no response")?.status() {
                    StatusCode::TOO_MANY_REQUESTS => {
                        self.throttled.fetch_add(1, Ordering::Relaxed);
                    }
                    status if status.is_success() => {}
                    status => bail!("a write got status {status}"),
                }
            }
        }
        Ok(())
    }
}
