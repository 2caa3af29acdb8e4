//! The names of labels, annotations, objects and ports.
//!
//! Always holds: a selector uses only the labels of [`selector`], which never change during a cluster's life; labels
//! that change (the version) are never part of a selector.

use std::collections::BTreeMap;

/// The field manager of all server-side applies.
pub const MANAGER: &str = "tracing-operator";
/// Our finalizer.
pub const FINALIZER: &str = "tracing.vivace.dev/cleanup";

/// The tokens that every tenant has.
pub const WRITE_TOKEN: &str = "write";
pub const READ_TOKEN: &str = "read";
/// The API server's issuer name in grants. It is no entry of `auth.access.issuers`.
pub(crate) const KUBERNETES: &str = "kubernetes";

/// Port of OTLP over gRPC in the container.
pub const OTLP_GRPC: i32 = 4317;
/// Port of OTLP over HTTP in the container.
pub const OTLP_HTTP: i32 = 4318;
/// Port of queries, status and metrics in the container.
pub const QUERY: i32 = 3200;
/// A second Service port for the container's query port, declared as HTTP/2. Gateways use HTTP/1.1 on [`QUERY`], which
/// cannot carry gRPC.
pub const QUERY_HTTP2: i32 = 3201;
/// Port for traffic between nodes.
pub const PEER: i32 = 7946;
/// Port of the admin API.
pub const ADMIN: i32 = 3300;

/// Kubernetes' recommended labels.
pub const NAME: &str = "app.kubernetes.io/name";
pub const INSTANCE: &str = "app.kubernetes.io/instance";
pub const COMPONENT: &str = "app.kubernetes.io/component";
pub const PART_OF: &str = "app.kubernetes.io/part-of";
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub const VERSION: &str = "app.kubernetes.io/version";

/// The label of a machine with its host name.
pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

/// Label selector for the objects that the operator manages.
pub const MANAGED_BY_US: &str = "app.kubernetes.io/managed-by=tracing-operator";

/// Our labels.
pub const CLUSTER: &str = "tracing.vivace.dev/cluster";
pub const ZONE: &str = "tracing.vivace.dev/zone";
pub const TENANT: &str = "tracing.vivace.dev/tenant";
/// Namespace of the cluster that an object in another namespace is for.
pub const NAMESPACE: &str = "tracing.vivace.dev/namespace";
/// Marks Secrets with a token that the operator generated.
pub const TOKEN: &str = "tracing.vivace.dev/token";

/// Annotations that the operator writes.
pub const POD_HASH: &str = "tracing.vivace.dev/pod-hash";
/// On a pod: the hash of the settings that it reads only when it starts.
pub const SETTINGS: &str = "tracing.vivace.dev/settings";
pub const PODS: &str = "tracing.vivace.dev/pods";
pub const APPLIED: &str = "tracing.vivace.dev/applied";
/// On an object for Grafana's sidecar: the names, uids and default that the spec has chosen.
pub const CLAIMS: &str = "tracing.vivace.dev/datasources";
pub const CREDENTIALS: &str = "tracing.vivace.dev/credentials";
pub const RESTARTED_AT: &str = "tracing.vivace.dev/restarted-at";
/// The value of [`REVOKE_TOKEN`] when a token's Secret was written.
pub const REVOKED_FOR: &str = "tracing.vivace.dev/revoked-for";
/// A fingerprint of the token that the operator wrote into a Secret. Any other token there is the user's.
pub const GENERATED: &str = "tracing.vivace.dev/generated";
pub const BLOCKS_AT: &str = "tracing.vivace.dev/blocks-at";
/// On a StatefulSet: when the operator last had Kubernetes retry a refused pod.
pub const RETRIED_AT: &str = "tracing.vivace.dev/retried-at";
/// On a volume claim: its uid when it got [`BLOCKS_AT`]. A claim that a backup tool has recreated has another.
pub const USED_AS: &str = "tracing.vivace.dev/used-as";
pub const GROWN_AT: &str = "tracing.vivace.dev/grown-at";
/// On a pod: `local` if its volume is tied to a machine, else `network`. It saves reading the volume again.
pub const VOLUME_SCOPE: &str = "tracing.vivace.dev/volume-scope";
/// The label of a machine that Karpenter manages.
pub(crate) const NODE_POOL: &str = "karpenter.sh/nodepool";
/// On a pod with a local volume, or on its machine. Karpenter ignores the volume's affinity, and would consolidate the machine with it.
pub const DO_NOT_DISRUPT: &str = "karpenter.sh/do-not-disrupt";
pub const RETIRED: &str = "tracing.vivace.dev/retired";
pub const RETIRED_AT: &str = "tracing.vivace.dev/retired-at";

/// Annotations that users write.
pub const PAUSED: &str = "tracing.vivace.dev/paused";
pub const RESTART: &str = "tracing.vivace.dev/restart";
pub const KUBECTL_RESTART: &str = "kubectl.kubernetes.io/restartedAt";
pub const RETIRE: &str = "tracing.vivace.dev/retire";
pub const FORCE_REMOVE: &str = "tracing.vivace.dev/force-remove";
/// With the value `true`, the cluster hibernates although Karpenter may then delete its local volumes.
pub const ACCEPT_VOLUME_LOSS: &str = "tracing.vivace.dev/accept-volume-loss";
pub const FINALIZE: &str = "tracing.vivace.dev/finalize";
pub const REBUILD: &str = "tracing.vivace.dev/rebuild-from-bucket";
/// Suffix of the uid in the value of [`REBUILD`] that makes the rebuild ignore the catalog checkpoint in the bucket.
pub const REBUILD_WITHOUT_ROOT: &str = ",without-root";
/// The last suffix in the value of [`REBUILD`], with which the rebuild takes the prefix from a running cluster.
pub const REBUILD_FORCE: &str = ",force";
pub const RENEW_CA: &str = "tracing.vivace.dev/renew-ca";
/// A new value rotates the tokens; the previous ones stay valid for a week.
pub const RENEW_TOKEN: &str = "tracing.vivace.dev/renew-token";
/// A new value revokes the previous tokens at once.
pub const REVOKE_TOKEN: &str = "tracing.vivace.dev/revoke-token";

/// Value of the labels `name` and `part-of`.
pub const APP: &str = "tracing";
/// Value of [`NAME`] on the chart's objects.
pub(crate) const OPERATOR: &str = "vivace-operator";
/// Component of the nodes.
pub const STORAGE: &str = "storage";
/// Component of the scanners, and the name of their container.
pub const SCANNER: &str = "scanner";
/// Component of the Job that empties the bucket.
pub const PURGE: &str = "purge";
/// Component of the Job that copies the blocks from a volume into a bucket.
pub const COPY: &str = "copy";
/// The volume with the key of redaction.
pub(crate) const REDACT_KEY_VOLUME: &str = "redact-key";
/// The container the node runs in.
pub const CONTAINER: &str = "node";
/// The only group of a cluster without zones.
pub const POOL: &str = "node";

/// Labels that select the pods of a cluster's nodes.
pub fn selector(cluster: &str) -> BTreeMap<String, String> {
    component_selector(cluster, STORAGE)
}

/// Labels that select the pods of a cluster's scanners.
pub fn scanner_selector(cluster: &str) -> BTreeMap<String, String> {
    component_selector(cluster, SCANNER)
}

fn component_selector(cluster: &str, component: &str) -> BTreeMap<String, String> {
    [(NAME, APP), (INSTANCE, cluster), (COMPONENT, component)]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
}

/// Labels of every object that belongs to a cluster.
pub fn labels(cluster: &str) -> BTreeMap<String, String> {
    [
        (NAME, APP),
        (INSTANCE, cluster),
        (PART_OF, APP),
        (MANAGED_BY, MANAGER),
        (CLUSTER, cluster),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}

/// Labels of a Secret that is not among the applied objects, and so must not be pruned as obsolete.
pub(crate) fn kept_labels(cluster: &str) -> BTreeMap<String, String> {
    let mut labels = labels(cluster);
    labels.remove(MANAGED_BY);
    labels
}

/// Annotations of an object without an owner. Argo CD, where it tracks by the label [`INSTANCE`], takes such an object for
/// a leftover of an application with the cluster's name, and would prune it.
pub fn unpruned() -> BTreeMap<String, String> {
    [
        ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
        ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}

/// The annotations of [`unpruned`] that an object lacks. A value that a user has set stays.
pub(crate) fn missing_unpruned(annotations: Option<&BTreeMap<String, String>>) -> BTreeMap<String, String> {
    let mut missing = unpruned();
    missing.retain(|key, _| annotations.is_none_or(|present| !present.contains_key(key)));
    missing
}

/// The hash in names, annotations and the nodes' reports. It must never change: pods would restart.
pub(crate) fn hash(bytes: impl AsRef<[u8]>) -> String {
    format!("{:016x}", twox_hash::XxHash3_64::oneshot(bytes.as_ref()))
}

/// Label selector for a list of everything that belongs to a cluster.
pub fn list_selector(cluster: &str) -> String {
    format!("{CLUSTER}={cluster},{MANAGED_BY}={MANAGER}")
}

/// Label selector for a list of the StatefulSets, pods or volume claims of a cluster's nodes.
pub fn nodes_selector(cluster: &str) -> String {
    format!("{},{COMPONENT}={STORAGE}", list_selector(cluster))
}

/// Label selector for a list of the pods of a cluster's scanners.
pub fn scanners_selector(cluster: &str) -> String {
    format!("{},{COMPONENT}={SCANNER}", list_selector(cluster))
}

/// Longest StatefulSet name: with a dash and a ten-character revision it must fit into a label value of 63 characters.
const SET_MAX: usize = 52;

/// The group name of a zone: the zone's name, or a prefix and a hash if the StatefulSet's name would be too long.
pub fn group(cluster: &str, zone: &str) -> String {
    let length_max = SET_MAX.saturating_sub(cluster.len() + 1);
    if zone.len() <= length_max {
        return zone.to_owned();
    }
    let hash = twox_hash::XxHash3_64::oneshot(zone.as_bytes()) & 0xffff;
    let kept = zone
        .get(..length_max.saturating_sub(5))
        .unwrap_or_default()
        .trim_end_matches('-');
    format!("{kept}-{hash:04x}")
}

/// The names of the groups that a spec with these zones has.
pub(crate) fn groups(cluster: &str, zones: &[String]) -> Vec<String> {
    if zones.is_empty() {
        return vec![POOL.to_owned()];
    }
    zones.iter().map(|zone| group(cluster, zone)).collect()
}

/// Name of a group's StatefulSet, which is also the prefix of its pod names.
pub fn set(cluster: &str, group: &str) -> String {
    format!("{cluster}-{group}")
}

/// PromQL matchers for the pods of exactly one cluster. They list its StatefulSets, since `main-.*` would also match
/// the pods of a cluster `main-eu`.
pub fn promql_matchers<'a>(namespace: &str, cluster: &str, groups: impl IntoIterator<Item = &'a str>) -> String {
    let sets: Vec<String> = groups.into_iter().map(|group| set(cluster, group)).collect();
    format!("namespace=\"{namespace}\",pod=~\"({})-[0-9]+\"", sets.join("|"))
}

/// Longest object name (a DNS subdomain).
const OBJECT_MAX: usize = 253;
/// Longest value of a label.
const LABEL_MAX: usize = 63;

/// A valid object name for `text`: the text itself if valid, otherwise its valid characters and a hash, so that
/// different texts get different names.
pub fn object(text: &str) -> String {
    let is_inner = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    distinct(&text.to_ascii_lowercase(), text, OBJECT_MAX, is_inner)
}

/// A valid label value for `text`, by the same rule.
pub fn label(text: &str) -> String {
    let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    distinct(text, text, LABEL_MAX, is_inner)
}

/// `text` if it equals `near` and is valid; otherwise a sanitized prefix of `near` and a hash of `text`.
fn distinct(near: &str, text: &str, most: usize, is_inner: impl Fn(u8) -> bool) -> String {
    let is_end = |character: char| character.is_ascii_alphanumeric();
    let has_ends = near.starts_with(is_end) && near.ends_with(is_end);
    if near == text && has_ends && near.len() <= most && near.bytes().all(&is_inner) {
        return text.to_owned();
    }
    let kept = near.replace(|one: char| !(one.is_ascii() && is_inner(one as u8)), "-");
    let kept = kept.get(..most - 17).unwrap_or(&kept).trim_matches(|one| !is_end(one));
    let dash = if kept.is_empty() { "" } else { "-" };
    format!("{kept}{dash}{}", hash(text))
}

/// Pod of a group.
pub fn pod(cluster: &str, group: &str, ordinal: u32) -> String {
    format!("{cluster}-{group}-{ordinal}")
}

/// The pod whose node bootstraps a cluster: ordinal 0 of the first zone, or of the only group if there are no zones.
pub fn founder(cluster: &str, zones: &[String]) -> String {
    let group = zones
        .first()
        .map_or_else(|| POOL.to_owned(), |zone| group(cluster, zone));
    pod(cluster, &group, 0)
}

/// Volume claim of a pod.
pub fn claim(pod: &str) -> String {
    format!("data-{pod}")
}

/// The group of the pod that has this claim.
pub(crate) fn group_of_claim<'a>(cluster: &str, claim: &'a str) -> Option<&'a str> {
    let (group, ordinal) = claim.strip_prefix(&self::claim(&set(cluster, "")))?.rsplit_once('-')?;
    ordinal.parse::<u32>().ok().map(|_| group)
}

/// Ordinal of a pod of this group; `None` for any other pod.
pub fn ordinal(cluster: &str, group: &str, pod: &str) -> Option<u32> {
    let ordinal = pod.strip_prefix(&set(cluster, group))?.strip_prefix('-')?;
    // "00" parses as 0, but is not the name of pod 0.
    (ordinal == "0" || !ordinal.starts_with('0'))
        .then(|| ordinal.parse().ok())
        .flatten()
}

/// Job that empties the bucket's prefix.
pub fn purge(cluster: &str) -> String {
    format!("{cluster}-purge")
}

/// Headless Service that gives every pod a name, ready or not.
pub fn peers(cluster: &str) -> String {
    format!("{cluster}-peers")
}

/// Service for spans.
pub fn ingest(cluster: &str) -> String {
    format!("{cluster}-ingest")
}

/// Service for queries.
pub fn query(cluster: &str) -> String {
    format!("{cluster}-query")
}

/// ConfigMap with the nodes' settings.
pub fn config(cluster: &str) -> String {
    format!("{cluster}-config")
}

/// Secret with the operator's CA.
pub fn ca(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// Secret with the nodes' certificate.
pub fn peer_tls(cluster: &str) -> String {
    format!("{cluster}-peer-tls")
}

/// The scanners' Deployment, ConfigMap, ServiceAccount, NetworkPolicy and PodMonitor.
pub fn scanners(cluster: &str) -> String {
    format!("{cluster}-scanners")
}

/// Secret with the scanners' certificate.
pub fn scanner_tls(cluster: &str) -> String {
    format!("{cluster}-scanner-tls")
}

/// The DNS name in the scanners' certificate. The nodes' wildcard does not cover it, and no two clusters share it.
pub fn scanner_identity(cluster: &str, namespace: &str) -> String {
    format!("{}.{namespace}.svc", scanners(cluster))
}

/// Secret with the operator's CA for clients.
pub fn client_ca(cluster: &str) -> String {
    format!("{cluster}-client-ca")
}

/// Secret with the certificate that nodes present to clients.
pub fn client_tls(cluster: &str) -> String {
    format!("{cluster}-client-tls")
}

/// ConfigMap into which OpenShift writes its CA for Services.
pub fn service_ca(cluster: &str) -> String {
    format!("{cluster}-service-ca")
}

/// ConfigMap in the cluster's namespace with the CA that its clients must trust.
pub fn cluster_ca(cluster: &str) -> String {
    format!("trc-{cluster}-ca")
}

/// ConfigMap in a TracingTenant's namespace with the CA that its clients must trust.
pub fn tenant_ca(tenant: &str) -> String {
    of_tenant(tenant, "ca")
}

/// Name of a tenant's object, shortened if needed: a TracingTenant's name may already have the maximum length.
fn of_tenant(tenant: &str, what: &str) -> String {
    let name = format!("trt-{tenant}-{what}");
    if name.len() <= OBJECT_MAX {
        return name;
    }
    let kept = name.get(..OBJECT_MAX - 17).unwrap_or_default();
    format!("{}-{}", kept.trim_end_matches(['-', '.']), hash(&name))
}

/// Secret with the token ledger.
pub fn access(cluster: &str) -> String {
    format!("{cluster}-access")
}

/// Secret with the token of a cluster-level grant, which belongs to no TracingTenant.
pub fn cluster_token(cluster: &str, grant: &str) -> String {
    format!("trc-{cluster}-{grant}")
}

/// Takes the place of a grant's name in the name of the Secret with its settings for SDKs.
pub fn sdk_settings(grant: &str) -> String {
    format!("{grant}-sdk")
}

/// Secret with a token of a TracingTenant.
pub fn tenant_token(tenant: &str, grant: &str) -> String {
    of_tenant(tenant, grant)
}

/// Secret with the credentials for remote-write receivers of span metrics.
pub fn span_metrics(cluster: &str) -> String {
    format!("{cluster}-span-metrics")
}

/// The PodMonitor that scrapes the open incidents.
pub fn changes(cluster: &str) -> String {
    format!("{cluster}-changes")
}

/// Secret with the per-tenant tokens of a PodMonitor.
pub fn scrape_tokens(monitor: &str) -> String {
    format!("{monitor}-tokens")
}

/// A pod's DNS name, which its peers and the operator use.
pub fn host(pod: &str, cluster: &str, namespace: &str) -> String {
    format!("{pod}.{}.{namespace}.svc", peers(cluster))
}

#[cfg(test)]
mod tests {
    //! Tests of the validity and uniqueness of generated names.

    use super::*;

    #[test]
    fn ordinals_are_parsed_only_from_pods_of_the_group() {
        assert_eq!(ordinal("main", "a", "main-a-0"), Some(0));
        assert_eq!(ordinal("main", "a", "main-a-12"), Some(12));
        assert_eq!(ordinal("main", "a", &pod("main", "a", 7)), Some(7));
        for other in [
            "main-b-0",
            "main-a-00",
            "main-a-",
            "main-a-x",
            "main-a",
            "main-a-b-0",
            "main-a--1",
        ] {
            assert_eq!(ordinal("main", "a", other), None, "{other}");
        }
    }

    #[test]
    fn invalid_names_get_distinct_valid_ones() {
        // A valid name stays unchanged, so its object is kept.
        for text in ["tempo", "trc-0f", "a"] {
            assert_eq!(object(text), text);
        }
        for text in ["shop", "Shop_1.a", "a"] {
            assert_eq!(label(text), text);
        }
        assert_eq!(object("Main_Tempo"), "main-tempo-8c4b8cf71fdba27e");
        let (long, longer) = ("t".repeat(64), "t".repeat(300));
        let texts = [
            "Tempo", "TEMPO", "tempo-", "-tempo", "___", "_", "shop.", "shop_", "shop-", "shöp", &long, &longer,
        ];
        for (name, most) in [(object as fn(&str) -> String, 253), (label, 63)] {
            let names: std::collections::BTreeSet<String> = texts.iter().map(|text| name(text)).collect();
            assert_eq!(names.len(), texts.len(), "{names:?}");
            let is_end = |byte: &u8| byte.is_ascii_alphanumeric();
            let is_good = |name: &String| {
                name.len() <= most
                    && name.as_bytes().first().is_some_and(is_end)
                    && name.as_bytes().last().is_some_and(is_end)
            };
            assert!(names.iter().all(is_good), "{names:?}");
        }
    }

    #[test]
    fn names_of_the_longest_tenant_fit() {
        let [a, b] = ["a", "b"].map(|end| format!("{}{end}", "t".repeat(252)));
        assert!(tenant_token(&a, "write").len() <= 253 && tenant_ca(&a).len() <= 253);
        let names = [
            tenant_token(&a, "write"),
            tenant_token(&a, "read"),
            tenant_token(&b, "write"),
            tenant_ca(&a),
        ];
        assert_eq!(std::collections::BTreeSet::from(names).len(), 4);
    }

    #[test]
    fn names_of_the_longest_cluster_fit() {
        let cluster = "c".repeat(40);
        let group = group(&cluster, "northamerica-northeast1-a");
        assert_eq!(group, "northa-5bf7");
        assert_ne!(group, super::group(&cluster, "northamerica-northeast1-b"));
        assert!(set(&cluster, &group).len() <= SET_MAX);
        assert!(pod(&cluster, &group, 199).len() <= 63 && ca(&cluster).len() <= 63 && peers(&cluster).len() <= 63);
        assert_eq!(
            super::group("main", "northamerica-northeast1-a"),
            "northamerica-northeast1-a"
        );
    }
}
