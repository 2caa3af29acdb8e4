//! The resources and scopes of an open section. Those of thousands of pods take most of the time of opening it, and many queries
//! open a block only to skip it. So a large list is checked by its CRC at once, and decoded on first use.

use std::sync::{Arc, OnceLock};

use model::ByteReader;

use super::decompress;
use crate::rows::Owners;

/// A list of up to this many bytes is decoded at once.
const EAGER_BYTES_MAX: u32 = 128 << 10;

#[derive(Debug, Clone, Default)]
pub(super) struct LazyOwners {
    stored: Box<[u8]>,
    plain: u32,
    decoded: OnceLock<Arc<Owners>>,
}

impl LazyOwners {
    /// `None` if a small list is malformed.
    pub(super) fn new(stored: &[u8], plain: u32) -> Option<Self> {
        let (stored, decoded) = match plain {
            ..=EAGER_BYTES_MAX => (Box::default(), decode(stored, plain)?.into()),
            _ => (stored.into(), OnceLock::new()),
        };
        Some(Self { stored, plain, decoded })
    }

    /// A list that is malformed despite its CRC is empty, so that the rows which refer to it are reported as corrupt.
    pub(super) fn get(&self) -> &Arc<Owners> {
        self.decoded
            .get_or_init(|| decode(&self.stored, self.plain).unwrap_or_default())
    }

    /// Includes the decoded list, because a cache weighs its entries only once.
    pub(super) fn memory_bytes(&self) -> usize {
        self.stored.len() + self.plain as usize
    }
}

fn decode(stored: &[u8], plain: u32) -> Option<Arc<Owners>> {
    read_resources(&decompress(stored, plain)?).map(Arc::new)
}

pub(super) fn read_resources(bytes: &[u8]) -> Option<Owners> {
    let mut c = ByteReader::new(bytes);
    let mut owners = Owners::default();
    for text in [&mut owners.resources, &mut owners.scopes] {
        let n = c.count(usize::MAX)?;
        text.bytes.reserve_exact(c.len());
        for _ in 0..n {
            let blob = c.bytes()?;
            model::table::read_owner(blob).ok()?;
            text.push(blob);
        }
    }
    c.is_empty().then_some(owners)
}
