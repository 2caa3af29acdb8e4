//! `vivace load`: a load generator that sends synthetic traces to an OTLP receiver and measures throughput and latency.
//!
//! Owns [`LoadArgs`], [`Plan`] (the validated arguments) and [`run`], which benches and tests call too. The traffic,
//! that of a web shop, comes from [`template`]; [`send`] sends and retries it, and [`report`] prints the result.
//!
//! The generator must cost far less than the receiver that it measures, so requests are encoded once and copied with
//! new ids and times (`--dry-run` measures only that part).

pub mod report;
mod rollout;
mod send;

use std::io::IsTerminal as _;
use std::net::ToSocketAddrs as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use http::HeaderValue;
use settings::Period;
pub use traffic::template;

use crate::connect::{ConnectArgs, Encryption};
use crate::progress::ProgressBar;
use report::LoadTotals;
pub use report::Report;
use template::{Layout, Templates};

#[derive(Debug, Clone, Args)]
pub struct LoadArgs {
    /// Receiver to send to, host:port or https://host:port [default: 127.0.0.1:4317, or :4318 with --protocol http].
    /// Separate several receivers with commas to spread the connections over them
    #[arg(long, value_name = "HOST:PORT")]
    pub endpoint: Option<String>,
    /// OTLP over gRPC, or OTLP over HTTP/1.1 with protobuf
    #[arg(long, value_enum, default_value_t = Protocol::Grpc)]
    pub protocol: Protocol,
    /// Spans per second, sent as they happen; without it, as fast as they are acknowledged
    #[arg(long, value_name = "SPANS_PER_SECOND")]
    pub rate: Option<f64>,
    /// Stop after this many spans, rounded up to whole traces
    #[arg(long, conflicts_with = "duration")]
    pub spans: Option<u64>,
    /// Spread the traces of --spans over this much time before now
    #[arg(long, default_value = "30m", conflicts_with_all = ["rate", "duration"], requires = "spans")]
    pub history: Period,
    /// Stop after this time; with --rate, once all spans due by then are sent [default: 30s, unless --spans is given]
    #[arg(long)]
    pub duration: Option<Period>,
    /// Batch spans as this kind of sender does [default: some 300 spans a request]
    #[arg(long, value_enum)]
    pub sender: Option<Sender>,
    /// Connections
    #[arg(long, default_value_t = 4)]
    pub connections: u32,
    /// Requests in flight on each connection (gRPC; HTTP/1.1 has one)
    #[arg(long, default_value_t = 4)]
    pub in_flight: u32,
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// Tenant, sent as X-Scope-OrgID
    #[arg(long)]
    pub tenant: Option<String>,
    /// The same seed gives the same traces
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Give up on a request after retrying it for this long
    #[arg(long, default_value = "1m")]
    pub retry_for: Period,
    /// Print the report as one JSON object
    #[arg(long)]
    pub json: bool,
    /// Build the requests and send nothing, to measure the generator's own cost
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub rollout: rollout::RolloutArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    Grpc,
    Http,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Sender {
    /// About 512 spans of many pods
    Collector,
    /// 6 to 18 spans of one pod
    Sdk,
}

/// When to stop.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum LoadEnd {
    Spans(u64),
    Elapsed(Duration),
}

/// The validated arguments of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub endpoint: std::net::SocketAddr,
    pub protocol: Protocol,
    /// Spans per second; `None`: as fast as they are acknowledged.
    pub rate: Option<f64>,
    pub until: LoadEnd,
    pub connections: u32,
    pub in_flight: u32,
    pub tenant: Option<String>,
    /// The value of the `Authorization` header.
    pub authorization: Option<HeaderValue>,
    /// `None`: plain text.
    pub encryption: Option<Encryption>,
    pub retry_for: Duration,
}

/// The number of spans that `--dry-run` builds without `--spans`.
const DRY_SPANS: u64 = 5_000_000;

impl LoadArgs {
    /// One plan for each endpoint; they differ in nothing else.
    ///
    /// Errors: an endpoint does not resolve, or a numeric argument is out of range.
    pub fn plans(&self) -> anyhow::Result<Vec<Plan>> {
        match &self.endpoint {
            Some(endpoints) => endpoints.split(',').map(|one| self.plan(Some(one.trim()))).collect(),
            None => Ok(vec![self.plan(None)?]),
        }
    }

    fn plan(&self, endpoint: Option<&str>) -> anyhow::Result<Plan> {
        let (default, protocol) = match self.protocol {
            Protocol::Grpc => ("127.0.0.1:4317", "h2"),
            Protocol::Http => ("127.0.0.1:4318", "http/1.1"),
        };
        let endpoint = endpoint.unwrap_or(default);
        let encrypted = endpoint.strip_prefix("https://");
        let name = encrypted.unwrap_or(endpoint.trim_start_matches("http://"));
        let name = name.trim_end_matches('/');
        let host = name.rsplit_once(':').map_or(name, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let encryption = encrypted.map(|_| self.connect.encryption(host, protocol)).transpose()?;
        let mut addresses = name
            .to_socket_addrs()
            .map_err(|error| anyhow::anyhow!("--endpoint {name}: {error}"))?;
        let endpoint = addresses
            .next()
            .ok_or_else(|| anyhow::anyhow!("--endpoint {name}: no address"))?;
        if let Some(rate) = self.rate {
            anyhow::ensure!(rate.is_finite() && rate > 0.0, "--rate must be above 0");
        }
        anyhow::ensure!(
            self.connections > 0 && self.in_flight > 0,
            "--connections and --in-flight must be above 0"
        );
        let until = match (self.spans, self.duration) {
            (Some(spans), _) => LoadEnd::Spans(spans),
            (None, duration) => LoadEnd::Elapsed(duration.unwrap_or(Period::secs(30)).duration()),
        };
        Ok(Plan {
            endpoint,
            protocol: self.protocol,
            rate: self.rate,
            until,
            connections: self.connections,
            in_flight: if self.protocol == Protocol::Http {
                1
            } else {
                self.in_flight
            },
            tenant: self.tenant.clone(),
            authorization: self.connect.authorization()?,
            encryption,
            retry_for: self.retry_for.duration(),
        })
    }
}

impl Plan {
    /// The traffic layout for this plan. A span count is rounded up to complete copies, so that no trace is cut off.
    fn layout(&self, history: Duration) -> Layout {
        /// The longest time that one copy of the traffic may cover, which matters at low rates.
        const WINDOW_SECONDS_MAX: f64 = 3600.0;
        let mut layout = Layout::default();
        if let LoadEnd::Spans(spans) = self.until {
            layout.copies = spans.div_ceil(layout.spans).max(1);
            layout.spans = spans.div_ceil(layout.copies);
        }
        if let Some(rate) = self.rate {
            layout.is_live = true;
            if matches!(self.until, LoadEnd::Elapsed(_)) {
                layout.spans = layout.spans.min((rate * WINDOW_SECONDS_MAX) as u64).max(1_000);
            }
            let window = Duration::try_from_secs_f64(layout.spans as f64 / rate).unwrap_or(Duration::MAX);
            layout.window_nanos = u64::try_from(window.as_nanos()).unwrap_or(u64::MAX).min(1 << 60);
        } else if matches!(self.until, LoadEnd::Spans(_)) && !history.is_zero() {
            let history = u64::try_from(history.as_nanos()).unwrap_or(u64::MAX);
            layout.window_nanos = history / layout.copies;
        }
        layout
    }
}

/// Runs `vivace load`: executes the plan, shows progress on a terminal, and prints the report.
#[boxed::future(?Send)]
pub async fn command(args: LoadArgs, out: &mut dyn std::io::Write) -> anyhow::Result<()> {
    if args.dry_run {
        let dry = dry_run(&Templates::new(args.seed), args.spans.unwrap_or(DRY_SPANS));
        return Ok(writeln!(out, "{dry}")?);
    }
    let (mut plans, tally) = (args.plans()?, Arc::new(LoadTotals::default()));
    anyhow::ensure!(
        plans.len() <= args.connections as usize,
        "--connections must be at least the number of endpoints"
    );
    let scenario = args.rollout.rollout.or(args.rollout.incident);
    let mut agents = args
        .rollout
        .agents
        .map(|change| traffic::agents::Agents::new(args.seed, change));
    anyhow::ensure!(
        (scenario.is_none()
            && !args.rollout.queues
            && !args.rollout.frameworks
            && !args.rollout.company
            && agents.is_none())
            || (plans.len() == 1 && args.sender.is_none()),
        "--rollout, --incident, --queues, --frameworks, --agents and --company take one endpoint, and no --sender"
    );
    let reporter = tokio::spawn(report_first_retry(plans.clone(), Arc::clone(&tally)));
    let mut totals = None;
    let report = match scenario {
        Some(scenario) => rollout::run(scenario, &args, plans.remove(0), &tally).await,
        None if args.rollout.frameworks => rollout::run_frameworks(&args, plans.remove(0), &tally).await,
        None if args.rollout.queues => rollout::run_queues(&args, plans.remove(0), &tally).await,
        None if let Some(agents) = &mut agents => rollout::run_agents(agents, &args, plans.remove(0), &tally).await,
        None if args.rollout.company => {
            let (report, sent) = rollout::run_company(&args, plans.remove(0), &tally).await;
            totals = Some(sent.to_string());
            report
        }
        None => run_copies(&args, plans, &tally).await,
    };
    reporter.abort();
    if args.json {
        writeln!(out, "{}", serde_json::to_string(&report)?)?;
    } else {
        writeln!(out, "{report}")?;
        let totals = totals.or(agents.map(|agents| agents.totals.to_string()));
        if let Some(totals) = totals.filter(|_| report.spans_failed == 0) {
            writeln!(out, "{totals}")?;
        }
    }
    anyhow::ensure!(
        report.spans_failed == 0,
        "{} spans were not acknowledged",
        report.spans_failed
    );
    Ok(())
}

async fn run_copies(args: &LoadArgs, mut plans: Vec<Plan>, tally: &Arc<LoadTotals>) -> Report {
    let plan = &mut plans[0];
    let mut layout = plan.layout(args.history.duration());
    layout.sender = args.sender.map(|sender| match sender {
        Sender::Collector => template::Sender::Collector,
        Sender::Sdk => template::Sender::Sdk,
    });
    let templates = Arc::new(Templates::with_layout(args.seed, layout));
    if let LoadEnd::Spans(spans) = &mut plan.until {
        *spans = layout.copies * templates.spans();
    }
    let (until, shown) = (plan.until, Arc::clone(tally));
    let _bar = ProgressBar::show(std::io::sink(), move |elapsed| progress(until, &shown, elapsed));
    run_at_each(&plans, templates, tally).await
}

/// Executes the plan and returns the report. `tally` can be read meanwhile, to show progress.
pub async fn run(plan: &Plan, templates: Arc<Templates>, tally: &Arc<LoadTotals>) -> Report {
    run_at_each(std::slice::from_ref(plan), templates, tally).await
}

/// Executes the first plan, with its connections to the endpoints of all plans in turn.
async fn run_at_each(plans: &[Plan], templates: Arc<Templates>, tally: &Arc<LoadTotals>) -> Report {
    let begun = Instant::now();
    let cpu_begun = process::cpu_time();
    let schedule = Arc::new(send::Schedule::new(&plans[0], Arc::clone(&templates)));
    let mut workers = tokio::task::JoinSet::new();
    for plan in plans.iter().cycle().take(plans[0].connections as usize) {
        workers.spawn(send::connection(plan.clone(), Arc::clone(&schedule), Arc::clone(tally)));
    }
    while workers.join_next().await.is_some() {}
    let cpu = process::cpu_time()
        .zip(cpu_begun)
        .map(|(now, then)| now.saturating_sub(then));
    tally.report(begun.elapsed(), cpu)
}

/// Measures the cost of building requests, on one thread.
fn dry_run(templates: &Templates, spans: u64) -> String {
    let begun = Instant::now();
    let (mut built, mut bytes, mut request) = (0, 0, 0);
    while built < spans {
        let copy = (request / templates.len()) as u64;
        let body = templates.copy(copy, request % templates.len(), 1_700_000_000_000_000_000);
        // Keeps the compiler from optimizing the copy away.
        bytes += std::hint::black_box(body).len() as u64;
        built += u64::from(templates.spans_of(request));
        request += 1;
    }
    let took = begun.elapsed();
    format!(
        "{built} spans in {took:.2?}: {:.0} ns per span, {} bytes per span, {} requests of {} spans",
        took.as_nanos() as f64 / built as f64,
        bytes / built,
        request,
        built / request as u64,
    )
}

/// Prints the reason for the first retry: a wrong address would otherwise go unnoticed until the retries time out.
async fn report_first_retry(plans: Vec<Plan>, tally: Arc<LoadTotals>) {
    let why = tally.first_retry().await;
    let endpoints: Vec<String> = plans.iter().map(|plan| plan.endpoint.to_string()).collect();
    let (endpoint, retry_for) = (endpoints.join(" or "), plans[0].retry_for);
    let clear = if std::io::stderr().is_terminal() {
        "\r\x1b[K"
    } else {
        ""
    };
    let why = quoting::terminal::line(&why);
    eprintln!("{clear}{endpoint}: {why}; every request is sent again for up to {retry_for:?}");
}

fn progress(until: LoadEnd, tally: &LoadTotals, elapsed: Duration) -> (f64, String) {
    let acknowledged = tally.acknowledged();
    let share = match until {
        LoadEnd::Spans(spans) => acknowledged as f64 / spans.max(1) as f64,
        LoadEnd::Elapsed(all) => elapsed.as_secs_f64() / all.as_secs_f64(),
    };
    let rate = acknowledged as f64 / elapsed.as_secs_f64().max(0.001);
    let (p99, retries) = (tally.quantile(0.99), tally.retries());
    (
        share,
        format!("{acknowledged} spans  {rate:.0}/s  p99 {p99:.1?}  retries {retries}"),
    )
}
