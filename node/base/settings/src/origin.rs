//! The syntax of CORS origins in the settings: `scheme://host` or `scheme://host:port`, as browsers send them.

/// Origins that one setting may name, and the longest: a scheme, a DNS name and a port.
pub(crate) const ORIGINS_MAX: usize = 64;
pub(crate) const ORIGIN_BYTES_MAX: usize = 300;

/// Whether a browser could send this origin.
pub(crate) fn is_origin(text: &str) -> bool {
    is_origin_pattern(text) && !text.contains('*')
}

/// Whether this is an origin in which `*` may stand for any characters, as in the Collector's `cors.allowed_origins`. The `*`
/// may cover the scheme too.
pub(crate) fn is_origin_pattern(text: &str) -> bool {
    let is_plain = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_graphic()) && !part.contains(['/', '@', '?', '#'])
    };
    text.len() <= ORIGIN_BYTES_MAX
        && match text.split_once("://") {
            Some((scheme, host)) => is_plain(scheme) && is_plain(host),
            None => text.starts_with('*') && is_plain(text),
        }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    fn problems_of(origins: &[String]) -> Vec<String> {
        match parse(&format!("listen: {{allowed_origins: {origins:?}}}")) {
            Ok(_) => Vec::new(),
            Err(error) => error.problems().iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn patterns_are_origins_with_wildcards() {
        for pattern in [
            "*",
            "https://shop.example",
            "http://localhost:8080",
            "http://localhost:*",
            "https://*.shop.example",
            "*.shop.example",
            "*://shop.example",
            "http://[::1]:8080",
            "capacitor://localhost",
        ] {
            assert!(problems_of(&[pattern.to_owned()]).is_empty(), "{pattern}");
        }
        for pattern in [
            "",
            "null",
            "shop.example",
            "localhost:8080",
            "https://",
            "https://shop.example/",
            "https://shop.example/path",
            "https://a.example,https://b.example",
            "https://me@shop.example",
            "https://b\u{fc}cher.example",
            "https://a b",
        ] {
            let problems = problems_of(&[pattern.to_owned()]);
            assert_eq!(problems.len(), 1, "{pattern}");
            assert!(problems[0].starts_with("listen.allowed_origins.0: "), "{problems:?}");
        }
        assert_eq!(
            problems_of(&["shop.example".to_owned()]),
            [
                "listen.allowed_origins.0: \"shop.example\" is not an origin as browsers send it: use scheme://host or \
                 scheme://host:port without a path, with * for any characters"
            ]
        );
    }

    #[test]
    fn the_number_and_length_of_patterns_are_bounded() {
        let pattern = |length: usize| format!("https://{}", "a".repeat(length - 8));
        assert!(problems_of(&[pattern(ORIGIN_BYTES_MAX)]).is_empty());
        assert_eq!(problems_of(&[pattern(ORIGIN_BYTES_MAX + 1)]).len(), 1);
        assert!(problems_of(&vec!["*".to_owned(); ORIGINS_MAX]).is_empty());
        assert_eq!(
            problems_of(&vec!["*".to_owned(); ORIGINS_MAX + 1]),
            ["listen.allowed_origins: must name at most 64 origins"]
        );
    }
}
