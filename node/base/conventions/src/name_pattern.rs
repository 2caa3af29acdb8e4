//! Finds the ids in a span's name or an attribute's key, which should have none.

pub const ID: &str = "{id}";

/// The name with `{id}` for its ids and for a URL's query, such as `GET /users/{id}`. `None` if it has neither.
pub fn name_pattern(name: &str) -> Option<String> {
    let has_query = |(path, query): &(&str, &str)| path.contains('/') && query.contains('=');
    let path = name.split_once('?').filter(has_query).map_or(name, |(path, _)| path);
    let mut pattern = String::with_capacity(path.len());
    for (segment, separator) in words(path, |c| matches!(c, '/' | ' ' | ':' | '=')) {
        let is_address = segment
            .split_once('@')
            .is_some_and(|(user, host)| !user.is_empty() && host.contains('.'));
        if is_address {
            pattern.push_str(ID);
        } else {
            for (word, punctuation) in words(segment, |c| !c.is_alphanumeric() && c != '-' && c != '_') {
                match id_start(word) {
                    Some(start) => pattern.extend([&word[..start], ID]),
                    None => pattern.push_str(word),
                }
                pattern.push_str(punctuation);
            }
        }
        pattern.push_str(separator);
    }
    if path != name {
        pattern.extend(["?", ID]);
    }
    (pattern != name).then_some(pattern)
}

/// Each word with the separator after it.
fn words(text: &str, is_separator: fn(char) -> bool) -> impl Iterator<Item = (&str, &str)> {
    text.split_inclusive(is_separator)
        .map(move |piece| piece.split_at(piece.trim_end_matches(is_separator).len()))
}

/// The position of the id in a word such as `order-4711`. `v2`, `s3` and `sha256` have none.
fn id_start(word: &str) -> Option<usize> {
    let mut start = 0;
    for (part, separator) in words(word, |c| c == '-' || c == '_') {
        let digits = part.bytes().filter(u8::is_ascii_digit).count();
        let is_number = digits > 0 && digits == part.len();
        let is_hash = part.len() >= 8 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_number || is_hash || digits >= 4 {
            return Some(start);
        }
        start += part.len() + separator.len();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_become_placeholders() {
        for (name, pattern) in [
            (
                "GET /v2/users/7/orders/4711.json",
                "GET /v2/users/{id}/orders/{id}.json",
            ),
            ("GET /carts/fdeacbab-58cc-4372-a567-0e02b2c3d479", "GET /carts/{id}"),
            ("GET /search?q=shoes", "GET /search?{id}"),
            ("mail ann.lee@example.com", "mail {id}"),
            ("process_order_4711", "process_order_{id}"),
        ] {
            assert_eq!(name_pattern(name).as_deref(), Some(pattern));
            assert_eq!(name_pattern(pattern), None);
        }
        for name in [
            "S3.GetObject",
            "sha256",
            "shop.v1.Cart/Add",
            "SELECT a WHERE b = ?",
            "größe",
            "",
        ] {
            assert_eq!(name_pattern(name), None, "{name}");
        }
    }
}
