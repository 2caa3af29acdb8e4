//! Collects the words of a block's values. A dictionary's strings are tokenized once, and so is the history that the messages
//! of an agent repeat.

use hashbrown::{HashMap, HashSet};
use model::casts::{to_u32, to_usize};
use model::column::{DictView, Values};
use model::proto::{Fields, Malformed};
use model::words::{Word, of_text, of_whole_text, separates, texts_of, texts_of_string};
use model::{Value, ValueRef, otlp};

use super::{Posting, SLOT_BITS, hash_of};
use crate::error::Result;
use crate::reader::RowGroup;
use crate::rows::{Owners, TextView};
use crate::schema::{Field, Form};

/// Recent postings, which keep most repetitions out of the sort. A larger table would not stay in the processor's cache.
const RECENT: usize = 1 << 12;
/// The most values of resources that are remembered.
const OWNER_VALUES_MAX: usize = 1 << 15;
/// A text of at least this length is compared with the last one that began alike.
const HEAD_BYTES: usize = 128;
/// The most bytes of such texts that are remembered.
const REMEMBERED_BYTES_MAX: usize = 8 << 20;
/// `Event.name`
const EVENT_NAME: u32 = 2;

/// Adds the postings of one slot, in any order and with some repetitions.
#[derive(Debug)]
pub struct Collector<'a> {
    out: &'a mut Vec<Posting>,
    slot: u64,
    recent: Vec<Posting>,
    long_texts: HashMap<[u8; HEAD_BYTES], Vec<u8>>,
    remembered_bytes: usize,
}

impl<'a> Collector<'a> {
    pub fn new(slot: u64, out: &'a mut Vec<Posting>) -> Self {
        Self {
            out,
            slot,
            recent: vec![Posting::MAX; RECENT],
            long_texts: HashMap::new(),
            remembered_bytes: 0,
        }
    }

    pub(super) fn owners(&mut self, owners: &Owners) -> Result<(), Malformed> {
        for (blobs, number) in [(&owners.resources, 1), (&owners.scopes, 3)] {
            // Pods share most of their attributes.
            let mut seen = HashSet::new();
            for blob in blobs.view().iter() {
                for pair in otlp::attributes(model::table::read_owner(blob)?.0.unwrap_or_default(), number) {
                    let value = pair?.1;
                    if seen.len() >= OWNER_VALUES_MAX || seen.insert(value) {
                        self.value_ref(ValueRef::from_any_value(value)?);
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) fn row_group(&mut self, group: &RowGroup) -> Result<()> {
        let schema = group.index().schema();
        let texts = [Field::Name, Field::StatusMessage].map(Field::ordinal);
        for column in texts.into_iter().chain(Field::ALL.len()..schema.len()) {
            if schema.form(column) == Form::Text
                && let Some(dict) = group.distinct_texts(column)?
            {
                self.values(Values::Dict {
                    ids: &[],
                    dict: dict.view(),
                });
            } else {
                self.values(group.column(column)?.view().values);
            }
        }
        let rows = 0..to_u32(group.len());
        group.each_overflow_with(&[], None, |fields| {
            self.attributes(fields, otlp::span_field::ATTRIBUTES)
        })?;
        for (field, number) in [(Field::Events, 3), (Field::Links, 4)] {
            group.each_row(field, &rows, |_, fields| {
                let mut messages = Fields::new(fields);
                while let Some(message) = messages.next_field()? {
                    self.attributes(message.bytes()?, number)?;
                    let mut members = Fields::new(message.bytes()?);
                    while let Some(member) = members.next_field()? {
                        if field == Field::Events && member.number == EVENT_NAME {
                            self.value_ref(ValueRef::String(member.bytes()?));
                        }
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    fn attributes(&mut self, message: &[u8], number: u32) -> Result<(), Malformed> {
        for pair in otlp::attributes(message, number) {
            self.value_ref(ValueRef::from_any_value(pair?.1)?);
        }
        Ok(())
    }

    fn values(&mut self, values: Values<'_>) {
        match values {
            Values::Bytes { offsets, bytes }
            | Values::Dict {
                dict: DictView::Bytes { offsets, bytes },
                ..
            } => {
                TextView { offsets, bytes }
                    .iter()
                    .for_each(|text| self.value_ref(ValueRef::String(text)));
            }
            Values::Raw { offsets, bytes } => {
                TextView { offsets, bytes }
                    .iter()
                    .for_each(|raw| self.value_ref(ValueRef::Raw(raw)));
            }
            Values::Dict {
                dict: DictView::Values(values),
                ..
            } => values.iter().flatten().for_each(|value| self.value(value)),
            Values::Int(numbers) => numbers.iter().for_each(|number| self.value(&Value::Int(*number))),
            Values::Double(numbers) => numbers.iter().for_each(|number| self.value(&Value::Double(*number))),
            Values::Bool(_) => [false, true]
                .into_iter()
                .for_each(|flag| self.value(&Value::Bool(flag))),
            // No attribute has these types.
            Values::Fixed8(_) | Values::Fixed16(_) => {}
        }
    }

    fn value_ref(&mut self, value: ValueRef<'_>) {
        match value {
            ValueRef::String(text) => texts_of_string(text, &mut |text| self.text(text)),
            ValueRef::Bool(flag) => self.value(&Value::Bool(flag)),
            // Queries do not look up numbers that are too short for a word.
            ValueRef::Int(-999..=999) => {}
            ValueRef::Int(number) => self.value(&Value::Int(number)),
            ValueRef::Double(number) => self.value(&Value::Double(number)),
            // Queries see a malformed value as nil.
            ValueRef::Raw(message) => self.value(&Value::from_any_value(message).unwrap_or(Value::Empty)),
        }
    }

    fn value(&mut self, value: &Value) {
        texts_of(value, &mut |text| self.text(text));
    }

    pub fn text(&mut self, text: &[u8]) {
        let unseen = self.unseen_end(text);
        let add = |word: Word| {
            let posting = hash_of(word) << SLOT_BITS | self.slot;
            let is_repeated = std::mem::replace(&mut self.recent[to_usize(word.0) % RECENT], posting) == posting;
            // A branch here would be unpredictable, and would wait for the table.
            self.out.push(posting);
            self.out.truncate(self.out.len() - usize::from(is_repeated));
        };
        match unseen.len() == text.len() {
            true => of_whole_text(text, add),
            false => of_text(unseen, add),
        }
    }

    /// The end of a text whose beginning has been tokenized before; else all of it.
    fn unseen_end<'t>(&mut self, text: &'t [u8]) -> &'t [u8] {
        let Some(head) = text.first_chunk() else { return text };
        if self.remembered_bytes > REMEMBERED_BYTES_MAX {
            self.long_texts.clear();
            self.remembered_bytes = 0;
        }
        let last = self.long_texts.entry(*head).or_default();
        if last == text {
            return &[];
        }
        let pairs = last.as_chunks::<64>().0.iter().zip(text.as_chunks::<64>().0);
        let shared = 64 * pairs.take_while(|(one, other)| one == other).count();
        self.remembered_bytes += text.len().saturating_sub(last.len());
        last.truncate(shared);
        last.extend_from_slice(&text[shared..]);
        &text[text[..shared].iter().rposition(|byte| separates(*byte)).unwrap_or(0)..]
    }
}
