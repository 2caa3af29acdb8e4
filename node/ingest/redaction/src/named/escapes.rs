//! JSON strings and percent-encoding inside free text: where they are, and how their decoded bytes map back to the source.
//!
//! Nothing here needs a whole document, because JSON is often cut off, or stands in the middle of a message.

use std::ops::Range;

#[derive(Debug, Clone, Copy)]
pub(super) enum Encoding {
    Json,
    Url,
}

/// A part of a text without one layer of encoding.
pub(super) struct Decoded {
    pub(super) text: Vec<u8>,
    pub(super) encoding: Encoding,
    /// The positions in `text` and in the source: at the start, and after each escape.
    anchors: Vec<(usize, usize)>,
}

impl Decoded {
    pub(super) fn had_escapes(&self) -> bool {
        self.anchors.len() > 1
    }

    /// The source of a position between two characters.
    pub(super) fn source(&self, at: usize) -> usize {
        let (own, source) = self.anchors[self.anchors.partition_point(|(own, _)| *own <= at) - 1];
        source + (at - own)
    }
}

fn hex(digits: &[u8]) -> Option<u32> {
    digits
        .iter()
        .try_fold(0, |number, digit| Some(16 * number + char::from(*digit).to_digit(16)?))
}

/// The character and the length of the JSON escape with which `text` begins. Half a surrogate pair gives U+FFFD.
pub(super) fn json_escape(text: &[u8]) -> Option<(char, usize)> {
    let character = match text.strip_prefix(b"\\")?.first()? {
        b'u' => return Some((char::from_u32(hex(text.get(2..6)?)?).unwrap_or('\u{fffd}'), 6)),
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'b' => '\x08',
        b'f' => '\x0c',
        same @ (b'"' | b'\\' | b'/') => char::from(*same),
        _ => return None,
    };
    Some((character, 2))
}

impl Encoding {
    /// An invalid escape stays as it is.
    pub(super) fn decode(self, source: &[u8], part: Range<usize>) -> Decoded {
        let (mut text, mut anchors, mut at) = (Vec::with_capacity(part.len()), vec![(0, part.start)], part.start);
        while let rest @ [byte, ..] = &source[at..part.end] {
            at += match (self, byte) {
                (Self::Json, b'\\') if let Some((character, length)) = json_escape(rest) => {
                    text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                    length
                }
                (Self::Url, b'%') if let Some(byte) = rest.get(1..3).and_then(hex) => {
                    text.push(byte as u8);
                    3
                }
                (Self::Url, b'+') => {
                    text.push(b' ');
                    1
                }
                _ => {
                    text.push(*byte);
                    at += 1;
                    continue;
                }
            };
            anchors.push((text.len(), at));
        }
        Decoded {
            text,
            encoding: self,
            anchors,
        }
    }

    /// Escapes only the bytes that would end the value, so that a hash and `[redacted]` read the same everywhere.
    pub(super) fn encode(self, text: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(text.len());
        for byte in text {
            match (self, byte) {
                (Self::Json, b'"' | b'\\') => out.extend([b'\\', *byte]),
                (Self::Json, ..b' ') => out.extend(format!("\\u{byte:04x}").bytes()),
                (Self::Url, ..=b' ' | b'"' | b'\\' | b'%' | b'&' | b'#') => out.extend(format!("%{byte:02X}").bytes()),
                _ => out.push(*byte),
            }
        }
        out
    }
}

/// The contents of the quoted strings that stand where JSON has strings, but for keys that are plain names and cannot hold a
/// secret. The last one may lack its closing quote.
pub(super) fn json_strings(text: &[u8], may_hold_secret: impl Fn(&[u8]) -> bool) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            at += text.get(at..)?.iter().position(|byte| *byte == b'"')? + 1;
            if !text[..at - 1]
                .trim_ascii_end()
                .last()
                .is_none_or(|byte| b"{[,:".contains(byte))
            {
                continue;
            }
            let mut end = at;
            while let Some(byte) = text.get(end).filter(|byte| **byte != b'"') {
                end += 1 + usize::from(*byte == b'\\');
            }
            let content = at..end.min(text.len());
            let is_name = || {
                text[content.clone()]
                    .iter()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte))
            };
            match text.get(end + 1..).unwrap_or_default().trim_ascii_start().first() {
                Some(b':') if is_name() && !may_hold_secret(&text[content.clone()]) => at = end + 1,
                None | Some(b':' | b',' | b']' | b'}') => {
                    at = end + 1;
                    return Some(content);
                }
                Some(_) => {}
            }
        }
    })
}

/// The range with its sign, if it is an integer in a JSON object or list.
pub(super) fn json_number(text: &[u8], digits: Range<usize>) -> Option<Range<usize>> {
    let start = digits.start - usize::from(text[..digits.start].ends_with(b"-"));
    let is_value = match text[..start].trim_ascii_end() {
        [key @ .., b':'] => key.trim_ascii_end().ends_with(b"\""),
        [.., b'[' | b','] => matches!(
            text.iter().take(64).find(|byte| !byte.is_ascii_whitespace()),
            Some(b'{' | b'[')
        ),
        _ => false,
    };
    let is_ended = matches!(text[digits.end..].trim_ascii_start(), [b',' | b']' | b'}', ..]);
    (is_value && is_ended && text[digits.clone()].iter().all(u8::is_ascii_digit)).then_some(start..digits.end)
}

/// The pieces of `part` between the delimiters of a URL that may be encoded. The `+` before a telephone number is no space.
pub(super) fn url_values(text: &[u8], part: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let mut start = part.start;
    let pieces = text[part].split(|byte| matches!(byte, 0..=b' ' | b'?' | b'&' | b'=' | b'#' | b'"'));
    pieces.filter_map(move |piece| {
        let range = start..start + piece.len();
        start = range.end + 1;
        // The `+` of an exponent is none either.
        let is_space = |three: &[u8]| {
            three[2] == b'+' && three[1].is_ascii_alphanumeric() && !matches!(three, [b'0'..=b'9', b'e' | b'E', _])
        };
        (piece.contains(&b'%') || piece.windows(3).any(is_space)).then_some(range)
    })
}
