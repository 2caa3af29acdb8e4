//! The versions of the grouping of errors.
//!
//! Invariant: a released version gives the same texts for ever. A change that gives any error another text needs a new version, and
//! applies only from that version on. Stored counts, the pause of `keep` and `erase`, and notifications follow the newest version.

/// Version 0 was that of release 0.5, and can no longer be computed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupingVersion {
    /// Release 0.6.
    V1 = 1,
    /// Release 0.7 keeps quoted reasons and longer messages, and masks IPv6 addresses and the values in a type.
    #[default]
    V2 = 2,
}

impl GroupingVersion {
    pub const NEWEST: Self = Self::V2;
    /// Ascending. Users' rules name groups by the ids of any of these.
    pub const ALL: [Self; 2] = [Self::V1, Self::V2];
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorTexts;

    /// A row has a type, a message, and the fingerprint in each version. No released text may change.
    #[test]
    fn each_version_keeps_its_texts() {
        let long = "no cart: ".repeat(30) + "gone";
        for (class, message, expected) in [
            ("", "(1213, 'Deadlock found')", ["(#, '#')", "(1213, 'Deadlock found')"]),
            (
                "",
                "{'message': 'too long', 'code': 17}",
                ["{'message': '#', 'code': #}", "{'message': 'too long', 'code': 17}"],
            ),
            ("", "dial tcp [2001:db8::a]:443", ["dial tcp [#::a]:#", "dial tcp #"]),
            ("", "dial tcp [192.0.2.1]:22", ["dial tcp [#]:#", "dial tcp #"]),
            (
                "",
                "no key b'ann' in a.local",
                ["no key b'ann' in a.local", "no key '#' in #"],
            ),
            (
                "",
                r#"{"error": "no \"ann\""}"#,
                [r##"{"error": "no \"ann\"#"}"##, r##"{"error": "no "#""}"##],
            ),
            (
                "",
                "<RpcError:\nstatus = ABORTED\ndetails = \"busy\"",
                [
                    "<RpcError: status = ABORTED",
                    "<RpcError: status = ABORTED details = \"busy\"",
                ],
            ),
            (
                "",
                "Invalid UUID string: a b",
                ["Invalid UUID string: # b", "Invalid UUID string: #"],
            ),
            ("", &long, [&long[..200], &long]),
            ("notFound(id: 7)", "", ["notFound(id: 7)", "notFound(id: #)"]),
            ("S3Error", "no key 'ann' in 7 ms", ["S3Error: no key '#' in #"; 2]),
        ] {
            let texts = ErrorTexts::new([class, "", "", message, "", "", ""]);
            let found = GroupingVersion::ALL.map(|version| ErrorTexts { version, ..texts }.fingerprint());
            assert_eq!(found, expected);
        }
    }
}
