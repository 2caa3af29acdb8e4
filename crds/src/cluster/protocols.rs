//! The receivers and query APIs of Jaeger, Zipkin and AWS X-Ray. One field opens a protocol's ports on the nodes, in the Services
//! and in the NetworkPolicy.

use crate::section::section;

section! {
    /// Jaeger's receivers.
    pub struct JaegerReceiver {
        /// Opens gRPC (14250), Thrift over HTTP (14268) and remote sampling (5778). Change: rolling restart.
        enabled: bool = false,
        /// Also opens the agent's UDP ports (6831, 6832), which have no authentication. Change: rolling restart.
        udp: bool = false,
        /// Tenant of the spans that arrive over UDP. Required for udp with auth.mode Header. Change: rolling restart.
        #[schemars(length(min = 1, max = 150))]
        tenant: Option<String> = None,
    }
}

section! {
    /// Zipkin's receiver.
    pub struct ZipkinReceiver {
        /// Opens port 9411. Change: rolling restart.
        enabled: bool = false,
    }
}

section! {
    /// The ports of the X-Ray daemon.
    pub struct XrayReceiver {
        /// Opens port 2000 for TCP and for UDP, which has no authentication. Change: rolling restart.
        enabled: bool = false,
        /// Tenant of the segments. Required with auth.mode Header. Change: rolling restart.
        #[schemars(length(min = 1, max = 150))]
        tenant: Option<String> = None,
    }
}

section! {
    /// Query APIs beside Tempo's.
    pub struct QueryApis {
        /// Jaeger's API: on ports 16686 and 16685, and below /jaeger on 3200.
        jaeger: QueryApi = QueryApi::default(),
        /// Zipkin's API: below /zipkin on port 3200, and on 9411 if its receiver is enabled.
        zipkin: QueryApi = QueryApi::default(),
    }
}

section! {
    /// A query API.
    pub struct QueryApi {
        /// Whether the nodes answer it. Change: rolling restart.
        enabled: bool = false,
    }
}
