//! Adds up the tables of counts of the clusters.
//!
//! A request that another cluster has caused looks like one whose caller sends no spans. The setting `called_services` tells
//! them apart; without it, an answer that counts such requests as those of users is an estimate.

use counts::{Breakdown, Counts, Key, Table};

use super::SeveralClusters;
use crate::Question;
use crate::protocol::question;
use crate::sources::off_runtime;
use backend::api_error::ApiError;
use backend::querier::{CountsAnswer, CountsQuery};

/// The most services that the reason of an estimate names.
const NAMED_SERVICES_MAX: usize = 5;

impl SeveralClusters {
    pub(super) async fn merged_counts(&self, query: CountsQuery) -> Result<CountsAnswer, ApiError> {
        let mut plan = query.plan;
        // Each cluster would decide by its own size whether to count exact steps, so all count whole minutes unless they must scan.
        plan.exact = query.filter.is_some().then(|| plan.used_steps());
        let filter = query.filter.map(|filter| query::parse(filter.text())).transpose()?;
        let question_for = |name: &str| {
            let filter = filter.as_ref().map(|filter| filter.for_source(name).to_string());
            Question::Counts(question::Counts::new(&plan, filter))
        };
        let mut inquiry = self.sources.inquiry(self.metrics_timeout);
        let replies = inquiry.ask_all(question_for).await?;
        let end_unix_nanos = plan.used_steps().end_unix_nanos;
        let quick_scan_from = replies.iter().filter_map(|(_, reply)| reply.quick_scan_from).max();
        let has_few_spans = replies.iter().all(|(_, reply)| reply.has_few_spans);
        let called_services = match self.sources.are_several() {
            true => self.called_services.clone(),
            false => Vec::new(),
        };
        let held = inquiry.held.clone();
        let adding = off_runtime(replies, &self.sources, move |replies| {
            let mut sum = Counts::default();
            for (_, reply) in replies {
                held.grow(reply.counts.heap_bytes())?;
                sum.complete_from_unix_nanos = sum.complete_from_unix_nanos.max(reply.counts.complete_from_unix_nanos);
                for (table, added) in sum.tables.iter_mut().zip(reply.counts.tables) {
                    table.add(added);
                }
            }
            attribute_to_callers(&mut sum[Breakdown::Services], &called_services);
            Ok(sum)
        });
        let counts = adding.await?;
        let at_edge = counts[Breakdown::Services].edge_services();
        if !at_edge.is_empty() {
            inquiry.note_estimate(format!(
                "the requests of users include those without a parent in {}: list a service in called_services if another cluster calls it",
                at_edge[..at_edge.len().min(NAMED_SERVICES_MAX)].join(", ")
            ));
        }
        if plan.breakdowns.contains(&Breakdown::Calls) {
            inquiry.note_estimate("a call to another cluster is known only by the address that its caller names");
        }
        if plan.breakdowns.contains(&Breakdown::Errors) {
            inquiry.note_estimate("an error that crosses clusters counts as beginning in each of them");
        }
        let (stats, held) = inquiry.finish();
        Ok(CountsAnswer {
            plan,
            counts,
            quick_scan: quick_scan_from.map(|start| start.min(end_unix_nanos)..end_unix_nanos),
            has_few_spans,
            stats,
            held,
        })
    }
}

/// Counts the requests without a parent of these services as requests that another service has made.
fn attribute_to_callers(services: &mut Table, called: &[String]) {
    let is_called =
        |key: &Key| key.is_orphan && key.is_incoming() && called.iter().any(|name| name == key.service.name());
    if services.keys().iter().any(is_called) {
        *services = services.regroup(|key| {
            Some(Key {
                is_orphan: key.is_orphan && !is_called(key),
                ..key.clone()
            })
        });
    }
}
