//! Tests of the clustered overflow against its input, and against the decoder of ordinary dictionaries.

use block::clustered::{OpenFrames, read_frames};
use block::decode::Chunk;
use block::decode::{Dictionary, PlainValues};
use block::encode::{Chunker, EncodedChunk};
use block::format::PAGE_ROWS;
use block::rows::SparseColumn;
use block::rows::Text;
use block::schema::Form;
use model::ValueRef;
use proptest::prelude::*;

const ROWS: u32 = 6 * PAGE_ROWS + 100;

/// Each of the services has three keys of its own. The second page is empty, the third is full, and some rows repeat.
fn overflow(seed: u64, services: u64) -> SparseColumn {
    let mut overflow = SparseColumn::default();
    for row in (0..ROWS).filter(|row| row / PAGE_ROWS != 1 && (row / PAGE_ROWS == 2 || row % 2 == 0)) {
        let drawn = twox_hash::XxHash3_64::oneshot_with_seed(seed, &(row - u32::from(row % 64 == 1)).to_le_bytes());
        let mut fields = Vec::new();
        for (name, value) in [("ref", drawn >> 24), ("state", drawn >> 62), ("variant", drawn % 7)] {
            let key = format!("app.service{}.{name}", drawn % services);
            model::table::write_attribute(
                &mut fields,
                key.as_bytes(),
                ValueRef::String(format!("{value:x}").as_bytes()),
            );
        }
        overflow.rows.push(row);
        overflow.text.push(&fields);
    }
    overflow
}

fn encode(overflow: &SparseColumn) -> EncodedChunk {
    Chunker::new().unwrap().overflow(ROWS, overflow.view()).unwrap()
}

fn chunk(encoded: &EncodedChunk) -> Chunk<'_> {
    Chunk {
        meta: &encoded.meta,
        bytes: block::local::ChunkBytes::Fetched(&encoded.bytes),
        form: Form::Bytes,
        optional: true,
        rows: ROWS,
    }
}

fn pairs(overflow: &SparseColumn, first_row: u32) -> impl Iterator<Item = (u32, &[u8])> {
    overflow
        .rows
        .iter()
        .map(move |row| first_row + row)
        .zip(overflow.text.view().iter())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3))]

    #[test]
    fn slices_and_keys_return_their_rows(seed: u64, services in 200..600u64, step in 1_000..20_000u32) {
        let overflow = overflow(seed, services);
        let (encoded, mut open) = (encode(&overflow), OpenFrames::new());
        let chunk = chunk(&encoded);
        for start in (0..ROWS).step_by(step as usize) {
            let rows = start..ROWS.min(start + step);
            let read = chunk.clustered_rows(&rows, None, &mut open).unwrap();
            prop_assert!(pairs(&read, start).eq(pairs(&overflow, 0).filter(|(row, _)| rows.contains(row))));
            prop_assert!(open.values().map(|frame| frame.bytes.len()).sum::<usize>() <= 3 << 19);
        }
        prop_assert!(open.is_empty());
        for key in ["app.service7.ref", "app.service199.variant", "absent"] {
            let read = chunk.clustered_rows(&(0..ROWS), Some(key.as_bytes()), &mut open).unwrap();
            let finder = memchr::memmem::Finder::new(key);
            let has_key = |(_, fields): &(u32, &[u8])| finder.find(fields).is_some();
            prop_assert!(pairs(&read, 0).filter(has_key).eq(pairs(&overflow, 0).filter(has_key)));
            prop_assert!(read.rows.len() < overflow.rows.len() / 5, "{} rows", read.rows.len());
        }
    }
}

#[test]
fn other_readers_see_an_ordinary_dictionary() {
    let overflow = overflow(1, 400);
    let encoded = encode(&overflow);
    let decoded = chunk(&encoded).decode(0, encoded.meta.pages.len()).unwrap();
    let PlainValues::Ids {
        ids,
        dictionary: Dictionary::Text(entries),
    } = decoded.values
    else {
        panic!("the overflow is not clustered");
    };
    assert!(
        ids.iter()
            .map(|id| entries.view().get(*id as usize))
            .eq(overflow.text.view().iter())
    );
    assert_eq!(decoded.rows, Some(overflow.rows));
}

#[test]
fn a_overflow_that_would_grow_stays_plain() {
    assert!(encode(&overflow(1, 1)).meta.dictionary.is_none());
}

#[test]
fn a_changed_directory_causes_no_panic() {
    let encoded = encode(&overflow(1, 400));
    let meta = encoded.meta.dictionary.unwrap();
    let mut page = encoded.bytes[meta.header as usize..meta.len() as usize].to_vec();
    let mut refused = 0;
    for at in page.len() - 400..page.len() {
        page[at] ^= 0x81;
        let last = read_frames(&page).and_then(|mut frames| frames.pop());
        refused += usize::from(last.is_none_or(|frame| frame.decompress(&mut Text::default()).is_err()));
        page[at] ^= 0x81;
    }
    assert!(refused >= 4, "{refused}");
}
