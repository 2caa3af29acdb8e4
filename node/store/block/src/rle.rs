//! Parquet's RLE / bit-packed hybrid: dictionary ids and definition levels.
//!
//! The encoder takes a page's ids in one slice, so it finds runs by looking ahead instead of by buffering eight values
//! at a time. The decoder unpacks groups of eight with the bit width as a constant, which makes scans of hot columns
//! fast: one page of 8,192 ids is 1,024 groups of branch-free shifts.
//!
//! The decoders return `None` for malformed bytes; they never read outside the slice and never produce more values than
//! requested.

#![expect(
    clippy::cast_possible_truncation,
    reason = "packing takes the low bits of words, and widths are at most 32 bits"
)]

use model::ByteReader;
use model::proto::write_varint;

/// Shortest run worth an RLE header of its own. A header costs up to three bytes and splits a literal run (another
/// byte or two); sixteen 4-bit ids take eight bytes.
const RUN_MIN: usize = 16;
/// Four ids of this width fit into a word, also if they begin in the middle of a byte.
pub const EQUAL_WIDTH_MAX: u8 = 15;

/// Bits needed for ids `0..=max`.
pub(crate) fn bit_width(max: u32) -> u8 {
    (32 - max.leading_zeros()) as u8
}

/// Appends `ids` in the hybrid encoding, with `width` bits per id.
pub fn encode(ids: &[u32], width: u8, out: &mut Vec<u8>) {
    let is_run = |ids: &[u32]| ids.iter().fold(0, |bits, id| bits | id ^ ids[0]) == 0;
    let (mut literal, mut at) = (0, 0);
    // Literals come in groups of eight, so a run can only begin after a whole group.
    while let Some(next) = ids.get(at..).and_then(<[u32]>::first_chunk::<RUN_MIN>) {
        if !is_run(next) {
            at += 8;
            continue;
        }
        if at > literal {
            literals(&ids[literal..at], width, out);
        }
        let count = RUN_MIN + ids[at + RUN_MIN..].iter().take_while(|id| **id == next[0]).count();
        run(next[0], count, width, out);
        at += count;
        literal = at;
    }
    match &ids[literal..] {
        [] => {}
        rest if rest.len() >= 8 && is_run(rest) => run(rest[0], rest.len(), width, out),
        rest => literals(rest, width, out),
    }
}

fn run(value: u32, count: usize, width: u8, out: &mut Vec<u8>) {
    write_varint(out, (count as u64) << 1);
    out.extend_from_slice(&value.to_le_bytes()[..usize::from(width).div_ceil(8)]);
}

fn literals(ids: &[u32], width: u8, out: &mut Vec<u8>) {
    let groups = ids.len().div_ceil(8);
    write_varint(out, ((groups as u64) << 1) | 1);
    if width == 0 {
        return;
    }
    let start = out.len();
    out.reserve(groups * usize::from(width) + 8);
    let (mut acc, mut bits) = (0u64, 0u32);
    let width = u32::from(width);
    for &id in ids {
        acc |= u64::from(id) << bits;
        bits += width;
        if bits >= 32 {
            out.extend_from_slice(&(acc as u32).to_le_bytes());
            acc >>= 32;
            bits -= 32;
        }
    }
    out.extend_from_slice(&acc.to_le_bytes());
    out.resize(start + groups * width as usize, 0);
}

/// One run of a hybrid.
enum Piece<'a> {
    Run {
        value: u32,
        count: usize,
    },
    /// `packed` goes on to the end of the page, so that wide loads need no copy.
    Literal {
        packed: &'a [u8],
        count: usize,
    },
}

/// Reads the next run, bounded by the `left` values that are still expected.
#[inline(always)]
fn next_piece<'a>(bytes: &mut ByteReader<'a>, width: u8, left: usize) -> Option<Piece<'a>> {
    let header = bytes.varint()?;
    let n = usize::try_from(header >> 1).ok()?;
    if n == 0 {
        return None;
    }
    if header & 1 == 0 {
        if n > left {
            return None;
        }
        let raw = bytes.take(usize::from(width).div_ceil(8))?;
        let value = raw.iter().rfold(0, |value, byte| value << 8 | u32::from(*byte));
        return (u64::from(value) >> width == 0).then_some(Piece::Run { value, count: n });
    }
    let count = n.checked_mul(8)?;
    if count > left.next_multiple_of(8) {
        return None;
    }
    let packed = bytes.rest();
    bytes.take(n * usize::from(width))?;
    Some(Piece::Literal {
        packed,
        count: count.min(left),
    })
}

/// Passes the runs of `count` ids to `visit`, each with the position of its first id.
#[inline(always)]
fn each_piece(bytes: &[u8], width: u8, count: usize, mut visit: impl FnMut(usize, Piece<'_>)) -> Option<()> {
    let (mut bytes, mut at) = ((width <= 32).then(|| ByteReader::new(bytes))?, 0);
    while at < count {
        let piece = next_piece(&mut bytes, width, count - at)?;
        let (Piece::Run { count, .. } | Piece::Literal { count, .. }) = piece;
        visit(at, piece);
        at += count;
    }
    bytes.is_empty().then_some(())
}

/// Calls a function that has the bit width as a constant.
macro_rules! with_width {
    ($width:expr, $function:ident $arguments:tt) => {
        with_width!($width, $function $arguments,
            0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31 32)
    };
    ($width:expr, $function:ident $arguments:tt, $($w:literal)*) => {
        match $width {
            $($w => $function::<$w> $arguments,)*
            _ => None,
        }
    };
}

/// Decodes ids into `out`, whose length must equal the number of encoded ids.
pub fn decode(bytes: &[u8], width: u8, out: &mut [u32]) -> Option<()> {
    with_width!(width, decode_width(bytes, out))
}

fn decode_width<const W: usize>(bytes: &[u8], out: &mut [u32]) -> Option<()> {
    each_piece(bytes, W as u8, out.len(), |at, piece| match piece {
        Piece::Run { value, count } => out[at..at + count].fill(value),
        Piece::Literal { packed, count } => unpack::<W>(packed, &mut out[at..at + count]),
    })
}

/// Appends the ids at the ascending `positions` among `count` ids, and unpacks no others.
pub fn select(bytes: &[u8], width: u8, count: usize, mut positions: &[usize], out: &mut Vec<u32>) -> Option<()> {
    each_piece(bytes, width, count, |at, piece| {
        let (Piece::Run { count, .. } | Piece::Literal { count, .. }) = piece;
        while let [position, later @ ..] = positions
            && (at..at + count).contains(position)
        {
            out.push(match piece {
                Piece::Run { value, .. } => value,
                Piece::Literal { packed, .. } => {
                    let bit = (position - at) * usize::from(width);
                    (word_at(packed, bit / 8) >> (bit % 8) & ((1 << width) - 1)) as u32
                }
            });
            positions = later;
        }
    })?;
    positions.is_empty().then_some(())
}

/// Sets bit `i` of `bits` if `is_wanted` has a 1 for the `i`-th of `count` ids. `None` if it has no entry for an id.
pub fn mark(bytes: &[u8], width: u8, count: usize, is_wanted: &[u8], bits: &mut [u64]) -> Option<()> {
    let bits = bits.get_mut(..count.div_ceil(64))?;
    with_width!(width, mark_width(bytes, count, is_wanted, bits))
}

fn mark_width<const W: usize>(bytes: &[u8], count: usize, is_wanted: &[u8], bits: &mut [u64]) -> Option<()> {
    // A missing entry leaves a bit above those of its eight ids.
    let of = |id: u32| is_wanted.get(id as usize).map_or(1 << 8, |bit| u32::from(*bit));
    let of_eight = |packed: &[u8]| {
        unpack_first::<W>(packed)
            .iter()
            .rfold(0, |marks, id| marks << 1 | of(*id))
    };
    mark_by::<W>(bytes, count, of, of_eight, bits)
}

/// [`mark`] for one wanted id, which is compared with the ids as they are packed. `width` is from 1 to [`EQUAL_WIDTH_MAX`].
pub fn mark_equal(bytes: &[u8], width: u8, count: usize, wanted: u32, bits: &mut [u64]) -> Option<()> {
    let bits = bits.get_mut(..count.div_ceil(64))?;
    with_width!(width, mark_equal_width(bytes, count, wanted, bits), 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15)
}

fn mark_equal_width<const W: usize>(bytes: &[u8], count: usize, wanted: u32, bits: &mut [u64]) -> Option<()> {
    let of_eight = |packed: &[u8]| match W {
        ..=8 => equal_fields::<W, 8>(word_at(packed, 0), wanted),
        _ => {
            equal_fields::<W, 4>(word_at(packed, 0), wanted)
                | equal_fields::<W, 4>(word_at(packed, W / 2) >> (W % 2 * 4), wanted) << 4
        }
    };
    mark_by::<W>(bytes, count, |id| u32::from(id == wanted), of_eight, bits).filter(|()| wanted >> W == 0)
}

/// A bit for each of a word's first `N` fields of `W` bits that equals `wanted` (SIMD within a register).
#[inline(always)]
fn equal_fields<const W: usize, const N: usize>(word: u64, wanted: u32) -> u32 {
    /// `pattern` at the start of every `step`-th field.
    const fn repeated(pattern: u64, width: usize, step: usize, fields: usize) -> u64 {
        match fields {
            0 => 0,
            _ => pattern | repeated(pattern, width, step, fields - step).unbounded_shl((width * step) as u32),
        }
    }
    let (ones, lower) = const { (repeated(1, W, 1, N), repeated((1 << (W - 1)) - 1, W, 1, N)) };
    let differences = word ^ ones.wrapping_mul(wanted.into());
    // Any difference in a field's lower bits carries into its top bit.
    let singles = !((differences & lower).wrapping_add(lower) | differences) >> (W - 1) & ones;
    let pairs = (singles | singles >> (W - 1)) & const { repeated(0b11, W, 2, N) };
    let fours = (pairs | pairs >> (2 * (W - 1))) & const { repeated(0b1111, W, 4, N) };
    u32::from((fours | fours >> (4 * (W - 1))) as u8)
}

/// `of` gives the mark of an id, and `of_eight` those of the first eight packed ids.
#[inline(always)]
fn mark_by<const W: usize>(
    bytes: &[u8],
    count: usize,
    of: impl Fn(u32) -> u32,
    of_eight: impl Fn(&[u8]) -> u32,
    bits: &mut [u64],
) -> Option<()> {
    let mut seen = 0;
    let mut set = |at: usize, word: u64| {
        let wide = u128::from(word) << (at % 64);
        bits[at / 64] |= wide as u64;
        if let Some(next) = bits.get_mut(at / 64 + 1) {
            *next |= (wide >> 64) as u64;
        }
    };
    each_piece(bytes, W as u8, count, |at, piece| match piece {
        Piece::Run { value, count } => {
            seen |= of(value);
            for done in (0..count * (of(value) & 1) as usize).step_by(64) {
                set(at + done, u64::MAX >> 64_usize.saturating_sub(count - done));
            }
        }
        Piece::Literal { mut packed, count } => {
            for done in (0..count).step_by(64) {
                let (length, mut word) = ((count - done).min(64), 0);
                for group in 0..length / 8 {
                    let marks = of_eight(packed);
                    packed = packed.get(W..).unwrap_or_default();
                    seen |= marks;
                    word |= u64::from(marks as u8) << (8 * group);
                }
                if length % 8 > 0 {
                    let marks = unpack_first::<W>(packed)[..length % 8]
                        .iter()
                        .rfold(0, |marks, id| marks << 1 | of(*id));
                    seen |= marks;
                    word |= u64::from(marks as u8) << (length / 8 * 8);
                }
                set(at + done, word);
            }
        }
    })?;
    (seen < 1 << 8).then_some(())
}

/// Eight bytes from `at` on, with zeros beyond the end.
#[inline(always)]
fn word_at(bytes: &[u8], at: usize) -> u64 {
    let bytes = bytes.get(at..).unwrap_or_default();
    match bytes.first_chunk() {
        Some(eight) => u64::from_le_bytes(*eight),
        None => bytes.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)),
    }
}

/// Appends `base + i` for every one-bit `i` of `count` definition levels (bit width 1), and returns their number.
pub fn decode_rows(bytes: &[u8], count: usize, base: u32, rows: &mut Vec<u32>) -> Option<usize> {
    let before = rows.len();
    each_piece(bytes, 1, count, |at, piece| match piece {
        Piece::Run { value: 0, .. } => {}
        Piece::Run { count, .. } => rows.extend(base + at as u32..base + (at + count) as u32),
        Piece::Literal { packed, count } => {
            for done in (0..count).step_by(64) {
                let word = word_at(packed, done / 8) & u64::MAX >> 64_usize.saturating_sub(count - done);
                let first = base + (at + done) as u32;
                rows.extend(ones(word).map(|bit| first.wrapping_add(bit)));
            }
        }
    })?;
    Some(rows.len() - before)
}

/// Visits those of the ascending rows `wanted` that have a value, each with the number of values before it. The `count` definition
/// levels begin at row `base`. Returns the number of all values.
pub fn rank_rows(
    bytes: &[u8],
    count: usize,
    base: u32,
    mut wanted: &[u32],
    mut visit: impl FnMut(u32, usize),
) -> Option<usize> {
    let mut next_in = |first: usize, length: usize| {
        let (row, later) = wanted.split_first()?;
        let offset = (*row as usize).wrapping_sub(base as usize + first);
        (offset < length).then(|| {
            wanted = later;
            (*row, offset)
        })
    };
    let mut values = 0;
    each_piece(bytes, 1, count, |at, piece| match piece {
        Piece::Run { value, count } => {
            while let Some((row, offset)) = next_in(at, count) {
                if value == 1 {
                    visit(row, values + offset);
                }
            }
            values += count * value as usize;
        }
        Piece::Literal { packed, count } => {
            for done in (0..count).step_by(64) {
                let length = (count - done).min(64);
                let word = word_at(packed, done / 8) & u64::MAX >> (64 - length);
                while let Some((row, bit)) = next_in(at + done, length) {
                    if word >> bit & 1 == 1 {
                        visit(row, values + (word & ((1 << bit) - 1)).count_ones() as usize);
                    }
                }
                values += word.count_ones() as usize;
            }
        }
    })?;
    Some(values)
}

/// The positions of a word's one-bits, ascending.
#[inline(always)]
pub(crate) fn ones(mut word: u64) -> impl Iterator<Item = u32> {
    (0..word.count_ones()).map(move |_| {
        let bit = word.trailing_zeros();
        word &= word.wrapping_sub(1);
        bit
    })
}

/// Appends definition levels (0 or 1) for `count` rows of which `present` (ascending, relative to the page) hold a
/// value.
pub fn encode_rows(present: &[u32], count: usize, out: &mut Vec<u8>) {
    let mut bits = vec![0u8; count.div_ceil(8)];
    for &r in present {
        bits[r as usize / 8] |= 1 << (r % 8);
    }
    if !count.is_multiple_of(8) && present.len() == count {
        // A page without nulls is one run, regardless of its length.
        run(1, count, 1, out);
        return;
    }
    let whole = count / 8;
    let (mut literal, mut i) = (0, 0);
    while i < whole {
        let b = bits[i];
        if b != 0 && b != 0xff {
            i += 1;
            continue;
        }
        let mut end = i + 1;
        while end < whole && bits[end] == b {
            end += 1;
        }
        if end - i >= 4 || (i == 0 && end * 8 == count) {
            if i > literal {
                write_varint(out, (((i - literal) as u64) << 1) | 1);
                out.extend_from_slice(&bits[literal..i]);
            }
            run(u32::from(b & 1), (end - i) * 8, 1, out);
            literal = end;
        }
        i = end;
    }
    if literal < bits.len() {
        write_varint(out, (((bits.len() - literal) as u64) << 1) | 1);
        out.extend_from_slice(&bits[literal..]);
    }
}

/// Eight values of `W` bits from the `W` bytes at the front of `group`; `group` holds 40 bytes so that wide loads stay
/// inside.
#[inline(always)]
fn unpack_group<const W: usize>(group: &[u8; 40]) -> [u32; 8] {
    let mask = ((1_u64 << W) - 1) as u32;
    let mut out = [0u32; 8];
    if W <= 8 {
        let word = u64::from_le_bytes([
            group[0], group[1], group[2], group[3], group[4], group[5], group[6], group[7],
        ]);
        for (i, o) in out.iter_mut().enumerate() {
            *o = (word >> (i * W)) as u32 & mask;
        }
    } else {
        for (i, o) in out.iter_mut().enumerate() {
            let at = i * W / 8;
            let word = u64::from_le_bytes([
                group[at],
                group[at + 1],
                group[at + 2],
                group[at + 3],
                group[at + 4],
                group[at + 5],
                group[at + 6],
                group[at + 7],
            ]);
            *o = (word >> (i * W % 8)) as u32 & mask;
        }
    }
    out
}

/// The first group of `packed`, which may end before the wide loads do.
#[inline(always)]
fn unpack_first<const W: usize>(packed: &[u8]) -> [u32; 8] {
    match packed.first_chunk::<40>() {
        Some(group) => unpack_group::<W>(group),
        None => {
            let mut group = [0u8; 40];
            group[..packed.len()].copy_from_slice(packed);
            unpack_group::<W>(&group)
        }
    }
}

#[inline(always)]
fn unpack<const W: usize>(mut packed: &[u8], out: &mut [u32]) {
    let (whole, last) = out.as_chunks_mut::<8>();
    for eight in whole {
        *eight = unpack_first::<W>(packed);
        packed = packed.get(W..).unwrap_or_default();
    }
    if !last.is_empty() {
        last.copy_from_slice(&unpack_first::<W>(packed)[..last.len()]);
    }
}
