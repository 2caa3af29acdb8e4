//! The dry run of classification rules: counts a sample of spans by the tenant's rules, and again by proposed ones. [`Report`] is
//! the JSON of `/api/classification/try`.

use std::collections::BTreeMap;
use std::sync::Arc;

use classifier::{Overrides, Peer, Role, Rules, peer_label};
use conventions::{OTHER, name_pattern};
use model::Scope;
use query::classification::ClassifiedTraces;
use query::source::ColumnRef;
use query::{Result, impl_codec};
use serde::{Deserialize, Serialize};

use crate::{Example, Matches};
use comparison::facts::text;

/// Further rows are added up as `{other}`.
const ROWS_MAX: usize = 10_000;
const REPORTED_MAX: usize = 200;
/// The memory of a row beside its texts.
const ROW_BYTES: usize = 192;

/// Spans as they were received, without sampling weights.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    pub count: u64,
    pub failed: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub before: Count,
    pub after: Count,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    pub service: String,
    /// A value of `span:role`.
    pub role: String,
    /// The operation, or the type and name of a call's peer. Empty in a total.
    pub name: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Row {
    #[serde(flatten)]
    pub key: Key,
    #[serde(flatten)]
    pub counts: Counts,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RuleMatches {
    /// The spans on which the rule has an effect.
    pub spans: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub example: Option<Example>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TriedRule {
    pub name: String,
    #[serde(flatten)]
    pub matched: RuleMatches,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The spans that were classified.
    pub spans: u64,
    /// Whether the window has more.
    pub is_sample: bool,
    pub rules: Vec<TriedRule>,
    /// By role, for each service with a change.
    pub totals: Vec<Row>,
    /// The operations and peers whose counts differ most.
    pub changes: Vec<Row>,
    /// The number of further changes.
    pub omitted: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Tallies {
    pub(crate) spans: u64,
    /// By the position of a proposed rule.
    matched: BTreeMap<usize, RuleMatches>,
    rows: BTreeMap<Key, Counts>,
}

impl_codec! {
    Count { count, failed }
    Counts { before, after }
    Key { service, role, name }
    RuleMatches { spans, example }
    Tallies { spans, matched, rows }
}

impl Count {
    fn add(&mut self, other: Self) {
        self.count += other.count;
        self.failed += other.failed;
    }
}

impl Counts {
    fn add(&mut self, other: Self) {
        self.before.add(other.before);
        self.after.add(other.after);
    }

    fn difference(&self) -> u64 {
        self.before.count.abs_diff(self.after.count) + self.before.failed.abs_diff(self.after.failed)
    }
}

impl RuleMatches {
    /// The least example is kept, so that the order of the chunks does not matter.
    fn add(&mut self, other: Self) {
        self.spans += other.spans;
        self.example = self.example.take().into_iter().chain(other.example).min();
    }
}

/// The rows in which a span counts: as a request or a health check, and as an edge of the map.
fn keys_of(classified: &ClassifiedTraces, row: u32, service: &str) -> impl Iterator<Item = Key> {
    let classifier = classified.classifier();
    let verdict = classified.verdict(row);
    let key = |service: &str, role: Role, name: String| Key {
        service: service.to_owned(),
        role: role.word().to_owned(),
        name: name_pattern(&name).filter(|_| role != Role::Call).unwrap_or(name),
    };
    let to_service = |callee: &str| format!("{} {callee}", Peer::Service.word());
    let served = matches!(verdict.role, Role::Request | Role::HealthCheck)
        .then(|| key(service, verdict.role, classified.operation(row).to_owned()));
    let called = verdict.call.map(|call| {
        let peer = peer_label(call.peer, classifier.text(call.name), classifier.text(call.detail));
        let name = match call.other.filter(|_| call.peer != Peer::Consumed) {
            Some(callee) => to_service(classifier.service_name(callee)),
            None => format!("{} {peer}", call.peer.word()),
        };
        key(service, Role::Call, name)
    });
    let caller = verdict.caller.filter(|_| verdict.stands_for_call);
    let answered = caller.map(|caller| key(classifier.service_name(caller), Role::Call, to_service(service)));
    [served, called, answered].into_iter().flatten()
}

impl Tallies {
    pub(crate) fn of(matches: &Matches<'_>, proposed: &Arc<Rules>) -> Result<Self> {
        let reader = &matches.reader;
        let mut rows = reader.rows_of(&matches.ordinals)?;
        rows.retain(|row| matches.is_match[*row as usize]);
        let services = reader.group(&[ColumnRef::Attribute(Scope::Resource, "service.name".into())], &rows)?;
        let names = Vec::from_iter(services.values.iter().map(|values| text(&values[0])));
        let mut found = Self {
            spans: rows.len() as u64,
            ..Self::default()
        };
        let mut count = |classified: &ClassifiedTraces, as_counts: fn(Count) -> Counts| {
            for row in &rows {
                let failed = classified.verdict(*row).failure.is_some().into();
                for key in keys_of(classified, *row, &names[services.of_row[*row as usize] as usize]) {
                    found.add(key, as_counts(Count { count: 1, failed }));
                }
            }
        };
        count(&reader.classify(&matches.ordinals)?, |before| Counts {
            before,
            ..Counts::default()
        });
        let classified = reader.classify_by(Arc::clone(proposed), &matches.ordinals)?;
        count(&classified, |after| Counts {
            after,
            ..Counts::default()
        });

        let traces = reader.traces()?;
        for row in rows {
            for rule in classified.classifier().own_rules(&classified.verdict(row)) {
                let matched = found.matched.entry(rule).or_default();
                matched.spans += 1;
                if matched.example.is_none() {
                    let trace = traces.ids[traces.ordinals[row as usize] as usize];
                    matched.example = Some(Example::new(trace, reader.span_id(row)?));
                }
            }
        }
        Ok(found)
    }

    fn add(&mut self, mut key: Key, counts: Counts) {
        if self.rows.len() >= ROWS_MAX && !self.rows.contains_key(&key) {
            OTHER.clone_into(&mut key.name);
        }
        if self.rows.len() >= 2 * ROWS_MAX && !self.rows.contains_key(&key) {
            OTHER.clone_into(&mut key.service);
        }
        self.rows.entry(key).or_default().add(counts);
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.spans += other.spans;
        for (rule, matched) in other.matched {
            self.matched.entry(rule).or_default().add(matched);
        }
        other.rows.into_iter().for_each(|(key, counts)| self.add(key, counts));
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.rows
            .keys()
            .map(|key| ROW_BYTES + key.service.len() + key.name.len())
            .sum()
    }

    pub(crate) fn report(mut self, proposed: &Overrides, is_sample: bool) -> Report {
        let mut totals = BTreeMap::<Key, Counts>::new();
        let mut changes = Vec::new();
        for (key, counts) in self.rows {
            totals
                .entry(Key {
                    name: String::new(),
                    ..key.clone()
                })
                .or_default()
                .add(counts);
            changes.extend((counts.difference() > 0).then_some(Row { key, counts }));
        }
        changes.sort_by_key(|row| std::cmp::Reverse(row.counts.difference()));
        let omitted = changes.len().saturating_sub(REPORTED_MAX);
        changes.truncate(REPORTED_MAX);
        changes.sort_by(|a, b| a.key.cmp(&b.key));
        totals.retain(|total, _| changes.iter().any(|row| row.key.service == total.service));
        let rules = proposed.rules.iter().enumerate().map(|(at, rule)| TriedRule {
            name: rule.name.clone(),
            matched: self.matched.remove(&at).unwrap_or_default(),
        });
        Report {
            spans: self.spans,
            is_sample,
            rules: rules.collect(),
            totals: totals.into_iter().map(|(key, counts)| Row { key, counts }).collect(),
            changes,
            omitted,
        }
    }
}

impl Report {
    /// The report for a terminal.
    pub fn lines(&self) -> Vec<String> {
        let sample = if self.is_sample { "a sample of " } else { "" };
        let mut lines = vec![format!("classified {sample}{} spans", self.spans)];
        if !self.rules.is_empty() {
            lines.extend([String::new(), format!("{:>8}  {:32}  rule", "spans", "example")]);
        }
        for TriedRule { name, matched } in &self.rules {
            let example = matched.example.as_ref().map_or("", |example| &example.trace);
            lines.push(format!("{:8}  {example:32}  {name}", matched.spans));
        }
        lines.push(String::new());
        if self.changes.is_empty() {
            lines.push("no count changes".to_owned());
            return lines;
        }
        lines.push(format!("{:>8}{:>8}{:>8}{:>8}", "before", "failed", "after", "failed"));
        for total in &self.totals {
            lines.push(total.line(&format!("{}: {}s", total.key.service, total.key.role.replace('_', " "))));
            let is_part = |row: &&Row| row.key.service == total.key.service && row.key.role == total.key.role;
            lines.extend(
                self.changes
                    .iter()
                    .filter(is_part)
                    .map(|row| row.line(&format!("  {}", row.key.name))),
            );
        }
        lines.extend((self.omitted > 0).then(|| format!("and {} smaller changes", self.omitted)));
        lines
    }
}

impl Row {
    fn line(&self, label: &str) -> String {
        let Counts { before, after } = self.counts;
        format!(
            "{:8}{:8}{:8}{:8}  {label}",
            before.count, before.failed, after.count, after.failed
        )
    }
}
