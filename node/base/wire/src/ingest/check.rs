//! Validates a span, a resource or a scope in one pass: wire types, nesting, text that is not UTF-8, and limit
//! violations.
//!
//! This is the hot loop of ingest. It allocates only if keys may repeat, and touches each string once.
//! It only finds violations; [`super::rewrite`] fixes them.

use model::otlp::{self, RawSpanField, SpanView};
use model::proto::{Entry, Fields, Malformed};
use model::value::field;

use super::limits::{Excess, IngestLimits, VALUE_DEPTH_MAX};
use super::repeated_keys::KeyCount;

/// Checks messages against the limits of one request.
#[derive(Debug)]
pub(super) struct Checker<'l> {
    limits: &'l IngestLimits,
    nodes_left: usize,
    findings: Findings,
}

/// The changes that a message needs before it is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Findings {
    /// The amounts over the limits.
    pub(super) excess: Excess,
    /// The number of strings that are not UTF-8.
    pub(super) invalid_texts: u64,
    /// Attribute values that are malformed or nested too deeply.
    pub(super) invalid_values: u64,
    pub(super) has_repeated_keys: bool,
}

/// A well-formed span.
#[derive(Debug)]
pub(super) struct Checked<'a> {
    pub(super) view: SpanView<'a>,
    pub(super) findings: Findings,
    /// The span's status was sent in several pieces, which downstream crates do not expect.
    pub(super) in_pieces: bool,
}

impl<'l> Checker<'l> {
    pub(super) fn new(limits: &'l IngestLimits) -> Self {
        Self {
            limits,
            nodes_left: limits.nodes_max,
            findings: Findings::default(),
        }
    }

    /// Checks one span.
    #[inline]
    pub(super) fn span<'a>(&mut self, message: &'a [u8]) -> Result<Checked<'a>, Malformed> {
        self.findings = Findings::default();
        let mut in_pieces = false;
        let (mut attributes, mut events, mut links) = (KeyCount::default(), 0, 0);
        let view = otlp::read_span(message, |part| match part {
            RawSpanField::Attribute(entry) => self.key_value(entry.bytes()?, 1).map(|key| attributes.add(key)),
            RawSpanField::Event(entry) => {
                events += 1;
                self.event(entry.bytes()?)
            }
            RawSpanField::Link(entry) => {
                links += 1;
                self.link(entry.bytes()?)
            }
            RawSpanField::Again {
                number: otlp::span_field::STATUS,
                before,
            } => {
                in_pieces = true;
                self.status(before)
            }
            RawSpanField::Again { before, .. } => {
                self.text(before);
                Ok(())
            }
            RawSpanField::Unknown(_) => Ok(()),
        })?;
        self.text(view.trace_state);
        self.text(view.name);
        if let Some(message) = view.status {
            self.status(message)?;
        }
        self.count_keys(&attributes, message, otlp::span_field::ATTRIBUTES)?;
        self.findings.excess.events += excess_over(events, self.limits.events_max);
        self.findings.excess.links += excess_over(links, self.limits.links_max);
        Ok(Checked {
            view,
            findings: self.findings,
            in_pieces,
        })
    }

    /// Checks a `Resource`.
    pub(super) fn resource(&mut self, message: &[u8]) -> Result<Findings, Malformed> {
        self.findings = Findings::default();
        self.owner(message, 1, |checker, entry| match entry.number {
            2 => entry.varint().map(drop),
            3 => checker.entity_ref(entry.bytes()?),
            _ => Ok(()),
        })?;
        Ok(self.findings)
    }

    /// Checks an `InstrumentationScope`.
    pub(super) fn scope(&mut self, message: &[u8]) -> Result<Findings, Malformed> {
        self.findings = Findings::default();
        self.owner(message, 3, |checker, entry| match entry.number {
            1 | 2 => entry.bytes().map(|text| checker.text(text)),
            4 => entry.varint().map(drop),
            _ => Ok(()),
        })?;
        Ok(self.findings)
    }

    fn event(&mut self, message: &[u8]) -> Result<(), Malformed> {
        self.owner(message, 3, |checker, entry| match entry.number {
            1 => entry.fixed64().map(drop),
            2 => entry.bytes().map(|text| checker.text(text)),
            4 => entry.varint().map(drop),
            _ => Ok(()),
        })
    }

    fn link(&mut self, message: &[u8]) -> Result<(), Malformed> {
        self.owner(message, 4, |checker, entry| match entry.number {
            1 | 2 => entry.bytes().map(drop),
            3 => entry.bytes().map(|text| checker.text(text)),
            5 => entry.varint().map(drop),
            6 => entry.fixed32().map(drop),
            _ => Ok(()),
        })
    }

    /// Checks a message that has its attributes in field `number`.
    fn owner(
        &mut self,
        message: &[u8],
        number: u32,
        mut check_other: impl FnMut(&mut Self, Entry<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        let (mut keys, mut fields) = (KeyCount::default(), Fields::new(message));
        while let Some(entry) = fields.next_field()? {
            match entry.number == number {
                true => keys.add(self.key_value(entry.bytes()?, 1)?),
                false => check_other(self, entry)?,
            }
        }
        self.count_keys(&keys, message, number)
    }

    #[inline]
    fn count_keys(&mut self, keys: &KeyCount, message: &[u8], number: u32) -> Result<(), Malformed> {
        let distinct = keys.distinct(message, number)?;
        self.findings.has_repeated_keys |= distinct < keys.attributes;
        self.findings.excess.attributes += excess_over(distinct, self.limits.attributes_max);
        Ok(())
    }

    /// Returns the key.
    #[inline]
    fn key_value<'a>(&mut self, message: &'a [u8], depth: usize) -> Result<&'a [u8], Malformed> {
        self.node()?;
        if let Some((key, scalar)) = short_attribute(message) {
            self.text(key);
            self.findings.excess.keys += u64::from(key.len() > self.limits.key_bytes_max);
            if let Some(value) = scalar {
                self.text(value);
                self.findings.excess.values += u64::from(value.len() > self.limits.value_bytes_max);
            }
            return Ok(key);
        }
        self.any_key_value(message, depth)
    }

    fn any_key_value<'a>(&mut self, message: &'a [u8], depth: usize) -> Result<&'a [u8], Malformed> {
        let mut key = &[][..];
        let mut fields = Fields::new(message);
        while let Some(entry) = fields.next_field()? {
            match entry.number {
                1 => {
                    key = entry.bytes()?;
                    self.text(key);
                    self.findings.excess.keys += u64::from(key.len() > self.limits.key_bytes_max);
                }
                2 => match (self.findings, self.any_value(entry.bytes()?, depth)) {
                    (before, Err(error)) if depth == 1 && error != Malformed::TooMany => {
                        self.findings = before;
                        self.findings.invalid_values += 1;
                    }
                    (_, checked) => checked?,
                },
                field::KEY_INDEX => drop(entry.varint()?),
                _ => {}
            }
        }
        Ok(key)
    }

    #[inline]
    fn any_value(&mut self, message: &[u8], depth: usize) -> Result<(), Malformed> {
        let mut fields = Fields::new(message);
        while let Some(entry) = fields.next_field()? {
            match entry.number {
                field::STRING => {
                    let value = entry.bytes()?;
                    self.text(value);
                    self.findings.excess.values += u64::from(value.len() > self.limits.value_bytes_max);
                }
                field::BOOL | field::INT => drop(entry.varint()?),
                field::DOUBLE => drop(entry.fixed64()?),
                field::ARRAY => self.array(entry.bytes()?, depth + 1)?,
                field::KV_LIST => self.kv_list(entry.bytes()?, depth + 1)?,
                field::BYTES => {
                    let value = entry.bytes()?;
                    self.findings.excess.values += u64::from(value.len() > self.limits.value_bytes_max);
                }
                field::STRING_INDEX => drop(entry.varint()?),
                _ => {}
            }
        }
        Ok(())
    }

    fn array(&mut self, message: &[u8], depth: usize) -> Result<(), Malformed> {
        if depth > VALUE_DEPTH_MAX {
            return Err(Malformed::TooDeep);
        }
        let mut fields = Fields::new(message);
        while let Some(entry) = fields.next_field()? {
            if entry.number == 1 {
                self.node()?;
                self.any_value(entry.bytes()?, depth)?;
            }
        }
        Ok(())
    }

    fn kv_list(&mut self, message: &[u8], depth: usize) -> Result<(), Malformed> {
        if depth > VALUE_DEPTH_MAX {
            return Err(Malformed::TooDeep);
        }
        let mut fields = Fields::new(message);
        while let Some(entry) = fields.next_field()? {
            if entry.number == 1 {
                self.key_value(entry.bytes()?, depth)?;
            }
        }
        Ok(())
    }

    fn status(&mut self, message: &[u8]) -> Result<(), Malformed> {
        let mut fields = Fields::new(message);
        while let Some(entry) = fields.next_field()? {
            match entry.number {
                2 => self.text(entry.bytes()?),
                3 => drop(entry.varint()?),
                _ => {}
            }
        }
        Ok(())
    }

    fn entity_ref(&mut self, message: &[u8]) -> Result<(), Malformed> {
        let mut fields = Fields::new(message);
        while let Some(entry) = fields.next_field()? {
            if entry.number <= 4 {
                self.text(entry.bytes()?);
            }
        }
        Ok(())
    }

    #[inline]
    fn text(&mut self, text: &[u8]) {
        self.findings.invalid_texts += u64::from(!is_utf8(text));
    }

    #[inline]
    fn node(&mut self) -> Result<(), Malformed> {
        self.nodes_left = self.nodes_left.checked_sub(1).ok_or(Malformed::TooMany)?;
        Ok(())
    }
}

/// Whether the `AnyValue` message of an attribute can be stored.
pub(super) fn is_valid_value(value: &[u8], limits: &IngestLimits) -> bool {
    Checker::new(limits).any_value(value, 1).is_ok()
}

/// Fast path for the common `KeyValue`: a short key, then one short string, small integer, bool or double. Returns the key,
/// and the value if it is a string; `None` means that the general path must read the message.
///
/// Such attributes make up most of a typical request, and this path is several times faster than parsing two nested
/// messages.
#[inline]
fn short_attribute(message: &[u8]) -> Option<(&[u8], Option<&[u8]>)> {
    let [0x0a, key_length @ 0..=0x7f, rest @ ..] = message else {
        return None;
    };
    let (key, rest) = rest.split_at_checked(usize::from(*key_length))?;
    let [0x12, value_length @ 0..=0x7f, value @ ..] = rest else {
        return None;
    };
    if value.len() != usize::from(*value_length) {
        return None;
    }
    match value {
        [0x0a, length, text @ ..] if text.len() == usize::from(*length) => Some((key, Some(text))),
        [0x10 | 0x18, 0..=0x7f] | [0x18, 0x80..=0xff, 0..=0x7f] | [0x21, _, _, _, _, _, _, _, _] => Some((key, None)),
        _ => None,
    }
}

/// Whether this is UTF-8. Nearly all strings are short and ASCII, where the word-wise check is several times faster than
/// `from_utf8`.
#[inline]
pub(super) fn is_utf8(bytes: &[u8]) -> bool {
    bytes.is_ascii() || std::str::from_utf8(bytes).is_ok()
}

fn excess_over(count: usize, max: usize) -> u64 {
    count.saturating_sub(max) as u64
}
