//! The built-in rules: finds credentials and card numbers in a text, through any layers of JSON and URL encoding.
//!
//! ```text
//! text ─► prefilter ─┬► JSON strings ─► by their key, or unescaped ─────────► the same again
//!                    └► the rest ─┬► credentials, cards
//!                                 └► without backslashes, or without %XX ──► the same again
//! ```
//! Invariant: a secret lies within one JSON string or is a whole number, and never splits an escape. So valid JSON stays valid,
//! and all other bytes stay as they were sent.

mod cards;
mod credentials;
mod escapes;
pub(crate) mod screen;
#[cfg(test)]
mod tests;

use std::ops::Range;

use regex::bytes::Regex;
use settings::redaction::NamedRule;

use self::escapes::{Decoded, Encoding};

/// The ends of the names of headers that carry a credential.
const HEADERS: [&str; 9] = [
    "authorization",
    "cookie",
    "api-key",
    "api_key",
    "apikey",
    "-token",
    "_token",
    "-secret",
    "_secret",
];
/// Layers of encoding. Each costs one more pass over the text.
const DEPTH_MAX: usize = 8;

/// A rule's label, and the patterns of its keys.
pub(crate) fn definition(rule: NamedRule) -> (&'static str, Vec<String>) {
    match rule {
        NamedRule::HeaderCredentials => {
            let keys = HEADERS
                .iter()
                .flat_map(|end| [format!("*header*.*{end}"), format!("*metadata.*{end}")]);
            ("header-credentials", keys.collect())
        }
        NamedRule::UrlCredentials => ("url-credentials", Vec::new()),
        NamedRule::CardNumbers => ("card-numbers", Vec::new()),
    }
}

/// A pattern that every text with a secret matches in any encoding, and the length of the shortest such text.
pub(crate) fn prefilter(rule: NamedRule) -> (&'static Regex, usize) {
    match rule {
        NamedRule::HeaderCredentials => (&credentials::HEADER_PREFILTER, 8),
        NamedRule::UrlCredentials => (&credentials::URL_PREFILTER, 5),
        NamedRule::CardNumbers => (&cards::PREFILTER, 13),
    }
}

fn compile(pattern: &str) -> Regex {
    Regex::new(&format!("(?i-u){pattern}")).expect("the built-in patterns are valid")
}

/// The place of a secret in a text.
#[derive(Debug)]
pub(crate) struct Secret {
    pub(crate) range: Range<usize>,
    /// Whether it is a number in JSON, whose replacement needs quotes.
    is_number: bool,
    /// The encodings around it, the innermost first.
    encodings: Vec<Encoding>,
}

impl From<Range<usize>> for Secret {
    fn from(range: Range<usize>) -> Self {
        Self {
            range,
            is_number: false,
            encodings: Vec::new(),
        }
    }
}

impl Secret {
    /// A replacement as it has to be written in this place.
    pub(crate) fn encode(&self, mut text: Vec<u8>) -> Vec<u8> {
        if self.is_number {
            text = [b"\"", &Encoding::Json.encode(&text)[..], b"\""].concat();
        }
        self.encodings
            .iter()
            .fold(text, |text, encoding| encoding.encode(&text))
    }
}

/// The secrets in a text, ascending and disjoint.
pub(crate) fn find(rule: NamedRule, text: &[u8]) -> Vec<Secret> {
    let mut found = Layer::search(rule, text, 0);
    // Several layers may each see a piece of one secret. The deepest knows best how to replace it.
    found.sort_by_key(|secret| (secret.range.start, std::cmp::Reverse(secret.encodings.len())));
    found.dedup_by(|next, first| {
        let overlaps = next.range.start < first.range.end;
        if overlaps {
            first.range.end = first.range.end.max(next.range.end);
        }
        overlaps
    });
    found
}

/// The search in a text from which `depth` encodings are removed.
struct Layer<'t> {
    rule: NamedRule,
    text: &'t [u8],
    depth: usize,
    found: Vec<Secret>,
}

impl<'t> Layer<'t> {
    fn search(rule: NamedRule, text: &'t [u8], depth: usize) -> Vec<Secret> {
        let mut layer = Self {
            rule,
            text,
            depth,
            found: Vec::new(),
        };
        if depth > DEPTH_MAX || !layer.may_match(text) {
            return layer.found;
        }
        let (mut done, mut name, mut is_in_list) = (0, None, false);
        let may_hold_card = |key: &[u8]| rule == NamedRule::CardNumbers && cards::PREFILTER.is_match(key);
        for string in escapes::json_strings(text, may_hold_card) {
            let before = text[done..string.start - 1].trim_ascii();
            if !(is_in_list && before == b",") {
                (name, is_in_list) = (credentials::member_name(rule, before), before.ends_with(b"["));
            }
            layer.outside_strings(done..string.start - 1);
            done = text.len().min(string.end + 1);
            if name.is_some() || layer.may_match(&text[string.clone()]) {
                let decoded = Encoding::Json.decode(text, string);
                let whole = name.and_then(|name| credentials::in_member(name, &decoded.text));
                layer.add_decoded(&decoded, whole);
            }
        }
        layer.outside_strings(done..text.len());
        layer.found
    }

    fn may_match(&self, text: &[u8]) -> bool {
        let (prefilter, bytes_min) = prefilter(self.rule);
        text.len() >= bytes_min && prefilter.is_match(text)
    }

    fn outside_strings(&mut self, part: Range<usize>) {
        let (all, text) = (self.text, &self.text[part.clone()]);
        if !self.may_match(text) {
            return;
        }
        let found = match self.rule {
            NamedRule::CardNumbers => cards::find(text),
            rule => credentials::find(rule, text),
        };
        self.found.extend(found.into_iter().map(|range| {
            let range = part.start + range.start..part.start + range.end;
            let number = escapes::json_number(all, range.clone());
            Secret {
                is_number: number.is_some(),
                ..number.unwrap_or(range).into()
            }
        }));
        let unescaped = text.contains(&b'\\').then(|| Encoding::Json.decode(all, part.clone()));
        if let Some(unescaped) = unescaped.filter(Decoded::had_escapes) {
            return self.add_decoded(&unescaped, None);
        }
        for value in escapes::url_values(all, part) {
            let decoded = Encoding::Url.decode(all, value);
            if decoded.had_escapes() {
                self.add_decoded(&decoded, None);
            }
        }
    }

    /// Adds the `known` secret of a decoded part, or else those that a search finds.
    fn add_decoded(&mut self, decoded: &Decoded, known: Option<Range<usize>>) {
        let search = || Layer::search(self.rule, &decoded.text, self.depth + 1);
        for mut secret in known.map_or_else(search, |range| vec![range.into()]) {
            secret.range = decoded.source(secret.range.start)..decoded.source(secret.range.end);
            secret.encodings.push(decoded.encoding);
            self.found.push(secret);
        }
    }
}
