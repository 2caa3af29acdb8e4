//! `kubectl tracing logs`: reads the logs of several nodes and merges them by time.

use std::fmt::Display;

use anyhow::bail;
use futures::{AsyncBufReadExt as _, StreamExt as _, TryStreamExt as _};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, LogParams};
use quoting::terminal;

use super::session::Session;
use crate::names;

/// Default number of log lines per node.
const TAIL: i64 = 100;

/// Logs that are read at the same time, each through the API server.
const READS_MAX: usize = 16;

/// The flags of the command.
#[derive(Debug)]
pub struct LogOptions {
    pub follow: bool,
    pub previous: bool,
    /// A period, such as `10m`.
    pub since: Option<String>,
    pub tail: Option<i64>,
}

impl LogOptions {
    fn params(&self) -> anyhow::Result<LogParams> {
        let since_seconds = match &self.since {
            Some(period) => Some(i64::try_from(crds::Period::new(period).duration()?.as_secs())?),
            None => None,
        };
        Ok(LogParams {
            container: Some(names::CONTAINER.to_owned()),
            follow: self.follow,
            previous: self.previous,
            since_seconds,
            tail_lines: self.tail.or(self.since.is_none().then_some(TAIL)),
            timestamps: !self.follow,
            ..LogParams::default()
        })
    }
}

impl Session {
    /// The merged logs of a cluster's nodes. With `follow`, lines are printed as they arrive instead.
    pub async fn logs(&self, cluster: &str, only: Option<String>, options: LogOptions) -> anyhow::Result<String> {
        let params = options.params()?;
        let pods = Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
        let nodes = ListParams::default().labels(&names::nodes_selector(cluster));
        let found = pods.list(&nodes).await?.items;
        let mut found: Vec<String> = found.iter().map(|pod| pod.name_any()).collect();
        found.retain(|pod| only.as_ref().is_none_or(|only| only == pod));
        if found.is_empty() {
            bail!(
                "there is no such pod of {cluster} in {}: kubectl tracing ring {cluster} shows its nodes",
                self.namespace
            );
        }
        if params.follow {
            let width = found.iter().map(String::len).max().unwrap_or(0);
            let (pods, params) = (&pods, &params);
            let all = found.iter().map(|pod| async move {
                let mut lines = pods.log_stream(pod, params).await?.lines();
                while let Some(line) = lines.try_next().await? {
                    println!("{pod:<width$}  {}", terminal::line(&line));
                }
                anyhow::Ok(())
            });
            futures::future::try_join_all(all).await?;
            return Ok(String::new());
        }
        let logs = read(found, |pod| {
            let (pods, params) = (&pods, &params);
            async move { pods.logs(&pod, params).await }
        })
        .await;
        Ok(merged(&logs))
    }
}

/// Each pod with its log. An unreadable log is reported on stderr and does not hide the others.
async fn read<E: Display, F: Future<Output = Result<String, E>>>(
    pods: Vec<String>,
    log_of: impl Fn(String) -> F,
) -> Vec<(String, String)> {
    let mut texts = futures::stream::iter(pods.clone()).map(log_of).buffered(READS_MAX);
    let mut logs = Vec::new();
    for pod in pods {
        match texts.next().await.expect("one result for each pod") {
            Ok(text) => logs.push((pod, text)),
            Err(error) => eprintln!("{pod}: {error}"),
        }
    }
    logs
}

/// Merges the pods' log lines by timestamp, and prefixes each with its pod's name. Lines in `logs` begin with the
/// timestamp that the API server adds; a line without one takes the time of the line before it.
fn merged(logs: &[(String, String)]) -> String {
    let width = logs.iter().map(|(pod, _)| pod.len()).max().unwrap_or(0);
    let mut lines: Vec<(Timestamp, &str, &str)> = Vec::new();
    for (pod, text) in logs {
        let mut last = Timestamp::MIN;
        for line in text.lines() {
            let timed = line
                .split_once(' ')
                .and_then(|(time, rest)| Some((time.parse().ok()?, rest)));
            let (time, rest) = timed.unwrap_or((last, line));
            last = time;
            lines.push((time, pod, rest));
        }
    }
    // The sort is stable, so one pod's lines with equal timestamps keep their order.
    lines.sort_by_key(|(time, ..)| *time);
    let lines = lines.iter().map(|(_, pod, line)| format!("{pod:<width$}  {line}\n"));
    lines.collect()
}

#[cfg(test)]
mod tests {
    //! Tests of reading and merging logs.

    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn logs_are_read_concurrently_and_one_failure_hides_no_other() {
        let (running, most) = (&Cell::new(0), &Cell::new(0));
        let pods = (0..100).map(|ordinal| ordinal.to_string()).collect();
        let logs = read(pods, |pod| async move {
            running.set(running.get() + 1);
            most.set(most.get().max(running.get()));
            tokio::task::yield_now().await;
            running.set(running.get() - 1);
            if pod == "7" { Err("gone") } else { Ok(pod) }
        })
        .await;
        assert_eq!((logs.len(), most.get()), (99, READS_MAX));
        assert!(logs.iter().all(|(pod, text)| pod == text));
    }

    #[test]
    fn lines_are_merged_by_timestamp() {
        let log = |pod: &str, text: &str| (pod.to_owned(), text.to_owned());
        let text = merged(&[
            log(
                "main-node-0",
                "2026-11-22T10:00:00.5Z one\n2026-11-22T10:00:02Z three\n  below three\n",
            ),
            log(
                "a-1",
                "2026-11-22T10:00:00.25Z zero\n2026-11-22T10:00:01.000000001Z two\n",
            ),
        ]);
        assert_eq!(
            text,
            "a-1          zero\nmain-node-0  one\na-1          two\nmain-node-0  three\nmain-node-0    below three\n"
        );
    }
}
