//! Deserializes YAML into settings, checking only keys and value types.
//!
//! The YAML reader stops at the first error. To report more than one, an invalid file is read again for each of its sections,
//! skipping all others. **Always holds:** at most one problem per section is reported, the first, with the parser's message; the
//! work is bounded by [`SECTIONS_MAX`] and [`READ_AGAIN_BYTES_MAX`].

use std::fmt;

use serde::Deserialize as _;
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, Visitor};

use crate::NodeSettings;
use crate::problem::Problem;

/// Most sections of an invalid file that are checked.
const SECTIONS_MAX: usize = 32;
/// Larger texts report their first problem only: a running node reads its file every few seconds, and parsing
/// thousands of tenants thirty times would delay it.
const READ_AGAIN_BYTES_MAX: usize = 1 << 20;

pub(crate) fn read(text: &str) -> Result<NodeSettings, Vec<Problem>> {
    let first = match read_part(text, None, &mut Vec::new()) {
        Ok(settings) => return with_emptied_fields(text, settings),
        Err(problem) => problem,
    };
    if text.len() > READ_AGAIN_BYTES_MAX {
        return Err(vec![first]);
    }
    let mut seen = Vec::new();
    // This pass only collects the keys; its error would repeat the first problem.
    let _ = read_part(text, Some(""), &mut seen);
    let mut problems = vec![first];
    for section in &seen {
        if let Err(problem) = read_part(text, Some(section), &mut Vec::new())
            // A syntax error stops every pass at the same place, regardless of the section.
            && problems.iter().all(|known| known.message != problem.message)
        {
            problems.push(problem);
        }
    }
    Err(problems)
}

fn with_emptied_fields(text: &str, mut settings: NodeSettings) -> Result<NodeSettings, Vec<Problem>> {
    if let Some(access) = settings.access.as_mut().filter(|access| !access.grants.is_empty()) {
        let field = "access.grants".to_owned();
        crate::access::slips::mark_emptied(text, &mut access.grants)
            .map_err(|message| vec![Problem { field, message }])?;
    }
    Ok(settings)
}

fn read_part(text: &str, only: Option<&str>, seen: &mut Vec<String>) -> Result<NodeSettings, Problem> {
    let part = Part { only, seen };
    let mut field = String::new();
    let read = serde_saphyr::with_deserializer_from_str_with_options(text, crate::yaml::options(), |yaml| {
        let mut track = serde_path_to_error::Track::new();
        let read = part.deserialize(serde_path_to_error::Deserializer::new(yaml, &mut track));
        field = track.path().to_string();
        read
    });
    // An empty path prints as "." or "?"; an unknown section has an empty path.
    if field == "." || field == "?" {
        only.unwrap_or_default().clone_into(&mut field);
    }
    read.map_err(|error| Problem {
        message: crate::hints::explained(&field, &error.to_string()),
        field,
    })
}

/// The settings in a file, or those of one section of it.
struct Part<'a> {
    only: Option<&'a str>,
    /// The sections found, in their order.
    seen: &'a mut Vec<String>,
}

impl<'de> DeserializeSeed<'de> for Part<'_> {
    type Value = NodeSettings;

    fn deserialize<D: Deserializer<'de>>(self, yaml: D) -> Result<NodeSettings, D::Error> {
        match self.only {
            None => Option::<NodeSettings>::deserialize(yaml).map(Option::unwrap_or_default),
            Some(_) => yaml.deserialize_map(self),
        }
    }
}

impl<'de> Visitor<'de> for Part<'_> {
    type Value = NodeSettings;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sections")
    }

    fn visit_map<A: MapAccess<'de>>(self, sections: A) -> Result<NodeSettings, A::Error> {
        NodeSettings::deserialize(MapAccessDeserializer::new(Filtered { part: self, sections }))
    }
}

/// A map that skips all keys but one.
struct Filtered<'a, A> {
    part: Part<'a>,
    sections: A,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Filtered<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        while let Some(section) = self.sections.next_key::<String>()? {
            if self.part.only == Some(section.as_str()) {
                return seed.deserialize(StrDeserializer::<A::Error>::new(&section)).map(Some);
            }
            self.sections.next_value::<IgnoredAny>()?;
            if self.part.seen.len() == SECTIONS_MAX {
                return Err(A::Error::custom(format!("more than {SECTIONS_MAX} sections")));
            }
            self.part.seen.push(section);
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.sections.next_value_seed(seed)
    }
}
