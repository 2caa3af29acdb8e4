//! Slips in a grant that would widen it: a limiting field without a value, and a misspelt `{claim.NAME}`.
//!
//! Elsewhere a key without a value means its default, which here is "no limit". Such a file is not
//! refused: the grant loses the roles that the field was to limit. The field holds [`NO_VALUE`], which survives printing.

use jiff::Timestamp;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

use super::{Grant, Role};

/// The content of a field that is written without a value.
pub const NO_VALUE: &str = "(no value)";

/// A field that cannot limit its grant as it was meant to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slip {
    pub field: &'static str,
    pub problem: &'static str,
    /// The role that the grant loses; `None` for all.
    pub role: Option<Role>,
}

/// Whether a key is present without a value.
#[derive(Default)]
struct IsNull(bool);

impl<'de> Deserialize<'de> for IsNull {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(Option::<IgnoredAny>::deserialize(deserializer)?.is_none()))
    }
}

/// Any mapping on the way from the file to a grant's `jwt`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Written {
    access: Option<Box<Written>>,
    grants: Vec<Written>,
    jwt: Option<Box<Written>>,
    spans: IsNull,
    hide: IsNull,
    resource: IsNull,
    expires: IsNull,
    subject: IsNull,
    claims: IsNull,
}

/// Marks the fields of `grants` that have no value in the `text` from which they were read.
pub(crate) fn mark_emptied(text: &str, grants: &mut [Grant]) -> Result<(), String> {
    let file: Written = crate::yaml::from_str(text)?;
    let (text, pair) = (|| NO_VALUE.to_owned(), || (NO_VALUE.to_owned(), NO_VALUE.to_owned()));
    for (grant, written) in grants.iter_mut().zip(file.access.unwrap_or_default().grants) {
        if grant.roles.contains(&Role::Read) {
            grant.spans = grant.spans.take().or(written.spans.0.then(text));
            grant.hide.extend(written.hide.0.then(text));
        }
        if grant.roles.contains(&Role::Write) {
            grant.resource.extend(written.resource.0.then(pair));
        }
        grant.expires = grant.expires.or(written.expires.0.then_some(Timestamp::UNIX_EPOCH));
        if let Some((jwt, written)) = grant.jwt.as_mut().zip(written.jwt) {
            jwt.subject = jwt.subject.take().or(written.subject.0.then(text));
            jwt.claims.extend(written.claims.0.then(pair));
        }
    }
    Ok(())
}

/// Whether a settings file has the section's name and nothing below it.
pub fn is_emptied(text: &str) -> bool {
    #[derive(Deserialize)]
    struct File {
        #[serde(default)]
        access: IsNull,
    }
    crate::yaml::from_str::<File>(text).is_ok_and(|file| file.access.0)
}

/// Whether a text has `{Claim.a}`, `{claims.a}` or `{ claim.a }`, which would be taken literally.
fn misspells_claim(text: &str) -> bool {
    text.split('{').skip(1).any(|rest| {
        let word = rest.trim_start().get(..5);
        word.is_some_and(|word| word.eq_ignore_ascii_case("claim")) && !rest.starts_with(super::CLAIM_PREFIX)
    })
}

impl Grant {
    pub fn slips(&self) -> impl Iterator<Item = Slip> {
        const EMPTY: &str = "has no value";
        const CLAIM: &str = "has a claim that is not spelt {claim.NAME}";
        let is_empty = |text: &String| text == NO_VALUE || text.trim().is_empty();
        let (read, write, jwt) = (Some(Role::Read), Some(Role::Write), self.jwt.as_ref());
        let checks = [
            ("spans", EMPTY, read, self.spans.iter().any(is_empty)),
            ("spans", CLAIM, read, self.spans.as_deref().is_some_and(misspells_claim)),
            ("hide", EMPTY, read, self.hide.iter().any(is_empty)),
            ("resource", EMPTY, write, self.resource.values().any(is_empty)),
            (
                "resource",
                CLAIM,
                write,
                self.resource.values().any(|value| misspells_claim(value)),
            ),
            ("expires", EMPTY, None, self.expires == Some(Timestamp::UNIX_EPOCH)),
            (
                "jwt.subject",
                EMPTY,
                None,
                jwt.is_some_and(|jwt| jwt.subject.iter().any(is_empty)),
            ),
            (
                "jwt.claims",
                EMPTY,
                None,
                jwt.is_some_and(|jwt| jwt.claims.contains_key(NO_VALUE)),
            ),
        ];
        checks
            .into_iter()
            .filter_map(|(field, problem, role, holds)| holds.then_some(Slip { field, problem, role }))
    }

    /// `roles` without those that a [`Slip`] takes away.
    pub fn roles_in_effect(&self) -> Vec<Role> {
        let is_lost = |role: &Role| self.slips().any(|slip| slip.role.is_none_or(|lost| lost == *role));
        self.roles.iter().copied().filter(|role| !is_lost(role)).collect()
    }
}
