//! Resolves a cluster's tenants with their limits and retention.
//!
//! Owns [`resolve`], which turns a cluster's limits and all TracingTenants that name it into the node's limit settings
//! and one verdict per TracingTenant. Pure. **Always holds:** of two resources for one tenant id the older one wins; no
//! tenant keeps spans longer than the cluster's maximum; a tenant that is being deleted with its data is among the
//! deletions until no spans are left, with a time at which its resource still held the tenant id.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Display;

use crds::cluster::security::AuthMode;
use crds::tenant::{TenantDeletionPolicy, TenantEffective, TenantGrafana, TenantLimits};
use crds::{Period, Size, TracingClusterSpec, TracingTenant};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt as _;
use kube::core::{Selector, SelectorExt as _};
use settings::classification::Classification;
use settings::{ByteSize, LimitSettings, Limits, LimitsPatch};

use crate::cluster::adoption::{self, StoredTenants};
use crate::cluster::{Cluster, Lookups, Problem, privacy, ratchet, retention_rules, tenant_policy, views};

/// The tenant id of a single-tenant cluster.
const SINGLE: &str = settings::listen::SINGLE_TENANT;
/// The shortest retention that a node accepts. Nodes of release 0.6 delete a tenant by it, and the status shows it for every tenant
/// that is being deleted.
pub(crate) const SHORTEST: settings::Period = settings::limits::RETENTION_MIN;
/// The time of a deletion moves on in steps of this length, for the spans that were stored after the resource's deletion.
const DELETION_STEP: SignedDuration = SignedDuration::from_mins(15);

/// A TracingTenant that names the cluster, with the labels of its namespace.
#[derive(Debug, Clone, PartialEq)]
pub struct Candidate {
    pub tenant: TracingTenant,
    pub namespace_labels: BTreeMap<String, String>,
}

/// Why a TracingTenant is rejected; the variant's name is the condition's reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rejection {
    /// The resource's namespace may not hold tenants of this cluster.
    NamespaceNotAllowed,
    /// An older resource has the same tenant id.
    Conflict,
    /// The id is reserved or malformed.
    ReservedId,
    /// The cluster is single-tenant.
    SingleTenant,
    /// The resource is from another namespace, and its id has spans already.
    Claimed,
    /// The resource is from another namespace, and no node has reported yet whether its id has spans.
    NodesUnseen,
}

/// The result of validating one TracingTenant.
#[derive(Debug, Clone, PartialEq)]
pub struct TenantValidation {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub tenant_id: String,
    pub display_name: Option<String>,
    pub grafana: TenantGrafana,
    /// The valid ones of `spec.access.grants`.
    pub grants: Vec<crds::tenant::TenantGrant>,
    /// Whether one of `spec.access.grants` has a view, or may have lost it to a mistake.
    pub has_views: bool,
    /// The first rule or grant that is not in effect as written.
    pub privacy_problem: Option<Problem>,
    /// As [`Cluster::tolerated`].
    pub tolerated: Vec<Problem>,
    /// As [`Cluster::ineffective`].
    pub ineffective: Vec<Problem>,
    pub outcome: Result<TenantEffective, (Rejection, String)>,
    /// Describes values that were clamped to the cluster's bounds.
    pub note: Option<String>,
    /// Whether the tenant is being deleted together with its spans.
    pub is_leaving: bool,
}

impl TenantValidation {
    /// Whether this is the verdict on `tenant`.
    pub(crate) fn is_about(&self, tenant: &TracingTenant) -> bool {
        tenant.metadata.name.as_ref() == Some(&self.name) && tenant.metadata.namespace.as_ref() == Some(&self.namespace)
    }
}

/// All tenants of a cluster.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Tenants {
    /// Limits of tenants without overrides.
    pub defaults: Limits,
    /// The TracingTenants' overrides, by tenant id.
    pub patches: BTreeMap<String, LimitsPatch>,
    /// Ids of the tenants whose spans are refused, because their rules are not known.
    pub suspended: Vec<String>,
    /// The tenants whose spans are being deleted, with the time until which their stored blocks go.
    pub deletions: BTreeMap<String, Timestamp>,
    /// The holders for the nodes to store ([`adoption`]), by tenant id.
    pub holders: BTreeMap<String, String>,
    /// Why the limits of an accepted TracingTenant are not in effect, by tenant id.
    pub problems: BTreeMap<String, String>,
    /// Sorted by namespace and name.
    pub verdicts: Vec<TenantValidation>,
}

/// Id of a tenant: from the spec, or the resource's name.
pub fn tenant_id(tenant: &TracingTenant) -> String {
    tenant.spec.tenant_id.clone().unwrap_or_else(|| tenant.name_any())
}

/// Whether a TracingTenant names this cluster.
pub fn names(tenant: &TracingTenant, cluster: &str, namespace: &str) -> bool {
    let reference = &tenant.spec.cluster_ref;
    let own = tenant.namespace().unwrap_or_default();
    reference.name == cluster && reference.namespace.as_deref().unwrap_or(&own) == namespace
}

/// Resolves the tenants of a cluster; `problems` collects errors in the cluster's own limits.
pub(crate) fn resolve(
    cluster: &str,
    namespace: &str,
    spec: &TracingClusterSpec,
    lookups: &Lookups,
    problems: &mut Vec<Problem>,
) -> Tenants {
    let stored = &lookups.stored_tenants;
    let former = &lookups.former_limits.tenants;
    let hidden = ratchet::hidden_keys(lookups.former_access.as_ref());
    let written = spec.limits.clone();
    let written = TenantLimits {
        ingest_bytes_per_second: written.ingest_bytes_per_second,
        ingest_burst_bytes: written.ingest_burst_bytes,
        max_trace_bytes: Some(written.max_trace_bytes),
        max_live_traces: written.max_live_traces,
        max_search_range: written.max_search_range,
        query_concurrency: written.query_concurrency,
        classification: written.classification,
        sampling: written.sampling,
        sampling_strategies: Some(written.sampling_strategies),
        redact: Vec::new(),
        redact_disabled: Some(written.redact_disabled),
        saved_queries: written.saved_queries,
    };
    let mut defaults = match limits(&written) {
        Ok(patch) => Limits::default().patched(&patch),
        Err((field, message)) => {
            problems.push(Problem::new(format!("spec.limits.{field}"), message));
            Limits::default()
        }
    };
    match read(&spec.retention.default) {
        Ok(retention) => defaults.retention = retention,
        Err(message) => problems.push(Problem::new("spec.retention.default", message)),
    }
    match spec.retention.thin_after.as_ref().map(read).transpose() {
        Ok(after) => defaults.thin_after = after,
        Err(message) => problems.push(Problem::new("spec.retention.thinAfter", message)),
    }
    defaults.retention_bytes_max = budget(spec.retention.max_bytes_per_tenant.as_ref());
    let of_ceilings = ceilings(spec).map_or_else(
        |(field, message)| Some(format!("{field}: {message}")),
        |patch| tenant_policy::problem(&patch),
    );
    problems.extend(
        of_ceilings.map(|problem| Problem::new("spec.limits.maximum", problem.trim_start_matches("spec.limits."))),
    );
    defaults.keep = spec.retention.keep.clone().unwrap_or_default();
    defaults.keep_percent = spec.retention.keep_percent;
    defaults.redact = privacy::in_settings(&spec.limits.redact);
    problems.extend(privacy::cluster_problems(spec));
    defaults.prices = Vec::from_iter(spec.limits.prices.iter().map(|price| settings::prices::ModelPrice {
        model: price.model.clone(),
        input: price.input,
        output: price.output,
        cached_input: price.cached_input,
        cache_write: price.cache_write,
    }));
    defaults.erase = spec.retention.erase.clone().unwrap_or_default();
    match super::saved::archive(spec.retention.archive.as_ref()) {
        Ok(archive) => defaults = defaults.patched(&archive),
        Err(problem) => problems.push(problem),
    }

    let mut oldest_first: Vec<&Candidate> = lookups
        .candidates
        .iter()
        .filter(|candidate| names(&candidate.tenant, cluster, namespace))
        .collect();
    oldest_first.sort_by_key(|candidate| {
        let tenant = &candidate.tenant;
        // A resource without a timestamp was never stored and sorts last.
        let created = tenant.creation_timestamp().map_or(Timestamp::MAX, |time| time.0);
        (created, tenant.namespace(), tenant.name_any())
    });
    let accepted = oldest_first.iter().map(|candidate| &candidate.tenant);
    let accepted: BTreeSet<String> = accepted
        .filter(|tenant| adoption::is_accepted(tenant))
        .map(tenant_id)
        .collect();
    let selector = allowed_namespaces(spec, problems);
    let mut taken: BTreeMap<String, String> = BTreeMap::new();
    let mut tenants = Tenants {
        defaults,
        ..Tenants::default()
    };
    for candidate in oldest_first {
        let tenant = &candidate.tenant;
        let is_deleted = tenant.metadata.deletion_timestamp.is_some();
        let is_leaving = is_deleted && tenant.spec.deletion_policy == TenantDeletionPolicy::Delete;
        // Only a resource that was accepted before its deletion has the finalizer. If its policy has become Retain
        // since, its own entry has to end the deletion.
        if is_deleted && !tenant.finalizers().iter().any(|name| name == crate::names::FINALIZER) {
            continue;
        }
        let id = tenant_id(tenant);
        let own = tenant.namespace().unwrap_or_default();
        // Check before reserving the id, so that a rejected TracingTenant blocks no other.
        let admitted = admit(candidate, &own, namespace, &id, spec, selector.as_ref(), &taken)
            .and_then(|()| adoption::check(tenant, namespace, (&id, accepted.contains(&id)), spec, stored));
        let (outcome, note) = match admitted {
            Ok(()) => {
                let entry = tenant_policy::entry(tenant, spec, &tenants.defaults, former.get(&id));
                let mut limits = tenants.defaults.patched(&entry.patch.clone().unwrap_or_default());
                if is_leaving {
                    limits.retention = SHORTEST;
                    let is_gone = matches!(stored, StoredTenants::Known(stored) if !stored.contains_key(&id));
                    if let Some(deleted) = tenant.metadata.deletion_timestamp.as_ref().filter(|_| !is_gone) {
                        tenants
                            .deletions
                            .insert(id.clone(), deletion_time(deleted.0, lookups.now));
                    }
                }
                taken.insert(id.clone(), format!("{own}/{}", tenant.name_any()));
                tenants.patches.extend(entry.patch.map(|patch| (id.clone(), patch)));
                tenants
                    .problems
                    .extend(entry.problem.map(|problem| (id.clone(), problem)));
                tenants.suspended.extend(entry.is_suspended.then(|| id.clone()));
                (Ok(effective(&limits, spec.auth.mode == AuthMode::Header)), entry.note)
            }
            Err(rejection) => {
                // The nodes would store its senders' spans as the single tenant's, without its rules.
                let is_unprotected = rejection.0 == Rejection::SingleTenant && !tenant.spec.limits.redact.is_empty();
                if is_unprotected && !tenants.suspended.contains(&id) {
                    tenants.suspended.push(id.clone());
                }
                (Err(rejection), None)
            }
        };
        let written_grants = &tenant.spec.access.grants;
        let grants = privacy::valid_grants(tenant, &hidden);
        tenants.verdicts.push(TenantValidation {
            namespace: own,
            name: tenant.name_any(),
            uid: tenant.uid().unwrap_or_default(),
            tenant_id: id,
            display_name: tenant.spec.display_name.clone(),
            grafana: TenantGrafana {
                enabled: views::written_choice(tenant),
                ..tenant.spec.grafana.clone()
            },
            has_views: grants.len() < written_grants.len() || grants.iter().any(|grant| grant.restriction.has_view()),
            grants,
            privacy_problem: privacy::tenant_problem(tenant, spec, &hidden),
            tolerated: ratchet::tolerated_in_tenant(tenant, &hidden),
            ineffective: Vec::new(),
            outcome,
            note,
            is_leaving,
        });
    }
    tenants
        .verdicts
        .sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
    tenants
}

/// The last step at or before `now`. Nodes refuse a time in the future, and each new value is a change of their settings.
fn deletion_time(deleted: Timestamp, now: Timestamp) -> Timestamp {
    let waited_seconds = now.duration_since(deleted).as_secs().max(0);
    deleted + SignedDuration::from_secs(waited_seconds - waited_seconds % DELETION_STEP.as_secs())
}

fn allowed_namespaces(spec: &TracingClusterSpec, problems: &mut Vec<Problem>) -> Option<Selector> {
    let selector: LabelSelector = spec.auth.tenancy.namespace_selector.clone()?;
    match Selector::try_from(selector) {
        Ok(selector) => Some(selector),
        Err(error) => {
            problems.push(Problem::new("spec.auth.tenancy.namespaceSelector", error.to_string()));
            None
        }
    }
}

fn admit(
    candidate: &Candidate,
    own: &str,
    namespace: &str,
    id: &str,
    spec: &TracingClusterSpec,
    selector: Option<&Selector>,
    taken: &BTreeMap<String, String>,
) -> Result<(), (Rejection, String)> {
    let is_allowed = own == namespace || selector.is_some_and(|selector| selector.matches(&candidate.namespace_labels));
    if !is_allowed {
        let message = format!(
            "namespace {own} may not hold tenants of {namespace}: label it so that spec.auth.tenancy.namespaceSelector of the \
             TracingCluster matches"
        );
        return Err((Rejection::NamespaceNotAllowed, message));
    }
    if id.starts_with("__") || !settings::limits::is_tenant_id(id) {
        let message = format!("{id} is reserved or is not a valid tenant id: set another spec.tenantId");
        return Err((Rejection::ReservedId, message));
    }
    if spec.auth.mode == AuthMode::None && id != SINGLE {
        let message = format!(
            "the TracingCluster has spec.auth.mode None, so everything belongs to {SINGLE}: set it to Header, or set \
             spec.tenantId: {SINGLE}"
        );
        return Err((Rejection::SingleTenant, message));
    }
    if let Some(older) = taken.get(id) {
        let message =
            format!("{older} is older and has tenant id {id} too: delete one of them, or set another spec.tenantId");
        return Err((Rejection::Conflict, message));
    }
    Ok(())
}

pub(super) fn longest_retention(spec: &TracingClusterSpec) -> Option<settings::Period> {
    read(spec.retention.maximum.as_ref()?).ok()
}

/// A TracingTenant's overrides, and a note on clamped values.
pub(super) fn wanted(
    tenant: &TracingTenant,
    defaults: &Limits,
    spec: &TracingClusterSpec,
) -> Result<(LimitsPatch, Option<String>), String> {
    let written = &tenant.spec.limits;
    let mut patch = limits(written).map_err(|(field, message)| format!("spec.limits.{field}: {message}"))?;
    // A burst below the rate would refuse requests that the rate allows.
    if let (Some(Some(rate)), None) = (patch.ingest_rate, &written.ingest_burst_bytes) {
        patch.ingest_burst = Some(defaults.ingest_burst.max(rate));
    }
    let requested = tenant.spec.retention.default.as_ref().map(read).transpose();
    let requested = requested.map_err(|message| format!("spec.retention.default: {message}"))?;
    patch.retention = requested;
    patch.retention_bytes_max = budget(tenant.spec.retention.max_bytes.as_ref()).map(Some);
    let mut notes = clamp(&mut patch, defaults, spec);
    let archive =
        super::saved::archive(tenant.spec.retention.archive.as_ref()).map_err(|problem| problem.to_string())?;
    notes.extend(super::saved::add_lowered(&archive, defaults, &mut patch));
    let in_effect = requested.unwrap_or(defaults.retention);
    if let Some(maximum) = longest_retention(spec).filter(|maximum| in_effect > *maximum) {
        patch.retention = Some(maximum);
        notes.push(format!(
            "retention is lowered from {in_effect} to {maximum}, the TracingCluster's spec.retention.maximum"
        ));
    }
    retention_rules::apply(&tenant.spec.retention, in_effect, &mut patch);
    Ok((patch, (!notes.is_empty()).then(|| notes.join("; "))))
}

/// `spec.limits.maximum` as the node's settings. A ceiling of the rate implies one of the burst.
fn ceilings(spec: &TracingClusterSpec) -> Result<LimitsPatch, (&'static str, String)> {
    let maximum = spec.limits.maximum.clone();
    limits(&TenantLimits {
        ingest_bytes_per_second: maximum.ingest_bytes_per_second,
        ingest_burst_bytes: maximum.ingest_burst_bytes,
        max_trace_bytes: maximum.max_trace_bytes,
        max_live_traces: maximum.max_live_traces,
        query_concurrency: maximum.query_concurrency,
        ..TenantLimits::default()
    })
}

/// Lowers a tenant's own and inherited limits to the cluster's ceilings, and describes each change.
pub(super) fn clamp(patch: &mut LimitsPatch, defaults: &Limits, spec: &TracingClusterSpec) -> Vec<String> {
    /// `in_effect` is `None` if it is unlimited.
    fn cut<T: Copy + Ord + Display, U: From<T>>(
        name: &str,
        own: &mut Option<U>,
        in_effect: Option<T>,
        most: Option<T>,
    ) -> Option<String> {
        let most = most.filter(|most| in_effect.is_none_or(|value| value > *most))?;
        *own = Some(most.into());
        Some(format!("{name} is cut to {most}, the TracingCluster's maximum"))
    }
    let (now, most) = (defaults.patched(patch), ceilings(spec).unwrap_or_default());
    let rate = now.ingest_rate_where(spec.auth.mode == AuthMode::Header);
    let notes = [
        cut(
            "ingestBytesPerSecond",
            &mut patch.ingest_rate,
            rate,
            most.ingest_rate.flatten(),
        ),
        cut(
            "ingestBurstBytes",
            &mut patch.ingest_burst,
            Some(now.ingest_burst),
            most.ingest_burst,
        ),
        cut(
            "maxTraceBytes",
            &mut patch.trace_bytes_max,
            Some(now.trace_bytes_max),
            most.trace_bytes_max,
        ),
        cut(
            "maxLiveTraces",
            &mut patch.live_traces_max,
            Some(now.live_traces_max),
            most.live_traces_max,
        ),
        cut(
            "queryConcurrency",
            &mut patch.queries_concurrent_max,
            Some(now.queries_concurrent_max),
            most.queries_concurrent_max,
        ),
        cut(
            "maxBytes",
            &mut patch.retention_bytes_max,
            now.retention_bytes_max,
            defaults.retention_bytes_max,
        ),
    ];
    notes.into_iter().flatten().collect()
}

/// Converts limits to the node's settings. Errors: the field with an invalid quantity, and the reason.
fn limits(written: &TenantLimits) -> Result<LimitsPatch, (&'static str, String)> {
    let size = |field: &'static str, size: &Option<Size>| {
        let bytes = size.as_ref().map(|size| size.bytes().map(ByteSize)).transpose();
        bytes.map_err(|error| (field, error.to_string()))
    };
    let count = |number: Option<i32>| number.map(|number| u32::try_from(number).unwrap_or(1));
    let rate = size("ingestBytesPerSecond", &written.ingest_bytes_per_second)?;
    let burst = size("ingestBurstBytes", &written.ingest_burst_bytes)?;
    let range = written.max_search_range.as_ref().map(read).transpose();
    let classification = written.classification.as_ref().map(classification).transpose();
    let declared = super::saved::declared(&written.saved_queries).map_err(|message| ("savedQueries", message))?;
    Ok(LimitsPatch {
        saved_queries: (!declared.is_empty()).then_some(declared),
        ingest_rate: rate.map(Some),
        ingest_burst: burst.or_else(|| rate.map(|rate| rate.max(Limits::default().ingest_burst))),
        trace_bytes_max: size("maxTraceBytes", &written.max_trace_bytes)?,
        live_traces_max: count(written.max_live_traces),
        search_range_max: range.map_err(|message| ("maxSearchRange", message))?,
        queries_concurrent_max: count(written.query_concurrency),
        redact_disabled: written.redact_disabled.as_deref().map(privacy::disabled_in_settings),
        sampling: written.sampling.as_ref().map(super::sampling::at_ingestion),
        sampling_strategies: written.sampling_strategies.as_deref().map(super::sampling::strategies),
        classification: classification.map_err(|message| ("classification", message))?,
        ..LimitsPatch::default()
    })
}

/// The settings read the resource's names of the fields too. Errors: the problems that a node would refuse the section for.
fn classification(written: &crds::classification::Classification) -> Result<Classification, String> {
    let section: Classification = serde_json::to_value(written)
        .and_then(serde_json::from_value)
        .map_err(|error| error.to_string())?;
    match section.validate() {
        Ok(()) => Ok(section),
        Err(problems) => Err(problems.to_string().replace("classification.", "").replace('\n', "; ")),
    }
}

/// A size budget. The schema admits sizes beyond 64 bits, which no bucket reaches.
pub(crate) fn budget(size: Option<&Size>) -> Option<ByteSize> {
    size?.bytes().ok().map(ByteSize)
}

pub(super) fn read(period: &Period) -> Result<settings::Period, String> {
    period
        .duration()
        .map(settings::Period)
        .map_err(|error| error.to_string())
}

fn effective(limits: &Limits, multitenancy: bool) -> TenantEffective {
    let rate = limits.ingest_rate_where(multitenancy);
    TenantEffective {
        retention: limits.retention.to_string(),
        ingest_bytes_per_second: rate.map_or_else(|| "unlimited".to_owned(), |rate| rate.to_string()),
        ingest_burst_bytes: limits.ingest_burst.to_string(),
        max_trace_bytes: limits.trace_bytes_max.to_string(),
        max_live_traces: limits.live_traces_max.into(),
        max_search_range: limits.searched_range().to_string(),
        query_concurrency: limits.queries_concurrent_max.into(),
    }
}

impl Tenants {
    /// Adds the deletions to the nodes' limits. Nodes of release 0.6 would refuse `delete_tenants`.
    pub(crate) fn add_deletions(&self, limits: &mut LimitSettings, runs_0_7: bool) {
        if runs_0_7 {
            limits.delete_tenants.clone_from(&self.deletions);
            return;
        }
        for id in self.deletions.keys() {
            limits.tenants.entry(id.clone()).or_default().retention = Some(SHORTEST);
        }
    }

    /// Derives the tenants' effective limits again from the nodes' `limits`, which `spec.config` may have changed.
    pub(crate) fn follow(&mut self, limits: &LimitSettings, multitenancy: bool) {
        for verdict in &mut self.verdicts {
            let Ok(shown) = &mut verdict.outcome else { continue };
            let own = limits.tenants.get(&verdict.tenant_id).cloned().unwrap_or_default();
            let mut limits = limits.defaults.patched(&own);
            if verdict.is_leaving {
                limits.retention = SHORTEST;
            }
            *shown = effective(&limits, multitenancy);
        }
    }

    /// The first limit, rule or grant of an accepted tenant that is not in effect as written.
    pub(crate) fn invalid_rule(&self, verdict: &TenantValidation, tenant: &TracingTenant) -> Option<String> {
        let of_limits = self.problems.get(&verdict.tenant_id).cloned();
        of_limits
            .or_else(|| retention_rules::problem(&tenant.spec.retention))
            .or_else(|| verdict.privacy_problem.as_ref().map(ToString::to_string))
    }

    /// Accepted tenants that are not being deleted.
    pub fn active(&self) -> impl Iterator<Item = &TenantValidation> {
        self.verdicts
            .iter()
            .filter(|verdict| verdict.outcome.is_ok() && !verdict.is_leaving)
    }
}

/// Accepted tenants that are not being deleted, oldest first, so that a new tenant never displaces an existing one from
/// a size limit.
pub(crate) fn oldest_first<'a>(
    cluster: &'a Cluster,
    candidates: &'a [Candidate],
) -> Vec<(&'a TenantValidation, &'a TracingTenant)> {
    let active = cluster.tenants.active();
    let by_uid: HashMap<&str, &TenantValidation> = active.map(|verdict| (verdict.uid.as_str(), verdict)).collect();
    let found = candidates.iter().filter_map(|candidate| {
        let uid = candidate.tenant.metadata.uid.as_deref()?;
        Some((*by_uid.get(uid)?, &candidate.tenant))
    });
    let mut tenants: Vec<(&TenantValidation, &TracingTenant)> = found.collect();
    tenants.sort_by_cached_key(|(verdict, tenant)| {
        let created = tenant.creation_timestamp().map_or(Timestamp::MAX, |time| time.0);
        (created, namespaced_name(verdict))
    });
    tenants
}

/// `namespace/name` of the TracingTenant.
pub fn namespaced_name(verdict: &TenantValidation) -> String {
    format!("{}/{}", verdict.namespace, verdict.name)
}

#[cfg(test)]
mod tests;
