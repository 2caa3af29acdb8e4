//! The built-in rules: their keys and patterns, and the check of a card number.

use std::ops::Range;

use settings::redaction::NamedRule;

/// The ends of the names of headers that carry a credential.
const HEADERS: [&str; 9] = [
    "authorization",
    "cookie",
    "api-key",
    "api_key",
    "apikey",
    "-token",
    "_token",
    "-secret",
    "_secret",
];
/// A credential in a dump of headers. A bearer token is also found without its header's name.
const HEADER_TEXT: &str =
    r#"(?i-u:authorization["']?\s*[:=]\s*[\["']*[a-z]+|\bbearer) +(?P<secret>[A-Za-z0-9._~+/=-]{8,})"#;
/// The user and password before a host; a password may hold an `@` that nobody has escaped.
const URL_USER: &str = r#"://(?P<secret>[^/?#\s"'@:]*:[^/?#\s"']+)@"#;
/// A parameter of a query string or a connection string.
const URL_PARAMETER: &str = r#"(?:^|[?&;#])(?i-u:[a-z_-]*(?:token|secret|password|passwd|signature|credential|api[_-]?key|accesskeyid)|sig|pwd)=(?P<secret>[^&#;\s"']+)"#;
/// Digits in a row, or in the groups in which they are printed.
const CARD: &str = r"[2-6]\d{3}(?:\d{9,15}|(?:[ -]\d{4}){3}|[ -]\d{6}[ -]\d{4,5})";

/// A rule's label, the patterns of its keys, and its pattern for texts.
pub(crate) fn definition(rule: NamedRule) -> (&'static str, Vec<String>, String) {
    match rule {
        NamedRule::HeaderCredentials => {
            let keys = HEADERS
                .iter()
                .flat_map(|end| [format!("*header*.*{end}"), format!("*metadata.*{end}")]);
            ("header-credentials", keys.collect(), HEADER_TEXT.to_owned())
        }
        NamedRule::UrlCredentials => {
            let pattern = format!("{URL_USER}|{}", URL_PARAMETER.replace("<secret>", "<secret2>"));
            ("url-credentials", Vec::new(), pattern)
        }
        NamedRule::CardNumbers => ("card-numbers", Vec::new(), CARD.to_owned()),
    }
}

/// Whether the digits at `found` stand alone, begin as an issuer's numbers of their length do, and end in their check digit
/// (ISO/IEC 7812). One in ten other numbers has the check digit too, so it is not enough.
pub(crate) fn is_card_number(text: &[u8], found: Range<usize>) -> bool {
    let is_inside = matches!(text[..found.start], [.., b'0'..=b'9', b'.'])
        || text[..found.start]
            .last()
            .into_iter()
            .chain(text.get(found.end))
            .any(u8::is_ascii_alphanumeric);
    let digits = Vec::from_iter(
        text[found]
            .iter()
            .filter(|byte| byte.is_ascii_digit())
            .map(|digit| u32::from(digit - b'0')),
    );
    let prefix = digits.iter().take(4).fold(0, |number, digit| 10 * number + digit);
    let is_issued = matches!(
        (prefix, digits.len()),
        (4000..=4999, 13 | 16 | 19)
            | (2200..=2204 | 2221..=2720 | 5000..=5899, 16)
            | (3400..=3499 | 3700..=3799, 15)
            | (3000..=3059 | 3600..=3699 | 3800..=3999, 14 | 16)
            | (3528..=3589 | 6000..=6999, 16..=19)
    );
    let weighted = digits
        .iter()
        .rev()
        .enumerate()
        .map(|(at, digit)| digit * (1 + at as u32 % 2));
    !is_inside && is_issued && weighted.map(|product| product / 10 + product % 10).sum::<u32>() % 10 == 0
}
