//! After any one slip in the section `access` or in a rule of `redact`, no reader sees more, unless the settings are refused.
//!
//! Every field is emptied, misspelt and made invalid in turn. A misspelt key of the user's own, `[]` and `{}` are no slips that a
//! node could know: they are valid settings that say something else.

use std::collections::BTreeSet;
use std::sync::Arc;

use context::NodeContext;
use model::proto::write_bytes;
use model::{ManualClock, SpanTable, TenantId};
use query::view::View;
use serde_json::{Value, json};
use settings::Role;
use test_spans::json::{attribute, merged, traces};

use crate::issuer::{Issuer, SigningKey};
use crate::parts_and_links::root;

/// In seconds.
const NOW: u64 = 1_800_000_000;
const TOKENS: [&str; 3] = ["shop", "support", "former"];
const ATTRIBUTES: [(&str, &str); 7] = [
    ("plain", "for-all"),
    ("user.id", "a-user"),
    ("input.value", "a-prompt"),
    ("card.pin", "a-pin"),
    ("user.email", "a-mail"),
    ("url", "sid=abc"),
    ("number", "4111111111111111"),
];

fn valid(issuer: &Issuer, folder: &std::path::Path) -> Value {
    let [shop, support, former] = TOKENS.map(|name| {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, format!("{name:x<40}").as_bytes());
        [settings::TokenDigest(digest.as_ref().try_into().unwrap()).to_string()]
    });
    let reader = |grant| merged(json!({"tenants": ["a"], "roles": ["read"]}), &grant);
    let grants = [
        json!({"name": "shop", "token_sha256": shop, "spans": r#"{ resource.team = "shop" }"#, "roles": ["read", "write"], "resource": {"team": "shop"}}),
        json!({"name": "support", "token_sha256": support, "hide": ["user.id", "llm:messages"]}),
        json!({"name": "former", "token_sha256": former, "expires": "2020-01-01T00:00:00Z"}),
        json!({"name": "boss", "jwt": {"issuer": "sso", "subject": "boss"}}),
        json!({"name": "admins", "jwt": {"issuer": "sso", "claims": {"groups": "admins"}}}),
        json!({"name": "auditors", "jwt": {"issuer": "sso"}, "spans": r#"{ !(resource.team = "{claim.groups}") }"#}),
    ];
    json!({
        "tenancy": {"multitenancy_enabled": true},
        "access": {"mode": "required", "grants": grants.map(reader),
            "issuers": {"sso": {"issuer": issuer.url, "audiences": ["vivace"], "jwks_file": folder.join("keys")}}},
        "limits": {"redact_key_file": folder.join("key"), "defaults": {"redact": [
            {"attribute": "card.pin", "with": "drop"}, {"attribute": "user.email", "with": "hash"},
            {"pattern": r"\bsid=(?P<secret>\w+)"}, {"named": "card-numbers"}]}},
    })
}

/// The wrong forms of the value of `field`.
fn slips(field: &str, value: &Value) -> Vec<Value> {
    let mut wrong = vec![Value::Null, json!(""), json!([[value]])];
    wrong.extend(inner_slips(field, value));
    let Some(text) = value.as_str() else { return wrong };
    let mut texts = vec![
        format!("{text}\n"),
        text.replace("claim.", "Claim."),
        text.replace("claim.", "claims."),
    ];
    match field {
        "hide" | "attribute" => texts.extend([
            format!("span.{text}"),
            format!(".{text}"),
            format!(" {text}"),
            format!("x, {text}"),
            text.to_uppercase(),
            text.replace("messages", "mesages"),
        ]),
        "pattern" => texts.extend([
            text.replace(r"\b", "\x08"),
            text.replace("secret", "Secret"),
            format!("{text}("),
        ]),
        _ => texts.extend([text.to_uppercase(), format!("{text}x"), " ".to_owned()]),
    }
    wrong.extend(texts.into_iter().filter(|other| other != text).map(Value::from));
    wrong
}

/// A list or a mapping with one slip inside.
fn inner_slips(field: &str, value: &Value) -> Vec<Value> {
    let mut wrong = Vec::new();
    for (at, item) in value.as_array().into_iter().flatten().enumerate() {
        for slip in slips(field, item) {
            let mut list = value.clone();
            list[at] = slip;
            wrong.push(list);
        }
    }
    for (key, member) in value.as_object().into_iter().flatten() {
        wrong.extend(
            slips(key, member)
                .iter()
                .map(|slip| merged(value.clone(), &json!({key: slip}))),
        );
        let mut misspelt = merged(value.clone(), &json!({format!("{key}s"): member}));
        misspelt.as_object_mut().unwrap().remove(key);
        wrong.push(misspelt);
    }
    wrong
}

/// A team's span as it is stored; `None` if it is refused.
fn stored(context: &NodeContext, team: &str) -> Option<SpanTable> {
    let span = merged(
        root(1, 1, 1),
        &json!({"attributes": ATTRIBUTES.map(|(key, value)| attribute(key, value))}),
    );
    let request = traces("web", &[span]).to_string();
    let request = wire::json::export_request(request.as_bytes()).unwrap();
    let redactor = context.redaction.for_spans(&TenantId::new("a").unwrap()).ok()?;
    let request = redactor
        .and_then(|redactor| redactor.request(&request, |_| {}).unwrap())
        .unwrap_or(request);
    let (mut table, mut resource) = (SpanTable::new(), Vec::new());
    write_bytes(
        &mut resource,
        1,
        &model::value::key_value(b"team", &model::Value::String(team.into())),
    );
    let (resource, scope) = (
        table.intern_resource(Some(&resource), b""),
        table.intern_scope(None, b""),
    );
    table
        .append(resource, scope, model::otlp::spans(&request).next()?.unwrap())
        .unwrap();
    Some(table)
}

/// The values that each reader sees, by tenant and team; `None` if the settings are refused.
async fn seen(file: &Value, tokens: &[String]) -> Option<BTreeSet<(usize, [&'static str; 3])>> {
    let settings = settings::parse(&file.to_string()).ok()?;
    context::reload::check_rules(&settings, false).ok()?;
    assert_eq!(settings::parse(&settings.to_yaml()).unwrap(), settings);
    let context = NodeContext::new(settings, Arc::new(ManualClock::at(NOW * 1_000_000_000)));
    let mut seen = BTreeSet::new();
    for (reader, token) in tokens.iter().enumerate() {
        for (tenant, team) in [("a", "shop"), ("a", "pay"), ("b", "shop")] {
            let mut headers = http::HeaderMap::new();
            headers.insert("authorization", format!("Bearer {token}").parse().unwrap());
            headers.insert("x-scope-orgid", tenant.parse().unwrap());
            let client = Default::default();
            let asking =
                context
                    .access
                    .authorize_request("http", &context.tenancy, (&[Role::Read], &client), &mut headers);
            let Some(mut table) = asking.await.ok().and_then(|_| stored(&context, team)) else {
                continue;
            };
            let grants = Vec::from_iter(
                access::view::of(&headers)
                    .unwrap()
                    .into_iter()
                    .map(|grant| (grant.spans, grant.hide)),
            );
            if !grants.is_empty() {
                table = search::trace::viewed_trace::apply(&View::new(grants).unwrap(), &table).unwrap();
            }
            let mut shown = Vec::new();
            (0..table.len() as u32).for_each(|row| table.write_span(row, &mut shown));
            let values = ATTRIBUTES
                .iter()
                .filter(|(_, value)| String::from_utf8_lossy(&shown).contains(value));
            seen.extend(values.map(|(key, _)| (reader, [tenant, team, key])));
        }
    }
    Some(seen)
}

#[tokio::test(start_paused = true)]
async fn no_reader_sees_more_after_any_one_slip() {
    let (issuer, key, folder) = (
        Issuer::start(None).await,
        SigningKey::new("one"),
        tempfile::tempdir().unwrap(),
    );
    std::fs::write(folder.path().join("keys"), crate::issuer::key_set(&[&key])).unwrap();
    std::fs::write(folder.path().join("key"), "k".repeat(32)).unwrap();
    let mut tokens = Vec::from(TOKENS.map(|name| format!("{name:x<40}")));
    tokens.extend([
        key.sign(&merged(
            issuer.claims(0),
            &json!({"groups": "shop", "iat": NOW, "exp": NOW + 60}),
        )),
        "x".repeat(40),
    ]);
    let valid = valid(&issuer, folder.path());
    assert_eq!(
        context::warnings::warnings(&settings::parse(&valid.to_string()).unwrap()),
        []
    );
    let before = seen(&valid, &tokens).await.unwrap();
    let counts = [0, 1, 2, 3, 4].map(|reader| before.iter().filter(|(other, _)| *other == reader).count());
    assert_eq!(counts, [3, 2, 0, 3, 0]);
    let mut taken = 0;
    for section in ["/access", "/limits/defaults/redact"] {
        for slip in inner_slips("", valid.pointer(section).unwrap()) {
            let mut file = valid.clone();
            *file.pointer_mut(section).unwrap() = slip;
            if let Some(after) = seen(&file, &tokens).await {
                assert!(
                    after.is_subset(&before),
                    "{:?} in {file}",
                    after.difference(&before).collect::<Vec<_>>()
                );
                taken += 1;
            }
        }
    }
    assert!(taken > 50, "only {taken} slips were not refused");
}
