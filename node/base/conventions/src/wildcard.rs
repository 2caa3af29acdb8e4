//! Patterns in which each `*` stands for any text, also an empty one. No other character is special.
//!
//! Nothing is allocated, and the time is at most the product of the two lengths.

/// Whether `pattern` matches all of `text`. Case matters.
#[inline]
pub fn matches(pattern: &str, text: &[u8]) -> bool {
    let pieces = pattern.as_bytes().split(|byte| *byte == b'*');
    matches_pieces(pieces, text, |piece, part| piece == part)
}

/// [`matches()`] for the texts between a pattern's stars, which `is_equal` compares with parts of `text`.
#[inline]
pub fn matches_pieces<'p>(
    mut pieces: impl DoubleEndedIterator<Item = &'p [u8]>,
    text: &[u8],
    is_equal: impl Fn(&[u8], &[u8]) -> bool,
) -> bool {
    let first = pieces.next().unwrap_or_default();
    let Some(last) = pieces.next_back() else {
        return is_equal(first, text);
    };
    let Some(inner_len) = text.len().checked_sub(first.len() + last.len()) else {
        return false;
    };
    let (start, rest) = text.split_at(first.len());
    let (mut inner, end) = rest.split_at(inner_len);
    // A piece's first occurrence leaves the most for the later ones, so nothing is tried twice.
    let skip_past = |piece: &[u8]| {
        let found = inner.windows(piece.len()).position(|part| is_equal(piece, part));
        found.map(|at| inner = &inner[at + piece.len()..]).is_some()
    };
    is_equal(first, start) && is_equal(last, end) && pieces.filter(|piece| !piece.is_empty()).all(skip_past)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text() {
        for (pattern, name, is_match) in [
            ("pay", "pay", true),
            ("pay", "Pay", false),
            ("pay", "payment", false),
            ("p?[a]", "p?[a]", true),
            ("", "", true),
            ("", "a", false),
            ("*", "", true),
            ("team-*", "team-ä", true),
            ("team-*", "my-team-a", false),
            ("*-api", "shop-api", true),
            ("a*a", "a", false),
            ("*ab*b", "ab", false),
            ("a**b", "ab", true),
            ("a*b*c*d", "a-b-c-d", true),
            ("a*b*c*d", "a-c-b-d", false),
        ] {
            assert_eq!(matches(pattern, name.as_bytes()), is_match, "{pattern} {name}");
        }
    }

    /// A matcher that backtracks at every star would not return.
    #[test]
    fn many_stars_are_quick() {
        assert!(!matches(&format!("{}b*", "*a".repeat(50)), &[b'a'; 250]));
    }
}
