//! The table of attribute names, up to version 1.45 of the semantic conventions. Each list has the current and the former names
//! of one attribute, and the first one that a span has counts.
//!
//! The classifier, the service graph and comparisons read this table. The web UI copies some lists in `core/conventions.js`.

/// The other end of a call, by its service name or host.
pub const PEER: [&str; 7] = [
    "server.service.name",
    "service.peer.name",
    "peer.service",
    "server.address",
    "net.peer.name",
    "peer.hostname",
    "http.host",
];
/// The attributes of [`PEER`] that name a service. On a server span, `server.service.name` names the span's own service.
pub const PEER_SERVICE: &[&str] = PEER.split_at(3).0;
/// The attributes of [`PEER`] that name a host.
pub const PEER_HOST: &[&str] = PEER.split_at(3).1;
/// The URL of a client's request; its host names the peer if no attribute of [`PEER`] does.
pub const URL: [&str; 2] = ["url.full", "http.url"];
/// The port at the host of [`PEER`].
pub const PORT: [&str; 2] = ["server.port", "net.peer.port"];
/// The address that a client is connected to.
pub const PEER_IP: [&str; 3] = ["network.peer.address", "net.sock.peer.addr", "net.peer.ip"];
/// The interface that an RPC calls; it names the peer if no attribute of [`PEER`] does.
pub const RPC_SERVICE: [&str; 1] = ["rpc.service"];
pub const QUEUE: [&str; 2] = ["messaging.destination.name", "messaging.destination"];
pub const ROUTING_KEY: [&str; 3] = [
    "rabbitmq.destination.routing_key",
    "messaging.rabbitmq.destination.routing_key",
    "messaging.rabbitmq.routing_key",
];
pub const MESSAGING_SYSTEM: [&str; 2] = ["messaging.system.name", "messaging.system"];
pub const MESSAGING_OPERATION: [&str; 2] = ["messaging.operation.type", "messaging.operation"];
pub const MESSAGE_ID: [&str; 2] = ["messaging.message.id", "messaging.message_id"];
pub const KAFKA_OFFSET: [&str; 3] = [
    "kafka.offset",
    "messaging.kafka.offset",
    "messaging.kafka.message.offset",
];
pub const MODEL_PROVIDER: [&str; 2] = ["gen_ai.provider.name", "gen_ai.system"];
pub const DATABASE_NAME: [&str; 2] = ["db.namespace", "db.name"];
pub const DATABASE_OPERATION: [&str; 2] = ["db.operation.name", "db.operation"];
pub const DATABASE: [&str; 2] = ["db.system.name", "db.system"];
pub const STATEMENT: [&str; 2] = ["db.query.text", "db.statement"];
pub const COLLECTION: [&str; 2] = ["db.collection.name", "db.mongodb.collection"];
/// The status of an HTTP or gRPC response.
pub const STATUS: [&str; 5] = [
    "http.response.status_code",
    "http.status_code",
    "rpc.response.status_code",
    "rpc.status_code",
    "rpc.grpc.status_code",
];
pub const ERROR_TYPE: [&str; 2] = ["error.type", "exception.type"];
/// The reason of an error whose span has no status message.
pub const ERROR_MESSAGE: [&str; 3] = ["error.message", "exception.message", "grpc.error_message"];
pub const HTTP_METHOD: [&str; 2] = ["http.request.method", "http.method"];
pub const USER_AGENT: [&str; 3] = ["user_agent.original", "http.user_agent", "user_agent"];
/// The endpoint of an HTTP request: its template, else its path.
pub const ROUTE: [&str; 3] = ["http.route", "url.path", "http.target"];

/// Whether an event records an exception. The conventions recommend names such as `http.server.request.exception`.
pub fn is_exception_event(name: &str) -> bool {
    name == "exception" || name.ends_with(".exception")
}
