//! Names used by Tempo's metrics generator, and the normalization of span names that contain numbers or ids.

/// Labels of `SpanKind`, by its number.
pub(crate) const KINDS: [&str; 6] = [
    "SPAN_KIND_UNSPECIFIED",
    "SPAN_KIND_INTERNAL",
    "SPAN_KIND_SERVER",
    "SPAN_KIND_CLIENT",
    "SPAN_KIND_PRODUCER",
    "SPAN_KIND_CONSUMER",
];
/// Labels of `StatusCode`, by its number.
pub(crate) const STATUSES: [&str; 3] = ["STATUS_CODE_UNSET", "STATUS_CODE_OK", "STATUS_CODE_ERROR"];

/// The placeholder for a number or an id.
const ANY: &str = "<_>";
/// Shorter hexadecimal words may be English words: `feed`, `added`.
const HEX_DIGITS_MIN: usize = 8;
const UUID_GROUPS: [usize; 5] = [8, 4, 4, 4, 12];

/// Replaces numbers, hexadecimal ids and UUIDs in a span's name.
pub(crate) fn pattern(name: &str) -> String {
    let mut out = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(first) = rest.chars().next() {
        let end = rest.find(|c: char| !c.is_alphanumeric()).unwrap_or(rest.len());
        if let Some(after) = after_uuid(rest) {
            out.push_str(ANY);
            rest = after;
        } else if end == 0 {
            out.push(first);
            rest = &rest[first.len_utf8()..];
        } else {
            let (word, after) = rest.split_at(end);
            out.push_str(if is_id(word) { ANY } else { word });
            rest = after;
        }
    }
    out
}

fn after_uuid(text: &str) -> Option<&str> {
    let mut rest = text;
    for (position, length) in UUID_GROUPS.into_iter().enumerate() {
        if position > 0 {
            rest = rest.strip_prefix('-')?;
        }
        let (group, after) = rest.split_at_checked(length)?;
        if !group.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return None;
        }
        rest = after;
    }
    (!rest.starts_with(char::is_alphanumeric)).then_some(rest)
}

fn is_id(word: &str) -> bool {
    let digits = word.bytes().filter(u8::is_ascii_digit).count();
    let is_hex = word.bytes().all(|digit| digit.is_ascii_hexdigit());
    digits == word.len() || digits > 0 && is_hex && word.len() >= HEX_DIGITS_MIN
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn numbers_and_ids_in_names_become_placeholders() {
        for (name, expected) in [
            ("GET /users/123", "GET /users/<_>"),
            ("GET /users/123/orders/9f86d081884c7d65", "GET /users/<_>/orders/<_>"),
            ("job 3fa85f64-5717-4562-b3fc-2c963f66afa6 done", "job <_> done"),
            ("order_17", "order_<_>"),
            ("/api/v2/feed/deadbeef", "/api/v2/feed/deadbeef"),
            ("oauth2 ipv6", "oauth2 ipv6"),
            ("größe 7", "größe <_>"),
            ("", ""),
        ] {
            assert_eq!(pattern(name), expected);
        }
    }

    proptest! {
        #[test]
        fn normalization_is_idempotent(name in "[a-f0-9/ é_-]{0,60}") {
            let once = pattern(&name);
            prop_assert_eq!(pattern(&once), once);
        }
    }
}
