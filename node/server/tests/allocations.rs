//! Tests that authorizing a known credential allocates nothing. A separate test binary, because it replaces the global
//! allocator.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![expect(unsafe_code, reason = "counting allocations needs a custom allocator")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::Arc;

use access::tenant::Tenancy;
use access::{Access, AccessRequest};
use futures::FutureExt as _;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use model::ManualClock;
use net::client_identity::Client;
use settings::Role;
use telemetry::metrics::Metrics;

struct Counting;

thread_local! {
    // Counted per thread, because other threads of the test harness allocate at any time.
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
}

// SAFETY: every call is passed on unchanged; the counter does not touch the memory.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: the caller upholds the same contract for `System`.
        unsafe { System.alloc(layout) }
    }
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the same contract for `System`.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[test]
fn a_known_credential_costs_no_allocation() {
    // printf %s 0123456789abcdef0123456789abcdef | sha256sum
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus");
    let settings = settings::parse(&format!(
        "{{tenancy: {{multitenancy_enabled: true}}, access: {{
          issuers: {{sso: {{issuer: 'https://sso.example', audiences: [vivace], jwks_file: '{corpus}/jwks/seed-0'}}}},
          grants: [
            {{name: a, tenants: [shop, bank], roles: [write],
              token_sha256: [3eb1bd439947eb762998e566ccc2e099c791118b2f40579cc4f7da2b5061b7f9]}},
            {{name: b, tenants: [shop, bank], roles: [write], jwt: {{issuer: sso}}}}]}}}}"
    ))
    .unwrap();
    let clock = Arc::new(ManualClock::at(1_700_000_000_000_000_000));
    let access = Access::new(&settings, clock, Metrics::new(), Arc::default());
    let tenancy = Tenancy::new(&settings);
    for credential in [
        "Bearer 0123456789abcdef0123456789abcdef",
        "Bearer%200123456789abcdef0123456789abcdef",
        "Basic eDowMTIzNDU2Nzg5YWJjZGVmMDEyMzQ1Njc4OWFiY2RlZg==",
        // A cached JWT costs as little as a static token.
        concat!("Bearer ", include_str!("../fuzz/corpus/jwt/seed-0")),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(AUTHORIZATION, credential.parse().unwrap());
        headers.insert("x-scope-orgid", "shop".parse().unwrap());
        let request = AccessRequest {
            roles: &[Role::Write],
            port: "otlp-grpc",
            client: &Client::default(),
            headers: &headers,
        };
        // The first use is logged, and threads set up their thread-local state.
        access
            .authorize_write(&tenancy, request)
            .now_or_never()
            .unwrap()
            .unwrap();
        let before = ALLOCATIONS.get();
        let writer = access.authorize_write(&tenancy, request).now_or_never().unwrap();
        assert_eq!(ALLOCATIONS.get() - before, 0, "{credential}");
        assert_eq!(writer.unwrap().0.tenant.as_str(), "shop");
    }
}
