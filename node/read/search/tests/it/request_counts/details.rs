//! The naive evaluator for errors, statements and the slowest requests, and the tests of what thinning and views leave of them.

use std::sync::Arc;

use classifier::origins::{Outcome, Reason, attribute_errors};
use classifier::{Classifier, Entry, Role, SpanClassification};
use counts::{Breakdown, Counts, Details, Example, Key, Peer, Plan, SpanTally, Subject, Table, Text};
use fingerprint::{ErrorTexts, StatementTexts};
use model::SpanId;
use model::weight::ONE;
use query::view::View;
use shard::compaction::Rewrite;

use super::{
    CLIENT, CONSUMER, Sent, classified, count, flushed, has_callees_on_both_sides, listed, plan, rewrite, server,
};
use crate::fixture::{Fixture, trace_id};

fn detailed(plan: &Plan) -> Plan {
    Plan {
        breakdowns: Breakdown::DETAILED.into(),
        ..plan.clone()
    }
}

impl Sent {
    fn example(&self) -> Example {
        Example {
            start_unix_nanos: self.start(),
            trace: trace_id(self.trace),
            span: SpanId([self.id; 8]),
            duration_nanos: self.nanos.cast_unsigned(),
        }
    }

    fn weight(&self) -> u64 {
        if self.trace == 1 { 4 * ONE } else { ONE }
    }

    fn value_of(&self, keys: &[&str]) -> &str {
        if keys.contains(&self.attribute.0) {
            self.attribute.1
        } else {
            ""
        }
    }

    fn error_texts(&self) -> ErrorTexts<'_> {
        ErrorTexts {
            http_status: self.value_of(&["http.status_code"]),
            status_message: if self.is_error { self.message } else { "" },
            ..ErrorTexts::default()
        }
    }

    fn statement(&self) -> String {
        StatementTexts::new([self.value_of(&["db.statement", "db.query.text"]), "", ""]).fingerprint()
    }
}

/// Classified spans in which parents precede their children.
struct Traces<'a> {
    classifier: Classifier,
    spans: Vec<(&'a Sent, SpanClassification)>,
}

impl<'a> Traces<'a> {
    fn of(spans: &[&'a Sent]) -> Self {
        let mut classifier = Classifier::new(Arc::default());
        let spans = classified(spans, &mut classifier);
        Self { classifier, spans }
    }

    fn text(&self, number: u32) -> Text {
        Text::clone(self.classifier.text(number))
    }

    fn parent(&self, at: usize) -> Option<usize> {
        let own = self.spans[at].0;
        let is_parent = |(span, _): &(&Sent, SpanClassification)| span.trace == own.trace && span.id == own.parent;
        self.spans.iter().position(is_parent)
    }

    fn local_parent(&self, at: usize) -> Option<usize> {
        self.parent(at)
            .filter(|parent| self.spans[*parent].0.service == self.spans[at].0.service)
    }

    fn request(&self, at: usize) -> Option<usize> {
        match self.spans[at].1.role {
            Role::Request | Role::HealthCheck => Some(at),
            _ => self.request(self.local_parent(at)?),
        }
    }

    fn outcome(&self, at: usize) -> Outcome {
        let (span, verdict) = self.spans[at];
        Outcome {
            parent: self.parent(at).map(|parent| parent as u32),
            has_local_parent: self.local_parent(at).is_some(),
            reason: Reason::of(&span.error_texts()).filter(|_| verdict.may_tell_error()),
            ..Outcome::of(&verdict)
        }
    }

    /// By span: the key of its error, if that is counted.
    fn errors(&self) -> Vec<Option<Key>> {
        let outcomes = Vec::from_iter((0..self.spans.len()).map(|at| self.outcome(at)));
        let attributions = attribute_errors(&outcomes);
        let key = |(at, attribution): (usize, &classifier::origins::Attribution)| {
            let (span, verdict) = self.spans[at];
            let is_request = verdict.role == Role::Request;
            verdict.failure?;
            (attribution.origin.is_some() || is_request || verdict.call.is_some()).then_some(())?;
            let texts = self.spans[attribution.described_by as usize].0.error_texts();
            let subject = Subject {
                text: texts.fingerprint().into(),
                span_name: if is_request && texts.tells_reason() {
                    ""
                } else {
                    span.name
                }
                .into(),
                operation: self.text(
                    self.request(at)
                        .map_or(0, |request| self.spans[request].1.operation.text),
                ),
                origin: attribution.origin,
                is_request,
                ..Subject::default()
            };
            let has_peer = |call: &classifier::Call| match call.peer {
                Peer::Unnamed => false,
                Peer::Consumed => true,
                _ => call.other.is_none(),
            };
            let mut call = verdict.call.filter(has_peer).unwrap_or_default();
            if call.peer == Peer::Consumed && call.detail != 0 {
                call.name = std::mem::take(&mut call.detail);
            }
            let failed_request = self.request(at).filter(|request| {
                let (own, verdict) = (attributions[*request], self.spans[*request].1);
                let is_unexplained = own.described_by as usize == *request && own.origin.is_none();
                verdict.role == Role::Request
                    && verdict.failure.is_some()
                    && (is_unexplained || own.described_by == attribution.described_by)
            });
            Some(Key {
                service: span.service(),
                peer: call.peer,
                name: self.text(call.name),
                detail: self.text(call.detail),
                kind: failed_request.map_or(0, |request| self.spans[request].0.kind.max(1)),
                subject: Some(Arc::new(subject)),
                ..Key::default()
            })
        };
        attributions.iter().enumerate().map(key).collect()
    }

    fn statement(&self, at: usize) -> Option<Key> {
        let (span, verdict) = self.spans[at];
        let lender = verdict.statement_at.map(|other| self.spans[other as usize].0);
        let mut texts = [span].into_iter().chain(lender).map(Sent::statement);
        let text = texts.find(|text| !text.is_empty() && verdict.role == Role::Call)?;
        let call = verdict
            .call
            .filter(|call| call.peer == Peer::Database)
            .unwrap_or_default();
        let subject = Subject {
            statement_id: fingerprint::id(&text),
            text: text.into(),
            ..Subject::default()
        };
        Some(Key {
            service: span.service(),
            peer: call.peer,
            name: self.text(call.name),
            detail: self.text(call.detail),
            subject: Some(Arc::new(subject)),
            ..Key::default()
        })
    }

    fn counts(&self, step_minutes: u32, has_view: bool) -> Counts {
        let mut cells: [Vec<_>; Breakdown::COUNT] = Default::default();
        for (at, error) in self.errors().into_iter().enumerate() {
            let (span, verdict) = self.spans[at];
            let mut add = |breakdown: Breakdown, key: Option<Key>, nanos, has_failed, details| {
                let tally = SpanTally {
                    details: Some(Box::new(details)),
                    ..SpanTally::of(nanos, has_failed, span.weight())
                };
                let key = key.filter(|_| !span.is_running);
                cells[breakdown as usize].extend(key.map(|key| (key, span.minute / step_minutes, tally)));
            };
            let own = Key {
                service: span.service(),
                ..Key::default()
            };
            let activity = (verdict.may_be_request() || verdict.role == Role::Call).then(|| Key {
                detail: format!("v{}", span.trace).into(),
                ..own.clone()
            });
            add(
                Breakdown::Errors,
                activity,
                0,
                false,
                Details::of_activity(span.start()),
            );
            let of_error = Details::of_error(span.example(), format!("v{}", span.trace).into());
            add(Breakdown::Errors, error, 0, true, of_error);
            let of_statement = Details::of_statement(span.example(), span.weight());
            let has_failed = verdict.has_own_failure();
            add(
                Breakdown::Statements,
                self.statement(at),
                span.nanos,
                has_failed,
                of_statement,
            );
            let is_request = verdict.role == Role::Request || (has_view && verdict.entry == Some(Entry::Orphan));
            let request = is_request.then(|| Key {
                name: self.text(verdict.operation.text),
                kind: if verdict.call.is_some() || verdict.is_detached {
                    CONSUMER
                } else {
                    span.kind
                },
                is_orphan: verdict.role != Role::Request,
                ..own
            });
            add(
                Breakdown::Slowest,
                request,
                0,
                false,
                Details::of_request(span.example()),
            );
        }
        Counts {
            tables: cells.map(Table::from_iter),
            ..Counts::default()
        }
    }

    /// Whether the stored keys tell the errors of the views, which show the services 0 and 1. They cannot if a failed span depends on
    /// two other services, or if it is a request only because of a foreign parent.
    fn are_errors_exact_in_view(&self) -> bool {
        (0..self.spans.len()).all(|at| {
            let (span, verdict) = self.spans[at];
            let is_below =
                |other: &usize| std::iter::successors(Some(*other), |one| self.parent(*one)).any(|one| one == at);
            let consumed_from = verdict.call.and_then(|call| call.other).map(|other| other as u8);
            let services = (0..self.spans.len())
                .filter(is_below)
                .map(|other| self.spans[other].0.service);
            let mut others = Vec::from_iter(services.chain(consumed_from).filter(|service| *service != span.service));
            others.sort_unstable();
            others.dedup();
            let has_foreign_parent = self.parent(at).is_some_and(|parent| self.spans[parent].0.service == 2);
            let is_presumed = has_foreign_parent && span.service < 2 && span.kind == 1;
            !is_presumed && (verdict.failure.is_none() || others.len() < 2)
        })
    }

    /// A consumer's key has one other service, which is the failed callee in place of the producer if there are both.
    fn has_consumer_between_services(&self) -> bool {
        self.spans.iter().any(|(_, verdict)| {
            let renamed = verdict
                .call
                .filter(|call| call.peer == Peer::Consumed && call.detail != 0);
            renamed.is_some() && verdict.failure.is_some()
        })
    }
}

/// Compares the detailed tables under the fixture's view with the naive evaluator's.
pub(super) async fn check(fixture: &Fixture, spans: &[Sent], plan: &Plan) {
    let has_view = fixture.view.is_some();
    let all = Traces::of(&Vec::from_iter(spans));
    let shown = Traces::of(&Vec::from_iter(
        spans.iter().filter(|span| !has_view || span.service < 2),
    ));
    let mut expected = shown.counts(plan.step_minutes, has_view);
    let (mut found, stats) = count(fixture, detailed(plan)).await;
    for counts in [&mut found, &mut expected] {
        let errors = &mut counts[Breakdown::Errors];
        if has_view && (!all.are_errors_exact_in_view() || has_callees_on_both_sides(spans)) {
            *errors = errors.regroup(|key| key.subject.is_none().then(|| key.clone()));
        } else if all.has_consumer_between_services() {
            *errors = errors.regroup(|key| {
                Some(Key {
                    name: Text::default(),
                    ..key.clone()
                })
            });
        }
    }
    assert_eq!(listed(&found), listed(&expected), "{:?} {plan:?}", fixture.view);
    assert_eq!(stats.missing, Vec::<String>::new());
}

/// Compares detailed tables with the naive evaluator's, without the examples and times that a correction cannot subtract.
pub(super) fn check_numbers(mut found: Counts, spans: &[Sent], step_minutes: u32) {
    let all = Traces::of(&Vec::from_iter(spans));
    let mut expected = all.counts(step_minutes, false);
    for table in found.tables.iter_mut().chain(&mut expected.tables) {
        let mut cells = Vec::new();
        for series in table.series() {
            let mut key = series.key.clone();
            if all.has_consumer_between_services() && key.subject.is_some() {
                key.name = Text::default();
            }
            for (step, mut tally) in series.points() {
                tally.details = Some(Box::new(Details {
                    total_nanos: tally.details.as_ref().map_or(0, |details| details.total_nanos),
                    ..Details::default()
                }));
                cells.push((key.clone(), step, tally));
            }
        }
        *table = Table::from_iter(cells);
    }
    assert_eq!(listed(&found), listed(&expected));
}

fn failed(trace: u8, message: &'static str) -> Sent {
    Sent {
        is_error: true,
        message,
        ..server(trace, 1, "GET /cart")
    }
}

fn query(trace: u8, statement: &'static str) -> Sent {
    Sent {
        kind: CLIENT,
        attribute: ("db.statement", statement),
        ..server(trace, 2, "query")
    }
}

/// Each subject's text and spans, and the traces of its examples.
fn subjects(table: &Table) -> Vec<String> {
    let line = |series: counts::Series<'_>| {
        let subject = series.key.subject.as_ref()?;
        let total = series.total();
        let details = total.details?;
        let examples = [details.earliest, details.latest, details.slowest]
            .into_iter()
            .flatten();
        let traces = Vec::from_iter(examples.filter_map(|span| (0..9).find(|trace| trace_id(*trace) == span.trace)));
        let release = details.seen.map(|seen| seen.first_release).unwrap_or_default();
        let text = if subject.is_unlisted { "unlisted" } else { &subject.text };
        Some(format!("{text} {} {traces:?} {release}", total.spans))
    };
    table.series().filter_map(line).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn thinning_and_erasure_leave_only_the_texts_and_ids_of_remaining_spans() {
    let first = Sent {
        minute: 1,
        ..failed(2, "disk full")
    };
    let spans = [
        [failed(0, "disk full"), query(0, "COMMIT")],
        [first, query(2, "COMMIT")],
        [failed(3, "Ann is unknown"), query(3, "CALL ann")],
        [failed(4, "Bob is unknown"), query(4, "CALL bob")],
    ];
    let mut fixture = flushed(spans.as_flattened()).await;
    let keeps = Arc::new(|trace: &_| [trace_id(0), trace_id(4)].contains(trace));
    rewrite(&fixture, Rewrite::Thin { keeps }).await;
    let (counts, stats) = count(&fixture, detailed(&plan(60))).await;
    let errors = ["unlisted 1 [] ", "Bob is unknown 1 [4, 4] v4", "disk full 2 [0, 0] "];
    assert_eq!(subjects(&counts[Breakdown::Errors]), errors);
    assert_eq!(
        subjects(&counts[Breakdown::Statements]),
        ["unlisted 1 [] ", "CALL bob 1 [4] ", "COMMIT 2 [0] "]
    );
    assert!(stats.missing[0].contains("thinned"));

    fixture.hidden = [trace_id(4)].into();
    let (counts, _) = count(&fixture, detailed(&plan(60))).await;
    assert_eq!(subjects(&counts[Breakdown::Errors]), ["unlisted 4 [] "]);
    assert_eq!(
        counts[Breakdown::Slowest].series().next().unwrap().total().details,
        Some(Box::default())
    );

    let erasure = Rewrite::Erase {
        keeps: Arc::new(|trace| *trace != trace_id(4)),
        forgets: Arc::new(|_| false),
    };
    rewrite(&fixture, erasure).await;
    fixture.hidden = Arc::default();
    let (counts, _) = count(&fixture, detailed(&plan(60))).await;
    assert_eq!(
        subjects(&counts[Breakdown::Errors]),
        ["unlisted 2 [] ", "disk full 2 [0, 0] "]
    );
    assert_eq!(
        subjects(&counts[Breakdown::Statements]),
        ["unlisted 2 [] ", "COMMIT 2 [0] "]
    );
    let slowest = counts[Breakdown::Slowest].series().next().unwrap().total();
    assert_eq!(slowest.details.unwrap().slowest.unwrap().trace, trace_id(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_text_that_a_view_hides_is_in_no_subject() {
    let with_message = Sent {
        attribute: ("error.message", "Ann is unknown"),
        ..failed(0, "")
    };
    let mut fixture = flushed(&[with_message, query(0, "COMMIT")]).await;
    for (hidden, expected) in [
        ("other", &["Ann is unknown 1 [0, 0] v0", "COMMIT 1 [0] "][..]),
        ("error.*", &[" 1 [0, 0] v0", "COMMIT 1 [0] "]),
        ("service.version", &["Ann is unknown 1 [0, 0] ", "COMMIT 1 [0] "]),
        ("db.statement", &["Ann is unknown 1 [0, 0] v0"]),
    ] {
        let view = View::new(vec![("{ }".to_owned(), vec![hidden.to_owned()])]);
        fixture.view = Some(Arc::new(view.unwrap()));
        let (counts, _) = count(&fixture, detailed(&plan(1))).await;
        let found = [Breakdown::Errors, Breakdown::Statements].map(|one| subjects(&counts[one]));
        assert_eq!(found.concat(), expected, "{hidden}");
    }
}
