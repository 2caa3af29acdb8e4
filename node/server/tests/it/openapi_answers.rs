//! Holds the schemas of the OpenAPI document against a node's answers.
//!
//! The test fails if a JSON response has no named schema or is not asked for here, if an answer is invalid or has a field
//! that its schema lacks, or if no answer has a part of some schema, as when the data leaves a list empty.

mod checker;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use clap::Parser as _;
use commands::cli::{Cli, Command};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use test_spans::json::{attribute, merged, traces};
use traffic::template::{PREFIX_BYTES, Templates};

use crate::cluster::until;
use crate::compare::blocks;
use crate::issuer::{Issuer, SigningKey, key_set};
use crate::parts_and_links::{get, ids, logs, now_unix_nanos, post, root, send};
use crate::single_node::{Running, start_with};
use crate::test_server::{new_client, open};

const SECOND: u64 = 1_000_000_000;
const MINUTE: u64 = 60 * SECOND;
const TENANT: &str = "x-scope-orgid";
/// The schemas of states that take a failing cluster, a restore, or millions of spans.
const UNREACHED: [&str; 5] = [
    "NodeRefusal",
    "QuickScan",
    "RestoreStatus",
    "RetryInfo",
    "UnhealthyShard",
];

/// Checks answers, and records which responses and schemas they had.
struct Audit {
    document: Value,
    responses: BTreeSet<String>,
    schemas: BTreeSet<String>,
    faults: Vec<String>,
}

impl Audit {
    async fn check(&mut self, request: RequestBuilder) -> Value {
        let request = request.build().unwrap();
        let url = request.url().clone();
        let method = request.method().as_str().to_lowercase();
        let response = new_client().execute(request).await.unwrap();
        let status = response.status();
        let is_json = response
            .headers()
            .get("content-type")
            .is_some_and(|name| name == "application/json");
        let body = response.text().await.unwrap();
        assert!(is_json, "{url}: {status} {body}");
        let answer = serde_json::from_str(&body).unwrap();

        let path = self.described_path(url.path());
        let responses = &self.document["paths"][&path][&method]["responses"];
        let code = if status == 200 { "200" } else { "default" };
        let schema = &responses[code]["content"]["application/json"]["schema"];
        assert!(schema.is_object(), "{url}: the response {code} has no schema");
        match checker::check(&self.document["components"]["schemas"], schema, &answer, "") {
            Ok(schemas) => self.schemas.extend(schemas),
            Err(fault) => self.faults.push(format!("{url}: {fault}")),
        }
        self.responses.insert(format!("{method} {path} {code}"));
        answer
    }

    async fn get_all(&mut self, node: &Running, tenant: &str, paths: &[&str]) {
        for path in paths {
            self.check(get(node.http, path).header(TENANT, tenant)).await;
        }
    }

    fn described_path(&self, path: &str) -> String {
        let is_match = |pattern: &&String| {
            let mut segments = pattern.split('/').zip(path.split('/'));
            let has_same_length = pattern.split('/').count() == path.split('/').count();
            has_same_length && segments.all(|(expected, given)| expected == given || expected.starts_with('{'))
        };
        let patterns = self.document["paths"].as_object().unwrap().keys();
        let most_literal = patterns.filter(is_match).min_by_key(|pattern| pattern.contains('{'));
        most_literal.unwrap().clone()
    }

    fn finish(mut self) {
        for (path, item) in members(&self.document["paths"]) {
            for (method, operation) in members(item) {
                for (code, response) in members(&operation["responses"]) {
                    let Some(content) = response["content"].get("application/json") else {
                        continue;
                    };
                    let name = format!("{method} {path} {code}");
                    if content["schema"].get("$ref").is_none() {
                        self.faults.push(format!("{name} has no named schema"));
                    }
                    if !self.responses.contains(&name) {
                        self.faults.push(format!("{name} was not asked for"));
                    }
                }
            }
        }
        for (name, schema) in members(&self.document["components"]["schemas"]) {
            if schema["type"] == "object" && schema.get("properties").is_none() {
                self.faults.push(format!("{name} has no fields"));
            }
            if !self.schemas.contains(name) && !UNREACHED.contains(&name.as_str()) {
                self.faults.push(format!("no valid answer has a {name}"));
            }
        }
        assert!(self.faults.is_empty(), "{}", self.faults.join("\n"));
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Settings that fill the optional parts of answers.
fn settings(backup: &Path, remote_write: &Issuer) -> String {
    format!(
        "tenancy: {{multitenancy_enabled: true}}
flush: {{tail_age: 1s}}
receivers: {{log_events: true}}
query: {{mcp_enabled: true}}
links: {{custom: [{{name: Runbook, url: 'https://wiki.test/{{service}}', pages: [service]}}]}}
backup: {{storage: {{filesystem: {{path: '{}'}}}}, interval: 1s}}
span_metrics: {{interval: 1s, remote_write: [{{url: '{}/write'}}]}}
limits:
  retention_bytes_max: 1TiB
  defaults:
    sampling: {{spans_per_second: 1000000}}
    ingest_rate: 1GB
    ingest_burst: 1GB
    retention_bytes_max: 100GiB
    thin_after: 48h
    prices: [{{model: 'large-*', input: 2, output: 8, cached_input: 1, cache_write: 3}}]
",
        backup.display(),
        remote_write.url
    )
}

async fn load(node: &Running, flags: &str) {
    let words = format!("vivace load --endpoint {} {flags}", node.otlp_grpc);
    let Command::Load(args) = Cli::parse_from(words.split(' ')).command else {
        panic!()
    };
    commands::load::command(args, &mut Vec::new()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_json_answer_has_its_fields_in_the_openapi_document() {
    let data = tempfile::tempdir().unwrap();
    let backup = tempfile::tempdir().unwrap();
    let remote_write = Issuer::start(None).await;
    remote_write.set_response("/write", "200 OK", "");
    let node = start_with(data.path(), &settings(backup.path(), &remote_write)).await;
    let mut audit = Audit {
        document: node.json("/api/openapi.json").await,
        responses: BTreeSet::new(),
        schemas: BTreeSet::new(),
        faults: Vec::new(),
    };
    send_failing_requests(node.otlp_http).await;
    send_two_environments(node.otlp_http).await;
    load(&node, "--tenant outage --incident cart=down --requests 2 --elapsed 2m").await;
    load(
        &node,
        "--tenant rollout --rollout catalog=query-per-product --requests 2",
    )
    .await;
    load(
        &node,
        "--tenant release --incident catalog=release --requests 1 --elapsed 2m",
    )
    .await;
    load(&node, "--tenant agents --agents").await;
    send_unusual_spans(&mut audit, node.otlp_http).await;
    node.wait_until_flushed().await;

    ask_for_traces(&mut audit, &node).await;
    ask_for_counts(&mut audit, &node).await;
    ask_for_comparisons(&mut audit, &node).await;
    ask_for_incidents(&mut audit, &node).await;
    ask_as_mcp_client(&mut audit, &node).await;
    ask_for_status(&mut audit, &node).await;
    ask_for_saved_work(&mut audit).await;
    node.stop().await;
    ask_without_blocks(&mut audit, data.path()).await;
    sign_in(&mut audit).await;
    audit.finish();
}

/// The tenant `failing` gets a request each second for 20 minutes. Those of the last four end with an exception.
async fn send_failing_requests(otlp: SocketAddr) {
    let now = now_unix_nanos();
    let event = json!({"name": "exception", "attributes": [attribute("exception.type", "KeyError")]});
    let failure = json!({"status": {"code": 2}, "events": [event]});
    let spans = (1..=1_200).map(|ago| {
        let span = root(ago, 2, now - ago * SECOND);
        if ago <= 240 { merged(span, &failure) } else { span }
    });
    let request = post(otlp, "/v1/traces", &traces("todos", &Vec::from_iter(spans)));
    send(request.header(TENANT, "failing")).await;
}

/// The tenant `stages` gets a request to `catalog` in each of two environments.
async fn send_two_environments(otlp: SocketAddr) {
    for (trace, environment) in [(1, "staging"), (2, "production")] {
        let mut request = traces("catalog", &[root(trace, 2, now_unix_nanos() - MINUTE)]);
        request["resourceSpans"][0]["resource"]["attributes"] = json!([
            attribute("service.name", "catalog"),
            attribute("deployment.environment.name", environment),
        ]);
        send(post(otlp, "/v1/traces", &request).header(TENANT, "stages")).await;
    }
}

/// The tenant `unusual` gets trace 1 with every field of OTLP, trace 2 with a different root, and trace 3 with many spans.
async fn send_unusual_spans(audit: &mut Audit, otlp: SocketAddr) {
    let start = now_unix_nanos() - MINUTE;
    let values = json!([
        {"key": "int", "value": {"intValue": "1"}},
        {"key": "nan", "value": {"doubleValue": "NaN"}},
        {"key": "list", "value": {"arrayValue": {"values": [{"boolValue": true}, {"doubleValue": 0.5}]}}},
        {"key": "map", "value": {"kvlistValue": {"values": [{"key": "bytes", "value": {"bytesValue": "AP8="}}]}}},
    ]);
    let described = json!({"attributes": values, "droppedAttributesCount": 1});
    let link = merged(merged(ids(2), &described), &json!({"traceState": "a=b", "flags": 1}));
    let thrown = [
        attribute("exception.type", "KeyError"),
        attribute("exception.stacktrace", "at work"),
    ];
    let event = json!({"name": "exception", "timeUnixNano": start, "attributes": thrown, "droppedAttributesCount": 1});
    let more = json!({"traceState": "ot=th:4", "flags": 1, "events": [event], "links": [link], "droppedEventsCount": 1,
        "droppedLinksCount": 1, "status": {"code": 2, "message": "no title"}});
    let span = merged(merged(root(1, 2, start), &described), &more);
    let scope = merged(json!({"name": "library", "version": "1"}), &described);
    let entity = json!({"schemaUrl": "e", "type": "service", "idKeys": ["service.name"], "descriptionKeys": ["a"]});
    let resource = json!({"attributes": [attribute("service.name", "todos")], "droppedAttributesCount": 1, "entityRefs": [entity]});
    let scope_spans = json!({"scope": scope, "schemaUrl": "s", "spans": [span]});
    let full = json!({"resourceSpans": [{"resource": resource, "schemaUrl": "r", "scopeSpans": [scope_spans]}]});

    let child = |trace, id: u64| {
        let name = format!("GET /todos/{}", 1_000_000 + id);
        let place = json!({"spanId": format!("{id:016x}"), "parentSpanId": format!("{:016x}", 1), "name": name});
        merged(root(trace, 1, start), &place)
    };
    let consumer = merged(root(4, 5, start), &json!({"links": [ids(1)]}));
    let too_old = root(5, 2, MINUTE);
    let mut others = vec![root(2, 2, start), child(2, 2), consumer, too_old];
    others.extend((2..600).map(|id| child(3, id)));
    let invalid = json!("no export request");
    let old_record = merged(ids(5), &json!({"timeUnixNano": MINUTE}));
    for request in [
        post(otlp, "/v1/traces", &full),
        post(otlp, "/v1/traces", &traces("todos", &others)),
        post(otlp, "/v1/traces", &invalid),
        post(otlp, "/v1/logs", &logs(&[old_record])),
        post(otlp, "/v1/logs", &invalid),
        post(otlp, "/v1/import", &invalid),
    ] {
        audit.check(request.header(TENANT, "unusual")).await;
    }
    let imported = Templates::new(1).copy(0, 0, start).split_off(PREFIX_BYTES);
    let import = new_client().post(format!("http://{otlp}/v1/import")).body(imported);
    let import = import.header("content-type", "application/x-protobuf");
    audit.check(import.header(TENANT, "imported")).await;
}

async fn ask_for_traces(audit: &mut Audit, node: &Running) {
    let paths = [
        "/api/traces/1",
        "/api/v2/traces/1?classify=true",
        "/api/v2/traces/2?q={kind=server}",
        "/api/v2/traces/ff",
        "/api/export?arrived_since=0",
        "/api/search?q={}|by(status)|select(span.list,span.nan)",
        "/api/search?q={name=\"none\"}",
        "/api/search/tags",
        "/api/v2/search/tags",
        "/api/search/tag/service.name/values",
        "/api/v2/search/tag/span.int/values",
        "/api/metrics/query_range?q={}|rate()by(name)&since=1h&maxSeries=2",
        "/api/metrics/query?q={}|quantile_over_time(duration,.5)by(name)&since=1h&maxSeries=2",
    ];
    for fields in ["", "all"] {
        for path in paths {
            let request = get(node.http, path).header("x-vivace-fields", fields);
            audit.check(request.header(TENANT, "unusual")).await;
        }
    }
    for format in ["trace-patch-v0", "trace-summary-v0-native", "trace-summary-v0-composed"] {
        for [base, compare] in [["1", "2"], ["2", "1"], ["1", "3"]] {
            let body = json!({"base": {"traceId": base}, "compare": {"traceId": compare}, "format": format});
            let request = post(node.http, "/api/v2/traces/diff", &body);
            audit.check(request.header(TENANT, "unusual")).await;
        }
    }
    let file = traces("todos", &[root(1, 2, MINUTE)]);
    audit.check(post(node.http, "/api/file", &file)).await;
}

async fn ask_for_counts(audit: &mut Audit, node: &Running) {
    let paths = [
        "/api/counts?step=10m",
        "/api/counts?by=operation&operation=work",
        "/api/counts?by=operation",
        "/api/counts?by=pod",
        "/api/counts?by=call",
        "/api/counts?by=statement",
        "/api/counts?by=slowest",
        "/api/calltree?q={kind=server}",
        "/api/instrumentation",
    ];
    for tenant in ["outage", "rollout", "agents", "unusual", "empty"] {
        audit.get_all(node, tenant, &paths).await;
        let errors = audit.check(get(node.http, "/api/errors").header(TENANT, tenant)).await;
        if let Some(id) = errors["groups"][0]["id"].as_str() {
            audit.get_all(node, tenant, &[&format!("/api/errors/{id}")]).await;
        }
    }
    let rules = json!({"rules": [{"name": "expected", "match": {"service": "todos"}, "set": {"failed": false}}]});
    let trial = post(node.http, "/api/classification/try", &rules);
    audit.check(trial.header(TENANT, "unusual")).await;
}

async fn ask_for_comparisons(audit: &mut Audit, node: &Running) {
    let paths = [
        "/api/compare?service=catalog",
        "/api/compare?q={status=error}",
        "/api/compare/api/v1/query?query=shop/catalog?ok=pass,fail,inconclusive",
        "/api/compare/api/v1/query?query=vector(1)",
        "/api/changes",
        "/api/changes?since=2m",
    ];
    for tenant in ["outage", "rollout", "release", "stages", "empty"] {
        audit.get_all(node, tenant, &paths).await;
    }
    let canary = post(
        node.http,
        "/api/compare",
        &json!({"name": "catalog", "namespace": "shop"}),
    );
    audit.check(canary.header(TENANT, "rollout")).await;
}

async fn ask_for_incidents(audit: &mut Audit, node: &Running) {
    let of_tenant = |path| get(node.http, path).header(TENANT, "failing");
    until("an incident opens and detection has run", async || {
        send(of_tenant("/metrics/changes")).await;
        let listing = send(of_tenant("/api/incidents")).await;
        listing["incidents"][0]["exception"].is_object() && listing["detection"]["covered"][0].is_object()
    })
    .await;
    let listing = audit.check(of_tenant("/api/incidents")).await;
    let by_id = format!("/api/incidents?id={}", listing["incidents"][0]["id"].as_str().unwrap());
    audit.get_all(node, "failing", &[&by_id]).await;
    for tenant in ["outage", "empty"] {
        audit.get_all(node, tenant, &["/api/incidents?pending=true"]).await;
    }
}

async fn ask_as_mcp_client(audit: &mut Audit, node: &Running) {
    let message = |method: &str, params: &Value| {
        let body = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
        post(node.http, "/api/mcp", &body).header(TENANT, "unusual")
    };
    let params = json!({"name": "what-changed", "uri": "docs://config/overview"});
    for method in [
        "initialize",
        "ping",
        "tools/list",
        "tools/call",
        "resources/list",
        "resources/templates/list",
        "resources/read",
        "prompts/list",
        "unknown",
    ] {
        audit.check(message(method, &params)).await;
    }
    for version in ["2026-07-28", "1999-01-01"] {
        let meta = json!({"io.modelcontextprotocol/protocolVersion": version, "io.modelcontextprotocol/clientCapabilities": {}});
        let request = message("server/discover", &json!({"_meta": meta})).header("mcp-method", "server/discover");
        audit.check(request.header("mcp-protocol-version", version)).await;
    }
}

async fn ask_for_status(audit: &mut Audit, node: &Running) {
    node.wait_for_text("/admin/v1/status", "lastSuccessUnix").await;
    let paths = [
        "/api/usage",
        "/api/clusters",
        "/api/status/ingest",
        "/api/status/ui",
        "/api/status/buildinfo",
        "/api/openapi.json",
        "/status/usage",
        "/status/erasure",
        "/admin/v1/status",
    ];
    for tenant in ["unusual", "empty"] {
        audit.get_all(node, tenant, &paths).await;
    }
    let status = node.json("/admin/v1/status").await;
    let finalize = json!({"command": "finalize", "format": status["formats"]});
    audit.check(post(node.http, "/admin/v1/command", &finalize)).await;
}

/// The records of a reader with a view.
async fn ask_for_saved_work(audit: &mut Audit) {
    let data = tempfile::tempdir().unwrap();
    let settings = "access: {grants: [{name: a, anonymous: true, roles: [read, write, save], hide: [b]}]}\n\
                    limits: {defaults: {archive_enabled: true, saved_queries: [{name: a, query: '{ }', views: ['*']}]}}";
    let node = start_with(data.path(), settings).await;
    let span = root(1, 2, now_unix_nanos());
    let spans = traces("cart", &[span]);
    audit.check(post(node.otlp_http, "/v1/traces", &spans)).await;
    for change in [
        json!({"action": "createQuery", "name": "b", "query": "{ }", "since": "1h", "layout": {"sort": "took"}}),
        json!({"action": "archiveTrace", "traceId": "1"}),
    ] {
        let schemas = &audit.document["components"]["schemas"];
        let of_request = checker::check(
            schemas,
            &json!({"$ref": "#/components/schemas/SavedChange"}),
            &change,
            "",
        );
        audit.schemas.extend(of_request.unwrap());
        audit.check(post(node.http, "/api/saved/change", &change)).await;
    }
    for path in ["/api/saved", "/api/saved?kind=traces"] {
        audit.check(get(node.http, path)).await;
    }
    node.stop().await;
}

/// Partial answers.
async fn ask_without_blocks(audit: &mut Audit, data: &Path) {
    for (_, block) in blocks(&data.join("objects")) {
        std::fs::remove_file(block).unwrap();
    }
    let _ = std::fs::remove_dir_all(data.join("cache"));
    let node = start_with(data, "tenancy: {multitenancy_enabled: true}\n").await;
    for path in ["/api/counts?q={kind=server}", "/api/calltree?service=cart"] {
        let answer = audit.check(get(node.http, path).header(TENANT, "outage")).await;
        assert_eq!(answer["status"], "PARTIAL", "{path}");
    }
    let paths = [
        "/api/errors",
        "/api/instrumentation",
        "/api/compare?service=cart",
        "/api/changes",
        "/api/usage",
        "/admin/v1/status",
    ];
    audit.get_all(&node, "outage", &paths).await;
    node.stop().await;
}

/// A reader with a view, on a server with one tenant.
async fn sign_in(audit: &mut Audit) {
    let issuer = Issuer::start(None).await;
    let key = SigningKey::new("one");
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, key_set(&[&key])).unwrap();
    let token = key.sign(&issuer.claims(0));
    let endpoints = json!({"issuer": issuer.url, "jwks_uri": "", "authorization_endpoint": "https://login.test",
        "token_endpoint": format!("{}/token", issuer.url)});
    issuer.set_response("/.well-known/openid-configuration", "200 OK", endpoints.to_string());
    issuer.set_response("/token", "200 OK", json!({"id_token": token}).to_string());
    let grant = json!({"name": "team", "jwt": {"issuer": "sso"}, "roles": ["read"],
        "spans": r#"{ resource.service.name = "todos" }"#, "hide": ["user.email"]});
    let sso = json!({"issuer": issuer.url, "audiences": ["vivace"], "jwks_file": keys.path(),
        "sign_in": {"client_id": "vivace"}});
    let server = open(&json!({"access": {"grants": [grant], "issuers": {"sso": sso}}}).to_string()).await;

    let code = json!({"issuer": "sso", "code": "c", "code_verifier": "v", "redirect_uri": "https://ui.test/"});
    audit.check(post(server.api, "/api/sign-in/token", &code)).await;
    for path in ["/api/sign-in", "/api/sign-in?issuer=sso", "/api/status/ui"] {
        audit.check(get(server.api, path).bearer_auth(&token)).await;
    }
}
