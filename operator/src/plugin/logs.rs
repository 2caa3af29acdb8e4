//! `kubectl tracing logs`: merges the logs of several nodes by time. Pure.

use jiff::Timestamp;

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
    //! Tests of log merging.

    use super::*;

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
