//! The rows of statements and of the slowest requests.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use comparison::conditions::{all_of, any_of, equals};
use counts::{Example, Key, Series, Service, Subject, Table};
use error_groups::{PeerChoice, is_of_endpoint};
use serde_json::{Value, json};

use super::requests::requests_among;
use super::rows::Writer;
use super::services::{Chosen, Namespaces, in_any_environment};

/// Keeps a statement's filter short enough for a URL. With more services it names none.
const NAMED_SERVICES_MAX: usize = 20;

fn example(span: Example) -> Value {
    json!({
        "traceID": span.trace.to_string(),
        "spanID": span.span.to_string(),
        "start": (span.start_unix_nanos / 1_000) as f64 / 1e6,
        "seconds": span.duration_nanos as f64 / 1e9,
    })
}

fn statement_id(subject: &Subject) -> Option<String> {
    (!subject.is_unlisted).then(|| format!("{:016x}", subject.statement_id))
}

impl Writer {
    /// A row for each statement, over the chosen services. The longest total time comes first.
    pub(super) fn statements(&mut self, table: &Table, chosen: Chosen<'_>, peer: Option<&PeerChoice>, limit: usize) {
        let is_chosen = |key: &Key| chosen.has(&key.service) && peer.is_none_or(|peer| peer.is_of(key));
        let mut callers = BTreeMap::<_, BTreeSet<Service>>::new();
        for key in table.keys().iter().filter(|key| is_chosen(key)) {
            let services = callers.entry(&key.subject).or_default();
            services.insert(in_any_environment(&key.service));
        }
        let statements = table.regroup(|key| {
            is_chosen(key).then(|| Key {
                subject: key.subject.clone(),
                ..Key::default()
            })
        });
        let with_details = |series| (series, Series::total(&series).details.unwrap_or_default());
        let mut ranked = Vec::from_iter(statements.series().map(with_details));
        ranked.sort_by_key(|(_, details)| Reverse(details.total_nanos));
        let nanos: u128 = ranked.iter().map(|(_, details)| u128::from(details.total_nanos)).sum();
        self.head["seconds"] = (nanos as f64 / 1e9).into();
        self.head["rowCount"] = ranked.len().into();
        let namespaces = Namespaces::of(table);
        for (series, details) in ranked.into_iter().take(if self.wants_rows { limit } else { 0 }) {
            let Some(subject) = &series.key.subject else { continue };
            let services = &callers[&series.key.subject];
            let id = statement_id(subject);
            let (_, mut row) = self.numbers(series);
            row["filter"] = all_of([
                (services.len() <= NAMED_SERVICES_MAX)
                    .then(|| any_of(services.iter().map(|one| namespaces.condition(one)))),
                Some(r#"span:role = "call""#.to_owned()),
                peer.map(PeerChoice::condition),
                Some(id.as_ref().map_or("span:statementID != nil".to_owned(), |id| {
                    equals("span:statementID", id)
                })),
            ])
            .into();
            row["statement"] = id.as_ref().map_or("{other}", |_| &subject.text).into();
            row["id"] = id.unwrap_or_default().into();
            row["services"] = json!(BTreeSet::from_iter(services.iter().map(Service::name)));
            row["seconds"] = (details.total_nanos as f64 / 1e9).into();
            if let Some(span) = details.slowest {
                row["slowest"] = example(span);
            }
            self.rows.push(row.to_string());
        }
    }

    /// The slowest request of each operation, the slowest first. A slow request makes its callers slow too, so each trace has one row.
    pub(super) fn slowest(&mut self, table: &Table, chosen: Chosen<'_>, operation: Option<&str>, limit: usize) {
        let is_chosen =
            |key: &Key| chosen.has(&key.service) && operation.is_none_or(|name| is_of_endpoint(&key.name, name));
        let operations = requests_among(table, is_chosen).regroup(|key| {
            Some(Key {
                service: in_any_environment(&key.service),
                name: key.name.clone(),
                ..Key::default()
            })
        });
        let series = operations.series();
        let mut ranked =
            Vec::from_iter(series.filter_map(|series| Some((series.total().details?.slowest?, series.key))));
        ranked.sort_by_key(|(span, _)| Reverse((span.duration_nanos, *span)));
        let mut traces = BTreeSet::new();
        let distinct = ranked.into_iter().filter(|(span, _)| traces.insert(span.trace));
        for (span, key) in distinct.take(if self.wants_rows { limit } else { 0 }) {
            let mut row = example(span);
            row["service"] = key.service.name().into();
            row["namespace"] = key.service.namespace().into();
            row["operation"] = json!(*key.name);
            self.rows.push(row.to_string());
        }
    }
}
