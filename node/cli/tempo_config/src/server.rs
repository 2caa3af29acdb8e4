//! Translates what applies to all tenants: the server, its receivers and the query frontend.
//!
//! **Always holds:** a receiver that has no address in the input listens on loopback, as in Tempo 2.7 and later.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde_json::{Value, json};
use settings::NodeSettings;

use crate::Target;
use crate::conversion::Conversion::{Bytes, Choice, Count, Duration, Flag, Same, Text};
use crate::conversion::{HAS_PLACEHOLDER, text};
use crate::draft::{Rule, Translator};
use crate::keys::Outcome;
use crate::yaml::has_placeholder;

const RECEIVERS_SECTION: &str = "distributor.receivers";
const HTTP_PORT: u16 = 3200;
const ANY_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const LOG_LEVELS: &[(&str, &str)] = &[
    ("debug", "debug"),
    ("info", "info"),
    ("warn", "warn"),
    ("error", "error"),
];

#[rustfmt::skip]
const RULES: &[Rule] = &[
    Rule::new("auth_enabled", "tenancy.multitenancy_enabled", Flag),
    Rule::new("multitenancy_enabled", "tenancy.multitenancy_enabled", Flag),
    Rule::new("http_api_prefix", "query.path_prefix", Text),
    Rule::new("server.log_level", "log.level", Choice(LOG_LEVELS)),
    Rule::new("server.log_format", "log.format", Choice(&[("logfmt", "text"), ("json", "json")])),
    Rule::new("distributor.max_attribute_bytes", "limits.defaults.attribute_value_bytes_max", Bytes),
    Rule::new("distributor.receivers.otlp.protocols.http.cors.allowed_origins", "listen.allowed_origins", Same),
    Rule::new("query_frontend.max_outstanding_per_tenant", "limits.defaults.queries_queued_max", Count),
    Rule::new("query_frontend.max_query_expression_size_bytes", "query.expression_bytes_max", Bytes),
    Rule::new("query_frontend.mcp_server.enabled", "query.mcp_enabled", Flag),
    Rule::new("query_frontend.search.default_result_limit", "query.search_limit", Count),
    Rule::new("query_frontend.search.default_spans_per_span_set", "query.spans_per_spanset", Count),
    Rule::new("query_frontend.search.max_result_limit", "limits.defaults.search_limit_max", Count),
    Rule::new("query_frontend.search.max_spans_per_span_set", "limits.defaults.spans_per_spanset_max", Count),
    Rule::new("query_frontend.search.max_duration", "limits.defaults.search_range_max", Duration),
    Rule::new("query_frontend.metrics.max_duration", "limits.defaults.metrics_range_max", Duration),
    Rule::new("query_frontend.metrics.max_exemplars", "limits.defaults.exemplars_max", Same),
    Rule::new("query_frontend.metrics.max_intervals", "query.metrics_intervals_max", Count),
    Rule::new("query_frontend.metrics.max_response_series", "limits.defaults.metrics_series_max", Count),
];

struct Receiver {
    /// Below [`RECEIVERS_SECTION`].
    key: &'static str,
    setting: &'static str,
    port: u16,
}

#[rustfmt::skip]
const RECEIVERS: &[Receiver] = &[
    Receiver { key: "otlp.protocols.grpc", setting: "listen.otlp_grpc", port: 4317 },
    Receiver { key: "otlp.protocols.http", setting: "listen.otlp_http", port: 4318 },
    Receiver { key: "jaeger.protocols.grpc", setting: "receivers.jaeger.grpc", port: 14250 },
    Receiver { key: "jaeger.protocols.thrift_http", setting: "receivers.jaeger.http", port: 14268 },
    Receiver { key: "jaeger.protocols.thrift_compact", setting: "receivers.jaeger.udp_compact", port: 6831 },
    Receiver { key: "jaeger.protocols.thrift_binary", setting: "receivers.jaeger.udp_binary", port: 6832 },
    Receiver { key: "zipkin", setting: "receivers.zipkin.address", port: 9411 },
];

pub(crate) fn translate(translator: &mut Translator) {
    for rule in RULES {
        translator.apply(rule, "", "");
    }
    http_address(translator);
    for receiver in RECEIVERS {
        receiver_address(translator, receiver);
    }
    for key in ["chart.tempoQuery.enabled", "chart.queryFrontend.query.enabled"] {
        if translator.keys.is_true(key) {
            let outcome = translator.set(
                "query.jaeger.address",
                json!("0.0.0.0:16686"),
                "Jaeger's API, without its UI",
            );
            translator.keys.judge(key, outcome);
        }
    }
}

/// Writes `mode: open` where a node would not start without a mode, because Tempo has no authentication.
pub(crate) fn access(translator: &mut Translator) {
    let settings = serde_json::from_value::<NodeSettings>(translator.draft.settings());
    if translator.target == Target::Settings && settings.is_ok_and(|settings| settings.missing_access().is_some()) {
        translator.draft.set("access.mode", json!("open"));
        translator.note(
            "As in Tempo, any client that can connect may read and write all spans. To require tokens, replace the section \
             access with the one that `vivace token` prints.",
        );
    }
}

fn http_address(translator: &mut Translator) {
    let keys = ["server.http_listen_address", "server.http_listen_port"];
    let [host, port] = keys.map(|key| translator.keys.value(key).and_then(text));
    let endpoint = format!(
        "{}:{}",
        host.unwrap_or_default(),
        port.unwrap_or_else(|| HTTP_PORT.to_string())
    );
    let outcome = set_address(translator, "listen.http", &endpoint.into());
    for key in keys {
        translator.keys.judge(key, outcome.clone());
    }
}

fn receiver_address(translator: &mut Translator, receiver: &Receiver) {
    let section = format!("{RECEIVERS_SECTION}.{}", receiver.key);
    if !translator.keys.has(&section) {
        return;
    }
    let endpoint_key = format!("{section}.endpoint");
    // A chart's switch, which opens the port on all addresses.
    let switch_key = format!("{section}.enabled");
    let is_multitenant = translator.draft.get("tenancy.multitenancy_enabled") == Some(&json!(true));
    let outcome = if is_multitenant && receiver.setting.contains("udp") {
        Outcome::unsupported("UDP carries no tenant: open the port and name one for Jaeger's receiver")
    } else if let Some(endpoint) = translator.keys.value(&endpoint_key).cloned() {
        set_address(translator, receiver.setting, &endpoint)
    } else if translator.keys.has(&switch_key) {
        translator.set(receiver.setting, json!(SocketAddr::new(ANY_ADDRESS, receiver.port)), "")
    } else {
        let remark = "on loopback, as in Tempo 2.7 and later; 0.0.0.0 opens it to other machines";
        translator.set(
            receiver.setting,
            json!(SocketAddr::new(LOOPBACK, receiver.port)),
            remark,
        )
    };
    for key in [section, endpoint_key, switch_key] {
        translator.keys.judge(&key, outcome.clone());
    }
}

/// Writes the address of `host:port`. Vivace binds no names, so any host but `localhost` becomes all addresses.
fn set_address(translator: &mut Translator, setting: &str, endpoint: &Value) -> Outcome {
    let parts = endpoint.as_str().and_then(|text| text.rsplit_once(':'));
    let Some((host, Ok(port))) = parts.map(|(host, port)| (host, port.parse::<u16>())) else {
        return Outcome::unsupported(if has_placeholder(endpoint) {
            HAS_PLACEHOLDER
        } else {
            "is not an address with a port"
        });
    };
    let literal = match host {
        "" => Some(ANY_ADDRESS),
        "localhost" => Some(LOOPBACK),
        _ => host.trim_matches(['[', ']']).parse().ok(),
    };
    let remark = if literal.is_some() {
        ""
    } else {
        "on all addresses, because Vivace binds no host names"
    };
    translator.set(
        setting,
        json!(SocketAddr::new(literal.unwrap_or(ANY_ADDRESS), port)),
        remark,
    )
}
