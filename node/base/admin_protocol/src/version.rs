//! Release versions, and the oldest one from which nodes can be upgraded one by one.

/// Nodes of this version may run beside this program. The operator changes nothing of older nodes.
pub const OLDEST: &str = "0.6.0";

/// The major, minor and patch number of a version. A pre-release counts as its release.
pub fn parse(text: &str) -> Option<(u64, u64, u64)> {
    let text = text.trim_start_matches('v');
    let core = text.split(['-', '+']).next()?;
    let mut parts = core.split('.').map(|part| part.parse().ok());
    Some((parts.next()??, parts.next()??, parts.next().unwrap_or(Some(0))?))
}

/// The sort key of a version. Text that is not a version sorts first.
pub fn order(text: &str) -> (u64, u64, u64) {
    parse(text).unwrap_or_default()
}

/// Whether a version is [`OLDEST`] or later. True for text that does not parse as a version.
pub fn is_supported(text: &str) -> bool {
    parse(text).is_none_or(|version| version >= order(OLDEST))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_that_parses_can_be_too_old() {
        for (text, wanted) in [
            ("0.5.9", false),
            ("v0.1.0", false),
            ("0.6.0-rc.1", true),
            ("0.10.0", true),
            ("dev", true),
        ] {
            assert_eq!(is_supported(text), wanted, "{text}");
        }
        assert!(order("0.10.0") > order("0.9.9"));
    }
}
