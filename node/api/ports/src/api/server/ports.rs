//! The purpose of each port, and the error for a request to the wrong one.
//!
//! Exporters are often misconfigured to send HTTP to port 4317 or gRPC to 4318, so the error names the right port. The
//! port's handler ([`crate::receiver`], [`crate::api`]) encodes it in a form that the sender displays.

use settings::listen::ListenSettings;

use super::routes;
use backend::api_error::{ApiError, Kind};

/// The kind of traffic that a port serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    OtlpGrpc,
    OtlpHttp,
    Queries,
}

/// This node's client ports, as they were bound.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ports {
    otlp_grpc: u16,
    otlp_http: u16,
    queries: u16,
}

impl Purpose {
    fn name(self) -> &'static str {
        match self {
            Self::OtlpGrpc => "OTLP over gRPC",
            Self::OtlpHttp => "OTLP over HTTP",
            Self::Queries => "queries",
        }
    }

    /// Classifies a gRPC call by its path.
    pub(crate) fn of_call(path: &str) -> Option<Self> {
        if path.starts_with("/opentelemetry.proto.collector.") {
            Some(Self::OtlpGrpc)
        } else {
            path.starts_with("/tempopb.").then_some(Self::Queries)
        }
    }

    /// Classifies a non-gRPC request by its path.
    pub(crate) fn of_request(path: &str) -> Option<Self> {
        if ["/v1/traces", "/v1/metrics", "/v1/logs"].contains(&path) {
            return Some(Self::OtlpHttp);
        }
        // A proxy may have left a prefix in the path.
        let path = path.find("/api/").map_or(path, |at| &path[at..]);
        // The web UI's path is excluded, because an exporter that was configured without a path also sends to it.
        let route = routes::find(path).filter(|(route, _)| route.pattern != "/");
        route.map(|_| Self::Queries)
    }
}

impl Ports {
    pub(crate) fn new(listen: &ListenSettings) -> Self {
        Self {
            otlp_grpc: listen.otlp_grpc.port(),
            otlp_http: listen.otlp_http.port(),
            queries: listen.http.port(),
        }
    }

    /// The error for a request for `wanted` that reached the port for `here`.
    pub(crate) fn refuse(self, here: Purpose, wanted: Purpose) -> ApiError {
        self.refuse_at(here.name(), wanted)
    }

    /// As [`Ports::refuse`], at a port whose purpose is given in words.
    pub(crate) fn refuse_at(self, here: &str, wanted: Purpose) -> ApiError {
        let port = match wanted {
            Purpose::OtlpGrpc => self.otlp_grpc,
            Purpose::OtlpHttp => self.otlp_http,
            Purpose::Queries => self.queries,
        };
        let wanted = wanted.name();
        ApiError::new(
            Kind::Misdirected,
            format!("this port is for {here}: send {wanted} to port {port}"),
        )
    }
}

#[cfg(test)]
mod tests {
    //! Tests the classification of requests by path.

    use super::*;

    #[test]
    fn purposes_by_path() {
        for (path, expected) in [
            ("/v1/traces", Some(Purpose::OtlpHttp)),
            ("/v1/logs", Some(Purpose::OtlpHttp)),
            ("/api/search", Some(Purpose::Queries)),
            ("/tempo/api/search", Some(Purpose::Queries)),
            ("/metrics", Some(Purpose::Queries)),
            ("/ready", Some(Purpose::Queries)),
            ("/", None),
            ("/api/", None),
        ] {
            assert_eq!(Purpose::of_request(path), expected, "{path}");
        }
        for (path, expected) in [
            (
                "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
                Some(Purpose::OtlpGrpc),
            ),
            ("/tempopb.StreamingQuerier/Search", Some(Purpose::Queries)),
            ("/grpc.health.v1.Health/Check", None),
        ] {
            assert_eq!(Purpose::of_call(path), expected, "{path}");
        }
    }
}
