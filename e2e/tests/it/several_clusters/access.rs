//! Checks that a reader never sees more through a remote cluster than was granted.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use serde_json::{Value, json};
use vivace_e2e::client::hex;
use vivace_e2e::shop::{of_service, text};

use super::{ALL, Region, list, listing};
use crate::fixture::{Fixture, binary, fixture, token};
use crate::ui_trace::{MILLI, now, span};

const EMAIL: &str = "ada@example.com";
/// The token of the remote cluster hides this value, and the view of the team hides the next.
const CARD: &str = "card-of-ada";
const NOTE: &str = "note-about-ada";

/// One span of a team, in a trace of its own.
fn work(number: u8, team: &str, name: &str) -> ResourceSpans {
    let span = Span {
        trace_id: vec![number; 16],
        attributes: vec![text("user.email", EMAIL), text("card", CARD), text("note", NOTE)],
        ..span((1, 0), name, now() - 60_000 * MILLI, (0, 5))
    };
    let mut group = of_service(team, vec![span]);
    group.resource.as_mut().unwrap().attributes.push(text("team", team));
    group
}

/// A header value with a new token, and its grant with these further fields.
fn credential(name: &str, roles: &str, fields: &Value) -> (String, Value) {
    let (token, mut grant) = token(&binary(), &["--name", name, "--role", roles]);
    grant
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    (format!("Bearer {token}"), grant)
}

fn secret_file(fixture: &Fixture, name: &str, content: &str) -> Value {
    let path = fixture.scratch.path().join(name);
    std::fs::write(&path, content).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    json!(path)
}

/// A cluster that hashes addresses with a key of its own.
fn hashing(name: &str, settings: Value) -> Fixture {
    let mut fixture = fixture(&format!("several_clusters::access-{name}"), settings);
    let key_file = secret_file(&fixture, "key", &name.repeat(32));
    let rules = json!([{"attribute": "user.email", "with": "hash"}]);
    fixture.options.settings["limits"] = json!({"redact_key_file": key_file, "defaults": {"redact": rules}});
    fixture
}

/// The names of the root spans that a search finds.
async fn found(region: &Region, query: &str, headers: &[(&str, &str)]) -> BTreeSet<String> {
    let answer = region.get("/api/search", &[("q", query)], headers).await.complete();
    let names = list(&answer["traces"])
        .iter()
        .map(|trace| trace["rootTraceName"].as_str().unwrap());
    names.map(str::to_owned).collect()
}

fn names<const N: usize>(names: [&str; N]) -> BTreeSet<String> {
    names.map(str::to_owned).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_and_both_views_apply_to_remote_spans() {
    let (writer, of_writer) = credential("writer", "write", &json!({}));
    let remote_view = json!({"spans": r#"{ resource.team != "legal" }"#, "hide": ["card"]});
    let (remote, of_remote) = credential("eu", "read", &remote_view);
    let us = Region::of(hashing("us", json!({"access": {"grants": [of_writer, of_remote]}}))).await;
    let remote_spans = vec![
        work(1, "shop", "us-shop"),
        work(2, "bank", "us-bank"),
        work(3, "legal", "us-legal"),
    ];
    us.send(remote_spans, &[("authorization", &writer)]).await;

    let (plain, of_plain) = credential("plain", "read", &json!({}));
    let (wide, of_wide) = credential("wide", "read", &json!({"remote_clusters": ["all"]}));
    let team_view = json!({"remote_clusters": ["us"], "spans": r#"{ resource.team = "shop" }"#, "hide": ["note"]});
    let (team, of_team) = credential("team", "read", &team_view);
    let mut eu = hashing(
        "eu",
        json!({"access": {"grants": [of_writer, of_plain, of_wide, of_team]}}),
    );
    let mut entry = us.entry("us");
    entry["token_file"] = secret_file(&eu, "token", &format!("{}\n", remote.trim_start_matches("Bearer ")));
    eu.options.settings["remote_clusters"] = listing([entry.clone()])["remote_clusters"].take();
    let eu = Region::of(eu).await;
    eu.send(vec![work(4, "shop", "eu-shop")], &[("authorization", &writer)])
        .await;

    let forged = ("x-vivace-remote-grants", r#"[{"clusters": ["all"], "view": null}]"#);
    let as_plain = [ALL, ("authorization", &plain), forged];
    assert_eq!(found(&eu, "{ }", &as_plain).await, names(["eu-shop"]));
    let naming_us = [(ALL.0, "us"), ("authorization", &plain), forged];
    assert_eq!(eu.get("/api/search", &[], &naming_us).await.status, 403);
    assert_eq!(
        list(&eu.get("/api/clusters", &[], &as_plain).await.json()["clusters"]).len(),
        1
    );

    let as_wide = [ALL, ("authorization", &wide)];
    let as_team = [ALL, ("authorization", &team)];
    let by_email = format!(r#"{{ span.user.email = "{EMAIL}" }}"#);
    assert_eq!(
        found(&eu, &by_email, &as_wide).await,
        names(["eu-shop", "us-bank", "us-shop"])
    );
    assert_eq!(found(&eu, &by_email, &as_team).await, names(["eu-shop", "us-shop"]));
    for query in [
        r#"{ span.card =~ "card.*" }"#,
        "{ .card != nil }",
        &format!(r#"{{ .* = "{CARD}" }}"#),
    ] {
        assert_eq!(found(&eu, query, &as_wide).await, names(["eu-shop"]), "{query}");
    }
    for query in [
        r#"{ span.note =~ "note.*" }"#,
        "{ .note != nil }",
        &format!(r#"{{ .* = "{NOTE}" }}"#),
    ] {
        assert_eq!(found(&eu, query, &as_team).await, names([]), "{query}");
    }

    let only_us = [(ALL.0, "us"), ("authorization", &team)];
    let traces = [1, 2, 3].map(|number| format!("/api/v2/traces/{}", hex(&[number; 16])));
    let mut shown = String::new();
    for (path, query) in [
        (traces[0].as_str(), None),
        (&traces[1], None),
        (&traces[2], None),
        ("/api/search", Some("{ } | select(span.card, span.note, resource.team)")),
        (
            "/api/metrics/query",
            Some("{ } | count_over_time() by (span.card, span.note, resource.team)"),
        ),
        ("/api/metrics/query", Some("{ } | compare({ status = error })")),
        ("/api/v2/search/tag/span.card/values", None),
        ("/api/v2/search/tag/span.note/values", None),
        ("/api/v2/search/tag/resource.team/values", None),
        ("/api/counts", None),
        ("/api/incidents", None),
    ] {
        let parameters = Vec::from_iter(query.map(|query| ("q", query)));
        let response = eu.get(path, &parameters, &only_us).await;
        assert!([200, 404].contains(&response.status), "{path}: {response:?}");
        shown += &response.text;
    }
    assert!(shown.contains("us-shop"));
    for secret in [CARD, NOTE, "bank", "legal"] {
        assert!(!shown.contains(secret), "{secret}: {shown}");
    }

    let open = Region::start("access-open", listing([entry])).await;
    let answer = open.get("/api/search", &[("q", "{ }")], &[ALL]).await;
    assert!(
        answer.reasons.contains("open to all readers") && !answer.text.contains("us-shop"),
        "{answer:?}"
    );

    // A running node renames files, and grep fails on a file that vanishes.
    eu.node.stop().await.unwrap();
    let mut search_of_disk = Command::new("grep");
    search_of_disk
        .args(["--recursive", "--quiet", "us-shop"])
        .arg(eu.fixture.scratch.path());
    assert_eq!(search_of_disk.status().unwrap().code(), Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_belongs_to_one_tenant_and_maps_it_to_one_remote_tenant() {
    let mut settings = json!({"tenancy": {"multitenancy_enabled": true}});
    let us = Region::start("tenants-us", settings.clone()).await;
    for (number, tenant) in [(1, "shop"), (2, "shop-us"), (3, "bank")] {
        us.send(vec![work(number, tenant, tenant)], &[("x-scope-orgid", tenant)])
            .await;
    }
    let mut entry = us.entry("us");
    entry["tenant"] = json!("shop-us");
    settings["remote_clusters"] = json!({"tenants": {"shop": {"clusters": [entry]}}});
    let eu = Region::start("tenants-eu", settings).await;
    assert_eq!(
        found(&eu, "{ }", &[ALL, ("x-scope-orgid", "shop")]).await,
        names(["shop-us"])
    );
    assert_eq!(found(&eu, "{ }", &[ALL, ("x-scope-orgid", "bank")]).await, names([]));
    let of_both = eu.get("/api/search", &[], &[ALL, ("x-scope-orgid", "bank|shop")]).await;
    assert_eq!(of_both.status, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_span_of_another_owner_is_no_copy() {
    let teams = ["shop", "bank"].map(|team| credential(team, "write", &json!({"resource": {"team": team}})));
    let access = json!({"mode": "observe", "grants": [teams[0].1, teams[1].1]});
    let us = Region::start("owners-us", json!({"access": access})).await;
    let mut settings = listing([us.entry("us")]);
    settings["access"] = access;
    let eu = Region::start("owners-eu", settings).await;
    for (number, remote_sender, expected) in [(1, &teams[0].0, 1), (2, &teams[1].0, 2)] {
        let span = work(number, "web", "pay");
        eu.send(vec![span.clone()], &[("authorization", &teams[0].0)]).await;
        us.send(vec![span], &[("authorization", remote_sender)]).await;
        let trace = eu
            .get(&format!("/api/v2/traces/{}", hex(&[number; 16])), &[], &[ALL])
            .await;
        assert_eq!(
            list(&trace.complete()["trace"]["resourceSpans"]).len(),
            expected,
            "{trace:?}"
        );
    }
}
