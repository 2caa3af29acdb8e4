//! Truncates and repairs a message that cannot be stored as sent. This is the slow path, so it may allocate: it sees only
//! messages in which [`super::check`] found a violation, oversized ones, and spans whose status was sent in pieces.
//!
//! - The first attributes, events and links are kept; the rest are counted in the message's own `dropped_…_count`.
//!   Attributes with numbered keys go before all others, from the middle of their list.
//! - An overlong string keeps both ends. A marker replaces its middle: `… [cut: 81,234 bytes, limit
//!   attribute_value_bytes_max 65,536] …`, or only `…` if the limit is too small for that. The result never exceeds the limit.
//! - A value that is malformed or nested too deeply becomes empty.
//! - Each invalid UTF-8 sequence becomes one U+FFFD.
//! - A message that is still too large has its values cut further before it is rejected.

use std::borrow::Cow;
use std::cell::Cell;
use std::ops::Range;

use model::key_pattern::is_numbered;
use model::limit::{GroupedDigits, Limit};
use model::otlp::edit::{Edit, edit_fields};
use model::otlp::{self, span_field};
use model::proto::{self, Entry, Field, Fields, Malformed};
use model::value::field;

use super::check::{is_utf8, is_valid_value};
use super::limits::{IngestLimits, Oversize};
use super::repeated_keys::with_last_values;

const ELLIPSIS: &str = "…";

/// Successively shorter value lengths to try when a whole message is too large.
const SHORTER_BYTES: [usize; 7] = [1 << 20, 256 << 10, 64 << 10, 16 << 10, 4 << 10, 1 << 10, 256];

/// Rewrites one kind of message.
pub(super) type Rewrite = fn(&Rewriter<'_>, &[u8]) -> Result<Vec<u8>, Malformed>;

/// A rewritten message, ready to be stored.
#[derive(Debug)]
pub(super) struct Rewritten {
    pub(super) bytes: Vec<u8>,
    /// Values that were cut because the message or its trace was too large, regardless of the per-value limit.
    pub(super) shortened: u64,
}

/// Rewrites `message` so that it stays within `limits` and, if possible, has at most `bytes_max` bytes.
pub(super) fn fit(
    message: &[u8],
    rewrite: Rewrite,
    limits: &IngestLimits,
    bytes_max: usize,
) -> Result<Rewritten, Malformed> {
    let reason = Limit::new("attribute_value_bytes_max", limits.value_bytes_max as u64).to_string();
    let mut rewriter = Rewriter::new(limits, limits.value_bytes_max, reason);
    let mut bytes = rewrite(&rewriter, message)?;
    if bytes.len() > bytes_max && message.len() <= bytes_max {
        // U+FFFD takes three bytes in place of one; the repair must not get the span rejected.
        rewriter.replacement = "?";
        bytes = rewrite(&rewriter, message)?;
    }
    let mut shortened = 0;
    if limits.oversize == Oversize::Truncate {
        for shorter in SHORTER_BYTES.into_iter().filter(|max| *max < limits.value_bytes_max) {
            if bytes.len() <= bytes_max {
                break;
            }
            rewriter.value_bytes_max = shorter;
            rewriter.reason = format!("the whole is over {} bytes", GroupedDigits(bytes_max as u64));
            rewriter.values_truncated.set(0);
            bytes = rewrite(&rewriter, message)?;
            shortened = rewriter.values_truncated.get();
        }
    }
    Ok(Rewritten { bytes, shortened })
}

/// Rewrites a span with values of at most `value_bytes_max` bytes. `reason` is quoted in the truncation marker.
pub(super) fn shorten(
    span: &[u8],
    limits: &IngestLimits,
    value_bytes_max: usize,
    reason: &str,
) -> Result<Rewritten, Malformed> {
    let rewriter = Rewriter::new(limits, value_bytes_max.min(limits.value_bytes_max), reason.to_owned());
    let bytes = rewriter.span(span)?;
    Ok(Rewritten {
        bytes,
        shortened: rewriter.values_truncated.get(),
    })
}

/// Copies a message with its texts repaired and its excess cut.
#[derive(Debug)]
pub(super) struct Rewriter<'l> {
    limits: &'l IngestLimits,
    /// The configured limit, or a smaller one.
    value_bytes_max: usize,
    /// The reason for the truncation, quoted in the marker.
    reason: String,
    /// Replaces bytes that are not UTF-8.
    replacement: &'static str,
    /// Values cut so far.
    values_truncated: Cell<u64>,
}

/// The part of a long text that a cut keeps.
#[derive(Clone, Copy)]
enum Kept {
    Start,
    BothEnds,
}

/// Field numbers of a message with attributes: the attributes, the dropped count, and the strings.
struct FieldNumbers {
    attributes: u32,
    dropped: u32,
    texts: &'static [u32],
}

const EVENT: FieldNumbers = FieldNumbers {
    attributes: 3,
    dropped: 4,
    texts: &[2],
};
const LINK: FieldNumbers = FieldNumbers {
    attributes: 4,
    dropped: 5,
    texts: &[3],
};
const RESOURCE: FieldNumbers = FieldNumbers {
    attributes: 1,
    dropped: 2,
    texts: &[],
};
const SCOPE: FieldNumbers = FieldNumbers {
    attributes: 3,
    dropped: 4,
    texts: &[1, 2],
};
/// `Resource.entity_refs`, and the fields of an `EntityRef`, which are all texts.
const ENTITY_REFS: u32 = 3;
const ENTITY_REF_TEXTS: &[u32] = &[1, 2, 3, 4];
/// `Status.message`
const STATUS_TEXTS: &[u32] = &[2];

impl<'l> Rewriter<'l> {
    fn new(limits: &'l IngestLimits, value_bytes_max: usize, reason: String) -> Self {
        Self {
            limits,
            value_bytes_max,
            reason,
            replacement: "\u{fffd}",
            values_truncated: Cell::new(0),
        }
    }

    /// A `Span`.
    pub(super) fn span(&self, message: &[u8]) -> Result<Vec<u8>, Malformed> {
        let message = &*with_last_values(message, span_field::ATTRIBUTES)?;
        let mut attributes = Quota::new(self.limits.attributes_max, span_field::DROPPED_ATTRIBUTES);
        attributes.drop_numbered_first(message, span_field::ATTRIBUTES)?;
        let mut events = Quota::new(self.limits.events_max, span_field::DROPPED_EVENTS);
        let mut links = Quota::new(self.limits.links_max, span_field::DROPPED_LINKS);
        let mut status: Option<Vec<u8>> = None;
        let mut out = Vec::with_capacity(message.len());
        let mut fields = Fields::new(message);
        while let Some(entry) = fields.next_field()? {
            match entry.number {
                // Protobuf merges repeated occurrences of a message field.
                span_field::STATUS => status.get_or_insert_default().extend_from_slice(entry.bytes()?),
                span_field::ATTRIBUTES => attributes.keep(&mut out, entry, |pair| self.attribute(pair))?,
                span_field::EVENTS => events.keep(&mut out, entry, |event| self.owner(event, &EVENT))?,
                span_field::LINKS => links.keep(&mut out, entry, |link| self.owner(link, &LINK))?,
                span_field::DROPPED_ATTRIBUTES => attributes.add_sender_count(entry)?,
                span_field::DROPPED_EVENTS => events.add_sender_count(entry)?,
                span_field::DROPPED_LINKS => links.add_sender_count(entry)?,
                span_field::NAME | span_field::TRACE_STATE => self.text(&mut out, entry)?,
                _ => out.extend_from_slice(entry.raw),
            }
        }
        if let Some(status) = status {
            proto::write_bytes(&mut out, span_field::STATUS, &self.texts(&status, STATUS_TEXTS)?);
        }
        attributes.finish(&mut out);
        events.finish(&mut out);
        links.finish(&mut out);
        Ok(out)
    }

    /// A `Resource`.
    pub(super) fn resource(&self, message: &[u8]) -> Result<Vec<u8>, Malformed> {
        let message = rebuild(message, |out, entry| match entry.number {
            ENTITY_REFS => {
                proto::write_bytes(out, ENTITY_REFS, &self.texts(entry.bytes()?, ENTITY_REF_TEXTS)?);
                Ok(())
            }
            _ => verbatim(out, entry),
        })?;
        self.owner(&message, &RESOURCE)
    }

    /// An `InstrumentationScope`.
    pub(super) fn scope(&self, message: &[u8]) -> Result<Vec<u8>, Malformed> {
        self.owner(message, &SCOPE)
    }

    fn owner(&self, message: &[u8], numbers: &FieldNumbers) -> Result<Vec<u8>, Malformed> {
        let message = &*with_last_values(message, numbers.attributes)?;
        let mut quota = Quota::new(self.limits.attributes_max, numbers.dropped);
        quota.drop_numbered_first(message, numbers.attributes)?;
        let mut out = Vec::with_capacity(message.len());
        let mut fields = Fields::new(message);
        while let Some(entry) = fields.next_field()? {
            if entry.number == numbers.attributes {
                quota.keep(&mut out, entry, |pair| self.attribute(pair))?;
            } else if entry.number == numbers.dropped {
                quota.add_sender_count(entry)?;
            } else if numbers.texts.contains(&entry.number) {
                self.text(&mut out, entry)?;
            } else {
                out.extend_from_slice(entry.raw);
            }
        }
        quota.finish(&mut out);
        Ok(out)
    }

    /// Repairs the given string fields of a message and copies the other fields.
    fn texts(&self, message: &[u8], texts: &[u32]) -> Result<Vec<u8>, Malformed> {
        rebuild(message, |out, entry| match texts.contains(&entry.number) {
            true => self.text(out, entry),
            false => verbatim(out, entry),
        })
    }

    /// A `KeyValue` outside any map.
    fn attribute(&self, message: &[u8]) -> Result<Vec<u8>, Malformed> {
        let emptied = edit_fields(message, |entry| match (entry.number, entry.value) {
            (2, Field::Bytes(value)) if !is_valid_value(value, self.limits) => Ok(Edit::Replace(Vec::new())),
            _ => Ok(Edit::Keep),
        })?;
        self.key_value(emptied.as_deref().unwrap_or(message))
    }

    fn key_value(&self, message: &[u8]) -> Result<Vec<u8>, Malformed> {
        rebuild(message, |out, entry| match (entry.number, entry.value) {
            (1, Field::Bytes(key)) => {
                let cut = self.cut(key, self.limits.key_bytes_max, ELLIPSIS, Kept::Start);
                proto::write_bytes(out, 1, &cut);
                Ok(())
            }
            (2, Field::Bytes(value)) => {
                proto::write_bytes(out, 2, &self.any_value(value)?);
                Ok(())
            }
            _ => verbatim(out, entry),
        })
    }

    fn any_value(&self, message: &[u8]) -> Result<Vec<u8>, Malformed> {
        rebuild(message, |out, entry| {
            let rewritten = match (entry.number, entry.value) {
                (field::STRING, Field::Bytes(value)) => self.value(value),
                (field::BYTES, Field::Bytes(value)) => {
                    let kept = value.len().min(self.value_bytes_max);
                    self.count_truncation(kept < value.len());
                    Cow::Borrowed(&value[..kept])
                }
                (field::ARRAY, Field::Bytes(list)) => members(list, |value| self.any_value(value))?.into(),
                (field::KV_LIST, Field::Bytes(list)) => members(list, |pair| self.key_value(pair))?.into(),
                _ => return verbatim(out, entry),
            };
            proto::write_bytes(out, entry.number, &rewritten);
            Ok(())
        })
    }

    /// Writes a value, truncated with a marker if it is too long.
    fn value<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        if text.len() <= self.value_bytes_max {
            return self.repair(text);
        }
        self.count_truncation(true);
        let note = format!(
            "{ELLIPSIS} [cut: {} bytes, {}] {ELLIPSIS}",
            GroupedDigits(text.len() as u64),
            self.reason
        );
        // The marker must be shorter than the kept part of the value.
        let note = if note.len() * 2 <= self.value_bytes_max {
            &note
        } else {
            ELLIPSIS
        };
        self.cut(text, self.value_bytes_max, note, Kept::BothEnds)
    }

    fn count_truncation(&self, is_truncated: bool) {
        self.values_truncated
            .set(self.values_truncated.get() + u64::from(is_truncated));
    }

    /// Cuts text to at most `max` bytes of UTF-8, including `marker`. The marker is omitted if it does not fit.
    fn cut<'t>(&self, text: &'t [u8], max: usize, marker: &str, kept: Kept) -> Cow<'t, [u8]> {
        if text.len() <= max {
            return self.repair(text);
        }
        let (text, marker) = (self.repair(text), if max >= marker.len() { marker } else { "" });
        let room = text.len().min(max - marker.len());
        let suffix = match kept {
            Kept::Start => 0,
            Kept::BothEnds => room / 2,
        };
        let is_boundary = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
        let to = (text.len() - suffix..text.len())
            .find(is_boundary)
            .unwrap_or(text.len());
        let from = (0..=room - (text.len() - to)).rfind(is_boundary).unwrap_or(0);
        [&text[..from], marker.as_bytes(), &text[to..]].concat().into()
    }

    /// Writes a text field of any length.
    fn text(&self, out: &mut Vec<u8>, entry: Entry<'_>) -> Result<(), Malformed> {
        proto::write_bytes(out, entry.number, &self.repair(entry.bytes()?));
        Ok(())
    }

    /// The text as UTF-8.
    fn repair<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        repair(text, self.replacement)
    }
}

/// The text as UTF-8, with `replacement` for each invalid byte sequence.
pub(super) fn repair<'t>(text: &'t [u8], replacement: &str) -> Cow<'t, [u8]> {
    if is_utf8(text) {
        return Cow::Borrowed(text);
    }
    let mut out = Vec::with_capacity(text.len() + 16);
    for chunk in text.utf8_chunks() {
        out.extend_from_slice(chunk.valid().as_bytes());
        if !chunk.invalid().is_empty() {
            out.extend_from_slice(replacement.as_bytes());
        }
    }
    out.into()
}

/// Admits the first members of a repeated field up to a limit, and counts the others.
struct Quota {
    left: usize,
    /// The attributes with numbered keys that are dropped, by their position among such attributes.
    numbered_dropped: Range<usize>,
    numbered_seen: usize,
    dropped: u64,
    dropped_field: u32,
}

impl Quota {
    fn new(max: usize, dropped_field: u32) -> Self {
        Self {
            left: max,
            numbered_dropped: 0..0,
            numbered_seen: 0,
            dropped: 0,
            dropped_field,
        }
    }

    /// Takes the excess of the attributes in field `number` from the middle of those with numbered keys, so that a
    /// flattened history keeps its first and its newest messages.
    fn drop_numbered_first(&mut self, message: &[u8], number: u32) -> Result<(), Malformed> {
        let (mut all, mut numbered) = (0_usize, 0);
        for pair in otlp::attributes(message, number) {
            all += 1;
            numbered += usize::from(is_numbered(pair?.0));
        }
        let excess = all.saturating_sub(self.left).min(numbered);
        let first = (numbered - excess) / 2;
        self.numbered_dropped = first..first + excess;
        Ok(())
    }

    fn keep(
        &mut self,
        out: &mut Vec<u8>,
        entry: Entry<'_>,
        rewrite: impl FnOnce(&[u8]) -> Result<Vec<u8>, Malformed>,
    ) -> Result<(), Malformed> {
        let mut gives_way = false;
        if !self.numbered_dropped.is_empty() && is_numbered(otlp::read_key_value(entry.bytes()?)?.key) {
            gives_way = self.numbered_dropped.contains(&self.numbered_seen);
            self.numbered_seen += 1;
        }
        if let Some(left) = self.left.checked_sub(1).filter(|_| !gives_way) {
            self.left = left;
            proto::write_bytes(out, entry.number, &rewrite(entry.bytes()?)?);
        } else {
            self.dropped += 1;
        }
        Ok(())
    }

    fn add_sender_count(&mut self, entry: Entry<'_>) -> Result<(), Malformed> {
        self.dropped = self.dropped.saturating_add(entry.varint()?);
        Ok(())
    }

    fn finish(&self, out: &mut Vec<u8>) {
        if self.dropped > 0 {
            // The field is a uint32, so the count saturates.
            proto::write_varint_field(out, self.dropped_field, self.dropped.min(u64::from(u32::MAX)));
        }
    }
}

fn members(list: &[u8], rewrite: impl Fn(&[u8]) -> Result<Vec<u8>, Malformed>) -> Result<Vec<u8>, Malformed> {
    rebuild(list, |out, entry| match (entry.number, entry.value) {
        (1, Field::Bytes(member)) => {
            proto::write_bytes(out, 1, &rewrite(member)?);
            Ok(())
        }
        _ => verbatim(out, entry),
    })
}

fn rebuild(
    message: &[u8],
    mut each: impl FnMut(&mut Vec<u8>, Entry<'_>) -> Result<(), Malformed>,
) -> Result<Vec<u8>, Malformed> {
    let mut out = Vec::with_capacity(message.len());
    let mut fields = Fields::new(message);
    while let Some(entry) = fields.next_field()? {
        each(&mut out, entry)?;
    }
    Ok(out)
}

fn verbatim(out: &mut Vec<u8>, entry: Entry<'_>) -> Result<(), Malformed> {
    out.extend_from_slice(entry.raw);
    Ok(())
}
