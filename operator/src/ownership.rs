//! Object ownership: checked before anything is written to an object or deleted, here and nowhere else.
//!
//! Owns [`Owner`], the rule, and [`NameConflict`], the report of a name that is taken. **Always holds:** an object
//! belongs to a cluster if the cluster is its controller, or if it has no controller and carries the cluster's label.
//! So volumes, Secrets and objects that outlive a resource on purpose belong to the next resource of that name, and an
//! object with neither owner reference nor label is never touched.

use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;

use crate::cluster::locator::Locator;
use crate::cluster::{NAME, Problem};
use crate::names;

/// Maximum number of objects listed in one message.
const NAMED_MAX: usize = 6;

/// A cluster as the owner of objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    pub(crate) name: String,
    pub(crate) namespace: String,
    uid: String,
}

impl From<Locator<'_>> for Owner {
    fn from(cluster: Locator<'_>) -> Self {
        Self {
            name: cluster.name.to_owned(),
            namespace: cluster.namespace.to_owned(),
            uid: cluster.uid.to_owned(),
        }
    }
}

fn controller(object: &ObjectMeta) -> Option<&OwnerReference> {
    let mut owners = object.owner_references.iter().flatten();
    owners.find(|owner| owner.controller == Some(true))
}

pub(crate) fn is_cluster(owner: &OwnerReference) -> bool {
    let group = owner.api_version.split('/').next();
    owner.kind == "TracingCluster" && group == Some(crds::GROUP)
}

impl Owner {
    /// Whether this cluster may write to the object and delete it.
    pub fn owns(&self, object: &ObjectMeta) -> bool {
        match controller(object) {
            Some(owner) if owner.uid == self.uid => true,
            // The owner is a deleted resource of the same name, and the garbage collector has not run yet.
            Some(owner) => is_cluster(owner) && owner.name == self.name && self.is_labelled(object),
            None => self.is_labelled(object),
        }
    }

    fn is_labelled(&self, object: &ObjectMeta) -> bool {
        let label = |key: &str| object.labels.as_ref().and_then(|labels| labels.get(key));
        // Clusters of the same name are told apart by the namespace label, which an object in another namespace has.
        let namespace = label(names::NAMESPACE).or(object.namespace.as_ref());
        label(names::CLUSTER) == Some(&self.name) && namespace == Some(&self.namespace)
    }
}

/// A foreign object under a name that a cluster wants.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NameConflict {
    /// Kind without its group.
    kind: String,
    name: String,
    /// The object's owner, if it names one.
    holder: Option<String>,
}

impl NameConflict {
    /// `kind` may be prefixed with its group and version.
    pub(crate) fn new(kind: &str, name: &str, object: &ObjectMeta) -> Self {
        let label = |key: &str| object.labels.as_ref().and_then(|labels| labels.get(key));
        let holder = match controller(object) {
            Some(owner) => Some(format!("{} {}", owner.kind, owner.name)),
            None => label(names::CLUSTER).map(|cluster| format!("TracingCluster {cluster}")),
        };
        Self::held(kind, name, holder)
    }

    pub(crate) fn held(kind: &str, name: &str, holder: Option<String>) -> Self {
        Self {
            kind: kind.rsplit('/').next().unwrap_or(kind).to_owned(),
            name: name.to_owned(),
            holder,
        }
    }
}

impl fmt::Display for NameConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)?;
        match &self.holder {
            Some(holder) => write!(f, " of {holder}"),
            None => Ok(()),
        }
    }
}

/// Lists the conflicting objects.
fn described(taken: &[NameConflict]) -> String {
    let named: Vec<String> = taken.iter().take(NAMED_MAX).map(NameConflict::to_string).collect();
    let more = match taken.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!(
        "names are taken by objects that are not this TracingCluster's and are left as they are: {}{more}",
        named.join(", ")
    )
}

fn about_account(taken: &[NameConflict]) -> &'static str {
    if taken.iter().any(|taken| taken.kind == "ServiceAccount") {
        "; to use the ServiceAccount as it is, set spec.serviceAccount.create to false"
    } else {
        ""
    }
}

/// The problem reported when name conflicts prevent a cluster from being created.
pub(crate) fn problem(taken: &[NameConflict]) -> Problem {
    Problem {
        field: NAME.to_owned(),
        message: format!(
            "{}. Nothing was created: delete this TracingCluster and create it under another name, or remove the conflicting objects{}",
            described(taken),
            about_account(taken)
        ),
    }
}

/// The advice for name conflicts in a running cluster, which continues without those objects.
pub(crate) fn advice(taken: &[NameConflict]) -> String {
    format!(
        "{}: remove or rename it, and the operator creates its own within a minute{}",
        described(taken),
        about_account(taken)
    )
}

pub(crate) const CLAIM: &str = "v1/PersistentVolumeClaim";

#[cfg(test)]
mod tests {
    //! Tests whether an object belongs to a cluster, given its metadata.

    use super::*;

    fn object(text: &str) -> ObjectMeta {
        crate::test_yaml::parse(text)
    }

    #[test]
    fn ownership_follows_the_controller_or_the_cluster_label() {
        let owner = Owner {
            name: "shop".to_owned(),
            namespace: "a".to_owned(),
            uid: "1".to_owned(),
        };
        let by = |kind: &str, name: &str, uid: &str| {
            format!(
                "ownerReferences: [{{apiVersion: tracing.vivace.dev/v1alpha1, kind: {kind}, name: {name}, uid: '{uid}', controller: true}}]"
            )
        };
        let label = |name: &str| format!("labels: {{tracing.vivace.dev/cluster: {name}}}");
        for (text, wanted) in [
            (String::new(), false),
            ("labels: {app: shop}".to_owned(), false),
            (by("TracingCluster", "shop", "1"), true),
            // An object left by an earlier resource of the same name.
            (label("shop"), true),
            (
                format!("{}, {}", label("shop"), by("TracingCluster", "shop", "0")),
                true,
            ),
            // A neighbour's object, and one with copied labels.
            (label("shop-query"), false),
            (
                format!("{}, {}", label("shop-query"), by("TracingCluster", "shop-query", "2")),
                false,
            ),
            (format!("{}, {}", label("shop"), by("Deployment", "shop", "3")), false),
            (by("TracingCluster", "shop", "0"), false),
        ] {
            let comma = if text.is_empty() { "" } else { ", " };
            let object = object(&format!("{{name: x, namespace: a{comma}{text}}}"));
            assert_eq!(owner.owns(&object), wanted, "{text}");
        }
    }

    #[test]
    fn ownership_in_another_namespace_needs_the_namespace_label() {
        let owner = Owner {
            name: "shop".to_owned(),
            namespace: "a".to_owned(),
            uid: "1".to_owned(),
        };
        for (at, of, wanted) in [("grafana", "a", true), ("grafana", "b", false), ("a", "b", false)] {
            let text = format!(
                "{{name: x, namespace: {at}, labels: {{tracing.vivace.dev/cluster: shop, tracing.vivace.dev/namespace: {of}}}}}"
            );
            assert_eq!(owner.owns(&object(&text)), wanted, "{of}");
        }
    }
}
