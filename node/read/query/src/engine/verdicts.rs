//! Reads `span:role`, `span:failed` and the other verdicts of the classifier as columns.

use std::sync::Arc;

use classifier::{Call, Classifier, Entry, Failure, Peer, Role, Verdict, peer_label};
use hashbrown::HashMap;
use model::Value;
use model::column::{Column, ColumnCow, Dict, NULL_ID, OwnedValues};

use super::context::Context;
use super::error_origin::{self, Failed};
use super::physical::Physical;
use crate::error::Result;
use crate::field::Intrinsic;
use crate::rowset::RowSet;
use crate::trace_reader::TraceReader;

/// The `span:peerType` of a span that stands for the call to its service.
const CALLER: &str = "caller";
/// The estimated memory of a [`Shown`] or a text.
const ENTRY_BYTES: usize = 128;

/// The part of a verdict that queries see.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Shown {
    role: Role,
    failure: Option<Failure>,
    operation: u32,
    entry: Option<Entry>,
    call: Option<Call>,
    /// Takes the place of `call`.
    caller: Option<u32>,
}

/// The verdicts of a chunk, dictionary-encoded.
pub(super) struct VerdictTable {
    classifier: Classifier,
    distinct: Vec<Shown>,
    of_row: Vec<u32>,
    /// The rows that have a verdict.
    classified: RowSet,
}

impl VerdictTable {
    fn failed(&self, row: u32) -> Failed {
        match self
            .distinct
            .get(self.of_row[row as usize] as usize)
            .filter(|shown| shown.failure.is_some())
        {
            Some(shown) if shown.role == Role::Request => Failed::Request,
            Some(_) => Failed::Step,
            None => Failed::Nothing,
        }
    }
}

impl Shown {
    fn of(verdict: &Verdict) -> Self {
        Self {
            role: verdict.role,
            failure: verdict.failure,
            operation: verdict.operation.text,
            entry: verdict.entry,
            call: verdict.call,
            caller: verdict
                .caller
                .filter(|_| verdict.stands_for_call && verdict.role != Role::Call),
        }
    }

    fn value(&self, which: Intrinsic, classifier: &Classifier) -> Option<Value> {
        let callee = self
            .call
            .filter(|call| call.peer != Peer::Consumed)
            .and_then(|call| call.other);
        Some(Value::String(match which {
            Intrinsic::Failed => return Some(Value::Bool(self.failure.is_some())),
            Intrinsic::Role => self.role.word().to_owned(),
            Intrinsic::Failure => self.failure?.to_string(),
            Intrinsic::Operation => classifier.text(self.operation).to_string(),
            Intrinsic::OperationPattern => {
                let name = classifier.text(self.operation);
                conventions::name_pattern(name).unwrap_or_else(|| name.to_string())
            }
            Intrinsic::Entry => self.entry?.word().to_owned(),
            Intrinsic::Peer if let Some(service) = self.caller.or(callee) => {
                classifier.service_name(service).to_owned()
            }
            Intrinsic::Peer => {
                let call = self.call?;
                peer_label(call.peer, classifier.text(call.name), classifier.text(call.detail))
            }
            Intrinsic::PeerType if self.caller.is_some() => CALLER.to_owned(),
            Intrinsic::PeerType if callee.is_some() => Peer::Service.word().to_owned(),
            Intrinsic::PeerType => self.call?.peer.word().to_owned(),
            _ => return None,
        }))
    }
}

impl<'c> Context<'c> {
    /// The values are right for `rows`, or else for all.
    pub(crate) fn verdict_column(&self, which: Intrinsic, rows: Option<&[u32]>) -> Result<Physical<'c>> {
        let table = self.verdict_table(rows)?;
        if which == Intrinsic::ErrorOrigin {
            return error_origin::column(self, |row| table.failed(row));
        }
        let dict = Dict::Values(
            table
                .distinct
                .iter()
                .map(|shown| shown.value(which, &table.classifier))
                .collect(),
        );
        let values = OwnedValues::Dict {
            ids: table.of_row.clone(),
            dict: Arc::new(dict),
        };
        Ok(vec![ColumnCow::Owned(Arc::new(Column { rows: None, values }))].into())
    }

    fn verdict_table(&self, rows: Option<&[u32]>) -> Result<Arc<VerdictTable>> {
        let covers = |table: &Arc<VerdictTable>| match rows {
            Some(rows) => rows.iter().all(|row| table.classified.contains(*row)),
            None => table.classified.len() == self.rows,
        };
        if let Some(known) = self.verdicts.borrow().clone().filter(covers) {
            return Ok(known);
        }
        let cache_name = |rules: &classifier::Rules| format!("verdicts {:?}", rules.id());
        let cached = self
            .chunk
            .recall(&cache_name(&self.budget.rules()))?
            .and_then(|note| note.downcast().ok());
        let table = match cached.filter(covers) {
            Some(cached) => cached,
            None => {
                // After one miss all traces are classified, so that many conditions do not each classify some.
                let table = Arc::new(self.classify(rows.filter(|_| self.verdicts.borrow().is_none()))?);
                let bytes =
                    size_of_val(&*table.of_row) + ENTRY_BYTES * (table.distinct.len() + table.classifier.text_count());
                self.chunk
                    .remember(&cache_name(table.classifier.rules()), Arc::clone(&table) as _, bytes);
                table
            }
        };
        self.verdicts.replace(Some(Arc::clone(&table)));
        Ok(table)
    }

    /// Classifies the traces of `rows`, or else all.
    fn classify(&self, rows: Option<&[u32]>) -> Result<VerdictTable> {
        let traces = self.traces()?;
        let mut wanted = if rows.is_some() {
            RowSet::empty(traces.ids.len())
        } else {
            RowSet::full(traces.ids.len())
        };
        rows.into_iter()
            .flatten()
            .for_each(|row| wanted.insert(traces.ordinals[*row as usize]));
        let classified = TraceReader::new(self.chunk, self.budget)
            .uncached()
            .classify(&Vec::from_iter(wanted.iter()))?;
        let classified_rows = self.rows_of_traces(&wanted)?;
        let mut distinct = Vec::new();
        let mut ids = HashMap::new();
        let mut of_row = vec![NULL_ID; self.rows];
        for row in classified_rows.iter() {
            of_row[row as usize] = *ids
                .entry(Shown::of(&classified.verdict(row)))
                .or_insert_with_key(|shown| {
                    distinct.push(*shown);
                    distinct.len() as u32 - 1
                });
        }
        Ok(VerdictTable {
            classifier: classified.classifier,
            distinct,
            of_row,
            classified: classified_rows,
        })
    }
}
