//! Tag names and tag values for autocompletion.
//!
//! These are only suggestions, so a superset is fine: conditions that need whole traces are treated as true. A full
//! collection keeps its smallest entries, so that it does not depend on the order of chunks, and reports that it was
//! truncated. Attribute names and span names with ids in them give way to the others.

mod codec;
pub mod entry;
mod list;
pub mod merge;
pub mod names;

use std::collections::HashSet;
use std::sync::Arc;

use entry::Entry;
pub use list::ValueList;
use merge::Merge;
pub use names::{TagNames, collect_tag_names};

use model::column::{DictView, Rows, Values, slice_at};

use crate::ast::Expr;
use crate::budget::{BATCH, Budget};
use crate::engine::context::{Context, service_column};
use crate::engine::filter::filter;
use crate::engine::physical::{LogicalType, Physical, dict_value, value_at};
use crate::engine::read::intrinsic_column;
use crate::error::Result;
use crate::field::source::{Source, StepValue};
use crate::field::{Field, Intrinsic, Name};
use crate::limits;
use crate::predicate::{Predicate, attribute_columns};
use crate::rowset::RowSet;
use crate::source::{Chunk, ColumnRead, ColumnRef, Reuse, TimeRange};
use crate::value::{SpanKind, Static, Status};

/// Intrinsics that are suggested as tag names, in the order clients list them.
pub fn intrinsic_tags() -> Vec<&'static str> {
    let classified = Intrinsic::ALL
        .iter()
        .filter(|which| which.is_classified() || which.is_templated())
        .filter_map(|which| which.scoped());
    let mut tags = Vec::from_iter(PLAIN_INTRINSICS.iter().copied().chain(classified));
    tags.sort_unstable();
    tags
}

/// The [`intrinsic_tags`] that need no classification.
const PLAIN_INTRINSICS: &[&str] = &[
    "duration",
    "event:name",
    "event:timeSinceStart",
    "instrumentation:name",
    "instrumentation:version",
    "kind",
    "link:spanID",
    "link:traceID",
    "link:wait",
    "llm:cacheWriteTokens",
    "llm:cachedTokens",
    "llm:conversation",
    "llm:cost",
    "llm:inputTokens",
    "llm:model",
    "llm:outputTokens",
    "llm:provider",
    "llm:tool",
    "llm:user",
    "name",
    "rootName",
    "rootServiceName",
    "span:childCount",
    "span:duration",
    "span:id",
    "span:kind",
    "span:name",
    "span:parentID",
    "span:running",
    "span:status",
    "span:statusMessage",
    "status",
    "statusMessage",
    "trace:duration",
    "trace:id",
    "trace:rootName",
    "trace:rootService",
    "traceDuration",
];

/// Which spans suggestions are drawn from.
#[derive(Clone, Debug)]
pub struct TagFilter {
    window: TimeRange,
    pub(crate) predicate: Predicate,
}

impl TagFilter {
    /// Spans that overlap `window` and may satisfy `filter` (from [`crate::parse_lenient`]).
    ///
    /// Errors: [`crate::Kind::Rejected`] for a pattern that does not compile.
    pub fn new(window: TimeRange, filter: Option<&Expr>) -> Result<TagFilter> {
        Ok(TagFilter {
            window,
            predicate: Predicate::compile(filter)?.relaxed_without_links(),
        })
    }

    /// False only if no span of the chunk matches. Reads no columns.
    pub fn may_match(&self, chunk: &dyn Chunk) -> bool {
        self.window.overlaps(&chunk.time_range()) && self.predicate.may_match(chunk)
    }

    /// The matching rows; `None` for all.
    fn rows(&self, ctx: &Context<'_>) -> Result<Option<RowSet>> {
        let covered = self.window.covers(&ctx.chunk.time_range());
        if covered && matches!(self.predicate, Predicate::All) && !ctx.chunk.is_subset() {
            return Ok(None);
        }
        let mut within = RowSet::full(ctx.rows);
        if !covered {
            let overlaps = ctx.overlap_test(self.window)?;
            within = RowSet::from_fn(ctx.rows, |row| overlaps(row as u32));
        }
        filter(ctx, &self.predicate, &within).map(Some)
    }
}

/// A suggested value with its type as Tempo names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TagValue {
    /// `string`, `int`, `float`, `bool`, `duration` or `keyword`.
    pub kind: &'static str,
    pub text: String,
}

/// Values of one field.
///
/// Added values are buffered until they are about as many as the sorted ones, or until they are read; then all are
/// merged, smallest first, up to the limit. Values from one column are sorted in place before they are copied. Once the
/// collection is full, the first value that did not fit is a ceiling: a value that is not below it is dropped after one
/// comparison. Texts are concatenated in one buffer, because there may be tens of thousands, which are added and
/// dropped all the time. A text that exceeds the byte limit by itself is left out and does not become the ceiling, so
/// that it cannot hide all other values.
#[derive(Clone, Debug, Default)]
pub struct TagValues {
    texts: Vec<u8>,
    /// Ascending, without duplicates.
    sorted: Vec<Entry>,
    pending: Vec<Entry>,
    /// Collections that wait to be merged, none of which has pending values.
    others: Vec<Arc<TagValues>>,
    /// The memory held by `others`.
    others_bytes: usize,
    limit: usize,
    is_truncated: bool,
    /// Whether the values are span names, of which a pattern has at most [`conventions::NAMES_MAX`].
    limits_variants: bool,
    /// The smallest value that did not fit.
    ceiling: Option<(u8, Box<[u8]>)>,
}

/// The index of `string` in [`KINDS`].
pub const STRING: u8 = 5;
/// Types as Tempo names them, ascending.
pub const KINDS: [&str; 6] = ["bool", "duration", "float", "int", "keyword", "string"];

fn kind_number(kind: &str) -> u8 {
    KINDS.partition_point(|known| *known < kind) as u8
}

fn kind_word(number: u8) -> &'static str {
    KINDS.get(usize::from(number)).copied().unwrap_or_default()
}

/// The type of a single value as Tempo names it; `None` for nil and lists.
fn kind_of(value: &Static) -> Option<&'static str> {
    Some(match value {
        Static::Nil | Static::List(_) => return None,
        Static::Int(_) => "int",
        Static::Float(_) => "float",
        Static::Str(_) => "string",
        Static::Bool(_) => "bool",
        Static::Duration(_) => "duration",
        Static::Status(_) | Static::Kind(_) => "keyword",
    })
}

/// Pending values are sorted in batches of at least this size, or when they are read.
const SORT_BATCH_MIN: usize = 4096;
/// Memory limit of the collections that wait to be merged; this one may hold their last reference.
const OTHERS_BYTES_MAX: usize = 32 << 20;

impl TagValues {
    /// Keeps at most `limit` values (0: any number) and at most [`limits::TAG_VALUES_BYTES_MAX`] of text.
    pub fn new(limit: usize) -> TagValues {
        TagValues {
            limit,
            ..TagValues::default()
        }
    }

    /// The values, by type and text.
    pub fn values(&mut self) -> impl Iterator<Item = TagValue> {
        self.sort();
        self.sorted.iter().map(|entry| TagValue {
            kind: kind_word(entry.kind()),
            text: String::from_utf8_lossy(entry.text(&self.texts)).into_owned(),
        })
    }

    /// The values, by type and text, without copying them.
    pub fn into_list(mut self) -> ValueList {
        self.sort();
        ValueList::new(self.texts, self.sorted)
    }

    /// Whether the limit truncated the values.
    pub fn is_truncated(&mut self) -> bool {
        self.sort();
        self.is_truncated
    }

    pub fn add(&mut self, value: TagValue) {
        self.add_text(kind_number(value.kind), value.text.as_bytes());
    }

    fn add_text(&mut self, kind: u8, text: &[u8]) {
        if self.is_beyond(kind, text) {
            return;
        }
        let at = u32::try_from(self.texts.len()).ok();
        let Some(entry) = at.and_then(|at| Entry::new(kind, at, text.len())) else {
            return self.is_truncated = true;
        };
        self.texts.extend_from_slice(text);
        self.pending.push(entry);
        // Truncated and duplicate values occupy the buffer until the next sort.
        if self.pending.len() > self.sorted.len().max(SORT_BATCH_MIN)
            || self.texts.len() > 4 * limits::TAG_VALUES_BYTES_MAX
        {
            self.sort();
        }
    }

    /// Whether the value is at or above the ceiling.
    fn is_beyond(&self, kind: u8, text: &[u8]) -> bool {
        let ceiling = self.ceiling.as_ref();
        ceiling.is_some_and(|(known, highest)| (kind, text) >= (*known, highest))
    }

    /// Adds the texts at the indices `places` of a column's concatenated values.
    fn add_column(&mut self, places: impl Iterator<Item = usize>, offsets: &[u32], bytes: &[u8]) {
        let mut entries = Vec::with_capacity(places.size_hint().1.unwrap_or_default());
        for place in places {
            let text = slice_at(offsets, bytes, place);
            if text.is_empty() || self.is_beyond(STRING, text) {
                continue;
            }
            match Entry::new(STRING, offsets[place], text.len()) {
                Some(entry) => entries.push(entry),
                None => self.is_truncated = true,
            }
        }
        if entries.is_empty() {
            return;
        }
        entry::sort(&mut entries, bytes);
        let mut sorted = TagValues::new(self.limit);
        sorted.limits_variants = self.limits_variants;
        let values = entries.iter().map(|entry| (*entry, entry.text(bytes)));
        sorted.take_smallest(values, entries.len(), bytes.len());
        self.merge_sorted(Arc::new(sorted));
    }

    /// Merges another collection into this one.
    pub fn merge(&mut self, mut other: TagValues) {
        // Take over the pending lists unmerged: one merge here is cheaper than one on each side.
        for known in std::mem::take(&mut other.others) {
            self.merge_sorted(known);
        }
        other.sort();
        self.merge_sorted(Arc::new(other));
    }

    /// Merges a collection that has no pending values.
    fn merge_sorted(&mut self, other: Arc<TagValues>) {
        if other.sorted.is_empty() && !other.is_truncated {
            return;
        }
        self.others_bytes += size_of::<TagValues>() + other.heap_bytes();
        self.limits_variants |= other.limits_variants;
        self.others.push(other);
        if self.others_bytes > OTHERS_BYTES_MAX {
            self.sort();
        }
    }

    /// Sorts the pending values and frees spare capacity.
    fn sort_and_shrink(&mut self) {
        self.sort();
        self.texts.shrink_to_fit();
        self.pending = Vec::new();
        self.sorted.shrink_to_fit();
    }

    fn heap_bytes(&self) -> usize {
        self.texts.capacity() + (self.sorted.capacity() + self.pending.capacity()) * size_of::<Entry>()
    }

    /// Merges the pending values into the sorted ones and truncates to the limit.
    fn sort(&mut self) {
        let mut others = std::mem::take(&mut self.others);
        self.others_bytes = 0;
        if self.pending.is_empty() && others.is_empty() {
            return;
        }
        self.is_truncated |= others.iter().any(|other| other.is_truncated);
        // Values above any input's ceiling are unusable: they would take the place of smaller ones that it dropped.
        let ceilings = others.iter().filter_map(|other| other.ceiling.as_ref());
        self.ceiling = ceilings.chain(&self.ceiling).min().cloned();
        let is_new = self.sorted.is_empty() && self.pending.is_empty();
        if is_new
            && let [only] = &*others
            && (self.limit == 0 || only.sorted.len() <= self.limit)
            && self.ceiling == only.ceiling
        {
            let only = others.pop().map(Arc::unwrap_or_clone).unwrap_or_default();
            (self.sorted, self.texts) = (only.sorted, only.texts);
            return;
        }
        let (texts, known) = (std::mem::take(&mut self.texts), std::mem::take(&mut self.sorted));
        let mut pending = std::mem::take(&mut self.pending);
        entry::sort(&mut pending, &texts);
        let own = [&known, &pending].map(|entries| (entries.as_slice(), texts.as_slice()));
        let theirs = others
            .iter()
            .map(|other| (other.sorted.as_slice(), other.texts.as_slice()));
        let merge = Merge::new(own.into_iter().chain(theirs));
        let (count, bytes) = merge.size_bounds();
        self.take_smallest(merge, count, bytes);
    }

    /// Keeps the smallest of these ascending values that fit. `count` and `bytes` are upper bounds of the input.
    fn take_smallest<'a>(&mut self, values: impl Iterator<Item = (Entry, &'a [u8])>, count: usize, bytes: usize) {
        let mut kept = Vec::with_capacity(count);
        let mut texts = Vec::with_capacity(bytes.min(limits::TAG_VALUES_BYTES_MAX));
        let mut last: Option<(u8, &[u8])> = None;
        let mut variants = conventions::VariantCounter::default();
        for (entry, text) in values {
            let kind = entry.kind();
            if last == Some((kind, text)) {
                continue;
            }
            last = Some((kind, text));
            if self.is_beyond(kind, text) {
                break;
            }
            let is_excess =
                self.limits_variants && variants.add(&String::from_utf8_lossy(text)) > conventions::NAMES_MAX;
            if is_excess || text.len() > limits::TAG_VALUES_BYTES_MAX {
                self.is_truncated = true;
                continue;
            }
            let is_full =
                texts.len() + text.len() > limits::TAG_VALUES_BYTES_MAX || (self.limit > 0 && kept.len() >= self.limit);
            if is_full {
                self.ceiling = Some((kind, text.into()));
                self.is_truncated = true;
                break;
            }
            // The cast is safe: `texts` is within the byte limit.
            kept.push(entry.moved(texts.len() as u32));
            texts.extend_from_slice(text);
        }
        (self.sorted, self.texts) = (kept, texts);
    }

    fn add_static(&mut self, value: &Static) {
        match value {
            // A missing value reads as the empty string, which is no useful suggestion.
            Static::Str(text) if text.is_empty() => return,
            Static::List(items) => return items.iter().for_each(|item| self.add_static(item)),
            _ => {}
        }
        let Some(kind) = kind_of(value) else { return };
        self.add_text(kind_number(kind), value.display().as_bytes());
    }
}

/// Collects a field's values in the matching spans of one chunk.
///
/// Status and kind have the same few values everywhere; durations and ids are not worth listing and yield no values. An
/// unscoped attribute yields the values of all scopes.
pub fn collect_tag_values(
    wanted: &TagFilter,
    field: &Field,
    chunk: &dyn Chunk,
    into: &mut TagValues,
    budget: &Budget,
) -> Result<()> {
    let ctx = Context::new(chunk, budget);
    if field.of_parent || ctx.rows == 0 || !wanted.may_match(chunk) {
        return Ok(());
    }
    into.limits_variants = matches!(field.name, Name::Intrinsic(Intrinsic::Name | Intrinsic::RootName, _));
    let columns = match &field.name {
        Name::Attribute(scope, key) => attribute_columns(*scope, key),
        Name::Request(key) => attribute_columns(Some(model::Scope::Span), key),
        Name::Root(scope, key) => {
            let columns = attribute_columns(*scope, key);
            return columns
                .iter()
                .try_for_each(|column| collect_roots(wanted, &ctx, column, into));
        }
        Name::Any(_) => return Ok(()),
        Name::Intrinsic(which, _) => match which {
            _ if let Source::Step(name @ StepValue::Name(_)) = which.source() => {
                return collect_columns(&ctx, &ctx.step_column(name)?, wanted.rows(&ctx)?.as_ref(), into);
            }
            Intrinsic::LlmConversation | Intrinsic::LlmUser => crate::engine::llm::source_columns(*which),
            Intrinsic::Status | Intrinsic::Kind => {
                add_keywords(*which, into);
                return Ok(());
            }
            Intrinsic::RootName => return collect_roots(wanted, &ctx, &ColumnRef::Name, into),
            Intrinsic::RootService => return collect_roots(wanted, &ctx, &service_column(), into),
            Intrinsic::Name
            | Intrinsic::StatusMessage
            | Intrinsic::EventName
            | Intrinsic::InstrumentationName
            | Intrinsic::InstrumentationVersion => Vec::from_iter(intrinsic_column(*which).map(|(column, ..)| column)),
            _ => return Ok(()),
        },
    };
    if let Some(rows) = wanted.rows(&ctx)? {
        let few = rows.few(FEW_ROWS);
        for column in columns.iter().filter(|_| !rows.is_empty()) {
            let values = match &few {
                Some(few) => ctx.columns_at(column, few)?,
                None => ctx.columns(column)?,
            };
            collect_columns(&ctx, &values, Some(&rows), into)?;
        }
        return Ok(());
    }
    // Without a filter a chunk's values never change: sort them once and cache them.
    let name = format!("values of {field}");
    if let Some(known) = chunk.recall(&name)?.and_then(|note| note.downcast::<TagValues>().ok()) {
        into.merge_sorted(known);
        return Ok(());
    }
    let mut own = TagValues::new(0);
    own.limits_variants = into.limits_variants;
    for column in &columns {
        match chunk.listed_values(column) {
            Some(values) => values.iter().for_each(|value| own.add_static(value)),
            None => {
                budget.check()?;
                // Caching the columns would evict the cached values of other chunks, which would then have to read
                // their columns again.
                let columns = ctx.checked(chunk.read_column(ColumnRead::all(column).with_reuse(Reuse::Uncached))?)?;
                collect_columns(&ctx, &columns, None, &mut own)?;
            }
        }
    }
    own.sort_and_shrink();
    let bytes = own.heap_bytes();
    let own = Arc::new(own);
    chunk.remember(&name, Arc::clone(&own) as _, bytes);
    into.merge_sorted(own);
    Ok(())
}

/// If a filter leaves at most one row in this many, only the values of those rows are decoded.
const FEW_ROWS: usize = 16;

/// Adds the keywords of status or kind, which do not depend on the data.
pub fn add_keywords(which: Intrinsic, into: &mut TagValues) {
    let words: Vec<&str> = match which {
        Intrinsic::Status => [Status::Error, Status::Ok, Status::Unset].map(Status::word).to_vec(),
        Intrinsic::Kind => SpanKind::ALL.map(SpanKind::word).to_vec(),
        _ => Vec::new(),
    };
    for word in words {
        into.add_text(kind_number("keyword"), word.as_bytes());
    }
}

/// Collects the values at the roots of traces that have a matching span.
fn collect_roots(wanted: &TagFilter, ctx: &Context<'_>, column: &ColumnRef, into: &mut TagValues) -> Result<()> {
    let mut roots = ctx.roots()?.clone();
    if let Some(rows) = wanted.rows(ctx)? {
        roots.intersect_with(&ctx.rows_of_traces(&ctx.traces_of_rows(&rows)?)?);
    }
    let columns = ctx.columns(column)?;
    collect_columns(ctx, &columns, Some(&roots), into)
}

/// Collects the distinct values at the rows. Each used dictionary entry is decoded once.
fn collect_columns(
    ctx: &Context<'_>,
    columns: &Physical<'_>,
    rows: Option<&RowSet>,
    into: &mut TagValues,
) -> Result<()> {
    for column in columns.iter() {
        let view = column.view();
        let is_wanted = |at: usize| {
            let row = match view.rows {
                Rows::All => at as u32,
                Rows::Sparse(rows) => rows[at],
            };
            rows.is_none_or(|rows| rows.contains(row))
        };
        if let Values::Bytes { offsets, bytes } = view.values {
            ctx.budget.check()?;
            into.add_column((0..view.values.len()).filter(|at| is_wanted(*at)), offsets, bytes);
            continue;
        }
        let mut used_ids = match view.values {
            Values::Dict { dict, .. } => vec![false; dict.len()],
            _ => Vec::new(),
        };
        let mut seen_ints: HashSet<i64> = HashSet::new();
        for at in 0..view.values.len() {
            if at % BATCH == 0 {
                ctx.budget.check()?;
            }
            if !is_wanted(at) {
                continue;
            }
            match view.values {
                Values::Dict { ids, .. } => {
                    if let Some(used) = used_ids.get_mut(ids[at] as usize) {
                        *used = true;
                    }
                }
                Values::Int(values) if !seen_ints.insert(values[at]) => {}
                values => into.add_static(&value_at(&values, at, LogicalType::Plain)),
            }
        }
        if let Values::Dict { dict, .. } = view.values {
            let used = (0..used_ids.len()).filter(|id| used_ids[*id]);
            match &dict {
                DictView::Bytes { offsets, bytes } => into.add_column(used, offsets, bytes),
                _ => used.for_each(|id| into.add_static(&dict_value(&dict, id, LogicalType::Plain))),
            }
        }
    }
    Ok(())
}
