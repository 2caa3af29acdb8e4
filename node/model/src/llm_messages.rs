//! Recognises the attributes and events with the messages of LLM applications, which [`conventions::llm_messages`] lists.

use std::sync::LazyLock;

use conventions::llm_messages::{EVENT_KEYS, EVENT_PREFIX, KEYS};

use crate::key_pattern::KeyPattern;
use crate::proto::Fields;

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
