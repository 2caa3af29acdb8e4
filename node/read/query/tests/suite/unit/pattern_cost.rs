//! Tests of `query::pattern::cost`.

use itertools::Itertools as _;
use query::limits;
use query::pattern::cost::check_patterns;

fn outcome(query: &str) -> String {
    check_patterns(&[query]).map_or_else(|error| error.to_string(), |()| "accepted".to_owned())
}

#[test]
fn costly_patterns_are_refused_with_their_limit() {
    let hosts = (0..10_000)
        .map(|host| format!("web-{host}.eu-west-1.example.com"))
        .join("|");
    let distinct_chars: String = ('\u{4e00}'..).step_by(2).take(6000).collect();
    for (pattern, expected) in [
        (r"(?i)[\s\S]*[\p{L}\p{N}_]+ timed out[\s\S]*".to_owned(), "accepted"),
        (format!("({hosts}|db-[0-9]+)"), "accepted"),
        (r"\p{Any}".repeat(120), "accepted"),
        ("(unclosed".to_owned(), "accepted"),
        (
            format!("(?i){}", r"\p{Any}".repeat(120)),
            "18,000,000 characters in classes",
        ),
        (
            format!("(?i:{})", r"\P{Any}".repeat(20)),
            "18,000,000 characters in classes",
        ),
        (
            format!("(?i){}", r"[a\D]".repeat(20)),
            "18,000,000 characters in classes",
        ),
        (
            format!("(?i){}", r"[\x00-\x{10ffff}]".repeat(20)),
            "18,000,000 characters in classes",
        ),
        (r"\pL".repeat(40_000), "256 Unicode classes"),
        (format!("{hosts}|{}", r"\pL".repeat(40_000)), "256 Unicode classes"),
        (format!("[{distinct_chars}]"), "5,000 characters and ranges"),
        (format!("(?i){hosts}"), "131,072 bytes"),
    ] {
        for query in [
            format!("{{ .a =~ `{pattern}` }}"),
            format!("{{ .a !~ ((`{pattern}`)) && "),
        ] {
            // Beyond this length, only a pattern that directly follows its operator is read.
            if query.len() < limits::QUERY_BYTES_MAX || query.ends_with('}') {
                let outcome = outcome(&query);
                assert!(outcome.contains(expected), "{:.80}: {outcome}", query);
            }
        }
    }
}

#[test]
fn the_patterns_of_a_request_count_together() {
    let unfinished = |count| format!("{{ {}", ".a =~ `x.*` && ".repeat(count));
    assert_eq!(outcome(&unfinished(16)), "accepted");
    assert_eq!(outcome(&unfinished(17)), "query has more than 16 regular expressions");
    let large = "{ .a =~ `.{700}` }";
    assert!(check_patterns(&[large; 4]).is_ok());
    let refusal = check_patterns(&[large; 64]).unwrap_err().to_string();
    assert!(refusal.ends_with("16,777,216 bytes once compiled"), "{refusal}");
}
