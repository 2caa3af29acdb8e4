//! Finds IPv6 and MAC addresses in a text, and tells them from names such as `Billing::Face::add`.

use std::borrow::Cow;
use std::ops::Range;

use crate::words::{has_digit, is_word_char};

const IPV4: &str = "0.0.0.0";
/// A MAC address has so many groups, and an IPv6 address without `::` has more.
const GROUPS_MIN: usize = 6;

/// The text with an IPv4 address in place of each such address, so that an error has one group for both protocols.
pub(crate) fn with_ipv4_only(text: &str) -> Cow<'_, str> {
    let bytes = text.as_bytes();
    let is_other = |byte: &u8| !byte.is_ascii_hexdigit() && !matches!(byte, b':' | b'.');
    let (mut out, mut copied, mut from) = (String::new(), 0, 0);
    while let Some(colon) = text[from..].find(':').map(|at| from + at) {
        let start = bytes[from..colon].iter().rposition(is_other);
        let end = bytes[colon..].iter().position(is_other);
        let run = start.map_or(from, |at| from + at + 1)..end.map_or(text.len(), |at| colon + at);
        from = run.end;
        if let Some(address) = address_in(text, run) {
            let address = with_zone_and_brackets(text, address);
            out.extend([&text[copied..address.start.max(copied)], IPV4]);
            (copied, from) = (address.end, from.max(address.end));
        }
    }
    match copied {
        0 => text.into(),
        _ => (out + &text[copied..]).into(),
    }
}

/// `run` has only hexadecimal digits, colons and dots. It may begin and end with the letters of the words around the address.
fn address_in(text: &str, run: Range<usize>) -> Option<Range<usize>> {
    let (before, mut found, after) = (&text[..run.start], &text[run.clone()], &text[run.end..]);
    if found.len() < 2 {
        return None;
    }
    // gRPC writes the bracket as `%5B`.
    if let Some(rest) = found.strip_prefix("5B").filter(|_| before.ends_with('%')) {
        found = rest;
    } else if before.ends_with(|c| is_word_char(c) || c == '_') || (found.starts_with(':') && !found.starts_with("::"))
    {
        found = found.split_once(':')?.1;
    }
    let start = run.end - found.len();
    if after.starts_with(|c| is_word_char(c) || c == '_') {
        found = found.rsplit_once(':')?.0;
    }
    found = found.trim_end_matches('.');
    if !found.ends_with("::") || found.matches("::").count() > 1 || found.ends_with(":::") {
        found = found.strip_suffix(':').unwrap_or(found);
    }
    let is_any_address = found == "::" && before.ends_with('[') && after.starts_with(']');
    (is_any_address || is_address(found)).then_some(start..start + found.len())
}

/// A port may follow as a further group.
fn is_address(text: &str) -> bool {
    let is_group = |group: &str| group.len() <= 4 || group.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let Some((first, rest)) = text.split_once(':').filter(|_| text.split(':').all(is_group)) else {
        return false;
    };
    if !text.contains("::") {
        return !first.is_empty() && text.split(':').count() >= GROUPS_MIN;
    }
    // Global addresses begin with a digit, which no name does. Local and multicast addresses begin with `fc` to `ff`.
    match first.to_ascii_lowercase().as_bytes() {
        [] => {
            let rest = rest.trim_start_matches(':');
            rest.starts_with(|c: char| c.is_ascii_digit()) || rest.to_ascii_lowercase().starts_with("ffff:")
        }
        [b'f', b'c' | b'd', _, _] => true,
        [b'f', b'e' | b'f', _, _] => has_digit(first),
        [digit, ..] => digit.is_ascii_digit(),
    }
}

/// Only IPv6 needs brackets before a port and in a URL. Other brackets would stand around an IPv4 address too.
fn with_zone_and_brackets(text: &str, address: Range<usize>) -> Range<usize> {
    let zone = text[address.end..].strip_prefix('%');
    let after = zone.map_or(&text[address.end..], |zone| {
        zone.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    });
    let end = text.len() - after.len();
    let is_bracketed = match (text[..address.start].strip_suffix('['), after.strip_prefix(']')) {
        (Some(before), Some(after)) => before.ends_with(['/', '@']) || after.starts_with(':'),
        _ => false,
    };
    address.start - usize::from(is_bracketed)..end + usize::from(is_bracketed)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use proptest::prelude::*;

    use super::*;
    use crate::masked_message;

    #[test]
    fn names_with_colons_are_no_addresses() {
        for text in [
            "Billing::Invoice::close",
            "Face::add",
            "feed::add",
            "Cafe::Face::b2",
            "DB::Exception: Code::E1",
            "EC2::Add",
            "::Add",
            "std::f64",
            "'a'::dec",
            "a :: b",
            "at 13:01:21",
        ] {
            assert_eq!(with_ipv4_only(text), text);
        }
    }

    #[test]
    fn special_addresses_are_found() {
        for (text, expected) in [
            ("listen [::]:80", "listen 0.0.0.0:80"),
            ("in use :::80", "in use 0.0.0.0"),
            ("ECONNREFUSED ::1:5432", "ECONNREFUSED 0.0.0.0"),
            ("from ::ffff:192.0.2.1.", "from 0.0.0.0."),
            ("[fe80::a%eth0]:80", "0.0.0.0:80"),
            ("route 2001:db8::/32", "route 0.0.0.0/32"),
            ("source:fdab::a:failed", "source:0.0.0.0:failed"),
            ("device aa:bb:cc:dd:ee:ff left", "device 0.0.0.0 left"),
        ] {
            assert_eq!(with_ipv4_only(text), expected);
        }
    }

    fn address() -> impl Strategy<Value = String> {
        let first = prop_oneof![0x2000..0x4000_u16, 0xfc00..0xfe00_u16, Just(0xfe80)];
        let group = prop_oneof![Just(0), 0..16_u16, Just(0xbeef), any::<u16>()];
        (first, prop::array::uniform8(group), 0..3).prop_map(|(first, mut groups, form)| {
            groups[0] = first;
            match form {
                0 => Ipv6Addr::from(groups).to_string(),
                1 => Ipv6Addr::from(groups).to_string().to_uppercase(),
                _ => groups.map(|group| format!("{group:x}")).join(":"),
            }
        })
    }

    proptest! {
        #[test]
        fn an_error_has_one_group_for_both_protocols(address in address()) {
            // `HOST` has brackets for IPv6.
            for message in [
                "dial tcp HOST:443: i/o timeout",
                "read tcp HOST:50312->HOST:443: read: connection reset by peer",
                "connect ECONNREFUSED ADDRESS:5432",
                "Failed to connect to shop/HOST:80",
                "Connection refused: /ADDRESS:80",
                "GET http://HOST/carts/ann failed",
                "client ADDRESS is banned",
                "unknown[ADDRESS] is banned",
                "no route to ADDRESS.",
                "peer=ADDRESS, source:ADDRESS: denied",
                "tried ADDRESS, ADDRESS (ADDRESS)",
                "ipv6:%5BADDRESS%5D:80: Failed to connect",
                "{'message': 'ADDRESS is banned'}",
                "无法连接ADDRESS失败",
            ] {
                let masked = |host: &str, address: &str| {
                    masked_message(&message.replace("HOST", host).replace("ADDRESS", address), 200)
                };
                prop_assert_eq!(masked(&format!("[{address}]"), &address), masked("192.0.2.1", "192.0.2.1"));
            }
        }
    }
}
