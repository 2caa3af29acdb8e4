//! CEL validation rules of the resources' schemas.
//!
//! Owns [`rule`] and [`rules`], and CEL fragments for what CEL has no built-in. Invariant: every
//! rule has a message that says how to correct the field, a reason, and the path of the field it is about; the tests of
//! this crate check each rule with one accepted and one refused object.

use kube::core::{Reason, Rule};
use serde_json::Value;

/// A value is malformed or out of bounds.
pub(crate) const INVALID: Reason = Reason::FieldValueInvalid;
/// A value is well formed, but not allowed here.
pub(crate) const FORBIDDEN: Reason = Reason::FieldValueForbidden;
/// A required field is missing.
pub(crate) const REQUIRED: Reason = Reason::FieldValueRequired;

/// One rule. `field` is the path of the field relative to the rule's object (`.replicas`).
pub(crate) fn rule(reason: Reason, field: &str, message: &str, expression: impl Into<String>) -> Rule {
    Rule::new(expression).message(message).reason(reason).field_path(field)
}

/// CEL for whether a rule of [`ratcheted`] has a stored object, and for that object.
pub(crate) const HAS_STORED: &str = "oldSelf.hasValue()";
pub(crate) const STORED: &str = "oldSelf.value()";

/// A rule that refuses a fault only if the stored object lacks it, so that a resource from before the rule can still be edited.
/// `has_fault` gives the CEL for an object.
pub(crate) fn ratcheted(reason: Reason, field: &str, message: &str, has_fault: impl Fn(&str) -> String) -> Rule {
    let expression = format!("!({}) || ({HAS_STORED} && {})", has_fault("self"), has_fault(STORED));
    rule(reason, field, message, expression).optional_old_self(true)
}

/// The rules in the form in which the schema holds them.
pub(crate) fn rules(rules: impl IntoIterator<Item = Rule>) -> Value {
    let rules: Vec<Rule> = rules.into_iter().collect();
    serde_json::to_value(rules).expect("rules are text")
}

/// CEL for whether every part of `path` below `root` is present.
pub(crate) fn present(root: &str, path: &str) -> String {
    let mut present = Vec::new();
    let mut at = root.to_owned();
    for part in path.split('.') {
        at = format!("{at}.{part}");
        present.push(format!("has({at})"));
    }
    present.join(" && ")
}

/// CEL for the value at `path` below `root`, or `default` where any part of the path is absent.
pub(crate) fn value(root: &str, path: &str, default: &str) -> String {
    format!("({} ? {root}.{path} : {default})", present(root, path))
}

/// A rule that makes a field immutable; `absent` is the CEL value for "not set". The rule is placed above the field's
/// section, so that it also applies when the section is added or removed.
pub(crate) fn immutable(path: &str, absent: &str, message: &str) -> Rule {
    let (new, old) = (value("self", path, absent), value("oldSelf", path, absent));
    rule(FORBIDDEN, &format!(".{path}"), message, format!("{new} == {old}"))
}

/// CEL for the seconds in a [`crate::Period`]: CEL's own durations know no unit above hours.
pub(crate) fn seconds(field: &str) -> String {
    let units = [
        ('y', 31_536_000),
        ('w', 604_800),
        ('d', 86_400),
        ('h', 3_600),
        ('m', 60),
        ('s', 1),
    ];
    // The leading zero stands for a unit that is absent.
    let terms =
        units.map(|(unit, seconds)| format!("int('0' + {field}.find('[0-9]+{unit}').find('[0-9]+')) * {seconds}"));
    terms.join(" + ")
}
