//! Translation of one source's resource and scope ids to those of a table into which its spans are copied.

use hashbrown::HashMap;

use super::{SpanTable, read_owner};
use crate::proto::Malformed;

/// Interns each resource and scope of one source once. Interning them for every span would cost their size times the spans.
#[derive(Debug, Default)]
pub struct OwnerIds {
    resources: HashMap<u32, u32>,
    scopes: HashMap<u32, u32>,
}

impl OwnerIds {
    /// The id in `table` of the source's resource `id`, whose stored form is `blob`.
    ///
    /// Errors: the blob is malformed.
    pub fn resource(&mut self, id: u32, blob: &[u8], table: &mut SpanTable) -> Result<u32, Malformed> {
        translate(&mut self.resources, id, blob, |message, url| {
            table.intern_resource(message, url)
        })
    }

    /// Like [`OwnerIds::resource`], for an instrumentation scope.
    pub fn scope(&mut self, id: u32, blob: &[u8], table: &mut SpanTable) -> Result<u32, Malformed> {
        translate(&mut self.scopes, id, blob, |message, url| {
            table.intern_scope(message, url)
        })
    }
}

fn translate(
    known: &mut HashMap<u32, u32>,
    id: u32,
    blob: &[u8],
    intern: impl FnOnce(Option<&[u8]>, &[u8]) -> u32,
) -> Result<u32, Malformed> {
    if let Some(translated) = known.get(&id) {
        return Ok(*translated);
    }
    let (message, schema_url) = read_owner(blob)?;
    let translated = intern(message, schema_url);
    known.insert(id, translated);
    Ok(translated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_resource_is_not_read_again() {
        let mut source = SpanTable::new();
        let id = source.intern_resource(Some(b"resource"), b"url");
        let mut table = SpanTable::new();
        table.intern_resource(None, b"");
        let mut ids = OwnerIds::default();

        assert_eq!(ids.resource(id, source.resources().get(id), &mut table), Ok(1));
        assert_eq!(table.resources().get(1), source.resources().get(id));
        assert_eq!(ids.resource(id, b"", &mut table), Ok(1));
        assert!(ids.scope(id, b"", &mut table).is_err());
    }
}
