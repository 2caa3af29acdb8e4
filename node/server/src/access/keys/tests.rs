//! Files of keys in, whether a key that is not among them never will be out.

use model::ManualClock;
use settings::NodeSettings;

use super::*;
use crate::telemetry::metrics::Metrics;

#[test]
fn an_unreadable_key_file_does_not_rule_out_new_keys() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("keys.json");
    let keys = include_bytes!("../../../fuzz/corpus/jwks/seed-0");
    std::fs::write(&file, keys).unwrap();
    let clock = Arc::new(ManualClock::at(1_700_000_000_000_000_000));
    let access = Access::new(&NodeSettings::default(), clock, Metrics::new(), Arc::default());
    let settings = IssuerSettings {
        jwks_file: Some(file.clone()),
        ..IssuerSettings::default()
    };
    let issuer = IssuerKeys::new("sso", &settings, &access);
    let now = access.now();
    let begins = Some(now - SignedDuration::from_hours(25));
    let is_settled = || issuer.with_keys(now, |known| issuer.is_settled(known, begins, now));
    assert_eq!(is_settled(), Some(true));
    for (text, expected) in [(&b"nonsense"[..], false), (&keys[..], true)] {
        std::fs::write(&file, text).unwrap();
        issuer.read_jwks_file(now);
        assert_eq!(is_settled(), Some(expected));
    }
}
