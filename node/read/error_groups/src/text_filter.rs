//! Decides which groups match a text that a user has typed or pasted.
//!
//! A text matches in one of two ways. The group has all of its words, or the text is a message that the grouping would mask to (a part
//! of) the group's error. So `status code 503` finds only that status, and `order 4711 timed out` finds `order # timed out`.

use fingerprint::ErrorTexts;

use crate::name::Name;

/// A shorter word would match the ids of other groups by chance.
const ID_DIGITS_MIN: usize = 8;

#[derive(Debug)]
pub(crate) struct TextFilter {
    /// In lower case.
    typed: String,
    /// The same with `#` for its values.
    masked: String,
}

impl TextFilter {
    pub(crate) fn new(text: &str) -> Self {
        let as_error = ErrorTexts {
            status_message: text.trim(),
            ..ErrorTexts::default()
        };
        Self {
            typed: text.to_lowercase(),
            masked: as_error.headline().to_lowercase(),
        }
    }

    /// `labels` are the group's endpoints and its first release.
    pub(crate) fn matches<'l>(&self, name: &Name<'l>, labels: impl Iterator<Item = &'l str>) -> bool {
        let error = match name.error {
            _ if name.is_other => "other errors".to_owned(),
            "" => "failed".to_owned(),
            error => error.to_lowercase(),
        };
        let mut texts = vec![error.as_str(), name.service, name.namespace, name.span_name, &name.host];
        for label in labels {
            texts.push(label);
        }
        let all = texts.join("\n").to_lowercase();
        let is_id = |word: &str| word.len() >= ID_DIGITS_MIN && name.id().to_string().starts_with(word);
        let mut words = self.typed.split_whitespace();
        words.all(|word| has_part(&all, word) || is_id(word)) || self.is_message_of(name, &error)
    }

    fn is_message_of(&self, name: &Name<'_>, error: &str) -> bool {
        // The name of the service may stand before or after the message.
        let service = name.service.to_lowercase();
        let without_service = [self.masked.strip_prefix(&service), self.masked.strip_suffix(&service)];
        let mut messages = without_service.into_iter().flatten().chain([self.masked.as_str()]);
        let is_part = |message: &str| message.contains(char::is_alphabetic) && has_part(error, message.trim());
        // A line of a log has more than the message, and may lack the error's type.
        let message = error.split_once(": ").map_or(error, |(_, message)| message);
        let is_distinctive = message.contains('#') && message.matches(' ').count() >= 2;
        messages.any(is_part) || (is_distinctive && has_part(&self.masked, message))
    }
}

/// Whether `part` occurs in `text`, other than within a longer number.
fn has_part(text: &str, part: &str) -> bool {
    let is_digit = |character: char| character.is_ascii_digit();
    text.match_indices(part).any(|(at, _)| {
        let continues_before = part.starts_with(is_digit) && text[..at].ends_with(is_digit);
        let continues_after = part.ends_with(is_digit) && text[at + part.len()..].starts_with(is_digit);
        !continues_before && !continues_after
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGES: [(&str, &str); 7] = [
        ("", "Request failed with status code 503"),
        ("", "Request failed with status code 404"),
        ("", "Request failed with status code 429"),
        ("", "order 17 timed out after 900 ms"),
        ("TypeError", "no coupon"),
        (
            "LookupError",
            "no user ann@example.com in 3f2b8c1e-9d4a-4b7e-8a21-0c5d6e7f8a9b",
        ),
        ("OpError", "dial tcp 10.0.3.7:5432: connection refused"),
    ];

    /// The positions in [`MESSAGES`] of the groups that a text finds.
    fn found(text: &str) -> Vec<usize> {
        let matches = |at: &usize| {
            let (class, message) = MESSAGES[*at];
            let error = ErrorTexts::new([class, "", "", message, "", "", ""]).fingerprint();
            let name = Name {
                service: "orders",
                namespace: "",
                error: &error,
                span_name: "",
                host: String::new(),
                is_other: false,
            };
            TextFilter::new(text).matches(&name, ["POST /cart", "1.4.0"].into_iter())
        };
        Vec::from_iter((0..MESSAGES.len()).filter(matches))
    }

    #[test]
    fn a_text_finds_the_groups_with_its_words_or_with_its_message() {
        let cases: [(&str, &[usize]); 15] = [
            ("status code 503", &[0]),
            ("Request failed with status code 404", &[1]),
            ("429", &[2]),
            ("status code", &[0, 1, 2]),
            ("code 500", &[]),
            ("code 50", &[]),
            ("4711", &[]),
            ("order 4711 timed out after 30 ms", &[3]),
            ("orders order 4711 timed out", &[3]),
            ("ERROR [main] order 4711 timed out after 30 ms", &[3]),
            (" COUPON  orders post 1.4 ", &[4]),
            ("coupon payment", &[]),
            ("no user bob@example.org in 0a2b8c1e-9d4a-4b7e-8a21-0c5d6e7f8a00", &[5]),
            ("OpError: dial tcp 10.9.9.9:5432: connection refused", &[6]),
            (".*", &[]),
        ];
        for (text, expected) in cases {
            assert_eq!(found(text), expected, "{text}");
        }
    }
}
