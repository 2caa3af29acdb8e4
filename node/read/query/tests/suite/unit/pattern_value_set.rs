//! Tests of `query::pattern::value_set`.

use itertools::Itertools as _;
use proptest::prelude::*;
use query::pattern::automaton::Automaton;
use query::pattern::compile_regex;

#[test]
fn ten_thousand_hosts_are_a_set() {
    let host = |n: u32| format!("ip-10-{}-{}-7.eu-west-1.compute.internal", n / 250, n % 250);
    let list = (0..10_000).map(host).join("|");
    for pattern in [
        format!("({})", list.replace('.', r"\.")),
        format!("^({list}|db-.*)$"),
        list,
    ] {
        let query = query::parse(&format!("{{ .host =~ \"{pattern}\" }}")).unwrap();
        assert!(query::parse(&query.to_string()).unwrap() == query);
        let set = compile_regex(&pattern).unwrap();
        assert!((0..11_000).step_by(7).all(|n| set.is_match(&host(n)) == (n < 10_000)));
        assert_eq!(set.is_match("db-1"), pattern.contains("db"));
        let too_long = query::parse(&format!("{{ .host =~ \"{pattern}|{pattern}|{pattern}\" }}"));
        assert!(too_long.unwrap_err().to_string().contains("bytes long"));
    }
}

proptest! {
    #[test]
    fn a_set_matches_what_its_regular_expression_matches(
        values in prop::collection::vec(r"([abé.]|\\[.|\\]|[{}\]]){2,4}", 40),
        odd in prop::collection::vec((0..40usize, r"([ab()\[\]*^$\\]|\(\?i\)|\\Q|\{2\}){0,2}"), 0..3),
        (open, close) in prop::sample::select(vec![("", ""), ("(", ")"), ("^(?:", ")$")]),
        texts in prop::collection::vec(r"[abAé.|\\{\n]{0,4}", 60),
    ) {
        let mut values = values;
        odd.into_iter().for_each(|(at, piece)| values[at] = piece);
        let pattern = format!("{open}{}{close}", values.join("|"));
        let found = compile_regex(&pattern).map(|set| texts.iter().filter(|text| set.is_match(text)).collect_vec());
        let wanted = Automaton::new(&pattern).map(|regex| texts.iter().filter(|text| regex.is_match(text)).collect_vec());
        prop_assert_eq!(found.ok(), wanted.ok(), "{}", pattern);
    }
}
