//! The spans of a chunk as self-contained rows, for exports: each with its parent, its resource, and all values as text.
//!
//! Text is held once for each entry of a dictionary, and rows refer to it.

use hashbrown::HashMap;
use model::column::{DictView, Rows, Values, slice_at};
use model::proto::{Fields, Malformed};
use model::tree::{Node, distinct_ids};
use model::{Scope, TraceId, otlp};

use crate::TraceSelector;
use crate::budget::Budget;
use crate::engine::context::{Context, kind_in, service_column};
use crate::engine::physical::{LogicalType, dict_value, raw_value, value_at};
use crate::error::{Error, Result};
use crate::source::{Chunk, ColumnRead, ColumnRef, Reuse, TimeRange};
use crate::value::Static;

/// A range of [`FlatSpans::text`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Text {
    pub start: u32,
    pub end: u32,
}

impl Text {
    #[inline]
    pub fn of(self, text: &[u8]) -> &[u8] {
        &text[self.start as usize..self.end as usize]
    }
}

/// Keys with their values; no key occurs twice.
pub type Attributes = Vec<(Text, Text)>;

#[derive(Clone, Debug, Default)]
pub struct FlatSpan {
    pub trace_id: Text,
    /// As a lookup shows it: unique in its trace.
    pub span_id: Text,
    pub parent_span_id: Option<Text>,
    pub name: Text,
    pub kind: Text,
    pub start_unix_nanos: u64,
    /// `None` for a span without an end.
    pub duration_nanos: Option<i64>,
    pub status: Text,
    pub status_message: Text,
    pub service: Text,
    pub scope_name: Text,
    pub scope_version: Text,
    /// An index into [`FlatSpans::resources`].
    pub resource: usize,
    pub attributes: Attributes,
    pub events: Vec<Nested>,
    pub links: Vec<Nested>,
}

/// An event, with its time and name, or a link, with its ids.
#[derive(Clone, Debug, Default)]
pub struct Nested {
    pub unix_nanos: u64,
    pub name: Text,
    pub trace_id: Text,
    pub span_id: Text,
    pub attributes: Attributes,
}

#[derive(Debug, Default)]
pub struct FlatSpans {
    pub spans: Vec<FlatSpan>,
    pub resources: Vec<Attributes>,
    /// UTF-8.
    pub text: Vec<u8>,
    /// The split traces with a span in the window, which have to be joined first.
    pub split: Vec<TraceId>,
    /// The traces that were left out for a span that lasts beyond the window, with its end, whether they match or not.
    pub long: Vec<(TraceId, u64)>,
    /// The other traces that [`Extent::Nothing`] has left out.
    pub deferred: Vec<TraceId>,
}

/// The spans that [`flatten_part`] takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent<'a> {
    All,
    /// All but those of [`FlatSpans::long`].
    Short,
    /// None; their traces are listed.
    Nothing,
    /// Those with these ascending ids.
    Only(&'a [(TraceId, [u8; 8])]),
}

/// A span is long if it ends more than this after the window.
const LONG_NANOS: u64 = 60 * 1_000_000_000;

/// Whether the chunk may have LLM messages, which are far larger flattened than stored.
///
/// Errors: as [`crate::search_chunk`].
pub fn may_have_messages(chunk: &dyn Chunk) -> Result<bool> {
    use model::llm_messages::{is_event_key, is_key};
    let has = |scope, test: fn(&[u8]) -> bool| {
        chunk
            .possible_attribute_keys(scope)
            .map(|keys| keys.iter().any(|key| test(key.as_bytes())))
    };
    if has(Scope::Span, is_key)? || has(Scope::Event, is_key)? {
        return Ok(true);
    }
    let is_of_llm =
        |name: Static| matches!(name, Static::Str(name) if name.starts_with(conventions::llm_messages::EVENT_PREFIX));
    let has_event = |names: Values<'_>| (0..names.len()).any(|at| is_of_llm(value_at(&names, at, LogicalType::Plain)));
    Ok(has(Scope::Event, is_event_key)?
        && chunk
            .read_column(ColumnRead::all(&ColumnRef::EventName).with_reuse(Reuse::Once))?
            .iter()
            .any(|names| has_event(names.view().values)))
}

/// Marks a row that is left out.
const LEFT_OUT: usize = usize::MAX;

/// The spans that start in `window`, of the traces that `selector` matches and that are not split.
///
/// Errors: as [`crate::search_chunk`].
pub fn flatten(
    chunk: &dyn Chunk,
    (selector, window): (Option<&TraceSelector>, TimeRange),
    is_split: &dyn Fn(&TraceId) -> bool,
    budget: &Budget,
) -> Result<FlatSpans> {
    flatten_part(chunk, (selector, window), Extent::All, is_split, budget)
}

/// [`flatten`] for some of those spans.
pub fn flatten_part(
    chunk: &dyn Chunk,
    (selector, window): (Option<&TraceSelector>, TimeRange),
    extent: Extent<'_>,
    is_split: &dyn Fn(&TraceId) -> bool,
    budget: &Budget,
) -> Result<FlatSpans> {
    let ctx = Context::new(chunk, budget);
    let (traces, starts, durations) = (ctx.traces()?, ctx.starts()?, ctx.durations()?);
    let mut selected = selector
        .map(|selector| selector.select(chunk, is_split, budget))
        .transpose()?;
    selected.iter_mut().for_each(|traces| traces.sort_unstable());
    let mut builder = Builder {
        ctx: &ctx,
        flat: FlatSpans {
            spans: Vec::with_capacity(match extent {
                Extent::All | Extent::Short => ctx.rows,
                Extent::Nothing => 0,
                Extent::Only(spans) => spans.len(),
            }),
            ..FlatSpans::default()
        },
        places: vec![LEFT_OUT; ctx.rows],
    };
    for (ordinal, trace) in (0..).zip(traces.ids) {
        let run = ctx.run(ordinal)?;
        let is_inside =
            |row: &u32| (window.start_unix_nanos..=window.end_unix_nanos).contains(&starts.get(*row).cast_unsigned());
        let end = |row| {
            starts
                .get(row)
                .cast_unsigned()
                .saturating_add_signed(durations.get(row).max(0))
        };
        let Some(end) = run.iter().filter(is_inside).map(end).max() else {
            continue;
        };
        match extent {
            _ if is_split(trace) => builder.flat.split.push(*trace),
            Extent::Short | Extent::Nothing if end.saturating_sub(window.end_unix_nanos) > LONG_NANOS => {
                builder.flat.long.push((*trace, end))
            }
            _ if selected
                .as_ref()
                .is_some_and(|selected| selected.binary_search(trace).is_err()) => {}
            Extent::Nothing => builder.flat.deferred.push(*trace),
            Extent::All | Extent::Short => builder.add_trace(*trace, run.iter(), is_inside)?,
            Extent::Only(spans) if spans.binary_search_by_key(trace, |(trace, _)| *trace).is_err() => {}
            Extent::Only(spans) => {
                let is_listed = |row: &u32| {
                    ctx.span_id(*row)
                        .is_ok_and(|id| spans.binary_search(&(*trace, id)).is_ok())
                };
                builder.add_trace(*trace, run.iter(), |row| is_inside(row) && is_listed(row))?;
            }
        }
    }
    if !builder.flat.spans.is_empty() {
        builder.add_columns()?;
    }
    u32::try_from(builder.flat.text.len()).map_err(|_| Error::inconsistent("a chunk has more than 4 GiB of text"))?;
    Ok(builder.flat)
}

struct Builder<'a, 'c> {
    ctx: &'a Context<'c>,
    flat: FlatSpans,
    /// For each row of the chunk, its position among the spans.
    places: Vec<usize>,
}

impl FlatSpans {
    /// Approximate memory use in bytes, for the query's budget.
    pub fn held_bytes(&self) -> usize {
        let lists = self.spans.iter().map(|span| &span.attributes).chain(&self.resources);
        let pairs: usize = lists.map(Vec::capacity).sum();
        self.text.len() + size_of_val(self.spans.as_slice()) + pairs * size_of::<(Text, Text)>()
    }

    fn push(&mut self, text: &str) -> Text {
        let start = self.text.len() as u32;
        self.text.extend_from_slice(text.as_bytes());
        self.since(start)
    }

    fn since(&self, start: u32) -> Text {
        let end = self.text.len() as u32;
        Text { start, end }
    }

    fn push_hex(&mut self, id: &[u8]) -> Text {
        let (start, digit) = (self.text.len(), |half: u8| b"0123456789abcdef"[usize::from(half)]);
        self.text.resize(start + 2 * id.len(), 0);
        for (pair, byte) in self.text[start..].as_chunks_mut().0.iter_mut().zip(id) {
            *pair = [digit(byte >> 4), digit(byte & 15)];
        }
        self.since(start as u32)
    }

    fn push_lossy(&mut self, bytes: &[u8]) -> Text {
        // Validation is several times quicker than the lossy conversion.
        match std::str::from_utf8(bytes) {
            Ok(text) => self.push(text),
            Err(_) => self.push(&String::from_utf8_lossy(bytes)),
        }
    }

    /// Lists become JSON; nil has no text.
    fn push_value(&mut self, value: &Static) -> Option<Text> {
        Some(match value {
            Static::Nil => return None,
            Static::Str(text) => self.push(text),
            Static::List(_) => self.push(&value.to_string()),
            _ => self.push(&value.display()),
        })
    }

    fn push_entry(&mut self, dict: &DictView<'_>, id: usize, logical_type: LogicalType) -> Option<Text> {
        match dict {
            DictView::Bytes { offsets, bytes } => Some(self.push_lossy(slice_at(offsets, bytes, id))),
            DictView::Values(_) => self.push_value(&dict_value(dict, id, logical_type)),
        }
    }

    /// Reads an OTLP `Event` or `Link`.
    fn push_nested(&mut self, message: &[u8], is_link: bool) -> Result<Nested, Malformed> {
        let (mut nested, mut keys, mut fields) = (Nested::default(), Vec::new(), Fields::new(message));
        while let Some(field) = fields.next_field()? {
            match (is_link, field.number) {
                (false, 1) => nested.unix_nanos = field.fixed64()?,
                (false, 2) => nested.name = self.push_lossy(field.bytes()?),
                (true, 1) => nested.trace_id = self.push_hex(field.bytes()?),
                (true, 2) => nested.span_id = self.push_hex(field.bytes()?),
                (false, 3) | (true, 4) => {
                    let pair = otlp::read_key_value(field.bytes()?)?;
                    let key = String::from_utf8_lossy(pair.key);
                    if let Some(value) = self.push_value(&raw_value(pair.value)).filter(|_| !keys.contains(&key)) {
                        nested.attributes.push((self.push(&key), value));
                        keys.push(key);
                    }
                }
                _ => {}
            }
        }
        Ok(nested)
    }
}

impl Builder<'_, '_> {
    fn add_trace(
        &mut self,
        trace: TraceId,
        rows: impl Iterator<Item = u32>,
        is_inside: impl Fn(&u32) -> bool,
    ) -> Result<()> {
        let ctx = self.ctx;
        ctx.budget.check()?;
        let (starts, durations, mut nodes) = (ctx.starts()?, ctx.durations()?, Vec::new());
        for row in rows {
            nodes.push(Node {
                start: starts.get(row).cast_unsigned(),
                id: u64::from_be_bytes(ctx.span_id(row)?),
                parent: u64::from_be_bytes(ctx.parent_id(row)?.unwrap_or_default()),
                row,
            });
        }
        let mut ids = Vec::from_iter(nodes.iter().map(|node| node.id));
        ids.sort_unstable();
        if ids.windows(2).any(|pair| pair[0] == pair[1]) {
            let kinds = ctx.columns(&ColumnRef::Kind)?;
            for shown in distinct_ids(trace, nodes.clone(), |node| kind_in(&kinds, node.row)) {
                if let Ok(at) = nodes.binary_search_by_key(&shown.row, |node| node.row) {
                    (nodes[at].id, nodes[at].parent) = (shown.id, shown.parent);
                }
            }
        }
        let trace_id = self.flat.push_hex(&trace.0);
        for node in nodes.iter().filter(|node| is_inside(&node.row)) {
            self.places[node.row as usize] = self.flat.spans.len();
            let span = FlatSpan {
                trace_id,
                span_id: self.flat.push_hex(&node.id.to_be_bytes()),
                parent_span_id: (node.parent != 0).then(|| self.flat.push_hex(&node.parent.to_be_bytes())),
                start_unix_nanos: node.start,
                duration_nanos: Some(durations.get(node.row).max(0)),
                ..FlatSpan::default()
            };
            self.flat.spans.push(span);
        }
        Ok(())
    }

    fn add_columns(&mut self) -> Result<()> {
        use LogicalType::{Kind, Plain, Status};
        let (unspecified, unset) = (self.flat.push("unspecified"), self.flat.push("unset"));
        self.flat
            .spans
            .iter_mut()
            .for_each(|span| (span.kind, span.status) = (unspecified, unset));
        self.add(&ColumnRef::Name, Plain, |span, text| span.name = text)?;
        self.add(&ColumnRef::Kind, Kind, |span, text| span.kind = text)?;
        self.add(&ColumnRef::Status, Status, |span, text| span.status = text)?;
        self.add(&ColumnRef::StatusMessage, Plain, |span, text| {
            span.status_message = text
        })?;
        self.add(&service_column(), Plain, |span, text| span.service = text)?;
        self.add(&ColumnRef::InstrumentationName, Plain, |span, text| {
            span.scope_name = text
        })?;
        self.add(&ColumnRef::InstrumentationVersion, Plain, |span, text| {
            span.scope_version = text
        })?;
        self.add_resources()?;
        self.add_attributes(Scope::Span)?;
        for (row, _) in self.ctx.unfinished()? {
            if let Some(span) = self.flat.spans.get_mut(self.places[row as usize]) {
                span.duration_nanos = None;
            }
        }
        self.add_nested(false)?;
        self.add_nested(true)
    }

    fn add_attributes(&mut self, scope: Scope) -> Result<()> {
        for name in self.ctx.chunk.attribute_key_list(scope)?.iter() {
            let key = self.flat.push(name);
            self.add(
                &ColumnRef::Attribute(scope, name.clone()),
                LogicalType::Plain,
                |span, value| {
                    if span.attributes.last().is_none_or(|(last, _)| *last != key) {
                        span.attributes.push((key, value));
                    }
                },
            )?;
        }
        Ok(())
    }

    /// Must precede the spans' own attributes.
    fn add_resources(&mut self) -> Result<()> {
        let names = self.ctx.chunk.attribute_key_list(Scope::Resource)?;
        let Some(resources) = self.ctx.chunk.resources(&names)? else {
            self.add_attributes(Scope::Resource)?;
            for span in &mut self.flat.spans {
                if self.flat.resources.last() != Some(&span.attributes) {
                    self.flat.resources.push(span.attributes.clone());
                }
                span.resource = self.flat.resources.len() - 1;
                span.attributes.clear();
            }
            return Ok(());
        };
        let (flat, mut by_id) = (&mut self.flat, HashMap::new());
        let keys = Vec::from_iter(names.iter().map(|name| flat.push(name)));
        for (row, place) in placed(&self.places, Rows::All, self.ctx.rows) {
            let id = *resources
                .ids
                .get(row)
                .ok_or_else(|| Error::inconsistent("a span has no resource"))?;
            flat.spans[place].resource = *by_id.entry(id).or_insert_with(|| {
                let pairs = keys.iter().zip(&resources.values).filter_map(|(key, values)| {
                    let value = dict_value(&values.as_ref()?.view(), id as usize, LogicalType::Plain);
                    Some((*key, flat.push_value(&value)?))
                });
                let pairs = pairs.collect();
                flat.resources.push(pairs);
                flat.resources.len() - 1
            });
        }
        Ok(())
    }

    /// Passes each value of a column to `set`, with its span.
    fn add(&mut self, column: &ColumnRef, logical_type: LogicalType, set: impl Fn(&mut FlatSpan, Text)) -> Result<()> {
        self.ctx.budget.check()?;
        for column in self
            .ctx
            .checked(
                self.ctx
                    .chunk
                    .read_column(ColumnRead::all(column).with_reuse(Reuse::Once))?,
            )?
            .iter()
        {
            let (view, flat) = (column.view(), &mut self.flat);
            let mut by_int = HashMap::new();
            let mut by_id = match view.values {
                Values::Dict { dict, .. } => vec![None; dict.len()],
                _ => Vec::new(),
            };
            for (at, place) in placed(&self.places, view.rows, view.values.len()) {
                let text = match view.values {
                    Values::Dict { ids, dict } => by_id.get_mut(ids[at] as usize).and_then(|known| {
                        *known.get_or_insert_with(|| flat.push_entry(&dict, ids[at] as usize, logical_type))
                    }),
                    Values::Int(values) => *by_int
                        .entry(values[at])
                        .or_insert_with(|| flat.push_value(&logical_type.of_int(values[at]))),
                    Values::Bytes { offsets, bytes } => Some(flat.push_lossy(slice_at(offsets, bytes, at))),
                    values => flat.push_value(&value_at(&values, at, logical_type)),
                };
                text.inspect(|text| set(&mut flat.spans[place], *text));
            }
        }
        Ok(())
    }

    fn add_nested(&mut self, is_link: bool) -> Result<()> {
        let malformed = |_: Malformed| Error::inconsistent("an event or a link is malformed");
        for column in self
            .ctx
            .columns(if is_link { &ColumnRef::Links } else { &ColumnRef::Events })?
            .iter()
        {
            let view = column.view();
            let Values::Raw { offsets, bytes } = view.values else {
                continue;
            };
            for (at, place) in placed(&self.places, view.rows, view.values.len()) {
                let mut messages = Fields::new(slice_at(offsets, bytes, at));
                while let Some(message) = messages.next_field().map_err(malformed)? {
                    let nested = message
                        .bytes()
                        .and_then(|message| self.flat.push_nested(message, is_link));
                    let span = &mut self.flat.spans[place];
                    if is_link { &mut span.links } else { &mut span.events }.push(nested.map_err(malformed)?);
                }
            }
        }
        Ok(())
    }
}

/// The positions of a column's values whose rows are kept, each with the position of its span.
fn placed(places: &[usize], rows: Rows<'_>, values: usize) -> impl Iterator<Item = (usize, usize)> {
    let place = move |at: usize| match rows {
        Rows::All => places[at],
        Rows::Sparse(rows) => places[rows[at] as usize],
    };
    (0..values)
        .map(move |at| (at, place(at)))
        .filter(|(_, place)| *place != LEFT_OUT)
}
