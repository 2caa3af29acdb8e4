//! Tests each pair of states of an object's two copies.

use std::sync::Arc;

use object_store::memory::InMemory;

use super::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stored {
    Intact,
    Flipped,
    Truncated,
    Absent,
}

impl Stored {
    fn of(self, content: &Bytes) -> Option<Bytes> {
        match self {
            Self::Intact => Some(content.clone()),
            Self::Flipped => Some([&[content[0] ^ 1], &content[1..]].concat().into()),
            Self::Truncated => Some(content.slice(1..)),
            Self::Absent => None,
        }
    }
}

#[tokio::test]
async fn the_target_gets_the_better_copy_and_a_damaged_one_is_marked() {
    use Stored::{Absent, Flipped, Intact, Truncated};
    let damaged = MendOutcome::Failed(Fault::Damaged);
    let cases = [
        (Intact, Absent, MendOutcome::Copied, Intact),
        (Intact, Flipped, MendOutcome::Copied, Intact),
        (Intact, Truncated, MendOutcome::Copied, Intact),
        (Flipped, Intact, MendOutcome::WasIntact, Intact),
        (Flipped, Absent, damaged.clone(), Flipped),
        (Truncated, Absent, damaged.clone(), Truncated),
        (Truncated, Flipped, damaged.clone(), Flipped),
        (Absent, Flipped, damaged, Flipped),
        (Absent, Absent, MendOutcome::Failed(Fault::Missing), Absent),
    ];
    for bytes in [1, PART_BYTES + 2] {
        let content = Bytes::from(vec![7; usize::try_from(bytes).unwrap()]);
        let object = ObjectRecord {
            id: catalog::ObjectId(model::BlockId(1)),
            path: "key".into(),
            bytes,
            footer: catalog::ByteRange::default(),
            checksum: XxHash3_64::oneshot(&content),
            etag: None,
        };
        for (in_source, in_target, outcome, afterwards) in cases.clone() {
            let case = format!("{bytes} bytes, {in_source:?} onto {in_target:?}");
            let [source, target] = ["a", "b"].map(|prefix| Store::new(Arc::new(InMemory::new()), prefix.into()));
            for (store, stored) in [(&source, in_source), (&target, in_target)] {
                if let Some(stored) = stored.of(&content) {
                    store.upload("key", stored).await.unwrap();
                }
            }
            let mended = mend(&source, &target, &object, ArchivedCopyPolicy::Keep).await.unwrap();
            assert_eq!(mended, outcome, "{case}");
            let left = target.get_optional("key").await.unwrap();
            assert!(left == afterwards.of(&content), "{case}");
            if matches!(afterwards, Flipped | Truncated) {
                assert!(Mark::Object(object.id).is_set(&target).await.unwrap(), "{case}");
            }
        }
    }
}
