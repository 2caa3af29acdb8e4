//! The details behind a difference: its statement, its error as it was written, and the inputs that go with it.
//!
//! Reading statements and attributes costs more than all other facts together. So they are read in a second scan, only after a
//! difference was found, and only for the few traces of its [`Clue`].

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::{HashMap, HashSet};
use model::TraceId;

use crate::answer::{Answer, Outcome};
use crate::facts::{Fact, Measure, Operation, Request, Requests};
use crate::findings::{Effect, number};
use crate::scan::{Sample, Scan};
use crate::statistics::{Count, fisher};
use crate::templates::masked_message;

/// The differences of one answer that get details.
pub const CLUES_MAX: usize = 3;
/// The traces of each group of a clue.
const TRACES_MAX: usize = 120;
/// The significance level of all inputs together.
const LEVEL: f64 = 0.001;
/// Affected requests share a value if this part of them has it.
const SHARED: f64 = 0.8;
/// A value floods a service if this part of its requests has it.
const FLOODING: f64 = 0.15;
/// The other side has at most this part of that share.
const CONTRAST: f64 = 0.25;
const INPUTS_MAX: usize = 2;

/// A difference, and the traces to read for its details.
#[derive(Debug, Clone, PartialEq)]
pub struct Clue {
    operation: Operation,
    fact: Fact,
    /// The traces that reach the limit, and the other new ones of the operation.
    affected: Vec<TraceId>,
    spared: Vec<TraceId>,
    /// The old traces of the operation.
    usual: Vec<TraceId>,
    /// The old and the new traces that ask the cause's service.
    load: [Vec<TraceId>; 2],
}

#[derive(Debug, Default)]
pub struct Details {
    pub statement: Option<String>,
    pub error: Option<String>,
    /// Values by their keys.
    pub inputs: BTreeMap<String, String>,
    /// The inputs with their shares, in words; empty if there are none.
    pub inputs_text: String,
}

/// Blocks are sorted by trace id, so the smallest ids are a fair sample from few row groups.
fn smallest(traces: impl Iterator<Item = TraceId>) -> Vec<TraceId> {
    Vec::from_iter(BTreeSet::from_iter(traces).into_iter().take(TRACES_MAX))
}

impl Clue {
    pub fn of(effect: &Effect<'_>) -> Self {
        let difference = &effect.difference;
        let trace = |at: usize| difference.table.requests[at].trace;
        let spared = difference
            .new_rows
            .clone()
            .filter(|at| effect.hits.binary_search(at).is_err());
        Self {
            operation: difference.table.operation.clone(),
            fact: effect.fact.clone(),
            affected: smallest(effect.hits.iter().copied().map(trace)),
            spared: smallest(spared.map(trace)),
            usual: smallest(difference.old_rows.clone().map(trace)),
            load: Default::default(),
        }
    }

    pub fn with_load(self, load: [impl Iterator<Item = TraceId>; 2]) -> Self {
        Self {
            load: load.map(smallest),
            ..self
        }
    }

    /// The scans that read the details of `clues`, from the scans that found them.
    pub fn scans<'a>(clues: impl Iterator<Item = &'a Self>, scans: &[Scan]) -> Vec<Scan> {
        let groups = |clue: &'a Self| [&clue.affected, &clue.spared, &clue.usual, &clue.load[0], &clue.load[1]];
        let traces = Vec::from_iter(BTreeSet::from_iter(clues.flat_map(groups).flatten().copied()));
        let scans = scans.iter().filter(|_| !traces.is_empty());
        scans.map(|scan| scan.for_details(&traces)).collect()
    }

    /// From the sample of [`Clue::scans`].
    pub fn details(&self, sample: &Sample) -> Details {
        let all = &sample.requests;
        let rows = |traces: &[TraceId]| {
            let is_wanted =
                |row: &&Request| traces.binary_search(&row.trace).is_ok() && *all.operation_of(row) == self.operation;
            Vec::from_iter(all.rows.iter().filter(is_wanted))
        };
        let (affected, mut details) = (rows(&self.affected), Details::default());
        match self.fact.measure() {
            Measure::Error => {
                if let Some(Fact::Example { statement, message, .. }) = self.example(all, &affected) {
                    details.error = Some(message.clone());
                    details.statement = Some(statement.clone()).filter(|statement| !statement.is_empty());
                }
            }
            Measure::Time | Measure::Calls => details.statement = self.statement(all, [&rows(&self.usual), &affected]),
            _ => {}
        }
        details
            .statement
            .take_if(|statement| statement.trim_end_matches(['?', ' ']) == self.fact.name());
        let inputs = Inputs::of(sample);
        let shared = inputs.outstanding([&self.spared, &self.affected], SHARED);
        let (words, found) = match shared.is_empty() {
            false => (["the affected requests", "and {} % of the others"], shared),
            true => (
                ["all requests", "instead of {} %"],
                inputs.outstanding([&self.load[0], &self.load[1]], FLOODING),
            ),
        };
        if let Some((_, shares)) = found.first() {
            let [old, new] = shares.map(|share| number(share * 100.0));
            let pairs = Vec::from_iter(
                found
                    .iter()
                    .map(|(fact, _)| format!("{}={}", fact.name(), fact.detail())),
            );
            details.inputs_text = format!(
                "{} in {new} % of {} {}",
                pairs.join(" and "),
                words[0],
                words[1].replace("{}", &old)
            );
        }
        details.inputs = found
            .iter()
            .map(|(fact, _)| (fact.name().to_owned(), fact.detail().to_owned()))
            .collect();
        details
    }

    /// One error of the kind that most affected requests have in the span.
    fn example<'a>(&self, all: &'a Requests, affected: &[&Request]) -> Option<&'a Fact> {
        let examples = affected.iter().flat_map(|row| all.facts_of(row, Measure::Example));
        let mut kinds: BTreeMap<String, Vec<&Fact>> = BTreeMap::new();
        for (fact, _) in examples.filter(|(fact, _)| fact.name() == self.fact.name()) {
            kinds.entry(masked_message(fact.detail())).or_default().push(fact);
        }
        // A span of one name may fail in several ways, of which the fact is one.
        let ending = masked_message(self.fact.detail().rsplit(": ").next().unwrap_or_default());
        let best = kinds
            .into_iter()
            .max_by_key(|(kind, facts)| (kind.contains(&ending), facts.len()));
        best?.1.into_iter().min()
    }

    /// The statement that has most of the time that was added to the span.
    fn statement(&self, all: &Requests, sides: [&[&Request]; 2]) -> Option<String> {
        let mut added: BTreeMap<&str, f64> = BTreeMap::new();
        for (rows, sign) in sides.into_iter().zip([-1.0, 1.0]) {
            let weight = Request::total_weight(rows.iter().copied());
            for row in rows {
                let times = all.facts_of(row, Measure::Statement);
                for (fact, millis) in times.filter(|(fact, _)| fact.name() == self.fact.name()) {
                    let weighted = f64::from(millis) * f64::from(row.sampling_weight);
                    *added.entry(fact.detail()).or_default() += sign * weighted / weight;
                }
            }
        }
        let total: f64 = added.values().map(|millis| millis.max(0.0)).sum();
        let found = added.into_iter().find(|(_, millis)| *millis > total / 2.0);
        found.map(|(statement, _)| statement.to_owned())
    }
}

/// The attributes and parameters with which the requests of each trace arrive, and the sampling weight of its first.
struct Inputs<'a>(HashMap<TraceId, (HashSet<&'a Fact>, f32)>);

impl<'a> Inputs<'a> {
    fn of(sample: &'a Sample) -> Self {
        let (all, mut inputs) = (&sample.requests, HashMap::new());
        for row in &all.rows {
            let facts = all.facts_of(row, Measure::Attribute).map(|(fact, _)| fact);
            let (known, _) = inputs
                .entry(row.trace)
                .or_insert_with(|| (HashSet::new(), row.sampling_weight));
            known.extend(facts.filter(|fact| !sample.skipped_keys.contains(fact.name())));
        }
        Self(inputs)
    }

    /// The values that `share_min` of the second side has and few of the first, with both shares; the most certain first.
    fn outstanding(&self, sides: [&[TraceId]; 2], share_min: f64) -> Vec<(&'a Fact, [f64; 2])> {
        let sides = sides.map(|traces| Vec::from_iter(traces.iter().filter_map(|trace| self.0.get(trace))));
        let mut hits: BTreeMap<&Fact, [usize; 2]> = BTreeMap::new();
        for (side, traces) in sides.iter().enumerate() {
            traces
                .iter()
                .flat_map(|(facts, _)| facts)
                .for_each(|fact| hits.entry(fact).or_default()[side] += 1);
        }
        // A key that only one side has tells how far a request came, or which release served it. One that has no value on both
        // sides may be a date or the id of a batch.
        let first = BTreeSet::from_iter(hits.iter().filter(|(_, hits)| hits[0] > 0).map(|(fact, _)| fact.name()));
        let both = BTreeSet::from_iter(
            hits.iter()
                .filter(|(_, hits)| !hits.contains(&0))
                .map(|(fact, _)| fact.name()),
        );
        let keys = if share_min == FLOODING { both } else { first };
        let outstanding = |(fact, hits): (&&'a Fact, &[usize; 2])| {
            // A value that one trace has is no evidence, and most values are ids.
            if hits[1] < 2 {
                return None;
            }
            let [old, new] = sides
                .each_ref()
                .map(|traces| Count::weighted(traces.iter().map(|(facts, weight)| (facts.contains(*fact), *weight))));
            let is_large = new.share() >= share_min && old.share() <= new.share() * CONTRAST;
            (is_large && keys.contains(fact.name())).then(|| (fisher(old, new), *fact, [old.share(), new.share()]))
        };
        let mut found = Vec::from_iter(hits.iter().filter_map(outstanding));
        found.retain(|(p, ..)| p * hits.len() as f64 <= LEVEL);
        found.sort_by(|a, b| a.0.total_cmp(&b.0));
        // One value often has several keys, and only values of about the same requests share a sentence.
        let (share, mut values) = (found.first().map_or(0.0, |(.., shares)| shares[1]), BTreeSet::new());
        found.retain(|(_, fact, shares)| (shares[1] - share).abs() <= share / 10.0 && values.insert(fact.detail()));
        Vec::from_iter(
            found
                .into_iter()
                .take(INPUTS_MAX)
                .map(|(_, fact, shares)| (fact, shares)),
        )
    }
}

impl Answer {
    /// The scans for [`Answer::add_details`], from those of a rollout; none if there is nothing to add.
    pub fn scans_for_details(&self, scans: &[Scan]) -> Vec<Scan> {
        Clue::scans(
            self.findings
                .iter()
                .take(CLUES_MAX)
                .filter_map(|finding| finding.clue.as_ref()),
            scans,
        )
    }

    /// Appends details to the messages of the first findings. Their beginnings stay, because `ignore` is matched against them.
    pub fn add_details(&mut self, sample: &Sample) {
        for finding in self.findings.iter_mut().take(CLUES_MAX) {
            let Some(details) = finding.clue.as_ref().map(|clue| clue.details(sample)) else {
                continue;
            };
            let error = details.error.filter(|error| !finding.message.contains(error));
            let more = [
                error.map(|error| format!("; for example {error}")),
                details
                    .statement
                    .map(|statement| format!("; the statement is {statement}")),
                (!details.inputs.is_empty()).then(|| format!("; {}", details.inputs_text)),
            ];
            let more = String::from_iter(more.into_iter().flatten());
            let Outcome { message, .. } = &mut self.result;
            if message.ends_with(&finding.message) {
                *message += &more;
            }
            finding.message += &more;
        }
    }
}
