//! The entry points of the fuzz target, and of the property tests that share them.

use bytes::Bytes;
use counts::Breakdown;
use prost::Message as _;
use query::budget::{Budget, Limits};
use query::metrics::{Intervals, MetricsPlan, MetricsRequest};

use crate::Question;
use crate::protocol::question::{self, Request};
use crate::protocol::{decode_reply, encode_reply};
use backend::querier::{MetricsAnswer, ScanStats};

pub(crate) const TRACE_ID: [u8; 16] = [7; 16];
/// Has a pipeline for each kind of point.
pub(crate) const METRICS_QUERY: &str =
    "({ } | quantile_over_time(duration, 0.5) by(name)) + ({ } | histogram_over_time(duration) by(name))";

/// One question of each kind.
pub(crate) fn questions() -> Vec<Question> {
    let trace = question::Trace {
        id: TRACE_ID.to_vec(),
        ..Default::default()
    };
    let plan = counts::Plan {
        steps: 60,
        breakdowns: Breakdown::ALL.into(),
        ..counts::Plan::everything()
    };
    vec![
        Question::Probe(()),
        Question::Trace(trace),
        Question::Search(Default::default()),
        Question::Metrics(Default::default()),
        Question::Counts(question::Counts::new(&plan, None)),
        Question::TagNames(Default::default()),
        Question::TagValues(Default::default()),
        Question::Incidents(Default::default()),
    ]
}

/// Reads the bytes as a request, and as the reply to each kind of question. Panics only on a bug.
pub fn exchange(bytes: &[u8]) {
    if let Some(question) = Request::decode(bytes).ok().and_then(|request| request.question) {
        question.description();
    }
    for question in questions() {
        let budget = Budget::new(Limits {
            memory_max: 16 << 20,
            ..Limits::default()
        });
        let Ok(mut reply) = decode_reply(&Bytes::copy_from_slice(bytes), &question, budget.into()) else {
            continue;
        };
        for table in &mut reply.counts.tables {
            table.add(table.edges());
            table.edge_services();
        }
        for record in &reply.incidents.incidents {
            incidents::report::markdown(record);
            incidents::report::html(record);
        }
        if let Some(intervals) = reply.intervals {
            finish_twice(&reply.partial, intervals);
        }
        encode_reply(reply);
    }
}

/// Merges a reply with itself, as if two clusters had sent it.
fn finish_twice(partial: &query::metrics::MetricsPartial, intervals: Intervals) {
    let request = MetricsRequest {
        intervals,
        exemplars: 5,
    };
    for text in [
        METRICS_QUERY,
        "{ } | avg_over_time(duration) by(name)",
        "{ } | compare({ status = error })",
    ] {
        let plan = query::parse(text).and_then(|query| MetricsPlan::new(&query, request));
        let plan = plan.expect("the query is valid");
        if let Some(mut sum) = partial.clone().labelled(&plan, "us") {
            sum.merge(sum.clone(), 100);
            let _ = MetricsAnswer::of_partial(sum, &plan, 10, ScanStats::default(), &Budget::default());
        }
    }
}
