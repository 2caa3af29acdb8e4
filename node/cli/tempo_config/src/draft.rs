//! The settings under construction, and the [`Translator`] that copies keys into them.
//!
//! **Always holds:** the draft is valid after every change: a value that the node would refuse is not written, and its key
//! is unsupported. Tenants are written last, because a later change of the defaults is not checked against them.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use settings::NodeSettings;

use crate::conversion::Conversion;
use crate::keys::{Keys, Outcome, join, name_of};
use crate::{KeyTranslation, Target};

/// The folder of the files that the user fills with Tempo's secrets.
const SECRETS_FOLDER: &str = "/etc/vivace/secrets";
/// Each item of a refused list costs a check of the settings, whose lists are no longer than this.
pub(crate) const ITEMS_MAX: usize = 128;

/// One key of Tempo with a direct equivalent.
#[derive(Debug)]
pub(crate) struct Rule {
    pub key: &'static str,
    pub setting: &'static str,
    pub conversion: Conversion,
    /// A difference in meaning.
    pub remark: &'static str,
}

impl Rule {
    pub(crate) const fn new(key: &'static str, setting: &'static str, conversion: Conversion) -> Self {
        Self {
            key,
            setting,
            conversion,
            remark: "",
        }
    }

    pub(crate) const fn noting(self, remark: &'static str) -> Self {
        Self { remark, ..self }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Draft {
    shared: Value,
    /// Each tenant's part of the settings, so that checking it takes a time independent of the number of tenants.
    tenants: BTreeMap<String, Value>,
}

impl Draft {
    /// Writes `value` at `path` if the settings stay valid, and says whether it did.
    pub(crate) fn set(&mut self, path: &str, value: Value) -> bool {
        let tenant = match path.split('.').collect::<Vec<_>>()[..] {
            [_, "tenants", tenant, ..] => Some(tenant),
            _ => None,
        };
        let current = tenant.map_or(Some(&self.shared), |tenant| self.tenants.get(tenant));
        let mut part = current.cloned().unwrap_or_default();
        put(&mut part, path, value);
        let mut whole = self.shared.clone();
        merge(&mut whole, part.clone());
        let is_valid = serde_json::from_value::<NodeSettings>(whole).is_ok_and(|settings| settings.validate().is_ok());
        match tenant {
            _ if !is_valid => {}
            Some(tenant) => drop(self.tenants.insert(tenant.to_owned(), part)),
            None => self.shared = part,
        }
        is_valid
    }

    /// A value that does not belong to a tenant.
    pub(crate) fn get(&self, path: &str) -> Option<&Value> {
        get(&self.shared, path)
    }

    pub(crate) fn settings(&self) -> Value {
        let mut whole = self.shared.clone();
        for part in self.tenants.values() {
            merge(&mut whole, part.clone());
        }
        whole
    }
}

#[derive(Debug)]
pub(crate) struct Translator {
    pub keys: Keys,
    pub draft: Draft,
    pub target: Target,
    pub notes: Vec<String>,
}

impl Translator {
    pub(crate) fn new(keys: Keys, target: Target, notes: Vec<String>) -> Self {
        Self {
            keys,
            draft: Draft::default(),
            target,
            notes,
        }
    }

    /// Applies a rule whose key is relative to `key_section`, and whose setting to `setting_section`.
    pub(crate) fn apply(&mut self, rule: &Rule, key_section: &str, setting_section: &str) {
        let key = join(key_section, rule.key);
        let Some(value) = self.keys.value(&key) else { return };
        let (value, setting) = (value.clone(), join(setting_section, rule.setting));
        let mut outcome = self.convert(rule, &value, &setting);
        if let Some(items) = value
            .as_array()
            .filter(|_| outcome.verdict == KeyTranslation::Unsupported)
        {
            outcome = self.convert_some(rule, items, &setting).unwrap_or(outcome);
        }
        self.keys.judge(&key, outcome);
    }

    fn convert(&mut self, rule: &Rule, value: &Value, setting: &str) -> Outcome {
        match rule.conversion.apply(value) {
            Ok(converted) => self.set(setting, converted, rule.remark),
            Err(outcome) => outcome,
        }
    }

    /// Writes the items of a list that can be translated; `None` if there are none.
    fn convert_some(&mut self, rule: &Rule, items: &[Value], setting: &str) -> Option<Outcome> {
        let (mut kept, mut left_out) = (Vec::new(), Vec::new());
        for (number, item) in (1_usize..).zip(items.iter().take(ITEMS_MAX)) {
            kept.push(item.clone());
            if self.convert(rule, &json!(kept), setting).verdict != KeyTranslation::Translated {
                kept.pop();
                left_out.push(number.to_string());
            }
        }
        if items.len() > ITEMS_MAX {
            left_out.push(format!("all after {ITEMS_MAX}"));
        }
        let remark = format!(
            "these items cannot be translated, and are left out: {}",
            left_out.join(", ")
        );
        (!kept.is_empty()).then(|| Outcome {
            setting: setting.to_owned(),
            ..Outcome::unsupported(&remark)
        })
    }

    pub(crate) fn is_multitenant(&self) -> bool {
        self.draft.get("tenancy.multitenancy_enabled") == Some(&json!(true))
    }

    /// Writes a setting, and returns the outcome for the keys that it comes from.
    pub(crate) fn set(&mut self, setting: &str, value: Value, remark: &str) -> Outcome {
        match self.draft.set(setting, value) {
            true => Outcome::translated(setting, remark),
            false => Outcome {
                setting: setting.to_owned(),
                ..Outcome::unsupported("Vivace does not accept this value")
            },
        }
    }

    pub(crate) fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    /// Where the user has to put the secret that [`secret_file`] names.
    pub(crate) fn secret_remark(&self, name: &str) -> String {
        match self.target {
            Target::Settings => format!("put the value into {}", secret_file(name)),
            Target::Resources => format!(
                "put the value into the key {name} of the Secret {}",
                crate::resources::SECRET
            ),
        }
    }
}

pub(crate) fn secret_file(name: &str) -> String {
    format!("{SECRETS_FOLDER}/{name}")
}

pub(crate) fn get<'a>(tree: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.')
        .try_fold(tree, |section, segment| section.get(name_of(segment)))
}

pub(crate) fn put(tree: &mut Value, path: &str, value: Value) {
    let mut section = tree;
    for segment in path.split('.') {
        if !section.is_object() {
            *section = json!({});
        }
        section = &mut section[name_of(segment)];
    }
    *section = value;
}

/// Removes the value at `path`, and the sections that become empty.
pub(crate) fn take(tree: &mut Value, path: &str) -> Option<Value> {
    let members = tree.as_object_mut()?;
    let Some((first, rest)) = path.split_once('.') else {
        return members.remove(&name_of(path));
    };
    let section = members.get_mut(&name_of(first))?;
    let taken = take(section, rest);
    if *section == json!({}) {
        members.remove(&name_of(first));
    }
    taken
}

/// Mappings are merged, and everything else is replaced.
pub(crate) fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (name, value) in from {
                merge(into.entry(name).or_insert(Value::Null), value);
            }
        }
        (into, from) => *into = from,
    }
}
