//! Tests of platform specifics: assigned user ids, default-deny networks, IPv6, gateways and meshes.

use std::collections::BTreeSet;

use crds::TracingCluster;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::json;
use vivace_operator::cluster::{Environment, Lookups};
use vivace_operator::names;
use vivace_operator::objects::endpoint::StorePods;
use vivace_operator::objects::{DiscoveredKinds, ObjectInputs, Objects, build, purge};
use vivace_operator::validate::validate;

use crate::kubernetes::Kubernetes;
use crate::objects::environment;

/// The objects of a cluster with an in-cluster object store; `more` is appended to the spec.
fn built(more: &str, given: &ObjectInputs, environment: &Environment) -> Objects {
    let text = format!(
        "{{apiVersion: x, kind: y, metadata: {{name: main, namespace: tracing}}, spec: {{storage: {{type: S3, s3: {{bucket: traces, \
         endpoint: 'http://minio.store.svc'}}, credentials: {{secretRef: {{name: s3}}}}}}{more}}}}}"
    );
    let cluster: TracingCluster = crate::test_yaml::parse(&text);
    let cluster = validate(&cluster, &Lookups::default(), environment).unwrap();
    build(&cluster, given)
}

#[test]
fn user_and_group_ids_come_from_the_image_or_the_platform() {
    for (assigns_ids, group) in [(false, Some(10_001)), (true, None)] {
        let environment = Environment {
            assigns_ids,
            ..environment()
        };
        let set = built("", &ObjectInputs::default(), &environment)
            .stateful_sets
            .remove(0);
        let context = set.spec.unwrap().template.spec.unwrap().security_context.unwrap();
        let written = (context.run_as_user, context.run_as_group, context.fs_group);
        assert_eq!(written, (None, None, group), "{assigns_ids}");
    }
}

fn ports(policy: &NetworkPolicy) -> BTreeSet<i32> {
    let rules = policy.spec.iter().flat_map(|spec| spec.egress.iter().flatten());
    let ports = rules.flat_map(|rule| rule.ports.iter().flatten());
    let number = |port: &Option<IntOrString>| match port {
        Some(IntOrString::Int(port)) => Some(*port),
        _ => None,
    };
    ports.filter_map(|port| number(&port.port)).collect()
}

#[test]
fn egress_allows_the_object_stores_pod_ports() {
    let egress = |store: StorePods| {
        let given = ObjectInputs {
            store,
            ..ObjectInputs::default()
        };
        built("", &given, &environment()).network_policy.unwrap()
    };
    let policy = egress(StorePods::Ports([9000].into()));
    assert_eq!(ports(&policy), [53, 80, 443, 4143, 5353, 9000, 15008, 15012].into());
    // If the store's Service cannot be read, its whole namespace is allowed.
    let policy = egress(StorePods::Unseen {
        namespace: "store".to_owned(),
    });
    let policy = serde_json::to_value(policy).unwrap();
    let peer = json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "store"}}});
    let rules = policy["spec"]["egress"].as_array().unwrap();
    assert!(rules.contains(&json!({"to": [peer]})), "{rules:#?}");
}

/// Nodes fetch an issuer's keys from its pods, whose port may differ from that of their Service.
#[tokio::test]
async fn egress_allows_a_token_issuers_pod_ports() {
    let kubernetes = Kubernetes::new().await;
    let service = json!({"selector": {"app": "sso"}, "ports": [{"port": 443, "targetPort": 8443}]});
    kubernetes.put("v1/people/services/sso", json!({"spec": service}));
    let issuer = json!({"name": "sso", "issuer": "https://sso.people.svc/realms/dev", "audiences": ["vivace"]});
    let cluster = json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1",
        "kind": "TracingCluster",
        "spec": {
            "size": "demo",
            "storage": {"type": "Filesystem"},
            "auth": {"access": {"mode": "Open", "issuers": [issuer]}},
        },
    });
    kubernetes.put("tracing.vivace.dev/v1alpha1/a/tracingclusters/main", cluster);
    kubernetes.runs("a", "main", 5).await;
    let policy = kubernetes.get("networking.k8s.io/v1/a/networkpolicies/main").unwrap();
    let policy: NetworkPolicy = serde_json::from_value(policy).unwrap();
    assert_eq!(ports(&policy), [53, 443, 4143, 5353, 8443, 15008, 15012].into());
}

#[test]
fn both_address_families_are_served() {
    let objects = built("", &ObjectInputs::default(), &environment());
    for service in &objects.services {
        let policy = service.spec.as_ref().unwrap().ip_family_policy.as_deref();
        assert_eq!(policy, Some("PreferDualStack"), "{:?}", service.metadata.name);
    }
    let settings = settings::parse(&objects.config_maps[0].data.as_ref().unwrap()["node.yaml"]).unwrap();
    let listen = settings.listen;
    let all = [listen.otlp_grpc, listen.otlp_http, listen.http];
    for address in all.into_iter().chain(listen.peer).chain(listen.admin) {
        assert!(address.is_ipv6() && address.ip().is_unspecified(), "{address}");
    }
}

#[test]
fn a_gateway_gets_one_route_with_http2_backends_for_grpc() {
    let given = ObjectInputs {
        served: DiscoveredKinds(DiscoveredKinds::ALL.into()),
        ..ObjectInputs::default()
    };
    let more = ", exposure: {gateway: {enabled: true, parentRefs: [{name: public}], hostnames: [traces.example.com]}}";
    let objects = built(more, &given, &environment());
    let routes: Vec<_> = objects
        .foreign
        .iter()
        .filter(|object| object.types.as_ref().unwrap().kind.ends_with("Route"))
        .collect();
    let [route] = routes[..] else { panic!("{routes:#?}") };
    // Every backend port exists, and exactly the gRPC backends are declared as HTTP/2.
    for rule in route.data["spec"]["rules"].as_array().unwrap() {
        let (path, backend) = (&rule["matches"][0]["path"]["value"], &rule["backendRefs"][0]);
        let service = objects
            .services
            .iter()
            .find(|service| backend["name"] == **service.metadata.name.as_ref().unwrap());
        let ports = service.unwrap().spec.as_ref().unwrap().ports.as_ref().unwrap();
        let port = ports.iter().find(|port| backend["port"] == port.port).unwrap();
        let is_grpc = path.as_str().unwrap().contains('.');
        assert_eq!(
            port.app_protocol.as_deref() == Some("kubernetes.io/h2c"),
            is_grpc,
            "{path}"
        );
    }
}

/// OpenShift Routes use TLS passthrough, so each port needs its own host name.
#[test]
fn openshift_routes_pass_tls_through_to_existing_ports() {
    let more = ", clientTls: {mode: SelfSigned}, receivers: {otlp: {http: {enabled: false}}}, exposure: {route: {enabled: true, \
                queryHost: traces.example.com, otlpHttpHost: http.example.com, otlpGrpcHost: grpc.example.com}}";
    let given = ObjectInputs {
        served: DiscoveredKinds(DiscoveredKinds::ALL.into()),
        ..ObjectInputs::default()
    };
    let objects = built(more, &given, &environment());
    let mut hosts = Vec::new();
    for route in &objects.foreign {
        if route.types.as_ref().unwrap().kind != "Route" {
            continue;
        }
        let spec = &route.data["spec"];
        assert_eq!(spec["tls"], json!({"termination": "passthrough"}));
        let mut services = objects.services.iter();
        let service = services.find(|service| spec["to"]["name"] == **service.metadata.name.as_ref().unwrap());
        let ports = service.unwrap().spec.as_ref().unwrap().ports.as_ref().unwrap();
        let wanted = spec["port"]["targetPort"].as_str();
        assert!(ports.iter().any(|port| port.name.as_deref() == wanted), "{wanted:?}");
        hosts.push(spec["host"].as_str().unwrap());
    }
    // A port that the Services do not offer has no route.
    assert_eq!(hosts, ["traces.example.com", "grpc.example.com"]);
    let elsewhere = built(more, &ObjectInputs::default(), &environment());
    assert_eq!(elsewhere.missing, [DiscoveredKinds::ROUTE]);
}

/// nginx rejects more than 1 MiB by default, and exporters drop a batch that gets status 413.
#[test]
fn an_ingress_admits_requests_as_large_as_nodes_accept() {
    const LIMIT: &str = "nginx.ingress.kubernetes.io/proxy-body-size";
    for (annotations, config, expected) in [
        ("", "", "67108864"),
        ("", "listen: {request_wire_bytes_max: 8MiB}", "8388608"),
        ("nginx.ingress.kubernetes.io/proxy-body-size: 2m", "", "2m"),
    ] {
        let more = format!(
            ", config: {{{config}}}, exposure: {{ingress: {{enabled: true, host: a.example, annotations: {{{annotations}}}}}}}"
        );
        let ingress = built(&more, &ObjectInputs::default(), &environment()).ingress.unwrap();
        assert_eq!(ingress.metadata.annotations.unwrap()[LIMIT], expected, "{more}");
    }
}

fn pod_of(more: &str, given: &ObjectInputs) -> serde_json::Value {
    json!(built(more, given, &environment()).stateful_sets[0])["spec"]["template"]["spec"].take()
}

#[test]
fn pods_run_on_the_images_architecture_unless_the_user_knows_better() {
    let affinity = "{nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: \
                    [{key: kubernetes.io/arch, operator: Exists}]}]}}}";
    for (more, architecture) in [
        (String::new(), json!("amd64")),
        (
            ", podTemplate: {spec: {nodeSelector: {kubernetes.io/arch: arm64}}}".to_owned(),
            json!("arm64"),
        ),
        (
            format!(", podTemplate: {{spec: {{affinity: {affinity}}}}}"),
            json!(null),
        ),
        (", image: {repository: example.com/own}".to_owned(), json!(null)),
    ] {
        let pod = pod_of(&more, &ObjectInputs::default());
        assert_eq!(pod["nodeSelector"]["kubernetes.io/arch"], architecture, "{more}");
    }
}

#[test]
fn pods_below_half_a_cpu_are_spread_without_anti_affinity() {
    for (more, is_small) in [
        (", size: demo", true),
        (", resources: {requests: {cpu: 499m}}", true),
        (", resources: {requests: {cpu: 500m}}", false),
    ] {
        let pod = pod_of(more, &ObjectInputs::default());
        let found = (
            pod["affinity"]["podAntiAffinity"].is_null(),
            pod["topologySpreadConstraints"].is_array(),
        );
        assert_eq!(found, (is_small, is_small), "{more}");
    }
}

#[test]
fn the_stores_ca_is_trusted_beside_the_public_ones() {
    let text = "{apiVersion: x, kind: y, metadata: {name: main, namespace: tracing}, spec: {storage: {type: S3, s3: {bucket: traces}, \
                credentials: {mode: NodeIdentity}, tls: {caConfigMapRef: {name: ca, key: ca.crt}}}}}";
    let cluster = validate(&crate::test_yaml::parse(text), &Lookups::default(), &environment()).unwrap();
    let set = json!(build(&cluster, &ObjectInputs::default()).stateful_sets[0]);
    let variables = set["spec"]["template"]["spec"]["containers"][0]["env"]
        .as_array()
        .unwrap();
    assert!(
        variables.contains(&json!({"name": "SSL_CERT_DIR", "value": "/etc/ssl/certs"})),
        "{variables:?}"
    );
}

#[test]
fn the_ports_between_nodes_are_not_declared_as_http() {
    let services = built("", &ObjectInputs::default(), &environment()).services;
    let ports = services
        .iter()
        .flat_map(|service| service.spec.iter().flat_map(|spec| spec.ports.iter().flatten()));
    let between_nodes = ports.filter(|port| [names::PEER, names::ADMIN].contains(&port.port));
    assert_eq!(
        between_nodes
            .map(|port| port.app_protocol.as_deref())
            .collect::<Vec<_>>(),
        [Some("tcp"); 2]
    );
}

#[test]
fn the_ambient_tunnel_admits_nobody_whom_a_port_refuses() {
    let [a, b] = ["a", "b"].map(|app| json!({"podSelector": {"matchLabels": {"app": app}}}));
    let extra = json!({"ports": [{"port": 15020}]});
    for (senders, readers, admitted) in [
        (vec![], vec![], None),
        (vec![], vec![&a], Some(vec![&a])),
        (vec![&a, &b], vec![&b], Some(vec![&b])),
        (vec![&a], vec![&b], Some(vec![])),
    ] {
        let wanted = json!({"ingestFrom": senders, "queryFrom": readers, "extraIngress": [extra]});
        let policy = json!(
            built(
                &format!(", exposure: {{networkPolicy: {wanted}}}"),
                &ObjectInputs::default(),
                &environment()
            )
            .network_policy
        );
        let rules = policy["spec"]["ingress"].as_array().unwrap();
        let tunnel = rules.iter().find(|rule| rule["ports"][0]["port"] == 15008).unwrap();
        assert_eq!(tunnel["ports"][1]["port"], 4143);
        // The last two are the nodes and the operator.
        let from = tunnel["from"]
            .as_array()
            .map(|peers| peers[..peers.len() - 2].iter().collect::<Vec<_>>());
        assert_eq!((from, rules.last()), (admitted, Some(&extra)));
        assert_eq!(rules[1].to_string().contains("169.254.7.127/32"), !readers.is_empty());
    }
}

#[test]
fn the_purge_job_has_the_nodes_identity_and_machines_and_no_sidecar() {
    let text = "{apiVersion: x, kind: y, metadata: {name: main, namespace: tracing}, spec: {storage: {type: Azure, azure: {account: acc, \
                container: traces}, credentials: {mode: WorkloadIdentity, azureClientId: id}}}}";
    let cluster = validate(&crate::test_yaml::parse(text), &Lookups::default(), &environment()).unwrap();
    let pod = json!(purge::build(&cluster, "0f"))["spec"]["template"].take();
    let labels = [
        "azure.workload.identity/use",
        "sidecar.istio.io/inject",
        "app.kubernetes.io/component",
    ];
    assert_eq!(
        labels.map(|key| pod["metadata"]["labels"][key].as_str()),
        ["true", "false", "purge"].map(Some)
    );
    assert_eq!(pod["spec"]["nodeSelector"]["kubernetes.io/arch"], "amd64");
}
