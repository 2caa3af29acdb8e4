//! Answers the questions that another cluster forwards, from this cluster alone.
//!
//! Forwarded questions wait in a queue of their own. A query holds its place while it waits for other clusters, so two busy
//! clusters that ask each other would otherwise block each other's queue.

use std::sync::Arc;

use http::HeaderMap;
use prost::Message as _;
use query::view::View;
use remote_clusters::protocol::question::{CONSISTENCIES, Request, ViewGrant};
use remote_clusters::protocol::{CONTENT_TYPE, encode_reply};
use remote_clusters::{Question, Reply};

use super::Api;
use super::caller::Caller;
use super::execution::Timeout;
use super::partial::Mark;
use super::query_log::QueryDescription;
use crate::api::answer::EncodedAnswer;
use crate::api::params::{check_cost, refuse};
use access::view::GrantView;
use backend::api_error::{ApiError, Kind};
use context::redactors::{Purpose, rewrite};

/// Bounds the product with the token's own grants.
const VIEW_GRANTS_MAX: usize = 256;
/// The name under which the query log shows the view of the remote reader.
const FORWARDED_GRANT: &str = "(forwarded)";

impl Api {
    pub(crate) async fn answer_forwarded(&self, headers: &HeaderMap, body: &[u8]) -> Result<EncodedAnswer, ApiError> {
        let request = Request::decode(body).map_err(|_| refuse("the body is no question of another cluster"))?;
        let too_old = || refuse("this cluster is too old for this kind of question: upgrade it");
        let question = request.question.ok_or_else(too_old)?;
        let mut caller = self.local_caller(headers)?;
        caller.consistency = *CONSISTENCIES.get(request.consistency as usize).ok_or_else(too_old)?;
        self.narrow(&mut caller, request.view)
            .map_err(|error| ApiError::new(Kind::Forbidden, format!("the reader's view cannot be applied: {error}")))?;
        let local = self.local_cluster(&caller)?;
        local.check_limits(&question, self.clock.unix_nanos())?;
        let timeout = match question {
            Question::Probe(()) => return Ok(encoded(local.answer(question).await?)),
            Question::Trace(_) => Timeout::Trace,
            Question::Search(_) | Question::TagNames(_) | Question::TagValues(_) => Timeout::Search,
            Question::Metrics(_) | Question::Counts(_) | Question::Incidents(_) => Timeout::Metrics,
        };
        let (kind, text, window) = question.description();
        let asked = QueryDescription::new(kind, text, window)
            .with_stats(|reply: &mut Reply| &mut reply.stats)
            .with_mark(|_| Mark::Needless);
        let answering = self.with_permit_of(&self.forwarded_queue, &caller, Box::pin(local.answer(question)));
        let reply = self.run_logged(&caller, timeout, asked, answering).await?;
        let is_trace = kind == "remote-trace";
        let encoding = move || {
            let charge = reply.held.clone();
            let answer = encoded(reply);
            Ok(EncodedAnswer {
                held: charge.successor(answer.body.len())?,
                is_trace,
                ..answer
            })
        };
        self.encoding_pool.run(encoding).await?
    }

    /// Gives the caller the view that both its token and the remote reader have.
    fn narrow(&self, caller: &mut Caller, grants: Vec<ViewGrant>) -> Result<(), ApiError> {
        if grants.is_empty() {
            return Ok(());
        }
        if grants.len() > VIEW_GRANTS_MAX {
            return Err(refuse(format!("it has more than {VIEW_GRANTS_MAX} grants")));
        }
        let filters = Vec::from_iter(grants.iter().map(|grant| grant.spans.as_str()));
        filters
            .iter()
            .try_for_each(|filter| check_cost(filter, &self.settings.query))?;
        query::check_patterns(&filters)?;
        let mut written = Vec::new();
        for ViewGrant { spans, hide } in grants {
            written.push((rewrite(&caller.redactors, &spans, Purpose::View)?.text, hide.clone()));
            let grant = FORWARDED_GRANT.to_owned();
            caller.view_grants.push(GrantView { grant, spans, hide });
        }
        caller.view = Some(Arc::new(match &caller.view {
            Some(of_token) => of_token.narrowed(&written)?,
            None => View::new(written)?,
        }));
        Ok(())
    }
}

fn encoded(reply: Reply) -> EncodedAnswer {
    EncodedAnswer::new(encode_reply(reply), CONTENT_TYPE)
}
