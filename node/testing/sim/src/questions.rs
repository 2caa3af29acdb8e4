//! Puts a question of the oracle to a node, as the query port would.

use std::sync::Arc;
use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use backend::querier::{
    Consistency, MetricsQuery, Querier, SearchQuery, TraceQuery, TraceSources, ValuesQuery, budget_limits,
};
use model::{TenantId, TraceId};
use opentelemetry_proto::tonic::trace::v1::TracesData;
use oracle::{Answer, Form, Question};
use prost::Message as _;
use query::metrics::{Intervals, MetricsPlan, MetricsRequest};
use query::source::TimeRange;
use query::value::Static;
use query::{SearchPlan, SearchRequest};

/// A complete answer, or what a partial one lacks.
pub(crate) type Reply = Result<Result<Answer, Vec<String>>, ApiError>;

pub(crate) async fn ask(querier: &dyn Querier, question: &Question) -> Reply {
    let tenants = Arc::from([TenantId::new(question.tenant).expect("the oracle's tenants have valid names")]);
    let (consistency, limits) = (Consistency::Strict, budget_limits(&settings::Limits::default()));
    let window = TimeRange {
        start_unix_nanos: question.unix_seconds.start * 1_000_000_000,
        end_unix_nanos: question.unix_seconds.end * 1_000_000_000,
    };
    let (answer, stats) = match &question.form {
        Form::Trace(id) => {
            let query = TraceQuery {
                view: None,
                tenants,
                consistency,
                trace_id: TraceId(*id),
                window: None,
                sources: TraceSources::All,
                bytes_max: u64::MAX,
                pick: None,
            };
            let found = querier.trace_by_id(query).await?;
            let trace = TracesData::decode(&found.trace[..]);
            let trace = trace.map_err(|error| ApiError::new(Kind::Internal, error.to_string()))?;
            (Answer::Trace(trace.resource_spans), found.stats)
        }
        Form::Search(text) => {
            let request = SearchRequest {
                window,
                limit: 1_000,
                spans_per_spanset: 0,
                after: None,
            };
            let plan = Arc::new(SearchPlan::new(&query::parse(text)?, request)?);
            let found = querier
                .search(
                    SearchQuery {
                        view: None,
                        tenants,
                        consistency,
                        limits,
                        plan,
                    },
                    None,
                )
                .await?;
            let spans = found
                .traces
                .iter()
                .flat_map(|trace| &trace.spansets)
                .flat_map(|set| &set.spans);
            (
                Answer::Spans(spans.map(|span| u64::from_be_bytes(span.span_id.0)).collect()),
                found.stats,
            )
        }
        Form::Count(text) => {
            let request = MetricsRequest {
                intervals: Intervals::instant(window.start_unix_nanos, window.end_unix_nanos)?,
                exemplars: 0,
            };
            let plan = Arc::new(MetricsPlan::new(&query::parse(text)?, request)?);
            let found = querier
                .metrics(
                    MetricsQuery {
                        view: None,
                        tenants,
                        consistency,
                        limits,
                        plan,
                    },
                    None,
                )
                .await?;
            let counts = found.series.iter().map(|series| {
                let name = series.labels.iter().find_map(|(key, value)| match value {
                    Static::Str(name) if key == "name" => Some(name.to_string()),
                    _ => None,
                });
                let count: f64 = series.samples.iter().map(|(_, value)| value).sum();
                (name.unwrap_or_default(), count as u64)
            });
            (Answer::Counts(counts.collect()), found.stats)
        }
        Form::Values(filter) => {
            let query = ValuesQuery {
                view: None,
                tenants,
                consistency,
                limits,
                field: query::parse_field("span.u")?,
                filter: query::parse_lenient(filter),
                window: Some(window),
                values_max: 10_000,
                bytes_max: usize::MAX,
                time_max: Duration::from_secs(600),
            };
            let found = querier.tag_values(query, None).await?;
            let numbers = found
                .values
                .iter()
                .map(|(_, text)| String::from_utf8_lossy(text).parse().unwrap_or(0));
            (Answer::Spans(numbers.collect()), found.stats)
        }
    };
    Ok(if stats.missing.is_empty() {
        Ok(answer)
    } else {
        Err(stats.missing.iter().map(ToString::to_string).collect())
    })
}
