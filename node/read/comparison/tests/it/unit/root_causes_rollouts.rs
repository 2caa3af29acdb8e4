//! Tests of `root_causes::rollouts`.

use root_causes::rollouts::{Releases, beginnings, takeovers};

#[test]
fn a_rollout_and_a_rollback_begin_and_a_rare_canary_does_not() {
    let begun = |own: [u64; 6]| Vec::from_iter(beginnings(&own, &[60; 6]));
    assert_eq!(begun([0, 0, 30, 60, 10, 0]), [2]);
    assert_eq!(begun([60, 60, 30, 0, 50, 60]), [4]);
    assert_eq!(begun([1, 0, 0, 1, 0, 1]), [0; 0]);
}

#[test]
fn a_release_is_withdrawn_if_an_older_one_takes_its_requests() {
    let changes = |new: [u64; 8]| {
        let releases = [("new", new), ("old", new.map(|count| 60 - count))];
        let releases = Releases::from(releases.map(|(name, own)| (name.to_owned(), own.into())));
        let found = takeovers(&releases).into_iter();
        Vec::from_iter(found.map(|one| format!("{}: +{} -{}", one.minute, one.release, one.withdrawn)))
    };
    assert_eq!(changes([0, 30, 30, 0, 0, 0, 0, 0]), ["1: +new -", "2: +old -new"]);
    assert_eq!(changes([30, 30, 0, 0, 0, 0, 0, 0]), ["1: +old -new"]);
    assert_eq!(changes([0, 30, 60, 60, 60, 60, 60, 60]), ["1: +new -"]);
    assert_eq!(changes([0, 60, 60, 0, 0, 0, 0, 0]), ["1: +new -", "3: +old -"]);
    // Its latest spans may only be late.
    assert_eq!(changes([0, 30, 30, 30, 30, 30, 0, 0]), ["1: +new -"]);
}
