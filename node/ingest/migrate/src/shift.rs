//! `--shift-to-now`: moves spans in time, so that the newest ends now and all keep their distances. Pure.
//!
//! A trace that would still be past the retention is moved further, so that it too ends now.

use std::collections::HashMap;

use model::TraceId;
use model::otlp::{self, span_field};
use model::proto::{Fields, Malformed};

use crate::import::{SEEN_MAX, spans};
use crate::window::HOUR;

/// `Span.Event.time_unix_nano`
const EVENT_TIME: u32 = 1;

#[derive(Default)]
pub(crate) struct Shift {
    /// The first and last time of each trace, up to [`SEEN_MAX`] traces; further ones get the common shift.
    traces: HashMap<TraceId, (u64, u64)>,
    pub(crate) newest: u64,
}

impl Shift {
    /// The first pass: sees every message.
    pub(crate) fn observe(&mut self, message: &[u8]) {
        for span in spans(message).filter(|span| span.start_unix_nanos > 0) {
            let (start, end) = (span.start_unix_nanos, span.end_unix_nanos.max(span.start_unix_nanos));
            let id = TraceId(span.trace_id.try_into().unwrap_or_default());
            self.newest = self.newest.max(end);
            if let Some(times) = self.traces.get_mut(&id) {
                *times = (times.0.min(start), times.1.max(end));
            } else if self.traces.len() < SEEN_MAX {
                self.traces.insert(id, (start, end));
            }
        }
    }

    /// The second pass: changes the times of spans and events in place. An absent time stays absent.
    pub(crate) fn apply(&self, message: &mut [u8], now: u64, oldest_retained: u64) -> Result<(), Malformed> {
        let retained = now.saturating_sub(oldest_retained);
        // A trace at the very edge of the retention would be deleted before anyone has looked at it.
        let reach = retained - (retained / 2).min(HOUR);
        let mut changes = Vec::new();
        for span in otlp::spans(message) {
            let span = span?;
            let view = otlp::read_span(span, |_| Ok::<_, Malformed>(()))?;
            let times = self.traces.get(&TraceId(view.trace_id.try_into().unwrap_or_default()));
            let own = times.filter(|(start, _)| self.newest - start > reach);
            let shift = now.wrapping_sub(own.map_or(self.newest, |(_, end)| *end));
            for (encoded, time) in times_of(span, &[span_field::START, span_field::END])? {
                let end = encoded.as_ptr_range().end.addr() - message.as_ptr().addr();
                changes.push((end, time.wrapping_add(shift)));
            }
        }
        for (end, time) in changes {
            message[end - 8..end].copy_from_slice(&time.to_le_bytes());
        }
        Ok(())
    }
}

/// The encoded fields that hold a time, with that time.
fn times_of<'a>(message: &'a [u8], numbers: &[u32]) -> Result<Vec<(&'a [u8], u64)>, Malformed> {
    let (mut fields, mut times) = (Fields::new(message), Vec::new());
    while let Some(field) = fields.next_field()? {
        if numbers.contains(&field.number) {
            times.extend(Some((field.raw, field.fixed64()?)).filter(|(_, time)| *time > 0));
        } else if field.number == span_field::EVENTS && numbers != [EVENT_TIME] {
            times.extend(times_of(field.bytes()?, &[EVENT_TIME])?);
        }
    }
    Ok(times)
}
