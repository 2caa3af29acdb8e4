//! The model calls and tool executions among some rows, resolved from their attributes by [`conventions::llm`].
//!
//! Queries, summaries, comparisons and metrics from spans all feed a [`Resolver`], so they count the same tokens.
//!
//! Invariant: a row's step depends only on its own attributes, and not on their order. Several steps may describe one
//! request: queries and summaries then apply [`duplicates`], and counters [`recent`].

pub mod duplicates;
pub mod recent;
mod running_totals;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use conventions::llm::{self, Field, Step as Kind};
use hashbrown::HashMap;

use crate::column::{ColumnView, DictView, Rows, Values, slice_at};
use crate::otlp::{self, span_field};
use crate::{SpanTable, Value, ValueRef};

/// The model of a call that names none.
pub const UNKNOWN_MODEL: &str = "unknown";
/// Longer names of models, providers and tools are cut.
const NAME_BYTES_MAX: usize = 256;
/// The fields by slot: the texts, then the counts.
const FIELDS: [Field; 10] = [
    Field::Kind,
    Field::Model,
    Field::Tool,
    Field::Provider,
    Field::ResponseId,
    Field::Advisor,
    Field::InputTokens,
    Field::OutputTokens,
    Field::CachedTokens,
    Field::CacheWriteTokens,
];
const TEXTS: usize = 6;
/// The positions of [`Call::count`] after those of [`Tokens`]: input that was not read from the cache, and its part that was written to it.
pub const UNCACHED: usize = 3;
pub const CACHE_WRITE: usize = 4;
const COUNTS: usize = 5;

/// Every attribute that a step is resolved from.
pub fn keys() -> impl Iterator<Item = &'static str> {
    MEANINGS.by_key.keys().copied()
}

/// A span without any of these [`keys`] is no step.
pub fn marking_keys() -> impl Iterator<Item = &'static str> {
    FIELDS.into_iter().take(3).flat_map(Field::keys).copied()
}

/// Input, output and cached tokens, as far as a call reports them. Input includes the tokens read from and written to the cache.
pub type Tokens = [Option<u32>; 3];

/// Calls; then for each position of [`Call::count`] the calls that report it, and its sum.
pub type TokenTally = [u64; 1 + 2 * COUNTS];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Call(Call),
    /// The execution of the tool with this name.
    Tool(Arc<str>),
    /// A loop of tool calls, whose children may report running totals of their tokens.
    Loop,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    pub model: Arc<str>,
    pub provider: Option<Arc<str>>,
    pub tokens: Tokens,
    /// The input tokens that the provider wrote to its cache.
    pub cache_write: Option<u32>,
    /// A hash of the response's id.
    pub response: Option<u64>,
}

impl Call {
    /// The tokens by price: input that was not cached, output, and cached input. `None` if the call reports none.
    pub fn billed(&self) -> Option<[u64; 3]> {
        let [input, output, cached] = self.tokens.map(|count| u64::from(count.unwrap_or(0)));
        (self.tokens != [None; 3]).then_some([input.saturating_sub(cached), output, cached])
    }

    /// The count at a position of [`Tokens`], at [`UNCACHED`] or at [`CACHE_WRITE`].
    pub fn count(&self, position: usize) -> Option<u32> {
        match position {
            UNCACHED => self.billed().map(|[uncached, ..]| uncached as u32),
            CACHE_WRITE => self.cache_write,
            _ => self.tokens[position],
        }
    }

    pub fn tally(&self) -> TokenTally {
        let mut tally = [1; _];
        for (position, pair) in tally[1..].chunks_mut(2).enumerate() {
            let count = self.count(position);
            pair.copy_from_slice(&[count.is_some().into(), count.unwrap_or(0).into()]);
        }
        tally
    }
}

/// Steps by ascending row.
#[derive(Debug, Default)]
pub struct Steps(Vec<(u32, Step)>);

impl Steps {
    /// The steps in a range of a table's rows.
    pub fn in_table(table: &SpanTable, rows: &Range<u32>) -> Self {
        let mut resolver = Resolver::default();
        for column in table.attributes() {
            resolver.add_column(column.key(), || column.view(), rows);
        }
        let overflow = table.overflow();
        for at in positions(overflow.rows(), rows) {
            resolver.add_fields(overflow.rows()[at], slice_at(overflow.offsets(), overflow.bytes(), at));
        }
        resolver.finish()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u32, &Step)> {
        self.0.iter().map(|(row, step)| (*row, step))
    }

    pub fn calls(&self) -> impl Iterator<Item = (u32, &Call)> {
        self.iter().filter_map(|(row, step)| match step {
            Step::Call(call) => Some((row, call)),
            Step::Tool(_) | Step::Loop => None,
        })
    }

    #[inline]
    pub fn at(&self, row: u32) -> Option<&Step> {
        let at = self.0.binary_search_by_key(&row, |(row, _)| *row).ok()?;
        Some(&self.0[at].1)
    }

    /// Replaces or removes the steps of these ascending rows.
    pub fn correct(&mut self, corrections: Vec<(u32, Option<Step>)>) {
        let mut corrections = corrections.into_iter().peekable();
        self.0.retain_mut(|(row, step)| {
            let correction = corrections.next_if(|(at, _)| at == row);
            correction.is_none_or(|(_, new)| new.map(|new| *step = new).is_some())
        });
    }

    /// Without the names, which steps share.
    pub fn heap_bytes(&self) -> usize {
        size_of_val(&*self.0)
    }
}

/// The best value so far of each slot of a row, with the position of its key in the slot's list.
#[derive(Debug, Default)]
struct Candidates<'a> {
    texts: [Option<(usize, &'a [u8])>; TEXTS],
    counts: [Option<(usize, u32)>; 4],
    /// The union of [`Meaning::marks`].
    marks: u64,
}

/// Takes span attributes in any order, and ignores those that say nothing about steps.
#[derive(Debug, Default)]
pub struct Resolver<'a>(HashMap<u32, Candidates<'a>>);

impl<'a> Resolver<'a> {
    /// Adds the values of an attribute at `rows`. `column` is called only if the key matters.
    pub fn add_column(&mut self, key: &[u8], column: impl FnOnce() -> ColumnView<'a>, rows: &Range<u32>) {
        let Some(meaning) = meaning(key) else { return };
        let ColumnView { rows: present, values } = column();
        let mut add = |row, at| value_at(&values, at).map_or((), |value| self.add(row, meaning, value));
        match present {
            Rows::All => rows.clone().for_each(|row| add(row, row as usize)),
            Rows::Sparse(present) => positions(present, rows).for_each(|at| add(present[at], at)),
        }
    }

    /// Adds a span's raw `attributes` fields.
    pub fn add_fields(&mut self, row: u32, fields: &'a [u8]) {
        for (key, value) in otlp::attributes(fields, span_field::ATTRIBUTES).map_while(Result::ok) {
            if let Some(meaning) = meaning(key)
                && let Ok(value) = ValueRef::from_any_value(value)
            {
                self.add(row, meaning, value);
            }
        }
    }

    fn add(&mut self, row: u32, Meaning { slot, marks }: Meaning, value: ValueRef<'a>) {
        fn offer<T: Ord + Copy>(best: &mut Option<T>, new: T) {
            *best = Some(best.map_or(new, |best| best.min(new)));
        }
        if marks != 0 {
            self.0.entry(row).or_default().marks |= marks;
        }
        let Some((slot, rank)) = slot else { return };
        match (slot.checked_sub(TEXTS), value) {
            (None, ValueRef::String(text)) if !text.is_empty() => {
                offer(&mut self.0.entry(row).or_default().texts[slot], (rank, text));
            }
            (Some(slot), _) if let Some(count) = count(value) => {
                offer(&mut self.0.entry(row).or_default().counts[slot], (rank, count));
            }
            _ => {}
        }
    }

    pub fn finish(self) -> Steps {
        let (mut names, mut kinds) = (HashMap::new(), HashMap::new());
        let mut name = |bytes: &'a [u8]| -> Arc<str> {
            Arc::clone(names.entry(bytes).or_insert_with(|| {
                let text = String::from_utf8_lossy(bytes);
                text[..text.floor_char_boundary(NAME_BYTES_MAX)].into()
            }))
        };
        let mut steps = Vec::new();
        for (row, Candidates { texts, counts, marks }) in self.0 {
            let [kind, model, tool, _, response, advisor] = texts.map(|text| text.map(|(_, text)| text));
            let kind = kind.map(|kind| *kinds.entry(kind).or_insert_with(|| Kind::new(kind)));
            let step = match (kind.unwrap_or_default(), model, tool) {
                (Kind::ModelCall, ..) | (Kind::Unknown, Some(_), _) => {
                    let provider = texts[3].map(without_api).map(&mut name);
                    let [input, output, cached, cache_write] = counts.map(|count| count.map(|(_, count)| count));
                    let of_cache = cached.unwrap_or(0).saturating_add(cache_write.unwrap_or(0));
                    Step::Call(Call {
                        model: name(model.unwrap_or(UNKNOWN_MODEL.as_bytes())),
                        tokens: [whole_input(input, of_cache, marks, provider.as_deref()), output, cached],
                        provider,
                        cache_write,
                        response: response.map(twox_hash::XxHash3_64::oneshot),
                    })
                }
                (.., Some(tool)) => Step::Tool(name(tool)),
                (Kind::Other, ..) if advisor == Some(llm::TOOL_LOOP_ADVISOR.as_bytes()) => Step::Loop,
                _ => continue,
            };
            steps.push((row, step));
        }
        steps.sort_unstable_by_key(|(row, _)| *row);
        Steps(steps)
    }
}

fn without_api((rank, provider): (usize, &[u8])) -> &[u8] {
    let is_end = |byte: &u8| *byte == b'.' && Field::Provider.keys()[rank] == llm::VERCEL_PROVIDER;
    provider.split(is_end).next().unwrap_or(provider)
}

/// The input tokens with those of the cache. They were left out if the dialect is known for it, or if they exceed the input.
fn whole_input(input: Option<u32>, of_cache: u32, marks: u64, provider: Option<&str>) -> Option<u32> {
    let (reported, mut known) = (input.unwrap_or(0), llm::input_without_cache().enumerate());
    let is_left_out = of_cache > reported
        || (of_cache > 0 && known.any(|(bit, (_, of))| marks & (1 << bit) != 0 && provider == Some(of)));
    if is_left_out {
        Some(reported.saturating_add(of_cache))
    } else {
        input
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Meaning {
    /// The slot of a key, and its position in that slot's list.
    slot: Option<(usize, usize)>,
    /// A bit for each entry of [`llm::input_without_cache`] with the key.
    marks: u64,
}

struct Meanings {
    by_key: BTreeMap<&'static str, Meaning>,
    /// By a key's first letter, a bit for its second. They rule out most keys.
    starts: [u32; 32],
}

static MEANINGS: LazyLock<Meanings> = LazyLock::new(|| {
    let (mut by_key, mut starts) = (BTreeMap::<&str, Meaning>::new(), [0; 32]);
    for (slot, field) in FIELDS.into_iter().enumerate() {
        for (rank, key) in field.keys().iter().enumerate() {
            by_key.entry(key).or_default().slot = Some((slot, rank));
        }
    }
    for (bit, (key, _)) in llm::input_without_cache().enumerate() {
        by_key.entry(key).or_default().marks |= 1 << bit;
    }
    for key in by_key.keys().map(|key| key.as_bytes()) {
        starts[usize::from(key[0] % 32)] |= 1 << (key[1] % 32);
    }
    Meanings { by_key, starts }
});

fn meaning(key: &[u8]) -> Option<Meaning> {
    let [first, second] = key.first_chunk()?;
    if MEANINGS.starts[usize::from(first % 32)] & (1 << (second % 32)) == 0 {
        return None;
    }
    MEANINGS.by_key.get(std::str::from_utf8(key).ok()?).copied()
}

/// Java's Micrometer sends counts as text, and JavaScript may send them as doubles.
fn count(value: ValueRef<'_>) -> Option<u32> {
    match value {
        ValueRef::Int(count) => count.try_into().ok(),
        ValueRef::Double(count) => Some(count as u32).filter(|whole| f64::from(*whole) == count),
        ValueRef::String(text) => std::str::from_utf8(text).ok()?.parse().ok(),
        ValueRef::Bool(_) | ValueRef::Raw(_) => None,
    }
}

fn positions(present: &[u32], rows: &Range<u32>) -> Range<usize> {
    present.partition_point(|row| *row < rows.start)..present.partition_point(|row| *row < rows.end)
}

/// The text or number at a position.
fn value_at<'a>(values: &Values<'a>, at: usize) -> Option<ValueRef<'a>> {
    Some(match *values {
        Values::Dict { ids, dict } => match (dict, *ids.get(at)? as usize) {
            (DictView::Bytes { offsets, bytes }, id) => ValueRef::String(slice_at(offsets, bytes, id)),
            (DictView::Values(values), id) => match values.get(id)?.as_ref()? {
                Value::String(text) => ValueRef::String(text.as_bytes()),
                Value::Int(number) => ValueRef::Int(*number),
                Value::Double(number) => ValueRef::Double(*number),
                _ => return None,
            },
        },
        Values::Bytes { offsets, bytes } => ValueRef::String(slice_at(offsets, bytes, at)),
        Values::Raw { offsets, bytes } => ValueRef::from_any_value(slice_at(offsets, bytes, at)).ok()?,
        Values::Int(values) => ValueRef::Int(*values.get(at)?),
        Values::Double(values) => ValueRef::Double(*values.get(at)?),
        Values::Bool(_) | Values::Fixed8(_) | Values::Fixed16(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::write_attribute;

    /// Resolves `key=value` pairs, all sent as text.
    fn resolved(attributes: &str) -> String {
        let mut fields = Vec::new();
        for (key, value) in attributes.split(' ').filter_map(|pair| pair.split_once('=')) {
            write_attribute(&mut fields, key.as_bytes(), ValueRef::String(value.as_bytes()));
        }
        let mut resolver = Resolver::default();
        resolver.add_fields(7, &fields);
        match resolver.finish().at(7) {
            Some(Step::Call(call)) => {
                let provider = call.provider.as_deref().unwrap_or("-");
                let written = call.cache_write.map(|count| format!(" {count}")).unwrap_or_default();
                format!(
                    "{} {provider} {:?}{written}",
                    call.model,
                    call.billed().unwrap_or_default()
                )
            }
            Some(Step::Tool(name)) => format!("tool {name}"),
            Some(Step::Loop) => "loop".to_owned(),
            None => String::new(),
        }
    }

    #[test]
    fn tokens_count_on_model_calls_alone() {
        let cases = "
            gen_ai.operation.name=chat gen_ai.response.model=m-1 gen_ai.request.model=m gen_ai.usage.input_tokens=9 > m - [9, 0, 0]
            gen_ai.operation.name=invoke_agent gen_ai.request.model=m gen_ai.usage.input_tokens=9 >
            gen_ai.operation.name=other gen_ai.request.model=m gen_ai.system=aws.bedrock > m aws.bedrock [0, 0, 0]
            gen_ai.usage.input_tokens=9 >
            openinference.span.kind=LLM llm.token_count.prompt=9 llm.token_count.prompt_details.cache_read=4 > unknown - [5, 0, 4]
            llm.model_name=m llm.token_count.prompt=2 llm.token_count.prompt_details.cache_read=40 > m - [2, 0, 40]
            llm.model_name=m gen_ai.usage.output_tokens=-1 llm.token_count.completion=3 > m - [0, 3, 0]
            ai.operationId=ai.generateText ai.model.id=m ai.usage.inputTokens=9 >
            ai.operationId=ai.streamText.doStream ai.model.id=m ai.model.provider=openai.chat ai.usage.inputTokens=9 > m openai [9, 0, 0]
            llm.model_name=m llm.token_count.prompt=90 llm.token_count.prompt_details.cache_write=80 > m - [90, 0, 0] 80
            ai.model.id=m ai.usage.inputTokens=5 ai.usage.cachedInputTokens=4 ai.usage.inputTokenDetails.cacheWriteTokens=3 > m - [8, 0, 4] 3
            gen_ai.request.model=m gen_ai.system=aws.bedrock gen_ai.usage.input_tokens=90 gen_ai.usage.cache_creation.input_tokens=8 > m aws.bedrock [98, 0, 0] 8
            gen_ai.request.model=m gen_ai.provider.name=anthropic gen_ai.usage.input_tokens=90 gen_ai.usage.cache_write.input_tokens=8 > m anthropic [90, 0, 0] 8
            gen_ai.request.model=m gen_ai.provider.name=anthropic gen_ai.sdk.version=1 gen_ai.usage.input_tokens=90 gen_ai.usage.cache_read.input_tokens=8 > m anthropic [90, 0, 8]
            gen_ai.request.model=m gen_ai.provider.name=openai gen_ai.sdk.version=1 gen_ai.usage.input_tokens=90 gen_ai.usage.cache_read.input_tokens=8 > m openai [82, 0, 8]
            gen_ai.operation.name=framework gen_ai.system=spring_ai spring.ai.advisor.name=call > loop
            gen_ai.operation.name=framework gen_ai.system=spring_ai spring.ai.advisor.name=MessageChatMemoryAdvisor >
            ai.operationId=ai.toolCall ai.toolCall.name=refund > tool refund";
        for (attributes, expected) in cases.lines().filter_map(|line| line.split_once('>')) {
            assert_eq!(resolved(attributes), expected.trim(), "{attributes}");
        }
    }

    #[test]
    fn every_key_has_a_meaning() {
        assert_eq!(keys().find(|key| meaning(key.as_bytes()).is_none()), None);
    }
}
