//! Crosses names, spellings, values and forms: the same secret must go in every form, and the same ordinary value must stay.

use model::Value;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;
use settings::redaction::{DEFAULT_RULES, NamedRule, with_defaults};

use super::tests::{all_rules, encodings};
use crate::tests::{map, redactor, request, text};
use crate::{Keys, Redactor};

#[rustfmt::skip]
const PASSWORD_NAMES: &[&str] = &[
    "password", "db password", "new password", "password confirmation", "passwd", "passphrase", "smtp pass", "api key",
    "client secret", "secret key", "secret access key", "private key", "access token", "refresh token", "x auth token",
    "subscription key", "secret string", "id token hint", "db passwort", "kennwort", "wachtwoord", "mot de passe",
    "contrasena", "nova senha", "losenord", "passord", "adgangskode", "salasana", "haslo", "heslo", "sifre",
];
#[rustfmt::skip]
const TOKEN_NAMES: &[&str] = &["token", "github token", "jwt", "signature", "credentials", "auth", "app key", "auth code"];
const PIN_NAMES: &[&str] = &["pin", "card pin", "otp", "totp code", "cvv", "password"];
#[rustfmt::skip]
const ORDINARY_NAMES: &[&str] = &[
    "password policy", "token type", "max tokens", "next page token", "secret name", "idempotency key", "cache key", "bypass",
    "shipping", "session id", "request id", "status code", "public key", "author", "has password", "token count", "design",
];

fn without(disabled: &[NamedRule]) -> Redactor {
    Redactor::new(&with_defaults(&[], disabled), Keys::default()).unwrap()
}

fn spellings(name: &str) -> [String; 6] {
    let capitalised = String::from_iter(name.split(' ').map(|word| word[..1].to_uppercase() + &word[1..]));
    [
        name.replace(' ', "_"),
        name.replace(' ', "-"),
        name.replace(' ', "."),
        name.replace(' ', "_").to_uppercase(),
        name[..1].to_owned() + &capitalised[1..],
        capitalised,
    ]
}

/// Attributes that give `name` this value, in every form.
fn forms(name: &str, value: &str) -> Vec<(String, Value)> {
    let texts = [
        format!("https://shop.example/a?x=1&{name}={value}&y=2"),
        format!("{name}={value}&y=2"),
        format!("Server=db;{name}={value};Pooling=true"),
        format!("env {name}={value} app"),
        format!("app --{name} {value} --debug"),
        format!("app --{name}={value} --debug"),
        format!("Login(user='ada', {name}='{value}')"),
        format!("{{'{name}': '{value}'}}"),
        format!("a:\n  {name}: {value}\n  b: 1"),
        format!("<a><{name}>{value}</{name}></a>"),
        format!("UPDATE a SET {name} = '{value}' WHERE id = 1"),
        format!("INSERT INTO a (id, {name}) VALUES (1, '{value}')"),
        json!({"a": {name: value}}).to_string(),
        json!([{"name": name, "value": value}]).to_string(),
        json!(["app", format!("--{name}"), value]).to_string(),
    ];
    let list = |items: &[&str]| Value::Array(items.iter().map(|item| text(item)).collect());
    let mut forms = vec![
        (name.to_owned(), text(value)),
        (format!("graphql.variables.{name}"), text(value)),
        (format!("http.request.header.{name}"), list(&[value])),
        (format!("rpc.response.trailer.{name}"), list(&[value])),
        ("body".to_owned(), map(&[("user", map(&[(name, text(value))]))])),
        (
            "process.command_args".to_owned(),
            list(&["app", &format!("--{name}"), value]),
        ),
    ];
    if let Ok(number) = value.parse::<i64>() {
        forms.push((name.to_owned(), Value::Int(number)));
        forms.push(("body".to_owned(), text(&json!({name: number}).to_string())));
    }
    let encoded = texts.iter().flat_map(|text| encodings(text));
    forms.extend(encoded.map(|encoded| ("message".to_owned(), text(&encoded))));
    forms
}

/// The request with this attribute in every scope, as it is stored; `None` if it is stored as it was sent.
fn stored(redactor: &Redactor, key: &str, value: &Value) -> Option<Vec<u8>> {
    redactor
        .request(&request("a", &[(key, value.clone())]), |_| {})
        .unwrap()
}

fn secrets() -> impl Strategy<Value = (&'static str, String)> {
    let random = || "([A-Z][a-z][0-9][a-zA-Z0-9]){6,12}|([a-f][0-9][a-f0-9]{2}){8}";
    prop_oneof![
        (select(PASSWORD_NAMES), "[A-Z]?q[a-z]{5,9}(2027|_7)?"),
        (select(PASSWORD_NAMES), "[1-9][0-9]{3,8}"),
        (select(PASSWORD_NAMES), random()),
        (select(TOKEN_NAMES), random()),
        (select(PIN_NAMES), "[1-9][0-9]{3,7}"),
    ]
}

fn ordinary_values() -> impl Strategy<Value = (&'static str, String)> {
    let secret_names = || select([PASSWORD_NAMES, TOKEN_NAMES, PIN_NAMES].concat());
    prop_oneof![
        (select(ORDINARY_NAMES), "[a-zA-Z0-9]{4,32}"),
        (secret_names(), r"true|false|null|\?|\$1|\*\*\*|\$\{NAME\}"),
        (
            select(&["time to first token", "cost per token", "cached token"][..]),
            r"[0-9]{1,9}|0\.[0-9]{1,6}|[0-9]{1,3}ms"
        ),
    ]
}

#[test]
fn a_key_that_ends_in_a_password_beyond_ascii_is_a_secret() {
    let redactor = without(&[]);
    let is_redacted = |key: &str| {
        let in_map = map(&[(key, text("qhunter2027"))]);
        [
            stored(&redactor, key, &text("qhunter2027")),
            stored(&redactor, "body", &in_map),
        ]
        .map(|once| once.is_some())
    };
    #[rustfmt::skip]
    let secret = [
        "user.пароль", "новыйПароль", "DB_ПАРОЛЬ", "用户密码", "db.密碼", "パスワード", "user.비밀번호", "סיסמה", "รหัสผ่าน", "पासवर्ड",
        "db.lösenord", "noweHasło", "şifre",
    ];
    for key in secret {
        assert_eq!(is_redacted(key), [true; 2], "{key}");
    }
    for key in [
        "пароль.политика",
        "пользователь",
        "密码长度",
        "订单号码",
        "パスワード.policy",
        "größe",
        "hasło_typ",
    ] {
        assert_eq!(is_redacted(key), [false; 2], "{key}");
    }
}

proptest! {
    #[test]
    fn a_secret_goes_in_every_form_and_spelling((name, value) in secrets(), spelling in 0..6_usize) {
        let redactor = without(&[]);
        for (key, form) in forms(&spellings(name)[spelling], &value) {
            let once = stored(&redactor, &key, &form);
            let is_gone = |once: &Vec<u8>| !once.windows(value.len()).any(|bytes| bytes == value.as_bytes());
            prop_assert!(once.as_ref().is_some_and(is_gone), "{key}: {form:?}");
            prop_assert_eq!(redactor.request(&once.unwrap(), |_| {}), Ok(None), "{} changes again: {:?}", key, form);
        }
    }

    #[test]
    fn an_ordinary_value_stays_in_every_form_and_spelling((name, value) in ordinary_values(), spelling in 0..6_usize) {
        let redactor = without(&[]);
        for (key, form) in forms(&spellings(name)[spelling], &value) {
            prop_assert!(stored(&redactor, &key, &form).is_none(), "{key}: {form:?}");
        }
    }
}

#[test]
fn attributes_are_judged_by_their_name_and_their_value() {
    let redactor = without(&[]);
    let list = |items: &[&str]| Value::Array(items.iter().map(|item| text(item)).collect());
    let gone = || Some(text("[redacted]"));
    for (key, value, expected) in [
        ("user.pin", Value::Double(4711.0), gone()),
        ("graphql.variables.input.token", text("f00dfeed77"), gone()),
        ("http.request.cookie", text("sid=abc"), gone()),
        ("http.request.header.cookie.connect.sid", text("abc"), gone()),
        ("http.request.header.token", list(&["opensesame"]), gone()),
        ("http.request.header.x-amzn-oidc-data", list(&["abc"]), gone()),
        ("http.request.header.x-ms-client-principal", list(&["abc"]), gone()),
        (
            "api",
            map(&[("key", text("abc"))]),
            Some(map(&[("key", text("[redacted]"))])),
        ),
        ("db.statement", text("auth opensesame"), Some(text("auth [redacted]"))),
        (
            "args",
            list(&["mysql", "-pabc", "shop"]),
            Some(list(&["mysql", "-p[redacted]", "shop"])),
        ),
        (
            "args",
            list(&["--password", "a b", "a b"]),
            Some(list(&["--password", "[redacted]", "a b"])),
        ),
        ("operation", text("auth opensesame"), None),
        ("password", Value::Bool(true), None),
        ("password", map(&[("type", text("string"))]), None),
        ("password", text(&format!("hmac:{}", "0a".repeat(16))), None),
        ("metadata.time_to_first_token", Value::Int(350_000_000), None),
        ("metadata.slowest_token", Value::Double(0.35), None),
        (
            "http.response.header.access-control-allow-credentials",
            list(&["true"]),
            None,
        ),
        ("cookie.name", text("sid"), None),
        ("gpio.pin", Value::Int(17), None),
        ("env.PWD", text("/srv/shop"), None),
        ("code.function.signature", text("com.example.Orders.place"), None),
        ("payment.authorization", text("approved"), None),
        (
            "messaging.kafka.message.key",
            text("0a1b2c3d4e5f60718293a4b5c6d7e8f9"),
            None,
        ),
    ] {
        let expected = expected.map(|expected| request("a", &[(key, expected)]));
        assert!(stored(&redactor, key, &value) == expected, "{key}: {value:?}");
    }
}

#[test]
fn a_rule_that_is_switched_off_shows_what_it_covers_whatever_its_shape() {
    let jwt = ["eyJhbGciOiJIUzI1NiJ9", "eyJzdWIiOiIxIn0", "Xq7LmN02abXq7LmN02ab"].join(".");
    for (rule, key, value) in [
        (
            NamedRule::HeaderCredentials,
            "http.request.header.x-auth-token",
            jwt.clone(),
        ),
        (
            NamedRule::HeaderCredentials,
            "http.request.header.cookie",
            format!("jwt={jwt}"),
        ),
        (NamedRule::HeaderCredentials, "metadata.api_key", jwt.clone()),
        (
            NamedRule::HeaderCredentials,
            "message",
            format!("Authorization: Bearer {jwt}"),
        ),
        (
            NamedRule::HeaderCredentials,
            "message",
            format!("Cookie: a=b; jwt={jwt}"),
        ),
        (NamedRule::UrlCredentials, "url.full", format!("/a?token={jwt}")),
        (
            NamedRule::UrlCredentials,
            "url.full",
            format!("https://ada:{jwt}@shop.example"),
        ),
        (NamedRule::UrlCredentials, "body", json!({"password": jwt}).to_string()),
        (NamedRule::UrlCredentials, "command", format!("app --password={jwt}")),
        (NamedRule::AttributeCredentials, "db.password", "abc".to_owned()),
        (
            NamedRule::CommandCredentials,
            "command",
            format!("app --password {jwt}"),
        ),
        (NamedRule::KnownTokens, "message", format!("cannot read {jwt}")),
    ] {
        for disabled in DEFAULT_RULES {
            let is_shown = stored(&without(&[disabled]), key, &text(&value)).is_none();
            assert_eq!(is_shown, disabled == rule, "{disabled:?}: {key} = {value}");
        }
    }
}

#[test]
fn a_search_finds_an_attribute_that_a_built_in_rule_has_hashed() {
    for (rule, key) in [
        ("header-credentials", "http.request.header.x-api-key"),
        ("attribute-credentials", "api_key"),
    ] {
        let redactor = redactor(&format!("{{named: {rule}, with: hash}}"));
        let query = format!(r#"{{ span."{key}" = "abc" }}"#);
        let rewritten = redactor.query(&query).unwrap();
        let hash = &rewritten[rewritten.find("hmac:").unwrap()..][..crate::hash::HASH_BYTES];
        assert_eq!(
            stored(&redactor, key, &text("abc")),
            Some(request("a", &[(key, text(hash))]))
        );
    }
}

/// A search that read the rest of the text again at each repetition would take hours.
#[test]
fn long_repetitions_are_searched_in_linear_time() {
    let redactor = all_rules("X");
    #[rustfmt::skip]
    let pieces = [
        "code=", "?code=", "token:", "token=(", "key='\\", "pin=\"", "cookie: ", "authorization:", "<pin>", "--password \\'", "-p",
        "AUTH ", "password '", "identified by ", "insert into a (pin) values (", "insert into a (", "select ", "eyJ-", "sk-", "a:@",
        "-----BEGIN PRIVATE ", "\"--token\",", "\",\"", ")", " ", ":", "\" :", "%25", "\\\\", "services/T", "'(", "auth=a;", ",a", "-a'",
    ];
    for piece in pieces {
        let long = format!(
            "update a set --b 1 {} token=hunter2",
            piece.repeat(300_000 / piece.len())
        );
        assert!(redactor.text(&long).starts_with("update a set"), "{piece}");
    }
}
