//! The remote clusters that a reader's grants name, each with the view that the reader has there. Pure.
//!
//! A reader with several grants sees in a remote cluster only the views of those grants that name it. The grants travel from
//! authorization to the query in a header that [`crate::Access::authorize_request`] always overwrites.

use http::HeaderMap;
use serde::{Deserialize, Serialize};
use settings::remote_clusters::ALL_CLUSTERS;

use crate::view::{GrantView, read_noted};
use api_error::ApiError;

pub(crate) const REMOTE_GRANTS_HEADER: &str = "x-vivace-remote-grants";

/// A grant that names remote clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemoteGrant {
    pub(crate) clusters: Vec<String>,
    /// `None` if it shows all spans.
    pub(crate) view: Option<GrantView>,
}

/// The grants of an authorized request that name remote clusters.
#[derive(Debug, Clone, Default)]
pub struct RemoteGrants(Vec<RemoteGrant>);

impl RemoteGrants {
    /// Errors: the header is damaged.
    pub fn of(headers: &HeaderMap) -> Result<Self, ApiError> {
        read_noted(REMOTE_GRANTS_HEADER, headers).map(Self)
    }

    /// The reader's view in a cluster, which is empty if it has all spans. `None` if no grant names the cluster.
    pub fn view_in(&self, cluster: &str) -> Option<Vec<GrantView>> {
        let names_it = |grant: &&RemoteGrant| {
            grant
                .clusters
                .iter()
                .any(|name| name == cluster || name == ALL_CLUSTERS)
        };
        let mut grants = self.0.iter().filter(names_it).peekable();
        grants.peek()?;
        let views = grants.map(|grant| grant.view.clone());
        Some(views.collect::<Option<_>>().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_widens_the_view_only_in_the_clusters_that_it_names() {
        let view = GrantView {
            grant: "team".to_owned(),
            spans: r#"{ resource.team = "a" }"#.to_owned(),
            hide: Vec::new(),
        };
        let grant = |clusters: &[&str], view: Option<&GrantView>| RemoteGrant {
            clusters: clusters.iter().map(ToString::to_string).collect(),
            view: view.cloned(),
        };
        let grants = RemoteGrants(vec![grant(&["us", "asia"], Some(&view)), grant(&["asia"], None)]);
        assert_eq!(grants.view_in("us"), Some(vec![view.clone()]));
        assert_eq!(grants.view_in("asia"), Some(Vec::new()));
        assert_eq!(grants.view_in("africa"), None);
        assert_eq!(
            RemoteGrants(vec![grant(&["all"], Some(&view))]).view_in("us"),
            Some(vec![view])
        );
    }
}
