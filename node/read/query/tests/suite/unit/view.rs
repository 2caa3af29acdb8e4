//! Tests of `query::view`.

use proptest::prelude::*;
use query::value::Static;
use query::view::{View, parse_filter, with_claims};

#[test]
fn a_filter_names_resource_attributes_and_compares_claims_with_equals() {
    let filled = |text| {
        with_claims(text, |name| {
            name.split(',').filter(|_| name != "none").map(str::to_owned).collect()
        })
    };
    for (text, expected) in [
        ("{ }", Some("{ }")),
        (r#"{ "t-{claim.a}" = resource.x }"#, Some(r#"{ resource.x = "t-a" }"#)),
        (
            r#"{ resource.x = "{claim.a,b}" && resource.y != 1 }"#,
            Some(r#"{ (resource.x = "a" || resource.x = "b") && resource.y != 1 }"#),
        ),
        (r#"{ !(resource.x = "{claim.none}") }"#, None),
    ] {
        assert_eq!(filled(text).unwrap().as_deref(), expected, "{text}");
    }
    for (text, expected) in [
        (r#"{ span.x = "a" }"#, "span.x is not an attribute of the resource"),
        (r#"{ .x = "a" }"#, ".x is not"),
        (r#"{ parent.resource.x = "a" }"#, "is not"),
        (r#"{ resource.* = "a" }"#, "is not"),
        (r#"{ resource.x = "a" } >> { }"#, "one filter"),
        (r#"{ resource.x != "{claim.a}" }"#, "compared with ="),
        (r#"{ resource.x = "{claim.a}{claim.b}" }"#, "compared with ="),
        ("{ resource.x = }", "col 16"),
    ] {
        let error = filled(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn only_filters_on_named_services_can_use_summaries() {
    for (text, expected) in [
        (
            r#"{ resource.service.name =~ "a.*" || resource.service.name = "b" }"#,
            true,
        ),
        ("{ }", true),
        ("{ resource.service.name != nil }", false),
        (r#"{ !(resource.service.name = "a") }"#, false),
        (r#"{ resource.service.name = "a" && resource.team = "b" }"#, false),
    ] {
        let view = View::new(vec![(text.to_owned(), Vec::new())]).unwrap();
        assert_eq!(view.services().is_some(), expected, "{text}");
    }
}

proptest! {
    #[test]
    fn a_claim_is_one_literal_whatever_it_holds(value in r#"(\PC|["\\`{}|\n\x00\x7f]| \|\| true|\{claim\.a\}){1,12}"#) {
        let filled = with_claims(r#"{ resource.x = "{claim.a}" }"#, |_| vec![value.clone()]).unwrap().unwrap();
        let filter = parse_filter(&filled).unwrap().unwrap();
        prop_assert_eq!(filter.as_comparison().map(|(.., literal)| literal), Some(&Static::str(&value)));
    }
}
