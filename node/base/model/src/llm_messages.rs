//! Recognises the attributes and events with the messages of LLM applications, which [`conventions::llm_messages`] lists,
//! and says how they count for the size of a trace.

use std::sync::LazyLock;

use conventions::llm_messages::{self, EVENT_KEYS, EVENT_METADATA, EVENT_PREFIX};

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

static MESSAGES: LazyLock<Patterns> = LazyLock::new(|| Patterns::new(llm_messages::keys(), ""));
static NAMESPACES: LazyLock<Patterns> = LazyLock::new(|| Patterns::new(llm_messages::namespaces(), "*"));
static METADATA: LazyLock<Patterns> = LazyLock::new(|| Patterns::new(llm_messages::metadata(), ""));

/// Patterns by [`initial`], so that most keys are compared with few or none.
#[derive(Default)]
struct Patterns([Vec<KeyPattern>; 32]);

impl Patterns {
    fn new(keys: impl Iterator<Item = &'static str>, suffix: &str) -> Self {
        let mut patterns = Self::default();
        for key in keys {
            patterns.0[initial(key.as_bytes())].push(KeyPattern::new(&format!("{key}{suffix}")));
        }
        patterns
    }

    fn matches(&self, key: &[u8]) -> bool {
        self.0[initial(key)].iter().any(|pattern| pattern.matches(key))
    }
}

/// The number of a key's first letter, in either case.
fn initial(key: &[u8]) -> usize {
    key.first().map_or(0, |letter| usize::from(letter % 32))
}

/// Whether an attribute with this key is known to have messages, wherever it is.
pub fn is_key(key: &[u8]) -> bool {
    MESSAGES.matches(key)
}

/// Whether text under this key is presumed to be a message: the key is in a library's namespace, and not known to hold none.
pub(crate) fn is_presumed_key(key: &[u8]) -> bool {
    NAMESPACES.matches(key) && !METADATA.matches(key)
}

/// [`is_presumed_key`] in an event that [`is_event`] accepts: a key without a namespace, or a flattened part of a message.
pub(crate) fn is_presumed_event_key(key: &[u8]) -> bool {
    match key.contains(&b'.') {
        true => (0..key.len()).any(|at| key[at] == b'.' && is_event_key(&key[..at])),
        false => !EVENT_METADATA.iter().any(|known| known.as_bytes() == key),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_in_a_librarys_namespace_is_a_message_unless_it_is_known_to_be_none() {
        let all = KeyPattern::new(llm_messages::NAME);
        let messages =
            "gen_ai.task.input gen_ai.tool.args gen_ai.request.instructions Gen_AI.Next.Year llm.invocation_parameters
            llm.anthropic.system gcp.vertex.agent.data pydantic_ai.instructions ai.result.text traceloop.prompt.template
            spring.ai.chat.client.user.text langfuse.observation.input tool.parameters system_prompt";
        assert_eq!(
            messages.split_whitespace().find(|key| !all.matches(key.as_bytes())),
            None
        );
        let others =
            "gen_ai.agent.name gen_ai.response.finish_reasons gen_ai.tool.definitions.name gen_ai.conversation.id
            traceloop.entity.name ai.cloud.role http.route air.quality input.file message";
        let mut others = others.split_whitespace().chain(crate::llm::keys());
        assert_eq!(others.find(|key| all.matches(key.as_bytes())), None);
        let in_events = ["reasoning", "message.content", "role", "server.address"];
        assert_eq!(
            in_events.map(|key| all.matches_in_llm_event(key.as_bytes())),
            [true, true, false, false]
        );
    }
}
