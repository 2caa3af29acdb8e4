//! Translates what applies to all tenants: the server, its receivers and the query frontend.
//!
//! **Always holds:** a receiver that has no address in the input listens on loopback, as in Tempo 2.7 and later.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde_json::{Value, json};
use settings::{ByteSize, NodeSettings, Period};

use crate::Target;
use crate::conversion::Conversion::{Bytes, Choice, Count, Duration, Flag, Same, Text};
use crate::conversion::{HAS_PLACEHOLDER, KEEPS_DEFAULT, duration, text, whole_number};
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
    raise_limits(translator);
    replication(translator);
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

/// Raises our timeouts and sizes to Tempo's. Its lower ones apply to a part of a query, or to one of its protocols.
fn raise_limits(translator: &mut Translator) {
    const WHOLE_QUERY: [&str; 2] = ["server.http_server_write_timeout", "query_frontend.api_timeout"];
    let ours = NodeSettings::default();
    let nanos = |period: Period| u64::try_from(period.duration().as_nanos()).unwrap_or(u64::MAX);
    let timeouts = |keys: &[&[&str]]| -> Vec<(String, Option<u64>)> {
        let written = keys.concat().into_iter().filter_map(|key| {
            let value = translator.keys.value(key)?;
            Some((key.to_owned(), duration(value).map(Period).map(nanos)))
        });
        written.collect()
    };
    let (of_search, of_trace) = (["querier.search.query_timeout"], ["querier.trace_by_id.query_timeout"]);
    let periods = [
        (
            "limits.defaults.query_time_max",
            ours.limits.defaults.query_time_max,
            timeouts(&[&WHOLE_QUERY, &of_search, &of_trace]),
        ),
        (
            "query.metrics_timeout",
            ours.query.metrics_timeout,
            timeouts(&[&WHOLE_QUERY, &of_search]),
        ),
        ("query.trace_timeout", ours.query.trace_timeout, timeouts(&[&of_trace])),
        (
            "query.search_timeout",
            ours.query.search_timeout,
            timeouts(&[&WHOLE_QUERY, &of_search]),
        ),
    ];
    for (setting, default, keys) in periods {
        let print = |nanos| Period(std::time::Duration::from_nanos(nanos)).to_string();
        raise(translator, setting, nanos(default), &keys, print);
    }
    let sizes = translator.keys.within(RECEIVERS_SECTION).into_iter().filter_map(|key| {
        let unit = match key.rsplit('.').next()? {
            "max_recv_msg_size_mib" => ByteSize::mib(1).bytes(),
            "max_request_body_size" => 1,
            _ => return None,
        };
        let bytes = whole_number(translator.keys.value(&key)?).map(|size| size.saturating_mul(unit));
        Some((key, bytes))
    });
    let sizes = Vec::from_iter(sizes);
    for (setting, default) in [
        ("listen.request_wire_bytes_max", ours.listen.request_wire_bytes_max),
        ("listen.request_bytes_max", ours.listen.request_bytes_max),
    ] {
        raise(translator, setting, default.bytes(), &sizes, |bytes| {
            ByteSize(bytes).to_string()
        });
    }
}

/// Writes the largest amount of `keys` if it is above the default.
fn raise(
    translator: &mut Translator,
    setting: &str,
    default: u64,
    keys: &[(String, Option<u64>)],
    print: fn(u64) -> String,
) {
    let largest = keys.iter().filter_map(|(_, amount)| *amount).max();
    let raised = largest.filter(|largest| *largest > default);
    let raised = raised.map(|amount| translator.set(setting, json!(print(amount)), ""));
    for (key, amount) in keys {
        let outcome = match (amount, &raised) {
            (None, _) => Outcome::unsupported("the value is not understood"),
            (Some(amount), Some(raised)) if *amount > default => raised.clone(),
            (Some(_), _) => Outcome::translated("", KEEPS_DEFAULT),
        };
        translator.keys.judge(key, outcome);
    }
}

/// A node's settings describe one node, and a TracingCluster with a bucket keeps three copies.
fn replication(translator: &mut Translator) {
    for key in [
        "ingester.lifecycler.ring.replication_factor",
        "ingester.replication_factor",
    ] {
        let outcome = match (translator.keys.value(key).and_then(whole_number), translator.target) {
            (Some(2..), Target::Settings) => {
                Outcome::unsupported("the settings describe one node: set cluster to add more")
            }
            (Some(4..), Target::Resources) => {
                Outcome::unsupported("set spec.replicationFactor, which is 3 with a bucket")
            }
            _ => continue,
        };
        translator.keys.judge(key, outcome);
    }
}

/// Whether `address` has another port than the operator's Service; `None` if `setting` is no port's address.
pub(crate) fn has_unusual_port(setting: &str, address: &Value) -> Option<bool> {
    let ports = RECEIVERS.iter().map(|receiver| (receiver.setting, receiver.port));
    let (_, port) = ports
        .chain([("listen.http", HTTP_PORT)])
        .find(|(known, _)| *known == setting)?;
    Some(address.as_str()?.parse::<SocketAddr>().ok()?.port() != port)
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
    let outcome = if translator.is_multitenant() && receiver.setting.contains("udp") {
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
