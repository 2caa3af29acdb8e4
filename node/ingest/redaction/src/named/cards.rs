//! Finds payment card numbers (ISO/IEC 7812) in decoded text.
//!
//! One in ten other numbers has the right check digit too, so prefix, length and surroundings also have to fit.

use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::Regex;

use super::compile;

/// The bytes before a number in which a word for a card, or the start of an IBAN, is looked for.
const CONTEXT_BYTES: usize = 32;

pub(super) static PREFILTER: LazyLock<Regex> = LazyLock::new(|| {
    let gap = r"(?:[ .+\-]|\xc2\xa0|[%\\][%\\u0-9a-f]{2,24})";
    compile(&format!(r"[2-6]\d{{3}}(?:\d{{9}}|{gap}\d{{4,6}}{gap}\d{{4}})"))
});
/// Digits in a row, or in the groups in which they are printed.
static NUMBER: LazyLock<Regex> = LazyLock::new(|| {
    compile(&r"[2-6]\d{3}(?:\d{9,15}|(?:_\d{4}){3}(?:[ -]\d{3})?|_\d{6}_\d{4,5})".replace('_', r"(?:[ .-]|\xc2\xa0)"))
});
static CARD_WORD: LazyLock<Regex> = LazyLock::new(|| compile(r"card|visa|diners|maestro|\b(?:pan|cc)\b"));
static IBAN_START: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-i)\b[A-Z]{2}\d\d(?: [A-Z\d]{4})* $"));

pub(super) fn find(text: &[u8]) -> Vec<Range<usize>> {
    let (mut cards, mut from) = (Vec::new(), 0);
    while let Some(found) = NUMBER.find_at(text, from) {
        // A last group of three digits may be the security code.
        let shorter = matches!(found.as_bytes(), [.., b' ' | b'-', _, _, _]).then(|| found.start()..found.end() - 4);
        let card = [found.range()]
            .into_iter()
            .chain(shorter)
            .find(|range| is_card(text, range.clone()));
        // The card's number may begin at a later group of these digits.
        let first_group = || {
            text[found.start()..]
                .iter()
                .take_while(|byte| byte.is_ascii_digit())
                .count()
        };
        from = card
            .as_ref()
            .map_or_else(|| found.start() + first_group(), |card| card.end);
        cards.extend(card);
    }
    cards
}

fn is_card(text: &[u8], found: Range<usize>) -> bool {
    let (before, after) = (
        &text[found.start.saturating_sub(CONTEXT_BYTES)..found.start],
        &text[found.end..],
    );
    let written = &text[found];
    let digits = Vec::from_iter(written.iter().filter_map(|byte| char::from(*byte).to_digit(10)));
    let is_grouped = digits.len() < written.len();
    let is_other = before.last().into_iter().chain(after.first()).any(u8::is_ascii_alphanumeric)
        || matches!(before, [.., b'0'..=b'9', b'.'])
        || (!is_grouped && matches!(after, [b'.', b'0'..=b'9', ..]))
        // An encoded quote or space; a telephone number, which has 15 digits at most.
        || (before.ends_with(b"%") && written.starts_with(b"2"))
        || (before.ends_with(b"+") && digits.len() <= 15)
        || (is_grouped && IBAN_START.is_match(before));
    if is_other || weighted_sum(&digits, |digit| 2 * digit / 10 + 2 * digit % 10) % 10 != 0 {
        return false;
    }
    let is_article = weighted_sum(&digits, |digit| 3 * digit) % 10 == 0;
    let is_announced = || is_grouped || CARD_WORD.is_match(before);
    match (
        digits.iter().take(4).fold(0, |number, digit| 10 * number + digit),
        digits.len(),
    ) {
        (2200..=2204 | 2221..=2720 | 3000..=3059 | 3528..=3589 | 3600..=3699 | 3800..=5899 | 6000..=6999, 16)
        | (3400..=3499 | 3700..=3799, 15)
        | (4000..=4999 | 6200..=6299, 19) => true,
        // Few cards look like this, but Austrian and German telephone numbers, .NET ticks and 64-bit ids do.
        (4300..=4399 | 4900..=4999, 13) | (3528..=3589 | 6000..=6999, 17..=19) => is_announced(),
        // EAN-13 and GTIN-14 have a check digit of their own.
        (4000..=4999, 13) | (3000..=3059 | 3600..=3699 | 3800..=3999, 14) => !is_article || is_announced(),
        _ => false,
    }
}

/// The sum of the digits, with `weigh` applied to every second one from the right.
fn weighted_sum(digits: &[u32], weigh: impl Fn(u32) -> u32) -> u32 {
    let from_right = digits.iter().rev().enumerate();
    from_right
        .map(|(at, digit)| if at % 2 == 1 { weigh(*digit) } else { *digit })
        .sum()
}
