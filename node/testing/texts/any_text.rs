//! A generator of names, keys and values for property tests: syntax of every language that Vivace writes, and lengths around its cuts.

use proptest::prelude::*;
use proptest::sample::select;

/// Separated by `¦`.
const PIECES: &str = "\"¦\\¦`¦``¦'¦{¦}¦{id}¦{other}¦\n¦\r¦\t¦\0¦\u{1b}[31m¦\u{7f}¦\u{9b}¦\u{202e}¦\u{2028}¦İ¦Σ¦é¦😀¦\u{d7ff}¦\u{10ffff}¦ ¦/¦\
    GET /¦v1.0¦/7/¦?q=¦a@b.c¦.*¦|¦(¦[¦#¦\\Q¦\\E¦$(echo x)¦;¦&&¦//¦/*¦*¦nil¦true¦name¦span.¦NaN¦1e999¦9223372036854775808¦-0¦007¦a";

pub(crate) fn short_text() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        9 => select(Vec::from_iter(PIECES.split('¦').map(str::to_owned))),
        1 => any::<char>().prop_map(String::from),
    ];
    prop::collection::vec(piece, 0..5).prop_map(|pieces| pieces.concat())
}

/// Facts and counts keep 256 bytes of a text, and answers 2,048.
pub(crate) fn any_text() -> impl Strategy<Value = String> {
    let bytes = prop_oneof![3 => 240..270_usize, 1 => 2_040..2_060_usize];
    let filler = (select(vec!["x", "é", "😀", "\"", "\u{1}", "\u{10ffff}"]), bytes)
        .prop_map(|(piece, bytes)| piece.repeat(bytes / piece.len()));
    let long_text = (short_text(), filler, short_text()).prop_map(|(start, filler, end)| start + &filler + &end);
    prop_oneof![3 => short_text(), 1 => long_text]
}
