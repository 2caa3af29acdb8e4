//! Masks the values in the type of an error. A type is mostly a name, but some SDKs put the error's whole description there.

use std::borrow::Cow;

use crate::GroupingVersion::{self, V1};
use crate::message::{MASK, MESSAGE_BYTES_MAX, message_of_group, without_colours};
use crate::words::{has_digit, is_hash, is_random};
use crate::{READ_BYTES_MAX, beginning};

pub(crate) const TYPE_BYTES_MAX: usize = 256;
/// A type of one word up to this length is a code, such as `0x80004005`, and no id.
const CODE_BYTES_MAX: usize = 11;
/// A shorter number in a name is a status, a version or the number of a nested class.
const ID_DIGITS_MIN: usize = 4;
/// So many digits in a row are an id even at the end of a word.
const LONG_ID_DIGITS_MIN: usize = 8;
/// A number after one of these is a code, as in `mysql.1062`.
const CODE_WORDS: [&str; 10] = [
    "code", "err", "errno", "error", "mssql", "mysql", "pg", "sql", "sqlstate", "status",
];

/// A type with `#` for each value in it.
pub fn masked_type(class: &str) -> String {
    masked_type_in(class, GroupingVersion::NEWEST)
}

pub(crate) fn masked_type_in(class: &str, version: GroupingVersion) -> String {
    if version == V1 {
        return without_colours(beginning(class, TYPE_BYTES_MAX)).into_owned();
    }
    let class = without_colours(beginning(class, READ_BYTES_MAX));
    let ends_name = |byte: u8| byte <= b' ' || matches!(byte, b'(' | b'{' | b'=' | b'"' | b'\'' | b'@');
    let (name, rest) = class.split_at(class.bytes().position(ends_name).unwrap_or(class.len()));
    let name = beginning(name, MESSAGE_BYTES_MAX);
    if rest.is_empty() && !is_address(name) {
        return beginning(&masked_name(name), TYPE_BYTES_MAX).to_owned();
    }
    // A message would lose a name with a digit, such as `S3Error`.
    let is_named = (rest.starts_with('(') || name.ends_with(':')) && name.contains(char::is_uppercase);
    let (name, rest) = if is_named && !is_address(name) {
        (name, rest)
    } else {
        ("", &*class)
    };
    message_of_group(&masked_name(name), rest, version)
}

fn is_address(name: &str) -> bool {
    let is_number = |part: &str| part.starts_with(|c: char| c.is_ascii_digit());
    let has_numbers = || name.split(['.', ':']).filter(|part| is_number(part)).count() >= 2;
    name.starts_with(['/', '[']) || (name.contains([':', '.']) && (name.contains("://") || has_numbers()))
}

/// Masks the words of a name that are ids or memory addresses.
fn masked_name(name: &str) -> Cow<'_, str> {
    let is_code = name.len() <= CODE_BYTES_MAX && name.bytes().skip(1).all(|byte| byte.is_ascii_alphanumeric());
    if is_code || !has_digit(name) {
        return name.into();
    }
    let has_lowercase = name.bytes().any(|byte| byte.is_ascii_lowercase());
    let is_separator = |c: char| !c.is_ascii_alphanumeric();
    let (mut out, mut previous, mut follows_id) = (String::with_capacity(name.len()), "", false);
    for piece in name.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        let letters = word.trim_end_matches(|c: char| c.is_ascii_digit());
        let digits = word.len() - letters.len();
        let is_labelled = || CODE_WORDS.iter().any(|code| code.eq_ignore_ascii_case(previous));
        let is_number = letters.is_empty() && digits >= ID_DIGITS_MIN && has_lowercase && !is_labelled();
        let is_generated = is_hash(word.strip_prefix("0x").unwrap_or(word)) || (has_digit(word) && is_random(word));
        // The parts of a UUID are one id.
        let continues_id = follows_id && !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        follows_id = continues_id || is_number || is_generated || digits >= LONG_ID_DIGITS_MIN;
        match () {
            () if continues_id => drop(out.pop()),
            () if is_number || is_generated => out.push_str(MASK),
            () if follows_id => out.extend([letters, MASK]),
            () => out.push_str(word),
        }
        out.push_str(&piece[word.len()..]);
        previous = word;
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_and_codes_are_kept() {
        for class in [
            "S3Error",
            "psycopg2.errors.DeadlockDetected",
            "software.amazon.awssdk.services.ec2.model.Ec2Exception",
            "github.com/jackc/pgx/v5/pgconn.PgError",
            "*tls.X509CertificateVerificationError",
            "Aws::S3::Errors::NoSuchKey",
            r"App\OAuth2\InvalidJWTTokenAlgorithmException",
            "System.ServiceModel.FaultException`1",
            "shop.Cart$1",
            "ERR_HTTP2_STREAM_ERROR",
            "ORA-00001",
            "AADSTS7000222",
            "mysql.1062",
            "http_503",
            "HTTP 503",
            "40P01",
            "23505",
            "0x80004005",
            "-2147467259",
            "Error Domain=NSURLErrorDomain Code=-1009",
            "httpError(statusCode: 503)",
            "server(code: 17)",
        ] {
            assert_eq!(masked_type(class), class);
        }
    }

    proptest! {
        #[test]
        fn the_values_do_not_matter(
            name in "[a-z]{1,12}",
            number in 1_000..u32::MAX,
            id in "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}",
            pointer in "[0-9a-f]{12}",
        ) {
            for (class, expected) in [
                (
                    format!("Error Domain=NSURLErrorDomain Code=-1001 \"The request timed out.\" UserInfo={{a=0x{pointer}, {name}}}"),
                    "Error Domain=NSURLErrorDomain Code=-1001 \"The request timed out.\"",
                ),
                (format!("notFound(id: {number}, name: \"{name}\")"), "notFound(id: #, name: \"#\")"),
                (format!("S3Error(key={name})"), "S3Error(key=#)"),
                (format!("Http2Error: no stream {number}"), "Http2Error: no stream #"),
                (format!("timeout after {number} ms at https://shop.example/{name}"), "timeout after # at #"),
                (format!("App.(unknown context at ${pointer}).Failure"), "App.(unknown context at $#).Failure"),
                (format!("#<Class:0x{pointer}>::Error"), "#<Class:#>::Error"),
                (format!("shop.Cart$$Lambda/0x{pointer}"), "shop.Cart$$Lambda/#"),
                (format!("shop.Failure$$EnhancerByCGLIB$${pointer}"), "shop.Failure$$EnhancerByCGLIB$$#"),
                (format!("order_{number}_missing"), "order_#_missing"),
                (format!("JobFailed-{id}"), "JobFailed-#"),
                (format!("192.0.2.1:{number}"), "#"),
                (format!("{name}@shop.example"), "#"),
            ] {
                prop_assert_eq!(masked_type(&class), expected);
            }
        }
    }
}
