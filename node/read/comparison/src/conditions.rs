//! TraceQL conditions for the spans behind a name in facts or counts.
//!
//! Such a name is not always the one that was sent:
//! - facts cut a text at 256 bytes;
//! - counts and `span:operation` have an empty text in place of a longer one;
//! - both fold excess names into patterns with `{id}` or `{other}`, which a route may also contain literally.
//!
//! Invariant: a condition finds every span that the name may stand for, and is wider where no exact one exists. It can be an
//! operand of `&&` without brackets.

use conventions::{ID, OTHER};
use query::regex_literal;
use query::value::Static;

use crate::facts::TEXT_BYTES_MAX;

pub const SERVICE: &str = "resource.service.name";
const OPERATION: &str = "span:operation";
const OPERATION_PATTERN: &str = "span:operationPattern";
const CHAR_BYTES_MAX: usize = 4;

/// The conjunction of the conditions that are present.
pub fn all_of(conditions: impl IntoIterator<Item = Option<String>>) -> String {
    let present = Vec::from_iter(conditions.into_iter().flatten());
    match present.is_empty() {
        true => "true".to_owned(),
        false => present.join(" && "),
    }
}

/// The disjunction of at least one condition.
pub fn any_of(conditions: impl IntoIterator<Item = String>) -> String {
    // In TraceQL, `&&` and `||` have the same precedence.
    let operand = |condition: &String| match condition.contains("&&") {
        true => format!("({condition})"),
        false => condition.clone(),
    };
    match Vec::from_iter(conditions).as_slice() {
        [only] => only.clone(),
        several => format!("({})", Vec::from_iter(several.iter().map(operand)).join(" || ")),
    }
}

pub fn equals(field: &str, text: &str) -> String {
    format!("{field} = {}", Static::str(text))
}

/// Counts have an empty text for this attribute: it is absent, empty, too long or no text. Takes a regular expression.
pub fn is_unnamed(field: &str) -> String {
    let long_chars_min = TEXT_BYTES_MAX / CHAR_BYTES_MAX + 1;
    format!(r#"(!({field} > "") || {field} =~ ".{{{long_chars_min},}}")"#)
}

/// The spans in which one of these resource attributes has the value, or in which none has a name if the value is empty.
pub fn resource_condition(keys: &[&str], value: &str) -> String {
    let fields = keys.iter().map(|key| format!("resource.{key}"));
    match value {
        "" => all_of(fields.map(|field| Some(is_unnamed(&field)))),
        _ => any_of(fields.map(|field| equals(&field, value))),
    }
}

/// The spans that counts label with this value, which comes from the first of these resource attributes that has a name. Takes a
/// regular expression for each key but the last.
pub fn first_is(keys: &[&str], value: &str) -> String {
    match value {
        "" => resource_condition(keys, value),
        _ => first_meets(keys, &|field| equals(field, value)),
    }
}

/// The spans in which the first of these resource attributes that has a name meets a condition.
pub fn first_meets(keys: &[&str], condition: &dyn Fn(&str) -> String) -> String {
    let Some((first, later)) = keys.split_first() else {
        return "false".to_owned();
    };
    let field = format!("resource.{first}");
    let otherwise = (!later.is_empty()).then(|| format!("{} && {}", first_meets(later, condition), is_unnamed(&field)));
    any_of([condition(&field)].into_iter().chain(otherwise))
}

/// The spans of a service. `None` for an empty name, which may stand for any.
pub fn service_is(name: &str) -> Option<String> {
    (!name.is_empty()).then(|| text_is(SERVICE, name))
}

/// The spans whose parent is of a service. `None` as for [`service_is`].
pub(crate) fn parent_service_is(name: &str) -> Option<String> {
    (!name.is_empty()).then(|| text_is(&format!("parent.{SERVICE}"), name))
}

/// The spans that are counted under an operation. `None` for an empty name, which may stand for any.
pub fn operation_is(name: &str) -> Option<String> {
    if name.is_empty() {
        return None;
    }
    let fields = [OPERATION]
        .into_iter()
        .chain(name.contains(ID).then_some(OPERATION_PATTERN));
    let by_operation = fields.map(|field| match name.strip_suffix(OTHER) {
        Some(prefix) => starts_with(field, prefix),
        None => equals(field, name),
    });
    // A span with a longer name has no operation, and facts then have the beginning of that name.
    let by_name = (name.len() > TEXT_BYTES_MAX || may_be_truncated(name)).then(|| text_is("name", name));
    Some(any_of(by_operation.chain(by_name)))
}

/// The spans that have this name in facts.
pub fn name_is(name: &str) -> String {
    match pattern_prefix(name) {
        None => text_is("name", name),
        Some(prefix) if name.ends_with(OTHER) => starts_with("name", prefix),
        // TraceQL has the pattern only of a span's operation, which is not its name if that is long or a proxy's.
        Some(prefix) => any_of([
            equals("name", name),
            equals(OPERATION_PATTERN, name),
            format!("{OPERATION} != name && {}", starts_with("name", prefix)),
        ]),
    }
}

/// A wider condition for a name or a pattern in any field. It needs neither classification nor a regular expression, so a query
/// may have many.
pub fn may_be(field: &str, name: &str) -> String {
    let Some(prefix) = pattern_prefix(name).or(may_be_truncated(name).then_some(name)) else {
        return equals(field, name);
    };
    let from = format!("{field} >= {}", Static::str(prefix));
    let until = first_text_after(prefix).map(|end| format!("{field} < {}", Static::str(&end)));
    all_of([Some(from), until])
}

/// The text with which all names of a pattern begin; `None` if the name cannot be a pattern.
fn pattern_prefix(name: &str) -> Option<&str> {
    let before_id = name.split_once(ID).map(|(prefix, _)| prefix);
    before_id.or(name.strip_suffix(OTHER))
}

/// A cut falls between characters, so it may leave a few bytes less than the limit.
pub fn may_be_truncated(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && text.len() + CHAR_BYTES_MAX > TEXT_BYTES_MAX
}

fn text_is(field: &str, text: &str) -> String {
    match may_be_truncated(text) {
        true => starts_with(field, text),
        false => equals(field, text),
    }
}

fn starts_with(field: &str, prefix: &str) -> String {
    format!("{field} =~ {}", Static::str(&format!("{}.*", regex_literal(prefix))))
}

/// The least text that sorts after all that begin with `prefix`, if there is one.
fn first_text_after(prefix: &str) -> Option<String> {
    let mut text = prefix.trim_end_matches(char::MAX).to_owned();
    let last = text.pop()?;
    text.push((last..=char::MAX).nth(1)?);
    Some(text)
}
