//! Ownership of spans within a tenant: rows of different owners never fold into one span ([`crate::parts`]).
//!
//! A row's *owner* is the values of its resource's *owner keys*: those that its sender's grant fixes, and those by which the
//! tenant's views select. The receiver lists these keys in two extension fields of the `Resource` message, so folding needs no
//! settings. The fields are no attributes: queries, limits and redaction do not see them, and readers of OTLP skip them.
//!
//! Invariant: two rows are compared on the keys that either lists. So a row that was stored before the first view is protected
//! from later senders, and a sender that lists keys itself only keeps its own rows apart.

use hashbrown::HashSet;

use crate::otlp::edit::{Edit, edit_fields};
use crate::otlp::{self, members};
use crate::proto::{Malformed, write_bytes};

/// `repeated string` in `Resource`: the keys whose values the sender's grant has set.
pub const FIXED_KEYS_FIELD: u32 = 2046;
/// `repeated string` in `Resource`: the other owner keys.
pub const VIEW_KEYS_FIELD: u32 = 2047;
/// The instrumentation scope of an *outline*: a foreign span as a view shows it.
pub const OUTLINE_SCOPE: &str = "vivace.foreign";
/// The reason under which outlines are counted as rejected.
pub const OUTLINE_REASON: &str = "outline";

/// The owner of a row, compared with that of a span's main row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ownership {
    Different,
    /// The row lacks some owner keys and agrees in the others, and no grant has fixed those that it lacks. The resource of a log
    /// record often has only the service.
    Unstated,
    Same,
}

impl Ownership {
    /// Compares two `Resource` messages.
    pub fn of(row: &[u8], main: &[u8]) -> Self {
        let listed = |field| HashSet::from_iter(members(row, field).chain(members(main, field)).flatten());
        let (fixed, of_views) = (listed(FIXED_KEYS_FIELD), listed(VIEW_KEYS_FIELD));
        let stated = values(row, &of_views);
        if values(row, &fixed) != values(main, &fixed) {
            Self::Different
        } else if stated == values(main, &of_views) {
            Self::Same
        } else if stated == values(main, &stated.iter().map(|(key, _)| *key).collect()) {
            Self::Unstated
        } else {
            Self::Different
        }
    }
}

/// The attributes with these keys, by key. A repeated key keeps all its values in their order.
fn values<'a>(resource: &'a [u8], keys: &HashSet<&[u8]>) -> Vec<(&'a [u8], &'a [u8])> {
    let pairs = otlp::attributes(if keys.is_empty() { &[] } else { resource }, 1).flatten();
    let mut pairs = Vec::from_iter(pairs.filter(|(key, _)| keys.contains(*key)));
    pairs.sort_by_key(|(key, _)| *key);
    pairs
}

/// The `Resource` message in an entry of [`crate::SpanTable::resources`].
pub fn resource_message(blob: &[u8]) -> Result<&[u8], Malformed> {
    Ok(crate::table::read_owner(blob)?.0.unwrap_or_default())
}

/// Appends the owner keys to a `Resource` message.
pub fn list_keys<'k>(resource: &mut Vec<u8>, fixed: impl Iterator<Item = &'k String>, of_views: &[String]) {
    // The placeholder is recognised by its bytes, and gives way to a resource that has the keys.
    if resource != crate::table::STREAMED_RESOURCE {
        fixed.for_each(|key| write_bytes(resource, FIXED_KEYS_FIELD, key.as_bytes()));
        of_views
            .iter()
            .for_each(|key| write_bytes(resource, VIEW_KEYS_FIELD, key.as_bytes()));
    }
}

/// An OTLP request without its outlines, and their number; `None` if it has none. A stored outline would be a second span, of
/// whoever sent it.
pub fn without_outlines(request: &[u8]) -> Result<Option<(Vec<u8>, u64)>, Malformed> {
    let mut count = 0;
    let mut of_scope = |scope_spans| {
        let names = members(scope_spans, 1)
            .flatten()
            .flat_map(|scope| members(scope, 1).flatten());
        if names.last() != Some(OUTLINE_SCOPE.as_bytes()) {
            return Edit::Keep;
        }
        count += members(scope_spans, 2).count() as u64;
        Edit::Remove
    };
    let edited = edit_fields(request, |resource_spans| match resource_spans.number {
        1 => edit_fields(resource_spans.bytes()?, |entry| match entry.number {
            2 => entry.bytes().map(&mut of_scope),
            _ => Ok(Edit::Keep),
        })
        .map(Edit::from),
        _ => Ok(Edit::Keep),
    })?;
    Ok(edited.map(|request| (request, count)))
}

#[cfg(test)]
mod tests {
    use super::Ownership::{Different, Same, Unstated};
    use super::*;
    use crate::otlp::SpanParts;
    use crate::{SpanTable, Value};

    /// `a=1` is an attribute, `!a` a fixed key, and `?a` a key of a view.
    fn resource(text: &str) -> Vec<u8> {
        let mut out = Vec::new();
        for word in text.split_whitespace() {
            match (word.split_once('='), word.split_at(1)) {
                (Some((key, value)), _) => {
                    write_bytes(
                        &mut out,
                        1,
                        &crate::value::key_value(key.as_bytes(), &Value::String(value.into())),
                    );
                }
                (None, ("!", key)) => write_bytes(&mut out, FIXED_KEYS_FIELD, key.as_bytes()),
                (None, (_, key)) => write_bytes(&mut out, VIEW_KEYS_FIELD, key.as_bytes()),
            }
        }
        out
    }

    #[test]
    fn rows_are_compared_on_the_keys_that_either_lists() {
        for (row, main, expected) in [
            ("team=a", "team=b", Same),
            ("team=a pod=1 !team", "pod=2 team=a", Same),
            ("team=a !team", "team=b", Different),
            ("team=a", "team=A ?team", Different),
            ("team=a ?team", "", Different),
            ("team=a team=b ?team", "team=b team=a", Different),
            ("env=x team=a !env ?team", "env=x team=b", Different),
            ("env=x ?env ?team", "env=x team=b", Unstated),
            ("?team", "team=b !team ?team", Different),
        ] {
            assert_eq!(
                Ownership::of(&resource(row), &resource(main)),
                expected,
                "{row} / {main}"
            );
        }
    }

    #[test]
    fn a_streamed_span_takes_no_resource_that_a_grant_has_fixed() {
        for order in [[0, 1, 2], [1, 0, 2], [1, 2, 0]] {
            let (mut table, mut streamed) = (SpanTable::new(), crate::table::STREAMED_RESOURCE.to_vec());
            list_keys(&mut streamed, [].iter(), &["team".to_owned()]);
            let resources = [streamed, resource("team=a !team"), resource("team=b ?team")];
            let resources = resources.map(|message| table.intern_resource(Some(&message), b""));
            let scope = table.intern_scope(None, b"");
            for at in order {
                let (span_id, parent_span_id) = if at == 0 { ([2; 8], [1; 8]) } else { ([1; 8], [0; 8]) };
                let mut span = Vec::new();
                otlp::write_span(
                    &mut span,
                    &SpanParts {
                        span_id,
                        parent_span_id,
                        ..SpanParts::default()
                    },
                    |_| {},
                );
                table.append_distinct(resources[at], scope, &span).unwrap();
            }
            assert_eq!(
                table.resource(),
                order.map(|at| resources[if at == 0 { 2 } else { at }])
            );
        }
    }
}
