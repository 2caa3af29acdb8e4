//! Assigns a start time to spans that lack one, so that a search by time range finds them.
//!
//! A span that has only an end starts at its end. A span with neither time starts and ends at the start of the earliest
//! span of its trace in the same request, or else at the time of receipt. A retry is still recognised, because the hash
//! covers the bytes as sent.
//!
//! A part of a span (`model::parts`) gets a start but no end. It is known by its missing name, or by an end that is
//! encoded although it is 0, which is how Zipkin's converter marks a named part without a time.

use std::borrow::Cow;
use std::collections::BTreeMap;

use model::TraceId;
use model::otlp::span_field;
use model::proto::{self, Fields, Malformed};

use super::{Scan, rows_of};

/// Sets the span's start to `start_unix_nanos`, and also its end if it has none and is no part.
pub(super) fn with_start(span: &[u8], start_unix_nanos: u64) -> Result<Vec<u8>, Malformed> {
    let mut out = Vec::with_capacity(span.len() + 18);
    let (mut has_name, mut has_end_field) = (false, false);
    let mut fields = Fields::new(span);
    while let Some(entry) = fields.next_field()? {
        match entry.number {
            span_field::START => {}
            number => {
                has_end_field |= number == span_field::END;
                has_name |= number == span_field::NAME && !entry.bytes()?.is_empty();
                out.extend_from_slice(entry.raw);
            }
        }
    }
    proto::write_fixed64(&mut out, span_field::START, start_unix_nanos);
    if has_name && !has_end_field {
        proto::write_fixed64(&mut out, span_field::END, start_unix_nanos);
    }
    Ok(out)
}

impl Scan<'_> {
    /// Gives each span that still has no start the earliest start of its trace, or else `received_unix_nanos`.
    pub(super) fn assign_missing_starts(&mut self, received_unix_nanos: u64) -> Result<(), Malformed> {
        let mut earliest: BTreeMap<TraceId, u64> = BTreeMap::new();
        for run in &self.runs {
            let starts = rows_of(&self.rows, run).map(|row| row.start_unix_nanos);
            if let Some(start) = starts.filter(|start| *start != 0).min() {
                let known = earliest.entry(run.trace_id).or_insert(start);
                *known = start.min(*known);
            }
        }
        for run in &self.runs {
            let start = earliest.get(&run.trace_id).copied().unwrap_or(received_unix_nanos);
            let first = run.first_row as usize;
            let rows = &mut self.rows[first..first + run.row_count as usize];
            for row in rows.iter_mut().filter(|row| row.start_unix_nanos == 0) {
                row.span = Cow::Owned(with_start(&row.span, start)?);
                row.start_unix_nanos = start;
                self.outcome.repaired.starts += 1;
            }
        }
        Ok(())
    }
}
