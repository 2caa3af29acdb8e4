//! Tests of tombstones: their bound, and their way through commands, snapshots and rebuilds.

use super::*;

const ERASED: Cause = Cause::Erased { rule: 7 };
const THINNED: Cause = Cause::Thinned {
    block: BlockId(1),
    min_unix_nanos: 2,
    max_unix_nanos: 3,
};

fn put(cause: Cause, first: u8, count: usize) -> Command {
    let (tenant, traces) = (tenant(1), vec![TraceId([first; 16]); count]);
    Command::PutTombstones(Tombstones { tenant, cause, traces })
}

#[test]
fn tombstones_change_no_revision_and_survive_encoding_and_a_rebuild() {
    let mut catalog = open_catalog();
    let revision = catalog.view().revision();
    for command in [put(ERASED, 1, 2), put(THINNED, 2, 1)] {
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes).as_ref(), Ok(&command));
        let without_the_new_field = Command::decode(&bytes[..3]);
        assert_eq!(without_the_new_field, Ok(Command::Withdraw { objects: Vec::new() }));
        catalog.apply(command, at(START_NANOS)).unwrap();
    }
    assert_eq!(catalog.view().revision(), revision);
    assert_eq!(Catalog::decode(&catalog.encode()).unwrap(), catalog);
    let (mut rebuilt, parts) = (Catalog::new(), catalog.view().parts(1));
    for part in parts.iter().chain(&parts) {
        rebuilt.absorb(part).unwrap();
    }
    assert_eq!(rebuilt.view().tombstones(), catalog.view().tombstones());
    catalog.apply(put(ERASED, 0, 0), at(START_NANOS)).unwrap();
    let causes: Vec<_> = catalog.view().tombstones().iter().map(|list| list.cause).collect();
    assert_eq!(causes, [THINNED]);
}

#[test]
fn the_oldest_tombstones_of_the_same_kind_make_room() {
    let mut catalog = Catalog::new();
    catalog.apply(put(ERASED, 0, 1), at(START_NANOS)).unwrap();
    for first in 1..=4 {
        catalog
            .apply(put(THINNED, first, TOMBSTONES_MAX * 2 / 5), at(START_NANOS))
            .unwrap();
    }
    let firsts: Vec<_> = catalog
        .view()
        .tombstones()
        .iter()
        .map(|list| list.traces[0].0[0])
        .collect();
    assert_eq!(firsts, [0, 3, 4]);
}
