//! The distinct values of `count_distinct_over_time()`: a set of hashes while they are few, and a HyperLogLog sketch beyond that.
//!
//! Invariant: the result depends only on the values, and not on their order or on how they were divided among chunks and nodes.

use std::collections::BTreeSet;
use std::hash::BuildHasherDefault;

use hyperloglockless::HyperLogLog;
use twox_hash::XxHash3_64;

use super::tables::IntHasher;
use crate::reason::{Code, Reason};
use crate::value::Static;

/// Up to this many values of one sample are counted exactly. Two of their 64-bit hashes collide once in 10^11 samples.
pub const EXACT_VALUES_MAX: usize = 10_000;
/// A sketch has 2^14 registers of one byte, which gives a standard error of 0.8 %.
const PRECISION: u8 = 14;
const REGISTERS: usize = 1 << PRECISION;
/// The leading bits of a hash choose a register, which holds the position of the lowest set bit among the others.
const POSITION_MAX: u8 = 64 - PRECISION;
/// The nodes of a tree are at least half full.
const BYTES_PER_HASH: usize = 2 * size_of::<u64>();

/// The sketch gets finished hashes, so it never uses its own hasher.
type HashSketch = HyperLogLog<BuildHasherDefault<IntHasher>>;

#[derive(Clone, Debug)]
enum Form {
    Hashes(BTreeSet<u64>),
    Sketch(HashSketch),
}

#[derive(Clone, Debug)]
pub struct DistinctValues {
    form: Form,
    /// Whether a sampler has dropped spans like those that were counted, so that their values are missing.
    pub is_of_sample: bool,
}

impl Default for DistinctValues {
    fn default() -> Self {
        Self {
            form: Form::Hashes(BTreeSet::new()),
            is_of_sample: false,
        }
    }
}

impl PartialEq for DistinctValues {
    fn eq(&self, other: &Self) -> bool {
        self.is_of_sample == other.is_of_sample
            && self.hashes().eq(other.hashes())
            && self.registers() == other.registers()
    }
}

/// Values that are one group in `by()` have one hash. Nodes and clusters exchange these hashes, so they must never change.
fn hash_of(value: &Static) -> u64 {
    match value.canonical() {
        Static::Str(text) => XxHash3_64::oneshot(text.as_bytes()),
        Static::Int(number) => XxHash3_64::oneshot_with_seed(1, &number.to_le_bytes()),
        Static::Duration(nanos) => XxHash3_64::oneshot_with_seed(2, &nanos.to_le_bytes()),
        other => XxHash3_64::oneshot_with_seed(3, other.display().as_bytes()),
    }
}

fn insert_into(sketch: &mut HashSketch, hash: u64) {
    // The extra bit keeps every register within the range that `from_parts` accepts.
    sketch.insert_hash(hash | 1 << (POSITION_MAX - 1));
}

fn sketch_of(hashes: impl IntoIterator<Item = u64>) -> HashSketch {
    let mut sketch = HashSketch::with_hasher(PRECISION, BuildHasherDefault::default());
    hashes.into_iter().for_each(|hash| insert_into(&mut sketch, hash));
    sketch
}

impl DistinctValues {
    /// The values with these [`Self::hashes`] or [`Self::registers`]. `None` if no set of values gives them.
    pub fn from_parts(hashes: Vec<u64>, registers: &[u8], is_of_sample: bool) -> Option<Self> {
        let is_sketch = registers.len() == REGISTERS && registers.iter().all(|position| *position <= POSITION_MAX);
        let form = if registers.is_empty() && hashes.len() <= EXACT_VALUES_MAX {
            Form::Hashes(hashes.into_iter().collect())
        } else if hashes.is_empty() && is_sketch {
            let used = (0_u64..).zip(registers).filter(|(_, position)| **position > 0);
            let representatives = used.map(|(register, position)| register << POSITION_MAX | 1 << (position - 1));
            Form::Sketch(sketch_of(representatives))
        } else {
            return None;
        };
        Some(Self { form, is_of_sample })
    }

    /// The ascending hashes of an exact count; none for an estimate.
    pub fn hashes(&self) -> impl Iterator<Item = u64> {
        let hashes = match &self.form {
            Form::Hashes(hashes) => Some(hashes),
            Form::Sketch(_) => None,
        };
        hashes.into_iter().flatten().copied()
    }

    /// The sketch of an estimate; empty for an exact count.
    pub fn registers(&self) -> &[u8] {
        match &self.form {
            Form::Hashes(_) => &[],
            Form::Sketch(sketch) => sketch.parts().0,
        }
    }

    pub fn insert(&mut self, value: &Static) {
        self.insert_hash(hash_of(value));
    }

    fn insert_hash(&mut self, hash: u64) {
        match &mut self.form {
            Form::Sketch(sketch) => insert_into(sketch, hash),
            Form::Hashes(hashes) => {
                hashes.insert(hash);
                if hashes.len() > EXACT_VALUES_MAX {
                    self.form = Form::Sketch(sketch_of(std::mem::take(hashes)));
                }
            }
        }
    }

    pub fn merge(&mut self, mut other: Self) {
        self.is_of_sample |= other.is_of_sample;
        if self.is_exact() && !other.is_exact() {
            std::mem::swap(&mut self.form, &mut other.form);
        }
        match (&mut self.form, &other.form) {
            (Form::Sketch(own), Form::Sketch(added)) => own.union(added).expect("all sketches have one precision"),
            _ => other.hashes().for_each(|hash| self.insert_hash(hash)),
        }
    }

    pub fn is_exact(&self) -> bool {
        matches!(self.form, Form::Hashes(_))
    }

    pub fn count(&self) -> usize {
        match &self.form {
            Form::Hashes(hashes) => hashes.len(),
            // Only more values than this become a sketch.
            Form::Sketch(sketch) => sketch.count().max(EXACT_VALUES_MAX + 1),
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        let of_values = match &self.form {
            Form::Hashes(hashes) => (hashes.len() + 8) * BYTES_PER_HASH,
            Form::Sketch(_) => REGISTERS,
        };
        size_of::<Self>() + of_values
    }
}

/// The ways in which the distinct counts of an answer may differ from the truth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DistinctPrecision {
    pub(super) has_sketch: bool,
    pub(super) is_of_sample: bool,
}

impl DistinctPrecision {
    /// The marks of the answer, which has the `other` marks already.
    pub fn reasons(self, other: &[Reason]) -> Vec<Reason> {
        let mut reasons = Vec::new();
        if self.has_sketch {
            reasons.push(Code::Estimated.because(format!(
                "a distinct count above {EXACT_VALUES_MAX} is an estimate, which is usually within 2 %"
            )));
        }
        if self.is_of_sample || other.iter().any(|reason| reason.code == Code::Thinned) {
            reasons.push(Code::Estimated.because(
                "the distinct count is a lower bound, because it lacks the values of sampled-out or deleted spans",
            ));
        }
        reasons
    }
}
