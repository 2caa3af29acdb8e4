//! Tests rules on requests, texts and queries.

use model::Value;
use model::proto::write_bytes;
use model::value::key_value;
use proptest::prelude::*;

use super::*;

const KEY: &str = "0123456789abcdef0123456789abcdef";
/// From `printf a@b.example | openssl dgst -sha256 -hmac KEY`.
const HASH: &str = "hmac:b7e092bbf70c314cbe656ca35df9ac0a";

fn redactor_with(rules: &str, keys: Keys) -> Redactor {
    let text = format!("limits: {{redact_key_file: k, defaults: {{redact: [{rules}]}}}}");
    Redactor::new(&settings::parse(&text).unwrap().limits.defaults.redact, keys).unwrap()
}

pub(crate) fn redactor(rules: &str) -> Redactor {
    redactor_with(rules, Keys::parse(KEY).unwrap())
}

pub(crate) fn text(text: &str) -> Value {
    Value::String(text.to_owned())
}

pub(crate) fn map(pairs: &[(&str, Value)]) -> Value {
    Value::KvList(
        pairs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), value.clone()))
            .collect(),
    )
}

fn message(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let mut out = Vec::new();
    fields
        .iter()
        .for_each(|(number, bytes)| write_bytes(&mut out, *number, bytes));
    out
}

/// A request with `name` in every text field and these attributes in every scope.
pub(crate) fn request(name: &str, attributes: &[(&str, Value)]) -> Vec<u8> {
    let name = name.as_bytes();
    let with = |texts: &[u32], number| {
        let mut out = message(&Vec::from_iter(texts.iter().map(|text| (*text, name))));
        attributes
            .iter()
            .for_each(|(key, value)| write_bytes(&mut out, number, &key_value(key.as_bytes(), value)));
        out
    };
    let nested = message(&[(11, &with(&[2], 3)), (13, &with(&[3], 4)), (15, &message(&[(2, name)]))]);
    let span = [with(&[3, 5], 9), nested].concat();
    let spans = message(&[(1, &with(&[1, 2], 3)), (2, &span), (2, &span), (3, name)]);
    message(&[(1, &message(&[(1, &with(&[], 1)), (2, &spans), (3, name)]))])
}

#[test]
fn rules_hold_in_every_text_and_at_any_depth() {
    let redactor = redactor(
        r"{attribute: authorization, with: drop}, {attribute: user.email, with: hash}, {attribute: 'pin*'},
          {pattern: '\b\d{16}\b', with: '[card]'}",
    );
    let email = || text("a@b.example");
    let plain = request(
        "pay 1234567812345678",
        &[
            ("Authorization", text("x")),
            ("user.email", Value::Array(vec![email()])),
            (
                "user",
                Value::Array(vec![map(&[("email", email()), ("authorization", Value::Int(1))])]),
            ),
            (
                "body",
                map(&[
                    ("user.email", email()),
                    ("1234567812345678", Value::Bytes(b"1234567812345678".into())),
                ]),
            ),
            ("number", Value::Int(1_234_567_812_345_678)),
            ("pins", map(&[("a", Value::Bool(true))])),
            ("email", email()),
        ],
    );
    let expected = request(
        "pay [card]",
        &[
            ("user.email", Value::Array(vec![text(HASH)])),
            ("user", Value::Array(vec![map(&[("email", text(HASH))])])),
            (
                "body",
                map(&[("user.email", text(HASH)), ("[card]", Value::Bytes(b"[card]".into()))]),
            ),
            ("number", text("[card]")),
            ("pins", text("[redacted]")),
            ("email", email()),
        ],
    );
    let mut hits = [0; 4];
    assert_eq!(
        redactor.request(&plain, |hit| hits[hit.rule] += 1).unwrap().as_ref(),
        Some(&expected)
    );
    // There are 8 lists of attributes and 14 texts.
    assert_eq!(hits, [2 * 8, 3 * 8, 8, 3 * 8 + 14]);
    let again = redactor.request(&expected, |hit| panic!("{hit:?}")).unwrap();
    assert_eq!(again.unwrap_or_else(|| expected.clone()), expected);
    assert_eq!(redactor.request(&request("a", &[("b", email())]), |_| {}), Ok(None));
}

#[test]
fn named_rules_find_credentials_and_card_numbers_and_nothing_else() {
    let redactor = redactor(
        "{named: header-credentials, with: X}, {named: url-credentials, with: X}, {named: card-numbers, with: X}",
    );
    for (plain, expected) in [
        (
            "Authorization: Basic dXNlcjpwYXNz, next",
            "Authorization: Basic X, next",
        ),
        (
            r#"{"authorization":["Bearer eyJh.eyJz.c2ln"]}"#,
            r#"{"authorization":["Bearer X"]}"#,
        ),
        ("postgres://app:p@ss@db:5432/shop", "postgres://X@db:5432/shop"),
        ("redis://:pass@cache", "redis://X@cache"),
        (
            "/a?page=2&access_token=abc&X-Amz-Signature=f0#top",
            "/a?page=2&access_token=X&X-Amz-Signature=X#top",
        ),
        ("api_key=abc", "api_key=X"),
        (
            "Server=db;Password=abc;Pooling=true",
            "Server=db;Password=X;Pooling=true",
        ),
        ("card_4111111111111111, 3782 822463 10005.", "card_X, X."),
        ("2026 5555-5555-5555-4444 123", "2026 X 123"),
    ] {
        assert_eq!(redactor.text(plain), expected);
    }
    for harmless in [
        "basic internationalization",
        "http://shop.example:8080/users/a@b.example?max_tokens=5",
        "4111111111111112",
        "0.4111111111111111",
        "ab4111111111111111",
        "1798440000000000008",
        "411111111111111100000",
    ] {
        assert_eq!(redactor.text(harmless), harmless);
    }
    let headers = |value: &str| {
        let keys = [
            "http.request.header.authorization",
            "http.response.header.set-cookie",
            "rpc.grpc.request.metadata.x_api_key",
            "rpc.response.trailer.x-auth-token",
        ];
        let mut attributes = Vec::from(keys.map(|key| (key, text(value))));
        attributes.push(("http.request.header.accept", text("a")));
        request("a", &attributes)
    };
    assert_eq!(redactor.request(&headers("a"), |_| {}), Ok(Some(headers("X"))));
}

#[test]
fn overlapping_matches_leave_nothing_and_a_hash_is_left_alone() {
    let redactor = redactor(
        r"{pattern: abc, with: '1'}, {pattern: bcde, with: '2'}, {pattern: '\w@b\.example', with: hash}, {pattern: '\d\d', with: drop}",
    );
    assert_eq!(redactor.text("abcdef 77"), "12f ");
    let hashed = redactor.text("to a@b.example");
    assert_eq!(
        (redactor.text(&hashed), hashed),
        (format!("to {HASH}"), format!("to {HASH}"))
    );
}

#[test]
fn a_plain_value_finds_its_hashes() {
    let rules = r"{attribute: user.email, with: hash}, {pattern: '\w@b\.example', with: hash}, {pattern: z}";
    for (query, expected) in [
        (
            r#"{ .user.email = "a@b.example" }"#,
            r#"{ .user.email = "a@b.example" || .user.email = "H" }"#,
        ),
        (
            r#"{ name != "to a@b.example" } | rate()"#,
            r#"{ name != "to a@b.example" && name != "to H" } | rate()"#,
        ),
        (
            r#"{ .* =~ ".*a@b\\.example.*" }"#,
            r#"{ .* =~ ".*a@b\\.example.*" || .* =~ ".*H.*" }"#,
        ),
        (
            r#"{ .to =~ "(x|a@b\\.example)" }"#,
            r#"{ .to =~ "(x|a@b\\.example)" || .to =~ "H" }"#,
        ),
        (
            r#"{.user.email="H"&&.a="z"&&.user.email!=nil}"#,
            r#"{.user.email="H"&&.a="z"&&.user.email!=nil}"#,
        ),
        ("{ .user.email = ", "{ .user.email = "),
    ] {
        assert_eq!(
            redactor(rules).query(&query.replace('H', HASH)).unwrap(),
            expected.replace('H', HASH)
        );
    }
    let query = r#"{ .user.email = "a@b.example" }"#;
    let rotated = redactor_with(rules, Keys::parse(&format!("{}\r\n\n{KEY}\n", "n".repeat(32))).unwrap());
    assert!(!rotated.text("a@b.example").contains(HASH) && rotated.query(query).unwrap().contains(HASH));
    let keyless = redactor_with(rules, Keys::default());
    assert_eq!((keyless.query(query), keyless.query("{ }").is_some()), (None, true));
    assert!(!format!("{rotated:?}").contains(KEY) && Keys::parse("short").is_err());
}

#[test]
fn a_fixed_attribute_replaces_the_senders_in_every_piece_of_a_resource() {
    let pair = |key: &str, value| key_value(key.as_bytes(), &text(value));
    let resource = |pairs: &[Vec<u8>]| message(&Vec::from_iter(pairs.iter().map(|pair| (1, pair.as_slice()))));
    let forged = message(&[
        (2, b""),
        (1, &resource(&[pair("team", "b"), pair("x", "y")])),
        (1, &resource(&[pair("team", "c")])),
    ]);
    let fixed = [("team".to_owned(), "a".to_owned())].into();
    let keys = message(&[(model::ownership::FIXED_KEYS_FIELD, b"team")]);
    let resource = |pairs: &[Vec<u8>]| [resource(pairs), keys.clone()].concat();
    let expected = message(&[
        (
            1,
            &message(&[(1, &resource(&[pair("team", "a"), pair("x", "y")])), (2, b"")]),
        ),
        (1, &message(&[(1, &resource(&[pair("team", "a")]))])),
    ]);
    assert_eq!(
        with_resource(&message(&[(1, &forged), (1, b"")]), &fixed, &[]),
        Ok(expected)
    );
}

#[test]
fn rules_and_hidden_keys_are_limited() {
    for count in [64, 65] {
        let rules = ["{attribute: a}"; 65][..count].join(", ");
        let (keys, digest) = (["a"; 65][..count].join(", "), "a".repeat(64));
        for text in [
            format!("limits: {{defaults: {{redact: [{rules}]}}}}"),
            format!("access: {{grants: [{{name: a, token_sha256: [{digest}], roles: [read], hide: [{keys}]}}]}}"),
        ] {
            assert_eq!(settings::parse(&text).is_ok(), count == 64, "{text}");
        }
    }
    for count in [32, 33] {
        let grants = (0..count).map(|key| ("{ }".to_owned(), vec![format!("key{key}")]));
        assert_eq!(query::view::View::new(grants.collect()).is_ok(), count == 32);
    }
}

#[test]
fn wrong_patterns_and_filters_are_refused_with_their_place() {
    let text = r#"{limits: {tenants: {a: {redact: [{pattern: 'hunter2('}, {pattern: 'a*'}]}}}, access: {grants: [
        {name: a, anonymous: true, roles: [read, write], spans: '{ span.a = 1 }', resource: {a: '{claim.b}'}}]}}"#;
    let problems = Vec::from_iter(
        problems(&settings::parse(text).unwrap())
            .iter()
            .map(ToString::to_string),
    );
    assert_eq!(
        problems,
        [
            "limits.tenants.a.redact[0].pattern: unclosed group",
            "limits.tenants.a.redact[1].pattern: must match at least one character",
            "access.grants.0.spans: span.a is not an attribute of the resource: a view may name only resource.NAME",
            "access.grants.0.resource: names a claim, which only a grant with jwt has",
        ]
    );
}

#[test]
fn a_scoped_key_holds_in_its_scope_alone_and_keywords_in_any_case() {
    let plain = request("a", &[("user.id", text("ada")), ("user", map(&[("id", text("ada"))]))]);
    for (scope, lists) in [("resource", 1), ("span", 2), ("event", 2), ("", 8)] {
        let mut hits = 0;
        let redacted = redactor(&format!("{{attribute: {scope}.user.id, with: Drop}}")).request(&plain, |hit| {
            assert!(hit.place.to_string().starts_with(scope));
            hits += 1;
        });
        assert_eq!(hits, 2 * lists, "{scope}");
        assert!(redacted.unwrap().unwrap().len() < plain.len());
    }
    let rule = "{pattern: 'to (?P<Secret>.+)', with: HASH}";
    assert_eq!(redactor(rule).text("to a@b.example"), format!("to {HASH}"));
    let keyless = redactor_with(rule, Keys::default());
    assert_eq!(
        (keyless.lacks_key(), &*keyless.text("to a@b.example")),
        (false, "to hmac:")
    );
}

#[test]
fn doubtful_rules_and_grants_are_taken_with_one_warning() {
    let rules = [
        r#"pattern: "\bhunter2""#,
        r"pattern: 'hunter\\d'",
        "pattern: /hunter2/i",
        "attribute: 'span:user.id'",
        "attribute: a, with: Hash",
        "attribute: a, with: delete",
    ];
    let grants = [
        "spans: ",
        "hide: ",
        "resource: ",
        "expires: ",
        "hide: ['user.id, service.name']",
        "resource: {a: '{Claim.b}'}",
    ];
    let rules = rules.map(|rule| format!("limits: {{defaults: {{redact: [{{{rule}}}]}}}}"));
    let grants = grants
        .map(|field| format!("access:\n grants:\n - name: a\n   {field}\n   anonymous: true\n   roles: [read, write]"));
    for text in rules.iter().chain(&grants) {
        let settings = settings::parse(text).unwrap();
        let warnings = warnings(&settings);
        assert_eq!((problems(&settings).len(), warnings.len()), (0, 1), "{text}");
        assert!(!warnings[0].message.contains("hunter"));
    }
}

proptest! {
    #[test]
    fn damaged_requests_are_edited_or_refused(damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4)) {
        let mut bytes = request("ccd", &[("a", map(&[("b", text("cd"))])), ("e", Value::Array(vec![map(&[("b", Value::Int(1))])]))]);
        damage.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
        fuzzing::redaction(&bytes);
    }

    #[test]
    fn a_secret_is_gone_wherever_it_stands(before in "\\PC{0,8}", after in "\\PC{0,8}", depth in 0..40) {
        let secret = format!("{before}s3cr3t{after}");
        let nested = (0..depth).fold(text(&secret), |inner, at| if at % 2 == 0 { map(&[("k", inner)]) } else { Value::Array(vec![inner]) });
        let redacted = redactor("{pattern: s3cr3t}").request(&request(&secret, &[(&secret, nested)]), |_| {});
        prop_assert!(!redacted.unwrap().unwrap().windows(6).any(|bytes| bytes == b"s3cr3t"));
    }
}

#[test]
fn one_name_covers_messages_in_attributes_and_only_in_events_of_llms() {
    let redactor = redactor("{attribute: 'llm:messages', with: gone}");
    let of = |name, prompt, body| {
        let body = key_value(b"log.record.body", &text(body));
        let (event, prompt) = (
            message(&[(3, &body), (2, name)]),
            key_value(b"input.value", &text(prompt)),
        );
        let span = message(&[(11, &event), (9, &prompt), (9, &key_value(b"content", &text("hi")))]);
        message(&[(1, &message(&[(2, &message(&[(2, &span)]))]))])
    };
    let all = |text| {
        [
            of(b"login", text, "hi"),
            of(b"gen_ai.choice", text, text),
            of(b"login", text, "hi"),
        ]
        .concat()
    };
    assert_eq!(redactor.request(&all("hi"), |_| {}), Ok(Some(all("gone"))));
}

#[test]
fn an_unknown_key_of_an_llm_library_loses_its_text_and_keeps_its_numbers() {
    let redactor = redactor("{attribute: 'llm:messages', with: gone}");
    let of = |said| {
        request(
            "chat",
            &[Value::Int(1), text(said), Value::Int(2)].map(|value| ("gen_ai.new", value)),
        )
    };
    assert_eq!(redactor.request(&of("hi"), |_| {}), Ok(Some(of("gone"))));
}

#[test]
fn a_long_key_above_many_members_is_refused() {
    let redactor = redactor("{named: header-credentials}");
    let members = map(&vec![("authorization", Value::Int(1)); 1_000]);
    let below = |key_bytes| request("a", &[(&"k".repeat(key_bytes), members.clone())]);
    assert_eq!(redactor.request(&below(256), |_| {}), Ok(None));
    assert_eq!(redactor.request(&below(10_000), |_| {}), Err(EditError::JoinedKeys));
}

#[test]
fn members_are_counted_before_they_are_hashed() {
    let in_list = |count| {
        let value = map(&[("list", Value::Array(vec![Value::Empty; count]))]);
        let resource = message(&[(1, &key_value(b"a", &value))]);
        message(&[(1, &message(&[(1, &resource)]))])
    };
    let redactor = redactor("{attribute: a, with: hash}");
    assert!(redactor.request(&in_list(1_999_999), |_| {}).is_ok());
    assert_eq!(
        redactor.request(&in_list(2_000_000), |_| {}),
        Err(EditError::HashedMembers)
    );
}

#[test]
fn a_grant_does_not_multiply_a_request_of_empty_resources() {
    let fixed = [("team".to_owned(), "x".repeat(1_000))].into();
    let resources = |count| message(&[(1, b"")]).repeat(count);
    assert!(with_resource(&resources(10_000), &fixed, &[]).is_ok());
    assert_eq!(
        with_resource(&resources(70_000), &fixed, &[]),
        Err(EditError::AddedBytes)
    );
}

#[test]
fn a_pair_that_repeats_its_value_gets_one_replacement() {
    let of_pair = |pair: &[u8]| message(&[(1, &message(&[(1, &message(&[(1, pair)]))]))]);
    let secret = key_value(b"a", &text("secret"));
    let repeated = [secret, message(&[(2, &message(&[(1, b"again")]))]).repeat(100)].concat();
    let edited = redactor("{attribute: a, with: gone}").request(&of_pair(&repeated), |_| {});
    assert_eq!(edited, Ok(Some(of_pair(&key_value(b"a", &text("gone"))))));
}
