//! Finds the secrets that the key of an attribute reveals: whole values by their name, and the arguments of commands.

use model::proto::{Field, Fields};
use model::value::field;

use super::commands::{self, Source, Word};
use super::credentials::in_member;
use super::names::Name;
use super::screen::Hints;
use super::values::{is_measurement, is_path, is_placeholder, is_secret};
use super::words::{ends_in, is_among};
use super::{RuleSet, Secret, is_json};
use crate::request::contents;

/// The key of an attribute or of a map's entry that denotes a secret.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SecretKey {
    name: Name,
    /// Whether the key says that the value is a header. Then an ambiguous name such as `token` has only one meaning.
    is_header: bool,
    is_directory: bool,
}

impl SecretKey {
    /// `path` is `key`, after the keys of the maps around it.
    pub(crate) fn of(path: &[u8], key: &[u8]) -> Option<Self> {
        let by_name = Name::of(path).or_else(|| Name::of(key).filter(|_| key.len() < path.len()));
        let by_name = by_name.filter(|name| *name != Name::Parameter);
        let is_cookie = is_below_cookies(path);
        let name = if is_cookie { Name::Token } else { by_name? };
        Some(Self {
            name,
            is_header: is_cookie || is_header(path),
            is_directory: key.ends_with(b"PWD") && !key.ends_with(b"_PWD"),
        })
    }

    pub(crate) fn rules(self) -> RuleSet {
        match self.is_header || matches!(self.name, Name::Authorization | Name::Cookie) {
            true => RuleSet::HEADER,
            false => RuleSet::ATTRIBUTE,
        }
    }

    /// Whether an `AnyValue` message is a secret, or a list with one. The entries of a map are judged by their own keys.
    pub(crate) fn has_secret(self, value: &[u8]) -> bool {
        let items = contents(value, field::ARRAY).flat_map(|list| contents(list, 1));
        std::iter::once(value).chain(items).any(|value| {
            let mut fields = Fields::new(value);
            std::iter::from_fn(|| fields.next_field().ok()?).any(|entry| match (entry.number, entry.value) {
                (field::STRING | field::BYTES, Field::Bytes(text)) => self.is_secret_text(text),
                (field::INT, Field::Varint(number)) => is_secret(self.name, number.to_string().as_bytes()),
                // Some senders have only one type of number.
                (field::DOUBLE, Field::Fixed64(bits)) if matches!(self.name, Name::Password | Name::Pin) => {
                    let number = f64::from_bits(bits);
                    number.fract() == 0.0 && is_secret(self.name, number.to_string().as_bytes())
                }
                (field::KV_LIST, _) => self.is_header && matches!(self.name, Name::Authorization | Name::Cookie),
                _ => false,
            })
        })
    }

    fn is_secret_text(self, text: &[u8]) -> bool {
        match self.name {
            _ if self.is_directory && is_path(text) => false,
            Name::Authorization | Name::Cookie | Name::Ambiguous if self.is_header => {
                !is_placeholder(text) && !is_measurement(text)
            }
            name => in_member(name, text).is_some(),
        }
    }
}

/// Whether a key is that of an HTTP header, or of gRPC's metadata or trailers.
fn is_header(path: &[u8]) -> bool {
    let parents = &path[..path.iter().rposition(|byte| *byte == b'.').unwrap_or(0)];
    let has = |word: &[u8]| parents.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word));
    has(b"header") || has(b"trailer") || has(b"metadata")
}

/// Whether a key is that of one cookie, such as `http.request.header.cookie.sid`, and not that of a cookie's property.
pub(super) fn is_below_cookies(path: &[u8]) -> bool {
    let properties = [
        "name",
        "names",
        "domain",
        "path",
        "count",
        "size",
        "length",
        "expires",
        "max_age",
        "same_site",
        "samesite",
        "consent",
    ];
    let mut segments = path.rsplit(|byte| *byte == b'.');
    let last = segments.next().unwrap_or_default();
    // The name of a cookie may have a dot: `connect.sid`.
    let mut parents = segments.take(2);
    parents.any(|parent| is_among(parent, &["cookie", "cookies", "set-cookie", "set_cookie"]))
        && !is_among(last, &properties)
}

/// The secrets in the items of an `AnyValue` message that is an array, read as the words of a command. Each comes with its item.
pub(crate) fn in_arguments<'a>(path: &[u8], value: &'a [u8]) -> Vec<(&'a [u8], Secret)> {
    let items = contents(value, field::ARRAY).flat_map(|list| contents(list, 1));
    let mut texts = items.flat_map(|item| contents(item, field::STRING)).peekable();
    if texts.peek().is_none() {
        return Vec::new();
    }
    let mut words = texts.enumerate().map(|(at, text)| Word {
        text,
        at,
        starts_command: at == 0,
    });
    let mut found = Vec::new();
    commands::find(&mut words, source(path), &mut |word, place| {
        found.push((word.text, Secret::new(place, RuleSet::COMMAND)));
    });
    found
}

/// The secrets in a text that are known only because its key says that it is a statement.
pub(super) fn in_statement(path: &[u8], text: &[u8], hints: Hints) -> Vec<Secret> {
    if source(path) != Source::Statement || !hints.has(Hints::COMMAND) || is_json(text) {
        return Vec::new();
    }
    let found = commands::in_text(text, Source::Statement).into_iter();
    Vec::from_iter(found.map(|range| Secret::new(range, RuleSet::COMMAND)))
}

fn source(path: &[u8]) -> Source {
    let keys = [
        "db.statement",
        "db.query.text",
        "redis.command",
        "redis.raw_command",
        "redis.args",
    ];
    if ends_in(path, &keys) {
        Source::Statement
    } else {
        Source::Unknown
    }
}
