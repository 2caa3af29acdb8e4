//! Answers equal requests with one run, because the readers of an outage open the same screens at the same time.

use std::sync::Arc;

use backend::api_error::ApiError;
use backend::querier::{Consistency, ScanStats, Tenants};
use http::HeaderMap;

use super::Api;
use super::caller::Caller;
use super::coalescer::Coalescer;
use super::execution::Timeout;
use super::query_log::QueryDescription;
use crate::api::answer::EncodedAnswer;
use crate::api::params::Params;

pub(super) type SharedAnswers = Coalescer<RequestKey, Result<SharedAnswer, ApiError>>;

/// Everything that a shared answer depends on.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct RequestKey {
    kind: &'static str,
    tenants: Tenants,
    view: Option<String>,
    consistency: Consistency,
    params: Params,
}

#[derive(Debug, Clone)]
pub(crate) struct SharedAnswer {
    body: Arc<Vec<u8>>,
    headers: HeaderMap,
    stats: ScanStats,
}

impl SharedAnswer {
    pub(crate) fn new(encoded: EncodedAnswer, stats: ScanStats) -> Self {
        Self {
            body: Arc::new(encoded.body),
            headers: encoded.headers,
            stats,
        }
    }

    pub(crate) fn stats(&mut self) -> &mut ScanStats {
        &mut self.stats
    }
}

impl Api {
    /// Returns the result of `work`, or that of an equal request. Each request has its own timeout and its own line in the log.
    ///
    /// `work` takes its own permit. It must also read the clock itself, so that a range that ends now ends after every request
    /// that shares the answer has arrived.
    pub(crate) async fn run_shared(
        &self,
        caller: &Caller,
        params: &Params,
        asked: QueryDescription<SharedAnswer>,
        work: impl Future<Output = Result<SharedAnswer, ApiError>>,
    ) -> Result<EncodedAnswer, ApiError> {
        let key = RequestKey {
            kind: asked.kind,
            tenants: caller.tenants.clone(),
            view: caller.view.as_ref().map(|view| view.cache_key()),
            consistency: caller.consistency,
            params: params.clone(),
        };
        let work = Box::pin(work);
        let serving = async {
            match caller.clusters {
                // The key lacks the reader's grants for other clusters.
                Some(_) => work.await,
                None => self.shared_answers.run(key, work).await,
            }
        };
        let shared = self.run_logged(caller, Timeout::Metrics, asked, serving).await?;
        Ok(EncodedAnswer {
            body: Arc::unwrap_or_clone(shared.body),
            headers: shared.headers,
            ..EncodedAnswer::default()
        })
    }
}
