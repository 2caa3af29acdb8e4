//! Compares specs, annotations and settings field by field, and judges each change by its class in [`super::classes`].
//!
//! **Always holds:** a change of a field without a class is reported as not judged. A sentence quotes only quantities and the
//! values of enums, because other text may spell a secret.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use settings::{ByteSize, Period};

use super::classes::{Change, Class, classes_of, is_section};
use super::{Effect, Finding};

/// The findings for two values of the section at `path`, such as `cluster` or `config.limits.defaults`.
pub(super) fn compare(path: &str, old: &Value, new: &Value) -> Vec<Finding> {
    let mut findings = Vec::new();
    visit(path, old, new, &mut findings);
    findings
}

/// The findings for the operator's annotations. Removing one commands nothing.
pub(super) fn of_annotations(old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (key, value) in new {
        if let Some((crds::GROUP, name)) = key.split_once('/') {
            let path = format!("annotations.{name}");
            visit(&path, &json!(old.get(key)), &json!(value), &mut findings);
        }
    }
    findings
}

fn visit(path: &str, old: &Value, new: &Value, findings: &mut Vec<Finding>) {
    if old == new {
        return;
    }
    let classes = classes_of(path);
    if !is_section(path) {
        judge(path, classes, old, new, findings);
    } else if old.is_array() || new.is_array() {
        for (old, new) in pairs(items(old), items(new)) {
            visit(path, old, new, findings);
        }
    } else if !classes.is_empty() && (old.is_null() || new.is_null()) {
        judge(path, classes, old, new, findings);
    } else {
        for name in fields_in_effect(path, old, new) {
            visit(&format!("{path}.{name}"), &old[name], &new[name], findings);
        }
    }
}

/// The names of a section's fields, or only that of its switch if the section is off before or after the edit.
fn fields_in_effect<'a>(path: &str, old: &'a Value, new: &'a Value) -> BTreeSet<&'a str> {
    let fields = [old, new].into_iter().filter_map(Value::as_object).flatten();
    let names = BTreeSet::from_iter(fields.map(|(name, _)| name.as_str()));
    let is_off = |name: &&str| {
        classes_of(&format!("{path}.{name}")).iter().any(|class| {
            matches!(class, Class::On(Change::SwitchedOff(on), ..) if text(&old[name]) != *on || text(&new[name]) != *on)
        })
    };
    let switch = names.iter().copied().find(is_off);
    switch.map_or(names, |switch| [switch].into())
}

/// Pairs the changed items of two lists by the field that identifies them. An item without a partner is paired with null.
fn pairs<'a>(old: &'a [Value], new: &'a [Value]) -> Vec<(&'a Value, &'a Value)> {
    let identity = |item: &'a Value| ["issuer", "name", "url"].into_iter().find_map(|key| item.get(key));
    let mut added = Vec::from_iter(new.iter().filter(|item| !old.contains(item)));
    let mut pairs = Vec::new();
    for item in old.iter().filter(|item| !new.contains(item)) {
        let partner = added.iter().position(|other| identity(other) == identity(item));
        pairs.push((item, partner.map_or(&Value::Null, |at| added.remove(at))));
    }
    pairs.extend(added.into_iter().map(|item| (&Value::Null, item)));
    pairs
}

fn judge(path: &str, classes: &[Class], old: &Value, new: &Value, findings: &mut Vec<Finding>) {
    let field = match path.split_once('.') {
        Some(("config", setting)) => format!("setting {setting}"),
        Some(("annotations", name)) => format!("annotation {name}"),
        Some((_, field)) => format!("spec.{field}"),
        None => "spec".to_owned(),
    };
    if classes.is_empty() {
        findings.push(Effect::Unjudged.of(format!("the preview has no rule for this change ({field})")));
    }
    for class in classes {
        let Class::On(change, effect, sentence) = *class else {
            continue;
        };
        if !has_happened(change, old, new) {
            continue;
        }
        let values = match change {
            Change::Lowered | Change::Raised | Change::Tightened | Change::Falls(_) => {
                format!(": {} to {}", text(old), text(new))
            }
            _ => String::new(),
        };
        findings.push(effect.of(format!("{sentence} ({field}{values})")));
    }
}

/// `old` and `new` differ.
fn has_happened(change: Change, old: &Value, new: &Value) -> bool {
    let lacks_any = |list: &Value, of: &Value| items(of).iter().any(|item| !items(list).contains(item));
    match change {
        Change::Any => true,
        Change::Removed => !is_empty(old) && is_empty(new),
        Change::Replaced => !is_empty(old),
        Change::Lowered => may_be_below(new, old),
        Change::Raised => may_be_below(old, new),
        Change::Tightened => !new.is_null() && may_be_below(new, old),
        Change::Becomes(value) => text(new) == value,
        Change::Leaves(value) | Change::SwitchedOff(value) => text(old) == value,
        Change::Falls(order) => {
            let rank = |value: &Value| order.iter().position(|name| *name == text(value));
            rank(new) < rank(old)
        }
        Change::GainsItem => lacks_any(old, new),
        Change::LosesItem => lacks_any(new, old),
        Change::Narrowed => !is_empty(new) && (is_empty(old) || lacks_any(new, old)),
    }
}

/// A value that is no quantity may be below any other, so that it is reported in both directions.
fn may_be_below(value: &Value, other: &Value) -> bool {
    quantity(value)
        .zip(quantity(other))
        .is_none_or(|(value, other)| value < other)
}

/// A number, or a size or duration as the nodes' settings write it.
fn quantity(value: &Value) -> Option<f64> {
    match value {
        Value::String(text) => {
            let seconds = text.parse::<Period>().ok().map(|period| period.0.as_secs_f64());
            seconds.or_else(|| json!(text.parse::<ByteSize>().ok()?.0).as_f64())
        }
        other => other.as_f64(),
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || *value == "" || value.as_array().is_some_and(Vec::is_empty)
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "unset".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
