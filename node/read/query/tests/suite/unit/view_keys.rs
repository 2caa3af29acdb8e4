//! Tests of `query::view::keys`.

use model::key_pattern::KeyPattern;
use query::view::keys::WrittenKey;

#[test]
fn only_a_key_that_cannot_apply_is_refused() {
    for written in [
        ".*password.*",
        r"user\.id",
        "^user.id$",
        "attributes[\"user.id\"]",
        "span:name",
        "statusMessage, event:name",
        "llm:cost",
        "llm:prompts",
    ] {
        assert!(WrittenKey::refusal(written).is_some(), "{written}");
    }
    for written in [
        "*password*",
        "name",
        "span:user.id",
        "user.id, span:name",
        "price(usd)",
        "llm:message",
        "llm:*",
    ] {
        assert_eq!(WrittenKey::refusal(written), None, "{written}");
    }
}

#[test]
fn a_key_is_understood_or_warned_of() {
    let reading = |written, scope, key: &str| {
        let WrittenKey { patterns, warning } = WrittenKey::new(written);
        let matches = |pattern: &KeyPattern| pattern.applies_to(scope) && pattern.matches(key.as_bytes());
        (patterns.iter().any(matches), warning.is_some())
    };
    for written in [
        "span.user.id",
        ".user.id",
        "SPAN.\"user.id\"",
        "span.user.*",
        "span.attributes.user.id",
        " user.id\n",
        "a, user.id",
        "a.b - user.id",
        "[a, user.id]",
        "LLM:User",
        "llm:*",
    ] {
        assert_eq!(reading(written, "span", "user.id"), (true, false), "{written}");
    }
    for written in [
        r"user\.id",
        "^user.id$",
        "attributes[\"user.id\"]",
        "span:name",
        "llm:cost",
        "llm:prompts",
        "pin user.id",
    ] {
        assert_eq!(reading(written, "span", "user.id"), (false, true), "{written}");
    }
    assert_eq!(reading("llm:message", "span", "input.value"), (true, true));
    assert_eq!(reading("resource.name", "span", "resource.name"), (true, false));
    assert_eq!(reading("resource.name", "span", "name"), (false, false));
    assert_eq!(reading("\"first name\"", "span", "first name"), (true, false));
}
