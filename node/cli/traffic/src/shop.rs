//! The shop whose traffic is generated: its services, the pods that they run in, and the instrumentation libraries that
//! produce their spans.
//!
//! Owns [`Shop`]. The services' behaviour is in [`crate::requests`].

use crate::piece::Piece;
use crate::rollout::OLD_PODS;
use crate::scenarios::Scenario;
use crate::seeded_rng::SeededRng;

/// One deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Service {
    Storefront,
    Catalog,
    Search,
    Recommendation,
    Cart,
    Checkout,
    Inventory,
    Payment,
    Shipping,
    Fulfilment,
    Notification,
}

/// A service's programming language, which determines its instrumentation libraries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Language {
    Node,
    Go,
    Java,
    Python,
    Dotnet,
    Rust,
}

/// The instrumentation library that produced a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Library {
    /// The service's own code.
    App,
    HttpServer,
    HttpClient,
    Grpc,
    Sql,
    Redis,
    Kafka,
}

struct Profile {
    name: &'static str,
    language: Language,
    replicas: u64,
    /// The version of most pods.
    version: &'static str,
    /// The version of the last pod, the canary.
    canary: &'static str,
}

pub(crate) const SERVICES: [Service; 11] = [
    Service::Storefront,
    Service::Catalog,
    Service::Search,
    Service::Recommendation,
    Service::Cart,
    Service::Checkout,
    Service::Inventory,
    Service::Payment,
    Service::Shipping,
    Service::Fulfilment,
    Service::Notification,
];

impl Service {
    fn profile(self) -> Profile {
        let (name, language, replicas, version, canary) = match self {
            Self::Storefront => ("storefront", Language::Node, 6, "2026.50.2", "2026.51.0"),
            Self::Catalog => ("catalog", Language::Go, 6, "3.18.4", "3.19.0"),
            Self::Search => ("search", Language::Java, 4, "1.42.0", "1.42.1"),
            Self::Recommendation => ("recommendation", Language::Python, 4, "0.31.2", "0.32.0"),
            Self::Cart => ("cart", Language::Dotnet, 4, "5.7.1", "5.8.0"),
            Self::Checkout => ("checkout", Language::Java, 4, "4.11.3", "4.12.0"),
            Self::Inventory => ("inventory", Language::Rust, 4, "1.9.0", "1.9.1"),
            Self::Payment => ("payment", Language::Java, 3, "2.27.5", "2.28.0"),
            Self::Shipping => ("shipping", Language::Python, 3, "1.16.0", "1.17.0"),
            Self::Fulfilment => ("fulfilment", Language::Go, 3, "0.24.1", "0.25.0"),
            Self::Notification => ("notification", Language::Node, 2, "1.5.9", "1.6.0"),
        };
        Profile {
            name,
            language,
            replicas,
            version,
            canary,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        self.profile().name
    }

    /// The thread's name, if the language's instrumentation reports one.
    pub(crate) fn thread(self, number: u64) -> Option<String> {
        match self.profile().language {
            Language::Java => Some(format!("grpc-default-executor-{number}")),
            Language::Rust => Some("tokio-runtime-worker".to_owned()),
            _ => None,
        }
    }
}

/// One replica of a service.
#[derive(Debug)]
pub(crate) struct Pod {
    pub(crate) service: Service,
    pub(crate) is_canary: bool,
    pub(crate) ip: String,
    /// Its `Resource` message.
    pub(crate) resource: Piece,
}

#[derive(Debug)]
pub(crate) struct Shop {
    pub(crate) pods: Vec<Pod>,
    /// Whether the pods' clocks differ by some milliseconds.
    pub(crate) has_clock_skew: bool,
    pub(crate) has_generic_roots: bool,
}

impl Shop {
    pub(crate) fn new(rng: &mut SeededRng) -> Self {
        let mut pods = Vec::new();
        for service in SERVICES {
            // One ReplicaSet for each release.
            let hashes = draw_hashes(rng);
            for replica in 0..service.profile().replicas {
                let is_canary = replica + 1 == service.profile().replicas;
                pods.push(pod(rng, service, replica, is_canary, &hashes));
            }
        }
        Self {
            pods,
            has_clock_skew: false,
            has_generic_roots: false,
        }
    }

    /// A shop in which only the service of the scenario has new pods. They lack the faults of canaries.
    pub(crate) fn rolling_out(seed: u64, scenario: &Scenario, mut hashes: Option<[String; 2]>) -> Self {
        let mut pods = Vec::new();
        for service in SERVICES {
            // The old pods are the same in every scenario, so that several scenarios can be sent to one store.
            let rng = &mut SeededRng::new(seed ^ ((service as u64) << 32));
            let is_rolled_out = service == scenario.service;
            let drawn = draw_hashes(rng);
            let hashes = hashes.take_if(|_| is_rolled_out).unwrap_or(drawn);
            for replica in 0..OLD_PODS + if is_rolled_out { scenario.new_pods } else { 0 } {
                let pod = pod(
                    rng,
                    service,
                    replica as u64,
                    replica >= OLD_PODS && !scenario.is_restart,
                    &hashes,
                );
                pods.push(Pod {
                    is_canary: false,
                    ..pod
                });
            }
        }
        Self {
            pods,
            has_clock_skew: scenario.is_incident,
            has_generic_roots: scenario.has_generic_roots,
        }
    }

    pub(crate) fn first_pod_of(&self, service: Service) -> usize {
        self.pods.iter().position(|pod| pod.service == service).unwrap_or(0)
    }

    /// The pod that a load balancer picks.
    pub(crate) fn pod_of(&self, service: Service, rng: &mut SeededRng) -> usize {
        let count = self.pods.iter().filter(|pod| pod.service == service).count();
        self.first_pod_of(service) + rng.index(count)
    }
}

fn draw_hashes(rng: &mut SeededRng) -> [String; 2] {
    [(); 2].map(|()| format!("{:08x}", rng.below(1 << 32)))
}

fn pod(rng: &mut SeededRng, service: Service, replica: u64, is_canary: bool, hashes: &[String; 2]) -> Pod {
    let profile = service.profile();
    let (version, hash) = match is_canary {
        true => (profile.canary, &hashes[1]),
        false => (profile.version, &hashes[0]),
    };
    let zone = replica % 3;
    let suffix: String = (0..5)
        .map(|_| char::from(rng.pick(b"bcdfghjklmnpqrstvwxz2456789")))
        .collect();
    let name = format!("{}-{hash}-{suffix}", profile.name);
    let subnet = 32 * zone + rng.below(32);
    let (sdk, sdk_version) = match profile.language {
        Language::Node => ("nodejs", "2.6.0"),
        Language::Go => ("go", "1.43.0"),
        Language::Java => ("java", "1.62.0"),
        Language::Python => ("python", "1.41.0"),
        Language::Dotnet => ("dotnet", "1.15.1"),
        Language::Rust => ("rust", "0.32.0"),
    };
    let uid = format!(
        "{:08x}-{:04x}-4{:03x}-a{:03x}-{:012x}",
        rng.below(1 << 32),
        rng.below(1 << 16),
        rng.below(1 << 12),
        rng.below(1 << 12),
        rng.below(1 << 48)
    );
    let mut resource = Piece::default();
    for (key, value) in [
        ("service.name", profile.name),
        ("service.namespace", "shop"),
        ("service.version", version),
        ("service.instance.id", &uid),
        ("deployment.environment.name", "production"),
        ("telemetry.sdk.language", sdk),
        ("telemetry.sdk.name", "opentelemetry"),
        ("telemetry.sdk.version", sdk_version),
        ("cloud.region", "eu-central-1"),
        (
            "cloud.availability_zone",
            ["eu-central-1a", "eu-central-1b", "eu-central-1c"][replica as usize % 3],
        ),
        ("k8s.cluster.name", "shop-production"),
        ("k8s.namespace.name", "shop"),
        ("k8s.deployment.name", profile.name),
        ("k8s.pod.name", &name),
        (
            "k8s.node.name",
            &format!("ip-10-0-{subnet}-{}.eu-central-1.compute.internal", 4 + rng.below(250)),
        ),
    ] {
        resource.attribute(1, key, |any| any.text(1, value));
    }
    // In a container the program is the first process, or a child of an init.
    resource.attribute(1, "process.pid", |any| any.varint(3, rng.pick(&[1, 1, 7])));
    Pod {
        service,
        is_canary,
        ip: format!("10.0.{subnet}.{}", 4 + rng.below(250)),
        resource,
    }
}

/// The `InstrumentationScope` message of a library in a service.
pub(crate) fn scope(service: Service, library: Library) -> Piece {
    let (name, version) = match (service.profile().language, library) {
        (_, Library::App) => (service.name(), ""),
        (Language::Node, Library::HttpServer | Library::HttpClient) => {
            ("@opentelemetry/instrumentation-http", "0.216.0")
        }
        (Language::Node, Library::Grpc) => ("@opentelemetry/instrumentation-grpc", "0.216.0"),
        (Language::Node, Library::Sql) => ("@opentelemetry/instrumentation-pg", "0.68.0"),
        (Language::Node, Library::Redis) => ("@opentelemetry/instrumentation-ioredis", "0.64.0"),
        (Language::Node, Library::Kafka) => ("@opentelemetry/instrumentation-kafkajs", "0.25.0"),
        (Language::Go, Library::HttpServer | Library::HttpClient) => (
            "go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp",
            "0.68.0",
        ),
        (Language::Go, Library::Grpc) => (
            "go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc",
            "0.68.0",
        ),
        (Language::Go, Library::Sql) => ("github.com/exaring/otelpgx", "0.10.0"),
        (Language::Go, Library::Redis) => ("github.com/redis/go-redis/extra/redisotel", "9.17.0"),
        (Language::Go, Library::Kafka) => ("github.com/twmb/franz-go/plugin/kotel", "1.7.0"),
        (Language::Java, Library::HttpServer) => ("io.opentelemetry.spring-webmvc-6.0", "2.28.0-alpha"),
        (Language::Java, Library::HttpClient) => ("io.opentelemetry.java-http-client", "2.28.0-alpha"),
        (Language::Java, Library::Grpc) => ("io.opentelemetry.grpc-1.6", "2.28.0-alpha"),
        (Language::Java, Library::Sql) => ("io.opentelemetry.jdbc", "2.28.0-alpha"),
        (Language::Java, Library::Redis) => ("io.opentelemetry.lettuce-5.1", "2.28.0-alpha"),
        (Language::Java, Library::Kafka) => ("io.opentelemetry.kafka-clients-2.6", "2.28.0-alpha"),
        (Language::Python, Library::HttpServer) => ("opentelemetry.instrumentation.fastapi", "0.62b0"),
        (Language::Python, Library::HttpClient) => ("opentelemetry.instrumentation.httpx", "0.62b0"),
        (Language::Python, Library::Grpc) => ("opentelemetry.instrumentation.grpc", "0.62b0"),
        (Language::Python, Library::Sql) => ("opentelemetry.instrumentation.psycopg", "0.62b0"),
        (Language::Python, Library::Redis) => ("opentelemetry.instrumentation.redis", "0.62b0"),
        (Language::Python, Library::Kafka) => ("opentelemetry.instrumentation.confluent_kafka", "0.62b0"),
        (Language::Dotnet, Library::HttpServer) => ("Microsoft.AspNetCore", ""),
        (Language::Dotnet, Library::HttpClient) => ("System.Net.Http", ""),
        (Language::Dotnet, Library::Grpc) => ("OpenTelemetry.Instrumentation.GrpcNetClient", "1.15.0-beta.1"),
        (Language::Dotnet, Library::Sql) => ("Npgsql", "10.0.1"),
        (Language::Dotnet, Library::Redis) => ("OpenTelemetry.Instrumentation.StackExchangeRedis", "1.15.0-beta.1"),
        (Language::Dotnet, Library::Kafka) => ("Confluent.Kafka.Extensions.Diagnostics", "0.5.0"),
        (Language::Rust, Library::HttpServer | Library::HttpClient) => {
            ("opentelemetry-instrumentation-tower", "0.17.0")
        }
        (Language::Rust, Library::Grpc) => ("tonic-tracing-opentelemetry", "0.32.0"),
        (Language::Rust, Library::Sql) => ("sqlx-tracing", "0.2.0"),
        (Language::Rust, Library::Redis) => ("redis", "1.0.2"),
        (Language::Rust, Library::Kafka) => ("rdkafka", "0.38.0"),
    };
    let mut scope = Piece::default();
    scope.text(1, name);
    if !version.is_empty() {
        scope.text(2, version);
    }
    scope
}
