//! The instrumentation check: counts the common mistakes in spans, by service and name. [`Report`] is the JSON of `/api/instrumentation`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use classifier::{Role, SERVER};
use conventions::{is_generic_name, name_pattern};
use model::Scope;
use query::source::ColumnRef;
use query::trace_reader::NONE;
use query::value::Static;
use query::view::FOREIGN_SCOPE;
use query::{Result, impl_codec, impl_enum_codec};
use serde::{Deserialize, Serialize};

use crate::{Example, Matches};
use comparison::MINUTE;
use comparison::facts::text;

/// The most frequent findings are kept.
const TALLIES_MAX: usize = 4000;
const REPORTED_MAX: usize = 200;
/// Fewer names with one pattern may be fixed ones, such as `GET /api/1/` and `GET /api/2/`.
const NAMES_MIN: usize = 5;
/// Parents end after their children, and wait in their exporters.
const PARENT_DELAY: u64 = MINUTE;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mistake {
    UnknownService,
    MissingParent,
    IdInName,
    GenericName,
    Duplicate,
}

impl Mistake {
    fn title(self) -> &'static str {
        match self {
            Self::UnknownService => "Service without a name",
            Self::MissingParent => "Missing parent spans",
            Self::IdInName => "IDs in span names",
            Self::GenericName => "Endpoints without a route",
            Self::Duplicate => "Duplicate instrumentation",
        }
    }

    fn fix(self) -> &'static str {
        match self {
            Self::UnknownService => "Set the environment variable OTEL_SERVICE_NAME for this process.",
            Self::MissingParent => {
                "The parent of these spans has not arrived. Check that the caller or proxy exports its spans, that it flushes them \
                 before it exits, and that all services use a parent-based sampler."
            }
            Self::IdInName => "Name the span after the route or operation, and put the ID into an attribute.",
            Self::GenericName => {
                "Add the instrumentation for the web framework or router. It sets http.route and adds the route to the name."
            }
            Self::Duplicate => {
                "One operation is recorded twice. Vivace stores both spans, and counts both if they are in separate traces. Turn off \
                 one of the two libraries, or give its spans the role detail with a classification rule."
            }
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The spans that were checked.
    pub spans: u64,
    /// Whether the window has more.
    pub is_sample: bool,
    /// By mistake, and then by descending count.
    pub findings: Vec<Finding>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Finding {
    pub mistake: Mistake,
    pub title: String,
    pub service: String,
    /// A span's name or its pattern; of a duplicate, the two libraries.
    pub subject: String,
    pub spans: u64,
    pub example: Example,
    pub fix: String,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    mistake: Mistake,
    service: String,
    subject: String,
}

#[derive(Debug)]
struct MistakeTally {
    spans: u64,
    /// The least, so that the order of the chunks does not matter.
    example: Example,
    /// Up to [`NAMES_MIN`].
    names: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Tallies {
    pub(crate) spans: u64,
    tallies: BTreeMap<Key, MistakeTally>,
}

impl_enum_codec! { Mistake { 0: UnknownService, 1: MissingParent, 2: IdInName, 3: GenericName, 4: Duplicate } }
impl_codec! {
    Key { mistake, service, subject }
    MistakeTally { spans, example, names }
    Tallies { spans, tallies }
}

/// The texts that many spans share.
struct Identity {
    service: String,
    library: String,
    name: String,
    pattern: Option<String>,
}

impl Identity {
    fn library_or_name(&self) -> &str {
        if self.library.is_empty() {
            &self.name
        } else {
            &self.library
        }
    }
}

/// The handler of a message, with a link to its sender. The fields are in the order by which [`outer_layers`] sorts.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkedRequest<'a> {
    /// A number for the trace that it links to.
    pub link: u32,
    pub service: &'a str,
    pub start_unix_nanos: u64,
    pub end_unix_nanos: Reverse<u64>,
    pub library: &'a str,
    pub trace: u32,
    pub row: u32,
}

/// By row: the request of another library, in another trace, that encloses it and has the same sender. The classifier sees one
/// trace at a time, so it counts both. Only pairs within one chunk are found.
pub fn outer_layers(mut requests: Vec<LinkedRequest<'_>>) -> BTreeMap<u32, u32> {
    requests.sort_unstable();
    let pairs = requests.iter().zip(requests.iter().skip(1)).filter(|(outer, inner)| {
        let has_same_sender = outer.link == inner.link && outer.service == inner.service;
        let encloses = inner.end_unix_nanos.0 <= outer.end_unix_nanos.0;
        has_same_sender && encloses && outer.library != inner.library && outer.trace != inner.trace
    });
    pairs.map(|(outer, inner)| (inner.row, outer.row)).collect()
}

impl Tallies {
    pub(crate) fn of(matches: &Matches<'_>, now_unix_nanos: u64) -> Result<Self> {
        let reader = &matches.reader;
        let classified = reader.classify(&matches.ordinals)?;
        let columns = [
            ColumnRef::Attribute(Scope::Resource, "service.name".into()),
            ColumnRef::InstrumentationName,
            ColumnRef::Name,
        ];
        let groups = reader.group(&columns, &Vec::from_iter(0..matches.is_match.len() as u32))?;
        let identities = Vec::from_iter(groups.values.iter().map(|values| {
            let name = text(&values[2]);
            Identity {
                service: text(&values[0]),
                library: text(&values[1]),
                pattern: name_pattern(&name),
                name,
            }
        }));
        let identity_of = |row: usize| &identities[groups.of_row[row] as usize];
        let kinds = reader.numbers(&ColumnRef::Kind)?;
        let starts = reader.numbers(&ColumnRef::Start)?;
        let durations = reader.numbers(&ColumnRef::Duration)?;

        let is_message = |row: &u32| {
            let verdict = classified.verdict(*row);
            verdict.role == Role::Request && verdict.call.is_some()
        };
        let messages = Vec::from_iter(reader.rows_of(&matches.ordinals)?.into_iter().filter(is_message));
        let links = reader.group(&[ColumnRef::LinkTraceId], &messages)?;
        let traces = reader.traces()?;
        let linked = messages.iter().filter_map(|&row| {
            let at = row as usize;
            let link = links.of_row[at];
            (links.values[link as usize][0] != Static::Nil).then(|| LinkedRequest {
                link,
                service: &identity_of(at).service,
                start_unix_nanos: starts[at],
                end_unix_nanos: Reverse(starts[at].saturating_add(durations[at])),
                library: &identity_of(at).library,
                trace: traces.ordinals[at],
                row,
            })
        });
        let in_other_traces = outer_layers(linked.collect());

        let mut found = Self::default();
        let mut spans = Vec::new();
        for ordinal in &matches.ordinals {
            reader.tree(*ordinal, &mut spans)?;
            let trace = reader.traces()?.ids[*ordinal as usize];
            for span in &spans {
                let row = span.row as usize;
                let own = identity_of(row);
                if !matches.is_match[row] || own.library == FOREIGN_SCOPE {
                    continue;
                }
                found.spans += 1;
                let mut note = |mistake, subject: &str| -> Result<()> {
                    let key = Key {
                        mistake,
                        service: own.service.clone(),
                        subject: subject.to_owned(),
                    };
                    found.add(
                        key,
                        MistakeTally {
                            spans: 1,
                            example: Example::new(trace, reader.span_id(span.row)?),
                            names: [own.name.clone()].into(),
                        },
                    );
                    Ok(())
                };
                if own.service.is_empty() || own.service.starts_with("unknown_service") {
                    note(Mistake::UnknownService, "")?;
                }
                let is_settled =
                    starts[row].saturating_add(durations[row]) < now_unix_nanos.saturating_sub(PARENT_DELAY);
                if span.parent == NONE && is_settled && !reader.is_root(span.row)? {
                    note(Mistake::MissingParent, own.pattern.as_ref().unwrap_or(&own.name))?;
                }
                if let Some(pattern) = &own.pattern {
                    note(Mistake::IdInName, pattern)?;
                }
                let is_served = kinds[row] == u64::from(SERVER) && classified.verdict(span.row).role == Role::Request;
                if is_served && is_generic_name(classified.operation(span.row)) {
                    note(Mistake::GenericName, &own.name)?;
                }
                let both = |outer: u32| {
                    [identity_of(outer as usize), own]
                        .map(Identity::library_or_name)
                        .join(" and ")
                };
                if let Some(outer) = classified
                    .outer_layer(span.row)
                    .filter(|_| classified.verdict(span.row).is_duplicate)
                {
                    note(Mistake::Duplicate, &both(outer))?;
                }
                if let Some(outer) = in_other_traces.get(&span.row) {
                    note(Mistake::Duplicate, &format!("{}, in separate traces", both(*outer)))?;
                }
            }
        }
        Ok(found)
    }

    fn add(&mut self, key: Key, mut tally: MistakeTally) {
        if let Some(known) = self.tallies.remove(&key) {
            tally.spans += known.spans;
            tally.example = tally.example.min(known.example);
            tally.names = tally.names.union(&known.names).take(NAMES_MIN).cloned().collect();
        }
        self.tallies.insert(key, tally);
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.spans += other.spans;
        other.tallies.into_iter().for_each(|(key, tally)| self.add(key, tally));
        if self.tallies.len() > TALLIES_MAX {
            self.keep_most_frequent(TALLIES_MAX / 2);
        }
    }

    /// Each kind of mistake has an equal share, so that a common one hides no other.
    fn keep_most_frequent(&mut self, count: usize) {
        let mut all = Vec::from_iter(std::mem::take(&mut self.tallies));
        all.sort_by_key(|(_, tally)| Reverse(tally.spans));
        let kinds = BTreeSet::from_iter(all.iter().map(|(key, _)| key.mistake)).len();
        let mut kept = BTreeMap::<Mistake, usize>::new();
        all.retain(|(key, _)| *kept.entry(key.mistake).and_modify(|kept| *kept += 1).or_default() < count / kinds);
        self.tallies.extend(all);
    }

    pub(crate) fn report(mut self, is_sample: bool) -> Report {
        self.tallies
            .retain(|key, tally| key.mistake != Mistake::IdInName || tally.names.len() >= NAMES_MIN);
        self.keep_most_frequent(REPORTED_MAX);
        let mut findings = Vec::from_iter(self.tallies.into_iter().map(
            |(
                Key {
                    mistake,
                    service,
                    subject,
                },
                tally,
            )| Finding {
                mistake,
                title: mistake.title().to_owned(),
                service,
                subject,
                spans: tally.spans,
                example: tally.example,
                fix: mistake.fix().to_owned(),
            },
        ));
        findings.sort_by_key(|finding| (finding.mistake, Reverse(finding.spans)));
        Report {
            spans: self.spans,
            is_sample,
            findings,
        }
    }
}

impl Report {
    /// The report for a terminal or a language model.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!(
            "{} in {}{} spans",
            if self.findings.is_empty() {
                "no problems"
            } else {
                "problems"
            },
            if self.is_sample { "a sample of " } else { "" },
            self.spans
        )];
        for findings in self.findings.chunk_by(|a, b| a.mistake == b.mistake) {
            lines.extend([String::new(), format!("{}. {}", findings[0].title, findings[0].fix)]);
            lines.extend(findings.iter().map(|one| {
                format!(
                    "{:8}  {}  {}  {}",
                    one.spans, one.example.trace, one.service, one.subject
                )
            }));
        }
        lines
    }
}
