//! Generates the manual's references of the HTTP API, the metrics and TraceQL from a running node and the code, and
//! holds the OpenAPI document against the routes. `UPDATE_EXPECT=1` rewrites the pages.

mod settings_page;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::single_node::start_with;
use crate::test_server::new_client;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The texts of the Rust files under a folder, without tests.
fn sources(folder: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.append(&mut sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with("tests.rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            found.insert(path, text.split("#[cfg(test)]\nmod tests {").next().unwrap().to_owned());
        }
    }
    found
}

fn expect_page(name: &str, text: &str) {
    let path = repository().join("docs/reference").join(name);
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|page| page == text);
    assert!(
        is_current,
        "{name} is outdated: UPDATE_EXPECT=1 cargo test -p vivace-server --test it references"
    );
}

fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Path, method and definition of each operation, sorted by path.
fn operations(document: &Value) -> Vec<(&str, &str, &Value)> {
    let mut operations = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        let methods = ["get", "post"].into_iter();
        operations.extend(methods.filter_map(|method| Some((path.as_str(), method, item.get(method)?))));
    }
    operations.sort_by_key(|&(path, method, _)| (path, method));
    operations
}

fn parameters<'a>(document: &'a Value, operation: &'a Value) -> impl Iterator<Item = &'a Value> {
    list(&operation["parameters"]).map(|parameter| match parameter["$ref"].as_str() {
        Some(reference) => document.pointer(&reference[1..]).unwrap(),
        None => parameter,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_openapi_document_has_the_nodes_routes_methods_and_parameters() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), "receivers: {log_events: true}\nquery: {mcp_enabled: true}\nspan_metrics: {defaults: {processors: [span-metrics]}}\n").await;
    let document: Value = serde_json::from_str(&node.page("/api/openapi.json").await).unwrap();
    let is_of_queries = |path: &str| document["paths"][path].get("servers").is_none();
    let paths = operations(&document).into_iter().map(|(path, ..)| path);
    let described: BTreeSet<&str> = paths.filter(|path| is_of_queries(path)).collect();
    assert_eq!(described, node.page("/status/endpoints").await.lines().collect());

    let client = new_client();
    let mut names = BTreeSet::new();
    for (pattern, method, operation) in operations(&document) {
        let address = if is_of_queries(pattern) {
            node.http
        } else {
            node.otlp_http
        };
        let mut path = pattern.to_owned();
        let mut url = reqwest::Url::parse(&format!("http://{address}")).unwrap();
        for parameter in parameters(&document, operation) {
            let (name, example) = (text(&parameter["name"]), parameter["example"].as_str());
            path = path.replace(&format!("{{{name}}}"), example.unwrap_or("1"));
            if parameter["in"] == "query" {
                names.insert(name);
                url.query_pairs_mut()
                    .extend_pairs(example.map(|example| (name, example)));
            }
        }
        url.set_path(&path);
        let response = client.get(url.clone()).send().await.unwrap();
        let has_get = document["paths"][pattern].get("get").is_some();
        assert_eq!(response.status() != 405, has_get, "{url}");
        if method == "post" {
            let status = client.post(url.clone()).send().await.unwrap().status().as_u16();
            assert!(![404, 405].contains(&status), "{url}: {status}");
        } else if response.status() == 200 && !pattern.starts_with("/ui/") {
            let media_type = response.headers()["content-type"]
                .to_str()
                .unwrap()
                .split(';')
                .next()
                .unwrap();
            assert!(
                operation["responses"]["200"]["content"].get(media_type).is_some(),
                "{url}: {media_type}"
            );
        } else {
            // The examples are valid requests; only what they name may be missing.
            assert!(
                response.status() == 204 || (response.status() == 404 && pattern.contains('{')),
                "{url}: {}",
                response.text().await.unwrap()
            );
        }
    }

    let code: String = sources(&repository().join("node/api/ports/src/api"))
        .into_values()
        .collect();
    for name in &names {
        assert!(code.contains(&format!("\"{name}\"")), "the node does not read {name}");
    }
    // Tempo's parameters without an effect here, and other spellings.
    names.extend(["maxStaleValues", "query", "instant"]);
    for reader in [
        "params.get(\"",
        "?.get(\"",
        "flag(params, \"",
        "duration_nanos(\"",
        "number(\"",
        "number::<u32>(\"",
    ] {
        for name in code.split(reader).skip(1).filter_map(|rest| rest.split('"').next()) {
            assert!(names.contains(name), "openapi.yaml lacks the parameter {name}");
        }
    }
    expect_page("http-api.md", &http_page(&document));
    node.stop().await;
}

fn parameter_row(parameter: &Value) -> String {
    let mut meaning = text(&parameter["description"]).to_owned();
    let choices: Vec<&str> = list(&parameter["schema"]["enum"]).map(text).collect();
    if !choices.is_empty() {
        write!(meaning, " One of `{}`.", choices.join("`, `")).unwrap();
    }
    if let Some(default) = parameter["schema"].get("default") {
        write!(meaning, " Default: `{}`.", default.to_string().trim_matches('"')).unwrap();
    }
    let required = if parameter["required"] == true {
        " (required)"
    } else {
        ""
    };
    format!("| `{}`{required} | {} |\n", text(&parameter["name"]), cell(&meaning))
}

fn http_page(document: &Value) -> String {
    const HEAD: &str = "\n| parameter | meaning |\n|---|---|\n";
    let mut page = format!(
        "# HTTP API\n\nUse the HTTP API to send spans and to query them from your own programs. For example, \
         `curl localhost:3200/api/search` lists the newest traces. This page is generated from the OpenAPI document, \
         which a node serves at `/api/openapi.json` and which also describes \
         the responses. {}\n\nA caller needs one of a route's [roles](../../SECURITY.md). The APIs of Zipkin and Jaeger \
         have [their own page](../ingest/other-protocols.md), and gRPC is in [Conformance](tempo-compatibility.md).\n\n\
         ## Common parameters\n{HEAD}",
        text(&document["info"]["description"])
    );
    let common = ["start", "end", "since", "tenant", "clusters", "consistency"]
        .map(|name| &document["components"]["parameters"][name]);
    page.extend(common.map(parameter_row));
    let operations = operations(document);
    let sections = [
        "Sending",
        "Traces",
        "Search",
        "Metrics queries",
        "Comparisons",
        "Several clusters",
        "A tenant's state",
        "Clients",
        "Web UI",
        "The node",
    ];
    assert!(
        operations
            .iter()
            .all(|(.., operation)| sections.contains(&text(&operation["tags"][0])))
    );
    for section in sections {
        write!(
            page,
            "\n## {section}\n\n| route | role | answers | common parameters |\n|---|---|---|---|\n"
        )
        .unwrap();
        let mut details = String::new();
        for (path, method, operation) in operations
            .iter()
            .filter(|(.., operation)| operation["tags"][0] == section)
        {
            let route = format!("`{} {path}`", method.to_uppercase());
            let roles: Vec<&str> = list(&operation["x-roles"]).map(text).collect();
            let roles = if roles.is_empty() {
                "none".to_owned()
            } else {
                roles.join(", ")
            };
            let (shared, own): (Vec<_>, Vec<_>) = parameters(document, operation).partition(|one| common.contains(one));
            let shared: Vec<String> = shared.iter().map(|one| format!("`{}`", text(&one["name"]))).collect();
            writeln!(
                page,
                "| {route} | {roles} | {} | {} |",
                text(&operation["summary"]),
                shared.join(", ")
            )
            .unwrap();
            let mut rows: String = own.into_iter().map(parameter_row).collect();
            if let Some(body) = operation["requestBody"]["description"].as_str() {
                writeln!(rows, "| the body | {body} |").unwrap();
            }
            if !rows.is_empty() {
                write!(details, "\n### {route}\n{HEAD}{rows}").unwrap();
            }
        }
        page += &details;
    }
    page
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metrics_page_lists_a_nodes_metrics() {
    let dir = tempfile::tempdir().unwrap();
    // Some metrics exist only with a size budget or a remote cluster, or once a tenant has spans.
    let node = start_with(
        dir.path(),
        "flush: {tail_age: 1s}\nlimits: {retention_bytes_max: 100GiB}\n\
         remote_clusters: {clusters: [{name: us, url: 'https://us.invalid', ca_file: absent}]}\n",
    )
    .await;
    node.load(1).await;
    for of_stored_spans in ["oldest_span_timestamp_seconds", "plateau_bytes", "budget_holds_seconds"] {
        node.wait_for_text("/metrics", &format!("vivace_cluster_{of_stored_spans}"))
            .await;
    }
    node.wait_for_text("/metrics", "vivace_remote_cluster_up").await;
    let scraped = node.page("/metrics").await;
    node.stop().await;
    // A scrape leaves out a family that has no sample yet.
    let mut families: BTreeMap<String, (String, String)> = BTreeMap::new();
    for (name, kind, help) in telemetry::metrics::Metrics::new().declared() {
        families.insert(format!("vivace_{name}"), (kind.as_str().to_owned(), (*help).to_owned()));
    }
    for line in scraped.lines() {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", "HELP", name, help] => help.clone_into(&mut families.entry(name.to_owned()).or_default().1),
            ["#", "TYPE", name, kind] => kind.clone_into(&mut families.entry(name.to_owned()).or_default().0),
            _ => {}
        }
    }
    let mut page = "# Metrics\n\nThe metrics of a node at `/metrics`, generated from their help texts. \
        [Monitoring](../operate/monitoring.md) explains the most important ones and lists the operator's metrics. \
        [Metrics from spans](../operate/span-metrics.md) are at `/metrics/spans`.\n\n| metric | type | meaning |\n|---|---|---|\n"
        .to_owned();
    for (name, (kind, help)) in &families {
        let suffix = match kind.as_str() {
            "counter" => "_total",
            "info" => "_info",
            _ => "",
        };
        writeln!(
            page,
            "| `{name}{suffix}` | {kind} | {} |",
            cell(help.trim_end_matches('.'))
        )
        .unwrap();
    }
    assert!(families.len() > 70, "{page}");
    expect_page("metrics.md", &page);
}

/// The page joins the texts that MCP clients get.
#[test]
fn the_traceql_page_has_every_intrinsic_and_valid_examples() {
    let mut page = "# TraceQL\n\nTraceQL finds traces and computes metrics from spans. For a first query, see \
        [the guide](../guides/queries.md). This page is generated from the texts that a node gives to MCP clients. \
        [Conformance](tempo-compatibility.md) has the differences from Tempo, and [Limits](limits.md) the bounds of a query.\n"
        .to_owned();
    for part in ["basic", "structural", "aggregates", "metrics"] {
        let path = repository().join(format!("node/api/ports/src/api/mcp/traceql/{part}.md"));
        let text = std::fs::read_to_string(path).unwrap().replace("\n## ", "\n### ");
        let text = text.strip_prefix("# TraceQL: ").unwrap();
        write!(page, "\n## {}{}", text[..1].to_uppercase(), &text[1..]).unwrap();
    }
    let examples: Vec<&str> = page
        .split("```")
        .skip(1)
        .step_by(2)
        .flat_map(|block| block.trim().lines())
        .collect();
    for example in &examples {
        assert!(query::parse(example).is_ok(), "{example}");
    }
    assert!(examples.len() > 15);
    for intrinsic in query::tags::intrinsic_tags() {
        assert!(page.contains(&format!("`{intrinsic}")), "the page lacks {intrinsic}");
    }
    expect_page("traceql.md", &page);
}
