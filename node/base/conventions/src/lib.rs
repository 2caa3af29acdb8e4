//! OpenTelemetry's semantic conventions: the names of attributes, and functions on the names of peers, routes and errors.

mod attributes;
pub mod go_regex;
pub mod llm;
pub mod llm_messages;
mod name_limit;
mod name_pattern;
mod status_code;
pub mod wildcard;

use std::net::IpAddr;

pub use attributes::{
    COLLECTION, DATABASE, DATABASE_NAME, DATABASE_OPERATION, ERROR_MESSAGE, ERROR_TYPE, HTTP_METHOD, KAFKA_OFFSET,
    MESSAGE_ID, MESSAGING_OPERATION, MESSAGING_SYSTEM, MODEL_PROVIDER, PEER, PEER_HOST, PEER_IP, PEER_SERVICE, PORT,
    QUEUE, ROUTE, ROUTING_KEY, RPC_SERVICE, STATEMENT, STATUS, URL, USER_AGENT, is_exception_event,
};
pub use name_limit::{NAMES_MAX, OTHER, VARIANTS_MAX, VariantCounter, folded_names, is_named_by, may_fold};
pub use name_pattern::{ID, name_pattern};
pub use status_code::{StatusCode, status_name};

/// The classification rules of a tenant. With the built-in ones, each has a bit in a `u128`.
pub const RULES_MAX: usize = 64;
/// Their conditions on attributes, events and errors, likewise.
pub const RULE_CONDITIONS_MAX: usize = 100;

/// A peer's name without its port. `None` for an IP address, which names only the pod that the caller happens to be
/// connected to.
pub fn peer_name(value: &str) -> Option<&str> {
    let (name, _) = split_port(value);
    (!name.is_empty() && !is_ip_address(name)).then_some(name)
}

/// The name that the hosts of one peer share. A label ends in `*` from its first digit on, as the names of pods and shards differ
/// there; `auth0.com` stays. Empty for an IP address.
pub fn host_pattern(host: &str) -> String {
    let labels = Vec::from_iter(peer_name(host).unwrap_or_default().split('.'));
    let pattern = |(at, label): (usize, &&str)| match label.split_once(|c: char| c.is_ascii_digit()) {
        Some((word, _)) if at + 2 != labels.len() || word.is_empty() || word.ends_with('-') => format!("{word}*"),
        _ => (*label).to_owned(),
    };
    Vec::from_iter(labels.iter().enumerate().map(pattern)).join(".")
}

fn is_ip_address(host: &str) -> bool {
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

/// The host of an address, and its port or an empty text.
pub fn split_port(address: &str) -> (&str, &str) {
    let is_port = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let split = address
        .rsplit_once(':')
        .filter(|(_, port)| is_port(port) && !is_ip_address(address));
    split.unwrap_or((address, ""))
}

/// The host and port of an absolute URL, without credentials.
pub fn url_host(url: &[u8]) -> Option<&[u8]> {
    let (scheme, rest) = url.split_at(url.iter().position(|byte| *byte == b'/')?);
    let rest = rest.strip_prefix(b"//").filter(|_| scheme.ends_with(b":"))?;
    let authority = rest.split(|byte| matches!(byte, b'/' | b'?' | b'#')).next()?;
    authority.rsplit(|byte| *byte == b'@').next()
}

pub const METHODS: [&str; 9] = [
    "GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH",
];

/// Whether a span's name stands for many endpoints. HTTP spans without a route are named by their method alone, and
/// catch-all routes by a wildcard.
pub fn is_generic_name(name: &str) -> bool {
    let is_wildcard = |word: &str| word.ends_with("/*") || word.ends_with("/**") || word == "*";
    let mut words = name
        .split_whitespace()
        .filter(|word| *word != "HTTP" && !METHODS.contains(word));
    words.all(is_wildcard)
}

/// Whether an error's type and message say that a time limit has passed. The conventions have no attribute for that.
pub fn is_timeout(error: &str) -> bool {
    let error = error.to_ascii_lowercase();
    ["timeout", "timed out", "timedout", "deadline"]
        .iter()
        .any(|word| error.contains(word))
}

/// Whether the error of a call says that the caller stopped waiting. Some clients report their timeout as a cancellation.
pub fn has_given_up(error: &str) -> bool {
    is_timeout(error) || error.to_ascii_lowercase().contains("cancel")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_told_from_refusals() {
        let timeouts = [
            "java.net.http.HttpTimeoutException",
            "context deadline exceeded",
            "ETIMEDOUT",
            status_name("4"),
        ];
        assert_eq!(timeouts.map(is_timeout), [true; 4]);
        let others = [
            "net/http: request canceled",
            "connection refused",
            status_name("14"),
            status_name("503"),
        ];
        assert_eq!(others.map(has_given_up), [true, false, false, false]);
    }

    #[test]
    fn peers_are_named_without_ports_and_never_by_an_ip_address() {
        for (value, name) in [
            ("cart", Some("cart")),
            ("cart.shop.svc:7070", Some("cart.shop.svc")),
            ("arn:queue", Some("arn:queue")),
            ("10.0.0.7", None),
            ("10.0.0.7:80", None),
            ("fe80::1", None),
            ("[fe80::1]:80", None),
            ("", None),
        ] {
            assert_eq!(peer_name(value), name, "{value}");
        }
    }

    #[test]
    fn the_hosts_of_one_peer_have_one_pattern() {
        for (host, pattern) in [
            ("cards.example", "cards.example"),
            ("cart-12.cart", "cart-*.cart"),
            ("10-4-0-7.shop.pod.cluster.local", "*.shop.pod.cluster.local"),
            ("eu2.auth0.com", "eu*.auth0.com"),
            ("10.4.0.7", ""),
        ] {
            assert_eq!([host_pattern(host), host_pattern(pattern)], [pattern; 2]);
        }
    }

    #[test]
    fn the_host_of_a_url_has_no_credentials_and_no_path() {
        for (url, host) in [
            ("https://pay.example/v1?to=a@b", Some("pay.example")),
            ("http://me:secret@cart:80?a", Some("cart:80")),
            ("/login?next=https://shop/", None),
            ("cart", None),
        ] {
            assert_eq!(url_host(url.as_bytes()), host.map(str::as_bytes), "{url}");
        }
    }

    #[test]
    fn the_web_ui_has_the_same_lists() {
        let script = concat!(
            include_str!("../../../api/ui/page/core/conventions.js"),
            include_str!("../../../api/ui/page/agents/conventions.js")
        );
        for (name, keys) in [
            ("STATEMENT", &STATEMENT[..]),
            ("QUEUE", &QUEUE),
            ("LLM_KIND", llm::Field::Kind.keys()),
            ("LLM_MODEL", llm::Field::Model.keys()),
            ("LLM_INPUT_TOKENS", llm::Field::InputTokens.keys()),
            ("LLM_OUTPUT_TOKENS", llm::Field::OutputTokens.keys()),
            ("LLM_CACHED_TOKENS", llm::Field::CachedTokens.keys()),
            ("LLM_CACHE_WRITE_TOKENS", llm::Field::CacheWriteTokens.keys()),
            ("LLM_PROVIDER", llm::Field::Provider.keys()),
            ("LLM_RESPONSE_ID", llm::Field::ResponseId.keys()),
            ("LLM_TOOL", llm::Field::Tool.keys()),
            ("LLM_ADVISOR", llm::Field::Advisor.keys()),
            ("LLM_RUNNING_TOTAL_PROVIDERS", &llm::RUNNING_TOTAL_PROVIDERS),
            ("LLM_CONVERSATION", llm::Field::Conversation.keys()),
            ("LLM_USER", llm::Field::User.keys()),
            ("LLM_OTHER_STEPS", &llm::OTHER_STEPS),
            ("LLM_MODEL_CALLS", &llm::MODEL_CALLS),
        ] {
            let line = format!("export const {name} = {keys:?};").replace('"', "'");
            assert!(script.contains(&line), "{line}");
        }
        let pairs = Vec::from_iter(llm::input_without_cache().map(<[&str; 2]>::from));
        let line = format!("export const LLM_INPUT_WITHOUT_CACHE = {pairs:?};").replace('"', "'");
        assert!(script.contains(&line), "{line}");
    }

    #[test]
    fn methods_and_wildcards_are_generic() {
        let generic = ["GET", "HTTP POST", "/*", "GET /**", "POST /api/*", "*"];
        assert_eq!(generic.map(is_generic_name), [true; 6]);
        let specific = ["GET /", "GET /cart", "SELECT *", "Get", "shop.Cart/Get"];
        assert_eq!(specific.map(is_generic_name), [false; 5]);
    }
}
