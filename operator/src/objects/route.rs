//! External access: an Ingress, Gateway API routes, or OpenShift Routes.

use std::collections::BTreeMap;

use crds::cluster::observability::When;
use k8s_openapi::api::networking::v1::{
    HTTPIngressPath, HTTPIngressRuleValue, Ingress, IngressBackend, IngressRule, IngressServiceBackend, IngressSpec,
    IngressTLS, ServiceBackendPort,
};
use serde_json::{Value, json};

use super::{DiscoveredKinds, OptionalObjects, metadata};
use crate::cluster::Cluster;
use crate::names;

/// Path of OTLP over HTTP.
const TRACES: &str = "/v1/traces";
/// Path of OTLP's gRPC service.
const OTLP_SERVICE: &str = "/opentelemetry.proto.collector.trace.v1.TraceService";
/// Path of the gRPC service of Tempo's streaming queries.
const QUERY_SERVICE: &str = "/tempopb.StreamingQuerier";

/// Queries and OTLP over HTTP under one host name. gRPC is left to the Gateway API: Ingress has no portable way to declare it.
pub(super) fn ingress(cluster: &Cluster) -> Option<Ingress> {
    let wanted = &cluster.spec.exposure.ingress;
    let host = wanted.host.clone().filter(|_| wanted.enabled)?;
    let backend = |port: &str| IngressBackend {
        service: Some(IngressServiceBackend {
            name: cluster.name.clone(),
            port: Some(ServiceBackendPort {
                name: Some(port.to_owned()),
                number: None,
            }),
        }),
        resource: None,
    };
    let path = |path: &str, port: &str| HTTPIngressPath {
        path: Some(path.to_owned()),
        path_type: "Prefix".to_owned(),
        backend: backend(port),
    };
    let mut paths = Vec::new();
    if cluster.spec.receivers.otlp.http.enabled {
        paths.push(path(TRACES, "otlp-http"));
    }
    if wanted.queries {
        paths.push(path("/", "query"));
    }
    if paths.is_empty() {
        return None;
    }
    let mut metadata = metadata(cluster, &cluster.name);
    let mut annotations = body_limits(cluster);
    annotations.extend(wanted.annotations.clone());
    metadata.annotations = Some(annotations);
    Some(Ingress {
        metadata,
        spec: Some(IngressSpec {
            ingress_class_name: wanted.class_name.clone(),
            rules: Some(vec![IngressRule {
                host: Some(host.clone()),
                http: Some(HTTPIngressRuleValue { paths }),
            }]),
            tls: wanted.tls_secret_name.clone().map(|secret| {
                vec![IngressTLS {
                    hosts: Some(vec![host]),
                    secret_name: Some(secret),
                }]
            }),
            default_backend: None,
        }),
        status: None,
    })
}

/// Annotations that raise the proxy's request size limit to that of the nodes. Both nginx controllers reject more than
/// 1 MiB by default, and exporters drop a rejected batch. Other controllers ignore these annotations.
fn body_limits(cluster: &Cluster) -> BTreeMap<String, String> {
    let bytes = cluster.settings.listen.request_wire_bytes_max.0.to_string();
    [
        "nginx.ingress.kubernetes.io/proxy-body-size",
        "nginx.org/client-max-body-size",
    ]
    .map(|annotation| (annotation.to_owned(), bytes.clone()))
    .into()
}

/// One HTTPRoute for queries and OTLP, over HTTP and gRPC; gRPC is matched by its HTTP/2 path. A separate GRPCRoute
/// would need its own host names, because a gateway accepts only the first of two routes of different kinds with the
/// same host name.
pub(super) fn gateway(cluster: &Cluster, optional: &mut OptionalObjects<'_>) {
    let wanted = &cluster.spec.exposure.gateway;
    if !wanted.enabled || !optional.wants(When::Always, DiscoveredKinds::HTTP_ROUTE) {
        return;
    }
    let otlp = &cluster.spec.receivers.otlp;
    let (ingest, query) = (names::ingest(&cluster.name), names::query(&cluster.name));
    let mut rules: Vec<Value> = Vec::new();
    let mut add_rule = |path: &str, service: &str, port: i32| {
        rules.push(json!({
            "matches": [{"path": {"type": "PathPrefix", "value": path}}],
            "backendRefs": [{"name": service, "port": port}],
        }));
    };
    if otlp.http.enabled {
        add_rule(TRACES, &ingest, otlp.http.port);
    }
    if otlp.grpc.enabled {
        add_rule(OTLP_SERVICE, &ingest, otlp.grpc.port);
    }
    if wanted.queries {
        add_rule(QUERY_SERVICE, &query, names::QUERY_HTTP2);
        add_rule("/", &query, names::QUERY);
    }
    let mut spec = json!({"parentRefs": wanted.parent_refs, "rules": rules});
    if !wanted.hostnames.is_empty() {
        spec["hostnames"] = json!(wanted.hostnames);
    }
    optional.add(DiscoveredKinds::HTTP_ROUTE, metadata(cluster, &cluster.name), spec);
}

/// OpenShift's routes, one for each port: with TLS passthrough they match only the host name, not the path.
pub(super) fn openshift(cluster: &Cluster, optional: &mut OptionalObjects<'_>) {
    let wanted = &cluster.spec.exposure.route;
    if !wanted.enabled || !optional.wants(When::Always, DiscoveredKinds::ROUTE) {
        return;
    }
    let otlp = &cluster.spec.receivers.otlp;
    let (ingest, query) = (names::ingest(&cluster.name), names::query(&cluster.name));
    for (host, port, service, is_offered) in [
        (&wanted.query_host, "query", &query, true),
        (&wanted.otlp_http_host, "otlp-http", &ingest, otlp.http.enabled),
        (&wanted.otlp_grpc_host, "otlp-grpc", &ingest, otlp.grpc.enabled),
    ] {
        let Some(host) = host.as_ref().filter(|_| is_offered) else {
            continue;
        };
        let spec = json!({
            "host": host,
            "port": {"targetPort": port},
            "to": {"kind": "Service", "name": service, "weight": 100},
            "tls": {"termination": "passthrough"},
            "wildcardPolicy": "None",
        });
        let metadata = metadata(cluster, format!("{}-{port}", cluster.name));
        optional.add(DiscoveredKinds::ROUTE, metadata, spec);
    }
}
