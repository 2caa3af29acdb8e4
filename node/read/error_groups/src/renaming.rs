//! Decides whether two texts may be one error in two versions of the grouping. Stored counts have only the texts, without the spans.

/// A fingerprint has its root cause after this, unless its message tells that cause.
const CAUSE: &str = "; caused by ";

/// An error in counts that an earlier grouping may have made.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FormerError<'a> {
    pub(crate) text: &'a str,
    /// It has not occurred since the grouping has changed.
    pub(crate) has_vanished: bool,
}

impl FormerError<'_> {
    /// A group that has masked a reason is split, and a part of it may keep its text. A group that has vanished may go on with more
    /// masks, as any error of its type, or as any error at all if it had no reason.
    pub(crate) fn may_go_on_as(self, text: &str) -> bool {
        let is_alike =
            || ["", "HTTP"].contains(&class(self.text)) || letters(class(self.text)).eq(letters(class(text)));
        has_masked(self.text, text) || (self.has_vanished && (is_alike() || has_masked(text, self.text)))
    }
}

fn class(text: &str) -> &str {
    let word = text.split([':', ';', ' ']).next().unwrap_or_default();
    word.split('(').next().filter(|name| !name.is_empty()).unwrap_or(word)
}

/// One version may have masked a number that another keeps.
fn letters(class: &str) -> impl Iterator<Item = char> {
    class.chars().filter(|c| c.is_alphabetic())
}

/// Whether `masked` is `text` with `#` in place of some of its parts. If only one of them has a cause, that is not compared.
fn has_masked(masked: &str, text: &str) -> bool {
    let (masked, text) = match (masked.split_once(CAUSE), text.split_once(CAUSE)) {
        (Some((masked, _)), None) => (masked, text),
        (None, Some((text, _))) => (masked, text),
        _ => (masked, text),
    };
    fingerprint::is_masked_form(masked, text)
}

#[cfg(test)]
mod tests {
    use fingerprint::{ErrorTexts, GroupingVersion};

    use super::*;

    fn texts(class: &str, message: &str) -> [String; 2] {
        let texts = ErrorTexts::new([class, "", "", message, "", "", ""]);
        [GroupingVersion::V1, GroupingVersion::V2].map(|version| ErrorTexts { version, ..texts }.fingerprint())
    }

    #[test]
    fn an_error_is_recognised_across_versions() {
        for (class, message, has_vanished) in [
            ("OperationalError", "(1213, 'Deadlock found')", false),
            ("", "(1213, 'Deadlock found')", false),
            ("", "{'age': ['Not a number.', 'Too short.'], 'code': 17}", false),
            ("OpError", "dial tcp [2001:db8::beef]:443: i/o timeout", true),
            ("", "fdab::beef refused", true),
            ("JobFailed-af2a9c1e", "no disk", true),
            ("", "(552, b'Mailbox full')", true),
            ("Timeout(30)", "", true),
            ("RpcError", "<RpcError:\nstatus = ABORTED\ndetails = \"busy\"", true),
        ] {
            let [former, newest] = texts(class, message);
            assert_ne!(former, newest);
            let text = &former;
            assert!(FormerError { text, has_vanished }.may_go_on_as(&newest), "{former}");
        }
    }

    #[test]
    fn an_error_that_goes_on_stands_only_for_what_it_has_masked() {
        for (text, other) in [
            ("ValueError: no user '#'", "ValueError: no order '#'"),
            ("ValueError: no user '#'", "ValueError: no user '#' in team '#' today"),
            (
                "OperationalError: (#, '#')",
                "IntegrityError: (1062, 'Duplicate entry')",
            ),
            ("HTTP 500", "HTTP 502"),
            ("W: no row #; caused by A", "W: no row #; caused by B"),
        ] {
            let has_vanished = false;
            assert!(!FormerError { text, has_vanished }.may_go_on_as(other), "{other}");
        }
    }
}
