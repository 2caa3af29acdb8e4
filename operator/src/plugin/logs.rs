//! `kubectl tracing logs`: reads the logs of several nodes and merges them by time.

use std::fmt::Display;

use futures::StreamExt as _;
use jiff::Timestamp;

/// Logs that are read at the same time, each through the API server.
const READS_MAX: usize = 16;

/// Each pod with its log. An unreadable log is reported on stderr and does not hide the others.
pub async fn read<E: Display, F: Future<Output = Result<String, E>>>(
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
pub fn merged(logs: &[(String, String)]) -> String {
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
