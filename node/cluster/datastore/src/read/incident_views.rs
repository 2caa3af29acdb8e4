//! Finds the services that a view owns, for its part of the records of incidents.
//!
//! A record names a service by its environment, namespace and name, and not by the attributes that a view selects. So the requests
//! of the record's time are counted twice on one snapshot, with the view and without. The view owns a service if it has them all.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use backend::api_error::ApiError;
use backend::querier::IncidentsQuery;
use counts::{Breakdown, ExactSteps, Plan, Service, Table};
use incidents::{Listing, Ownership, Record, ServiceName};
use query::counting::CountsPlan;
use query::reason::Code;

use super::cutoff::RetentionCutoff;
use super::query_snapshot::{QuerySnapshot, Steps};
use super::reader::Reader;

const SECOND: u64 = 1_000_000_000;
/// A service that is down has requests only before its incident.
const LEAD_SECONDS: u64 = 30 * 60;
const STEPS_MAX: u64 = 100;
/// Stands in for a reason, which may name other teams' data.
const PROBLEM: &str = "some data cannot be read or stored, so incidents may be missing";

/// The requests by service and step.
struct Requests {
    plan: Plan,
    of_view: Table,
    of_tenant: Table,
    /// Whether some could not be read, so that the view may lack a record.
    is_partial: bool,
}

fn nanos_of(record: &Record) -> Range<u64> {
    record.start.saturating_sub(LEAD_SECONDS) * SECOND..(record.impact.until.max(record.start) + 1) * SECOND
}

impl Requests {
    fn ownership(&self, record: &Record, hides_attributes: bool) -> Ownership {
        let time = nanos_of(record);
        let steps = self.plan.step_at(time.start).unwrap_or(0)..self.plan.first_step_after(time.end - 1);
        let spans_by_service = |table: &Table| {
            let mut spans = BTreeMap::<Service, u64>::new();
            // Other internal spans count as requests in a view only because it lacks their parents.
            let is_chosen = |key: &counts::Key| {
                key.service.environment() == record.cause.environment && (key.is_incoming() || key.is_root)
            };
            for series in table.series_where(is_chosen) {
                let within = series.points().filter(|(step, _)| steps.contains(step));
                *spans.entry(series.key.service.clone()).or_default() +=
                    within.map(|(_, tally)| tally.spans).sum::<u64>();
            }
            spans
        };
        let seen = spans_by_service(&self.of_view);
        let mut ownership = Ownership {
            hides_attributes,
            ..Ownership::default()
        };
        for (service, spans) in spans_by_service(&self.of_tenant) {
            let names = match seen.get(&service).is_some_and(|seen| *seen >= spans) {
                true => &mut ownership.own,
                false => &mut ownership.foreign,
            };
            names.insert(ServiceName {
                namespace: service.namespace().to_owned(),
                service: service.name().to_owned(),
            });
        }
        ownership
    }
}

impl Reader {
    pub(super) async fn narrow_to_view(&self, query: &IncidentsQuery, listing: &mut Listing) -> Result<(), ApiError> {
        if let Some(problem) = listing
            .detection
            .as_mut()
            .and_then(|detection| detection.problem.as_mut())
        {
            PROBLEM.clone_into(problem);
        }
        let times = listing.incidents.iter().map(nanos_of);
        let Some(Range { start, end }) = times.reduce(|all, one| all.start.min(one.start)..all.end.max(one.end)) else {
            return Ok(());
        };
        let steps = ExactSteps {
            start_unix_nanos: start,
            end_unix_nanos: end,
            step_nanos: (end - start).div_ceil(STEPS_MAX),
        };
        let of_services = Plan {
            breakdowns: vec![Breakdown::Services],
            ..Plan::everything()
        };
        let plan = Plan {
            exact: None,
            ..of_services.covering(steps, 5)
        };
        let counting = |snapshot| self.count_twice(snapshot, query, &plan);
        let requests = self
            .on_one_snapshot(query.consistency, Steps::Several, counting)
            .await?;
        if let Some(detection) = listing.detection.as_mut().filter(|_| requests.is_partial) {
            detection.problem = Some(PROBLEM.to_owned());
        }
        let hides_attributes = query.view.as_ref().is_some_and(|view| view.hides_any());
        let seen = |record: &Record| record.for_view(&requests.ownership(record, hides_attributes));
        listing.incidents = listing.incidents.iter().filter_map(seen).collect();
        Ok(())
    }

    async fn count_twice(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        query: &IncidentsQuery,
        plan: &Plan,
    ) -> Result<Requests, ApiError> {
        let tenants = std::slice::from_ref(&query.tenant);
        // The counts only decide who owns a record, which may be open for longer than the retention.
        let (uncut, counted) = (
            &[RetentionCutoff::default()],
            &CountsPlan {
                plan: plan.clone(),
                filter: None,
            },
        );
        let (whole, _cancel) = self.shared_context(tenants, None, query.limits);
        let (mut of_tenant, stats) = Box::pin(snapshot.counts(tenants, uncut, counted, &whole)).await?;
        let (viewed, _cancel) = self.shared_context(tenants, query.view.clone(), query.limits);
        let (mut of_view, _) = Box::pin(snapshot.counts(tenants, uncut, counted, &viewed)).await?;
        Ok(Requests {
            plan: plan.clone(),
            of_view: std::mem::take(&mut of_view[Breakdown::Services]),
            of_tenant: std::mem::take(&mut of_tenant[Breakdown::Services]),
            is_partial: stats.missing.iter().any(|reason| reason.code == Code::Unavailable),
        })
    }
}
