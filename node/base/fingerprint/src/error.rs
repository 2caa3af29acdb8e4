//! The fingerprint of an error: its type, the most informative of its messages, and its root cause.

use conventions::{ERROR_MESSAGE, ERROR_TYPE, STATUS};

use crate::error_type::{TYPE_BYTES_MAX, masked_type_in};
use crate::message::{MESSAGE_BYTES_MAX, message_of_group, without_colours};
use crate::stack_trace::{Digest, STACK_TRACE};
use crate::{GroupingVersion, Source, beginning};

/// Words that say only that something has failed.
const FILLERS: [&str; 23] = [
    "a",
    "an",
    "the",
    "of",
    "with",
    "has",
    "http",
    "code",
    "status",
    "type",
    "error",
    "errors",
    "exception",
    "failed",
    "failure",
    "occurred",
    "unknown",
    "unexpected",
    "unhandled",
    "internal",
    "server",
    "request",
    "response",
];
/// With so many fillers, a single other word only names the library, as in `PostgreSQL error of type 'error' occurred`.
const VAGUE_FILLERS_MIN: usize = 3;
/// The messages of null pointers that name nothing.
const BARE_NULL_POINTERS: [&str; 2] = ["Object reference not set", "nil pointer dereference"];
/// Without a message, only the place tells these apart.
const BARE_TYPES: [&str; 2] = ["NullPointerException", "AssertionError"];

/// The labels that tell groups of errors apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ErrorGroup<'a> {
    pub service: &'a str,
    pub namespace: &'a str,
    /// The fingerprint, as it is [shown](crate::shown).
    pub error: &'a str,
    pub span_name: &'a str,
    /// The [`conventions::host_pattern`] of a call that no service has answered.
    pub host: &'a str,
    /// The group has the errors whose texts are unknown.
    pub is_other: bool,
}

impl ErrorGroup<'_> {
    /// Links and rules contain it, so it must never change.
    pub fn id(&self) -> u64 {
        let texts = [self.service, self.namespace, self.error, self.span_name];
        let sized = texts.map(|text| format!("{}:{text}", text.len())).concat();
        crate::id(&format!("{sized}{}{}", u8::from(self.is_other), self.host))
    }
}

/// The texts of a span about its error. An absent one is empty.
#[derive(Debug, Clone, Copy, Default)]
pub struct ErrorTexts<'a> {
    pub exception_type: &'a str,
    pub error_type: &'a str,
    pub http_status: &'a str,
    pub exception_message: &'a str,
    pub status_message: &'a str,
    pub error_message: &'a str,
    /// The [extract](Source::extract) of the stack trace.
    pub stack_trace: &'a str,
    /// The newest by default.
    pub version: GroupingVersion,
}

impl<'a> ErrorTexts<'a> {
    /// For each field in order: the places of its text, of which the first with a value counts.
    pub fn sources() -> [Vec<Source>; 7] {
        [
            vec![Source::Event("exception.type")],
            Source::of_span(&ERROR_TYPE),
            Source::of_span(&STATUS[..2]),
            vec![Source::Event("exception.message")],
            vec![Source::StatusMessage],
            Source::of_span(&ERROR_MESSAGE),
            vec![STACK_TRACE],
        ]
    }

    /// From the texts at [`ErrorTexts::sources`].
    pub fn new(texts: [&'a str; 7]) -> Self {
        let [
            exception_type,
            error_type,
            http_status,
            exception_message,
            status_message,
            error_message,
            stack_trace,
        ] = texts;
        Self {
            exception_type,
            error_type,
            http_status,
            exception_message,
            status_message,
            error_message,
            stack_trace,
            version: GroupingVersion::NEWEST,
        }
    }

    /// Whether the span has recorded an exception.
    pub fn is_thrown(&self) -> bool {
        !self.exception_type.is_empty() || !self.exception_message.is_empty()
    }

    /// Whether the texts say more than a response's status does.
    pub fn tells_reason(&self) -> bool {
        let has_type = Words::of(beginning(self.class(), TYPE_BYTES_MAX)).informative > 0;
        self.is_thrown() || has_type || Words::of(self.message()).informative > 0
    }

    /// [`ErrorTexts::headline`], then the root cause unless the headline has it, and the function if no message names anything.
    pub fn fingerprint(&self) -> String {
        let mut text = self.headline();
        let Digest { function, cause } = Digest::read(self.stack_trace);
        let (class, message) = cause.split_once(':').unwrap_or((cause, ""));
        let message = self.masked(message);
        // A wrapper that quotes its cause may have been cut short, or may mask it in another way.
        let is_quoted = || message.is_empty() || self.message().contains(cause[class.len() + 1..].trim());
        let is_told = match message.as_str() {
            "" => text.contains(class),
            message => text.contains(message) || (is_quoted() && text.contains(beginning(message, 40))),
        };
        if !is_told {
            let class = match self.version {
                GroupingVersion::V1 => beginning(class, TYPE_BYTES_MAX),
                version => &masked_type_in(class, version),
            };
            text = format!("{text}; caused by {}", joined(class, &message));
        }
        let is_bare = BARE_NULL_POINTERS.iter().any(|message| text.contains(message))
            || BARE_TYPES.iter().any(|class| text.ends_with(class));
        if is_bare && !function.is_empty() {
            text = format!("{text} in {function}");
        }
        text
    }

    /// The type and the message with `#` for its values, or the message alone if it names the type. Empty without either.
    ///
    /// Spans that pass an exception on have the same, with or without its stack trace.
    pub fn headline(&self) -> String {
        let class = self.class();
        // The conventions make the status the type of an error that is no exception.
        let is_http_error = (class.is_empty() || class == self.http_status)
            && self.http_status.parse().is_ok_and(|code: u16| code >= 400);
        let class = match is_http_error {
            true => format!("HTTP {}", self.http_status),
            false => masked_type_in(class, self.version),
        };
        let message = self.masked(without_type(self.message(), &class));
        joined(&class, &message)
    }

    fn masked(&self, message: &str) -> String {
        message_of_group("", message, self.version)
    }

    fn class(&self) -> &'a str {
        match self.exception_type {
            "" => self.error_type,
            thrown => thrown,
        }
    }

    fn message(&self) -> &'a str {
        most_informative(&[self.exception_message, self.status_message, self.error_message])
    }
}

fn joined(class: &str, message: &str) -> String {
    match message {
        "" => class.to_owned(),
        _ if message.contains(class) => message.to_owned(),
        _ => format!("{class}: {message}"),
    }
}

/// Python and Java begin a message with the type, with or without its module.
fn without_type<'m>(message: &'m str, class: &str) -> &'m str {
    let short = class.rsplit(['.', '\\', ':']).next().unwrap_or(class);
    let after = |name: &str| message.strip_prefix(name)?.strip_prefix(": ");
    after(class).or_else(|| after(short)).unwrap_or(message)
}

#[derive(Default)]
struct Words {
    informative: usize,
    fillers: usize,
}

impl Words {
    fn of(message: &str) -> Self {
        let plain = without_colours(beginning(message, MESSAGE_BYTES_MAX));
        let is_filler = |word: &&str| FILLERS.iter().any(|filler| filler.eq_ignore_ascii_case(word));
        // Codes such as `40P01` are no words.
        let words = plain.split(|c: char| !c.is_alphanumeric());
        let words = words.filter(|word| !word.is_ascii() || word.starts_with(char::is_alphabetic));
        let mut counts = Self::default();
        for word in words {
            match is_filler(&word) {
                true => counts.fillers += 1,
                false => counts.informative += 1,
            }
        }
        counts
    }
}

/// Whether a message gives a reason. `Internal Server Error` does not.
pub fn is_informative(message: &str) -> bool {
    let Words { informative, fillers } = Words::of(message);
    informative > usize::from(fillers >= VAGUE_FILLERS_MIN)
}

/// The first of the messages that gives a reason, or else the first that is not empty.
pub fn most_informative<'m>(messages: &[&'m str]) -> &'m str {
    let mut present = messages.iter().copied().filter(|message| !message.is_empty());
    let informative = present.clone().find(|message| is_informative(message));
    informative.or_else(|| present.next()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_has_its_type_and_its_most_informative_message() {
        let vague = "PostgreSQL error of type 'error' occurred (code: 40P01)";
        for (texts, expected) in [
            (["S3Error", "", "500", "no key a-17", "", ""], "S3Error: no key #"),
            (["S3Error", "", "", "", "S3Error: try 2", ""], "S3Error: try #"),
            (["db.Locked", "", "", "", "Locked: row 2", ""], "db.Locked: row #"),
            (
                ["KeyError", "", "", "'price'", "KeyError: 'price'", ""],
                "KeyError: 'price'",
            ),
            (["", "503", "503", "", "", ""], "HTTP 503"),
            (["", "", "200", "", "order 7 is gone", ""], "order # is gone"),
            (["", "", "200", "", "", ""], ""),
            (["", "", "", vague, "deadlock detected", ""], "deadlock detected"),
            (["", "", "", vague, "", ""], vague),
            (["", "", "", "EOF", "cannot load the profile", ""], "EOF"),
            (["", "", "", "", "Internal Server Error", "disk full"], "disk full"),
        ] {
            let texts = std::array::from_fn(|at| texts.get(at).copied().unwrap_or_default());
            assert_eq!(ErrorTexts::new(texts).fingerprint(), expected);
        }
    }

    #[test]
    fn the_name_of_a_status_is_no_reason() {
        let with_message = |message| ErrorTexts::new(["", "500", "500", "", message, "", ""]).tells_reason();
        assert_eq!(
            ["", "internal_error", "HTTP 500", "no coupon"].map(with_message),
            [false, false, false, true]
        );
    }
}
