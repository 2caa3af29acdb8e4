//! Tests when a key file rules out that an unknown key is a new one.

use model::ManualClock;
use settings::NodeSettings;

use super::*;
use telemetry::metrics::Metrics;

#[test]
fn an_unreadable_key_file_does_not_rule_out_new_keys() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("keys.json");
    let keys = include_bytes!("../../../../server/fuzz/corpus/jwks/seed-0");
    std::fs::write(&file, keys).unwrap();
    let clock = Arc::new(ManualClock::at(1_700_000_000_000_000_000));
    let access = Access::new(&NodeSettings::default(), clock, Metrics::new(), Arc::default());
    let settings = IssuerSettings {
        jwks_file: Some(file.clone()),
        ..IssuerSettings::default()
    };
    let issuer = IssuerKeys::new("sso", &settings, &access);
    let now = access.now();
    let not_before = Some(now - SignedDuration::from_hours(25));
    let rules_out_new_key = || issuer.with_keys(now, |known| issuer.rules_out_new_key(known, not_before, now));
    assert_eq!(rules_out_new_key(), Some(true));
    for (text, expected) in [(&b"nonsense"[..], false), (&keys[..], true)] {
        std::fs::write(&file, text).unwrap();
        issuer.read_jwks_file(now);
        assert_eq!(rules_out_new_key(), Some(expected));
    }
}

#[test]
fn only_issuers_outside_the_cluster_are_reached_through_a_proxy() {
    let is_outside = |url| is_outside_cluster(&Url::parse(url).unwrap());
    assert!(is_outside("https://example.okta.com/oauth2"));
    let inside = [
        "https://kubernetes.default.svc",
        "https://dex.auth.svc.cluster.local",
        "https://10.0.0.1",
        "https://dex",
    ];
    assert_eq!(inside.map(is_outside), [false; 4]);
}
