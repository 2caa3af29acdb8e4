//! Tests the parsing of search, trace and tag parameters, and its error messages.

use settings::NodeSettings;

use super::*;

/// 2023-11-14T22:13:20Z
const NOW: u64 = 1_700_000_000 * NANOS;

fn with_rules<T>(run: impl FnOnce(&Rules<'_>) -> T) -> T {
    let settings = NodeSettings::default();
    run(&Rules {
        prices: &[],
        redactors: &[],
        lacks_spans: false,
        query: &settings.query,
        limits: &settings.limits.defaults,
        now_unix_nanos: NOW,
    })
}

fn search(query: &str) -> Result<SearchParams, String> {
    let parse = |rules: &Rules<'_>| parse_search(&Params::parse(Some(query))?, rules);
    with_rules(parse).map_err(|refusal: ApiError| refusal.message.into_owned())
}

fn tags(query: &str) -> Result<TagsParams, String> {
    let parse = |rules: &Rules<'_>| parse_tags(&Params::parse(Some(query))?, rules);
    with_rules(parse).map_err(|refusal: ApiError| refusal.message.into_owned())
}

fn values(query: &str) -> Result<ValuesParams, String> {
    let parse = |rules: &Rules<'_>| parse_values(&Params::parse(Some(query))?, rules);
    with_rules(parse).map_err(|refusal: ApiError| refusal.message.into_owned())
}

fn trace(query: &str) -> Result<TraceParams, String> {
    Params::parse(Some(query))
        .and_then(|params| parse_trace(&params, NOW))
        .map_err(|refusal| refusal.message.into_owned())
}

fn seconds(start: u64, end: u64) -> TimeRange {
    TimeRange {
        start_unix_nanos: start * NANOS,
        end_unix_nanos: end * NANOS,
    }
}

#[test]
fn a_search_without_parameters_matches_all_recent_traces() {
    let expected = SearchParams {
        query: "{ }".into(),
        window: TimeRange {
            start_unix_nanos: NOW - 3600 * NANOS,
            end_unix_nanos: u64::MAX,
        },
        limit: 20,
        spans_per_spanset: 3,
        after: None,
    };
    assert_eq!(search("").unwrap(), expected);
    assert_eq!(search("q=&tags=&limit=&spss=&start=&end=").unwrap(), expected);
}

#[test]
fn search_parameters_are_read() {
    let read = search("q=%7B+name%3D%22a+b%22%20%7D&limit=7&spss=0&start=1000&end=2000").unwrap();
    assert_eq!(read.query, "{ name=\"a b\" }");
    assert_eq!(
        (read.limit, read.spans_per_spanset, read.window),
        (7, 0, seconds(1000, 2000))
    );
    assert_eq!(
        search("since=30m").unwrap().window,
        seconds(1_700_000_000 - 1800, 1_700_000_000)
    );
}

#[test]
fn limit_and_spss_at_their_boundaries() {
    let limit = |text: &str| search(&format!("limit={text}")).map(|search| search.limit);
    assert_eq!(limit("1"), Ok(1));
    assert_eq!(limit("0"), Err("invalid limit: must be a positive number".into()));
    assert_eq!(limit("262143"), Ok(262_143));
    assert_eq!(limit("262144"), Ok(262_144));
    assert_eq!(limit("262145"), Ok(262_144), "clamped");
    for bad in ["-1", "x", "1.5", "4294967296", "99999999999999999999"] {
        assert!(limit(bad).unwrap_err().starts_with("invalid limit: "), "{bad}");
    }
    let spss = |text: &str| search(&format!("spss={text}")).map(|search| search.spans_per_spanset);
    assert_eq!(spss("99"), Ok(99));
    assert_eq!(spss("100"), Ok(100));
    assert_eq!(
        spss("101"),
        Err("spans per span set exceeds 100 (spans_per_spanset_max). received 101".into())
    );
    assert!(spss("-1").unwrap_err().starts_with("invalid spss: "));
}

#[test]
fn time_windows_at_their_boundaries() {
    let window = |start: &str, end: &str| search(&format!("start={start}&end={end}")).map(|search| search.window);
    assert_eq!(window("1", "2"), Ok(seconds(1, 2)));
    let before = |start, end| {
        Err(format!(
            "http parameter start must be before end. received start={start} end={end}"
        ))
    };
    assert_eq!(window("2", "2"), before(2, 2));
    assert_eq!(window("3", "2"), before(3, 2));
    let week = 168 * 3600;
    assert!(window("1000", &(1000 * week).to_string()).is_ok());
    let limits = &settings::parse("limits: {defaults: {search_range_max: 7d}}")
        .unwrap()
        .limits
        .defaults;
    let limited = |end: u64| {
        let params = Params::parse(Some(&format!("start=1000&end={end}"))).unwrap();
        let parsed = with_rules(|rules| parse_search(&params, &Rules { limits, ..*rules }));
        parsed.map(drop).map_err(|refusal| refusal.message.into_owned())
    };
    assert_eq!(limited(1000 + week), Ok(()));
    assert_eq!(
        limited(1001 + week),
        Err(
            "range specified by start and end exceeds 168h0m0s (search_range_max). received start=1000 end=605801"
                .into()
        )
    );
    for (start, end) in [("1", ""), ("", "1")] {
        assert_eq!(
            window(start, end),
            Err("please provide both http parameters start and end".into())
        );
    }
    for bad in ["-1", "x", "1e9", "2023-01-01", "99999999999999999999"] {
        assert!(window(bad, "2").unwrap_err().starts_with("invalid start: "), "{bad}");
        assert!(window("1", bad).unwrap_err().starts_with("invalid end: "), "{bad}");
    }
    assert!(
        window("18446744073", "18446744074")
            .unwrap_err()
            .starts_with("invalid end: ")
    );
    assert!(window("18446744072", "18446744073").is_ok());
    let noon = Ok(seconds(1_766_400_000, 1_766_400_060));
    assert_eq!(window("1766400000", "1766400060"), noon);
    assert_eq!(window("1766400000000", "1766400060000"), noon);
    assert_eq!(window("2025-12-22T10:40:00Z", "1766400060.0"), noon);
    assert!(search("since=-1h").unwrap_err().starts_with("invalid since: "));
}

#[test]
fn unknown_parameters_are_ignored() {
    fn same<T: PartialEq + std::fmt::Debug>(read: fn(&str) -> Result<T, String>, query: &str) {
        let plain = read(query);
        assert!(plain.is_ok(), "{plain:?}");
        for unknown in ["unheard=of", "unheard", "unheard=", "%C3%A4=%C3%A4", "Limit=x"] {
            assert_eq!(read(&format!("{unknown}&{query}")), plain, "{unknown} before");
            assert_eq!(read(&format!("{query}&{unknown}")), plain, "{unknown} after");
        }
    }
    same(search, "q={}&limit=7");
    same(tags, "scope=span");
    same(values, "q={}");
    same(trace, "start=1&end=2");
    let twice = search("unheard=1&unheard=2");
    assert_eq!(
        twice,
        Err("invalid unheard: given twice".into()),
        "even an unknown parameter may not repeat"
    );
}

#[test]
fn q_excludes_tags_and_is_limited_in_length() {
    assert_eq!(
        search("q={}&tags=a=b"),
        Err("invalid request: can't specify tags and q in the same query".into())
    );
    let long = |length: usize| search(&format!("q={}", "a".repeat(length))).map(|_| ());
    assert_eq!(long(131_071), Ok(()));
    assert_eq!(long(131_072), Ok(()));
    assert_eq!(
        long(131_073),
        Err("invalid q: query expression is 131073 bytes long, more than 131072 (query.expression_bytes_max)".into())
    );
}

#[test]
fn tags_become_a_query_that_parses() {
    for (query, expected) in [
        ("tags=service.name%3Dcart", r#"{ .service.name =~ "(?i).*cart.*" }"#),
        (
            "tags=a%3Db%20c%3D%22d%20e%22",
            r#"{ .a =~ "(?i).*b.*" } && { .c =~ "(?i).*d e.*" }"#,
        ),
        (
            "tags=http.status_code%3D500",
            r#"{ .http.status_code =~ "(?i).*500.*" && .http.status_code > "" || .http.status_code = 500 }"#,
        ),
        (
            "tags=error%3Dtrue",
            r#"{ .error =~ "(?i).*true.*" && .error > "" || .error = true }"#,
        ),
        // A string literal cannot hold a raw line break, but an attribute name can.
        ("tags=a%3D%22b%5Cnc%22", r#"{ .a =~ "(?i).*b(\\n|\\\\n)c.*" }"#),
        (
            r#"tags=a="App\Http\u00e4\users""#,
            r#"{ .a =~ "(?i).*App\\\\Httpä\\\\users.*" }"#,
        ),
        ("tags=name%3DGET%20%2Fa", r#"invalid"#),
        ("tags=name%3D%22GET%20%2Fa.b%22", r#"{ name =~ "(?i).*GET /a\\.b.*" }"#),
        (
            "tags=root.name%3Dx%20root.service.name%3Dy",
            r#"{ rootName =~ "(?i).*x.*" } && { rootServiceName =~ "(?i).*y.*" }"#,
        ),
        ("tags=status.code%3Derror", "{ status = error }"),
        (
            "tags=status.code%3D2",
            r#"{ .status.code =~ "(?i).*2.*" && .status.code > "" || .status.code = 2 }"#,
        ),
        (
            "minDuration=100ms&maxDuration=1.5s",
            "{ traceDuration >= 100000000ns } && { traceDuration <= 1500000000ns }",
        ),
        (
            "tags=a%3Db&minDuration=1us",
            r#"{ .a =~ "(?i).*b.*" } && { traceDuration >= 1000ns }"#,
        ),
        ("service.name=cart&limit=3", r#"{ .service.name =~ "(?i).*cart.*" }"#),
        (
            "service.name=cart&start=0&end=0",
            r#"{ .service.name =~ "(?i).*cart.*" }"#,
        ),
        // A client that sends a time range is new enough to use `tags`.
        ("service.name=cart&start=1&end=2", "{ }"),
        ("tags=a%3D%22%5C%22%5C%5C%22", r#"{ .a =~ "(?i).*\"\\\\.*" }"#),
    ] {
        if expected == "invalid" {
            // `/a` alone would be a tag of its own.
            assert!(search(query).is_ok());
            continue;
        }
        let generated = search(query).unwrap().query;
        assert_eq!(generated, expected, "{query}");
        query::parse(&generated).unwrap_or_else(|error| panic!("{generated}: {error}"));
    }
}

#[test]
fn grpc_tags_may_hold_any_text() {
    let tags = [
        ("a b=c", "é\u{7f}"),
        ("quo\"ted", "new\nline"),
        ("limit", "it's"),
        ("back\\slash", "C:\\x"),
    ];
    let tags = tags.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let params = Params::from_pairs(vec![("start", "1".into()), ("end", "2".into())]).with_tags(tags.to_vec());
    let generated = with_rules(|rules| parse_search(&params, rules)).unwrap().query;
    let expected = [
        r#"{ ."a b=c" =~ "(?i).*é\u007f.*" }"#,
        r#"{ ."quo\"ted" =~ "(?i).*new(\\n|\\\\n)line.*" }"#,
        "{ .limit =~ \"(?i).*it's.*\" }",
        r#"{ ."back\\slash" =~ "(?i).*C:\\\\x.*" }"#,
    ];
    assert_eq!(generated, expected.join(" && "));
    query::parse(&generated).unwrap_or_else(|error| panic!("{generated}: {error}"));
}

#[test]
fn errors_name_invalid_tags_and_durations() {
    for (query, message) in [
        ("tags=a%3D1%20a%3D2", "invalid tags: tag a has been set twice"),
        ("tags=%3D1", "invalid tags: a tag name is expected at pos 1"),
        ("tags=a%3Db%3Dc", "invalid tags: unexpected \"=\" at pos 4"),
        ("tags=a%3D%22b", "invalid tags: unterminated quoted value at pos 3"),
        ("tags=a%22b", "invalid tags: unexpected '\"' at pos 2"),
        (
            "minDuration=1",
            "invalid minDuration: \"1\" has no unit; use a duration such as 100ms or 1h30m",
        ),
        (
            "maxDuration=x",
            "invalid maxDuration: \"x\" is not a duration such as 100ms or 1h30m",
        ),
        (
            "minDuration=2s&maxDuration=1s",
            "invalid maxDuration: must be greater than minDuration",
        ),
    ] {
        assert_eq!(search(query).unwrap_err(), message, "{query}");
        if query.contains("Duration") {
            assert_eq!(search(&format!("q=%7B%7D&{query}")).unwrap_err(), message, "beside q");
        }
    }
}

#[test]
fn durations_apply_beside_q() {
    let read = search("q={}||{kind=server}|select(name) with(slowest=true)&minDuration=1s&maxDuration=2s").unwrap();
    let expected =
        "{} || {kind=server} | select(name) | {traceDuration >= 1s && traceDuration <= 2s} with(slowest=true)";
    assert_eq!(query::parse(&read.query).unwrap(), query::parse(expected).unwrap());
    let both = Params::from_pairs(vec![("q", "{}".into())]).with_tags(vec![("a".into(), "b".into())]);
    assert!(with_rules(|rules| parse_search(&both, rules)).is_err());
}

#[test]
fn hostile_query_strings_are_refused() {
    for (query, message) in [
        ("limit=%00", "invalid limit: NUL character"),
        ("limit=%zz", "invalid limit: invalid URL escape"),
        ("limit=%f", "invalid limit: invalid URL escape"),
        ("q=%ff", "invalid q: invalid URL escape"),
        ("%ff=1", "invalid URL escape in a parameter name"),
        ("start=1&start=2", "invalid start: given twice"),
    ] {
        assert_eq!(search(query).unwrap_err(), message);
    }
    let many = |count: usize| {
        (0..count)
            .map(|number| format!("p{number}=1"))
            .collect::<Vec<_>>()
            .join("&")
    };
    assert!(Params::parse(Some(&many(63))).is_ok());
    assert!(Params::parse(Some(&many(64))).is_ok());
    assert_eq!(
        Params::parse(Some(&many(65))).unwrap_err().message,
        "more than 64 parameters"
    );
    let answer = search(&format!("limit={}", "9".repeat(1 << 20))).unwrap_err();
    assert!(answer.len() < 200, "an error does not echo a megabyte");
    assert!(search("&&limit=1&&").is_ok());
}

#[test]
fn trace_parameters() {
    assert_eq!(
        trace(""),
        Ok(TraceParams {
            window: None,
            sources: TraceSources::All,
            pick: None,
        })
    );
    assert_eq!(trace("start=0&end=0").unwrap().window, None);
    assert_eq!(trace("start=5&end=6").unwrap().window, Some(seconds(5, 6)));
    let open = |start, end| TimeRange {
        start_unix_nanos: start,
        end_unix_nanos: end,
    };
    assert_eq!(trace("start=5").unwrap().window, Some(open(5 * NANOS, u64::MAX)));
    assert_eq!(trace("end=6").unwrap().window, Some(open(0, 6 * NANOS)));
    for none in ["start=0", "end=0"] {
        assert_eq!(trace(none).unwrap().window, None, "{none}");
    }
    for name in ["start", "end"] {
        let refused = trace(&format!("{name}=18446744074")).unwrap_err();
        assert!(refused.starts_with(&format!("invalid {name}: ")), "{refused}");
    }
    for both in ["start=5&end=5", "start=5&end=0"] {
        let refused = trace(both).unwrap_err();
        assert!(
            refused.starts_with("http parameter start must be before end"),
            "{refused}"
        );
    }
    // No range limit applies: the window only narrows the lookup.
    assert!(trace("start=5&end=1700000000").is_ok());
    for (mode, sources) in [
        ("all", TraceSources::All),
        ("external", TraceSources::All),
        ("ingesters", TraceSources::Recent),
        ("recent", TraceSources::Recent),
        ("blocks", TraceSources::Blocks),
    ] {
        assert_eq!(trace(&format!("mode={mode}")).unwrap().sources, sources);
    }
    let id = "0af76519-16cd-43dd-8448-eb211c80319c";
    assert_eq!(
        trace(&format!("blockStart={id}&blockEnd=0af7651916cd43dd8448eb211c80319c")),
        trace("")
    );
    for name in ["blockStart", "blockEnd"] {
        for wrong in [
            "x",
            "0af7",
            "0af76519-16cd-43dd-8448-eb211c80319",
            "0af765191-6cd-43dd-8448-eb211c80319c",
        ] {
            let message = format!("invalid {name}: {wrong:?} is not a UUID");
            assert_eq!(trace(&format!("{name}={wrong}")), Err(message));
        }
    }
    for (wrong, name) in [
        ("keep_hierarchy=maybe", "keep_hierarchy"),
        ("match_depth=-2", "match_depth"),
        ("ancestor_depth=x", "ancestor_depth"),
        ("q=%7B%7D&ancestor_depth=-2", "ancestor_depth"),
    ] {
        let params = Params::parse(Some(wrong)).unwrap();
        let refused = with_rules(|rules| parse_pick(&params, rules)).unwrap_err();
        assert!(
            refused.message.starts_with(&format!("invalid {name}: ")),
            "{wrong}: {}",
            refused.message
        );
    }
    assert_eq!(trace("mode=x"), Err("invalid value for mode x".into()));
    assert_eq!(
        trace("start=6&end=5"),
        Err("http parameter start must be before end. received start=6 end=5".into())
    );
}

#[test]
fn tag_parameters() {
    assert_eq!(
        tags(""),
        Ok(TagsParams {
            scope: TagScope::All,
            query: String::new(),
            window: None,
            names_max: 10_000
        })
    );
    for (word, scope) in [
        ("none", TagScope::All),
        ("", TagScope::All),
        ("intrinsic", TagScope::Intrinsic),
        ("resource", TagScope::Only(model::Scope::Resource)),
        ("span", TagScope::Only(model::Scope::Span)),
        ("event", TagScope::Only(model::Scope::Event)),
        ("link", TagScope::Only(model::Scope::Link)),
        ("instrumentation", TagScope::Only(model::Scope::Instrumentation)),
    ] {
        assert_eq!(tags(&format!("scope={word}")).unwrap().scope, scope);
    }
    assert_eq!(tags("scope=x"), Err("invalid scope: x".into()));
    assert_eq!(
        tags("limit=5000&q=%7B%7D&start=1&end=2&maxStaleValues=3")
            .unwrap()
            .names_max,
        5000
    );
    assert_eq!(tags("limit=9999").unwrap().names_max, 9_999);
    assert_eq!(tags("limit=10001").unwrap().names_max, 10_000);
    assert_eq!(tags("limit=0").unwrap().names_max, 10_000);
    assert!(tags("limit=-1").is_err() && tags("maxStaleValues=x").is_err());
}

#[test]
fn value_parameters() {
    assert_eq!(
        values(""),
        Ok(ValuesParams {
            query: String::new(),
            window: None,
            values_max: NAMES_UNLIMITED
        })
    );
    assert_eq!(values("limit=5&q=%7B+.a%3D&start=1&end=2").unwrap().values_max, 5);
    assert_eq!(values("limit=0").unwrap().values_max, NAMES_UNLIMITED);
    assert!(values("limit=x").is_err());
}

/// Comparing each tag with all earlier ones would take 2 · 10¹⁰ steps.
#[test]
fn a_repeated_tag_is_found_among_as_many_as_a_url_holds() {
    let tags = String::from_iter((0..200_000).map(|number| format!("{number:x} ")));
    let refusal = tag_search::logfmt(&format!("{tags} 0")).unwrap_err();
    assert_eq!(refusal.message, "invalid tags: tag 0 has been set twice");
}
