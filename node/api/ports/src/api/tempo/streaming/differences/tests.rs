//! Tests the messages for previews and final results.

use query::value::Static;

use super::*;

fn values(values: &[Static]) -> ValuesAnswer {
    ValuesAnswer {
        values: values.iter().cloned().collect(),
        ..ValuesAnswer::default()
    }
}

#[test]
fn a_value_is_sent_once() {
    let mut difference = Values::new(answer::values_v2_message);
    let mut send = |answer| -> Vec<String> {
        let message = difference.next(answer).remove(0);
        message
            .tag_values
            .into_iter()
            .map(|value| format!("{} {}", value.r#type, value.value))
            .collect()
    };
    assert_eq!(send(values(&[Static::str("1")])), ["string 1"]);
    // The number 1 differs from the string "1".
    assert_eq!(send(values(&[Static::Int(1), Static::str("1")])), ["int 1"]);
    assert!(send(values(&[Static::Int(1), Static::str("1")])).is_empty());
}

#[test]
fn a_name_is_sent_once_per_scope_and_intrinsics_at_the_end() {
    let names = |names: &[&str]| TagsAnswer {
        scopes: vec![
            (Scope::Span, names.iter().map(|name| (*name).to_owned()).collect()),
            (Scope::Resource, vec!["a".to_owned()]),
        ],
        ..TagsAnswer::default()
    };
    let mut difference = Names::new(answer::tags_v2_message, true);
    let scopes = |messages: Vec<tempopb::SearchTagsV2Response>| -> Vec<String> {
        let scopes = messages.into_iter().flat_map(|message| message.scopes);
        scopes
            .map(|scope| match scope.name.as_str() {
                "intrinsic" => scope.name,
                name => format!("{name} {}", scope.tags.join(" ")),
            })
            .collect()
    };
    assert_eq!(scopes(difference.next(names(&["a"]))), ["span a", "resource a"]);
    assert_eq!(scopes(difference.next(names(&["a", "b"]))), ["span b"]);
    assert_eq!(
        scopes(difference.last(names(&["a", "b", "c"]))),
        ["span c", "intrinsic"]
    );
    let mut first = Names::new(answer::tags_v1_message, false);
    assert_eq!(first.next(names(&["a"]))[0].tag_names, ["a"]);
}
