//! The built-in rules: finds credentials and card numbers in a text, through any layers of JSON and URL encoding.
//!
//! ```text
//! text ─► screen ─┬► JSON strings ─► by their key, or unescaped ─────────► the same again
//!                 └► the rest ─┬► credentials, commands, sql, tokens; or cards
//!                              └► without backslashes, or without %XX ──► the same again
//! ```
//! One search finds the credentials of all rules, and says which rules cover each ([`RuleSet`]). [`names`] decides which names
//! denote a secret, and [`values`] decides which of their values are one. [`attributes`] applies both to the keys of attributes.
//!
//! Invariants:
//! - A secret lies within one JSON string or is a whole number, and never splits an escape. So valid JSON stays valid, and all
//!   other bytes stay as they were sent.
//! - A secret in a header or a URL belongs to the rule for that place, whatever its shape. So a user who switches that rule off
//!   sees it.
//! - The time is linear in the length of the text.

pub(crate) mod attributes;
mod cards;
mod commands;
mod credentials;
mod escapes;
#[cfg(test)]
mod generated;
mod names;
pub(crate) mod screen;
mod sql;
#[cfg(test)]
mod tests;
mod tokens;
mod trigrams;
mod values;
mod words;

use std::cmp::Reverse;
use std::ops::Range;

use regex::bytes::Regex;
use settings::redaction::NamedRule;

use self::commands::{Source, Word};
use self::credentials::Document;
use self::escapes::{Decoded, Encoding};
use self::screen::Hints;

/// Layers of encoding. Each costs one more pass over the text.
const DEPTH_MAX: usize = 8;
/// No shorter text has a card number, or a token that needs no name.
pub(crate) const CARD_BYTES_MIN: usize = 13;

/// A set of built-in rules.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RuleSet(u8);

impl RuleSet {
    pub(crate) const HEADER: Self = Self::of(NamedRule::HeaderCredentials);
    pub(crate) const URL: Self = Self::of(NamedRule::UrlCredentials);
    pub(crate) const ATTRIBUTE: Self = Self::of(NamedRule::AttributeCredentials);
    pub(crate) const COMMAND: Self = Self::of(NamedRule::CommandCredentials);
    pub(crate) const TOKEN: Self = Self::of(NamedRule::KnownTokens);
    pub(crate) const CARD: Self = Self::of(NamedRule::CardNumbers);
    /// The rules that find credentials in texts.
    pub(crate) const IN_TEXTS: Self = Self::HEADER.with(Self::URL).with(Self::COMMAND).with(Self::TOKEN);
    /// The rules that take whole attributes.
    pub(crate) const BY_KEY: Self = Self::HEADER.with(Self::ATTRIBUTE);

    pub(crate) const fn of(rule: NamedRule) -> Self {
        Self(1 << rule as u8)
    }

    pub(crate) const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Of two rules that find the same secret, the one with the lower rank covers it.
    fn rank(self) -> u8 {
        match self {
            Self::TOKEN => 2,
            Self::COMMAND => 1,
            _ => 0,
        }
    }
}

/// A pattern that every text with a card number matches, in any encoding.
pub(crate) fn card_prefilter() -> &'static Regex {
    &cards::PREFILTER
}

fn compile(pattern: &str) -> Regex {
    Regex::new(&format!("(?i-u){pattern}")).expect("the built-in patterns are valid")
}

/// The place of a secret in a text.
#[derive(Debug)]
pub(crate) struct Secret {
    pub(crate) range: Range<usize>,
    /// The built-in rules that cover it.
    pub(crate) rules: RuleSet,
    /// Whether it is a number in JSON, whose replacement needs quotes.
    is_number: bool,
    /// The encodings around it, the innermost first.
    encodings: Vec<Encoding>,
}

impl From<Range<usize>> for Secret {
    fn from(range: Range<usize>) -> Self {
        Self::new(range, RuleSet::default())
    }
}

impl Secret {
    fn new(range: Range<usize>, rules: RuleSet) -> Self {
        Self {
            range,
            rules,
            is_number: false,
            encodings: Vec::new(),
        }
    }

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

/// What a search looks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Credentials,
    Cards,
}

impl Target {
    fn hints(self, text: &[u8]) -> Hints {
        match self {
            Self::Credentials => screen::hints(text),
            Self::Cards if text.len() >= CARD_BYTES_MIN && cards::PREFILTER.is_match(text) => Hints::ENCODED,
            Self::Cards => Hints::NONE,
        }
    }
}

/// The secrets in a text, ascending and disjoint. They include the `known` ones, which the text's place has revealed.
pub(crate) fn find(target: Target, text: &[u8], known: Vec<Secret>) -> Vec<Secret> {
    find_by_hints(target, text, target.hints(text), known)
}

/// [`find`] for the credentials in the value of the attribute at `path`, including those that only a statement has.
pub(crate) fn credentials_at(path: &[u8], text: &[u8], argument: Option<Secret>) -> Vec<Secret> {
    let hints = screen::hints(text);
    let mut known = attributes::in_statement(path, text, hints);
    known.extend(argument);
    find_by_hints(Target::Credentials, text, hints, known)
}

fn find_by_hints(target: Target, text: &[u8], hints: Hints, known: Vec<Secret>) -> Vec<Secret> {
    let mut found = Layer::search(target, text, hints, 0);
    found.extend(known);
    found.retain(|secret| !begins_in_replacement(text, secret.range.start));
    if found.is_empty() {
        return found;
    }
    // Several layers may each see a piece of one secret. The deepest knows best how to replace it.
    found.sort_by_key(|secret| (secret.range.start, Reverse(secret.encodings.len()), secret.rules.rank()));
    found.dedup_by(|next, first| {
        if next.range.start >= first.range.end {
            return false;
        }
        let is_preferred = next.rules.rank() < first.rules.rank();
        if is_preferred && next.range.start == first.range.start && next.range.end >= first.range.end {
            first.rules = next.rules;
        } else if is_preferred || next.range.end > first.range.end {
            first.rules = first.rules.with(next.rules);
        }
        first.range.end = first.range.end.max(next.range.end);
        true
    });
    found
}

/// Whether a place is in the default replacement. The text after it may look like a longer value than the one that it replaced.
fn begins_in_replacement(text: &[u8], at: usize) -> bool {
    [at, at.saturating_sub(1)]
        .iter()
        .any(|start| text[*start..].starts_with(b"[redacted]"))
}

fn is_json(text: &[u8]) -> bool {
    matches!(text.trim_ascii_start(), [b'{' | b'[' | b'"', ..])
}

/// The search in a text from which `depth` encodings are removed.
struct Layer<'t> {
    target: Target,
    document: Document<'t>,
    depth: usize,
    found: Vec<Secret>,
}

impl<'t> Layer<'t> {
    fn search(target: Target, text: &'t [u8], hints: Hints, depth: usize) -> Vec<Secret> {
        if depth > DEPTH_MAX || hints == Hints::NONE {
            return Vec::new();
        }
        let mut layer = Self {
            target,
            document: Document::new(text),
            depth,
            found: Vec::new(),
        };
        layer.in_and_around_strings(hints);
        // Columns in double quotes look like the strings of JSON, so this search needs the whole text.
        if hints.has(Hints::SQL) && !is_json(text) {
            let literals = sql::inserted(text).into_iter();
            layer
                .found
                .extend(literals.map(|range| Secret::new(range, RuleSet::COMMAND)));
        }
        layer.found
    }

    fn strings(&self) -> impl Iterator<Item = Range<usize>> + use<'t> {
        let target = self.target;
        escapes::json_strings(self.document.text, move |key| {
            key.len() >= CARD_BYTES_MIN && target.hints(key) != Hints::NONE
        })
    }

    fn in_and_around_strings(&mut self, hints: Hints) {
        let (text, reads_names) = (self.document.text, hints.has(Hints::PAIR));
        // A key with a space is a string of its own, so the name of a part's first number may stand before the part.
        let target = self.target;
        let hints_of = |part: &[u8]| {
            let mut hints = target.hints(part);
            hints.add_if(Hints::PAIR, reads_names && part.trim_ascii_start().starts_with(b":"));
            hints
        };
        let (mut done, mut name, mut is_in_list, mut previous) = (0, None, false, 0..0);
        for string in self.strings() {
            let outside = done..string.start - 1;
            let before = text[outside.clone()].trim_ascii();
            if reads_names && !(is_in_list && before == b",") {
                is_in_list = before.ends_with(b"[");
                name = match before.strip_prefix(b",").map(<[u8]>::trim_ascii_start) {
                    Some(br#""value":"#) => credentials::listed_name(&text[previous]),
                    _ if before.starts_with(b":") => credentials::member_name(&text[previous.start..outside.end]),
                    _ => credentials::member_name(before),
                };
            }
            self.outside_strings(outside.clone(), hints_of(&text[outside]));
            done = text.len().min(string.end + 1);
            previous = string.clone();
            if name.is_some() || self.target.hints(&text[string.clone()]) != Hints::NONE {
                let decoded = Encoding::Json.decode(text, string);
                let whole = name
                    .and_then(|(name, rules)| Some(Secret::new(credentials::in_member(name, &decoded.text)?, rules)));
                self.add_decoded(&decoded, whole);
            }
        }
        if done == 0 {
            return self.outside_strings(0..text.len(), hints);
        }
        self.outside_strings(done..text.len(), hints_of(&text[done..]));
        if hints.has(Hints::COMMAND) {
            self.in_lists();
        }
    }

    /// Reads each list of strings as a command: `["login", "--password", "…"]`.
    fn in_lists(&mut self) {
        let text = self.document.text;
        let mut end = 0;
        let mut words = self.strings().map(|string| {
            let gap = &text[std::mem::replace(&mut end, string.end)..string.start - 1];
            Word {
                text: &text[string.clone()],
                at: string.start,
                starts_command: gap.trim_ascii_end() != b"\",",
            }
        });
        commands::find(&mut words, Source::Unknown, &mut |word, place| {
            self.found.push(Secret {
                encodings: vec![Encoding::Json],
                ..Secret::new(word.at + place.start..word.at + place.end, RuleSet::COMMAND)
            });
        });
    }

    fn outside_strings(&mut self, part: Range<usize>, hints: Hints) {
        if hints == Hints::NONE {
            return;
        }
        let (all, text) = (self.document.text, &self.document.text[part.clone()]);
        let mut found = Vec::new();
        let mut add = |hint, rules, search: &dyn Fn() -> Vec<Range<usize>>| {
            let ranges = hints.has(hint).then(search).into_iter().flatten();
            found.extend(ranges.map(|range| (part.start + range.start..part.start + range.end, rules)));
        };
        if self.target == Target::Cards {
            add(Hints::ENCODED, RuleSet::CARD, &|| cards::find(text));
        }
        add(Hints::ADDRESS, RuleSet::URL, &|| {
            credentials::in_addresses(text).collect()
        });
        add(Hints::SCHEME, RuleSet::HEADER, &|| {
            credentials::after_schemes(text).collect()
        });
        add(Hints::COMMAND, RuleSet::COMMAND, &|| {
            commands::in_text(text, Source::Unknown)
        });
        add(Hints::SQL, RuleSet::COMMAND, &|| {
            sql::after_keywords(&self.document, part.clone())
        });
        add(Hints::TOKEN, RuleSet::TOKEN, &|| tokens::find(text));
        if hints.has(Hints::PAIR) {
            found.extend(self.document.in_pairs(part.clone()));
        }
        self.found.extend(found.into_iter().map(|(range, rules)| {
            let number = escapes::json_number(all, range.clone());
            Secret {
                is_number: number.is_some(),
                ..Secret::new(number.unwrap_or(range), rules)
            }
        }));
        let unescaped = text.contains(&b'\\').then(|| Encoding::Json.decode(all, part.clone()));
        if let Some(unescaped) = unescaped.filter(Decoded::had_escapes) {
            return self.add_decoded(&unescaped, None);
        }
        // Searching for a byte is many times faster than splitting the text.
        if !text.contains(&b'%') && !text.contains(&b'+') {
            return;
        }
        for value in escapes::url_values(all, part) {
            let decoded = Encoding::Url.decode(all, value);
            if decoded.had_escapes() {
                self.add_decoded(&decoded, None);
            }
        }
    }

    /// Adds the `known` secret of a decoded part, or else those that a search finds.
    fn add_decoded(&mut self, decoded: &Decoded, known: Option<Secret>) {
        let search = || {
            Layer::search(
                self.target,
                &decoded.text,
                self.target.hints(&decoded.text),
                self.depth + 1,
            )
        };
        for mut secret in known.map_or_else(search, |secret| vec![secret]) {
            secret.range = decoded.source(secret.range.start)..decoded.source(secret.range.end);
            secret.encodings.push(decoded.encoding);
            self.found.push(secret);
        }
    }
}
