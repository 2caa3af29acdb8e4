//! The savings of sampling at ingestion, and how fast it follows a target: `cargo bench -p vivace-e2e --bench sampling`.
//!
//! Three nodes with their defaults, three copies, TLS and a counting S3 server receive four million spans
//! (`VIVACE_BENCH_SPANS`) of a company with 400 services. A new cluster is started for each of three runs:
//!
//! 1. All spans are kept, and sent as fast as they are acknowledged. This run gives the true size of each trace.
//! 2. The same traffic is sampled at 10 %.
//! 3. The tenant has a target. After a minute below it, the same traffic arrives in real time, which is a tenfold rise.
//!
//! `VIVACE_BIN` names the program, which should be a release build. The benchmark needs `ss` (iproute2). It fails if a weighted
//! count is beyond its statistical error, or if a fixed percentage has stored a part of a trace.

#[path = "scale/meter.rs"]
#[expect(dead_code, reason = "the other benchmarks use the rest")]
mod meter;
#[path = "cluster/nodes.rs"]
#[expect(dead_code, reason = "the other benchmarks use the rest")]
mod nodes;
#[path = "sampling/run.rs"]
mod run;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use self::meter::Reading;
use self::run::{Run, Trace, unix_seconds};

/// The length of the traffic, which is enough for a target to follow a tenfold rise.
const SECONDS: u64 = 400;
const SEED: u64 = 7;
/// The stored spans under a target are counted in steps of this length.
const STEP_SECONDS: u64 = 15;
/// A weighted count may be off by this many standard deviations.
const DEVIATIONS_MAX: f64 = 4.0;

const SPANS: &str = "{ } | count_over_time()";
const STORED_SPANS: &str = "{ } | count_over_time() with(extrapolate=false)";
const ROOTS: &str = "{ nestedSetParent < 0 } | count_over_time()";
const P99: &str = "{ kind = server } | quantile_over_time(duration, .99)";

/// By the id of their order, which is the same in every run.
type Traces = BTreeMap<String, Trace>;

/// The results of a run with a fixed percentage.
struct Measurement {
    cost: Reading,
    block_bytes: f64,
    stored_spans: f64,
    weighted_spans: f64,
    weighted_traces: f64,
    p99_seconds: f64,
    traces: Traces,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let spans = match std::env::var("VIVACE_BENCH_SPANS") {
        Ok(text) => text.parse().context("VIVACE_BENCH_SPANS is not a number")?,
        Err(_) => 4_000_000,
    };
    let spans_per_second = spans / SECONDS;
    let all = measure_percentage(json!({}), spans_per_second).await?;
    let tenth = measure_percentage(json!({"percent": 10}), spans_per_second).await?;
    compare(&all, &tenth)?;
    measure_target(&all.traces, spans_per_second).await
}

async fn measure_percentage(sampling: Value, spans_per_second: u64) -> anyhow::Result<Measurement> {
    let run = Run::start(sampling).await?;
    let before = run.reading().await?;
    let first = unix_seconds() - SECONDS;
    let spans = spans_per_second * SECONDS;
    run.send(&format!("--seed {SEED} --rate {spans_per_second} --spans {spans}"))
        .await?;
    run.wait_for_merges().await?;
    let cost = run.reading().await?.since(&before);
    let seconds = first - 1..unix_seconds();
    let measurement = Measurement {
        cost,
        block_bytes: run.block_bytes(&seconds).await?,
        stored_spans: run.value(STORED_SPANS, &seconds).await?,
        weighted_spans: run.value(SPANS, &seconds).await?,
        weighted_traces: run.value(ROOTS, &seconds).await?,
        p99_seconds: run.value(P99, &seconds).await?,
        traces: run.traces(&seconds).await?,
    };
    run.stop().await?;
    Ok(measurement)
}

fn compare(all: &Measurement, tenth: &Measurement) -> anyhow::Result<()> {
    println!("| | 100 % | 10 % | share |\n|---|---|---|---|");
    let print_row = |name: &str, figure: fn(&Measurement) -> f64| {
        let share = 100.0 * figure(tenth) / figure(all);
        println!("| {name} | {:.1} | {:.1} | {share:.1} % |", figure(all), figure(tenth));
    };
    print_row("stored spans", |run| run.stored_spans);
    print_row("MB between nodes", |run| run.cost.peer_bytes / 1e6);
    print_row("MB written to the bucket", |run| run.cost.bucket_bytes / 1e6);
    print_row("MB of merged blocks", |run| run.block_bytes / 1e6);
    print_row("CPU seconds", |run| run.cost.cpu_seconds.iter().sum());
    print_row("seconds until the last merge", |run| run.cost.seconds);
    print_row("weighted spans", |run| run.weighted_spans);
    print_row("weighted traces", |run| run.weighted_traces);
    print_row("99th percentile of server spans, ms", |run| run.p99_seconds * 1e3);

    // A trace that is kept with probability p adds its squared size times (1 - p) / p to the variance.
    let squares = all.traces.values().map(|trace| trace.spans.powi(2));
    let spans_deviation = (9.0 * squares.sum::<f64>()).sqrt();
    let traces_deviation = (9.0 * all.weighted_traces).sqrt();
    println!("\nOne standard deviation is {spans_deviation:.0} spans, or {traces_deviation:.0} traces.");
    ensure!(
        (tenth.weighted_spans - all.weighted_spans).abs() < DEVIATIONS_MAX * spans_deviation
            && (tenth.weighted_traces - all.weighted_traces).abs() < DEVIATIONS_MAX * traces_deviation,
        "a weighted count is biased"
    );
    for run in [all, tenth] {
        let listed: f64 = run.traces.values().map(|trace| trace.spans).sum();
        let stored = run.stored_spans;
        ensure!(
            listed == stored,
            "the traces with a root have {listed} of {stored} spans"
        );
    }
    let (kept, cut) = count_cut(&tenth.traces, &all.traces, 0..u64::MAX);
    ensure!(cut == 0, "{cut} of {kept} traces are not whole");
    println!("All {kept} stored traces are whole.");
    Ok(())
}

async fn measure_target(whole: &Traces, spans_per_second: u64) -> anyhow::Result<()> {
    // The traffic before the rise is a little below the target.
    let target = spans_per_second * 11 / 100;
    let run = Run::start(json!({"spans_per_second": target})).await?;
    run.send(&format!("--rate {} --duration 60s", spans_per_second / 10))
        .await?;
    // The two loads use the same ids of orders, so no second may have traces of both.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let rise = unix_seconds();
    run.send(&format!(
        "--seed {SEED} --rate {spans_per_second} --duration {SECONDS}s"
    ))
    .await?;

    println!("\n| seconds after the rise | stored spans a second, for a target of {target} |\n|---|---|");
    let mut return_seconds = None;
    for end in (1..=SECONDS / STEP_SECONDS).map(|step| step * STEP_SECONDS) {
        let step = rise + end - STEP_SECONDS..rise + end;
        let stored = run.value(STORED_SPANS, &step).await? / STEP_SECONDS as f64;
        println!("| {end} | {stored:.0} |");
        return_seconds = return_seconds.or((stored <= target as f64).then_some(end));
    }
    let Some(return_seconds) = return_seconds else {
        anyhow::bail!("the stored spans have not returned to the target");
    };
    let seconds = rise..unix_seconds() + 1;
    let traces = run.traces(&seconds).await?;
    let (kept, cut) = count_cut(&traces, whole, rise..rise + return_seconds);
    println!(
        "\nThe stored spans are back at the target after {return_seconds} seconds. Of the {kept} kept traces that begin until then, \
         {cut} are cut ({:.2} %).",
        100.0 * cut as f64 / kept as f64
    );
    let weighted = run.value(SPANS, &seconds).await?;
    let sent: f64 = whole.values().map(|trace| trace.spans).sum();
    println!("The weighted count is {weighted:.0} of {sent} spans.");
    run.stop().await
}

/// The stored traces that begin in these unix seconds, and those of them that lack a span.
fn count_cut(stored: &Traces, whole: &Traces, seconds: Range<u64>) -> (usize, usize) {
    let kept = Vec::from_iter(
        stored
            .iter()
            .filter(|(_, trace)| seconds.contains(&trace.start_unix_seconds)),
    );
    let is_whole = |order: &String, trace: &Trace| whole.get(order).is_some_and(|whole| whole.spans == trace.spans);
    let cut = kept.iter().filter(|(order, trace)| !is_whole(order, trace));
    (kept.len(), cut.count())
}
