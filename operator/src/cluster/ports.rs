//! The ports of Jaeger, Zipkin and X-Ray. Settings, container, Services and NetworkPolicy all derive from [`receiver_ports`] and
//! [`query_ports`], so they cannot disagree.

use settings::receivers::Port;

use super::Cluster;

pub(crate) fn receiver_ports(cluster: &Cluster) -> Vec<Port> {
    let (receivers, mut ports) = (&cluster.spec.receivers, Vec::new());
    if receivers.jaeger.enabled {
        ports.extend([Port::JaegerGrpc, Port::JaegerHttp, Port::JaegerSampling]);
        if receivers.jaeger.udp {
            ports.extend([Port::JaegerCompact, Port::JaegerBinary]);
        }
    }
    if receivers.zipkin.enabled {
        ports.push(Port::Zipkin);
    }
    if receivers.xray.enabled {
        ports.extend([Port::XrayTcp, Port::XrayUdp]);
    }
    ports
}

pub(crate) fn query_ports(cluster: &Cluster) -> Vec<Port> {
    match cluster.spec.query.jaeger.enabled {
        true => vec![Port::JaegerQuery, Port::JaegerQueryGrpc],
        false => Vec::new(),
    }
}

pub(crate) fn all_ports(cluster: &Cluster) -> Vec<Port> {
    [receiver_ports(cluster), query_ports(cluster)].concat()
}

/// The transport protocol as Kubernetes spells it.
pub(crate) fn transport(port: Port) -> Option<String> {
    Some(if port.is_udp() { "UDP" } else { "TCP" }.to_owned())
}
