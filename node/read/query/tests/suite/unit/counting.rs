//! Tests of `query::counting`.

use counts::Plan;
use query::codec::{decode, encode};

#[test]
fn a_plan_keeps_its_peers_and_its_need_for_the_same_rules() {
    let strict = Plan {
        needs_same_rules: true,
        peers: Some(vec!["db".to_owned()]),
        ..Plan::everything()
    };
    assert_eq!(decode(&encode(&strict)), Ok(strict));
}
