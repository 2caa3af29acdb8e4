//! Redaction: drops, hashes or replaces secrets in an OTLP request before it is stored.
//!
//! ```
//! let rules = settings::parse("limits: {defaults: {redact: [{named: card-numbers, with: '[card]'}]}}").unwrap();
//! let redactor = redaction::Redactor::new(&rules.limits.defaults.redact, redaction::Keys::default()).unwrap();
//! assert_eq!(redactor.text("paid with 4111 1111 1111 1111"), "paid with [card]");
//! ```
//! A [`Redactor`] holds one tenant's compiled rules. It edits requests ([`request`]), and rewrites queries so that a plain value
//! finds its hash ([`search`]). [`with_resource`] sets the attributes that a sender's grant fixes.
//!
//! Invariants:
//! - the result depends only on the rules, the key and the input, so a resent span equals its first copy;
//! - a hash is never redacted again, so an export can be imported.
//!
//! Out of scope: reading the key's file, and refusing spans without it (`context`).

#[doc(hidden)]
pub mod fuzzing;
mod hash;
mod named;
mod refusals;
mod request;
mod rule;
mod search;
mod warnings;

#[cfg(test)]
mod tests;

use regex::bytes::{RegexSet, RegexSetBuilder};
use settings::{NodeSettings, Problem, RedactRule};

pub use self::hash::Keys;
use self::named::RuleSet;
pub use self::refusals::{ineffective, ineffective_hide, refusals};
pub use self::request::{EditError, Hit, with_resource};
use self::rule::{Action, Rule};
pub use self::search::{Purpose, Rewritten, rewrite, without_secrets};
pub use self::warnings::warnings;

/// One tenant's rules.
#[derive(Debug, Clone)]
pub struct Redactor {
    rules: Vec<Rule>,
    /// The patterns of all rules, which rule out most texts in one pass.
    patterns: RegexSet,
    /// No pattern matches a shorter text.
    text_bytes_min: usize,
    /// The built-in rules among them.
    named: RuleSet,
    /// Whether all rules are built-in ones for credentials, so that [`named::screen`] rules out whole attributes.
    screens_attributes: bool,
    keys: Keys,
}

impl Redactor {
    /// Errors: the problem of the first invalid pattern.
    pub fn new(written: &[RedactRule], keys: Keys) -> Result<Self, String> {
        let rules = written.iter().enumerate().map(|(at, rule)| Rule::new(at, rule));
        let rules = rules.collect::<Result<Vec<_>, _>>()?;
        let patterns = || rules.iter().flat_map(|rule| &rule.patterns);
        let mut set = RegexSetBuilder::new(patterns().map(|pattern| pattern.regex.as_str()));
        // Each pattern is within the limit by itself.
        let set = set.dot_matches_new_line(true).size_limit(usize::MAX);
        let is_credentials = |rule: &Rule| rule.named.overlaps(RuleSet::IN_TEXTS.with(RuleSet::BY_KEY));
        Ok(Self {
            named: rules.iter().fold(RuleSet::default(), |all, rule| all.with(rule.named)),
            screens_attributes: rules.iter().all(is_credentials),
            patterns: set.build().map_err(|error| error.to_string())?,
            text_bytes_min: patterns().map(|pattern| pattern.bytes_min).min().unwrap_or(usize::MAX),
            rules,
            keys,
        })
    }

    /// The rules' labels, in the order of [`Hit::rule`].
    pub fn labels(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().map(|rule| rule.label.as_str())
    }

    /// Whether any rule needs the key.
    pub fn hashes(&self) -> bool {
        self.rules.iter().any(|rule| rule.action == Action::Hash)
    }

    /// Whether a rule needs the key, and there is none.
    pub fn lacks_key(&self) -> bool {
        self.keys.is_empty() && self.rules.iter().any(|rule| rule.needs_key)
    }

    /// A text as it is stored in a span's name.
    pub fn text(&self, text: &str) -> String {
        let redacted = rule::redact_text(&self.rules, self.keys.current(), text.as_bytes(), |_| {});
        redacted.map_or_else(|| text.to_owned(), |text| String::from_utf8_lossy(&text).into_owned())
    }
}

/// The problems of the settings that the crate `settings` cannot find: in the patterns of `redact`, and in the filters and claims
/// of grants.
pub fn problems(settings: &NodeSettings) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut add = |field, message: Option<String>| problems.extend(message.map(|message| Problem { field, message }));
    for (section, rules) in settings.limits.redact_lists() {
        for (at, rule) in rules.iter().enumerate() {
            add(format!("{section}.redact[{at}].pattern"), Rule::new(at, rule).err());
        }
    }
    for (at, grant) in settings.access.iter().flat_map(|access| &access.grants).enumerate() {
        for (field, message) in grant_problems(grant) {
            add(format!("access.grants.{at}.{field}"), Some(message));
        }
    }
    problems
}

/// The fields of a grant whose filter or claim is invalid, each with the reason.
pub fn grant_problems(grant: &settings::Grant) -> Vec<(&'static str, String)> {
    use query::view::{names_claim, split_at_claim, with_claims};
    let mut problems = Vec::new();
    let spans = grant
        .spans
        .iter()
        .filter(|text| *text != settings::access::NO_VALUE)
        .map(|text| ("spans", text));
    for (field, text) in spans.chain(grant.resource.values().map(|text| ("resource", text))) {
        let problem = match field {
            _ if names_claim(text) && grant.jwt.is_none() => {
                Some("names a claim, which only a grant with jwt has".to_owned())
            }
            "spans" => with_claims(text, |_| Vec::new()).err().map(|error| error.to_string()),
            _ => (names_claim(text) && split_at_claim(text).is_none())
                .then(|| "a value may have one {claim.NAME}".to_owned()),
        };
        problems.extend(problem.map(|problem| (field, problem)));
    }
    problems
}
