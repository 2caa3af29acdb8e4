//! Compares patterns in which `*` stands for any text.

/// Whether `wider` matches every text that `pattern` matches. A `*` in `pattern` is matched only by another.
pub(super) fn covers(wider: &str, pattern: &str) -> bool {
    let mut parts = wider.split('*');
    let Some(mut rest) = parts.next().and_then(|first| pattern.strip_prefix(first)) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else {
            return false;
        };
        rest = after;
    }
    rest.ends_with(last)
}
