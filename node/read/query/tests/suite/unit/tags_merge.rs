//! Tests of `query::tags::merge`.

use proptest::prelude::*;
use query::tags::STRING;
use query::tags::entry::Entry;
use query::tags::merge::Merge;

/// The entries of sorted texts, and their text buffer.
fn list(texts: &[String]) -> (Vec<Entry>, Vec<u8>) {
    let mut all = Vec::new();
    let mut entry = |text: &String| {
        let at = all.len() as u32;
        all.extend_from_slice(text.as_bytes());
        Entry::new(STRING, at, text.len()).unwrap()
    };
    let entries = texts.iter().map(&mut entry).collect();
    (entries, all)
}

proptest! {
    #[test]
    fn merging_yields_all_entries_in_order(
        mut lists in proptest::collection::vec(proptest::collection::vec("(prefixed-)?[ab\0]{0,3}", 0..9), 0..9),
    ) {
        lists.iter_mut().for_each(|list| list.sort());
        let made: Vec<_> = lists.iter().map(|texts| list(texts)).collect();
        let merge = Merge::new(made.iter().map(|(entries, texts)| (entries.as_slice(), texts.as_slice())));
        let got: Vec<&[u8]> = merge.map(|(_, text)| text).collect();
        let mut expected: Vec<&[u8]> = lists.iter().flatten().map(|text| text.as_bytes()).collect();
        expected.sort_unstable();
        prop_assert_eq!(got, expected);
    }
}
