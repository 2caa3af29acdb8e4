//! `/api/search`: the traces that match a TraceQL query or tags.

use std::sync::Arc;
use std::time::Instant;

use http::HeaderMap;
use query::answer::TraceMatch;

use super::advice;
use super::explain::{self, wants_explanation};
use crate::api::answer::{self, EncodedAnswer, ResponseFormat, ids};
use crate::api::params::{self, Params};
use crate::api::run::Api;
use crate::api::run::previews::{self, Previews};
use backend::api_error::ApiError;
use backend::querier::SearchAnswer;

impl Api {
    pub(crate) async fn search(
        &self,
        headers: &HeaderMap,
        query: Option<&str>,
        previews: Option<&Previews>,
    ) -> Result<EncodedAnswer, ApiError> {
        let format = ResponseFormat::of(headers);
        let caller = self.caller_of_clusters(headers)?;
        let pairs = Params::parse(query)?;
        let plan = params::parse_search(&pairs, &self.rules(&caller))?.plan()?;
        let is_explained = wants_explanation(&pairs, &caller)?;
        let started = Instant::now();
        let wants_nanos = params::wants_nanos(&pairs)?;
        let (ids, bytes_max) = (ids(&caller.limits), self.settings.query.response_bytes_max);
        let encode = |mut answer: SearchAnswer, format| {
            if wants_nanos {
                answer.traces.iter_mut().for_each(answer::add_exact_duration);
            }
            let held_bytes = answer.traces.iter().map(TraceMatch::held_bytes).sum();
            self.run_encoder(held_bytes, move || answer::search(&answer, ids, format, bytes_max))
        };
        let search = |on_progress| self.run_search(&caller, Arc::clone(&plan), on_progress);
        let answer = previews::run(previews, search, |so_far| encode(so_far, ResponseFormat::Json)).await?;
        if is_explained {
            return Ok(explain::search(&plan, &answer, started.elapsed()));
        }
        let advice = self.empty_search_advice(&caller, &plan, &answer);
        let mut encoded = encode(answer, format).await?;
        if let Some(advice) = advice {
            advice::add_header(&mut encoded, &advice);
        }
        Ok(encoded)
    }
}
