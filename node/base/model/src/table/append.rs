//! Appends OTLP spans to a table, drops duplicates, and rolls a failed append back.

use std::hash::BuildHasher;

use super::{ATTRIBUTE_COLUMNS_MAX, AttributeColumn, NO_COLUMN, SpanTable, TraceSize, ValueType};
use crate::ids::TraceId;
use crate::key_pattern::is_numbered;
use crate::llm_messages;
use crate::otlp::{self, KIND_MAX, RawSpanField, SpanView, span_field};
use crate::proto::{self, Malformed};
use crate::times::SpanTimes;
use crate::value::ValueRef;

impl SpanTable {
    /// Appends one span, given as an OTLP `Span` message that passed ingest, and returns its row.
    ///
    /// Errors: [`Malformed`] when the bytes are not a span with a 16-byte trace id and an 8-byte span id; the table is then
    /// unchanged.
    pub fn append(&mut self, resource: u32, scope: u32, span: &[u8]) -> Result<u32, Malformed> {
        let (row, repeated_bytes) = self.append_row(resource, scope, span)?;
        self.count_repeated(row, repeated_bytes);
        Ok(row)
    }

    /// Also returns the bytes that the deduplication of messages saved.
    fn append_row(&mut self, resource: u32, scope: u32, span: &[u8]) -> Result<(u32, usize), Malformed> {
        let row = u32::try_from(self.len()).map_err(|_| Malformed::TooMany)?;
        let (mut previous, mut has_llm_event) = (0usize, false);
        let read = otlp::read_span(span, |repeated| match repeated {
            RawSpanField::Attribute(entry) => self.append_attribute(row, entry.bytes()?, entry.raw, &mut previous),
            RawSpanField::Event(entry) => {
                has_llm_event |= llm_messages::is_field(entry);
                self.events.extend(row, entry.raw);
                Ok(())
            }
            RawSpanField::Link(entry) => {
                self.links.extend(row, entry.raw);
                Ok(())
            }
            RawSpanField::Unknown(entry) => {
                self.extra.extend(row, entry.raw);
                Ok(())
            }
            // The last value wins. Ingest has already merged a status that was sent in pieces.
            RawSpanField::Again { .. } => Ok(()),
        });
        match read.and_then(|view| self.append_fields(row, resource, scope, &view)) {
            Ok(()) => {
                self.span_bytes.push(u32::try_from(span.len()).unwrap_or(u32::MAX));
                self.otlp_bytes += span.len() as u64;
                let trace = self.trace.last();
                if let Some(size) = trace.and_then(|trace| self.trace_sizes.get_mut(*trace as usize)) {
                    size.bytes += span.len() as u64;
                    size.spans += 1;
                    self.largest_trace.bytes = self.largest_trace.bytes.max(size.bytes);
                    self.largest_trace.spans = self.largest_trace.spans.max(size.spans);
                }
                Ok((row, self.deduplicate_messages(row, has_llm_event)))
            }
            Err(error) => {
                self.roll_back(row);
                Err(error)
            }
        }
    }

    /// Moves the messages of the last row to their columns, and returns the bytes that this saved.
    #[inline]
    fn deduplicate_messages(&mut self, row: u32, has_llm_event: bool) -> usize {
        let mut saved = 0;
        if !self.pending_messages.is_empty() {
            let fields = std::mem::take(&mut self.pending_messages);
            saved += self.llm_messages.attributes.push(row, &fields);
        }
        if has_llm_event {
            saved += self.llm_messages.events.push_events(row, self.events.get(row));
            self.events.roll_back(row);
        }
        saved
    }

    #[inline]
    fn count_repeated(&mut self, row: u32, bytes: usize) {
        if bytes > 0 {
            *self.repeated_bytes.entry(self.trace[row as usize]).or_default() += bytes as u64;
        }
    }

    /// Appends one span unless the table already holds an equal one: the same trace, span id, and every other field. So
    /// a span that a sender retries in another batch, after a lost response, is counted once.
    ///
    /// Returns the new row, or `None` for a duplicate. Errors as [`SpanTable::append`].
    pub fn append_distinct(&mut self, resource: u32, scope: u32, span: &[u8]) -> Result<Option<u32>, Malformed> {
        let (row, repeated_bytes) = self.append_row(resource, scope, span)?;
        self.take_parents_resource(row);
        if !self.index_distinct(row) {
            self.pop_row(row, span.len());
            return Ok(None);
        }
        self.count_repeated(row, repeated_bytes);
        self.pass_resource_down(row);
        Ok(Some(row))
    }

    /// Removes the last row, whose trace, name and attribute values also occur in earlier rows.
    fn pop_row(&mut self, row: u32, otlp_bytes: usize) {
        self.roll_back(row);
        let trace = self.trace.pop();
        if let Some(size) = trace.and_then(|trace| self.trace_sizes.get_mut(trace as usize)) {
            size.bytes -= otlp_bytes as u64;
            size.spans -= 1;
        }
        self.unfinished.pop_if(|last| *last == row);
        self.span_bytes.pop();
        self.span_id.pop();
        self.parent_span_id.pop();
        self.start.pop();
        self.duration.pop();
        self.kind.pop();
        self.status.pop();
        self.flags.pop();
        self.name.pop();
        self.resource.pop();
        self.scope.pop();
        self.dropped_attributes.roll_back(row);
        self.dropped_events.roll_back(row);
        self.dropped_links.roll_back(row);
        self.otlp_bytes -= otlp_bytes as u64;
    }

    fn append_fields(&mut self, row: u32, resource: u32, scope: u32, view: &SpanView<'_>) -> Result<(), Malformed> {
        let trace_id: [u8; 16] = view
            .trace_id
            .try_into()
            .map_err(|_| Malformed::WireType(span_field::TRACE_ID))?;
        let span_id: [u8; 8] = view
            .span_id
            .try_into()
            .map_err(|_| Malformed::WireType(span_field::SPAN_ID))?;
        let status = match view.status {
            None => 0,
            Some(message) => self.append_status(row, message)?,
        };
        let parent_span_id = match <[u8; 8]>::try_from(view.parent_span_id) {
            Ok(id) if id != [0; 8] => id,
            _ => {
                if !view.parent_span_id.is_empty() {
                    self.append_extra_bytes(row, span_field::PARENT_SPAN_ID, view.parent_span_id);
                }
                [0; 8]
            }
        };
        let kind = match u8::try_from(view.kind) {
            Ok(kind) if kind <= KIND_MAX => kind,
            _ => {
                let mut raw = Vec::new();
                proto::write_varint_field(&mut raw, span_field::KIND, view.kind);
                self.extra.extend(row, &raw);
                0
            }
        };
        for (column, count) in [
            (&mut self.dropped_attributes, view.dropped_attributes),
            (&mut self.dropped_events, view.dropped_events),
            (&mut self.dropped_links, view.dropped_links),
        ] {
            // protobuf's uint32 keeps the low 32 bits of a longer varint, as every decoder does.
            if count as u32 != 0 {
                column.push(row, count as u32);
            }
        }
        if !view.trace_state.is_empty() {
            self.trace_state.extend(row, view.trace_state);
        }
        let trace = self.intern_trace(TraceId(trace_id));
        self.trace.push(trace);
        self.span_id.push(span_id);
        self.parent_span_id.push(parent_span_id);
        self.start.push(view.start_unix_nanos);
        self.duration
            .push(view.end_unix_nanos.wrapping_sub(view.start_unix_nanos).cast_signed());
        self.kind.push(kind);
        self.status.push(status);
        self.flags.push(view.flags);
        self.name.push(self.names.intern(view.name));
        self.resource.push(resource);
        self.scope.push(scope);
        if self.completion(row).is_part() {
            self.unfinished.push(row);
        }
        self.min_start = self.min_start.min(view.start_unix_nanos);
        self.max_end = self.max_end.max(view.end_unix_nanos.max(view.start_unix_nanos));
        self.record_times(trace, &SpanTimes::new(view.start_unix_nanos, view.end_unix_nanos));
        Ok(())
    }

    fn record_times(&mut self, trace: u32, times: &SpanTimes) {
        let (start, end) = times.joined();
        self.joined_times.add(start, end);
        if times.is_long() {
            self.long_times.add_span(times);
            if self.long_traces.last() != Some(&trace) {
                self.long_traces.push(trace);
            }
        }
    }

    /// Returns the status byte: the code plus one. A status with an unknown code or field is kept raw in `extra`, and
    /// gives 0.
    fn append_status(&mut self, row: u32, message: &[u8]) -> Result<u8, Malformed> {
        let status = otlp::read_status(message)?;
        if status.code > 2 || status.has_unknown {
            self.append_extra_bytes(row, span_field::STATUS, message);
            return Ok(0);
        }
        if !status.message.is_empty() {
            self.status_message.extend(row, status.message);
        }
        Ok(status.code as u8 + 1)
    }

    fn append_extra_bytes(&mut self, row: u32, number: u32, value: &[u8]) {
        let mut raw = Vec::with_capacity(value.len() + 4);
        proto::write_bytes(&mut raw, number, value);
        self.extra.extend(row, &raw);
    }

    #[inline]
    fn append_attribute(&mut self, row: u32, pair: &[u8], raw: &[u8], previous: &mut usize) -> Result<(), Malformed> {
        let pair = otlp::read_key_value(pair)?;
        let key = pair.key;
        let value = ValueRef::from_any_value(pair.value)?;
        if !pair.is_plain {
            self.append_without_column(row, key, raw);
            return Ok(());
        }
        let value_type = ValueType::of(value);
        let predicted = self.next_column.get(*previous).copied().unwrap_or(NO_COLUMN);
        let hit = self
            .attributes
            .get(predicted as usize)
            .is_some_and(|column| column.matches(key, value_type));
        let index = if hit {
            Some(predicted)
        } else {
            self.column_index(key, value_type)
        };
        let Some(index) = index else {
            self.append_without_column(row, key, raw);
            return Ok(());
        };
        if !hit && let Some(next) = self.next_column.get_mut(*previous) {
            *next = index;
        }
        *previous = index as usize + 1;
        if !self
            .attributes
            .get_mut(index as usize)
            .is_some_and(|column| column.push(row, value))
        {
            // A second value under the same key: kept, but not in the column.
            self.overflow.extend(row, raw);
        }
        Ok(())
    }

    #[cold]
    fn append_without_column(&mut self, row: u32, key: &[u8], raw: &[u8]) {
        match llm_messages::is_key(key) {
            true => self.pending_messages.extend_from_slice(raw),
            false => self.overflow.extend(row, raw),
        }
    }

    fn column_index(&mut self, key: &[u8], value_type: ValueType) -> Option<u32> {
        let hash = self.hasher.hash_one((key, value_type as u8));
        let attributes = &mut self.attributes;
        let at = |index: &u32| attributes.get(*index as usize);
        let is_wanted = |index: &u32| at(index).is_some_and(|c| c.matches(key, value_type));
        if let Some(index) = self.attribute_index.find(hash, is_wanted) {
            return Some(*index);
        }
        if attributes.len() >= ATTRIBUTE_COLUMNS_MAX
            || (attributes.len() >= ATTRIBUTE_COLUMNS_MAX / 2 && is_numbered(key))
            || llm_messages::is_key(key)
        {
            return None;
        }
        let index = u32::try_from(attributes.len()).ok()?;
        attributes.push(AttributeColumn::new(key, value_type));
        self.next_column.push(NO_COLUMN);
        let rehash = |index: &u32| {
            let column = attributes.get(*index as usize);
            column.map_or(0, |column| {
                self.hasher.hash_one((column.key(), column.value_type() as u8))
            })
        };
        self.attribute_index.insert_unique(hash, index, rehash);
        Some(index)
    }

    fn intern_trace(&mut self, id: TraceId) -> u32 {
        // Spans of a trace arrive in runs.
        if let Some(last) = self.trace.last()
            && self.traces.get(*last as usize) == Some(&id)
        {
            return *last;
        }
        let hash = self.hasher.hash_one(id);
        let is_wanted = |index: &u32| self.traces.get(*index as usize) == Some(&id);
        if let Some(index) = self.trace_index.find(hash, is_wanted) {
            return *index;
        }
        let index = u32::try_from(self.traces.len()).expect("a table has fewer than 2^32 rows");
        self.traces.push(id);
        self.trace_sizes.push(TraceSize::default());
        let rehash = |index: &u32| self.hasher.hash_one(self.traces[*index as usize]);
        self.trace_index.insert_unique(hash, index, rehash);
        index
    }

    /// Rolls back a failed append in the sparse byte columns.
    fn roll_back(&mut self, row: u32) {
        self.pending_messages = Vec::new();
        self.llm_messages.attributes.roll_back(row);
        self.llm_messages.events.roll_back(row);
        self.attributes.iter_mut().for_each(|column| column.roll_back(row));
        for column in [
            &mut self.events,
            &mut self.links,
            &mut self.overflow,
            &mut self.extra,
            &mut self.trace_state,
            &mut self.status_message,
        ] {
            column.roll_back(row);
        }
    }
}
