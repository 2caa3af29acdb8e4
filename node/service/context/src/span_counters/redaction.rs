//! Keeps the text of erased traces out of span metrics.
//!
//! Their spans still count, so that alerts on rates and errors keep working, but under the name [`REDACTED`] and with
//! no attribute besides the service's name. Spans are counted before the search for `erase` has seen them, so its
//! queries are evaluated here too.

use std::ops::Range;

use lifecycle::HiddenTraces;
use model::otlp::{SpanParts, attributes, write_span};
use model::proto::{Malformed, write_bytes};
use model::table::read_owner;
use model::{SpanTable, ValueRef};
use query::TraceSelector;
use query::budget::Budget;
use search::chunk::TableChunk;
use search::queries::summary::ErasedServices;

/// The span name under which the spans of erased traces are counted.
const REDACTED: &[u8] = b"<erased>";
const SERVICE_NAME: &[u8] = b"service.name";
/// The field number of `Resource.attributes`.
const RESOURCE_ATTRIBUTES: u32 = 1;

/// The erased traces of one table.
#[derive(Debug)]
pub(super) struct Redaction {
    /// By the table's number of the trace.
    is_erased: Vec<bool>,
    services: ErasedServices,
}

impl Redaction {
    /// `None` if the table has no erased trace. `classifying` compiles the tenant's rules of classification into a budget.
    pub(super) fn new(
        table: &SpanTable,
        hiding: &HiddenTraces,
        with_hashes: impl Fn(&str) -> Option<String>,
        classifying: impl Fn() -> Budget,
    ) -> Option<Self> {
        let is_hidden = |trace| hiding.is_lost || hiding.traces.binary_search(trace).is_ok();
        let mut is_erased: Vec<bool> = table.traces().iter().map(is_hidden).collect();
        for rule in &hiding.rules {
            let select = |rule: TraceSelector| {
                let budget = rule.reads_classification().then(&classifying).unwrap_or_default();
                rule.select(&TableChunk::new(table), &|_| false, &budget)
            };
            match with_hashes(rule).and_then(|rule| TraceSelector::parse(&rule).and_then(select).ok()) {
                Some(found) => {
                    let numbers = found.iter().filter_map(|trace| table.find_trace(trace));
                    numbers.for_each(|number| is_erased[number as usize] = true);
                }
                None => is_erased.fill(true),
            }
        }
        let services = ErasedServices::new(&hiding.rules);
        is_erased.contains(&true).then_some(Self { is_erased, services })
    }

    /// Divides `rows` into the runs of other traces, and a table with redacted copies of the erased ones.
    pub(super) fn divide(&self, table: &SpanTable, rows: Range<u32>) -> (Vec<Range<u32>>, SpanTable) {
        let (mut runs, mut redacted) = (Vec::<Range<u32>>::new(), SpanTable::new());
        for row in rows.start..rows.end.min(table.len() as u32) {
            let trace = table.trace()[row as usize] as usize;
            if self.is_erased.get(trace) == Some(&true) {
                // The table has validated the span; were it malformed, it would go uncounted.
                let _ = self.append(table, row, &mut redacted);
            } else if let Some(run) = runs.last_mut().filter(|run| run.end == row) {
                run.end += 1;
            } else {
                runs.push(row..row + 1);
            }
        }
        (runs, redacted)
    }

    fn append(&self, table: &SpanTable, row: u32, redacted: &mut SpanTable) -> Result<u32, Malformed> {
        let (message, _) = read_owner(table.resources().get(table.resource()[row as usize]))?;
        let mut resource = Vec::new();
        for attribute in attributes(message.unwrap_or_default(), RESOURCE_ATTRIBUTES) {
            let (key, value) = attribute?;
            if key == SERVICE_NAME
                && matches!(ValueRef::from_any_value(value)?, ValueRef::String(name) if !self.services.contains(name))
            {
                let mut pair = Vec::new();
                write_bytes(&mut pair, 1, key);
                write_bytes(&mut pair, 2, value);
                write_bytes(&mut resource, RESOURCE_ATTRIBUTES, &pair);
            }
        }
        let parts = SpanParts {
            name: REDACTED,
            status_message: &[],
            events: &[],
            links: &[],
            extra: &[],
            ..table.parts(row)
        };
        let mut span = Vec::new();
        write_span(&mut span, &parts, |_| {});
        let (resource, scope) = (
            redacted.intern_resource(Some(&resource), b""),
            redacted.intern_scope(None, b""),
        );
        redacted.append(resource, scope, &span)
    }
}
