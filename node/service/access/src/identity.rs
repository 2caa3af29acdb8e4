//! The permissions of an identity that matches several grants: their union. Pure.
//!
//! A static token has exactly one grant. A JWT may match several: a member of two teams reads the spans of both. A
//! request that names no tenant gets the tenant of the first grant.

use std::sync::Arc;

use jiff::Timestamp;
use settings::Role;

use super::denial::Denial;
use super::policy::ActiveGrant;

const ROLES: [Role; 5] = [Role::Write, Role::Read, Role::Metrics, Role::Admin, Role::Save];

#[derive(Debug)]
pub(super) struct Identity {
    /// The subject of the JWT or certificate, for logs.
    pub(super) subject: String,
    /// A JWT's verified address or its user name, which people know better than its subject.
    pub(super) user_name: Option<String>,
    /// Whether grants by `email` were skipped because the JWT has no `email_verified`.
    pub(super) has_untrusted_email: bool,
    /// For each of [`ROLES`], the union of all grants with that role.
    by_role: [Option<Arc<ActiveGrant>>; 5],
    first: Arc<ActiveGrant>,
    /// When the identity expires and must be verified again.
    until: Timestamp,
}

impl Identity {
    /// `until` is the expiry of the credential.
    ///
    /// Errors: `grants` is empty.
    pub(super) fn new(
        subject: &str,
        mut grants: Vec<Arc<ActiveGrant>>,
        until: Timestamp,
        now: Timestamp,
    ) -> Result<Self, Denial> {
        let Some(first) = grants.first().cloned() else {
            return Err(Denial::NoMatchingGrant(subject.to_owned()));
        };
        grants.retain(|grant| !grant.has_expired(now));
        let ends = grants.iter().filter_map(|grant| grant.expires);
        Ok(Self {
            subject: subject.to_owned(),
            user_name: None,
            has_untrusted_email: false,
            until: ends.fold(until, Timestamp::min),
            by_role: ROLES.map(|role| {
                let with_role: Vec<_> = grants.iter().filter(|grant| grant.roles.contains(&role)).collect();
                ActiveGrant::union(role, &with_role)
            }),
            first: grants.first().map_or(first, Arc::clone),
        })
    }

    pub(super) fn is_valid(&self, now: Timestamp) -> bool {
        now < self.until
    }

    /// The grant that authorizes a request which needs one of `roles`.
    pub(super) fn grant(&self, roles: &[Role]) -> &Arc<ActiveGrant> {
        let with_role = roles.iter().find_map(|role| {
            let at = ROLES.iter().position(|known| known == role)?;
            self.by_role.get(at)?.as_ref()
        });
        with_role.unwrap_or(&self.first)
    }
}
