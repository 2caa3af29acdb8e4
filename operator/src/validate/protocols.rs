//! The nodes' settings for the ports of Jaeger, Zipkin and X-Ray, and their validation.

use settings::NodeSettings;
use settings::receivers::{ListenAddress, Port};

use super::settings_of::EVERY_ADDRESS;
use crate::cluster::ports::all_ports;
use crate::cluster::{Cluster, Problem};

fn address(port: Port) -> ListenAddress {
    ListenAddress((EVERY_ADDRESS, port.standard()).into())
}

pub(super) fn configure(settings: &mut NodeSettings, cluster: &Cluster) {
    let (receivers, query, spec) = (&mut settings.receivers, &mut settings.query, &cluster.spec);
    for port in all_ports(cluster) {
        let address = address(port);
        match port {
            Port::Zipkin => receivers.zipkin.get_or_insert_default().address = address,
            Port::JaegerGrpc => receivers.jaeger.get_or_insert_default().grpc = Some(address),
            Port::JaegerHttp => receivers.jaeger.get_or_insert_default().http = Some(address),
            Port::JaegerCompact => receivers.jaeger.get_or_insert_default().udp_compact = Some(address),
            Port::JaegerBinary => receivers.jaeger.get_or_insert_default().udp_binary = Some(address),
            Port::JaegerSampling => receivers.jaeger.get_or_insert_default().sampling.http = Some(address),
            Port::JaegerQuery => query.jaeger.get_or_insert_default().address = address,
            Port::JaegerQueryGrpc => query.jaeger.get_or_insert_default().grpc = Some(address),
            Port::XrayUdp => receivers.xray.get_or_insert_default().udp = Some(address),
            Port::XrayTcp => receivers.xray.get_or_insert_default().tcp = Some(address),
        }
    }
    if let Some(jaeger) = &mut receivers.jaeger {
        jaeger.tenant.clone_from(&spec.receivers.jaeger.tenant);
    }
    if let Some(xray) = &mut receivers.xray {
        xray.tenant.clone_from(&spec.receivers.xray.tenant);
    }
    query.zipkin = spec.query.zipkin.enabled.then(Default::default);
}

/// Checks the settings after `spec.config` was merged into them.
pub(super) fn check(settings: &NodeSettings, cluster: &Cluster, problems: &mut Vec<Problem>) {
    let mut add = |field: String, message: &str| problems.push(Problem::new(field, message));
    let spec = &cluster.spec;
    let wanted: Vec<_> = all_ports(cluster)
        .into_iter()
        .map(|port| (port, address(port).0))
        .collect();
    let open = settings.optional_ports();
    if let Some((port, _)) = open
        .iter()
        .chain(&wanted)
        .find(|port| open.contains(port) != wanted.contains(port))
    {
        add(
            format!("spec.config.{}", port.field()),
            "cannot be set here: ports are opened by spec.receivers and spec.query",
        );
    }
    for (name, number) in [
        ("grpc", spec.receivers.otlp.grpc.port),
        ("http", spec.receivers.otlp.http.port),
    ] {
        if let Some((port, _)) = wanted.iter().find(|(port, _)| i32::from(port.standard()) == number) {
            add(
                format!("spec.receivers.otlp.{name}.port"),
                &format!("{number} is the port of {}", port.name()),
            );
        }
    }
    let policy = &spec.exposure.network_policy;
    let senders_may_query = policy.query_from.is_empty()
        || (!policy.ingest_from.is_empty() && policy.ingest_from.iter().all(|peer| policy.query_from.contains(peer)));
    let needs_token = spec.auth.access_mode().protects_reads();
    let shares_port = spec.receivers.zipkin.enabled && settings.query.zipkin.is_some();
    if shares_port && policy.enabled && !senders_may_query && !needs_token {
        add(
            "spec.query.zipkin.enabled".to_owned(),
            "port 9411 would answer queries of every sender, in spite of networkPolicy.queryFrom: set auth.access.mode to \
             ProtectReads or Required, or repeat the peers of ingestFrom in queryFrom",
        );
    }
}
