//! A tenant's entry in the nodes' limits while its TracingTenant is invalid, refused or gone. Pure.
//!
//! Nodes store each entry in the bucket, and any entry replaces the stored one. **Always holds:** such a tenant has its last
//! valid entry or none, so it loses neither retention nor redaction.

use crds::cluster::security::TenancyMode;
use crds::cluster::storage::Recovery;
use crds::{TracingClusterSpec, TracingTenant};
use settings::redaction::inherit;
use settings::{Limits, LimitsPatch, NodeSettings};

use super::adoption::StoredTenants;
use super::tenants::{Tenants, clamp, longest_retention, namespaced_name, wanted};
use super::{Lookups, privacy, retention_rules};

/// The limits of an accepted TracingTenant.
#[derive(Debug, Default)]
pub(super) struct Entry {
    /// `None` leaves the policy in the bucket in effect.
    pub(super) patch: Option<LimitsPatch>,
    /// Describes values that were clamped to the cluster's bounds.
    pub(super) note: Option<String>,
    /// Why the spec is not in effect.
    pub(super) problem: Option<String>,
    /// The rules of redaction are not known, so no span may be stored.
    pub(super) is_suspended: bool,
}

/// The entry that a TracingTenant asks for, or else `former`, the one in the nodes' settings.
pub(super) fn entry(
    tenant: &TracingTenant,
    spec: &TracingClusterSpec,
    defaults: &Limits,
    former: Option<&LimitsPatch>,
) -> Entry {
    let rules = privacy::in_settings(&privacy::valid_rules(tenant));
    let lacks_rules = rules.is_empty() && !tenant.spec.limits.redact.is_empty();
    let written = wanted(tenant, defaults, spec).and_then(|(mut patch, note)| {
        patch.redact = (!rules.is_empty()).then(|| rules.clone());
        if retention_rules::problem(&tenant.spec.retention).is_some()
            && let Some(erased) = former.and_then(|former| former.erase.as_ref())
        {
            let own = patch.erase.get_or_insert_default();
            *own = settings::retention_rules::inherit_erase(erased, own);
        }
        let of_rules = privacy::tenant_rule_problem(tenant, &tenant.spec.limits.redact).filter(|_| lacks_rules);
        let found = privacy::policy_slip(tenant)
            .or(of_rules)
            .map(|problem| problem.to_string());
        found.or_else(|| problem(&patch)).map_or(Ok((Some(patch), note)), Err)
    });
    let cause = match written {
        Ok((patch, note)) => {
            return Entry {
                patch,
                note,
                ..Entry::default()
            };
        }
        Err(cause) => cause,
    };
    let former = former.filter(|former| problem(former).is_none());
    // A new rule applies although the rest of its spec does not.
    let extended = former.map(|former| LimitsPatch {
        redact: Some(inherit(former.redact.as_deref().unwrap_or_default(), &rules)).filter(|rules| !rules.is_empty()),
        ..former.clone()
    });
    let extended = extended.filter(|patch| problem(patch).is_none());
    let is_suspended = lacks_rules || extended.is_none();
    let effect = match is_suspended {
        true => "its spans are refused",
        false => "its former limits apply",
    };
    Entry {
        patch: extended.or_else(|| former.cloned()),
        note: None,
        problem: Some(format!("{cause}; until that is corrected, {effect}")),
        is_suspended,
    }
}

/// Why nodes would refuse their settings with this entry, in terms of the TracingTenant.
pub(super) fn problem(patch: &LimitsPatch) -> Option<String> {
    let mut settings = NodeSettings::default();
    settings.limits.defaults = Limits::default().patched(patch);
    settings.limits.redact_key_file = Some("key".into());
    let (field, message) = privacy::first_problem(&settings, "limits.defaults.")?;
    let field = match field.as_str() {
        "archive_age_max" => "retention.archive.maxAge",
        "archive_bytes_max" => "retention.archive.maxBytes",
        other if other.starts_with("saved_queries") => &other.replacen("saved_queries", "limits.savedQueries", 1),
        "ingest_rate" => "limits.ingestBytesPerSecond",
        "ingest_burst" => "limits.ingestBurstBytes",
        "trace_bytes_max" => "limits.maxTraceBytes",
        "search_range_max" => "limits.maxSearchRange",
        "retention_bytes_max" => "retention.maxBytes",
        other if other.starts_with("sampling_strategies") => "limits.samplingStrategies",
        other if other.starts_with("sampling") => "limits.sampling",
        other => return Some(format!("{other}: {message}")),
    };
    Some(format!("spec.{field}: {message}"))
}

/// Adds the entries of tenants without a valid, accepted TracingTenant, and the holders that a recovery needs.
pub(crate) fn carry_over(tenants: &mut Tenants, spec: &TracingClusterSpec, lookups: &Lookups) {
    // Only a leader with a quorum stores entries, and the ConfigMap may have the only copy until then.
    let is_stored = lookups.has_synced_limits && matches!(lookups.stored_tenants, StoredTenants::Known(_));
    for (id, former) in &lookups.former_limits.tenants {
        let is_empty = matches!(&lookups.stored_tenants, StoredTenants::Known(stored) if !stored.contains_key(id));
        // The bucket lacks `erase` and the rate limits, but an entry also admits its tenant where only named ones are.
        let is_useful = spec.auth.tenancy.mode == TenancyMode::Open && !is_empty;
        if !tenants.patches.contains_key(id) && (is_useful || !is_stored) && problem(former).is_none() {
            tenants.patches.insert(id.clone(), former.clone());
        }
    }
    if spec.storage.recovery == Recovery::Automatic {
        let holders = tenants
            .active()
            .map(|verdict| (verdict.tenant_id.clone(), namespaced_name(verdict)));
        tenants.holders = holders.collect();
    }
    // Former entries are bound by today's ceilings, or a team could escape them with an invalid spec.
    for patch in tenants.patches.values_mut() {
        clamp(patch, &tenants.defaults, spec);
        if let Some(longest) = longest_retention(spec) {
            patch.retention = patch.retention.map(|retention| retention.min(longest));
        }
    }
}
