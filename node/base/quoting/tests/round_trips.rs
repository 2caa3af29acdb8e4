//! Tests that any text is read back as it was: by a shell, from Markdown, and from JSON that was escaped for a terminal.

#![allow(clippy::unwrap_used, reason = "tests")]

#[path = "../../../testing/texts/any_text.rs"]
mod any_text;

use std::process::Command;

use proptest::prelude::*;
use quoting::{markdown, shell, terminal};

use crate::any_text::any_text;

/// The content of a text that is exactly one code span, by CommonMark's section 6.1.
fn read_code_span(span: &str) -> Option<&str> {
    let fence = &span[..span.find(|character| character != '`')?];
    let content = span.strip_prefix(fence)?.strip_suffix(fence)?;
    let closes_early = content.split(|character| character != '`').any(|run| run == fence);
    if closes_early || content.ends_with('`') || content.contains(['\n', '\r']) {
        return None;
    }
    let unpadded = content.strip_prefix(' ').and_then(|rest| rest.strip_suffix(' '));
    let is_blank = content.bytes().all(|byte| byte == b' ');
    Some(unpadded.filter(|_| !is_blank).unwrap_or(content))
}

#[test]
fn only_what_needs_it_is_quoted() {
    assert_eq!(terminal::line("é\\ \u{1b}[2J\u{202e}\n"), r"é\ \u001b[2J\u202e\n");
    assert_eq!(terminal::lines("a\r\nb\n"), "a\\r\nb\n");
    assert_eq!(markdown::code("GET /"), "`GET /`");
    assert_eq!(markdown::code("load `order`"), "`` load `order` ``");
    assert_eq!(shell::word("http://main-query:3200"), "http://main-query:3200");
    assert_eq!(shell::word("it's"), r"'it'\''s'");
    assert_eq!(shell::word("a\n'"), r"$'a\012\047'");
}

proptest! {
    #[test]
    fn a_terminal_gets_no_hidden_character_and_json_keeps_its_meaning(text in any_text()) {
        let shown = terminal::line(&text);
        prop_assert!(!shown.contains(terminal::is_hidden));
        prop_assert_eq!(&terminal::line(&shown), &shown);

        let document = terminal::lines(&serde_json::to_string_pretty(&[&text]).unwrap());
        prop_assert_eq!(serde_json::from_str::<[String; 1]>(&document).unwrap(), [text]);
    }

    #[test]
    fn a_code_span_holds_the_whole_text(text in any_text()) {
        prop_assume!(!text.is_empty());
        let span = markdown::code(&text);
        let shown = terminal::line(&text);
        prop_assert_eq!(read_code_span(&span), Some(&*shown));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_shell_reads_each_word_as_one_argument(texts in prop::collection::vec(any_text(), 1..8)) {
        let arguments = Vec::from_iter(texts.iter().map(|text| text.replace('\0', "")));
        let words = Vec::from_iter(arguments.iter().map(|argument| shell::word(argument))).join(" ");
        prop_assert!(!words.contains(terminal::is_hidden));

        let printed = Command::new("bash").args(["-c", &format!(r"printf '%s\0' {words}")]).output().unwrap();
        prop_assert_eq!(String::from_utf8(printed.stdout).unwrap(), arguments.join("\0") + "\0");
    }
}
