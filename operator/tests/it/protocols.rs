//! One field opens a protocol's ports in the settings, the container, the Services and the NetworkPolicy.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use vivace_operator::objects::build;
use vivace_operator::validate::validate;

use crate::objects::{Input, environment, input, validated};

fn cluster(spec: &str) -> Input {
    input(&format!(
        "# pods=1\napiVersion: tracing.vivace.dev/v1alpha1\nkind: TracingCluster\nmetadata: {{name: main, namespace: a, uid: u}}\n\
         spec: {{size: demo, storage: {{type: Filesystem}}, {spec}}}"
    ))
}

/// The ports of the settings, the container, the Services `main`, `main-ingest` and `main-query`, and the
/// NetworkPolicy's ingest and query rules.
fn ports(spec: &str) -> [BTreeSet<String>; 7] {
    let input = cluster(spec);
    let objects = build(&validated(&input), &input.given);
    let name = |number: String, is_udp: bool| number + if is_udp { "/udp" } else { "" };
    let listed = |owner: &Value, number: &str| {
        let ports = owner["ports"].as_array().unwrap().iter();
        ports
            .map(|port| name(port[number].to_string(), port["protocol"] == "UDP"))
            .collect()
    };
    let open = settings::parse(&objects.config_maps[0].data.as_ref().unwrap()["node.yaml"])
        .unwrap()
        .optional_ports();
    assert!(open.iter().all(|(_, address)| address.ip().is_unspecified()));
    let (services, policy) = (json!(objects.services), json!(objects.network_policy));
    [
        open.iter()
            .map(|(port, address)| name(address.port().to_string(), port.is_udp()))
            .collect(),
        listed(
            &json!(objects.stateful_sets)[0]["spec"]["template"]["spec"]["containers"][0],
            "containerPort",
        ),
        listed(&services[0]["spec"], "port"),
        listed(&services[1]["spec"], "port"),
        listed(&services[2]["spec"], "port"),
        listed(&policy["spec"]["ingress"][0], "port"),
        listed(&policy["spec"]["ingress"][1], "port"),
    ]
}

#[test]
fn a_protocol_opens_its_ports_everywhere_and_udp_stays_inside_kubernetes() {
    let closed = ports("");
    for (spec, tcp, udp, query) in [
        ("receivers: {zipkin: {enabled: true}}", "9411", "", ""),
        ("receivers: {jaeger: {enabled: true}}", "14250 14268 5778", "", ""),
        (
            "receivers: {jaeger: {enabled: true, udp: true}}",
            "14250 14268 5778",
            "6831/udp 6832/udp",
            "",
        ),
        (
            "receivers: {xray: {enabled: true}}, config: {receivers: {xray: {rate: 1}}}",
            "2000",
            "2000/udp",
            "",
        ),
        ("query: {jaeger: {enabled: true}}", "", "", "16685 16686"),
    ] {
        let (all, ingest, exposed) = (
            format!("{tcp} {udp} {query}"),
            format!("{tcp} {udp}"),
            format!("{tcp} {query}"),
        );
        let mut expected = closed.clone();
        for (ports, added) in expected
            .iter_mut()
            .zip([&*all, &all, &exposed, &ingest, query, &ingest, query])
        {
            ports.extend(added.split_whitespace().map(str::to_owned));
        }
        assert_eq!(ports(spec), expected, "{spec}");
    }
}

#[test]
fn ports_that_would_collide_or_bypass_the_policy_are_refused() {
    let zipkin = "receivers: {zipkin: {enabled: true}}, query: {zipkin: {enabled: true}}, \
                  exposure: {networkPolicy: {queryFrom: [{podSelector: {}}]}}";
    let open_zipkin = format!("{zipkin}, auth: {{access: {{mode: Open}}}}");
    for (spec, field) in [
        (open_zipkin.as_str(), "spec.query.zipkin.enabled"),
        (
            "receivers: {zipkin: {enabled: true}, otlp: {http: {port: 9411}}}",
            "spec.receivers.otlp.http.port",
        ),
        (
            "receivers: {xray: {enabled: true}}, auth: {mode: Header, access: {mode: Open}}",
            "spec.receivers.xray.tenant",
        ),
        (
            "config: {receivers: {xray: {udp: 2000}}}",
            "spec.config.receivers.xray.udp",
        ),
    ] {
        let input = cluster(spec);
        let problems = format!("{:?}", validate(&input.cluster, &input.lookups, &environment()).err());
        assert!(problems.contains(field), "{spec}: {problems}");
    }
    let protected = validated(&cluster(zipkin));
    assert!(protected.settings.query.zipkin.is_some());
}
