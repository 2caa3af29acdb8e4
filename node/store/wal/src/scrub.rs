//! Scrubbing: rereads sealed segments in the background, so that bit rot is found while the spans are still in memory
//! or on other nodes.
//!
//! The owner advances a [`Scrub`] cursor with [`crate::Wal::scrub`], at its own pace and on its own thread. Scrubbing
//! only reads: [`crate::recovery`] at the next open, and reads that hit the damage, decide its effect on groups.
//!
//! Invariants:
//! - Every record of a segment is checked, header and payload, including obsolete records: recovery has to walk over
//!   them.
//! - Only sealed segments are read. Data that is not yet durable may legitimately be torn.
//! - A segment may be recycled while it is read. So bytes count as damaged only if two reads of them fail the check and
//!   the segment was not recycled meanwhile.
//! - The disk is read, not the page cache: cached pages are dropped first.

use std::io;
use std::sync::Arc;

use crate::format::{SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::log::Log;
use crate::scan::Scanner;
use crate::vfs::VfsFile;

/// The cursor of a scrub. The default is before the oldest segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Scrub {
    segment: u64,
    /// 0: the segment header is next.
    offset: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScrubStep {
    /// Bytes that were read.
    pub bytes: u64,
    /// Corrupt or unreadable locations.
    pub damage: Vec<DamagedPosition>,
    /// All sealed segments were checked; the next step begins with the oldest again.
    pub is_over: bool,
}

/// The position of corrupt or unreadable bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DamagedPosition {
    pub segment: u64,
    pub offset: u32,
}

/// The sealed segment that is being scrubbed.
struct Sealed {
    sequence: u64,
    file: Arc<dyn VfsFile>,
    end: u32,
}

impl Log {
    /// See [`crate::Wal::scrub`].
    pub(crate) fn scrub(&self, scrub: &mut Scrub, bytes_max: usize) -> ScrubStep {
        let mut step = ScrubStep::default();
        while step.bytes < bytes_max as u64 {
            let Some(sealed) = self.sealed_from(scrub.segment) else {
                *scrub = Scrub::default();
                step.is_over = true;
                break;
            };
            if sealed.sequence != scrub.segment {
                *scrub = Scrub {
                    segment: sealed.sequence,
                    offset: 0,
                };
            }
            let at = scrub.offset;
            if at >= sealed.end {
                scrub.segment += 1;
                scrub.offset = 0;
                continue;
            }
            let (mut next, mut is_good) = self.check(&sealed, at, &mut step.bytes);
            if !is_good {
                // A transiently failed read must be retried from the disk, not the page cache.
                sealed.file.drop_page_cache();
                (next, is_good) = self.check(&sealed, at, &mut step.bytes);
            }
            if !is_good && self.sealed_from(sealed.sequence).map(|now| now.sequence) == Some(sealed.sequence) {
                step.damage.push(DamagedPosition {
                    segment: sealed.sequence,
                    offset: at,
                });
            }
            scrub.offset = next;
        }
        self.metrics
            .scrubbed_bytes
            .fetch_add(step.bytes, std::sync::atomic::Ordering::Relaxed);
        step
    }

    /// The oldest sealed segment at or after `sequence`.
    fn sealed_from(&self, sequence: u64) -> Option<Sealed> {
        let state = self.state.lock();
        let (&sequence, segment) = state.segments.range(sequence..state.durable.segment).next()?;
        Some(Sealed {
            sequence,
            file: Arc::clone(&segment.file),
            end: segment.end,
        })
    }

    /// Checks the header block or record at `at`; returns where the next record is, and whether this one is intact.
    fn check(&self, sealed: &Sealed, at: u32, read: &mut u64) -> (u32, bool) {
        let scanner = Scanner {
            file: &*sealed.file,
            sequence: sealed.sequence,
            incarnation: self.options.incarnation,
            until: sealed.end,
        };
        let checked = if at == 0 {
            sealed.file.drop_page_cache();
            self.check_header(sealed)
        } else {
            scanner.intact_end(at)
        };
        match checked {
            Ok(Some(next)) => {
                *read += u64::from(next - at);
                (next, true)
            }
            // The record is unreadable or its length is unknown: continue at the next intact one.
            Ok(None) | Err(_) => {
                let next = match at {
                    0 => SEGMENT_HEADER_BYTES,
                    _ => scanner.next_after(at).unwrap_or(sealed.end),
                };
                *read += u64::from(next - at);
                (next, false)
            }
        }
    }

    fn check_header(&self, sealed: &Sealed) -> io::Result<Option<u32>> {
        let mut block = vec![0; SEGMENT_HEADER_BYTES as usize];
        let filled = sealed.file.read_at(&mut block, 0)?;
        block.truncate(filled);
        let is_ours = |header: &SegmentHeader| {
            (header.sequence, header.incarnation) == (sealed.sequence, self.options.incarnation)
        };
        // One bad copy counts as damage, because losing the other would lose the segment.
        let copies = SegmentHeader::copies(&block);
        let is_good = copies.iter().all(|copy| copy.as_ref().is_some_and(is_ours));
        Ok(is_good.then_some(SEGMENT_HEADER_BYTES))
    }
}
