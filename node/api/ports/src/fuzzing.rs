//! Fuzz targets: one per parser of client input, for the fuzzer (`fuzz/`) and for the test that replays its corpus.
//!
//! Each target takes arbitrary bytes, must not panic, and checks a property of the parsed value. The targets for
//! request bodies are in `wire`.

use std::sync::{Arc, LazyLock};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use model::{ManualClock, TenantId};
use settings::{Limits, NodeSettings};
use wire::inflate::Encoding;

use crate::api::Api;
use crate::api::params::{
    Canary, Params, Rules, parse_changes, parse_compare, parse_search, parse_tags, parse_trace, parse_values,
};
use crate::api::server::routes;
use crate::api::tempo::streaming::request;
use crate::api::tempo::trace::parse_pruning;
use access::credential::presented_token;
use access::jwks::KeySet;
use access::jwt::UnverifiedJwt;
use access::tenant::{TENANT_HEADER, Tenancy};
use backend::api_error::{ApiError, Kind};
use backend::progress::OnProgress;
use backend::querier::{
    ChangesAnswer, ChangesQuery, CompareAnswer, CompareQuery, MetricsAnswer, MetricsQuery, Querier, SearchAnswer,
    SearchQuery, TagsAnswer, TagsQuery, TraceAnswer, TraceQuery, ValuesAnswer, ValuesQuery,
};
use context::NodeContext;
use net::grpc::framing;
use process::cpu::CpuPool;

const NOW: u64 = 1_700_000_000_000_000_000;

/// A message of multiplexed calls between nodes, or of their results.
pub fn peer_calls(bytes: &[u8]) {
    peer::multiplex::fuzz(bytes);
}

/// A path and a query string, separated by the first `?`. A refusal must be a client error with a short message; an
/// accepted query must respect the limits.
pub fn http_params(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let (path, query) = text.split_once('?').unwrap_or((text, ""));
    if let Some((route, _)) = routes::find(path) {
        assert!(route.pattern.starts_with('/'));
    }
    let refused = |refusal: ApiError| {
        assert_eq!(refusal.kind, Kind::Rejected);
        assert!(refusal.message.len() < 1024, "{}", refusal.message);
    };
    let params = match Params::parse(Some(query)) {
        Ok(params) => params,
        Err(refusal) => return refused(refusal),
    };
    let (settings, limits) = (NodeSettings::default(), Limits::default());
    let rules = Rules {
        prices: &[],
        redactors: &[],
        lacks_spans: false,
        query: &settings.query,
        limits: &limits,
        now_unix_nanos: NOW,
    };
    match parse_search(&params, &rules) {
        Ok(search) => {
            assert!((1..=limits.search_limit_max).contains(&search.limit));
            assert!(search.spans_per_spanset <= limits.spans_per_spanset_max);
            assert!(search.window.start_unix_nanos < search.window.end_unix_nanos);
            if params.get("q").is_none() {
                query::parse(&search.query).expect("the query generated from tags parses");
            }
        }
        Err(refusal) => refused(refusal),
    }
    let _ = parse_tags(&params, &rules).map_err(refused);
    // Errors of TraceQL quote the query, so only their kind is checked.
    for refusal in [
        parse_compare(&params, None, &rules).err(),
        parse_changes(&params, &rules).err(),
    ]
    .into_iter()
    .flatten()
    {
        assert_eq!(refusal.kind, Kind::Rejected);
    }
    let _ = parse_values(&params, &rules).map_err(refused);
    let _ = parse_trace(&params, NOW).map_err(refused);
    let _ = parse_pruning(&params).map_err(refused);
}

/// The value of `X-Scope-OrgID`. An accepted tenant id must not allow path traversal.
pub fn tenant_header(bytes: &[u8]) {
    let Ok(value) = HeaderValue::from_bytes(bytes) else {
        return;
    };
    let mut settings = NodeSettings::default();
    settings.tenancy.multitenancy_enabled = true;
    let tenancy = Tenancy::new(&settings);
    let mut headers = HeaderMap::new();
    headers.append(TENANT_HEADER, value.clone());
    let check = |tenant: &TenantId| {
        let segment = tenant.path_segment();
        let is_safe = |c: char| c.is_ascii_alphanumeric() || "!_.*'()-%".contains(c);
        assert!(segment.chars().all(is_safe) && segment != "." && segment != "..");
        assert!((1..=150).contains(&tenant.as_str().len()));
    };
    let writer = tenancy.of_write(&headers).map_err(|refusal| refusal.kind);
    match &writer {
        Ok(tenant) => check(tenant),
        Err(kind) => assert_eq!(*kind, Kind::Unauthenticated),
    }
    match tenancy.of_read(&headers) {
        Ok(tenants) => {
            assert!(!tenants.is_empty());
            tenants.iter().for_each(check);
        }
        Err(refusal) => assert!(matches!(refusal.kind, Kind::Unauthenticated | Kind::Rejected)),
    }
    headers.append(TENANT_HEADER, value);
    let repeated = tenancy.of_write(&headers).map_err(|refusal| refusal.kind);
    assert_eq!(repeated, writer, "a repeated header gives the same result");
    headers.append(TENANT_HEADER, HeaderValue::from_static("another"));
    assert!(repeated.is_ok_and(|tenant| tenant.as_str() == "another") || tenancy.of_write(&headers).is_err());
}

/// The value of `Authorization`. A repeated value must give the same result, and a different second value must not
/// replace the first.
pub fn authorization_header(bytes: &[u8]) {
    let Ok(value) = HeaderValue::from_bytes(bytes) else {
        return;
    };
    let mut headers = HeaderMap::new();
    headers.append(AUTHORIZATION, value.clone());
    let alone = presented_token(&headers, &[]);
    assert_ne!(alone, Ok(None), "there is a header");
    headers.append(AUTHORIZATION, value);
    assert_eq!(
        presented_token(&headers, &[]),
        alone,
        "a repeated header gives the same result"
    );
    let other = HeaderValue::from_static("Bearer another-token-that-is-long-enough");
    headers.append(AUTHORIZATION, other);
    let several = presented_token(&headers, &[]);
    assert!(
        several.is_err() || several == alone,
        "a second credential does not replace the first"
    );
}

/// A JWT. Only the one token that the corpus keys signed may verify.
pub fn jwt(bytes: &[u8]) {
    const SIGNED: &str = include_str!("../../../server/fuzz/corpus/jwt/seed-0");
    static KEYS: LazyLock<KeySet> = LazyLock::new(|| {
        KeySet::parse(include_bytes!("../../../server/fuzz/corpus/jwks/seed-0")).expect("three good keys")
    });
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let has_valid_signature = UnverifiedJwt::parse(text).is_ok_and(|token| token.has_valid_signature(&KEYS));
    assert_eq!(has_valid_signature, text == SIGNED);
}

/// An issuer's key set. A made-up signature must never verify.
pub fn jwks(bytes: &[u8]) {
    if let Ok(keys) = KeySet::parse(bytes) {
        for algorithm in ["RS256", "PS512", "ES256", "ES384", "EdDSA"] {
            let header = URL_SAFE_NO_PAD.encode(format!("{{\"alg\":\"{algorithm}\"}}"));
            let token = format!("{header}.eyJleHAiOjF9.{}", "A".repeat(86));
            let token = UnverifiedJwt::parse(&token).expect("a well-formed token");
            assert!(!token.has_valid_signature(&keys));
        }
    }
}

/// A call's body: the first byte chooses the encoding that its header names. An accepted body must be the one message
/// that the prefix announces.
pub fn grpc_framing(bytes: &[u8]) {
    const NAMES: [Option<&str>; 6] = [
        None,
        Some("identity"),
        Some("gzip"),
        Some("zstd"),
        Some("snappy"),
        Some("deflate"),
    ];
    let Some((first, rest)) = bytes.split_first() else {
        return;
    };
    let declared =
        Encoding::from_header(NAMES[usize::from(*first) % NAMES.len()]).expect("these encodings are supported");
    let mut body = Bytes::copy_from_slice(rest);
    match framing::open(&mut body, declared) {
        Ok(encoding) => {
            assert_eq!(body, rest[framing::PREFIX_BYTES..]);
            assert_eq!(rest[1..5], u32::try_from(body.len()).expect("small").to_be_bytes());
            assert_eq!(encoding != Encoding::Identity, rest[0] == 1);
        }
        Err(refusal) => assert!(matches!(refusal.kind, Kind::Rejected | Kind::Protocol)),
    }
}

/// A message to `tempopb.StreamingQuerier`: the first byte chooses the method. An invalid message must be a client
/// error; an accepted search must respect the same limits as a query string.
pub fn streaming_request(bytes: &[u8]) {
    const METHODS: [&str; 8] = [
        "Search",
        "SearchTags",
        "SearchTagsV2",
        "SearchTagValues",
        "SearchTagValuesV2",
        "MetricsQueryRange",
        "MetricsQueryInstant",
        "Other",
    ];
    let Some((first, message)) = bytes.split_first() else {
        return;
    };
    let method = METHODS[usize::from(*first) % METHODS.len()];
    if let Err(refusal) = request::check(&format!("/tempopb.StreamingQuerier/{method}"), message) {
        let expected = match method {
            "Other" => Kind::WrongMethod,
            _ => Kind::Rejected,
        };
        assert_eq!(refusal.kind, expected);
        assert!(refusal.message.len() < 1024, "{}", refusal.message);
        return;
    }
    let (settings, limits) = (NodeSettings::default(), Limits::default());
    let rules = Rules {
        prices: &[],
        redactors: &[],
        lacks_spans: false,
        query: &settings.query,
        limits: &limits,
        now_unix_nanos: NOW,
    };
    if method == "Search"
        && let Some(params) = request::search_params(message)
        && let Ok(search) = parse_search(&params, &rules)
    {
        assert!((1..=limits.search_limit_max).contains(&search.limit));
        assert!(search.window.start_unix_nanos < search.window.end_unix_nanos);
    }
}

/// Refuses every query.
struct NoBackend;

fn unavailable<'a, T: Send + 'static>() -> BoxFuture<'a, Result<T, ApiError>> {
    Box::pin(std::future::ready(Err(ApiError::new(
        Kind::Unavailable,
        "there is no backend",
    ))))
}

impl Querier for NoBackend {
    fn changes(&self, _: ChangesQuery) -> BoxFuture<'_, Result<ChangesAnswer, ApiError>> {
        unavailable()
    }
    fn compare(&self, _: CompareQuery) -> BoxFuture<'_, Result<CompareAnswer, ApiError>> {
        unavailable()
    }
    fn trace_by_id(&self, _: TraceQuery) -> BoxFuture<'_, Result<TraceAnswer, ApiError>> {
        unavailable()
    }
    fn search(&self, _: SearchQuery, _: OnProgress<SearchAnswer>) -> BoxFuture<'_, Result<SearchAnswer, ApiError>> {
        unavailable()
    }
    fn metrics(&self, _: MetricsQuery, _: OnProgress<MetricsAnswer>) -> BoxFuture<'_, Result<MetricsAnswer, ApiError>> {
        unavailable()
    }
    fn tags(&self, _: TagsQuery, _: OnProgress<TagsAnswer>) -> BoxFuture<'_, Result<TagsAnswer, ApiError>> {
        unavailable()
    }
    fn tag_values(&self, _: ValuesQuery, _: OnProgress<ValuesAnswer>) -> BoxFuture<'_, Result<ValuesAnswer, ApiError>> {
        unavailable()
    }
    fn stored_tenants(&self, _: &str, _: usize) -> Vec<TenantId> {
        Vec::new()
    }
}

static API: LazyLock<Api> = LazyLock::new(|| {
    let mut settings = NodeSettings::default();
    settings.query.mcp_enabled = true;
    let context = NodeContext::new(settings, Arc::new(ManualClock::at(NOW)));
    Api::new(&context, Arc::new(NoBackend), Arc::default(), CpuPool::new(1))
});

/// A message to `/api/mcp`. The response must be a JSON-RPC message, or empty for a notification.
pub fn mcp_message(bytes: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let answer = runtime
        .expect("a runtime without sockets")
        .block_on(API.mcp_bytes(bytes));
    let answer = answer.expect("an invalid message gets a JSON-RPC error");
    assert!(answer.len() < 256 << 10, "{} bytes", answer.len());
    if !answer.is_empty() {
        let answer: serde_json::Value = serde_json::from_slice(&answer).expect("JSON");
        assert_eq!(answer["jsonrpc"], "2.0");
        assert!(answer["result"].is_object() != answer["error"].is_object());
    }
}

/// The JSON body of a POST, read as each route's struct. A refusal of a diff or a trial of rules
/// must not be an internal error.
pub fn posted_json(bytes: &[u8]) {
    let body = wire::json::repaired(bytes);
    drop(serde_json::from_str::<admin_protocol::Command>(&body));
    drop(serde_json::from_str::<Canary>(&body));
    drop(serde_json::from_str::<access::sign_in::AuthorizationCode>(&body));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let refusals = runtime
        .expect("a runtime without sockets")
        .block_on(API.refusals_of_posted(body.as_bytes()));
    assert!(
        refusals.iter().all(|refusal| refusal.kind != Kind::Internal),
        "{refusals:?}"
    );
}
