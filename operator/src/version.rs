//! Version skew policy: the permitted upgrades and downgrades.

/// The sort key of a version: major, minor, patch. A pre-release counts as its release. Unparsable text sorts first.
pub fn order(text: &str) -> (u64, u64, u64) {
    parse(text).unwrap_or_default()
}

fn parse(text: &str) -> Option<(u64, u64, u64)> {
    let text = text.trim_start_matches('v');
    let core = text.split(['-', '+']).next()?;
    let mut parts = core.split('.').map(|part| part.parse().ok());
    Some((parts.next()??, parts.next()??, parts.next().unwrap_or(Some(0))?))
}

/// Whether two texts name the same release.
pub fn is_same(a: &str, b: &str) -> bool {
    a.trim_start_matches('v') == b.trim_start_matches('v')
}

/// The first version whose nodes support access control and client TLS.
const PROTECTED_SINCE: (u64, u64, u64) = (0, 1, 0);

/// Whether nodes of this version support access control and client TLS. True for text that does not parse as a version.
pub fn supports_access_control(text: &str) -> bool {
    parse(text).is_none_or(|version| version >= PROTECTED_SINCE)
}

/// Whether nodes of this version store tenants' policies, suspend tenants, and check the prefix's owner before a purge or a
/// rebuild. True for text that does not parse as a version.
pub fn has_safeguards(text: &str) -> bool {
    parse(text).is_none_or(|version| version >= (0, 3, 0))
}

/// Whether nodes of this version know the settings section `backup`. True for text that does not parse as a version.
pub fn supports_backups(text: &str) -> bool {
    parse(text).is_none_or(|version| version >= (0, 4, 0))
}

/// Whether nodes of this version repair and restore in the background, and know the settings that came with that. True for text
/// that does not parse as a version.
pub fn repairs_from_backups(text: &str) -> bool {
    parse(text).is_none_or(|version| version >= (0, 5, 0))
}

/// Whether nodes of this version know the settings section `incidents`. True for text that does not parse as a version.
pub fn records_incidents(text: &str) -> bool {
    parse(text).is_none_or(|version| version >= (0, 4, 0))
}

/// Whether nodes of this version know a receiver's services, labels, headers, client certificate and opt-in. True for text that
/// does not parse as a version.
pub fn routes_notifications(text: &str) -> bool {
    parse(text).is_none_or(|version| version >= (0, 5, 0))
}

/// Whether nodes of this version know the settings section `links`. True for text that does not parse as a version.
pub fn has_links(text: &str) -> bool {
    parse(text).is_none_or(|version| version >= (0, 5, 0))
}

/// Whether nodes of this version know the admin command `setZones`. True for text that does not parse as a version.
pub fn sets_zones(text: &str) -> bool {
    parse(text).is_none_or(|version| version >= (0, 5, 0))
}

/// Whether nodes of this version know the access mode `protect_reads`, and redact and check rules by default. True for text that
/// does not parse as a version.
pub fn has_safe_defaults(text: &str) -> bool {
    parse(text).is_none_or(|version| version >= (0, 6, 0))
}

/// Why the change from `running` to `wanted` is forbidden, if it is. `finalized` is the version whose formats are
/// enabled.
pub fn refused(running: &str, wanted: &str, finalized: Option<&str>) -> Option<String> {
    let (from, to) = (parse(running)?, parse(wanted)?);
    if let Some(last) = finalized.and_then(parse).filter(|last| (to.0, to.1) < (last.0, last.1)) {
        return Some(format!(
            "version {wanted} cannot read what {}.{} has written since its formats were switched on; write at least {0}.{1} in \
             spec.version",
            last.0, last.1
        ));
    }
    let is_next = to.0 == from.0 && to.1 <= from.1 + 1 || to.0 == from.0 + 1 && to.1 == 0;
    if to > from && !is_next {
        return Some(format!(
            "from {running} to {wanted} skips a minor version; write {}.{} in spec.version first",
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
        assert!(order("0.10.0") > order("0.9.9"));
        assert!(
            supports_access_control("0.1.0-rc.1")
                && supports_access_control("dev")
                && !supports_access_control("0.0.9")
        );
    }
}
