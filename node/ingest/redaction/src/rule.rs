//! A compiled rule, and the redaction of one text.

use aws_lc_rs::hmac;
use model::key_pattern::KeyPattern;
use query::view::WrittenKey;
use regex::bytes::{Regex, RegexBuilder};
use settings::RedactRule;
use settings::redaction::HASH;

use crate::hash::{HASH_BYTES, begins_with_hash, hash};
use crate::named::attributes::SecretKey;
use crate::named::{self, RuleSet, Secret, Target};

/// The memory of one compiled pattern.
const PATTERN_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Drop,
    Hash,
    Replace(String),
}

#[derive(Debug, Clone)]
pub(crate) struct Rule {
    pub(crate) label: String,
    /// The attributes whose whole value is redacted.
    pub(crate) keys: Vec<KeyPattern>,
    /// The pattern as it is written, and as it was before YAML changed it.
    pub(crate) patterns: Vec<Pattern>,
    /// The built-in rule that this is, if any.
    pub(crate) named: RuleSet,
    pub(crate) action: Action,
    /// Whether spans are refused without the key. Not so for the spelling `with: Hash`.
    pub(crate) needs_key: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    pub(crate) regex: Regex,
    /// The length of the shortest match; never 0.
    pub(crate) bytes_min: usize,
    /// The groups whose names begin with `secret`.
    secrets: Vec<usize>,
    /// Whether `regex` is only the prefilter of the search for card numbers.
    is_for_cards: bool,
}

impl Rule {
    /// `at` is the rule's position in its list.
    ///
    /// Errors: the problem of the pattern, which is not quoted, because it may spell a secret.
    pub(crate) fn new(at: usize, written: &RedactRule) -> Result<Self, String> {
        let (label, keys, pattern) = match (written.named, &written.attribute) {
            (Some(named), _) => (named.name().to_owned(), Vec::new(), None),
            (None, Some(key)) => (key.clone(), vec![key.clone()], None),
            (None, None) => (format!("pattern-{at}"), Vec::new(), written.pattern.clone()),
        };
        let named = written.named.map(RuleSet::of).unwrap_or_default();
        let mut patterns = Vec::from_iter((named == RuleSet::CARD).then(Pattern::for_cards));
        if let Some(pattern) = pattern {
            patterns.push(Pattern::new(&pattern)?);
            let meant =
                Some(pattern.trim_matches(['\r', '\n']).replace('\x08', r"\b")).filter(|meant| *meant != pattern);
            patterns.extend(meant.and_then(|meant| Pattern::new(&meant).ok()));
        }
        Ok(Self {
            label: written.name.clone().unwrap_or(label),
            keys: keys.iter().flat_map(|key| WrittenKey::new(key).patterns).collect(),
            patterns,
            named,
            needs_key: written.with == HASH,
            action: match written.with.as_str() {
                _ if written.drops() => Action::Drop,
                _ if written.hashes() => Action::Hash,
                text => Action::Replace(text.to_owned()),
            },
        })
    }

    /// Whether the rule may redact a part of a text.
    pub(crate) fn reads_texts(&self) -> bool {
        !self.patterns.is_empty() || self.named.overlaps(RuleSet::IN_TEXTS)
    }

    /// Whether the rule is a built-in one that may take the whole value of the attribute `key`.
    pub(crate) fn takes_by_name(&self, key: &[u8]) -> bool {
        SecretKey::of(key, key).is_some_and(|key| key.rules().overlaps(self.named))
    }
}

impl Pattern {
    fn for_cards() -> Self {
        Self {
            regex: named::card_prefilter().clone(),
            bytes_min: named::CARD_BYTES_MIN,
            secrets: Vec::new(),
            is_for_cards: true,
        }
    }

    fn new(written: &str) -> Result<Self, String> {
        let text = query::translate_pattern(written);
        let parsed = regex_syntax::Parser::new().parse(&text).map_err(|error| match error {
            regex_syntax::Error::Parse(error) => error.kind().to_string(),
            regex_syntax::Error::Translate(error) => error.kind().to_string(),
            _ => "is not a regular expression".to_owned(),
        })?;
        let bytes_min = parsed.properties().minimum_len().filter(|bytes| *bytes > 0);
        let bytes_min = bytes_min.ok_or("must match at least one character")?;
        let mut builder = RegexBuilder::new(&text);
        let regex = builder.dot_matches_new_line(true).size_limit(PATTERN_BYTES_MAX).build();
        let regex = regex.map_err(|_| "is too large: use smaller repetitions")?;
        let names = regex.capture_names().enumerate();
        let secrets =
            names.filter_map(|(group, name)| name?.to_ascii_lowercase().starts_with("secret").then_some(group));
        Ok(Self {
            secrets: secrets.collect(),
            regex,
            bytes_min,
            is_for_cards: false,
        })
    }

    /// The secrets in a text, ascending.
    fn find(&self, text: &[u8], mut each: impl FnMut(Secret)) {
        if self.is_for_cards {
            return named::find(Target::Cards, text, Vec::new()).into_iter().for_each(each);
        }
        let mut from = 0;
        while let Some(found) = self.regex.find_at(text, from) {
            from = found.end();
            if self.secrets.is_empty() {
                each(found.range().into());
            } else if let Some(groups) = self.regex.captures_at(text, found.start()) {
                self.secrets
                    .iter()
                    .filter_map(|group| groups.get(*group))
                    .for_each(|secret| each(secret.range().into()));
            }
        }
    }
}

/// The text without the matches of `rules`; `None` if that changes nothing. `on_hit` gets the position of a rule for each match.
///
/// All rules see the original text. Of overlapping matches, the earlier one is redacted and then the rest of the other.
pub(crate) fn redact_text<'r>(
    rules: impl IntoIterator<Item = &'r Rule>,
    key: Option<&hmac::Key>,
    text: &[u8],
    on_hit: impl FnMut(usize),
) -> Option<Vec<u8>> {
    let credentials = named::find(Target::Credentials, text, Vec::new());
    redact_found(rules, key, text, credentials, on_hit)
}

/// [`redact_text`] for a text whose `credentials` are known. The first rule that covers one redacts it.
pub(crate) fn redact_found<'r>(
    rules: impl IntoIterator<Item = &'r Rule>,
    key: Option<&hmac::Key>,
    text: &[u8],
    mut credentials: Vec<Secret>,
    mut on_hit: impl FnMut(usize),
) -> Option<Vec<u8>> {
    // A hash counts as a match of no rule, which is kept.
    let hashes = (0..text.len()).filter(|at| text[*at] == b'h' && begins_with_hash(&text[*at..]));
    let mut matches = Vec::from_iter(hashes.map(|at| (Secret::from(at..at + HASH_BYTES), None)));
    for (at, rule) in rules.into_iter().enumerate() {
        let covered = credentials.extract_if(.., |secret| secret.rules.overlaps(rule.named));
        matches.extend(covered.map(|found| (found, Some((at, &rule.action)))));
        for pattern in rule.patterns.iter().filter(|pattern| pattern.bytes_min <= text.len()) {
            pattern.find(text, |found| matches.push((found, Some((at, &rule.action)))));
        }
    }
    matches.sort_by_key(|(found, _)| (found.range.start, std::cmp::Reverse(found.range.end)));
    let (mut out, mut done) = (Vec::with_capacity(text.len()), 0);
    for (found, rule) in matches {
        let start = found.range.start.max(done);
        let Some(secret) = text.get(start..found.range.end).filter(|secret| !secret.is_empty()) else {
            continue;
        };
        out.extend_from_slice(&text[done..start]);
        let before = out.len();
        match rule.map(|(_, action)| action) {
            None => out.extend_from_slice(secret),
            Some(Action::Drop) => out.extend(found.encode(Vec::new())),
            Some(Action::Hash) => out.extend(found.encode(hash(key, secret))),
            Some(Action::Replace(with)) => out.extend(found.encode(with.clone().into_bytes())),
        }
        rule.into_iter()
            .filter(|_| out[before..] != *secret)
            .for_each(|(at, _)| on_hit(at));
        done = found.range.end;
    }
    out.extend_from_slice(&text[done..]);
    (out != text).then_some(out)
}
