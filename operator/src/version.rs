//! Version skew policy: the permitted upgrades and downgrades.

use admin_protocol::version::parse;
pub use admin_protocol::version::{OLDEST, is_supported, order};

/// Whether two texts name the same release.
pub fn is_same(a: &str, b: &str) -> bool {
    a.trim_start_matches('v') == b.trim_start_matches('v')
}

/// Whether nodes of this version know the settings that version 0.7 added. True for text that does not parse as a version.
pub fn runs_0_7(text: &str) -> bool {
    parse(text).is_none_or(|version| version >= (0, 7, 0))
}

/// Why the change from `running` to `wanted` is forbidden, if it is. `finalized` is the version whose formats are
/// enabled.
pub fn refused(running: &str, wanted: &str, finalized: Option<&str>) -> Option<String> {
    let (from, to) = (parse(running)?, parse(wanted)?);
    if let Some(last) = finalized.and_then(parse).filter(|last| (to.0, to.1) < (last.0, last.1)) {
        return Some(format!(
            "version {wanted} cannot read what {}.{} has written since its formats were switched on; set at least {0}.{1} in \
             spec.version",
            last.0, last.1
        ));
    }
    let is_next = to.0 == from.0 && to.1 <= from.1 + 1 || to.0 == from.0 + 1 && to.1 == 0;
    if to > from && !is_next {
        return Some(format!(
            "from {running} to {wanted} skips a minor version; set {}.{} in spec.version first",
            from.0,
            from.1 + 1
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    //! Tests of the version skew policy.

    use super::*;

    #[test]
    fn upgrades_go_one_minor_version_and_downgrades_end_at_finalization() {
        for (running, wanted, finalized, is_allowed) in [
            ("0.4.1", "0.4.1", None, true),
            ("0.4.1", "0.5.0", None, true),
            ("0.4.1", "0.5.0-rc.1", None, true),
            ("0.4.1", "0.6.0", None, false),
            ("0.4.1", "1.0.0", None, true),
            ("0.4.1", "1.1.0", None, false),
            ("0.5.0", "0.4.1", Some("0.4.1"), true),
            ("0.5.0", "0.4.1", Some("0.5.0"), false),
            ("0.5.3", "0.5.0", Some("0.5.3"), true),
            ("v0.4.1", "0.5.0", Some("v0.4.1"), true),
            // Unparsable versions are allowed: a test build, an image by digest.
            ("dev", "0.4.1", None, true),
        ] {
            let refused = refused(running, wanted, finalized);
            assert_eq!(refused.is_none(), is_allowed, "{running} to {wanted}: {refused:?}");
        }
    }
}
