//! The weights of many spans. Stored aggregates and scans all get them here.

use hashbrown::HashMap;

use super::{ONE, Rates, of_ingest, of_probability, of_sender, of_trace_state, product};

/// The weight of each row.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RowWeights {
    /// Empty if every row has the weight [`ONE`].
    by_row: Vec<u64>,
    roots: Vec<u32>,
}

impl RowWeights {
    /// A span has the sender's weight that its own `tracestate` gives, or else that of its trace ([`Rates::of_trace`]). Its own
    /// rate at ingestion multiplies either.
    ///
    /// `states` lists the rows that have a `tracestate`. `traces` returns a number for the trace of each row, and is called only
    /// if a trace has a rate.
    pub fn new<'s, I: Iterator<Item = (u32, &'s [u8])>, E>(
        rows: usize,
        states: impl Fn() -> I,
        traces: impl FnOnce() -> Result<Vec<u32>, E>,
    ) -> Result<Self, E> {
        let mut by_row = Vec::new();
        let mut roots = Vec::new();
        // Neighbours mostly have the same text, which is parsed once.
        let (mut text, mut own, mut of_trace) = (&[][..], ONE, None);
        for (row, state) in states() {
            if state != text {
                (text, own) = (state, of_trace_state(state).unwrap_or(ONE));
                of_trace = Rates::read(state).and_then(|rates| of_probability(rates.of_trace?));
            }
            if own != ONE {
                by_row.resize(rows, ONE);
                by_row[row as usize] = own;
            }
            roots.extend(of_trace.map(|weight| (row, weight)));
        }
        if roots.is_empty() {
            return Ok(Self {
                by_row,
                roots: Vec::new(),
            });
        }
        let traces = traces()?;
        let mut by_trace = HashMap::<u32, u64>::new();
        for &(row, weight) in &roots {
            // The least of several rates does not depend on the order of the rows.
            let known = by_trace.entry(traces[row as usize]).or_insert(weight);
            *known = weight.min(*known);
        }
        by_row = Vec::from_iter(traces.iter().map(|trace| by_trace.get(trace).copied().unwrap_or(ONE)));
        for (row, state) in states() {
            let weight = &mut by_row[row as usize];
            *weight = product(of_sender(state).unwrap_or(*weight), of_ingest(state).unwrap_or(ONE));
        }
        let roots = Vec::from_iter(roots.into_iter().map(|(row, _)| row));
        Ok(Self { by_row, roots })
    }

    /// The rows that state the rate of their whole trace.
    pub fn roots(&self) -> &[u32] {
        &self.roots
    }

    #[inline]
    pub fn of(&self, row: u32) -> u64 {
        self.by_row.get(row as usize).copied().unwrap_or(ONE)
    }

    /// True only if every row has the weight [`ONE`].
    pub fn is_unweighted(&self) -> bool {
        self.by_row.is_empty()
    }

    /// The weights of new rows, each of which is one of these rows or else unweighted.
    #[must_use]
    pub fn of_rows(&self, rows: impl Iterator<Item = Option<u32>>) -> Self {
        let weights = rows.map(|row| row.map_or(ONE, |row| self.of(row)));
        Self {
            by_row: if self.is_unweighted() {
                Vec::new()
            } else {
                weights.collect()
            },
            roots: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[test]
    fn a_span_without_a_weight_of_its_own_has_that_of_its_trace() {
        let rows = [
            (0, "", 4),
            (1, "", 1),
            (0, "vivace=trace:0.25", 4),
            (0, "a=b", 4),
            (0, "ot=th:8", 2),
            (0, "ot=th:0", 1),
            (0, "vivace=span:0.1", 10),
            (0, "vivace=trace:0.125", 8),
            (1, "vivace=span:0.5", 2),
            (0, "vivace=ingest:0.1", 40),
            (0, "vivace=ingest:0.1,ot=th:8", 20),
            (1, "vivace=ingest:0.1", 10),
            (2, "vivace=trace:0.5;ingest:0.1", 20),
            (2, "vivace=ingest:0.2", 10),
        ];
        let states = || (0..).zip(rows).map(|(row, (_, state, _))| (row, state.as_bytes()));
        let traces = || Ok::<_, Infallible>(rows.iter().map(|row| row.0).collect());
        let Ok(weights) = RowWeights::new(rows.len(), states, traces);
        for (row, (_, state, expected)) in (0..).zip(rows) {
            assert_eq!(weights.of(row), expected * ONE, "row {row}: {state}");
        }
    }
}
