//! Recognises the attributes and events with the messages of LLM applications, which [`conventions::llm_messages`] lists,
//! and says how they count for the size of a trace.

use std::sync::LazyLock;

use conventions::llm_messages::{EVENT_KEYS, EVENT_PREFIX, KEYS};

use crate::key_pattern::KeyPattern;
use crate::otlp::{read_key_value, span_field};
use crate::proto::{Entry, Fields};

/// The default of `trace_bytes_max`.
const TRACE_BYTES_DEFAULT: u64 = 10_000_000;
/// A lookup returns at most this many times `trace_bytes_max`. A run of 200 steps has 12 times the default, and a
/// response of 16 times still fits into the default `queries_memory_max`.
const EXPANSION_MAX: u64 = 16;

/// `Event.name`
const EVENT_NAME: u32 = 2;

/// The patterns of [`KEYS`] by [`initial`], so that most keys are compared with none.
static PATTERNS: LazyLock<[Vec<KeyPattern>; 32]> = LazyLock::new(|| {
    let mut patterns: [Vec<KeyPattern>; 32] = Default::default();
    for key in KEYS {
        patterns[initial(key.as_bytes())].push(KeyPattern::new(key));
    }
    patterns
});

/// The number of a key's first letter, in either case.
fn initial(key: &[u8]) -> usize {
    key.first().map_or(0, |letter| usize::from(letter % 32))
}

/// Whether an attribute with this key has messages, wherever it is.
pub fn is_key(key: &[u8]) -> bool {
    PATTERNS[initial(key)].iter().any(|pattern| pattern.matches(key))
}

/// Whether an attribute with this key has messages if [`is_event`] accepts its event.
pub fn is_event_key(key: &[u8]) -> bool {
    EVENT_KEYS
        .iter()
        .any(|known| known.as_bytes().eq_ignore_ascii_case(key))
}

/// Whether an OTLP `Event` may have messages, by its name.
pub fn is_event(event: &[u8]) -> bool {
    let mut fields = Fields::new(event);
    while let Ok(Some(entry)) = fields.next_field() {
        if entry.number == EVENT_NAME {
            return entry
                .bytes()
                .is_ok_and(|name| name.starts_with(EVENT_PREFIX.as_bytes()));
        }
    }
    false
}

/// Whether a field of a span is an attribute or an event with messages.
pub fn is_field(entry: Entry<'_>) -> bool {
    match entry.number {
        span_field::ATTRIBUTES => entry
            .bytes()
            .and_then(read_key_value)
            .is_ok_and(|pair| is_key(pair.key)),
        span_field::EVENTS => entry.bytes().is_ok_and(is_event),
        _ => false,
    }
}

/// The bytes of a span's fields that have messages.
pub fn bytes_in(span: &[u8]) -> usize {
    let (mut fields, mut bytes) = (Fields::new(span), 0);
    while let Ok(Some(entry)) = fields.next_field() {
        bytes += if is_field(entry) { entry.raw.len() } else { 0 };
    }
    bytes
}

/// Whether repeated messages count once under this `trace_bytes_max`. A limit below the default was set to keep traces
/// small for their readers too, so it counts every byte.
pub fn count_once(trace_bytes_max: u64) -> bool {
    trace_bytes_max >= TRACE_BYTES_DEFAULT
}

/// The OTLP bytes that a lookup may return of a trace in which `repeated_bytes` are repetitions.
pub fn lookup_bytes_max(trace_bytes_max: u64, repeated_bytes: u64) -> u64 {
    let expansion = if count_once(trace_bytes_max) { EXPANSION_MAX } else { 1 };
    let expanded = trace_bytes_max.saturating_add(repeated_bytes);
    expanded.min(trace_bytes_max.saturating_mul(expansion))
}
