//! A settled cluster is not written to, however often it is reconciled.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use super::{LONG, Scene};

/// Number of forced reconciliations.
const LOOKS: u32 = 4;
/// Environment variable: seconds for which it is left alone after that.
const IDLE_SECONDS: &str = "VIVACE_IDLE_SECONDS";
/// A reconciliation begins with this request.
const LOOK: &str = "GET tracingclusters";

/// Requests that the API server has answered so far, as verb and resource.
async fn requests(scene: &Scene<'_>) -> BTreeMap<String, u64> {
    let answer = scene.kube.call(Method::GET, "/metrics", "text/plain", None).await;
    let (status, text) = answer.unwrap();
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

/// Whether a request changes something that an operator has a hand in. Heartbeats are excluded, and so are the ongoing
/// writes of Kubernetes' own controllers: addresses behind Services, and events.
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

/// The operator's own events, each with its version: one that is repeated is written again.
async fn told(scene: &Scene<'_>) -> Vec<(String, String)> {
    let path = "/apis/events.k8s.io/v1/namespaces/default/events";
    let events = scene.kube.items(path).await.unwrap();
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
async fn look(scene: &Scene<'_>, turn: u32) -> anyhow::Result<()> {
    let looks = async || requests(scene).await.get(LOOK).copied().unwrap_or_default();
    let before = looks().await;
    scene
        .change(json!({"metadata": {"annotations": {"example.com/look": turn.to_string()}}}))
        .await;
    scene
        .kube
        .until(LONG, "another look", async || Ok(looks().await > before))
        .await
}

/// The writes during forced reconciliations and the following `idle` period.
async fn written(scene: &Scene<'_>, turn: &mut u32, idle: Duration) -> anyhow::Result<BTreeMap<String, u64>> {
    let cluster = scene.cluster().await;
    let (before, said) = (requests(scene).await, told(scene).await);
    // A reconciliation begins only after the previous one has ended.
    for _ in 0..=LOOKS {
        *turn += 1;
        look(scene, *turn).await?;
    }
    tokio::time::sleep(idle).await;
    let mut written = requests(scene).await;
    for (request, count) in &mut written {
        *count -= before.get(request).copied().unwrap_or_default();
    }
    // Subtract the patches that triggered the reconciliations.
    *written.entry("PATCH tracingclusters".to_owned()).or_default() -= u64::from(LOOKS) + 1;
    written.retain(|request, count| *count > 0 && is_write(request));
    let news = told(scene).await.into_iter().filter(|event| !said.contains(event));
    written.extend(news.map(|(note, _)| (note, 1)));
    println!("{LOOKS} looks at an idle cluster, left alone for {idle:?}: written {written:?}");
    if !written.is_empty() {
        differences("status", &cluster["status"], &scene.cluster().await["status"]);
    }
    Ok(written)
}

/// Writes that were in flight at the start are tolerated.
pub(super) async fn nobody_writes_to_an_idle_cluster(scene: &Scene<'_>, idle: Duration) {
    scene.ready().await;
    let mut turn = 0;
    let quiet = scene.kube.until(LONG, "a time without writes", async || {
        Ok(written(scene, &mut turn, Duration::ZERO).await?.is_empty())
    });
    if let Err(error) = quiet.await {
        scene.give_up(&format!("{error:#}")).await;
    }
    if !idle.is_zero() {
        let written = written(scene, &mut turn, idle).await.unwrap();
        assert!(written.is_empty(), "{written:?}");
    }
}

/// For how long an idle cluster is left alone.
pub(crate) fn idle() -> Duration {
    let seconds = std::env::var(IDLE_SECONDS).map_or(0, |seconds| seconds.parse().unwrap());
    Duration::from_secs(seconds)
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
