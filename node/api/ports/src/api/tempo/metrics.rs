//! `/api/metrics/query_range` and `/api/metrics/query`: TraceQL metrics.

use std::sync::Arc;
use std::time::Instant;

use http::HeaderMap;
use query::metrics::Series;

use super::advice;
use super::explain::{self, wants_explanation};
use crate::api::answer::{self, EncodedAnswer, ResponseFormat};
use crate::api::params::{self, Params, Shape};
use crate::api::run::Api;
use crate::api::run::previews::{self, Previews};
use backend::api_error::ApiError;
use backend::querier::MetricsAnswer;

impl Api {
    pub(crate) async fn metrics(
        &self,
        shape: Shape,
        headers: &HeaderMap,
        query: Option<&str>,
        previews: Option<&Previews>,
    ) -> Result<EncodedAnswer, ApiError> {
        let format = ResponseFormat::of(headers);
        let caller = self.caller_of_clusters(headers)?;
        let pairs = Params::parse(query)?;
        let params = params::parse_metrics(&pairs, shape, &self.rules(&caller))?;
        let plan = params.plan()?;
        let is_explained = wants_explanation(&pairs, &caller)?;
        let started = Instant::now();
        let series_max = params.series_max;
        let bytes_max = self.settings.query.response_bytes_max;
        let takes_step = answer::series::takes_step(headers);
        let encode = |answer: MetricsAnswer, format| {
            let held_bytes = answer.series.iter().map(Series::held_bytes).sum();
            self.run_encoder(held_bytes, move || match shape {
                Shape::Range => answer::series::range(&answer, series_max, format, takes_step, bytes_max),
                Shape::Instant => answer::series::instant(&answer, series_max, format, bytes_max),
            })
        };
        let measure = |on_progress| self.run_metrics(&caller, Arc::clone(&plan), series_max, on_progress);
        let answer = previews::run(previews, measure, |so_far| encode(so_far, ResponseFormat::Json)).await?;
        if is_explained {
            return Ok(explain::metrics(&plan, &answer, started.elapsed()));
        }
        let advice = answer.advice.clone();
        let mut encoded = encode(answer, format).await?;
        if let Some(advice) = advice {
            advice::add_header(&mut encoded, &advice);
        }
        Ok(encoded)
    }
}
