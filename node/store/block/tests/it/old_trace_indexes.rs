//! Backward compatibility: trace-id indexes written by every released version stay readable and return the same row
//! groups.
//!
//! `testdata/vN/*.tindex` are golden objects, which are never regenerated. Each has a `.tindex.txt` file: the tenant
//! and the directory's offset, a line per block (object, index range, bloom range, start and end of each row group),
//! and after `--` a line per trace with its locations (block/row group).

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::support::*;
use block::trace_index::{TraceIndex, TraceIndexWriter};
use block::{Block, MemoryReader, SectionLocation};
use bytes::Bytes;
use model::{TenantId, TraceId};

fn testdata() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata")
}

fn open_index(bytes: Bytes, directory: u64, owner: &TenantId) -> TraceIndex {
    let range = directory..bytes.len() as u64;
    wait(TraceIndex::open(
        Arc::new(MemoryReader::new(bytes)),
        "old",
        range,
        owner,
    ))
    .unwrap()
}

fn blocks_of(index: &TraceIndex) -> String {
    let mut text = String::new();
    for block in index.blocks() {
        let SectionLocation { index, bloom } = &block.location;
        write!(
            text,
            "{} {} {} {} {}",
            block.object, index.start, index.end, bloom.start, bloom.end
        )
        .unwrap();
        for group in &block.row_groups {
            write!(text, " {} {}", group.start, group.end).unwrap();
        }
        text.push('\n');
    }
    text
}

fn places_of(index: &TraceIndex, trace: &TraceId) -> String {
    let places = wait(index.find(trace)).unwrap();
    let places = places
        .iter()
        .map(|place| format!(" {}/{}", place.block, place.row_group));
    format!("{trace}{}\n", places.collect::<String>())
}

#[test]
fn every_old_trace_index_opens() {
    let mut seen = 0;
    for version in std::fs::read_dir(testdata()).unwrap() {
        for file in std::fs::read_dir(version.unwrap().path()).unwrap() {
            let path = file.unwrap().path();
            if path.extension().is_some_and(|e| e == "tindex") {
                check(&path);
                seen += 1;
            }
        }
    }
    assert!(seen > 0, "the frozen indexes are part of the repository");
}

fn check(path: &Path) {
    let text = std::fs::read_to_string(path.with_extension("tindex.txt")).unwrap();
    let (head, traces) = text.split_once("--\n").unwrap();
    let (first, blocks) = head.split_once('\n').unwrap();
    let (owner, directory) = first.split_once(' ').unwrap();
    let bytes = Bytes::from(std::fs::read(path).unwrap());
    let index = open_index(bytes, directory.parse().unwrap(), &tenant(owner));
    assert_eq!(blocks_of(&index), blocks, "{}", path.display());
    let mut found = 0;
    for line in traces.lines() {
        let hex = line.split(' ').next().unwrap();
        let id = (0..16).map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap());
        let id = TraceId(id.collect::<Vec<_>>().try_into().unwrap());
        assert_eq!(places_of(&index, &id).trim_end(), line, "{}", path.display());
        found += usize::from(line.contains('/'));
    }
    assert!(found > 0, "{}", path.display());
}

/// Writes a candidate for a golden index of the golden blocks into `target/tmp`. When a format is released, copy it
/// into `testdata`.
#[test]
fn freeze_a_trace_index_of_this_version() {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("shop.tindex");
    let bytes = Bytes::from(std::fs::read(testdata().join("v1/shop.block")).unwrap());
    let text = std::fs::read_to_string(testdata().join("v1/shop.txt")).unwrap();
    let bob: Vec<&str> = text.lines().nth(1).unwrap().split(' ').collect();
    let number = |at: usize| bob[at].parse::<u64>().unwrap();
    let location = SectionLocation {
        index: number(1)..number(2),
        bloom: number(3)..number(4),
    };
    let owner = tenant(bob[0]);
    let mut writer = TraceIndexWriter::new(&owner);
    let mut traces = vec![TraceId([7; 16])];
    // Enough blocks for more than one page.
    for n in 0..80 {
        let reader = Arc::new(MemoryReader::new(bytes.clone()));
        let opened = wait(Block::open(reader, &format!("blocks/{n}.parquet"), &location, &owner)).unwrap();
        wait(writer.add(&opened, &location)).unwrap();
        if n == 0 {
            for group in 0..opened.index().fences().len() {
                traces.extend(wait(opened.trace_ids(group)).unwrap());
            }
        }
    }
    let (written, directory) = writer.finish().unwrap();
    assert!(directory > 20 << 10, "{directory} bytes of pages");
    let index = open_index(Bytes::from(written.clone()), directory, &owner);
    let mut out = format!("{owner} {directory}\n{}--\n", blocks_of(&index));
    for trace in &traces {
        out.push_str(&places_of(&index, trace));
    }
    std::fs::write(&path, written).unwrap();
    std::fs::write(path.with_extension("tindex.txt"), out).unwrap();
    check(&path);
}

/// `orders.words` is golden too. Its one row group has these values, and the integers from 100,000 to 100,299.
#[test]
fn a_word_index_of_version_1_finds_its_words() {
    let bytes = Bytes::from(std::fs::read(testdata().join("v1/orders.words")).unwrap());
    let length = bytes.len() as u64;
    let reader: Arc<dyn block::RangeReader> = Arc::new(MemoryReader::new(bytes));
    let index = wait(block::word_index::WordIndex::open_unlisted(&reader, "old", length)).unwrap();
    let count = |text: &str| {
        let mut found = 0;
        model::words::of_text(text.as_bytes(), |word| {
            found += wait(index.find(&reader, word)).unwrap().len()
        });
        found
    };
    assert_eq!((index.blocks().len(), index.complete_blocks().len()), (1, 0));
    assert_eq!(count("/o/ORD-4711?x 123E4567-E89B-42D3-A456-426614174000 10.1.2.3"), 5);
    assert!((100_000..100_600).all(|number| count(&number.to_string()) == usize::from(number < 100_300)));
}
