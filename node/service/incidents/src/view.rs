//! A record as a team's view sees it. Pure.
//!
//! Invariant: the result has no name, text or trace of a service outside of the view. It is built from the parts that are known to
//! be the view's own, so a new field of a record is hidden until it is added here.

use std::collections::BTreeSet;

use comparison::conditions::{all_of, service_is};
use root_causes::{AffectedService, Cause, Chart};

use crate::example::Example;
use crate::record::{Impact, Record};
use crate::timeline::EventKind;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceName {
    pub namespace: String,
    pub service: String,
}

/// The services of a record's environment and time.
#[derive(Debug, Default)]
pub struct Ownership {
    /// The services of which the view has every request.
    pub own: BTreeSet<ServiceName>,
    pub foreign: BTreeSet<ServiceName>,
    /// Whether the view hides attributes, which a text may quote.
    pub hides_attributes: bool,
}

impl Ownership {
    fn owns(&self, namespace: &str, service: &str) -> bool {
        self.own
            .iter()
            .any(|own| own.namespace == namespace && own.service == service)
    }

    fn has_foreign(&self, service: &str) -> bool {
        self.foreign.iter().any(|foreign| foreign.service == service)
    }

    /// For a name without a namespace.
    fn owns_all_named(&self, service: &str) -> bool {
        self.own.iter().any(|own| own.service == service) && !self.has_foreign(service)
    }
}

impl Record {
    /// `None` if the incident neither lies in the view's services nor affects them.
    pub fn for_view(&self, ownership: &Ownership) -> Option<Self> {
        let is_own = |one: &AffectedService| ownership.owns(&one.namespace, &one.service);
        let mut services = Vec::from_iter(self.services.iter().filter(|one| is_own(one)).cloned());
        let owns_cause = ownership.owns(&self.cause.namespace, &self.cause.service);
        if services.is_empty() && !owns_cause {
            return None;
        }
        let mut counted = self.services.iter().filter(|one| one.is_counted);
        let owns_counted = counted.all(is_own) && (owns_cause || !self.services.is_empty());
        let is_caller_of_cause = services.iter().any(|one| one.is_counted);
        // A database or a host sends no spans, so the view knows it from its own.
        let names_cause = owns_cause || (is_caller_of_cause && !ownership.has_foreign(&self.cause.service));
        let shows_texts = !ownership.hides_attributes;
        if let Some(nearest) = services.first_mut() {
            nearest.is_counted = true;
        }

        let mut cause = match names_cause && (owns_cause || shows_texts) {
            true => self.own_cause(owns_cause && shows_texts, owns_counted && shows_texts),
            false => symptom_of(&services[0]),
        };
        if owns_cause {
            cause.namespace.clone_from(&self.cause.namespace);
        }
        cause.environment.clone_from(&self.cause.environment);
        cause.since = self.cause.since;
        cause.until = self.cause.until;
        let is_shown = |name: &&String| **name == cause.service || ownership.owns_all_named(name);
        cause.path = self.cause.path.iter().filter(is_shown).cloned().collect();
        cause.filter = match services.first() {
            Some(nearest) => nearest.filter.clone(),
            None => all_of([service_is(&cause.service)]),
        };
        let examples = Vec::from_iter(self.examples.iter().filter_map(|example| own_part(example, ownership)));
        for example in &examples {
            let side = if example.is_affected {
                &mut cause.traces.new
            } else {
                &mut cause.traces.old
            };
            side.clone_from(&example.trace_id);
        }
        let mut timeline = self.timeline.clone();
        timeline.retain(|event| {
            let is_own_release = event.kind == EventKind::Release && ownership.owns(&event.namespace, &event.service);
            event.is_change_of_state() || (is_own_release && shows_texts)
        });
        let exception = self.exception.clone();

        let mut seen = Self {
            id: self.id.clone(),
            former_ids: self.former_ids.clone(),
            state: self.state,
            is_recovering: self.is_recovering,
            start: self.start,
            end: self.end,
            ending: self.ending,
            impact: Impact::of(&services, self.impact.until),
            chart: Chart::sum(services.iter().filter(|one| one.is_counted).map(|one| &one.chart)),
            exception: exception.filter(|one| shows_texts && ownership.owns(&one.namespace, &one.service)),
            is_scrubbed: self.is_scrubbed,
            source: None,
            cause,
            services,
            timeline,
            examples,
        };
        if owns_counted {
            seen.chart.clone_from(&self.chart);
            seen.impact.requests = self.impact.requests;
            seen.impact.affected = self.impact.affected;
            seen.impact.is_estimate |= self.impact.is_estimate;
            // Otherwise it is the filter of the cause, which may name any service.
            if !self.is_scrubbed && !self.services.is_empty() {
                seen.impact.filter.clone_from(&self.impact.filter);
            }
        }
        seen.complete();
        Some(seen)
    }

    /// The message, the effects and the inputs may quote any service of a trace, so they are left out.
    fn own_cause(&self, shows_places: bool, shows_texts: bool) -> Cause {
        let whole = &self.cause;
        let mut cause = Cause::default();
        cause.service.clone_from(&whole.service);
        cause.kind = whole.kind;
        cause.title.clone_from(&whole.title);
        cause.message.clone_from(&whole.title);
        cause.is_unattributed = whole.is_unattributed;
        if shows_places {
            cause.release.clone_from(&whole.release);
            cause.confined_to.clone_from(&whole.confined_to);
        }
        if shows_texts {
            cause.statement.clone_from(&whole.statement);
            cause.error_message.clone_from(&whole.error_message);
        }
        cause
    }
}

/// Stands in for a cause outside of the view.
fn symptom_of(nearest: &AffectedService) -> Cause {
    let mut cause = Cause::default();
    cause.service.clone_from(&nearest.service);
    cause.namespace.clone_from(&nearest.namespace);
    cause.kind = nearest.harm.kind();
    cause.title = nearest.harm.title(&nearest.service);
    cause.summary = "the root cause is unknown, or outside of your view".to_owned();
    cause.message = format!("{}; {}", cause.title, cause.summary);
    cause.is_unattributed = true;
    cause
}

/// `None` if the outline has no span of the view.
fn own_part(example: &Example, ownership: &Ownership) -> Option<Example> {
    let mut spans = example.spans.clone();
    spans.retain(|span| ownership.owns(&span.namespace, &span.service));
    let start = spans.first()?.offset_micros;
    spans.iter_mut().for_each(|span| span.offset_micros -= start);
    Some(Example {
        trace_id: example.trace_id.clone(),
        is_affected: example.is_affected,
        span_count: spans.len(),
        spans,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `secret-pay` fails, and so does its caller `web`. Every text that is not `web`'s own has the word `secret`.
    fn record() -> Record {
        let span = |service: &str, offset: u64| json!({"service": service, "name": service, "offsetMicros": offset});
        let record = json!({
            "id": "60-0", "start": 60,
            "cause": {
                "service": "secret-pay", "kind": "errors", "message": "secret", "title": "secret", "summary": "secret",
                "operation": "secret", "errorMessage": "secret", "release": "secret", "filter": "secret",
                "path": ["web", "secret-pay"], "effects": [{"service": "web", "message": "secret"}],
                "traces": {"new": "1", "old": "secret"},
            },
            "impact": {"requests": 90, "affected": 90, "until": 120, "filter": "secret"},
            "services": [
                {"service": "secret-pay", "isCounted": true, "requests": 90, "affected": 90, "filter": "secret"},
                {"service": "web", "harm": "failure", "requests": 50, "affected": 20, "filter": "of web"},
            ],
            "exception": {"service": "secret-pay", "message": "secret"},
            "timeline": [
                {"time": 50, "kind": "release", "name": "secret", "service": "secret-pay"},
                {"time": 70, "kind": "opened"},
                {"time": 71, "kind": "notifiedOpen", "name": "secret"},
            ],
            "examples": [
                {"traceId": "1", "isAffected": true, "spans": [span("web", 0), span("secret-pay", 5)]},
                {"traceId": "secret", "spans": [span("secret-pay", 0)]},
            ],
        });
        serde_json::from_value(record).unwrap()
    }

    fn owner_of(own: &str) -> Ownership {
        let named = |service: &str| ServiceName {
            namespace: String::new(),
            service: service.to_owned(),
        };
        let foreign = ["web", "secret-pay", "mail"].into_iter().filter(|name| *name != own);
        Ownership {
            own: [named(own)].into(),
            foreign: foreign.map(named).collect(),
            hides_attributes: false,
        }
    }

    #[test]
    fn a_caller_sees_its_own_impact_and_nothing_of_the_cause() {
        let seen = record().for_view(&owner_of("web")).unwrap();
        assert!(!json!(seen).to_string().contains("secret"), "{seen:?}");
        assert_eq!([seen.impact.requests, seen.impact.affected], [50, 20]);
        assert_eq!([seen.cause.service, seen.impact.filter], ["web", "of web"]);
    }

    #[test]
    fn the_owner_sees_the_cause_and_not_its_callers() {
        let seen = record().for_view(&owner_of("secret-pay")).unwrap();
        assert!(!json!(seen).to_string().contains("web"), "{seen:?}");
        assert_eq!(seen.exception, record().exception);
        assert_eq!(seen.impact.affected, 90);
    }

    #[test]
    fn an_estimated_impact_is_one_for_the_owner_too() {
        let mut record = record();
        record.impact.is_estimate = true;
        assert!(record.for_view(&owner_of("secret-pay")).unwrap().impact.is_estimate);
    }

    #[test]
    fn an_unaffected_team_sees_no_record() {
        assert_eq!(record().for_view(&owner_of("mail")), None);
    }
}
