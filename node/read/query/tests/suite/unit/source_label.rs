//! Tests of `query::source_label`.

#[test]
fn each_cluster_gets_a_valid_query_without_the_label() {
    for (asked, expected) in [
        (
            r#"{ resource.vivace.source = "us" && name = "a" }"#,
            r#"{ true && name = "a" }"#,
        ),
        (r#"{ .vivace.source != "us" }"#, "{ false }"),
        (r#"{ resource.vivace.source =~ "eu|us" }"#, "{ true }"),
        (r#"{ resource.vivace.source !~ "u.*" }"#, "{ false }"),
        ("{ resource.vivace.source != nil }", "{ true }"),
        ("{ resource.vivace.source = nil }", "{ false }"),
        ("{ resource.vivace.source = 1 }", "{ false }"),
        (
            "{ resource.vivace.source = resource.region }",
            r#"{ "us" = resource.region }"#,
        ),
        (r#"{ span.vivace.source = "us" }"#, r#"{ span.vivace.source = "us" }"#),
        ("{ } | rate() by(resource.vivace.source, name)", "{ } | rate() by(name)"),
        (
            "({ status = error } | rate() by(.vivace.source)) / ({ } | rate() by(.vivace.source))",
            "({ status = error } | rate()) / ({ } | rate())",
        ),
    ] {
        let sent = query::parse(asked).unwrap().for_source("us").to_string();
        assert_eq!(query::parse(&sent).unwrap(), query::parse(expected).unwrap(), "{asked}");
    }
}
