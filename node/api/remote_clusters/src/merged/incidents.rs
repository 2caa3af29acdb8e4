//! Lists the incident records of the clusters side by side. Each cluster detects its own, so no two are joined.

use std::cmp::Reverse;

use incidents::{Detection, Listing, Period};
use query::reason::Reason;

use super::SeveralClusters;
use crate::Question;
use backend::api_error::ApiError;
use backend::querier::IncidentsQuery;

impl SeveralClusters {
    pub(super) async fn merged_incidents(&self, query: IncidentsQuery) -> Result<Listing, ApiError> {
        let mut inquiry = self.sources.inquiry(self.metrics_timeout);
        let question_for = |_: &str| Question::Incidents(query.selection.clone().into());
        let replies = inquiry.ask_all(question_for).await?;
        let beginnings: Option<Vec<u64>> = replies
            .iter()
            .map(|(_, reply)| reply.incidents.recorded_since)
            .collect();
        let mut all = Listing {
            recorded_since: beginnings.and_then(|times| times.into_iter().max()),
            ..Listing::default()
        };
        let mut detections = Vec::new();
        for (source, reply) in replies {
            let name = inquiry.name(source);
            for mut record in reply.incidents.incidents {
                record.source = Some(name.to_owned());
                all.incidents.push(record);
            }
            detections.push((name, reply.incidents.detection));
        }
        all.incidents.sort_by_key(|record| Reverse(record.start));
        all.gaps = Reason::texts(&inquiry.finish().0.missing);
        all.detection = joint_detection(detections);
        if !all.gaps.is_empty() {
            all.recorded_since = None;
            all.detection.iter_mut().for_each(|detection| detection.covered.clear());
        }
        Ok(all)
    }
}

/// A time counts as covered only if every cluster has covered it. `None` if the reader gets no records from some cluster.
fn joint_detection(by_cluster: Vec<(&str, Option<Detection>)>) -> Option<Detection> {
    let mut problems = Vec::new();
    let mut joint: Option<Detection> = None;
    for (name, detection) in by_cluster {
        let mut detection = detection?;
        problems.extend(
            detection
                .problem
                .take()
                .map(|problem| format!("cluster {name}: {problem}")),
        );
        if let Some(others) = joint {
            detection.covered = common_periods(&others.covered, &detection.covered);
            detection.last_run = detection.last_run.min(others.last_run);
        }
        joint = Some(detection);
    }
    let mut joint = joint?;
    joint.problem = (!problems.is_empty()).then(|| problems.join("; "));
    Some(joint)
}

/// Both lists ascend, and so does the result.
fn common_periods<'a>(mut some: &'a [Period], mut others: &'a [Period]) -> Vec<Period> {
    let end_of = |period: &Period| period.end.unwrap_or(u64::MAX);
    let mut common = Vec::new();
    while let ([one, ..], [other, ..]) = (some, others) {
        let start = one.start.max(other.start);
        let (earlier, list) = match end_of(one) <= end_of(other) {
            true => (one, &mut some),
            false => (other, &mut others),
        };
        if start < end_of(earlier) {
            common.push(Period {
                start,
                end: earlier.end,
            });
        }
        *list = &list[1..];
    }
    common
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_times_that_all_clusters_have_covered_are_covered() {
        let periods =
            |times: &[(u64, Option<u64>)]| Vec::from_iter(times.iter().map(|&(start, end)| Period { start, end }));
        let some = periods(&[(0, Some(10)), (20, Some(30)), (40, None)]);
        let others = periods(&[(5, Some(20)), (25, None)]);
        let expected = periods(&[(5, Some(10)), (25, Some(30)), (40, None)]);
        assert_eq!(common_periods(&some, &others), expected);
        assert_eq!(common_periods(&others, &some), expected);
        assert_eq!(common_periods(&some, &[]), []);
    }
}
