//! Writes the token Secrets and the ledger.
//!
//! Their contents are decided in [`crate::plan::access`]. Invariants:
//! - the ledger is written before the nodes' settings, and these before a Secret: an operator that is killed in between
//!   leaves nothing that the next run does not finish;
//! - a Secret that cannot be written does not block the others;
//! - tokens go into Secrets, and into requests to nodes and Grafana, and nowhere else.

use futures::StreamExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt as _};

use crate::api::post_params;
use crate::cluster::Cluster;
use crate::ledger::{Ledger, TokenProblem};
use crate::names;
use crate::objects::{kept_metadata, opaque_secret};
use crate::observe::tokens::{LEDGER, TokenSecrets};
use crate::plan::access::{AccessState, TokenWrites};
use crate::refusal;

/// Concurrent writes of Secrets.
const CALLS_MAX: usize = 8;

/// Writes each token Secret, records the published tokens in the ledger, and updates `state`.
pub(super) async fn write(
    client: &Client,
    cluster: &Cluster,
    read: &TokenSecrets,
    writes: &TokenWrites,
    state: &mut AccessState,
    now: Timestamp,
) -> Result<(), kube::Error> {
    let mut ledger = writes.ledger.clone();
    let calls = writes.secrets.iter().map(|(secret_id, wanted)| {
        let api = Api::<Secret>::namespaced(client.clone(), &wanted.namespace().unwrap_or_default());
        let (secret_id, wanted, old) = (secret_id.clone(), wanted.clone(), read.secrets.get(secret_id).cloned());
        async move { (secret_id, put(&api, wanted, old).await) }
    });
    let calls: Vec<_> = calls.collect();
    let written: Vec<_> = futures::stream::iter(calls).buffer_unordered(CALLS_MAX).collect().await;
    for (secret_id, result) in written {
        match result {
            Ok(()) if writes.is_in_force => ledger.mark_published(&secret_id, now),
            Ok(()) => {}
            Err(message) => drop(state.problems.insert(secret_id, TokenProblem::Refused(message))),
        }
    }
    if ledger != read.ledger || read.stored.is_none() {
        store(client, cluster, read.stored.as_ref(), &ledger).await?;
    }
    state.count(&ledger);
    Ok(())
}

async fn store(
    client: &Client,
    cluster: &Cluster,
    stored: Option<&Secret>,
    ledger: &Ledger,
) -> Result<(), kube::Error> {
    let api = Api::<Secret>::namespaced(client.clone(), &cluster.namespace);
    let ledger = serde_json::to_vec(ledger).map_err(kube::Error::SerdeError)?;
    let secret = opaque_secret(kept_metadata(cluster, names::access(&cluster.name)), [(LEDGER, ledger)]);
    if let Some(stored) = stored {
        let mut stored = stored.clone();
        stored.data = secret.data;
        api.replace(&stored.name_any(), &PostParams::default(), &stored).await?;
        return Ok(());
    }
    api.create(&PostParams::default(), &secret).await?;
    Ok(())
}

/// Creates a Secret or updates the one that was read, keeping metadata added by others.
async fn put(api: &Api<Secret>, wanted: Secret, old: Option<Secret>) -> Result<(), String> {
    let params = post_params();
    let result = match old {
        None => api.create(&params, &wanted).await,
        Some(old) => {
            let mut new = old.clone();
            new.data = wanted.data;
            new.metadata.owner_references = wanted.metadata.owner_references;
            let labels = wanted.metadata.labels.unwrap_or_default();
            new.metadata.labels.get_or_insert_default().extend(labels);
            let annotations = wanted.metadata.annotations.into_iter().flatten();
            let unpruned = names::unpruned();
            new.annotations_mut()
                .extend(annotations.filter(|(key, _)| !unpruned.contains_key(key)));
            if new.metadata.owner_references.is_none() {
                let missing = names::missing_unpruned(new.metadata.annotations.as_ref());
                new.annotations_mut().extend(missing);
            }
            if new == old {
                return Ok(());
            }
            api.replace(&new.name_any(), &params, &new).await
        }
    };
    result.map(drop).map_err(|error| refusal::message(&error))
}
