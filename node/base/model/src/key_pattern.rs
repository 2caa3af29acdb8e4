//! Patterns for attribute keys, as redaction rules and views name them: `user.email`, `gen_ai.input.*`.

use conventions::wildcard;

use crate::{Scope, llm_messages};

/// A key in which `*` stands for any text. ASCII case is ignored, because keys are often made from header names.
/// The pattern `llm:messages` matches the keys of [`llm_messages`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPattern {
    /// The texts between the stars; never empty.
    pieces: Vec<Box<[u8]>>,
    is_llm_messages: bool,
    scope: Option<Scope>,
}

impl KeyPattern {
    pub fn new(pattern: &str) -> Self {
        Self {
            pieces: pattern.split('*').map(|piece| piece.as_bytes().into()).collect(),
            is_llm_messages: pattern.eq_ignore_ascii_case(conventions::llm_messages::NAME),
            scope: None,
        }
    }

    /// This pattern for the attributes of one scope. [`KeyPattern::matches`] goes by the key alone.
    #[must_use]
    pub fn within(self, scope: Scope) -> Self {
        Self {
            scope: Some(scope),
            ..self
        }
    }

    pub fn has_scope(&self) -> bool {
        self.scope.is_some()
    }

    /// Whether the pattern holds in the scope with this [`Scope::word`]. It does in an unknown one, whose word is empty.
    pub fn applies_to(&self, word: &str) -> bool {
        self.scope.is_none_or(|scope| word.is_empty() || scope.word() == word)
    }

    /// Whether the pattern matches the key only in the events that [`llm_messages::is_event`] accepts.
    pub fn matches_in_llm_event(&self, key: &[u8]) -> bool {
        self.is_llm_messages && (llm_messages::is_event_key(key) || llm_messages::is_presumed_event_key(key))
    }

    /// [`KeyPattern::matches`] for a number or a boolean, which is a message only under a key that is known for them.
    pub fn matches_number(&self, key: &[u8]) -> bool {
        if self.is_llm_messages {
            llm_messages::is_key(key)
        } else {
            self.matches(key)
        }
    }

    pub fn matches(&self, key: &[u8]) -> bool {
        if self.is_llm_messages {
            return llm_messages::is_key(key) || llm_messages::is_presumed_key(key);
        }
        let pieces = self.pieces.iter().map(|piece| &**piece);
        wildcard::matches_pieces(pieces, key, <[u8]>::eq_ignore_ascii_case)
    }
}

/// Whether a segment of the key is a number, as in a flattened list: `llm.input_messages.7.message.role`. A span may have
/// thousands of such keys, so they give way to all others at every limit.
pub fn is_numbered(key: &[u8]) -> bool {
    let mut segments = key.split(|byte| *byte == b'.');
    segments.any(|segment| !segment.is_empty() && segment.iter().all(u8::is_ascii_digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stars_stand_for_any_text() {
        for (pattern, key, expected) in [
            ("user.email", "User.Email", true),
            ("user.email", "user.emails", false),
            ("gen_ai.input.*", "gen_ai.input.messages", true),
            ("gen_ai.input.*", "gen_ai.input", false),
            ("*", "", true),
            ("a*a", "a", false),
            ("*header*.cookie", "http.request.header.cookie", true),
            ("*b**c*", "acb", false),
            ("*b**c*", "abc", true),
            ("llm:messages", "llm.input_messages.7.message.content", true),
            ("llm:messages", "Input.Value", true),
            ("llm:messages", "gen_ai.prompt.0.content", true),
            ("llm:messages", "gen_ai.prompt.name", false),
            ("llm:messages", "gen_ai.usage.input_tokens", false),
            ("llm:messages", "content", false),
        ] {
            assert_eq!(
                KeyPattern::new(pattern).matches(key.as_bytes()),
                expected,
                "{pattern} {key}"
            );
        }
    }
}
