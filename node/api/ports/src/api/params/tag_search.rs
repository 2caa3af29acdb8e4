//! Translates the older form of Tempo's search, which has tags instead of a query, into TraceQL.

use std::collections::HashSet;

use backend::api_error::ApiError;
use query::field::Field;
use query::value::Static;

use super::{Params, excerpt, refuse};

/// Parameter names that are never treated as tags in a search without `q` and `tags`.
const RESERVED: [&str; 11] = [
    "tags",
    "q",
    "minDuration",
    "maxDuration",
    "limit",
    "start",
    "end",
    "spss",
    "since",
    "cursor",
    "explain",
];

/// Translates a search by `tags=k=v k2=v2` and durations into TraceQL. Each tag may match any span of the trace, as a
/// case-insensitive substring.
pub(super) fn legacy_query(
    params: &Params,
    tags: Option<&str>,
    (min, max): (Option<u64>, Option<u64>),
) -> Result<String, ApiError> {
    let is_given = |name| params.get(name).is_some_and(|seconds| seconds != "0");
    let pairs = match (tags, &params.tags) {
        (Some(tags), _) => logfmt(tags)?,
        (None, Some(tags)) => tags.clone(),
        // Early Grafana versions sent each tag as a separate parameter, and no time range.
        (None, None) if is_given("start") || is_given("end") => Vec::new(),
        (None, None) => params
            .pairs
            .iter()
            .filter(|(name, value)| !RESERVED.contains(&name.as_str()) && !value.is_empty())
            .cloned()
            .collect(),
    };
    let mut filters: Vec<String> = pairs.iter().map(|(key, value)| tag_filter(key, value)).collect();
    filters.extend(min.map(|nanos| format!("{{ traceDuration >= {nanos}ns }}")));
    filters.extend(max.map(|nanos| format!("{{ traceDuration <= {nanos}ns }}")));
    Ok(if filters.is_empty() {
        "{ }".to_owned()
    } else {
        filters.join(" && ")
    })
}

fn tag_filter(key: &str, value: &str) -> String {
    let mut pattern = format!("(?i).*{}.*", query::regex_literal(value));
    // Clients put `C:\temp\new` between quotes without escaping it, so these characters also match their escapes.
    for (character, either) in [('\n', r"(\n|\\n)"), ('\r', r"(\r|\\r)"), ('\t', r"(\t|\\t)")] {
        pattern = pattern.replace(character, either);
    }
    let pattern = Static::str(&pattern);
    let field = Field::attribute(None, key);
    match key {
        "name" => format!("{{ name =~ {pattern} }}"),
        "root.name" => format!("{{ rootName =~ {pattern} }}"),
        "root.service.name" => format!("{{ rootServiceName =~ {pattern} }}"),
        "status.code" if ["ok", "error", "unset"].contains(&value) => format!("{{ status = {value} }}"),
        // The attribute may have either type. A number must be equal; `> ""` restricts the pattern to strings, since
        // only they compare with a string.
        _ if value.parse::<f64>().is_ok_and(f64::is_finite) || value == "true" || value == "false" => {
            format!("{{ {field} =~ {pattern} && {field} > \"\" || {field} = {value} }}")
        }
        _ => format!("{{ {field} =~ {pattern} }}"),
    }
}

/// Parses `key=value key2="quoted value" key3`; a bare key has an empty value.
pub(super) fn logfmt(text: &str) -> Result<Vec<(String, String)>, ApiError> {
    let mut pairs: Vec<(String, String)> = Vec::new();
    let mut keys = HashSet::new();
    let mut rest = text.trim_start();
    let position = |rest: &str| text.len() - rest.len() + 1;
    while !rest.is_empty() {
        let end = rest
            .find(|c: char| c == '=' || c.is_whitespace() || c == '"')
            .unwrap_or(rest.len());
        let (key, after) = rest.split_at(end);
        if key.is_empty() {
            return Err(refuse(format!(
                "invalid tags: a tag name is expected at pos {}",
                position(rest)
            )));
        }
        let (value, after) = match after.strip_prefix('=') {
            None if after.starts_with('"') => {
                return Err(refuse(format!(
                    "invalid tags: unexpected '\"' at pos {}",
                    position(after)
                )));
            }
            None => (String::new(), after),
            Some(quoted) if quoted.starts_with('"') => unquote(quoted).ok_or_else(|| {
                refuse(format!(
                    "invalid tags: unterminated quoted value at pos {}",
                    position(quoted)
                ))
            })?,
            Some(bare) => {
                let end = bare.find(char::is_whitespace).unwrap_or(bare.len());
                let (value, after) = bare.split_at(end);
                if let Some(bad) = value.find(['=', '"']) {
                    return Err(refuse(format!(
                        "invalid tags: unexpected {:?} at pos {}",
                        &value[bad..=bad],
                        position(bare) + bad
                    )));
                }
                (value.to_owned(), after)
            }
        };
        if !keys.insert(key) {
            return Err(refuse(format!("invalid tags: tag {} has been set twice", excerpt(key))));
        }
        pairs.push((key.to_owned(), value));
        rest = after.trim_start();
    }
    Ok(pairs)
}

/// Parses a quoted value and returns it with the remaining text; `None` if it is unterminated.
fn unquote(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.char_indices().skip(1);
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some((value, &text[at + 1..])),
            '\\' => match chars.next()?.1 {
                'n' => value.push('\n'),
                't' => value.push('\t'),
                'r' => value.push('\r'),
                escaped @ ('"' | '\\') => value.push(escaped),
                other => {
                    let code = text.get(at + 2..at + 6).filter(|_| other == 'u');
                    match code.and_then(|code| char::from_u32(u32::from_str_radix(code, 16).ok()?)) {
                        Some(character) => {
                            value.push(character);
                            chars.nth(3);
                        }
                        None => value.extend(['\\', other]),
                    }
                }
            },
            other => value.push(other),
        }
    }
    None
}
