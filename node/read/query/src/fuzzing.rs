//! Fuzz targets, for the fuzzer (`fuzz/`) and for the test that replays its corpus: any bytes as a query.
//!
//! Evaluation is compared with the naive evaluator by the equivalence tests, which the fuzz target `traceql_eval_vs_naive`
//! drives.

use crate::limits;
use crate::source::TimeRange;
use crate::{SearchPlan, SearchRequest};

/// Reads a query, a field, shorthand, a statement and an error's message. A parsed query must round-trip through printing, and be planned or rejected.
pub fn traceql_parse(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _ = crate::parse_field(text);
    let _ = crate::shorthand::trace_id_in(text);
    let _ = crate::shorthand::filter_of(text);
    for system in ["", "postgresql", "mysql", "redis", "mongodb"] {
        let _ = fingerprint::StatementTexts::new([text, system, ""]).fingerprint();
    }
    let stack_trace = fingerprint::STACK_TRACE.extract(text.as_bytes());
    let stack_trace = String::from_utf8_lossy(&stack_trace);
    let texts = fingerprint::ErrorTexts::new([text, "", "", text, "", "", &stack_trace]);
    for version in fingerprint::GroupingVersion::ALL {
        let _ = fingerprint::ErrorTexts { version, ..texts }.fingerprint();
    }
    let _ = crate::templates::without_numbers(text, 100);
    if crate::check_patterns(&[text]).is_err() {
        return;
    }
    let Ok(query) = crate::parse_unchecked(text) else {
        return;
    };
    let printed = query.to_string();
    if printed.len() <= limits::QUERY_BYTES_MAX {
        let again = crate::parse_unchecked(&printed).expect("a printed query parses");
        assert_eq!(again.to_string(), printed);
    }
    if let Ok(query) = crate::parse(text) {
        let request = SearchRequest {
            window: TimeRange::ALWAYS,
            limit: 1,
            spans_per_spanset: 1,
            after: None,
        };
        let _ = SearchPlan::new(&query, request);
    }
}

/// Compiles the first line as a regular expression, if a client may send it, and matches the rest against it.
pub fn traceql_pattern(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let (pattern, value) = text.split_once('\n').unwrap_or((text, ""));
    let query = format!("{{ name =~ {} }}", crate::value::Static::str(pattern));
    if query.len() <= limits::QUERY_BYTES_MAX
        && crate::check_patterns(&[&query]).is_ok()
        && let Ok(regex) = crate::pattern::compile_regex(pattern)
        && regex.is_match(value)
    {
        assert!(memchr::memmem::find(value.as_bytes(), regex.needle()).is_some());
    }
}

/// Parses an unfinished query, in full and truncated at its middle. The resulting filter must be bounded in size, and
/// parse again once printed.
pub fn traceql_lenient(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    for typed in [text, &text[..text.floor_char_boundary(text.len() / 2)]] {
        if crate::check_patterns(&[typed]).is_err() {
            continue;
        }
        let Some(filter) = crate::parse_lenient(typed) else {
            continue;
        };
        let printed = filter.to_string();
        assert!(printed.len() <= 64 * typed.len() + 1024);
        if printed.len() + 4 <= limits::QUERY_BYTES_MAX {
            crate::parse_unchecked(&format!("{{ {printed} }}")).expect("a printed filter parses");
        }
    }
}
