//! Decides from the API's fields whether a volume is tied to a machine, and lost with it.
//!
//! **Always holds:** a machine that is cordoned, not ready or cut off still counts. Only its Node's deletion, or the taint by
//! which an administrator declares it out of service, takes it away. Whatever cannot be read is not lost. A volume of a
//! zone is never lost: autoscalers leave a zone without machines until a pod needs one.

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume};
use kube::Client;
use kube::api::{Api, ListParams};

use super::scheduler::is_selected;
use crate::refusal::tolerate;

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// A volume that more machines can mount is not tied to those that are out of service.
const MACHINES_MAX: u32 = 20;

/// The machines that can mount a volume.
#[derive(Debug, Clone)]
pub(super) struct Reach {
    /// `None` if every machine can.
    pub(super) affinity: Option<NodeSelector>,
}

impl Reach {
    /// The reach of the PersistentVolume `name`; `None` if that cannot be read.
    pub(super) async fn read(client: &Client, name: &str) -> Result<Option<Self>, kube::Error> {
        let volume = Api::<PersistentVolume>::all(client.clone()).get_opt(name).await;
        Ok(tolerate(&[403], volume)?.flatten().map(|volume| Self {
            affinity: volume.spec.and_then(|spec| spec.node_affinity?.required),
        }))
    }

    /// Whether the volume is tied to single machines.
    pub(super) fn is_local(&self) -> bool {
        let affinity = self.affinity.as_ref();
        affinity.is_some_and(|affinity| affinity.node_selector_terms.iter().all(names_machines))
    }

    pub(super) fn includes(&self, machine: &Node) -> bool {
        is_selected(machine, self.affinity.as_ref())
    }

    /// The machines in reach, as far as `limit` for each term of the affinity allows.
    pub(super) async fn machines(&self, client: &Client, limit: u32) -> Result<Vec<Node>, kube::Error> {
        let api = Api::<Node>::all(client.clone());
        let Some(affinity) = &self.affinity else {
            return Ok(api.list(&ListParams::default().limit(limit)).await?.items);
        };
        let mut machines = Vec::new();
        for term in &affinity.node_selector_terms {
            machines.extend(api.list(&selection(term).limit(limit)).await?);
        }
        machines.retain(|machine| self.includes(machine));
        Ok(machines)
    }
}

/// Whether the PersistentVolume `name` is tied to machines of which none is left.
pub(super) async fn has_none_for(client: &Client, name: &str) -> Result<bool, kube::Error> {
    let local = Reach::read(client, name).await?.filter(Reach::is_local);
    let Some(affinity) = local.and_then(|reach| reach.affinity) else {
        return Ok(false);
    };
    for term in &affinity.node_selector_terms {
        let machines = Api::<Node>::all(client.clone()).list(&selection(term)).await;
        let Some(machines) = tolerate(&[403], machines)? else {
            return Ok(false);
        };
        let has_more = machines.metadata.continue_.is_some_and(|token| !token.is_empty());
        if has_more || machines.items.iter().any(is_in_service) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a term lists single machines: by name, by host name, or by a storage driver's label such as
/// `topology.topolvm.io/node`.
fn names_machines(term: &NodeSelectorTerm) -> bool {
    let is_of_machine = |key: &str| {
        let key = key.to_ascii_lowercase().replace(['-', '_'], "");
        ["metadata.name", "hostname", "host", "node", "nodename", "nodeid"]
            .iter()
            .any(|end| key.ends_with(end))
    };
    let mut required = term.match_expressions.iter().chain(&term.match_fields).flatten();
    required.any(|wanted| wanted.operator == "In" && is_of_machine(&wanted.key))
}

fn is_in_service(machine: &Node) -> bool {
    let mut taints = machine.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.all(|taint| taint.key != OUT_OF_SERVICE)
}

/// Selects at least the machines that match `term`.
fn selection(term: &NodeSelectorTerm) -> ListParams {
    let values = |wanted: &NodeSelectorRequirement| wanted.values.as_deref().unwrap_or_default().join(",");
    let labels = term
        .match_expressions
        .iter()
        .flatten()
        .map(|wanted| match wanted.operator.as_str() {
            "In" => format!("{} in ({})", wanted.key, values(wanted)),
            "NotIn" => format!("{} notin ({})", wanted.key, values(wanted)),
            "DoesNotExist" => format!("!{}", wanted.key),
            _ => wanted.key.clone(),
        });
    // A requirement on a field has one value.
    let fields = term.match_fields.iter().flatten().map(|wanted| {
        let operator = if wanted.operator == "In" { "=" } else { "!=" };
        format!("{}{operator}{}", wanted.key, values(wanted))
    });
    let params = ListParams::default().labels(&Vec::from_iter(labels).join(","));
    params.fields(&Vec::from_iter(fields).join(",")).limit(MACHINES_MAX)
}
