//! Edits the attributes and texts of OTLP messages in their wire form, for redaction and for views.
//!
//! A message is copied only if something in it changes. Every occurrence of a field is visited, also one that a later
//! occurrence overrides. Fields that OTLP does not define are kept as they are.

use super::{read_key_value, span_field};
use crate::key_pattern::KeyPattern;
use crate::llm_messages;
use crate::proto::{self, Entry, Field, Fields, Malformed};
use crate::value::{Value, field};

/// The fate of a length-delimited field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    Keep,
    Remove,
    /// The field's new content.
    Replace(Vec<u8>),
}

impl From<Option<Vec<u8>>> for Edit {
    fn from(edited: Option<Vec<u8>>) -> Self {
        edited.map_or(Self::Keep, Self::Replace)
    }
}

/// The messages that hold attributes or texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Message {
    /// `ExportTraceServiceRequest` or `TracesData`.
    Request,
    ResourceSpans,
    Resource,
    ScopeSpans,
    Scope,
    /// A span, or only its fields of events or links.
    Span,
    Event,
    Link,
    Status,
}

/// The content of a field. Attributes and texts have the names that TraceQL gives them.
enum Member {
    Message(Message),
    Attribute(&'static str),
    Text(&'static str),
}

impl Message {
    fn member(self, number: u32) -> Option<Member> {
        Some(match (self, number) {
            (Self::Request, 1) => Member::Message(Self::ResourceSpans),
            (Self::ResourceSpans, 1) => Member::Message(Self::Resource),
            (Self::ResourceSpans, 2) => Member::Message(Self::ScopeSpans),
            (Self::ScopeSpans, 1) => Member::Message(Self::Scope),
            (Self::ScopeSpans, 2) => Member::Message(Self::Span),
            (Self::ResourceSpans | Self::ScopeSpans, 3) => Member::Text("schema URL"),
            (Self::Resource, 1) => Member::Attribute("resource"),
            (Self::Scope, 1) => Member::Text("instrumentation:name"),
            (Self::Scope, 2) => Member::Text("instrumentation:version"),
            (Self::Scope, 3) => Member::Attribute("instrumentation"),
            (Self::Span, span_field::ATTRIBUTES) => Member::Attribute("span"),
            (Self::Span, span_field::NAME) => Member::Text("name"),
            (Self::Span, span_field::EVENTS) => Member::Message(Self::Event),
            (Self::Span, span_field::LINKS) => Member::Message(Self::Link),
            (Self::Span, span_field::STATUS) => Member::Message(Self::Status),
            (Self::Span, span_field::TRACE_STATE) | (Self::Link, 3) => Member::Text("trace state"),
            (Self::Event, 2) => Member::Text("event:name"),
            (Self::Event, 3) => Member::Attribute("event"),
            (Self::Link, 4) => Member::Attribute("link"),
            (Self::Status, 2) => Member::Text("statusMessage"),
            _ => return None,
        })
    }
}

/// The place of a value: a text field, or a scope and the keys that lead into its attributes.
#[derive(Debug, Default)]
pub struct Place {
    field: &'static str,
    /// The keys, joined by dots.
    path: Vec<u8>,
    /// The start of each key in `path`.
    starts: Vec<usize>,
    is_in_llm_event: bool,
    /// Whether the attribute that was entered last is a number or a boolean.
    is_number: bool,
}

impl Place {
    /// The keys that lead here, joined by dots.
    pub fn path(&self) -> &[u8] {
        &self.path
    }

    /// The attribute's key, unless the attribute is inside a map.
    pub fn top_key(&self) -> Option<&[u8]> {
        (self.starts.len() == 1).then_some(&self.path)
    }

    /// Whether the place is in an event with the messages of an LLM, where patterns match further keys.
    pub fn is_in_llm_event(&self) -> bool {
        self.is_in_llm_event
    }

    /// Whether every attribute with this key matches the same patterns as one with text, outside any event.
    pub fn is_decided_by_key(&self) -> bool {
        !(self.is_in_llm_event || (self.is_number && llm_messages::is_presumed_key(&self.path)))
    }

    /// Whether the pattern matches the last key, alone or joined with any number of the keys before it.
    pub fn matches(&self, pattern: &KeyPattern) -> bool {
        pattern.applies_to(self.field) && self.matches_in_any_scope(pattern)
    }

    pub fn matches_in_any_scope(&self, pattern: &KeyPattern) -> bool {
        let matches = if self.is_number {
            KeyPattern::matches_number
        } else {
            KeyPattern::matches
        };
        self.starts
            .iter()
            .any(|start| matches(pattern, self.path.split_at(*start).1))
            || (self.is_in_llm_event
                && pattern.matches_in_llm_event(&self.path)
                && (!self.is_number || llm_messages::is_event_key(&self.path)))
    }

    fn enter(&mut self, key: &[u8]) {
        self.path.extend((!self.starts.is_empty()).then_some(b'.'));
        self.starts.push(self.path.len());
        self.path.extend_from_slice(key);
    }

    fn leave(&mut self) {
        let start = self.starts.pop().unwrap_or_default();
        self.path.truncate(start.saturating_sub(1));
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.starts.is_empty() {
            true => f.write_str(self.field),
            false => write!(f, "{}.{}", self.field, String::from_utf8_lossy(&self.path)),
        }
    }
}

/// Decides the edits of messages that live for `'a`.
pub trait Editor<'a> {
    /// The replacement of a value that is malformed or nested too deeply, which must not pass unread.
    const UNREADABLE: &'static [u8] = &[];

    /// The fate of an attribute by its key. `value` and a replacement are `AnyValue` messages. After [`Edit::Keep`] the
    /// value's texts and nested attributes are visited.
    fn attribute(&mut self, place: &Place, key: &'a [u8], value: &'a [u8]) -> Result<Edit, Malformed>;

    /// The replacement of a name, message, key, string or byte string.
    fn text(&mut self, _place: &Place, _text: &'a [u8]) -> Option<Vec<u8>> {
        None
    }

    /// The text that replaces an integer.
    fn integer(&mut self, _place: &Place, _integer: i64) -> Option<Vec<u8>> {
        None
    }

    /// Whether this `KeyValue` message equals one that was passed to [`Editor::note_kept`]. It is then not visited.
    fn was_kept(&mut self, _pair: &'a [u8]) -> bool {
        false
    }

    /// Called for an attribute, outside any map, in which nothing has changed.
    fn note_kept(&mut self, _pair: &'a [u8]) {}
}

/// The edited message; `None` if nothing has changed.
pub fn edit<'a>(kind: Message, message: &'a [u8], editor: &mut impl Editor<'a>) -> Result<Option<Vec<u8>>, Malformed> {
    let place = Place::default();
    Walk { editor, place }.message(kind, message)
}

/// [`edit`] for the `AnyValue` message of the attribute `key`, without a decision on the attribute as a whole.
pub fn edit_value<'a>(key: &[u8], value: &'a [u8], editor: &mut impl Editor<'a>) -> Result<Option<Vec<u8>>, Malformed> {
    let mut place = Place::default();
    place.enter(key);
    Walk { editor, place }.value(value, 0)
}

/// Applies `edit` to each field of one message; `None` if nothing has changed.
#[inline]
pub fn edit_fields<'a>(
    message: &'a [u8],
    mut edit: impl FnMut(Entry<'a>) -> Result<Edit, Malformed>,
) -> Result<Option<Vec<u8>>, Malformed> {
    let (mut fields, mut edited) = (Fields::new(message), None::<Vec<u8>>);
    // The bytes since the last edit, and how many of them have been visited.
    let (mut rest, mut kept) = (message, 0);
    while let Some(entry) = fields.next_field()? {
        let replacement = match edit(entry)? {
            Edit::Keep => {
                kept += entry.raw.len();
                continue;
            }
            Edit::Remove => None,
            Edit::Replace(content) => Some(content),
        };
        let out = edited.get_or_insert_with(|| Vec::with_capacity(message.len() + 64));
        out.extend_from_slice(rest.split_at(kept).0);
        (rest, kept) = (rest.split_at(kept + entry.raw.len()).1, 0);
        if let Some(content) = replacement {
            proto::write_bytes(out, entry.number, &content);
        }
    }
    if let Some(out) = &mut edited {
        out.extend_from_slice(rest);
    }
    Ok(edited)
}

struct Walk<'e, E> {
    editor: &'e mut E,
    place: Place,
}

impl<'a, E: Editor<'a>> Walk<'_, E> {
    fn message(&mut self, kind: Message, message: &'a [u8]) -> Result<Option<Vec<u8>>, Malformed> {
        let is_llm_event = kind == Message::Event && llm_messages::is_event(message);
        edit_fields(message, |entry| match kind.member(entry.number) {
            None => Ok(Edit::Keep),
            Some(Member::Message(inner)) => self.message(inner, entry.bytes()?).map(Edit::from),
            Some(Member::Text(field)) => {
                self.place.field = field;
                Ok(self.editor.text(&self.place, entry.bytes()?).into())
            }
            Some(Member::Attribute(scope)) => {
                let pair = entry.bytes()?;
                if !is_llm_event && self.editor.was_kept(pair) {
                    return Ok(Edit::Keep);
                }
                (self.place.field, self.place.is_in_llm_event) = (scope, is_llm_event);
                let edit = self.pair(pair, 0)?;
                if edit == Edit::Keep {
                    self.editor.note_kept(pair);
                }
                Ok(edit)
            }
        })
    }

    fn pair(&mut self, pair: &'a [u8], depth: usize) -> Result<Edit, Malformed> {
        let read = read_key_value(pair)?;
        self.place.enter(read.key);
        self.place.is_number = is_number(read.value);
        let edit = match self.editor.attribute(&self.place, read.key, read.value)? {
            Edit::Remove => Edit::Remove,
            mut of_value => Edit::from(edit_fields(pair, |entry| match entry.number {
                1 => Ok(self.editor.text(&self.place, entry.bytes()?).into()),
                2 if of_value == Edit::Keep => Ok(self
                    .value(entry.bytes()?, depth)
                    .unwrap_or_else(|_| Some(E::UNREADABLE.to_vec()))
                    .into()),
                // A pair may repeat its value. The replacement is written once.
                2 => Ok(std::mem::replace(&mut of_value, Edit::Remove)),
                _ => Ok(Edit::Keep),
            })?),
        };
        self.place.leave();
        Ok(edit)
    }

    fn value(&mut self, value: &'a [u8], depth: usize) -> Result<Option<Vec<u8>>, Malformed> {
        if depth > Value::DEPTH_MAX {
            return Ok(Some(E::UNREADABLE.to_vec()));
        }
        let mut as_text = None;
        let edited = edit_fields(value, |entry| match (entry.number, entry.value) {
            (field::STRING | field::BYTES, Field::Bytes(text)) => Ok(self.editor.text(&self.place, text).into()),
            (field::INT, Field::Varint(bits)) => {
                as_text = self.editor.integer(&self.place, bits.cast_signed()).or(as_text.take());
                Ok(Edit::Keep)
            }
            (field::ARRAY | field::KV_LIST, Field::Bytes(items)) => {
                let edited = edit_fields(items, |item| match (item.number, entry.number) {
                    (1, field::ARRAY) => self.value(item.bytes()?, depth + 1).map(Edit::from),
                    (1, _) => self.pair(item.bytes()?, depth + 1),
                    _ => Ok(Edit::Keep),
                });
                edited.map(Edit::from)
            }
            _ => Ok(Edit::Keep),
        })?;
        Ok(as_text.map(|text| string_value(&text)).or(edited))
    }
}

/// Whether an `AnyValue` message is one number or boolean, and nothing else.
fn is_number(value: &[u8]) -> bool {
    let first = Fields::new(value).next_field();
    matches!(first, Ok(Some(entry)) if entry.raw.len() == value.len() && matches!(entry.number, field::BOOL | field::INT | field::DOUBLE))
}

/// The `AnyValue` message of a string.
pub fn string_value(text: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(text.len() + 4);
    proto::write_bytes(&mut value, field::STRING, text);
    value
}
