//! The leaf keys of the input under the paths of a `tempo.yaml`, each with its outcome.
//!
//! A path is dotted, and a dot within a name is escaped ([`segment`]). Per-tenant overrides are below `tenants`, and Helm
//! values that are not part of Tempo's configuration are below `chart`.
//!
//! **Always holds:** a key that was added yields exactly one line of the report, even if it is replaced or discarded.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::Error;
use crate::report::{KeyTranslation, Line};

/// Each leaf holds a copy of its path, so this bounds the memory.
pub(crate) const PATH_BYTES_MAX: usize = 512;
/// YAML reads an unquoted `{secret}` as a mapping, whose keys the report must not list.
const SECRET_ENDINGS: [&str; 5] = ["password", "_key", "_token", "_secret", "credentials"];

/// A scalar, a list or an empty mapping, and its path in its file.
#[derive(Debug)]
pub(crate) struct Leaf {
    pub path: String,
    pub value: Value,
}

#[derive(Debug, Clone)]
pub(crate) struct Outcome {
    pub verdict: KeyTranslation,
    pub setting: String,
    pub remark: String,
}

#[derive(Debug)]
struct Key {
    /// Its name in the report. `None` for a default of Tempo or of a chart.
    origin: Option<String>,
    value: Value,
    outcome: Option<Outcome>,
}

#[derive(Debug, Default)]
pub(crate) struct Keys {
    by_path: BTreeMap<String, Key>,
    /// Keys without effect in Tempo, which lookups do not find.
    discarded: Vec<Key>,
}

impl Outcome {
    pub(crate) fn translated(setting: &str, remark: &str) -> Self {
        Self {
            verdict: KeyTranslation::Translated,
            setting: setting.to_owned(),
            remark: remark.to_owned(),
        }
    }

    pub(crate) fn unnecessary(remark: &str) -> Self {
        Self {
            verdict: KeyTranslation::Unnecessary,
            ..Self::translated("", remark)
        }
    }

    pub(crate) fn unsupported(remark: &str) -> Self {
        Self {
            verdict: KeyTranslation::Unsupported,
            ..Self::translated("", remark)
        }
    }
}

impl Keys {
    /// Adds a key, which replaces an earlier one at `path` unless it is null.
    pub(crate) fn add(&mut self, origin: String, path: String, value: Value) {
        if value.is_null() && self.by_path.contains_key(&path) {
            return self.add_judged(origin, Outcome::unnecessary("has no value"));
        }
        let outcome = Some(Outcome::unnecessary(&format!("{} replaces it", shown(&origin))));
        let replaced = self.by_path.insert(
            path,
            Key {
                origin: Some(origin),
                value,
                outcome: None,
            },
        );
        self.discarded.extend(replaced.map(|key| Key { outcome, ..key }));
    }

    /// Adds a key that is only reported.
    pub(crate) fn add_judged(&mut self, origin: String, outcome: Outcome) {
        self.discarded.push(Key {
            origin: Some(origin),
            value: Value::Null,
            outcome: Some(outcome),
        });
    }

    /// Adds a default of Tempo or of a chart, unless the input has a value for that key.
    pub(crate) fn imply(&mut self, path: &str, value: Value) {
        let key = self.by_path.entry(path.to_owned()).or_insert(Key {
            origin: None,
            value: Value::Null,
            outcome: None,
        });
        if key.value.is_null() {
            key.value = value;
        }
    }

    /// The value at `path`, unless it is absent or null.
    pub(crate) fn value(&self, path: &str) -> Option<&Value> {
        self.by_path
            .get(path)
            .map(|key| &key.value)
            .filter(|value| !value.is_null())
    }

    /// The text at `path`, unless it is empty.
    pub(crate) fn text(&self, path: &str) -> Option<&str> {
        self.value(path)?.as_str().filter(|text| !text.is_empty())
    }

    pub(crate) fn is_true(&self, path: &str) -> bool {
        self.value(path).and_then(crate::conversion::flag) == Some(true)
    }

    /// The paths of `section` itself and of the keys below it.
    pub(crate) fn within(&self, section: &str) -> Vec<String> {
        let own = self.by_path.get_key_value(section);
        // `/` follows `.` in ASCII.
        let below = self.by_path.range(format!("{section}.")..format!("{section}/"));
        own.into_iter().chain(below).map(|(path, _)| path.clone()).collect()
    }

    pub(crate) fn has(&self, section: &str) -> bool {
        !self.within(section).is_empty()
    }

    /// The escaped names directly below `section`.
    pub(crate) fn children(&self, section: &str) -> BTreeSet<String> {
        let paths = self.within(section);
        let names = paths.iter().filter_map(|path| below(path, section)?.split('.').next());
        names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
    }

    pub(crate) fn paths(&self) -> Vec<String> {
        self.by_path.keys().cloned().collect()
    }

    /// The paths of the keys that have no outcome yet.
    pub(crate) fn pending(&self) -> Vec<String> {
        let pending = self.by_path.iter().filter(|(_, key)| key.outcome.is_none());
        pending.map(|(path, _)| path.clone()).collect()
    }

    pub(crate) fn judge(&mut self, path: &str, outcome: Outcome) {
        if let Some(key) = self.by_path.get_mut(path) {
            key.outcome = Some(outcome);
        }
    }

    /// Judges those keys within `section` that have no outcome yet.
    pub(crate) fn judge_rest(&mut self, section: &str, outcome: &Outcome) {
        for path in self.within(section) {
            if let Some(key) = self.by_path.get_mut(&path) {
                key.outcome.get_or_insert_with(|| outcome.clone());
            }
        }
    }

    pub(crate) fn discard(&mut self, section: &str, reason: &str) {
        for path in self.within(section) {
            let outcome = Some(Outcome::unnecessary(reason));
            self.discarded
                .extend(self.by_path.remove(&path).map(|key| Key { outcome, ..key }));
        }
    }

    pub(crate) fn outcomes_mut(&mut self) -> impl Iterator<Item = &mut Outcome> {
        self.by_path.values_mut().filter_map(|key| key.outcome.as_mut())
    }

    pub(crate) fn into_lines(self) -> Vec<Line> {
        let keys = self.by_path.into_values().chain(self.discarded);
        let mut lines: Vec<Line> = keys.filter_map(Key::into_line).collect();
        lines.sort();
        lines
    }
}

impl Key {
    fn into_line(self) -> Option<Line> {
        let outcome = self
            .outcome
            .unwrap_or_else(|| Outcome::unsupported("Vivace does not know this key"));
        Some(Line {
            verdict: outcome.verdict,
            key: shown(&self.origin?),
            setting: shown(&outcome.setting),
            remark: outcome.remark,
        })
    }
}

/// The leaves of a mapping. A list is one leaf, except for the receivers of remote write, which are numbered.
pub(crate) fn leaves(document: &Value, file: &'static str) -> Result<Vec<Leaf>, Error> {
    let mut found = Vec::new();
    let mut unvisited = members("", document);
    while let Some((path, value)) = unvisited.pop() {
        if path.len() > PATH_BYTES_MAX {
            return Err(Error::KeyTooLong { file });
        }
        let inner = members(&path, value);
        if inner.is_empty() {
            found.push(Leaf {
                path,
                value: value.clone(),
            });
        }
        unvisited.extend(inner);
    }
    found.reverse();
    Ok(found)
}

fn members<'a>(path: &str, value: &'a Value) -> Vec<(String, &'a Value)> {
    let name = path.rsplit('.').next().unwrap_or_default().to_ascii_lowercase();
    let is_secret = SECRET_ENDINGS.iter().any(|ending| name.ends_with(ending)) && !may_be_tenant(path);
    match value {
        Value::Object(members) if !is_secret => members
            .iter()
            .map(|(name, member)| (join(path, &segment(name)), member))
            .collect(),
        Value::Array(items) if name == "remote_write" => {
            let numbered = items.iter().enumerate();
            numbered
                .map(|(index, item)| (format!("{path}.{index}"), item))
                .collect()
        }
        _ => Vec::new(),
    }
}

fn may_be_tenant(path: &str) -> bool {
    path.rsplit_once('.')
        .is_some_and(|(section, _)| section.ends_with("overrides"))
}

/// A name as one segment of a path.
pub(crate) fn segment(name: &str) -> String {
    match name {
        "" => "%".to_owned(),
        _ => name.replace('%', "%25").replace('.', "%2E"),
    }
}

/// The inverse of [`segment`].
pub(crate) fn name_of(segment: &str) -> String {
    match segment {
        "%" => String::new(),
        _ => segment.replace("%2E", ".").replace("%25", "%"),
    }
}

pub(crate) fn join(section: &str, rest: &str) -> String {
    let dot = if section.is_empty() || rest.is_empty() { "" } else { "." };
    format!("{section}{dot}{rest}")
}

/// The rest of `path` if it is `section` or lies below it.
pub(crate) fn below<'a>(path: &'a str, section: &str) -> Option<&'a str> {
    match path.strip_prefix(section)? {
        "" => Some(""),
        rest => rest.strip_prefix('.'),
    }
}

/// A path for the report. It ends at the first unusual character, because `{password:secret}` is one key in YAML.
fn shown(path: &str) -> String {
    let text = name_of(path);
    let is_usual = |character: char| character.is_ascii_alphanumeric() || "_-./*>$!'()".contains(character);
    match text.split_once(|character| !is_usual(character)) {
        Some((start, _)) => format!("{start}..."),
        None => text,
    }
}
