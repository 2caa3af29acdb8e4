//! Everyday questions about a company of 400 services: `VIVACE_BENCH_QUESTION=company`, and `VIVACE_BENCH_SPANS=36000000` for an hour.
//!
//! The node has its defaults and the memory budgets of a pod of 2 GiB. *Cold* is the first question after a restart. *Warm* is the
//! median of further ones, each with another service, id or step, so that no answer is cached.

use anyhow::ensure;
use serde_json::{Value, json};
use vivace_e2e::process::Scratch;

use super::{Case, counter, load, measure_cold, start, timed, until, with_query};

/// `#` stands for a number that changes with each turn.
const QUESTIONS: [(&str, &str); 11] = [
    ("spans by service", "{ } | count_over_time() by (resource.service.name)"),
    (
        "one service by name",
        r#"{ resource.service.name = "service-#" } | count_over_time() by (name)"#,
    ),
    (
        "p99 by route",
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
    ("slow traces", "{ traceDuration > #h }"),
    ("an order", r#"{ span.order.id = "order-100#" }"#),
    ("an order, without a key", r#"{ .* = "order-100#" }"#),
    ("a rare key", "{ span.app.s#.items > 50 } | count_over_time()"),
    ("a substring", r#"{ .* =~ ".*nowhere#.*" }"#),
];
const WARM_TURNS: u64 = 5;
const READ_BYTES: &str = "vivace_store_read_bytes_total";

fn pod_budgets() -> Value {
    let share = |percent: u64| format!("{}MiB", (2_048 - 64) * percent / 100);
    json!({
        "memory": {
            "heads": share(25), "in_flight": share(4), "block_cache": share(7), "column_cache": share(6),
            "queries": share(14), "span_metrics": share(3), "summaries": share(6),
        },
        "compaction": {"job_memory": "128MiB", "jobs_max": 2},
    })
}

pub(super) async fn run(scratch: &Scratch, spans: u64) -> anyhow::Result<()> {
    let (client, now) = (
        reqwest::Client::new(),
        jiff::Timestamp::now().as_second().unsigned_abs(),
    );
    let (from, to) = (now - spans / 10_000 - 600, now + 300);
    let mut node = start(scratch, "company", pod_budgets()).await?;
    load(&node, spans, &["--company"]).await?;
    until(&node, "all spans are in merged blocks", |metric| {
        let backlogs = [
            "vivace_live_spans",
            "vivace_spooled_blocks",
            "vivace_compaction_outstanding_blocks",
        ];
        backlogs.into_iter().all(|backlog| metric(backlog) == 0.0)
    })
    .await?;
    println!(
        "{:28} {:>8} {:>6} {:>8} {:>8}",
        "", "cold MB", "reads", "cold ms", "warm ms"
    );
    for (name, text) in QUESTIONS {
        let path = |turn: u64| {
            let route = if text.contains('|') {
                "/api/metrics/query_range"
            } else {
                "/api/search"
            };
            let (text, step) = (
                text.replace('#', &(1 + turn).to_string()),
                ((to - from) / 150).max(30) + turn,
            );
            let [from, to, step] = [from, to, step].map(|seconds| seconds.to_string());
            with_query(route, &[("q", &text), ("start", &from), ("end", &to), ("step", &step)])
        };
        node.stop().await?;
        node = start(scratch, "company", pod_budgets()).await?;
        let before = counter(&client, &node, READ_BYTES).await?.unwrap_or_default();
        let cold = measure_cold(
            &client,
            &node,
            &Case {
                name,
                path: path(0)?,
                goal_ms: None,
            },
        )
        .await?;
        let megabytes = (counter(&client, &node, READ_BYTES).await?.unwrap_or_default() - before) / 1e6;
        let mut times = Vec::new();
        for turn in 1..=WARM_TURNS {
            let (ms, body) = timed(&client, &node, &path(turn)?).await?;
            let answer: Value = serde_json::from_slice(&body)?;
            ensure!(answer["status"] != "PARTIAL", "{name}: {}", answer["message"]);
            times.push(ms);
        }
        times.sort_by(f64::total_cmp);
        println!(
            "{name:28} {megabytes:8.0} {:6.0} {:8.0} {:8.0}",
            cold.reads,
            cold.ms,
            times[times.len() / 2]
        );
    }
    node.stop().await
}
