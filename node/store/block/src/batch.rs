//! Encodes a batch of sorted rows into column chunks, one column at a time across all row groups.
//!
//! This order keeps only one column's values in memory besides the encoded bytes: about a tenth of the OTLP bytes for
//! the chunks, and eight bytes per span for the current column.
//!
//! Invariant: the section's index records nothing of a row that the layout leaves out. Erasure finds a block by its rows.

mod attribute;
mod overflow;

use std::io;

use hashbrown::HashMap;

use crate::encode::{Chunker, EncodedChunk, EncodedColumn, Heat};
use crate::error::Result;
use crate::format::{duration, second};
use crate::gather::{Reordered, dense};
use crate::index::GroupContents;
use crate::nested::Nested;
use crate::order::{Group, Layout, NONE, TraceSlot, bases, locate};
use crate::owner_ids::{OwnerIds, owner_ids};
use crate::page::{Compress, Data, Extent, RawFields};
use crate::rows::{RowsView, SparseView, TextView, interned};
use crate::schema::{Field, Form, Schema};
use crate::section::Section;

/// An encoded batch: its columns by number, and the statistics for each row group's fence.
#[derive(Debug)]
pub(crate) struct EncodedBatch {
    pub columns: Vec<EncodedColumn>,
    pub group_stats: Vec<GroupStats>,
}

/// Statistics of one row group, collected during encoding.
#[derive(Debug, Clone, Default)]
pub(crate) struct GroupStats {
    pub min_start: u64,
    pub max_start: u64,
    pub max_end: u64,
    pub longest_trace: u64,
    pub overflow_keys: Vec<u32>,
    pub overflow_is_open: bool,
    pub contents: GroupContents,
}

struct Batch<'a> {
    sources: &'a [RowsView<'a>],
    bases: Vec<u32>,
    layout: &'a Layout,
    section: &'a mut Section,
    chunker: &'a mut Chunker,
    columns: Vec<EncodedColumn>,
    group_stats: Vec<GroupStats>,
    // Scratch buffers for the current chunk: the rows that have a value, and their ids or numbers.
    rows: Vec<u32>,
    payloads: Vec<u32>,
    numbers: Vec<u64>,
}

/// Selects a sparse column of a source.
type PickSparse<'a> = fn(&RowsView<'a>) -> SparseView<'a>;

/// Encodes all rows of `sources` in the order of `layout`.
pub(crate) fn encode_batch<'a>(
    sources: &'a [RowsView<'a>],
    layout: &'a Layout,
    resource_ids: &OwnerIds,
    schema: &Schema,
    section: &'a mut Section,
    chunker: &'a mut Chunker,
) -> Result<EncodedBatch> {
    let mut batch = Batch {
        sources,
        bases: bases(sources),
        layout,
        section,
        chunker,
        columns: Vec::with_capacity(schema.len()),
        group_stats: vec![GroupStats::default(); layout.groups.len()],
        rows: Vec::new(),
        payloads: Vec::new(),
        numbers: Vec::new(),
    };
    batch.identity()?;
    batch.structure()?;
    batch.times()?;
    batch.small_numbers()?;
    batch.names_and_resources(resource_ids)?;
    batch.sparse_fields()?;
    let mut attributes = Vec::with_capacity(schema.attributes().len());
    for (at, def) in schema.attributes().iter().enumerate() {
        attributes.push(batch.attribute(at, def)?);
    }
    let overflow = batch.overflow(schema)?;
    batch.columns.push(overflow);
    batch.columns.append(&mut attributes);
    debug_assert_eq!(batch.columns.len(), schema.len());
    Ok(EncodedBatch {
        columns: batch.columns,
        group_stats: batch.group_stats,
    })
}

impl<'a> Batch<'a> {
    /// Whether the layout has this row of the source that begins at `base`.
    fn is_written(&self, base: u32, row: u32) -> bool {
        self.layout.position[(base + row) as usize] != NONE
    }

    /// Adds the values of a column, by position, to the statistics of their row groups.
    fn record<T: Copy>(&mut self, values: &[T], add: impl Fn(&mut GroupContents, T)) {
        for (group, stats) in self.layout.groups.iter().zip(&mut self.group_stats) {
            values[group.positions()]
                .iter()
                .for_each(|value| add(&mut stats.contents, *value));
        }
    }

    /// Encodes a column: one chunk per row group.
    fn column(
        &mut self,
        mut chunk: impl FnMut(&mut Self, &Group) -> io::Result<EncodedChunk>,
    ) -> Result<EncodedColumn> {
        let layout = self.layout;
        layout.groups.iter().map(|group| Ok(chunk(self, group)?)).collect()
    }

    /// Encodes a fixed column and appends it.
    fn field(&mut self, field: Field, chunk: impl FnMut(&mut Self, &Group) -> io::Result<EncodedChunk>) -> Result<()> {
        debug_assert_eq!(self.columns.len(), field.ordinal(), "columns are encoded in order");
        let column = self.column(chunk)?;
        self.columns.push(column);
        Ok(())
    }

    /// Encodes tenant, trace id, span id and parent span id.
    fn identity(&mut self) -> Result<()> {
        let tenant = self.section.tenant.clone();
        self.field(Field::Tenant, |batch, group| {
            batch.payloads.clear();
            batch.payloads.resize(group.rows() as usize, 0);
            let (extent, values) = (Extent::required(group.rows()), [tenant.as_str().as_bytes()]);
            Ok(batch.chunker.interned(extent, &batch.payloads, &values, Heat::Hot)?.0)
        })?;
        self.per_trace(Field::TraceId, |slot| slot.id.0)?;

        let ids = dense(self.sources, self.layout, |s| s.span_id, |_, id| id);
        self.field(Field::SpanId, |batch, group| {
            let bytes = ids[group.positions()].as_flattened();
            let (extent, data) = (Extent::required(group.rows()), Data::Fixed { bytes, width: 8 });
            batch.chunker.given(extent, data, Compress::Nothing)
        })?;

        let layout = self.layout;
        let parents = dense(self.sources, layout, |s| s.parent_span_id, |_, id| id);
        let mut adopted = layout.adopted.iter().copied().peekable();
        self.field(Field::ParentSpanId, |batch, group| {
            batch.rows.clear();
            let mut stored = Vec::new();
            for at in group.start..group.end {
                let parent = parents[at as usize];
                let is_adopted = adopted.next_if_eq(&at).is_some();
                let is_root_or_orphan = layout.pdelta[at as usize] == 0;
                if (is_root_or_orphan && parent != [0; 8]) || (is_adopted && !is_root_or_orphan) {
                    batch.rows.push(at - group.start);
                    stored.push(parent);
                }
            }
            let (extent, bytes) = (Extent::optional(group.rows(), &batch.rows), stored.as_flattened());
            batch
                .chunker
                .given(extent, Data::Fixed { bytes, width: 8 }, Compress::Nothing)
        })
    }

    /// Encodes a required column with one dictionary entry per trace of the row group. `entry` returns the PLAIN
    /// encoding.
    fn per_trace<const N: usize>(&mut self, field: Field, entry: impl Fn(&TraceSlot) -> [u8; N]) -> Result<()> {
        self.field(field, |batch, group| {
            let slots = batch.layout.traces_of(group);
            batch.payloads.clear();
            for (local, slot) in (0..).zip(slots) {
                let end = slot.end.min(group.end) - group.start;
                batch.payloads.resize(end as usize, local);
            }
            let dictionary: Vec<u8> = slots.iter().flat_map(&entry).collect();
            let data = Data::Dict {
                ids: &batch.payloads,
                distinct: slots.len() as u32,
                dictionary: &dictionary,
            };
            batch
                .chunker
                .given(Extent::required(group.rows()), data, Compress::Nothing)
        })
    }

    fn structure(&mut self) -> Result<()> {
        let layout = self.layout;
        self.required(Field::Descendants, |at| layout.desc[at].into())?;
        self.required(Field::ParentDistance, |at| layout.pdelta[at].into())
    }

    /// Encodes a required numeric column. `value` maps a position to its value.
    fn required(&mut self, field: Field, value: impl Fn(usize) -> u64) -> Result<()> {
        self.field(field, |batch, group| {
            batch.numbers.clear();
            batch.numbers.extend(group.positions().map(&value));
            let extent = Extent::required(group.rows());
            batch.chunker.numbers(extent, &batch.numbers, field.form(), Heat::Hot)
        })
    }

    fn times(&mut self) -> Result<()> {
        let starts = dense(self.sources, self.layout, |s| s.start, |_, v| v);
        let durations = dense(self.sources, self.layout, |s| s.duration, |_, v| v);
        for (group, group_stats) in self.layout.groups.iter().zip(&mut self.group_stats) {
            group_stats.min_start = u64::MAX;
            for at in group.positions() {
                let start = starts[at];
                group_stats.min_start = group_stats.min_start.min(start);
                group_stats.max_start = group_stats.max_start.max(start);
                group_stats.max_end = group_stats
                    .max_end
                    .max(start.max(start.wrapping_add_signed(durations[at])));
            }
        }
        for (group, group_stats) in self.layout.groups.iter().zip(&mut self.group_stats) {
            for slot in self.layout.traces_of(group) {
                let end = |at: usize| starts[at].saturating_add_signed(durations[at].max(0));
                let last = (slot.start as usize..slot.end as usize)
                    .map(end)
                    .fold(slot.min_start, u64::max);
                group_stats.longest_trace = group_stats.longest_trace.max(last - slot.min_start);
            }
            group_stats.contents.latest_trace_start =
                self.layout.traces_of(group).iter().map(|slot| slot.min_start).max();
        }
        self.record(&durations, |contents, nanos| {
            contents.longest_span_nanos = contents.longest_span_nanos.max(nanos.max(0).cast_unsigned())
        });
        self.per_trace(Field::TraceStart, |slot| slot.min_start.to_le_bytes())?;
        self.field(Field::Start, |batch, group| {
            batch.numbers.clear();
            for slot in batch.layout.traces_of(group) {
                let range = slot.start.max(group.start) as usize..slot.end.min(group.end) as usize;
                let offsets = starts[range].iter().map(|start| start.wrapping_sub(slot.min_start));
                batch.numbers.extend(offsets);
            }
            let (extent, data) = (Extent::required(group.rows()), Data::Split(&batch.numbers));
            batch.chunker.given(extent, data, Compress::Everything)
        })?;
        self.required(Field::StartSeconds, |at| second::of(starts[at]).into())?;
        self.field(Field::Duration, |batch, group| {
            let bits = durations[group.positions()].iter().map(|d| d.cast_unsigned());
            batch.numbers.clear();
            batch.numbers.extend(bits);
            let (extent, data) = (Extent::required(group.rows()), Data::Split(&batch.numbers));
            batch.chunker.given(extent, data, Compress::Everything)
        })?;
        self.required(Field::DurationBucket, |at| duration::bucket(durations[at]).into())
    }

    fn small_numbers(&mut self) -> Result<()> {
        let kinds = dense(self.sources, self.layout, |s| s.kind, |_, v| v);
        self.required(Field::Kind, |at| kinds[at].into())?;
        let statuses = dense(self.sources, self.layout, |s| s.status, |_, v| v);
        self.record(&statuses, |contents, status| {
            contents.has_error_status |= status == classifier::ERROR + 1
        });
        self.required(Field::Status, |at| (i64::from(statuses[at]) - 1).cast_unsigned())?;
        let flags = dense(self.sources, self.layout, |s| s.flags, |_, v| v);
        self.required(Field::Flags, |at| flags[at].into())
    }

    fn names_and_resources(&mut self, resource_ids: &OwnerIds) -> Result<()> {
        let global = GlobalText::merge(self.sources.iter().map(|s| Some(s.names)));
        let names = dense(self.sources, self.layout, |s| s.name, |s, id| global.map(s, id));
        self.section.add_names(global.used_by(&names).into_iter());
        self.field(Field::Name, |batch, group| {
            let (extent, ids) = (Extent::required(group.rows()), &names[group.positions()]);
            Ok(batch.chunker.interned(extent, ids, &global.values, Heat::Hot)?.0)
        })?;

        let resources = dense(
            self.sources,
            self.layout,
            |s| s.resource,
            |s, id| resource_ids[s][id as usize],
        );
        self.record(&resources, GroupContents::add_resource);
        let services: Vec<u32> = resources.iter().map(|r| self.section.service_of[*r as usize]).collect();
        let service_values = self.section.services.clone();
        let service_values: Vec<&[u8]> = interned(&service_values).iter().collect();
        self.optional_ids(Field::Service, |_, at| services[at], &service_values)?;
        self.required(Field::Resource, |at| resources[at].into())?;
        let intern = |blob: &[u8]| Ok(self.section.scopes.intern(blob));
        let scope_ids = owner_ids(self.sources, self.layout, Vec::new(), |s| (s.scope, s.scopes), intern)?;
        let scopes = dense(
            self.sources,
            self.layout,
            |s| s.scope,
            |s, id| scope_ids[s][id as usize],
        );
        self.required(Field::Scope, |at| scopes[at].into())?;

        let root = |ids: &[u32], slot: &TraceSlot| ids.get(slot.root as usize).copied().unwrap_or(NONE);
        self.optional_ids(Field::RootService, |slot, _| root(&services, slot), &service_values)?;
        self.optional_ids(Field::RootName, |slot, _| root(&names, slot), &global.values)
    }

    /// Encodes an optional column of interned strings. `id` maps a trace and a position to an index into `values`.
    fn optional_ids(&mut self, field: Field, id: impl Fn(&TraceSlot, usize) -> u32, values: &[&[u8]]) -> Result<()> {
        self.field(field, |batch, group| {
            batch.rows.clear();
            batch.payloads.clear();
            for slot in batch.layout.traces_of(group) {
                for at in slot.start.max(group.start)..slot.end.min(group.end) {
                    let id = id(slot, at as usize);
                    if id != NONE {
                        batch.rows.push(at - group.start);
                        batch.payloads.push(id);
                    }
                }
            }
            let (extent, ids) = (Extent::optional(group.rows(), &batch.rows), &batch.payloads);
            Ok(batch.chunker.interned(extent, ids, values, Heat::Hot)?.0)
        })
    }

    fn sparse_fields(&mut self) -> Result<()> {
        self.sparse_text(Field::TraceState, |s| s.trace_state)?;
        self.sparse_text(Field::StatusMessage, |s| s.status_message)?;
        let dropped = [Field::DroppedAttributes, Field::DroppedEvents, Field::DroppedLinks];
        for (which, field) in dropped.into_iter().enumerate() {
            let columns = self
                .bases
                .iter()
                .zip(self.sources)
                .map(|(base, s)| (*base, s.dropped[which]));
            let columns = columns.map(|(base, c)| (base, c.rows, c.counts.iter().copied()));
            let reordered = Reordered::new(self.layout, columns);
            self.field(field, |batch, group| {
                let extent = reordered.group(group, &mut batch.rows, &mut batch.payloads);
                batch.numbers.clear();
                batch.numbers.extend(batch.payloads.iter().map(|v| u64::from(*v)));
                batch.chunker.numbers(extent, &batch.numbers, field.form(), Heat::Cold)
            })?;
        }
        for (source, base) in self.sources.iter().zip(&self.bases) {
            for (nested, raw) in [(Nested::Events, source.events), (Nested::Links, source.links)] {
                for (row, fields) in raw.rows.iter().zip(raw.text.iter()) {
                    if self.is_written(*base, *row) {
                        self.section.nested.add(nested, fields);
                    }
                }
            }
        }
        self.events()?;
        self.sparse_text(Field::Links, |s| s.links)?;
        self.sparse_text(Field::Extra, |s| s.extra)
    }

    /// Encodes the events. Those with LLM messages are expanded one row at a time.
    fn events(&mut self) -> Result<()> {
        let with_messages =
            |source: &RowsView<'a>| source.llm_messages.map_or(&[][..], |messages| messages.events.rows());
        if self.sources.iter().all(|source| with_messages(source).is_empty()) {
            return self.sparse_text(Field::Events, |s| s.events);
        }
        let columns = self.bases.iter().zip(self.sources).flat_map(|(&base, source)| {
            [source.events.rows, with_messages(source)].map(|rows| (base, rows, rows.iter().map(move |row| base + row)))
        });
        let reordered = Reordered::new(self.layout, columns);
        self.field(Field::Events, |batch, group| {
            let extent = reordered.group(group, &mut batch.rows, &mut batch.payloads);
            let mut rows = Vec::with_capacity(batch.payloads.len());
            for (s, row) in batch.payloads.iter().map(|row| locate(&batch.bases, *row)) {
                let (source, row) = (&batch.sources[s], row as u32);
                let (ordinary, messages) = (
                    source.events.get(row),
                    source.llm_messages.map(|all| (&all.events, row)),
                );
                if let Some((column, row)) = messages {
                    let mut bytes = Vec::new();
                    column.write(row, &mut bytes);
                    batch.section.nested.add(Nested::Events, &bytes);
                }
                rows.push(RawFields { ordinary, messages });
            }
            batch.chunker.given(extent, Data::Fields(&rows), Compress::Everything)
        })
    }

    /// Encodes an optional column of byte strings. Dictionary encoding is tried only for [`Form::Text`].
    fn sparse_text(&mut self, field: Field, pick: PickSparse<'a>) -> Result<()> {
        let columns = self.sources.iter().map(pick);
        let texts = |c: SparseView<'a>| (0..c.rows.len()).map(move |i| c.text.get(i));
        let values: Vec<&[u8]> = columns.clone().flat_map(texts).collect();
        let rows = self.bases.iter().zip(columns).map(|(base, c)| (*base, c.rows));
        let reordered = Reordered::new(self.layout, numbered(rows));
        self.field(field, |batch, group| {
            let extent = reordered.group(group, &mut batch.rows, &mut batch.payloads);
            let indexes = &batch.payloads;
            match field.form() {
                Form::Text => Ok(batch.chunker.text(extent, indexes, &values, Heat::Cold)?.0),
                _ => batch.chunker.blobs(extent, indexes, &values),
            }
        })
    }
}

/// Numbers the values of several columns consecutively, as payloads for [`Reordered::new`].
fn numbered<'a>(
    columns: impl Iterator<Item = (u32, &'a [u32])> + Clone,
) -> impl Iterator<Item = (u32, &'a [u32], std::ops::Range<u32>)> + Clone {
    columns.scan(0u32, |next, (base, rows)| {
        let first = *next;
        *next += rows.len() as u32;
        Some((base, rows, first..*next))
    })
}

/// The merged dictionary of several sources.
struct GlobalText<'a> {
    values: Vec<&'a [u8]>,
    /// Per source, maps local ids to global ids. `None` if there is only one source, whose ids are then global.
    maps: Option<Vec<Vec<u32>>>,
}

impl<'a> GlobalText<'a> {
    fn merge(texts: impl Iterator<Item = Option<TextView<'a>>>) -> Self {
        let texts: Vec<Option<TextView<'a>>> = texts.collect();
        if texts.iter().flatten().count() <= 1 {
            let values = texts.into_iter().flatten().flat_map(TextView::iter).collect();
            return Self { values, maps: None };
        }
        let mut values = Vec::new();
        let mut by_value: HashMap<&'a [u8], u32> = HashMap::new();
        let mut intern = |value: &'a [u8]| {
            *by_value.entry(value).or_insert_with(|| {
                values.push(value);
                values.len() as u32 - 1
            })
        };
        let map =
            |text: Option<TextView<'a>>| text.map_or_else(Vec::new, |text| text.iter().map(&mut intern).collect());
        let maps = Some(texts.into_iter().map(map).collect());
        Self { values, maps }
    }

    /// The values that these global ids refer to, each once.
    fn used_by(&self, ids: &[u32]) -> Vec<&'a [u8]> {
        let mut is_used = vec![false; self.values.len()];
        ids.iter().for_each(|id| is_used[*id as usize] = true);
        let used = self.values.iter().zip(is_used);
        used.filter_map(|(value, is_used)| is_used.then_some(*value)).collect()
    }

    #[inline]
    fn map(&self, source: usize, id: u32) -> u32 {
        match &self.maps {
            None => id,
            Some(maps) => maps[source][id as usize],
        }
    }
}
