//! Finds nodes before [`version::OLDEST`], from which no rolling upgrade leads. Pure.
//!
//! Such nodes may refuse today's settings, and some keep a tenant's retention and redaction only in their ConfigMap. So
//! the plan is idle while there are any, and its only action is hibernation. **Always holds:** their settings and templates
//! are replaced only once no pod is left and none will be created.

use crds::TracingCluster;
use crds::cluster::placement::Image;

use crate::observe::state::ObservedCluster;
use crate::version;

/// The version of old nodes that run, or that the spec would start again.
pub fn find(resource: &TracingCluster, observed: &ObservedCluster, operator_version: &str) -> Option<String> {
    let last_reported = resource.status.as_ref().and_then(|status| status.version.as_deref());
    if observed.is_stopped() {
        let of_sets = observed.sets.values().filter_map(|set| set.version.as_deref());
        let old = oldest_unsupported(of_sets.chain(last_reported))?;
        let wanted = resource.spec.version.as_deref().unwrap_or(operator_version);
        let keeps_image = observed.sets.values().any(|set| {
            set.version.as_deref() != Some(wanted) && is_pinned_to(&resource.spec.image, set.image.as_deref())
        });
        return (keeps_image || !version::is_supported(wanted)).then_some(old);
    }
    // A label has the version of the spec, which a tag or a digest may belie. So a node's own report comes first.
    let of_pods = observed.pods.iter().filter_map(|(name, pod)| {
        let reported = observed.nodes.get(name).map(|node| node.version.as_str());
        reported.filter(|text| !text.is_empty()).or(pod.version.as_deref())
    });
    let awake = observed.sets.values().filter(|set| set.replicas > 0);
    let of_sets = awake.filter_map(|set| set.version.as_deref());
    let is_silent = observed.versions().next().is_none();
    oldest_unsupported(of_pods.chain(of_sets.chain(last_reported).filter(|_| is_silent)))
}

fn oldest_unsupported<'a>(versions: impl Iterator<Item = &'a str>) -> Option<String> {
    let unsupported = versions.filter(|text| !version::is_supported(text));
    unsupported.min_by_key(|text| version::order(text)).map(str::to_owned)
}

/// Whether `spec.image` names this image whatever `spec.version` says.
fn is_pinned_to(written: &Image, image: Option<&str>) -> bool {
    let digest = written.digest.as_ref().map(|digest| format!("@{digest}"));
    let pin = digest.or(written.tag.as_ref().map(|tag| format!(":{tag}")));
    image.zip(pin).is_some_and(|(image, pin)| image.ends_with(&pin))
}
