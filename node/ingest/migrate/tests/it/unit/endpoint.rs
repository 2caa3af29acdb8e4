//! Tests of `migrate::endpoint`.

use migrate::endpoint::missing_data;
use reqwest::header::HeaderMap;

#[test]
fn the_code_of_a_partial_answer_decides() {
    for (codes, is_missing) in [
        (Some("refused"), false),
        (Some("refused, unavailable"), true),
        (Some("limit"), true),
        (None, true),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert("x-vivace-partial", "any words".parse().unwrap());
        if let Some(codes) = codes {
            headers.insert("x-vivace-partial-code", codes.parse().unwrap());
        }
        assert_eq!(missing_data(&headers).is_some(), is_missing, "{codes:?}");
    }
}
