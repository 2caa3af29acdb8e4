//! Checks the tables of errors, statements and the slowest requests against the spans that were sent, and against a scan.

use std::collections::BTreeMap;

use backend::querier::{Code, CountsAnswer};
use counts::{Breakdown, Counts, Plan, ScanPolicy, Table};
use model::TenantId;
use opentelemetry_proto::tonic::common::v1::any_value::Value;

use super::Run;
use super::request_counts::plan_for;
use crate::spans::Spans;

/// Spans by service and by the text of their error or statement.
type Subjects = BTreeMap<[String; 2], u64>;

impl Run {
    /// Asks one machine about each tenant. `is_exact` as for [`Run::check_request_counts`].
    pub(super) fn check_detailed_counts(&mut self, is_exact: bool) -> anyhow::Result<()> {
        for (number, tenant) in self.clients.tenants().into_iter().enumerate() {
            let place = number % self.machines.len();
            let plan = Plan {
                breakdowns: Breakdown::DETAILED.into(),
                scanning: ScanPolicy::Least,
                ..plan_for(place)
            };
            let scan = Plan {
                exact: Some(plan.used_steps()),
                scanning: ScanPolicy::Usual,
                ..plan.clone()
            };
            let stored = self.ask_counts(&tenant, place, plan)?;
            let scanned = self.ask_counts(&tenant, place, scan)?;
            let judged = stored.and_then(|stored| self.judge_details(&tenant, &stored, &scanned?, is_exact));
            if let Err(fault) = judged
                && !self.is_over()
            {
                let wrong = format!("I1, I2: the detailed counts of {tenant} at machine {place}: {fault}");
                self.world.record_violation(wrong);
            }
        }
        Ok(())
    }

    fn judge_details(
        &self,
        tenant: &TenantId,
        stored: &CountsAnswer,
        scanned: &CountsAnswer,
        is_exact: bool,
    ) -> Result<(), String> {
        let erased = Vec::from_iter(
            self.clients
                .erased
                .iter()
                .map(|trace| self.clients.spans.trace_id(*trace)),
        );
        let cells = stored
            .counts
            .tables
            .iter()
            .flat_map(Table::series)
            .flat_map(|series| series.points());
        let details = cells.filter_map(|(_, tally)| tally.details);
        let mut examples = details
            .flat_map(|one| [one.earliest, one.latest, one.slowest])
            .flatten();
        if let Some(example) = examples.find(|example| erased.contains(&example.trace)) {
            return Err(format!("an example is of the erased trace {}", example.trace));
        }
        let missing = &stored.stats.missing;
        if !missing.is_empty() {
            let is_thinned = !self.clients.may_be_removed.is_empty();
            let is_explained = is_thinned && missing.iter().all(|reason| reason.code == Code::Summarised);
            return is_explained.then_some(()).ok_or(format!("{missing:?}"));
        }
        let sent = self.sent_subjects(tenant);
        let counted = subjects(&stored.counts);
        let is_right = match is_exact {
            true => counted == sent,
            false => sent.iter().all(|(key, spans)| counted.get(key) >= Some(spans)),
        };
        if !is_right {
            return Err(format!("{counted:?}, not {sent:?}"));
        }
        let cells = |table: &Table| {
            Vec::from_iter(
                table
                    .series()
                    .map(|one| (one.key.clone(), Vec::from_iter(one.points()))),
            )
        };
        let differs = |one: &Breakdown| cells(&stored.counts[*one]) != cells(&scanned.counts[*one]);
        match Breakdown::DETAILED.into_iter().find(differs).filter(|_| is_exact) {
            Some(breakdown) => Err(format!("{breakdown:?} differ from a scan")),
            None => Ok(()),
        }
    }

    /// The workload sends no span's parent, so each failed span is the origin of its error.
    fn sent_subjects(&self, tenant: &TenantId) -> Subjects {
        let spans = self.clients.spans;
        let mut subjects = Subjects::new();
        for batch in (0..self.clients.tally.sent).filter(|batch| spans.tenant_of(*batch) == *tenant) {
            for index in 0..spans.count_of(batch) {
                if self
                    .clients
                    .erased
                    .contains(&Spans::traces_of(batch)[index as usize % 2])
                {
                    continue;
                }
                let span = spans.span(batch, index);
                let without_number = |text: &str, mark: &str| {
                    let kept = text.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == ')');
                    format!("{kept}{mark}")
                };
                let error = span.status.map(|status| without_number(&status.message, "#"));
                let statement = span.attributes.iter().find(|pair| pair.key == "db.query.text");
                let statement = statement.and_then(|pair| match pair.value.as_ref()?.value.as_ref()? {
                    Value::StringValue(text) => Some(without_number(text, "?)")),
                    _ => None,
                });
                for text in error.into_iter().chain(statement) {
                    *subjects.entry([Spans::service_of(batch), text]).or_default() += 1;
                }
            }
        }
        subjects
    }
}

fn subjects(counts: &Counts) -> Subjects {
    let mut subjects = Subjects::new();
    for series in counts.tables.iter().flat_map(Table::series) {
        if let Some(subject) = &series.key.subject {
            let key = [series.key.service.name(), &subject.text].map(str::to_owned);
            *subjects.entry(key).or_default() += series.total().spans;
        }
    }
    subjects
}
