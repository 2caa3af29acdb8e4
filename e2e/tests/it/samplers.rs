//! Tests with real samplers and filters: the SDKs in `e2e/sdks`, and the Collector with the rules that Usage offers.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use vivace_e2e::client::http_client;
use vivace_e2e::process::{Node, Process, START_TIMEOUT, free_addr};
use vivace_e2e::tools::Tool;

use crate::fixture::{eventually, fixture};
use crate::tidy::workspace;

fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn go_sender(folder: &Path, node: &Node) -> Command {
    let program = folder.join("sender");
    let mut build = Command::new("go");
    build
        .current_dir(workspace().join("e2e/sdks/go"))
        .env("CGO_ENABLED", "0");
    output_of(build.args(["build", "-buildvcs=false", "-o"]).arg(&program));
    let mut command = Command::new(program);
    command.env("OTEL_EXPORTER_OTLP_ENDPOINT", node.otlp_http_url());
    command
}

fn java_sender(folder: &Path) -> Command {
    let sources = workspace().join("e2e/sdks/java");
    let libraries = folder.join("libraries");
    let output = format!("-DoutputDirectory={}", libraries.display());
    output_of(
        Command::new("mvn")
            .current_dir(&sources)
            .args(["-q", "dependency:copy-dependencies", &output]),
    );
    let mut command = Command::new("java");
    command
        .args(["-XX:TieredStopAtLevel=1", "-cp"])
        .arg(libraries.join("*"))
        .arg(sources.join("Sender.java"));
    command
}

fn unix_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

async fn get(node: &Node, path: &str, parameters: &[(&str, String)]) -> Value {
    let url = reqwest::Url::parse_with_params(&format!("{}{path}", node.http_url()), parameters).unwrap();
    let response = http_client()
        .unwrap()
        .get(url)
        .header("x-vivace-accept-partial", "true")
        .send()
        .await
        .unwrap();
    serde_json::from_slice(&response.error_for_status().unwrap().bytes().await.unwrap()).unwrap()
}

/// The stored and the weighted number of the matching spans in a range of unix seconds, and the message of the weighted answer.
async fn counted(node: &Node, filter: &str, [start, end]: [u64; 2]) -> ([f64; 2], String) {
    let mut counts = [0.0; 2];
    let mut message = String::new();
    for (count, is_weighted) in counts.iter_mut().zip([false, true]) {
        let query = format!("{{ {filter} }} | count_over_time() with(extrapolate={is_weighted})");
        let parameters = [("q", query), ("start", start.to_string()), ("end", end.to_string())];
        let answer = get(node, "/api/metrics/query", &parameters).await;
        *count = answer["series"][0]["value"].as_f64().unwrap_or(0.0);
        message = answer["message"].as_str().unwrap_or_default().to_owned();
    }
    (counts, message)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go"]
async fn a_tenth_of_the_traces_of_a_ratio_sampler_is_kept() {
    let fixture = fixture(
        "samplers::ratio",
        json!({"limits": {"defaults": {"sampling": {"percent": 10}}}}),
    );
    let node = fixture.start().await;
    let start = unix_seconds();
    let mut sender = go_sender(fixture.scratch.path(), &node);
    let sent: f64 = output_of(sender.args(["shop", "ratio"])).trim().parse().unwrap();
    let range = [start - 1, unix_seconds() + 1];
    let ([stored, weighted], _) = counted(&node, r#"name = "busy""#, range).await;
    println!("sent {sent}, stored {stored}, weighted {weighted}");
    // Five standard deviations.
    assert!((weighted - sent).abs() < 5.0 * (9.0 * sent).sqrt() && weighted == 10.0 * stored);
    assert_eq!(counted(&node, r#"name = "step""#, range).await.0, [stored, weighted]);
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go, Java and Maven"]
async fn the_remote_samplers_of_go_and_java_converge_and_keep_their_counts() {
    let [http, grpc] = [free_addr().unwrap(), free_addr().unwrap()];
    let settings = json!({
        "receivers": {"jaeger": {"grpc": grpc, "sampling": {"http": http}}},
        "limits": {"defaults": {"sampling_strategies": [{"traces_per_second": 5}]}},
        "flush": {"tail_age": "20s"},
    });
    let fixture = fixture("samplers::remote", settings);
    let node = fixture.start().await;
    let folder = fixture.scratch.path();
    let mut go = go_sender(folder, &node);
    let mut java = java_sender(folder);
    go.args(["go", &format!("http://{http}/sampling")]);
    java.args(["java", &format!("http://{grpc}"), &node.otlp_grpc_url()]);
    let mut senders = Vec::new();
    let started = unix_seconds();
    for (service, command) in [("go", go), ("java", java)] {
        senders.push(Process::start(service, command, folder).await.unwrap());
        // The busy operation has 200 requests a second, and the rare one has one.
        eventually(&format!("{service} has converged"), 300, async || {
            tokio::time::sleep(Duration::from_secs(2)).await;
            let range = [unix_seconds() - 40, unix_seconds() - 10];
            let of = |name| format!(r#"resource.service.name = "{service}" && name = "{name}""#);
            let ([stored, weighted], message) = counted(&node, &of("busy"), range).await;
            let ([_, of_children], _) = counted(&node, &of("step"), range).await;
            let ([rare, _], _) = counted(&node, &of("rare"), range).await;
            let second = unix_seconds() - started;
            println!("{second} s, {service}: {stored} stored, {weighted} weighted, {rare} rare; {message}");
            (110.0..200.0).contains(&stored)
                && [weighted, of_children]
                    .iter()
                    .all(|count| (4_800.0..7_200.0).contains(count))
                && (29.0..=31.0).contains(&rare)
                && message.contains("begin in java are estimates") == (service == "java")
        })
        .await;
    }
    drop(senders);
    node.stop().await.unwrap();
}

/// One span for each service and name. Each has two attributes, of which one has its name as the key.
async fn send(url: &str, spans: &[(&str, &str)], second: u64) {
    let text = |key: &str, value: &str| json!({"key": key, "value": {"stringValue": value}});
    let resources = (1..).zip(spans).map(|(id, (service, name))| {
        let span = json!({
            "traceId": format!("{second:016x}{id:016x}"), "spanId": format!("{id:016x}"), "name": name,
            "startTimeUnixNano": format!("{second}500000000"), "endTimeUnixNano": format!("{second}600000000"),
            "attributes": [text(name, "noise"), text("other", "signal")],
        });
        let attributes = Vec::from_iter((!service.is_empty()).then(|| text("service.name", service)));
        json!({"resource": {"attributes": attributes}, "scopeSpans": [{"spans": [span]}]})
    });
    let body = json!({"resourceSpans": Vec::from_iter(resources)}).to_string();
    let request = http_client()
        .unwrap()
        .post(format!("{url}/v1/traces"))
        .header("content-type", "application/json");
    request.body(body).send().await.unwrap().error_for_status().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the OpenTelemetry Collector"]
async fn the_rules_of_usage_drop_what_they_name_and_nothing_else() {
    let noisy = [
        ("web", "middleware - query"),
        ("web", r#"say "it's" \d+ #1: {a}"#),
        ("$HOME", "${env:HOME} $$\n"),
        ("", "größe\t\u{1f600}"),
    ];
    let mut fixture = fixture("samplers::rules", json!({}));
    let node = fixture.start().await;
    let second = unix_seconds() - 100;
    send(&node.otlp_http_url(), &noisy, second).await;
    let mut breakdown = Value::Null;
    eventually("usage has the spans", 60, async || {
        breakdown = get(&node, "/api/usage", &[]).await["tenants"]["single-tenant"]["breakdown"].take();
        breakdown["spansRead"] == noisy.len()
    })
    .await;
    let rules = |list: &str| {
        let shares = breakdown[list].as_array().unwrap().iter();
        let shares = shares.filter(|share| share["name"] != "span.other");
        Vec::from_iter(shares.filter_map(|share| share["saving"]["rule"].as_str()))
    };
    // A node would refuse the second and the third key in a rule of `redact`, so Usage offers none for them.
    assert_eq!([rules("spanNames").len(), rules("attributes").len()], [4, 2]);
    let all = [&noisy[..], &noisy.map(|(_, name)| ("other", name))].concat();
    for (round, rule) in (1..).zip(rules("spanNames")) {
        let receiver = free_addr().unwrap();
        let config = fixture.scratch.path().join("collector.yaml");
        // Without a queue, the Collector answers only after the export, so an early signal to it loses no span.
        let rest = format!(
            "receivers: {{otlp: {{protocols: {{http: {{endpoint: '{receiver}'}}}}}}}}
exporters: {{otlp_http: {{endpoint: '{}', sending_queue: {{enabled: false}}}}}}
service:
  telemetry: {{metrics: {{level: none}}}}
  pipelines: {{traces: {{receivers: [otlp], processors: [filter/noisy], exporters: [otlp_http]}}}}",
            node.otlp_http_url()
        );
        std::fs::write(&config, format!("{rule}{rest}")).unwrap();
        let mut command = Command::new(Tool::Collector.obtain().unwrap());
        command.arg("--config").arg(format!("file:{}", config.display()));
        let mut collector = Process::start("otelcol", command, fixture.scratch.path())
            .await
            .unwrap();
        collector.wait_for_port(receiver, START_TIMEOUT).await.unwrap();
        send(&format!("http://{receiver}"), &all, second + round).await;
        collector.terminate(Duration::from_secs(60)).await.unwrap();
        let range = [second + round, second + round + 1];
        let of_others = counted(&node, r#"resource.service.name = "other""#, range).await.0[0];
        assert_eq!(
            [counted(&node, "true", range).await.0[0], of_others],
            [7.0, 4.0],
            "{rule}"
        );
    }
    node.stop().await.unwrap();

    let redact: Value = serde_saphyr::from_str(&rules("attributes").concat()).unwrap();
    fixture.options.settings["limits"] = json!({"defaults": {"redact": redact}});
    let node = fixture.start().await;
    send(&node.otlp_http_url(), &noisy, second + 10).await;
    for (value, spans) in [("noise", 2.0), ("signal", 4.0)] {
        let filter = format!(r#".* = "{value}""#);
        assert_eq!(counted(&node, &filter, [second + 10, second + 11]).await.0[0], spans);
    }
    node.stop().await.unwrap();
}
