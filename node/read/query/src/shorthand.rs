//! Reads the text that people type instead of TraceQL: trace ids as logs print them, and `key=value` pairs.
//!
//! The web UI's query box decides this before it asks a node. `testdata/shorthand.txt` holds both to the same answers.

use std::sync::LazyLock;

use model::TraceId;
use regex::{Captures, Regex};

use crate::value::Static;

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a valid pattern")
}

/// The id in hexadecimal digits, a UUID, a field such as `trace_id=…`, or a header of W3C, X-Ray, Jaeger or B3.
pub fn trace_id_in(text: &str) -> Option<TraceId> {
    static FORMS: LazyLock<Regex> = LazyLock::new(|| {
        regex(
            r"(?x-u) ^ (?:[\w.-]*(?:trace[_.-]?id|traceparent|b3)[=:])? (?:
                [\da-f]{2}-([\da-f]{32})-[\da-f]{16}-[\da-f]{2}
              | (?:[\w=;-]*root=)?1-([\da-f]{8}-[\da-f]{24})(?:;[\w=;:-]*)?
              | ([\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12})
              | ([\da-f]{8,32})(?::[\da-f]+){3}
              | ([\da-f]{16,32})-[\da-f]{16}(?:-[01d](?:-[\da-f]{16})?)?
              | (?:0x)?([\da-f]{1,32})
            ),?$",
        )
    });
    // A short value in quotes is meant as a text.
    if unquoted(text).is_some_and(|value| value.len() < 16) {
        return None;
    }
    let plain = text
        .trim()
        .replace(['"', '\''], "")
        .replace(": ", ":")
        .to_ascii_lowercase();
    let digits = FORMS.captures(&plain)?.iter().skip(1).flatten().next()?;
    TraceId::parse_hex(&digits.as_str().replace('-', ""))
}

/// The text within the double quotes that surround it.
pub fn unquoted(text: &str) -> Option<&str> {
    let inner = text.trim().strip_prefix('"')?.strip_suffix('"');
    inner.filter(|inner| !inner.is_empty() && !inner.contains('"'))
}

/// The search for pairs such as `service:checkout error=true duration>1s`; `None` for any other text.
///
/// A value beside them may be in any span of the trace. Two words in a row, or spaces in the pair of an unknown key, make the text
/// a sentence or a statement instead.
pub fn filter_of(text: &str) -> Option<String> {
    static ITEM: LazyLock<Regex> = LazyLock::new(|| {
        regex(
            r#"^(?:(?:(?<alias>service|operation|error|status|kind):|(?<key>[\w.:-]+)(?<space>\s*)(?<operator>[=!]~|[!<>]?=|[<>])\s*)(?<value>"(?:\\.|[^"\\])*"|'[^']*'\B|[^\s=][^\s]*)|(?<word>"[^"]+"|[^\s(!&|]\S*))\s*(?:(?i:and)\s+|&&\s*)?"#,
        )
    });
    let mut rest = text.trim();
    let (mut filters, mut conditions) = (Vec::new(), Vec::new());
    let (mut follows_word, mut has_loose_pair) = (false, false);
    while !rest.is_empty() {
        let item = ITEM.captures(rest)?;
        let word = item.name("word").map(|word| word.as_str());
        match word {
            Some(word) if follows_word || word.eq_ignore_ascii_case("or") => return None,
            Some(word) => filters.push(crate::whole_word_search(unquoted(word).unwrap_or(word))),
            None => {
                let condition = condition(&item)?;
                let has_space = item.name("space").is_some_and(|space| !space.is_empty());
                has_loose_pair |= has_space && condition.starts_with('.') && !item[0].starts_with('.');
                conditions.push(condition);
            }
        }
        follows_word = word.is_some();
        rest = &rest[item[0].len()..];
    }
    if conditions.is_empty() || (has_loose_pair && !filters.is_empty()) {
        return None;
    }
    filters.push(format!("{{ {} }}", conditions.join(" && ")));
    Some(filters.join(" && ")).filter(|filter| crate::parse(filter).is_ok())
}

fn condition(pair: &Captures<'_>) -> Option<String> {
    let key = pair.name("alias").or(pair.name("key"))?.as_str();
    let operator = pair.name("operator").map_or("=", |operator| operator.as_str());
    let value = &pair["value"];
    let field = match key {
        "service" => "resource.service.name".to_owned(),
        "operation" => "name".to_owned(),
        "error" | "failed" if matches!(value, "true" | "false") => "span:failed".to_owned(),
        "running" if matches!(value, "true" | "false") => "span:running".to_owned(),
        "role" if matches!(value.trim_matches('"'), "request" | "call" | "health_check" | "detail") => {
            "span:role".to_owned()
        }
        _ if crate::parse(&format!("{{ }} | select({key})")).is_ok() => key.to_owned(),
        _ => format!(".{key}"),
    };
    Some(format!("{field} {operator} {}", literal(&field, operator, value)))
}

/// The TraceQL for the value of a pair.
fn literal(field: &str, operator: &str, value: &str) -> String {
    static LITERAL: LazyLock<Regex> = LazyLock::new(|| regex(r"^(true|false|nil|-?[0-9]+(\.[0-9]+)?([nuµm]?s|m|h)?)$"));
    static INTEGER: LazyLock<Regex> = LazyLock::new(|| regex(r"^-?[0-9]+$"));
    static DECIMAL_OR_PADDED: LazyLock<Regex> = LazyLock::new(|| regex(r"^-?(0[0-9]+|[0-9]+\.[0-9]+)$"));
    let single_quoted = value.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    let text = single_quoted.unwrap_or(value);
    let is_keyword = matches!(field.trim_start_matches("span:"), "status" | "kind");
    if is_keyword || value.starts_with('"') {
        return text.to_owned();
    }
    let is_pattern = operator.ends_with('~');
    let is_too_large = INTEGER.is_match(value) && value.trim_start_matches('-').parse::<i64>().is_err();
    // The number 1.10 also equals the text "1.1". The text "1.10" equals only itself and that number.
    let needs_its_spelling = field.contains('.') && matches!(operator, "=" | "!=") && DECIMAL_OR_PADDED.is_match(value);
    if LITERAL.is_match(value) && !is_pattern && !is_too_large && !needs_its_spelling {
        value.to_owned()
    } else {
        Static::str(text).to_string()
    }
}
