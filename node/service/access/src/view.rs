//! The limits of a grant within a tenant: the view of its reader, and the resource attributes of its sender. Pure.
//!
//! A reader's view travels from authorization to the query in a header that [`crate::Access::authorize_request`] always
//! overwrites, as the tenant does.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use query::view::{owner_keys, split_at_claim, with_claims};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use api_error::{ApiError, Kind};

pub(crate) const VIEW_HEADER: &str = "x-vivace-view";

/// The resource attributes that a grant fixes.
pub type FixedResource = Arc<BTreeMap<String, String>>;

/// The keys of the resource attributes by which each tenant's views select.
#[derive(Debug)]
pub(crate) struct ViewKeys {
    of_all: Arc<[String]>,
    by_tenant: HashMap<String, Arc<[String]>>,
}

impl ViewKeys {
    pub(crate) fn new(grants: &[settings::Grant]) -> Self {
        let (mut of_all, mut by_tenant) = (BTreeSet::new(), HashMap::<_, BTreeSet<_>>::new());
        for grant in grants {
            let Some(keys) = grant.spans.as_deref().map(owner_keys) else {
                continue;
            };
            if grant.tenants.is_empty()
                || grant
                    .tenants
                    .iter()
                    .any(|tenant| tenant == settings::access::ANY_TENANT)
            {
                of_all.extend(keys.iter().cloned());
            }
            for tenant in &grant.tenants {
                by_tenant.entry(tenant).or_default().extend(keys.iter().cloned());
            }
        }
        let by_tenant = by_tenant
            .into_iter()
            .map(|(tenant, keys)| (tenant.clone(), keys.union(&of_all).cloned().collect()));
        Self {
            by_tenant: by_tenant.collect(),
            of_all: of_all.into_iter().collect(),
        }
    }

    pub(crate) fn of(&self, tenant: &str) -> Option<Arc<[String]>> {
        let keys = self.by_tenant.get(tenant).unwrap_or(&self.of_all);
        (!keys.is_empty()).then(|| Arc::clone(keys))
    }
}

/// One grant's part of a reader's view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantView {
    pub grant: String,
    pub spans: String,
    pub hide: Vec<String>,
}

/// The fields `spans`, `hide`, `resource` and `remote_clusters` of a grant.
#[derive(Debug, Clone, Default)]
pub(crate) struct Restriction {
    pub(crate) view: Option<GrantView>,
    pub(crate) resource: Option<FixedResource>,
    pub(crate) remote_clusters: Vec<String>,
}

impl Restriction {
    pub(crate) fn of(grant: &settings::Grant) -> Self {
        let view = (grant.spans.is_some() || !grant.hide.is_empty()).then(|| GrantView {
            grant: grant.name.clone(),
            spans: grant.spans.clone().unwrap_or_else(|| "{ }".to_owned()),
            hide: grant.hide.clone(),
        });
        let resource = (!grant.resource.is_empty()).then(|| Arc::new(grant.resource.clone()));
        Self {
            view,
            resource,
            remote_clusters: grant.remote_clusters.clone(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.view.is_none() && self.resource.is_none() && self.remote_clusters.is_empty()
    }

    /// The restriction with the values of a JWT's claims. `None` if a claim has no value, or several for a resource attribute.
    pub(crate) fn with_claims(&self, values_of: impl Fn(&str) -> Vec<String>) -> Option<Self> {
        let mut filled = self.clone();
        if let Some(view) = &mut filled.view {
            view.spans = with_claims(&view.spans, &values_of).ok()??;
        }
        for value in filled
            .resource
            .iter_mut()
            .flat_map(|resource| Arc::make_mut(resource).values_mut())
        {
            if let Some((before, name, after)) = split_at_claim(value) {
                let [only] = <[String; 1]>::try_from(values_of(name)).ok()?;
                *value = format!("{before}{only}{after}");
            }
        }
        Some(filled)
    }
}

/// The grants of an authorized request's view; none if it sees all spans.
///
/// Errors: the header is damaged, so that the view is unknown.
pub fn of(headers: &HeaderMap) -> Result<Vec<GrantView>, ApiError> {
    read_noted(VIEW_HEADER, headers)
}

pub(crate) fn read_noted<T: DeserializeOwned>(name: &'static str, headers: &HeaderMap) -> Result<Vec<T>, ApiError> {
    let noted = headers.get(name).map(|json| serde_json::from_slice(json.as_bytes()));
    noted.unwrap_or(Ok(Vec::new())).map_err(|_| unknown())
}

/// A filter in the form that does not depend on its spacing.
pub fn canonical_filter(filter: &str) -> String {
    query::parse(filter).map_or_else(|_| filter.to_owned(), |parsed| parsed.to_string())
}

/// A digest that views share if their filters and hidden keys are the same, whatever the names and the order of their grants.
pub fn digest(grants: &[GrantView]) -> String {
    let parts = grants
        .iter()
        .map(|grant| (canonical_filter(&grant.spans), BTreeSet::from_iter(&grant.hide)));
    let json = serde_json::to_vec(&BTreeSet::from_iter(parts)).expect("lists of text are JSON");
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &json);
    digest.as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Whether an authorized request has a view.
pub fn is_noted(headers: &HeaderMap) -> bool {
    headers.contains_key(VIEW_HEADER)
}

/// Records grants in a header, unless there are none.
pub(crate) fn note(name: &'static str, grants: &[impl Serialize], headers: &mut HeaderMap) -> Result<(), ApiError> {
    if grants.is_empty() {
        return Ok(());
    }
    // DEL is the one character that JSON leaves as it is and a header may not hold.
    let json = serde_json::to_string(grants)
        .map_err(|_| unknown())?
        .replace('\x7f', "\\u007f");
    headers.insert(name, HeaderValue::from_bytes(json.as_bytes()).map_err(|_| unknown())?);
    Ok(())
}

fn unknown() -> ApiError {
    ApiError::new(Kind::Internal, "the credential's view is unknown")
}
