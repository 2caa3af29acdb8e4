//! Asks the API server, by SubjectAccessReviews, which accounts of monitoring pods may read the cluster's Secrets.
//!
//! Labels only choose the accounts to review, since anybody can label a pod. **Always holds:** an account is returned only if this
//! run's review allowed it.

use std::collections::BTreeSet;

use crds::cluster::access::AccessMode;
use crds::cluster::status::{AccessStatus, TRUSTED_ACCOUNTS_MAX};
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt as _};

use super::monitoring::list;
use crate::cluster::Cluster;
use crate::names;
use crate::objects::trust::is_named;
use crate::refusal::tolerate;

/// The values of [`names::NAME`] on the pods of Grafana's chart, grafana-operator, and prometheus-operator with and without
/// kube-prometheus-stack.
const PROGRAMS: &str = "grafana,grafana-operator,prometheus-operator,kube-prometheus-stack-prometheus-operator";
/// Concurrent reviews.
const REVIEWS_MAX: usize = 8;

/// The trusted accounts, as `namespace/name`. Those in `before` are reviewed without a pod, because it may be being replaced.
pub(super) async fn accounts(
    client: &Client,
    cluster: &Cluster,
    before: &AccessStatus,
) -> Result<Vec<String>, kube::Error> {
    if cluster.spec.auth.access_mode() == AccessMode::Open {
        return Ok(Vec::new());
    }
    let pods = list(
        client,
        cluster.locator(),
        "v1/Pod",
        &format!("{} in ({PROGRAMS})", names::NAME),
    )
    .await?;
    let of_pods = pods.iter().map(|pod| {
        let account = pod.data["spec"]["serviceAccountName"].as_str().unwrap_or("default");
        (pod.namespace().unwrap_or_default(), account.to_owned())
    });
    let known = before
        .trusted_accounts
        .iter()
        .filter_map(|account| account.split_once('/'));
    let known = known.map(|(namespace, name)| (namespace.to_owned(), name.to_owned()));
    let accounts = BTreeSet::from_iter(
        of_pods
            .chain(known)
            .filter(|(namespace, _)| !is_named(cluster, namespace)),
    );
    let reviews = accounts.into_iter().map(|(namespace, name)| {
        let api = Api::<SubjectAccessReview>::all(client.clone());
        let review = review(&namespace, &name, &cluster.namespace);
        async move {
            // An operator whose role lacks the reviews trusts only named namespaces.
            let answer = tolerate(&[403], api.create(&PostParams::default(), &review).await)?;
            let is_allowed = answer
                .and_then(|answer| answer.status)
                .is_some_and(|status| status.allowed);
            Ok::<_, kube::Error>(is_allowed.then(|| format!("{namespace}/{name}")))
        }
    });
    let reviews = futures::stream::iter(Vec::from_iter(reviews)).buffered(REVIEWS_MAX);
    let trusted: Vec<Option<String>> = reviews.try_collect().await?;
    Ok(trusted.into_iter().flatten().take(TRUSTED_ACCOUNTS_MAX).collect())
}

/// Asks whether an account may read every Secret in the cluster's namespace, which has the ledger of all tokens.
fn review(namespace: &str, account: &str, cluster_namespace: &str) -> SubjectAccessReview {
    let groups = [
        "system:authenticated".to_owned(),
        "system:serviceaccounts".to_owned(),
        format!("system:serviceaccounts:{namespace}"),
    ];
    SubjectAccessReview {
        spec: SubjectAccessReviewSpec {
            user: Some(format!("system:serviceaccount:{namespace}:{account}")),
            groups: Some(groups.into()),
            resource_attributes: Some(ResourceAttributes {
                namespace: Some(cluster_namespace.to_owned()),
                resource: Some("secrets".to_owned()),
                verb: Some("get".to_owned()),
                ..ResourceAttributes::default()
            }),
            ..SubjectAccessReviewSpec::default()
        },
        ..SubjectAccessReview::default()
    }
}
