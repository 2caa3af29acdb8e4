//! `kubectl tracing restore --as`: waits until the source cluster has flushed its recent spans to the bucket.
//!
//! A shard's leader cuts and uploads a block when its oldest unflushed span is `flush.tail_age` old, and a restore
//! finds uploaded blocks even if the catalog checkpoint does not name them yet. Nodes have no flush command and do not
//! report their watermarks, so the wait relies on elapsed time and on the condition `Ready`. A new leader restarts the
//! age timer; if it takes over without a restart or a failure, the status does not show that.

use std::time::Duration;

use crds::{ConditionType, TracingCluster};
use settings::FlushSettings;
use tokio::time::{Instant, sleep};

/// Time to build and upload a block, and for the operator to report a failed upload (it polls every 30 s).
const UPLOAD_MARGIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How long to wait for the spans that the cluster has acknowledged so far.
pub(super) fn duration(cluster: &TracingCluster) -> Duration {
    let written = cluster.spec.config.get("flush").cloned();
    let flush: Option<FlushSettings> = written.and_then(|flush| serde_json::from_value(flush).ok());
    flush.unwrap_or_default().tail_age.duration() + UPLOAD_MARGIN
}

/// Why a cluster's nodes cannot flush now, or `None` if they can.
pub(super) fn obstacle(cluster: &TracingCluster) -> Option<String> {
    if cluster.spec.hibernated {
        return Some("it is hibernated".to_owned());
    }
    not_true(cluster, ConditionType::Available).or_else(|| not_true(cluster, ConditionType::StorageReady))
}

/// Waits for [`duration`], reading the cluster with `get`. Returns why spans may still be unflushed, or `None`.
///
/// An [`obstacle`] ends the wait at once. A cluster that serves but is not ready flushes most shards, so the wait
/// continues.
pub(super) async fn wait(
    cluster: &TracingCluster,
    get: impl AsyncFn() -> anyhow::Result<TracingCluster>,
) -> anyhow::Result<Option<String>> {
    let end = Instant::now() + duration(cluster);
    let mut not_ready = None;
    loop {
        let current = get().await?;
        if let Some(obstacle) = obstacle(&current) {
            return Ok(Some(obstacle));
        }
        not_ready = not_ready.or_else(|| not_true(&current, ConditionType::Ready));
        if Instant::now() >= end {
            return Ok(not_ready);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The message that explains which spans of `source` the copy has; `problem` is the result of [`wait`].
pub(super) fn summary(source: &str, problem: Option<&str>) -> String {
    match problem {
        None => format!(
            "{source} stayed ready for a full flush interval, so the copy includes the spans accepted before this command. \
             Later spans may be missing.\n"
        ),
        Some(problem) => format!(
            "warning: {source} may not have flushed: {problem}. The copy lacks the spans that are only on the volumes of \
             {source}: the spans of its last minutes and, if its uploads are failing, all spans since the first failure.\n"
        ),
    }
}

/// Describes a condition unless it is true.
fn not_true(cluster: &TracingCluster, kind: ConditionType) -> Option<String> {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    let Some(condition) = conditions.find(|condition| condition.type_ == kind.as_str()) else {
        return Some(format!("it has no condition {kind}"));
    };
    (condition.status != "True").then(|| format!("its condition {kind} is {} ({})", condition.status, condition.reason))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A cluster whose conditions are true, except for `failing`.
    fn cluster(mut spec: Value, failing: &str) -> TracingCluster {
        let conditions = ["Ready", "Available", "StorageReady"].map(|kind| {
            let status = if kind == failing { "False" } else { "True" };
            json!({"type": kind, "status": status, "reason": "Why", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"})
        });
        spec["storage"] = json!({"type": "S3"});
        let resource =
            json!({"apiVersion": "x", "kind": "y", "metadata": {}, "spec": spec, "status": {"conditions": conditions}});
        serde_json::from_value(resource).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn the_copy_waits_for_a_flush_or_names_the_obstacle() {
        let is_false = |kind: &str| Some(format!("its condition {kind} is False (Why)"));
        // The spec; the condition that is false from second 10 to second 20; the result; the seconds waited.
        for (spec, failing, problem, seconds) in [
            (json!({}), "", None, 180),
            (json!({"config": {"flush": {"tail_age": "10m"}}}), "", None, 660),
            (json!({}), "Ready", is_false("Ready"), 180),
            (json!({}), "Available", is_false("Available"), 10),
            (json!({}), "StorageReady", is_false("StorageReady"), 10),
            (json!({"hibernated": true}), "", Some("it is hibernated".to_owned()), 0),
        ] {
            let start = Instant::now();
            let get = async || {
                let is_failing = (10..20).contains(&start.elapsed().as_secs());
                Ok(cluster(spec.clone(), if is_failing { failing } else { "" }))
            };
            let found = wait(&cluster(spec.clone(), ""), get).await.unwrap();
            assert_eq!(
                (&found, start.elapsed().as_secs()),
                (&problem, seconds),
                "{spec} {failing}"
            );
            let text = summary("main", found.as_deref());
            assert_eq!(text.contains("The copy lacks"), problem.is_some(), "{text}");
        }
    }
}
