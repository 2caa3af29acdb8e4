//! The permissions of an identity that matches several grants: their union. Pure.
//!
//! Tokens of ours have one grant each. A JWT may fit more: a member of two teams reads the spans of both. Requests that
//! name no tenant are those of the first grant.

use std::sync::Arc;

use jiff::Timestamp;
use settings::Role;

use super::denial::Denial;
use super::policy::ActiveGrant;

const ROLES: [Role; 4] = [Role::Write, Role::Read, Role::Metrics, Role::Admin];

#[derive(Debug)]
pub(super) struct Identity {
    /// As the JWT or the certificate has it, for logs.
    pub(super) subject: String,
    /// For each of [`ROLES`], the tenants of all grants that have it.
    by_role: [Option<Arc<ActiveGrant>>; 4],
    first: Arc<ActiveGrant>,
    /// When the identity expires and must be verified again.
    until: Timestamp,
}

impl Identity {
    /// `until`: when the proof ends.
    ///
    /// Errors: there is no grant.
    pub(super) fn new(
        subject: &str,
        mut grants: Vec<Arc<ActiveGrant>>,
        until: Timestamp,
        now: Timestamp,
    ) -> Result<Self, Denial> {
        let Some(first) = grants.first().cloned() else {
            return Err(Denial::Unfit(subject.to_owned()));
        };
        grants.retain(|grant| !grant.has_ended(now));
        let ends = grants.iter().filter_map(|grant| grant.expires);
        Ok(Self {
            subject: subject.to_owned(),
            until: ends.fold(until, Timestamp::min),
            by_role: ROLES.map(|role| {
                let with_role: Vec<_> = grants.iter().filter(|grant| grant.roles.contains(&role)).collect();
                ActiveGrant::together(role, &with_role)
            }),
            first: grants.first().map_or(first, Arc::clone),
        })
    }

    pub(super) fn holds(&self, now: Timestamp) -> bool {
        now < self.until
    }

    /// The grant to judge a request by that needs one of `roles`.
    pub(super) fn grant(&self, roles: &[Role]) -> &Arc<ActiveGrant> {
        let with_role = roles.iter().find_map(|role| {
            let at = ROLES.iter().position(|known| known == role)?;
            self.by_role.get(at)?.as_ref()
        });
        with_role.unwrap_or(&self.first)
    }
}
