//! Patterns for attribute keys, as redaction rules and views name them: `user.email`, `gen_ai.input.*`.

/// A key in which `*` stands for any text. ASCII case is ignored, because keys are often made from header names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPattern {
    /// The texts between the stars; never empty.
    pieces: Vec<Box<[u8]>>,
}

impl KeyPattern {
    pub fn new(pattern: &str) -> Self {
        Self {
            pieces: pattern.split('*').map(|piece| piece.as_bytes().into()).collect(),
        }
    }

    pub fn matches(&self, key: &[u8]) -> bool {
        let [first, middle @ .., last] = self.pieces.as_slice() else {
            return self.pieces.iter().any(|whole| whole.eq_ignore_ascii_case(key));
        };
        let Some(inner_len) = key.len().checked_sub(first.len() + last.len()) else {
            return false;
        };
        let (start, rest) = key.split_at(first.len());
        let (mut inner, end) = rest.split_at(inner_len);
        let skip_past = |piece: &[u8]| {
            let found = inner
                .windows(piece.len())
                .position(|here| here.eq_ignore_ascii_case(piece));
            found.map(|at| inner = inner.split_at(at + piece.len()).1).is_some()
        };
        let mut middle = middle.iter().map(|piece| &**piece).filter(|piece| !piece.is_empty());
        start.eq_ignore_ascii_case(first) && end.eq_ignore_ascii_case(last) && middle.all(skip_past)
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
        ] {
            assert_eq!(
                KeyPattern::new(pattern).matches(key.as_bytes()),
                expected,
                "{pattern} {key}"
            );
        }
    }
}
