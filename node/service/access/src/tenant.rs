//! Multi-tenancy: the header `X-Scope-OrgID`, checked once, and the cap on unconfigured tenants.
//!
//! Owns [`Tenancy`]. Invariant: a [`TenantId`] that leaves this module is valid; with multitenancy off the header is
//! ignored, unless a sender names a tenant whose rules would not apply. Reads may name several tenants (`a|b`), writes exactly one. Stored spans give a tenant no right to write
//! unless `tenancy.tenants_auto` is on.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::HeaderMap;
use model::{InvalidTenant, TenantId};
use parking_lot::RwLock;
use settings::{LimitSettings, NodeSettings};

use crate::denial::{NO_MULTITENANCY_TEXT, unavailable};
use api_error::{ApiError, Kind};

/// The header that names the tenant, over HTTP and as gRPC metadata.
pub const TENANT_HEADER: &str = "x-scope-orgid";

/// Tenants that one federated read may name.
const FEDERATED_MAX: usize = 64;

/// Resolves the tenants of requests and tracks which tenants exist.
#[derive(Debug)]
pub struct Tenancy {
    multitenancy: bool,
    single: TenantId,
    /// The tenants other than `single` that have written rules of `redact`, or are suspended.
    protected: RwLock<HashSet<String>>,
    auto: bool,
    auto_max: usize,
    /// Tenants that the settings name; they are always admitted.
    configured: RwLock<HashSet<TenantId>>,
    /// Tenants that their first write has created, here or at another node. None is added here beyond `auto_max`.
    created: RwLock<HashMap<TenantId, Activity>>,
}

#[derive(Debug, Default)]
struct Activity {
    /// Whether a write was admitted since the last [`Tenancy::reconcile`].
    has_written: AtomicBool,
    /// When the tenant last had spans or a write, on the monotonic clock.
    last_seen: Duration,
}

impl Tenancy {
    pub fn is_multitenant(&self) -> bool {
        self.multitenancy
    }

    pub fn new(settings: &NodeSettings) -> Self {
        Self {
            multitenancy: settings.tenancy.multitenancy_enabled,
            single: TenantId::single(),
            protected: RwLock::new(protected(&settings.limits)),
            auto: settings.tenancy.tenants_auto,
            auto_max: usize::try_from(settings.tenancy.tenants_auto_max).unwrap_or(usize::MAX),
            configured: RwLock::new(configured(&settings.limits)),
            created: RwLock::default(),
        }
    }

    /// Replaces the configured tenants after a reload.
    pub fn configure(&self, limits: &LimitSettings) {
        *self.configured.write() = configured(limits);
        *self.protected.write() = protected(limits);
    }

    /// The tenant of everything without multitenancy.
    pub(crate) fn single(&self) -> &TenantId {
        &self.single
    }

    /// Whether the tenant has rules that this node cannot apply, because it runs without multitenancy.
    pub(crate) fn lacks_rules_of(&self, tenant: &str) -> bool {
        !self.multitenancy && self.protected.read().contains(tenant)
    }

    /// Refuses a write whose header names a tenant of [`Tenancy::lacks_rules_of`].
    pub(crate) fn check_ignored_header(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let lines = headers
            .get_all(TENANT_HEADER)
            .iter()
            .filter_map(|line| line.to_str().ok());
        let mut names = lines.flat_map(|line| line.split([',', '|']));
        match !self.multitenancy && names.any(|name| self.lacks_rules_of(name.trim())) {
            true => Err(unavailable(NO_MULTITENANCY_TEXT)),
            false => Ok(()),
        }
    }

    pub fn creates_tenants(&self) -> bool {
        self.auto
    }

    /// Whether the tenant is configured or counts against the cap.
    pub fn knows(&self, tenant: &TenantId) -> bool {
        self.configured.read().contains(tenant) || self.created.read().contains_key(tenant)
    }

    /// Counts the unconfigured tenants among `stored` against the cap, and releases the places of those that have had
    /// neither spans nor a write for `idle_max`. `now` is monotonic.
    pub fn reconcile(&self, stored: &BTreeSet<TenantId>, now: Duration, idle_max: Duration) {
        if !self.auto {
            return;
        }
        let configured = self.configured.read();
        let mut created = self.created.write();
        for tenant in stored {
            created.entry(tenant.clone()).or_default().last_seen = now;
        }
        created.retain(|tenant, activity| {
            if std::mem::take(activity.has_written.get_mut()) {
                activity.last_seen = now;
            }
            !configured.contains(tenant) && now < activity.last_seen + idle_max
        });
    }

    /// The one tenant a write is for.
    pub fn of_write(&self, headers: &HeaderMap) -> Result<TenantId, ApiError> {
        if !self.multitenancy {
            return Ok(self.single.clone());
        }
        parse(header(headers)?)
    }

    /// The raw tenant header. `None` if it is absent or empty, or if multitenancy is off.
    pub fn named<'h>(&self, headers: &'h HeaderMap) -> Result<Option<&'h str>, ApiError> {
        if !self.multitenancy {
            return Ok(None);
        }
        Ok(header_value(headers)?.filter(|name| !name.is_empty()))
    }

    /// The tenants of a read, sorted and deduplicated; never empty.
    pub fn of_read(&self, headers: &HeaderMap) -> Result<Arc<[TenantId]>, ApiError> {
        if !self.multitenancy {
            return Ok(Arc::from([TenantId::single()]));
        }
        let mut tenants = header(headers)?
            .split('|')
            .map(TenantId::new)
            .collect::<Result<Vec<_>, _>>()
            .map_err(refuse)?;
        tenants.sort();
        tenants.dedup();
        if tenants.len() > FEDERATED_MAX {
            return Err(ApiError::new(
                Kind::Rejected,
                format!("more than {FEDERATED_MAX} tenants in one query"),
            ));
        }
        Ok(tenants.into())
    }

    /// Admits a write of a tenant that is configured, already known, or may be created.
    pub fn admit(&self, tenant: &TenantId) -> Result<(), ApiError> {
        if !self.multitenancy || self.configured.read().contains(tenant) {
            return Ok(());
        }
        if let Some(activity) = self.created.read().get(tenant) {
            activity.has_written.store(true, Ordering::Relaxed);
            return Ok(());
        }
        if !self.auto {
            let message = format!("limits.tenants does not name tenant {tenant}, and tenancy.tenants_auto is false");
            return Err(ApiError::new(Kind::Forbidden, message));
        }
        let mut created = self.created.write();
        if created.len() >= self.auto_max && !created.contains_key(tenant) {
            let message = format!(
                "limits.tenants does not name tenant {tenant}, and the maximum of automatically created tenants is \
                 reached; tenancy.tenants_auto_max is {}",
                self.auto_max
            );
            return Err(ApiError::new(Kind::Forbidden, message));
        }
        *created.entry(tenant.clone()).or_default().has_written.get_mut() = true;
        Ok(())
    }
}

fn configured(limits: &LimitSettings) -> HashSet<TenantId> {
    limits
        .tenants
        .keys()
        .filter_map(|name| TenantId::new(name).ok())
        .collect()
}

fn protected(limits: &LimitSettings) -> HashSet<String> {
    let own = limits.tenants.iter();
    let with_rules = own.filter(|(_, own)| own.redact.as_ref().is_some_and(|rules| !rules.is_empty()));
    let names = with_rules.map(|(name, _)| name).chain(&limits.suspended_tenants);
    names.filter(|name| *name != TenantId::SINGLE).cloned().collect()
}

/// The header's value. If the header is repeated, or holds comma-separated values, all values must be equal: some
/// versions of Grafana's data source repeat it.
fn header_value(headers: &HeaderMap) -> Result<Option<&str>, ApiError> {
    let mut name = None;
    for line in headers.get_all(TENANT_HEADER) {
        let line = line
            .to_str()
            .map_err(|_| ApiError::new(Kind::Unauthenticated, "X-Scope-OrgID is not plain text"))?;
        for value in line.split(',').map(str::trim) {
            if name.is_some_and(|name| name != value) {
                let message = "several X-Scope-OrgID headers that differ";
                return Err(ApiError::new(Kind::Unauthenticated, message));
            }
            name = Some(value);
        }
    }
    Ok(name)
}

fn header(headers: &HeaderMap) -> Result<&str, ApiError> {
    header_value(headers)?.ok_or_else(|| refuse(InvalidTenant::Empty))
}

/// Parses one tenant name.
pub fn parse(name: &str) -> Result<TenantId, ApiError> {
    TenantId::new(name).map_err(refuse)
}

/// Every invalid header gets 401, like a missing header; only the message differs.
fn refuse(error: InvalidTenant) -> ApiError {
    ApiError::new(Kind::Unauthenticated, error.to_string())
}

#[cfg(test)]
mod tests;
