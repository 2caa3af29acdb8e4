//! Reads a block's sections from its Parquet footer, for tools that have only the object.
//!
//! Queries never read the footer, because the catalog records where sections lie. Catalog rebuild and fsck do.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use model::TenantId;
use parquet::file::metadata::ParquetMetaDataReader;

use crate::error::{Error, Result};
use crate::format::{FOOTER_KEY, VERSION};
use crate::reader::SectionLocation;

/// A section as the footer lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedSection {
    pub tenant: TenantId,
    pub row_groups: Range<u32>,
    /// The location of the section's index and filters.
    pub location: SectionLocation,
}

/// The sections that the footer of a complete object lists, in order. Their row groups are checked to be consecutive
/// and their ranges to lie inside the object; their contents are checked when they are opened.
///
/// Errors: [`Error::Corrupt`] if the object is not a Vivace block or is truncated; [`Error::TooNew`].
pub fn sections(object: &Arc<str>, bytes: &Bytes) -> Result<Vec<NamedSection>> {
    let bad = |what| Error::corrupt(object, 0, what);
    let footer = ParquetMetaDataReader::new().parse_and_finish(bytes);
    let footer = footer.map_err(|_| bad("parquet footer"))?;
    let pairs = footer.file_metadata().key_value_metadata();
    let text = pairs
        .and_then(|pairs| pairs.iter().find(|pair| pair.key == FOOTER_KEY))
        .and_then(|pair| pair.value.as_deref())
        .ok_or(bad("names of sections"))?;
    let mut lines = text.split('\n');
    let version: u16 = lines
        .next()
        .and_then(|version| version.parse().ok())
        .ok_or(bad("format version"))?;
    if version > VERSION {
        return Err(Error::TooNew {
            object: Arc::clone(object),
            found: version,
            known: VERSION,
        });
    }
    let sections: Option<Vec<NamedSection>> = lines.map(section).collect();
    let sections = sections.ok_or(bad("names of sections"))?;
    let mut group = 0;
    for section in &sections {
        let NamedSection {
            row_groups, location, ..
        } = section;
        let lies_inside = |range: &Range<u64>| range.start <= range.end && range.end <= bytes.len() as u64;
        let follows = row_groups.start == group && row_groups.start <= row_groups.end;
        if !follows || !lies_inside(&location.index) || !lies_inside(&location.bloom) {
            return Err(bad("names of sections"));
        }
        group = row_groups.end;
    }
    if group as usize == footer.num_row_groups() {
        Ok(sections)
    } else {
        Err(bad("names of sections"))
    }
}

fn section(line: &str) -> Option<NamedSection> {
    let mut words = line.split(' ');
    let tenant = TenantId::new(words.next()?).ok()?;
    let row_groups = words.next()?.parse().ok()?..words.next()?.parse().ok()?;
    let mut range = || Some(words.next()?.parse().ok()?..words.next()?.parse().ok()?);
    let location = SectionLocation {
        index: range()?,
        bloom: range()?,
    };
    words.next().is_none().then_some(NamedSection {
        tenant,
        row_groups,
        location,
    })
}
