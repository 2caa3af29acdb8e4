//! The limits that protect stored spans, and how they outlive a slip in the settings.
//!
//! A cluster stores the last [`Policy`] of the defaults and of each tenant. The settings replace a stored field, unless
//! they leave it *unstated*: the tenant has no entry, or a name stands without a value ([`EmptyLimitNames`]).
//!
//! Invariant: where a field is unstated, the limits in effect delete no sooner and redact no less than both the stored
//! policy and the settings, and an unfinished erasure counts as lost. Out of scope: storing policies (`datastore::storage::policies`).

use std::collections::{BTreeMap, BTreeSet};

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::classification::Classification;
use crate::redaction::inherit;
use crate::sampling::IngestSampling;
use crate::{ByteSize, LimitSettings, Limits, LimitsPatch, Period, RedactRule};

/// A tenant's id, or `None` for the defaults.
pub type Scope = Option<String>;
pub type Policies = BTreeMap<Scope, Policy>;

/// The retention of a scope whose stored policy cannot be read.
pub const FOREVER: Period = Period::days(36_500);

/// The fields that a scope sets itself. Queries are left out, because they may spell a secret.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    pub retention: Option<Period>,
    pub retention_bytes_max: Option<ByteSize>,
    pub thin_after: Option<Period>,
    pub has_keep: bool,
    pub keep_percent: Option<f64>,
    pub redact: Vec<RedactRule>,
    /// Whether spans that `erase` matches may still be stored.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_erasing: bool,
    /// Whether the scope has its own `classification`, on which the matches of `keep` and `erase` may depend.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_classification: bool,
    /// A tenant's own `sampling`, without which it would be sampled as the defaults say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sampling: Option<IngestSampling>,
    /// From `limits.tenant_holders`. An entry of the tenant without a holder ends the stored one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
}

impl Policy {
    fn written(limits: &LimitSettings, scope: &Scope) -> Self {
        let Some(tenant) = scope else {
            // Without a budget or `thin_after` in the defaults less is deleted, so neither is stored.
            let own = &limits.defaults;
            return Self {
                retention: Some(own.retention).filter(|kept| *kept > Limits::default().retention),
                has_keep: !own.keep.is_empty(),
                keep_percent: own.keep_percent.filter(|percent| *percent > 0.0),
                redact: own.redact.clone(),
                is_erasing: !own.erase.is_empty(),
                has_classification: own.classification != Classification::default(),
                ..Self::default()
            };
        };
        limits.tenants.get(tenant).map_or_else(Self::default, |own| Self {
            retention: own.retention,
            retention_bytes_max: own.retention_bytes_max.flatten(),
            thin_after: own.thin_after.flatten(),
            has_keep: own.keep.as_ref().is_some_and(|keep| !keep.is_empty()),
            keep_percent: own.keep_percent.flatten(),
            redact: own.redact.clone().unwrap_or_default(),
            is_erasing: own.erase.as_ref().is_some_and(|erase| !erase.is_empty()),
            has_classification: own.classification.is_some(),
            sampling: own.sampling.clone(),
            holder: None,
        })
    }

    /// This policy with the fields of `stored` that are unstated.
    fn or_stored(mut self, stored: &Self, is_unstated: impl Fn(&str) -> bool) -> Self {
        macro_rules! take {
            ($($field:ident: $name:literal),*) => {$(
                if is_unstated($name) {
                    self.$field.clone_from(&stored.$field);
                }
            )*};
        }
        take!(
            retention: "retention", retention_bytes_max: "retention_bytes_max", thin_after: "thin_after", has_keep: "keep",
            keep_percent: "keep_percent", redact: "redact", is_erasing: "erase", has_classification: "classification",
            sampling: "sampling", holder: "holder"
        );
        self
    }

    /// Adds to `patch` the fields that protect more than `base` does.
    fn strengthen(&self, base: &Limits, patch: &mut LimitsPatch) {
        if self.retention > Some(base.retention) {
            patch.retention = self.retention;
        }
        if base.retention_bytes_max.is_some() && self.retention_bytes_max > base.retention_bytes_max {
            patch.retention_bytes_max = Some(self.retention_bytes_max);
        }
        if base.thin_after.is_some() && (self.has_keep || self.thin_after > base.thin_after) {
            patch.thin_after = Some(self.thin_after.filter(|_| !self.has_keep));
        }
        if base.says_what_stays() && self.keep_percent > Some(base.sample_percent()) {
            patch.keep_percent = Some(self.keep_percent);
        }
        if let Some(own) = self
            .sampling
            .as_ref()
            .filter(|own| base.sampling.may_keep_less_than(own))
        {
            patch.sampling = Some(own.or_more(&base.sampling));
        }
        if self.redact.iter().any(|rule| !base.redact.contains(rule)) {
            patch.redact = Some(inherit(&base.redact, &self.redact));
        }
    }
}

impl LimitSettings {
    /// Ends all deletion by age, size and thinning in a scope. The defaults' scope has every tenant.
    pub fn keep_everything(&mut self, scope: &Scope) {
        let keep = |own: &mut LimitsPatch| {
            (own.retention, own.retention_bytes_max, own.thin_after) = (Some(FOREVER), Some(None), Some(None));
        };
        // The cluster's budget would take any tenant's blocks.
        self.retention_bytes_max = None;
        match scope {
            Some(tenant) => keep(self.tenants.entry(tenant.clone()).or_default()),
            None => {
                let mut patch = LimitsPatch::default();
                keep(&mut patch);
                self.defaults = self.defaults.patched(&patch);
                self.tenants.values_mut().for_each(keep);
            }
        }
    }
}

/// The names below `limits` that a settings file has without a value, which [`LimitSettings`] cannot tell from absent ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EmptyLimitNames(BTreeMap<Scope, Option<BTreeSet<String>>>);

impl EmptyLimitNames {
    /// Reads valid settings. In a text without any setting, the defaults count as emptied.
    pub fn of(text: &str) -> Self {
        type Fields = Option<BTreeMap<String, Option<IgnoredAny>>>;
        #[derive(Deserialize)]
        struct File {
            #[serde(default = "absent_limits")]
            limits: Option<Sections>,
        }
        #[derive(Default, Deserialize)]
        struct Sections {
            #[serde(default = "absent_fields")]
            defaults: Fields,
            tenants: Option<BTreeMap<String, Fields>>,
        }
        fn absent_fields() -> Fields {
            Some(BTreeMap::new())
        }
        fn absent_limits() -> Option<Sections> {
            Some(Sections {
                defaults: absent_fields(),
                tenants: None,
            })
        }
        let file = crate::yaml::from_str::<Option<File>>(text).ok().flatten();
        let Sections { defaults, tenants } = file.and_then(|file| file.limits).unwrap_or_default();
        let tenants = tenants
            .into_iter()
            .flatten()
            .map(|(tenant, fields)| (Some(tenant), fields));
        let emptied = tenants.chain([(None, defaults)]).filter_map(|(scope, fields)| {
            let Some(mut fields) = fields else {
                return Some((scope, None));
            };
            fields.retain(|_, value| value.is_none());
            (!fields.is_empty()).then(|| (scope, Some(fields.into_keys().collect())))
        });
        Self(emptied.collect())
    }
}

/// The section `limits` as it is written.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WrittenLimits {
    pub limits: LimitSettings,
    pub emptied: EmptyLimitNames,
}

impl WrittenLimits {
    fn is_unstated(&self, scope: &Scope, field: &str) -> bool {
        let emptied = self.emptied.0.get(scope);
        scope
            .as_ref()
            .is_some_and(|tenant| !self.limits.tenants.contains_key(tenant))
            || emptied.is_some_and(|fields| fields.as_ref().is_none_or(|fields| fields.contains(field)))
    }

    /// Whether no field of the scope is unstated, so that the settings replace all of a stored policy.
    pub fn states(&self, scope: &Scope) -> bool {
        let has_entry = scope
            .as_ref()
            .is_none_or(|tenant| self.limits.tenants.contains_key(tenant));
        has_entry && !self.emptied.0.contains_key(scope)
    }

    /// The policies that succeed `stored`, without empty ones. `is_erased` tells whether a scope's written `erase` is done.
    pub fn policies(&self, stored: &Policies, is_erased: impl Fn(&Scope) -> bool) -> Policies {
        let holders = &self.limits.tenant_holders;
        let tenants = self.limits.tenants.keys().chain(holders.keys()).cloned().map(Some);
        let scopes: BTreeSet<Scope> = tenants.chain([None]).chain(stored.keys().cloned()).collect();
        let policies = scopes.into_iter().filter_map(|scope| {
            let mut policy = Policy::written(&self.limits, &scope);
            policy.is_erasing = policy.is_erasing && !is_erased(&scope);
            if let Some(stored) = stored.get(&scope) {
                policy = policy.or_stored(stored, |field| self.is_unstated(&scope, field));
            }
            if let Some(holder) = scope.as_ref().and_then(|tenant| holders.get(tenant)) {
                policy.holder = Some(holder.clone());
            }
            (policy != Policy::default()).then_some((scope, policy))
        });
        policies.collect()
    }

    /// The scopes whose `erase` has become unstated before it was done. Their matches cannot be told from other traces.
    pub fn lost_erasures(&self, stored: &Policies) -> BTreeSet<Scope> {
        let lost = stored
            .iter()
            .filter(|(scope, policy)| policy.is_erasing && self.is_unstated(scope, "erase"));
        lost.map(|(scope, _)| scope.clone()).collect()
    }

    /// Whether the `classification` that applied to the tenant has become unstated, so that other rules now classify its spans.
    pub fn has_lost_classification(&self, stored: &Policies, tenant: &str) -> bool {
        let is_lost = |scope: Scope| {
            stored.get(&scope).is_some_and(|policy| policy.has_classification)
                && self.is_unstated(&scope, "classification")
        };
        let own = self.limits.tenants.get(tenant);
        let has_own = own.is_some_and(|own| own.classification.is_some());
        !has_own && (is_lost(Some(tenant.to_owned())) || is_lost(None))
    }

    /// The limits in effect, and the scopes in which `stored` overrides the settings.
    pub fn in_effect(&self, stored: &Policies) -> (LimitSettings, Vec<Scope>) {
        let (mut limits, mut overridden) = (self.limits.clone(), Vec::new());
        // The defaults sort first, so tenants inherit the result for them.
        for (scope, stored) in stored {
            let held = Policy::default().or_stored(stored, |field| self.is_unstated(scope, field));
            let own = scope.as_ref().and_then(|tenant| limits.tenants.get(tenant));
            let own = own.cloned().unwrap_or_default();
            let mut patch = own.clone();
            held.strengthen(&limits.defaults.of_tenant(&own), &mut patch);
            let mut has_changed = patch != own;
            match scope {
                Some(tenant) if has_changed => drop(limits.tenants.insert(tenant.clone(), patch)),
                Some(_) => {}
                None => {
                    limits.defaults = limits.defaults.patched(&patch);
                    // Tenants with a `thin_after` of their own inherit `keep` too.
                    for own in limits.tenants.values_mut().filter(|_| held.has_keep) {
                        has_changed |= own.thin_after.take().is_some();
                    }
                }
            }
            overridden.extend(has_changed.then(|| scope.clone()));
        }
        (limits, overridden)
    }
}

#[cfg(test)]
mod tests;
