//! The README's figures, for an hour of a company with 400 services: `cargo bench -p vivace-e2e --bench company`.
//!
//! One node has its defaults and the memory budgets of a 2 GiB pod, and its S3 server answers after 25 ms. It receives 36 million
//! spans (`VIVACE_BENCH_SPANS`) as fast as it acknowledges them, and merges them. Each query is asked after a restart, once with
//! the copies of the blocks on the node's disk, and once without. *Next* is the median of five more queries, each with another
//! id, service or step, so that no answer is reused.
//!
//! The release program is built first, unless `VIVACE_BIN` names one. Only a wrong or partial answer fails the run.

#[path = "query/node.rs"]
mod node;

use std::os::unix::fs::PermissionsExt as _;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use vivace_e2e::cpu_time::cpu_seconds;
use vivace_e2e::process::{Node, Scratch, VIVACE_BIN, vivace_bin};
use vivace_e2e::s3::{ACCESS_KEY, Counts, Op, REGION, Rule, S3Options, S3Server, SECRET_KEY, Toxic};

use self::node::{get_json, start, timed, until, with_query};

const SPANS_PER_SECOND: u64 = 10_000;
const STORE_LATENCY_MS: u64 = 25;
const WARM_TURNS: usize = 5;
const BY_SERVICE: &str = "{ } | count_over_time() by (resource.service.name)";

/// In each turn `TRACE`, `ORDER`, `BUSY`, `MEDIAN` and `TURN` stand for other values. `TRACE` alone is a lookup by id.
const QUERIES: [(&str, &str); 15] = [
    ("a trace by its id", "TRACE"),
    ("an id under its key", r#"{ span.order.id = "ORDER" }"#),
    ("an id under any key", r#"{ .* = "ORDER" }"#),
    ("a substring under any key", r#"{ .* =~ ".*nowhereTURN.*" }"#),
    ("long traces, without a hit", "{ traceDuration > TURNh }"),
    ("spans by service", BY_SERVICE),
    (
        "99th percentile by route",
        "{ kind = server } | quantile_over_time(duration, .99) by (span.http.route)",
    ),
    ("root spans", "{ nestedSetParent < 0 } | count_over_time()"),
    (
        "errors by customer",
        "{ status = error && span.customer.id != nil } | count_over_time() by (span.customer.id)",
    ),
    (
        "errors below a server span",
        "{ kind = server } >> { status = error } | count_over_time()",
    ),
    (
        "a busy service: a search for errors",
        r#"{ resource.service.name = "BUSY" && status = error }"#,
    ),
    (
        "a busy service: spans by name",
        r#"{ resource.service.name = "BUSY" } | count_over_time() by (name)"#,
    ),
    (
        "the median service: 99th percentile by route",
        r#"{ resource.service.name = "MEDIAN" && kind = server } | quantile_over_time(duration, .99) by (span.http.route)"#,
    ),
    (
        "the median service: time by statement",
        r#"{ resource.service.name = "MEDIAN" && span.db.query.text != nil } | sum_over_time(duration) by (span.db.query.text)"#,
    ),
    (
        "the median service: spans below it",
        r#"{ resource.service.name = "MEDIAN" } >> { } | count_over_time()"#,
    ),
];

/// The totals of the generator, without resent spans.
struct Sent {
    spans: u64,
    traces: u64,
}

/// The values that the queries of one turn ask for.
struct Turn {
    number: usize,
    trace: String,
    order: String,
    busy: String,
    median: String,
}

/// The disk cache at a node's start.
#[derive(Clone, Copy)]
enum Cache {
    Kept,
    Emptied,
}

struct Bench {
    scratch: Scratch,
    bucket: S3Server,
    client: reqwest::Client,
    settings: Value,
    /// The window of every query, in seconds since the epoch.
    from: u64,
    to: u64,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    if std::env::var_os(VIVACE_BIN).is_none() {
        let mut build = tokio::process::Command::new(env!("CARGO"));
        build.args(["build", "--locked", "--release", "-p", "vivace-server"]);
        ensure!(build.status().await?.success(), "the build has failed");
    }
    let spans = match std::env::var("VIVACE_BENCH_SPANS") {
        Ok(text) => text.parse().context("VIVACE_BENCH_SPANS is not a number")?,
        Err(_) => 3_600 * SPANS_PER_SECOND,
    };
    let bench = Bench::new(spans).await?;
    let node = bench.start(Cache::Emptied).await?;
    let sent = bench.receive(&node, spans).await?;
    let turns = bench.turns(&node, &sent).await?;
    node.stop().await?;
    for (cache, heading) in [(Cache::Kept, "from the volume"), (Cache::Emptied, "from the bucket")] {
        println!("\n| {heading} | warm-up, MB | first, MB | first, reads | first, ms | next, ms |");
        println!("|---|---|---|---|---|---|");
        for (name, text) in QUERIES {
            bench.measure(name, text, &turns, cache).await?;
        }
    }
    Ok(())
}

impl Bench {
    async fn new(spans: u64) -> anyhow::Result<Self> {
        let scratch = Scratch::new("bench-company")?;
        let bucket = S3Server::start(S3Options::default()).await?;
        let latency = Toxic::Latency {
            ms: STORE_LATENCY_MS,
            jitter_ms: 0,
        };
        bucket.toxics().add(Rule::always(&[], latency));
        let key_file = |name: &str, key: &str| {
            let path = scratch.path().join(name);
            std::fs::write(&path, key)?;
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
            anyhow::Ok(path)
        };
        let share = |percent: u64| format!("{}MiB", (2_048 - 64) * percent / 100);
        let settings = json!({
            "storage": {"type": "S3", "read_cache": "10GiB", "s3": {
                "bucket": bucket.bucket(), "region": REGION, "endpoint": bucket.endpoint(), "allow_http": true,
                "access_key_id_file": key_file("id", ACCESS_KEY)?, "secret_access_key_file": key_file("secret", SECRET_KEY)?,
            }},
            "memory": {
                "heads": share(25), "in_flight": share(4), "block_cache": share(7), "column_cache": share(6),
                "queries": share(14), "span_metrics": share(3), "summaries": share(6),
            },
            "compaction": {"job_memory": "128MiB", "jobs_max": 2},
        });
        let now = jiff::Timestamp::now().as_second().unsigned_abs();
        Ok(Self {
            scratch,
            bucket,
            client: reqwest::Client::new(),
            settings,
            from: now - spans / SPANS_PER_SECOND - 60,
            to: now + 60,
        })
    }

    async fn start(&self, cache: Cache) -> anyhow::Result<Node> {
        if matches!(cache, Cache::Emptied) {
            std::fs::remove_dir_all(self.scratch.dir("company/data/cache")?)?;
        }
        start(&self.scratch, "company", self.settings.clone()).await
    }

    /// Sends the spans, waits for the last merge, and prints what they have cost.
    async fn receive(&self, node: &Node, spans: u64) -> anyhow::Result<Sent> {
        let begun = Instant::now();
        let mut load = tokio::process::Command::new(vivace_bin()?);
        load.args(["load", "--company", "--seed", "7", "--spans", &spans.to_string()]);
        let output = load.args(["--endpoint", &node.otlp_grpc.to_string()]).output().await?;
        let seconds = begun.elapsed().as_secs_f64();
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let report = String::from_utf8(output.stdout)?;
        let sent = Sent {
            spans: number_after(&report, "without resent ones: ")?,
            traces: number_after(&report, " spans in ")?,
        };
        let backlogs = [
            "vivace_live_spans",
            "vivace_spooled_blocks",
            "vivace_compaction_outstanding_blocks",
        ];
        until(node, "all spans are in merged blocks", |metric| {
            backlogs.into_iter().all(|backlog| metric(backlog) == 0.0)
        })
        .await?;
        let process = node.process.id().context("the node has ended")?;
        let cpu: f64 = cpu_seconds(process)?.iter().sum();
        let peak_kib = number_after(&std::fs::read_to_string(format!("/proc/{process}/status"))?, "VmHWM:")?;
        let path = self.path("{ } | count_over_time()", 0)?;
        let scan = get_json(&self.client, node, &path).await?;
        let block_bytes: f64 = scan["metrics"]["totalBlockBytes"]
            .as_str()
            .context("no size")?
            .parse()?;
        let spans = sent.spans as f64;
        println!(
            "\n| {} spans in {} blocks | |\n|---|---|",
            sent.spans, scan["metrics"]["totalBlocks"]
        );
        println!("| spans per second while the hour arrives | {:.0} |", spans / seconds);
        println!(
            "| CPU from socket to merged block, seconds per million spans | {:.1} |",
            cpu * 1e6 / spans
        );
        println!("| bytes of merged blocks for a span | {:.1} |", block_bytes / spans);
        println!("| memory at the peak (RSS), MB | {} |", peak_kib * 1_024 / 1_000_000);
        Ok(sent)
    }

    /// Checks the number of stored spans, and chooses services by their size and orders from all over the hour.
    async fn turns(&self, node: &Node, sent: &Sent) -> anyhow::Result<Vec<Turn>> {
        let answer = get_json(&self.client, node, &self.path(BY_SERVICE, 0)?).await?;
        let total = |series: &Value| -> f64 {
            let samples = series["samples"].as_array().into_iter().flatten();
            samples.filter_map(|sample| sample["value"].as_f64()).sum()
        };
        let mut services = answer["series"].as_array().context("no series")?.clone();
        services.sort_by(|a, b| total(b).total_cmp(&total(a)));
        let stored: f64 = services.iter().map(total).sum();
        ensure!(
            stored == sent.spans as f64,
            "{stored} spans are stored, of {}",
            sent.spans
        );
        let name = |rank: usize| {
            services[rank]["labels"][0]["value"]["stringValue"]
                .as_str()
                .map(str::to_owned)
        };
        let mut turns = Vec::new();
        for number in 0..=WARM_TURNS {
            let order = format!("order-{}", sent.traces * (number as u64 + 1) / (WARM_TURNS as u64 + 2));
            let search = self.path(&format!(r#"{{ span.order.id = "{order}" }}"#), 0)?;
            let found = get_json(&self.client, node, &search).await?;
            turns.push(Turn {
                number,
                trace: found["traces"][0]["traceID"]
                    .as_str()
                    .context("an order is lost")?
                    .to_owned(),
                order,
                busy: name(number).context("a service has no name")?,
                median: name(services.len() / 2 + number).context("a service has no name")?,
            });
        }
        Ok(turns)
    }

    /// Prints the row of one query.
    async fn measure(&self, name: &str, text: &str, turns: &[Turn], cache: Cache) -> anyhow::Result<()> {
        self.take_reads();
        let node = self.start(cache).await?;
        let warm_up = self.take_reads();
        let cold_ms = self.time(&node, text, &turns[0]).await?;
        let cold = self.take_reads();
        let mut warm_ms = Vec::new();
        for turn in &turns[1..] {
            warm_ms.push(self.time(&node, text, turn).await?);
        }
        warm_ms.sort_by(f64::total_cmp);
        println!(
            "| {name} | {:.0} | {:.0} | {} | {cold_ms:.0} | {:.0} |",
            warm_up.bytes_out as f64 / 1e6,
            cold.bytes_out as f64 / 1e6,
            cold.requests,
            warm_ms[warm_ms.len() / 2]
        );
        node.stop().await
    }

    /// The bucket's reads since the last call.
    fn take_reads(&self) -> Counts {
        let reads = self.bucket.traffic().count(Op::Get, "");
        self.bucket.traffic().reset();
        reads
    }

    /// The milliseconds that a complete answer takes.
    async fn time(&self, node: &Node, text: &str, turn: &Turn) -> anyhow::Result<f64> {
        let path = match text {
            "TRACE" => format!("/api/v2/traces/{}", turn.trace),
            _ => {
                let text = text.replace("TURN", &(turn.number + 1).to_string());
                let text = text.replace("BUSY", &turn.busy).replace("MEDIAN", &turn.median);
                self.path(&text.replace("ORDER", &turn.order), turn.number)?
            }
        };
        let (ms, body) = timed(&self.client, node, &path).await?;
        let answer: Value = serde_json::from_slice(&body)?;
        ensure!(answer["status"] != "PARTIAL", "{text}: {}", answer["message"]);
        Ok(ms)
    }

    /// The request of a query over the whole hour, in steps of about 30 seconds that no summary fits.
    fn path(&self, text: &str, turn: usize) -> anyhow::Result<String> {
        let route = match text.contains('|') {
            true => "/api/metrics/query_range",
            false => "/api/search",
        };
        let [from, to, step] = [self.from, self.to, 31 + turn as u64].map(|seconds| seconds.to_string());
        with_query(route, &[("q", text), ("start", &from), ("end", &to), ("step", &step)])
    }
}

/// The number that follows the last `words` in a text.
fn number_after(text: &str, words: &str) -> anyhow::Result<u64> {
    let (_, rest) = text
        .rsplit_once(words)
        .with_context(|| format!("no {words:?} in {text}"))?;
    Ok(rest.split_whitespace().next().unwrap_or_default().parse()?)
}
