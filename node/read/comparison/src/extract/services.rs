//! Finds the requests to all services, for "what changed?".
//!
//! Besides requests, a unit begins wherever the pod changes, so that all time has an owner.
//! The requests of one operation in a trace are not independent, so they are
//! merged into one row: the mean of those that went to the same pod as the first.

use std::collections::BTreeSet;

use classifier::{Basis, Peer, Role};
use hashbrown::HashMap;
use query::trace_reader::TreeNode;
use query::{Result, SearchPlan};

use super::columns::is_call;
use super::{Extraction, Members};
use crate::facts::{Measure, Operation, Request, Sums};
use crate::is_within;

/// A request beside the critical path counts as this part of an awaited one.
const WEIGHT_MIN: f32 = 0.1;

impl Extraction<'_> {
    /// Takes the sampled traces that start in the window. Callers are listed before their callees.
    pub(super) fn find_services(&mut self, search: Option<&SearchPlan>, stratum: u8) -> Result<()> {
        let earliest = self.reader.trace_starts()?.to_vec();
        let mut in_window = Vec::from_iter(0..earliest.len() as u32);
        in_window.retain(|ordinal| is_within(self.window, earliest[*ordinal as usize]));
        let levels = self.found.levels;
        let mut ordinals = self.whole_among(&in_window, |id| levels.keeps(stratum, id));
        if let Some(search) = search.filter(|_| !ordinals.is_empty()) {
            let mut is_match = vec![false; earliest.len()];
            for (ordinal, matches) in self.traces.ordinals.iter().zip(self.reader.matches(search)?) {
                is_match[*ordinal as usize] |= matches;
            }
            ordinals.retain(|ordinal| is_match[*ordinal as usize]);
        }
        if ordinals.is_empty() {
            return Ok(());
        }
        self.reader.expect_classification()?;
        let raised = self.update_levels();
        ordinals.retain(|ordinal| raised.keeps(stratum, &self.traces.ids[*ordinal as usize]));
        self.read_rows(self.reader.rows_of(&ordinals)?)?;
        self.classified = self.reader.classify(&ordinals)?;
        let (mut tree, mut members, mut firsts) = (Vec::new(), Members::default(), Vec::new());
        let mut operations = HashMap::new();
        for ordinal in ordinals {
            self.reader.tree(ordinal, &mut tree)?;
            firsts.clear();
            for (at, node) in tree.iter().enumerate() {
                let begins = self.begins_unit(node, tree.get(node.parent as usize))?;
                firsts.extend(begins.then_some(at));
            }
            members.assign(&tree, firsts.iter().copied(), self);
            for (at, spans) in firsts.iter().zip(&members.spans) {
                let row = tree[*at].row;
                let parent = self.sender(&tree, *at);
                let long_name = self.long_name_at(row)?;
                let resource = |row: u32| self.resources[row as usize];
                let key = (
                    (self.classified.verdict(row).operation.text, long_name.clone()),
                    resource(row),
                    parent.map(|parent| resource(parent.row)),
                );
                let operation = *operations.entry(key).or_insert_with(|| {
                    let operation = Operation {
                        service: self.pod(row).1.service.clone(),
                        name: long_name.unwrap_or_else(|| self.operation_at(row)),
                        caller: parent.map_or_else(String::new, |parent| self.pod(parent.row).1.service.clone()),
                        environment: self.pod(row).1.environment.clone(),
                    };
                    self.found.requests.operations.intern_owned(operation)
                });
                self.add(spans, parent, operation, stratum);
                if let Some(request) = self.found.requests.rows.last_mut() {
                    request.start_unix_nanos = earliest[ordinal as usize];
                }
            }
        }
        Ok(())
    }

    /// Announces the rows that [`Self::merge_repeats`] will leave.
    pub(super) fn announce(&self, stratum: u8) {
        let counts = Vec::from_iter(self.found.requests.traces().map(|trace| {
            let operations = BTreeSet::from_iter(trace.iter().map(|request| request.operation));
            (trace[0].trace, operations.len())
        }));
        self.collector.announce(stratum.into(), &counts);
    }

    fn begins_unit(&self, node: &TreeNode, parent: Option<&TreeNode>) -> Result<bool> {
        let verdict = self.classified.verdict(node.row);
        let is_call = is_call(self.kinds[node.row as usize]);
        Ok(match (verdict.role, parent) {
            (Role::Request, _) => true,
            (Role::HealthCheck, _) => false,
            (_, Some(parent)) => {
                let has_own_time = is_call || !verdict.is_wrapper || verdict.basis == Some(Basis::Sidecar);
                has_own_time && self.is_remote(node.row, parent.row)
            }
            // Only the calls of a browser or a load generator show that the first service is down.
            (_, None) => {
                let calls_service = verdict.is_wrapper || verdict.call.is_some_and(|call| call.peer != Peer::Database);
                is_call && calls_service && self.reader.is_root(node.row)?
            }
        })
    }

    /// Leaves one row for each operation of a trace, in the order of their first requests.
    pub(super) fn merge_repeats(&mut self) {
        let requests = &self.found.requests;
        let (mut rows, mut sums, mut order) = (Vec::new(), Sums::default(), Vec::new());
        let mut positions = vec![None; requests.operations.entries.len()];
        for trace in requests.rows.chunk_by(|one, next| one.trace == next.trace) {
            order.clear();
            for (at, request) in trace.iter().enumerate() {
                order.push((*positions[request.operation as usize].get_or_insert(at), request));
            }
            order.sort_by_key(|(first, _)| *first);
            for repeats in order.chunk_by(|one, next| one.0 == next.0) {
                let first = repeats[0].1;
                let count = repeats.iter().filter(|(_, request)| request.pod == first.pod).count();
                positions[first.operation as usize] = None;
                sums.from = sums.values.len();
                for (_, request) in repeats {
                    for &(fact, value) in requests.values_of(request) {
                        match requests.facts[fact].measure() {
                            Measure::Weight => *sums.of(fact) += value.max(WEIGHT_MIN),
                            _ if request.pod != first.pod => {}
                            measure if measure.is_maximum() => sums.raise(fact, value),
                            _ => *sums.of(fact) += value / count as f32,
                        }
                    }
                }
                rows.push(Request {
                    values: sums.from..sums.values.len(),
                    ..*first
                });
            }
        }
        (self.found.requests.rows, self.found.requests.values) = (rows, sums.values);
    }
}
