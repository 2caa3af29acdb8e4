//! Checks that the operator writes nothing for a settled cluster, however often it reconciles.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use super::{LONG_TIMEOUT, ScenarioContext};

/// Number of forced reconciliations.
const RECONCILIATIONS: u32 = 4;
/// A reconciliation begins with this request.
const RECONCILE_REQUEST: &str = "GET tracingclusters";

/// The API server's request counts so far, by verb and resource.
async fn requests(context: &ScenarioContext<'_>) -> BTreeMap<String, u64> {
    let response = context.kube.call(Method::GET, "/metrics", "text/plain", None).await;
    let (status, text) = response.unwrap();
    assert!(status.is_success());
    let mut requests = BTreeMap::new();
    for line in text.as_str().unwrap_or_default().lines() {
        let Some((labels, count)) = line
            .strip_prefix("apiserver_request_total{")
            .and_then(|line| line.rsplit_once("} "))
        else {
            continue;
        };
        let label = |name: &str| {
            let (_, rest) = labels.split_once(&format!("{name}=\""))?;
            Some(rest.split_once('"')?.0)
        };
        let words = ["verb", "resource"].map(|name| label(name).unwrap_or_default());
        let subresource = label("subresource").filter(|name| !name.is_empty());
        let name = words.join(" ") + &subresource.map_or_else(String::new, |name| format!("/{name}"));
        *requests.entry(name).or_default() += count.parse::<f64>().unwrap() as u64;
    }
    requests
}

/// Whether a request is a write that the operator may have caused. Heartbeats are excluded, and so are the ongoing
/// writes of Kubernetes' own controllers: endpoints and events.
fn is_write(request: &str) -> bool {
    let others = [
        "leases",
        "nodes",
        "subjectaccessreviews",
        "tokenreviews",
        "/token",
        "endpoint",
        "events",
    ];
    let (verb, resource) = request.split_once(' ').unwrap_or((request, ""));
    ["APPLY", "PATCH", "POST", "PUT", "DELETE"].contains(&verb) && !others.iter().any(|name| resource.contains(name))
}

/// The operator's events, each with its resource version, which changes when an event is repeated.
async fn operator_events(context: &ScenarioContext<'_>) -> Vec<(String, String)> {
    let path = "/apis/events.k8s.io/v1/namespaces/default/events";
    let events = context.kube.items(path).await.unwrap();
    let ours = events
        .iter()
        .filter(|event| event["reportingController"] == "tracing-operator");
    let version = |event: &Value| {
        (
            event["note"].to_string(),
            event["metadata"]["resourceVersion"].to_string(),
        )
    };
    ours.map(version).collect()
}

/// Triggers a reconciliation with an irrelevant change, and waits until it begins.
async fn force_reconciliation(context: &ScenarioContext<'_>, round: u32) -> anyhow::Result<()> {
    let reconciliations = async || {
        requests(context)
            .await
            .get(RECONCILE_REQUEST)
            .copied()
            .unwrap_or_default()
    };
    let before = reconciliations().await;
    context
        .change(json!({"metadata": {"annotations": {"example.com/look": round.to_string()}}}))
        .await;
    context
        .kube
        .until(LONG_TIMEOUT, "another reconciliation", async || {
            Ok(reconciliations().await > before)
        })
        .await
}

/// The writes during forced reconciliations and the following `idle` period.
async fn written(
    context: &ScenarioContext<'_>,
    round: &mut u32,
    idle: Duration,
) -> anyhow::Result<BTreeMap<String, u64>> {
    let cluster = context.cluster().await;
    let (before, events_before) = (requests(context).await, operator_events(context).await);
    // A reconciliation begins only after the previous one has ended.
    for _ in 0..=RECONCILIATIONS {
        *round += 1;
        force_reconciliation(context, *round).await?;
    }
    tokio::time::sleep(idle).await;
    let mut written = requests(context).await;
    for (request, count) in &mut written {
        *count -= before.get(request).copied().unwrap_or_default();
    }
    // Subtract the patches that triggered the reconciliations.
    *written.entry("PATCH tracingclusters".to_owned()).or_default() -= u64::from(RECONCILIATIONS) + 1;
    written.retain(|request, count| *count > 0 && is_write(request));
    let new_events = operator_events(context)
        .await
        .into_iter()
        .filter(|event| !events_before.contains(event));
    written.extend(new_events.map(|(note, _)| (note, 1)));
    println!("{RECONCILIATIONS} reconciliations of an idle cluster, left alone for {idle:?}: written {written:?}");
    if !written.is_empty() {
        differences("status", &cluster["status"], &context.cluster().await["status"]);
    }
    Ok(written)
}

/// Writes that were in flight at the start are tolerated.
pub(super) async fn assert_no_writes(context: &ScenarioContext<'_>, idle: Duration) {
    context.ready().await;
    let mut round = 0;
    let quiet = context.kube.until(LONG_TIMEOUT, "a time without writes", async || {
        Ok(written(context, &mut round, Duration::ZERO).await?.is_empty())
    });
    if let Err(error) = quiet.await {
        context.fail(&format!("{error:#}")).await;
    }
    if !idle.is_zero() {
        // The usage changes until the last spans are flushed.
        let at_rest = context.kube.until(LONG_TIMEOUT, "a usage at rest", async || {
            let usage = context.cluster().await["status"]["usage"].take();
            Ok(usage["ingestBytesPerSecond"] == 0 && usage["storedSpans"].as_u64() >= usage["receivedSpans"].as_u64())
        });
        at_rest.await.unwrap();
        let written = written(context, &mut round, idle).await.unwrap();
        assert!(written.is_empty(), "{written:?}");
    }
}

/// Prints the differences between two values.
fn differences(path: &str, before: &Value, after: &Value) {
    match (before, after) {
        _ if before == after => {}
        (Value::Object(old), Value::Object(new)) => {
            let keys: std::collections::BTreeSet<&String> = old.keys().chain(new.keys()).collect();
            for key in keys {
                differences(&format!("{path}.{key}"), &before[key], &after[key]);
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                differences(&format!("{path}[{index}]"), old, new);
            }
        }
        _ => println!("{path}: {before} -> {after}"),
    }
}
