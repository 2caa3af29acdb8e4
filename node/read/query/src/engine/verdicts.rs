//! Reads `span:role`, `span:failed` and the other verdicts of the classifier as columns.

use std::sync::Arc;

use classifier::origins::Outcome;
use classifier::{
    Call, Classifier, Entry, Extent, Failure, Peer, Role, Rules, SpanClassification, Witness, peer_label,
};
use hashbrown::HashMap;
use model::Value;
use model::column::{Column, ColumnCow, Dict, OwnedValues};

use super::context::Context;
use super::filter::is_classified;
use super::physical::Physical;
use crate::classification::{expected_for, possible_attributes};
use crate::error::Result;
use crate::field::source::VerdictValue;
use crate::field::{Field, Intrinsic};
use crate::predicate::Predicate;
use crate::rowset::RowSet;
use crate::source::ExpectedReads;
use crate::trace_reader::TraceReader;

/// The `span:peerType` of a span that stands for the call to its service.
const CALLER: &str = "caller";
/// The memory of a text beside its bytes.
const TEXT_BYTES: usize = 32;
/// The tables that are cached for a chunk. The panels of one screen ask about different traces at the same time.
const CACHED_TABLES_MAX: usize = 3;

/// The part of a verdict that queries see.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Shown {
    role: Role,
    failure: Option<Failure>,
    witness: Option<Witness>,
    operation: u32,
    entry: Option<Entry>,
    call: Option<Call>,
    /// Takes the place of `call`.
    caller: Option<u32>,
}

/// A [`Shown`] with its texts, so that a table need not keep the classifier's.
struct Labels {
    role: Role,
    failure: Option<Failure>,
    witness: Option<Witness>,
    operation: Arc<str>,
    entry: Option<Entry>,
    peer: Option<String>,
    peer_type: Option<&'static str>,
}

/// The verdicts of some rows of a chunk and of the failed spans in their traces, dictionary-encoded. Other rows take less than two
/// bits each. One service has few of the spans of its traces, so the tables of its page fit into the cache.
pub(super) struct VerdictTable {
    rules: Arc<Rules>,
    distinct: Vec<Labels>,
    /// The rows that have a verdict.
    classified: RowSet,
    /// For each word of `classified`: the number of its rows in all earlier words.
    ranks: Vec<u32>,
    /// For each row of `classified`: an index into `distinct`.
    ids: Vec<u32>,
    /// [`SpanClassification::outer_layer`] of failed rows.
    outer_layers: Relation,
    /// [`SpanClassification::statement_at`].
    statement_rows: Relation,
}

/// Some rows, ascending, each with another row.
struct Relation(Vec<[u32; 2]>);

impl Relation {
    fn of(rows: impl Iterator<Item = u32>, other: impl Fn(u32) -> Option<u32>) -> Self {
        Self(rows.filter_map(|row| Some([row, other(row)?])).collect())
    }

    fn get(&self, row: u32) -> Option<u32> {
        let at = self.0.binary_search_by_key(&row, |[own, _]| *own).ok()?;
        Some(self.0[at][1])
    }
}

impl VerdictTable {
    /// The row must be classified.
    fn id(&self, row: u32) -> u32 {
        let word = row as usize / 64;
        let earlier = self.classified.words()[word] & ((1 << (row % 64)) - 1);
        self.ids[(self.ranks[word] + earlier.count_ones()) as usize]
    }

    /// Whether `rows`, or else all, are classified.
    fn covers(&self, rows: Option<&[u32]>) -> bool {
        match rows {
            Some(rows) => rows.iter().all(|row| self.classified.contains(*row)),
            None => self.ids.len() == self.classified.rows(),
        }
    }

    fn heap_bytes(&self) -> usize {
        let of_rows = size_of_val(self.classified.words()) + size_of_val(&*self.ranks) + size_of_val(&*self.ids);
        let of_relations = size_of_val(&*self.outer_layers.0) + size_of_val(&*self.statement_rows.0);
        of_rows + of_relations + self.distinct.iter().map(Labels::bytes).sum::<usize>()
    }

    /// The outcome of a row that [may tell an error](SpanClassification::may_tell_error), with its outer layer as a row. Its trace must have a
    /// classified row.
    pub(super) fn outcome(&self, row: u32) -> Option<Outcome> {
        let labels = self
            .classified
            .contains(row)
            .then(|| &self.distinct[self.id(row) as usize])?;
        (labels.failure.is_some() || labels.witness.is_some()).then(|| Outcome {
            role: labels.role,
            failure: labels.failure,
            witness: labels.witness,
            outer_layer: self.outer_layers.get(row),
            ..Outcome::default()
        })
    }

    /// The row must be classified.
    pub(super) fn statement_row(&self, row: u32) -> Option<u32> {
        self.statement_rows.get(row)
    }
}

impl Shown {
    fn of(verdict: &SpanClassification) -> Self {
        Self {
            role: verdict.role,
            failure: verdict.failure,
            witness: verdict.witness,
            operation: verdict.operation.text,
            entry: verdict.entry,
            call: verdict.call,
            caller: verdict
                .caller
                .filter(|_| verdict.stands_for_call && verdict.role != Role::Call),
        }
    }

    fn labels(&self, classifier: &Classifier) -> Labels {
        let callee = self
            .call
            .filter(|call| call.peer != Peer::Consumed)
            .and_then(|call| call.other);
        let label_of = |call: Call| peer_label(call.peer, classifier.text(call.name), classifier.text(call.detail));
        Labels {
            role: self.role,
            failure: self.failure,
            witness: self.witness,
            operation: Arc::clone(classifier.text(self.operation)),
            entry: self.entry,
            peer: match self.caller.or(callee) {
                Some(service) => Some(classifier.service_name(service).to_owned()),
                None => self.call.map(label_of),
            },
            peer_type: match (self.caller, callee) {
                (Some(_), _) => Some(CALLER),
                (None, Some(_)) => Some(Peer::Service.word()),
                (None, None) => self.call.map(|call| call.peer.word()),
            },
        }
    }
}

impl Labels {
    fn bytes(&self) -> usize {
        let texts = self.peer.as_deref().into_iter().chain([&*self.operation]);
        size_of::<Self>() + texts.map(|text| TEXT_BYTES + text.len()).sum::<usize>()
    }

    fn value(&self, which: VerdictValue) -> Option<Value> {
        Some(Value::String(match which {
            VerdictValue::Failed => return Some(Value::Bool(self.failure.is_some())),
            VerdictValue::Role => self.role.word().to_owned(),
            VerdictValue::Failure => self.failure?.to_string(),
            VerdictValue::Operation => self.operation.to_string(),
            VerdictValue::OperationPattern => {
                conventions::name_pattern(&self.operation).unwrap_or_else(|| self.operation.to_string())
            }
            VerdictValue::Entry => self.entry?.word().to_owned(),
            VerdictValue::Peer => self.peer.clone()?,
            VerdictValue::PeerType => self.peer_type?.to_owned(),
        }))
    }
}

/// Whether the filter's other conditions leave rows to classify in most of the chunks that their statistics do not rule out.
fn reaches_the_classifier(filter: &Predicate) -> bool {
    let parts = match filter {
        Predicate::And(parts) => parts,
        single => std::slice::from_ref(single),
    };
    let is_on_verdict = |part: &Predicate| matches!(part, Predicate::Match(field, _) | Predicate::Exists(field) if is_classified(field));
    let is_broad = |part: &Predicate| match part {
        Predicate::Match(field, _) if *field == Field::intrinsic(Intrinsic::Duration) => true,
        _ => is_on_verdict(part) || part.is_on_resource() || part.is_common(),
    };
    let is_of_resources = filter.selects_resources() && !filter.needs_failure() && parts.iter().all(is_broad);
    parts.iter().any(is_on_verdict) && (is_of_resources || parts.iter().all(is_on_verdict))
}

fn cache_name(rules: &Rules) -> String {
    format!("verdicts {:?}", rules.id())
}

impl<'c> Context<'c> {
    /// The classifier's reads, if the filter will probably need them. Announced with the filter's own, they coalesce into few requests.
    pub(crate) fn expected_for_verdicts(&self, filter: &Predicate) -> Result<ExpectedReads> {
        // No statistic tells whether the rows of a view have a failure, and most have none.
        let may_lack_signs = filter.needs_failure() && self.chunk.is_subset();
        let is_likely = self.chunk.lists_resources()
            && reaches_the_classifier(filter)
            && filter.may_match(self.chunk)
            && !may_lack_signs;
        let rules = self.budget.rules();
        if !is_likely || !self.cached_verdicts(&rules)?.is_empty() {
            return Ok(ExpectedReads::default());
        }
        Ok(ExpectedReads {
            // The buckets of durations lie between the other columns, so a concurrent filter on them needs no request.
            filters_durations: true,
            ..expected_for(&possible_attributes(self.chunk, &rules, Extent::All)?)
        })
    }

    /// The values are right for `rows`, or else for all.
    pub(crate) fn verdict_column(&self, which: VerdictValue, rows: Option<&[u32]>) -> Result<Physical<'c>> {
        let table = self.verdict_table(rows)?;
        let ids = match rows {
            Some(rows) => rows.iter().map(|row| table.id(*row)).collect(),
            None => table.ids.clone(),
        };
        let mut entries = vec![None; table.distinct.len()];
        let mut used = RowSet::empty(entries.len());
        ids.iter().for_each(|id| used.insert(*id));
        for id in used.iter() {
            entries[id as usize] = table.distinct[id as usize].value(which);
        }
        let column = Column {
            rows: rows.map(<[u32]>::to_vec),
            values: OwnedValues::Dict {
                ids,
                dict: Arc::new(Dict::Values(entries)),
            },
        };
        Ok(vec![ColumnCow::Owned(Arc::new(column))].into())
    }

    /// The traces of `rows`, or else all.
    pub(super) fn traces_at(&self, rows: Option<&[u32]>) -> Result<RowSet> {
        let traces = self.traces()?;
        let Some(rows) = rows else {
            return Ok(RowSet::full(traces.ids.len()));
        };
        let mut found = RowSet::empty(traces.ids.len());
        rows.iter().for_each(|row| found.insert(traces.ordinals[*row as usize]));
        Ok(found)
    }

    pub(super) fn verdict_table(&self, rows: Option<&[u32]>) -> Result<Arc<VerdictTable>> {
        let covers = |table: &Arc<VerdictTable>| table.covers(rows);
        if let Some(known) = self.verdicts.borrow().clone().filter(covers) {
            return Ok(known);
        }
        let table = match self.cached_verdicts(&self.budget.rules())?.into_iter().find(covers) {
            Some(cached) => cached,
            None => {
                // After one miss all traces are classified, so that many conditions do not each classify some.
                let table = Arc::new(self.classify(rows.filter(|_| self.verdicts.borrow().is_none()))?);
                self.cache_verdicts(&table)?;
                table
            }
        };
        self.verdicts.replace(Some(Arc::clone(&table)));
        Ok(table)
    }

    /// The newest first.
    fn cached_verdicts(&self, rules: &Rules) -> Result<Vec<Arc<VerdictTable>>> {
        let note = self.chunk.recall(&cache_name(rules))?;
        Ok(note.and_then(|note| note.downcast_ref().cloned()).unwrap_or_default())
    }

    fn cache_verdicts(&self, table: &Arc<VerdictTable>) -> Result<()> {
        let rules = &table.rules;
        let mut tables = vec![Arc::clone(table)];
        if !table.covers(None) {
            tables.extend(self.cached_verdicts(rules)?);
            tables.truncate(CACHED_TABLES_MAX);
        }
        let bytes = tables.iter().map(|table| table.heap_bytes()).sum();
        self.chunk.remember(&cache_name(rules), Arc::new(tables), bytes);
        Ok(())
    }

    /// Classifies the traces of `rows`, and keeps the verdicts of `rows` and of failed spans. `None` stands for all rows.
    fn classify(&self, rows: Option<&[u32]>) -> Result<VerdictTable> {
        let wanted = self.traces_at(rows)?;
        let classified = TraceReader::new(self.chunk, self.budget)
            .uncached()
            .classify(&Vec::from_iter(wanted.iter()))?;
        let classified_rows = match rows {
            Some(asked) => {
                let mut kept = RowSet::empty(self.rows);
                let of_traces = self.rows_of_traces(&wanted)?;
                let failed = of_traces.iter().filter(|row| classified.verdict(*row).may_tell_error());
                failed.chain(asked.iter().copied()).for_each(|row| kept.insert(row));
                kept
            }
            None => RowSet::full(self.rows),
        };
        let mut distinct = Vec::new();
        let mut known = HashMap::new();
        let ids = Vec::from_iter(classified_rows.iter().map(|row| {
            *known
                .entry(Shown::of(&classified.verdict(row)))
                .or_insert_with_key(|shown| {
                    distinct.push(shown.labels(&classified.classifier));
                    distinct.len() as u32 - 1
                })
        }));
        let words = classified_rows.words().iter();
        let ranks = words.scan(0, |sum, word| Some(std::mem::replace(sum, *sum + word.count_ones())));
        let failed = classified_rows
            .iter()
            .filter(|row| classified.verdict(*row).failure.is_some());
        Ok(VerdictTable {
            outer_layers: Relation::of(failed, |row| classified.outer_layer(row)),
            statement_rows: Relation::of(classified_rows.iter(), |row| classified.statement_row(row)),
            rules: Arc::clone(classified.classifier.rules()),
            distinct,
            ranks: ranks.collect(),
            ids,
            classified: classified_rows,
        })
    }
}
