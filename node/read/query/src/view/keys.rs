//! Reads a key of `hide`, or the `attribute` of a `redact` rule, in every way that its author may have meant.
//!
//! The text as it is written always counts, because `event.name` and `a, b` are valid keys too. Further readings only add to it.

use conventions::llm_messages;
use model::key_pattern::KeyPattern;

use crate::field::{Intrinsic, scope_from_word};

/// The largest edit distance at which a name stands for one of `llm:`.
const TYPOS_MAX: usize = 2;
/// The characters between several keys in one text.
const SEPARATORS: [char; 4] = [',', ';', '|', '\n'];

/// The attributes that a written key names.
#[derive(Debug)]
pub struct WrittenKey {
    pub patterns: Vec<KeyPattern>,
    /// The reason why the key may not protect what was meant.
    pub warning: Option<String>,
}

impl WrittenKey {
    /// Why a key cannot protect what its author meant: it is an expression, or names only fields that are no attributes.
    pub fn refusal(written: &str) -> Option<&'static str> {
        let text = written.trim();
        let has_anchor = text.starts_with('^') || text.ends_with('$');
        if has_anchor
            || text.starts_with(".*")
            || ["\\", ".+", "(?", "attributes["].iter().any(|sign| text.contains(sign))
        {
            return Some(
                "is an expression, but a key is expected, in which only * has a meaning: use a key such as user.id or *password*",
            );
        }
        let mut members = text
            .split(SEPARATORS)
            .map(str::trim)
            .filter(|member| !member.is_empty())
            .peekable();
        (members.peek().is_some() && members.all(is_no_attribute))
            .then_some("is no attribute: names and status messages need a rule of redact with a pattern")
    }

    pub fn new(written: &str) -> Self {
        let mut key = Self {
            patterns: vec![KeyPattern::new(written)],
            warning: None,
        };
        for member in written.split(SEPARATORS) {
            // A space separates keys with dots, but is a part of `first name`.
            let words = Vec::from_iter(member.split_whitespace().filter(|word| *word != "-"));
            if words.iter().all(|word| word.contains(['.', ':'])) {
                words.iter().for_each(|word| key.read(word));
                continue;
            }
            if words.len() > 1 && !member.contains('"') {
                key.warning =
                    Some("is read as one key with a space: put it in double quotes if that is meant".to_owned());
            }
            key.read(member.trim());
        }
        let is_syntax = |character: char| "^$\\(){}?+=".contains(character) || character.is_control();
        if written.trim().contains(is_syntax) || written.starts_with(".*") || written.contains("attributes[") {
            key.warning = Some("is read as a key, in which only * has a meaning, and not as an expression".to_owned());
        }
        key
    }

    fn add(&mut self, pattern: KeyPattern) {
        if !self.patterns.contains(&pattern) {
            self.patterns.push(pattern);
        }
    }

    fn read(&mut self, text: &str) {
        let unquoted = |text: &str| text.trim_matches(['"', '\'', '`', '[', ']']).to_ascii_lowercase();
        let text = unquoted(text);
        if text.is_empty() {
            return;
        }
        self.add(KeyPattern::new(&text));
        self.read_intrinsic(&text);
        let field = ["parent.", "root."]
            .into_iter()
            .find_map(|span| text.strip_prefix(span))
            .or(text.strip_prefix("request.").filter(|rest| rest.starts_with("span.")));
        let Some((word, key)) = field.unwrap_or(&text).split_once(['.', ':']) else {
            return;
        };
        let key = KeyPattern::new(&unquoted(key.strip_prefix("attributes.").unwrap_or(key)));
        match scope_from_word(if word == "scope" { "instrumentation" } else { word }) {
            Some(scope) => self.add(key.within(scope)),
            None if matches!(word, "" | "attributes") => self.add(key),
            None => {}
        }
    }

    /// `text` is in lower case.
    fn read_intrinsic(&mut self, text: &str) {
        if !text.contains(':') && !matches!(text, "statusmessage" | "llm.messages") {
            return;
        }
        let names = Intrinsic::ALL
            .iter()
            .filter_map(|which| Some((which.scoped()?, which.attribute_keys())));
        let names = names
            .filter(|(_, keys)| !keys.is_empty())
            .chain([(llm_messages::NAME, &[llm_messages::NAME][..])]);
        let (pattern, mut is_known) = (KeyPattern::new(text), false);
        for (name, keys) in names {
            let typos = strsim::levenshtein(text, &name.to_ascii_lowercase());
            let is_named = typos == 0 || (text.contains('*') && pattern.matches(name.as_bytes()));
            if is_named || typos <= TYPOS_MAX {
                keys.iter().for_each(|key| self.add(KeyPattern::new(key)));
                self.warning = self
                    .warning
                    .take()
                    .or((!is_named).then(|| format!("is read as {name}")));
                is_known = true;
            }
        }
        let word = text.split(':').next().unwrap_or_default();
        if !is_known && (matches!(word, "llm" | "trace" | "statusmessage") || scope_from_word(word).is_some()) {
            self.warning =
                Some("is no attribute: names and status messages need a rule of redact with a pattern".to_owned());
        }
    }
}

/// Whether a text names an intrinsic, known or not, that no attribute stands behind.
fn is_no_attribute(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let mut names = Intrinsic::ALL.iter().filter_map(|which| which.scoped());
    let is_intrinsic = text == "statusmessage"
        || text.starts_with("llm:")
        || text.starts_with("trace:")
        || names.any(|name| name.eq_ignore_ascii_case(&text));
    let mut key = WrittenKey {
        patterns: Vec::new(),
        warning: None,
    };
    key.read_intrinsic(&text);
    is_intrinsic && key.patterns.is_empty() && !text.contains(char::is_whitespace)
}
