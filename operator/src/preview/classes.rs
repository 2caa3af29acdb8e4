//! The class of every field of both resources, of every annotation of the operator, and of every setting of the nodes.
//!
//! **To add a field**, add its name to a row of [`TABLE`], or write a row. The test `every_field_has_a_class` names each field
//! of the schemas that lacks one. At run time, a change of a field without a class counts as destructive. Not here: the
//! comparison of two values, which is in [`super::fields`].

use std::collections::{BTreeSet, HashMap};
use std::sync::LazyLock;

use super::Effect::{self, AccessEnds, DataDeleted, Note, ProtectionEnds, Unjudged};
use Change::{
    Any, Becomes, Falls, GainsItem, Leaves, LosesItem, Lowered, Narrowed, Raised, Removed, Replaced, SwitchedOff,
    Tightened,
};
use Class::{Derived, Harmless, On, Reserved};

/// The way in which the preview judges a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// No value deletes data, cuts off a client or removes a protection. Pods may restart.
    Harmless,
    /// The preview judges what the operator derives from the field: pods, volumes, settings, tenants, grants or data sources.
    Derived,
    /// `spec.config` cannot change this setting, so the field of the spec that sets it is judged instead.
    Reserved,
    /// This change has this effect, which the sentence describes. Other changes are harmless, unless another row names them.
    On(Change, Effect, &'static str),
}

/// A kind of change of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Any,
    /// The field had a value, and has none or an empty one.
    Removed,
    /// The field had a value, and has another or none.
    Replaced,
    /// A number, size or duration falls. A change from or to no value counts too, because settings omit some defaults.
    Lowered,
    Raised,
    /// A limit falls, or is set where there was none.
    Tightened,
    Becomes(&'static str),
    Leaves(&'static str),
    /// The value moves to an earlier one of this list.
    Falls(&'static [&'static str]),
    /// The field leaves this value. The other fields of its section count only if it has the value before and after the edit.
    SwitchedOff(&'static str),
    GainsItem,
    LosesItem,
    /// A list that admits everybody while it is empty gets its first item, or loses one and keeps others.
    Narrowed,
}

const MAY_LOSE_BUCKET: Class = On(Any, Unjudged, "the nodes may lose their bucket");
const MAY_LOSE_BACKUP: Class = On(Any, Unjudged, "the nodes may lose their backup");
const MAY_LOSE_GRAFANA: Class = On(Any, Unjudged, "Grafana may lose its data sources");
const MAY_REFUSE_JWTS: Class = On(Any, Unjudged, "the JWTs of an issuer may be refused");
const CHANGES_REMOTE_CLUSTER: Class = On(
    Any,
    Unjudged,
    "readers may lose a remote cluster, or see other spans of it",
);
const MAY_REFUSE_SPANS: Class = On(Tightened, Unjudged, "senders that reach the lower limit lose spans");
const LIMITS_QUERIES: Class = On(Tightened, Note, "queries that reach the lower limit fail or are cut");
const CLOSES_PORT: Class = On(SwitchedOff("true"), AccessEnds, "the port closes for its clients");
const MOVES_ADDRESS: Class = On(Replaced, AccessEnds, "clients lose their address");
const WEAKENS_DELETION: &str = "a mistaken deletion is harder to stop";

/// Each row has sections, the names of fields in each of them, and the class of those fields.
///
/// A section begins with `cluster` or `tenant` for the spec of a resource, with `annotations` for those that begin with the API
/// group, or with `config` for the nodes' settings. A list of sections is written like one section. If a section has a class
/// beside its fields, that class alone judges its addition and its removal.
#[rustfmt::skip]
const TABLE: &[(&str, &str, Class)] = &[
    // The pods and their volumes.
    ("cluster", "version size replicas replicationFactor paused config", Derived),
    ("cluster", "nodeSelector tolerations priorityClassName resources", Harmless),
    ("cluster", "hibernated", On(Becomes("true"), AccessEnds, "all nodes stop, and take neither spans nor queries")),
    ("cluster", "deletionPolicy", On(Falls(&["DeleteAll", "DeletePVCs", "Retain"]), ProtectionEnds, "deleting the resource will delete more of its data")),
    ("cluster.image", "tag digest pullPolicy pullSecrets", Harmless),
    ("cluster.image", "repository", On(Any, Unjudged, "the nodes run an image from elsewhere")),
    ("cluster.raft", "voters", Derived),
    ("cluster.topology", "zones zoneKey", Derived),
    ("cluster.topology", "hostAntiAffinity", On(Falls(&["Disabled", "Preferred", "Required"]), ProtectionEnds, "one machine may hold several copies of a span")),
    ("cluster.persistence", "size storageClassName accessModes", Derived),
    ("cluster.persistence", "maxSize autoReplaceAfter", Harmless),
    ("cluster.persistence", "whenScaled", On(Becomes("Delete"), ProtectionEnds, "a scale-down will delete volumes")),
    ("cluster.autoscaling", "mode minReplicas maxReplicas", Derived),
    ("cluster.autoscaling.scaleUp cluster.autoscaling.scaleDown", "cooldown maxStep stabilization", Harmless),
    ("cluster.autoscaling.scaleDown", "enabled", Harmless),
    ("cluster.autoscaling.targets", "cpuUtilization diskUtilization ingestBytesPerSecond memoryUtilization queryQueueDepth", Harmless),
    ("cluster.upgrade", "finalize minReadySeconds partition progressDeadline strategy", Harmless),
    ("cluster.upgrade.maintenanceWindow", "cron duration timeZone", Harmless),
    ("cluster.commonMetadata cluster.podTemplate.metadata cluster.scanners.podTemplate.metadata", "annotations labels", Harmless),
    ("cluster.podTemplate.spec", "affinity nodeSelector priorityClassName tolerations topologySpreadConstraints", Harmless),
    ("cluster.serviceAccount", "annotations create name", MAY_LOSE_BUCKET),
    ("cluster.tls", "caDuration duration renewBefore", Harmless),
    ("cluster.tls", "mode", Derived),
    ("cluster.tls.issuerRef", "kind name", Derived),
    ("cluster.tls.secretRef", "name", Derived),

    // Scanners hold no data, and the nodes scan without them.
    ("cluster", "scanners", Derived),
    ("cluster.scanners", "mode minReplicas maxReplicas resources nodeSelector tolerations priorityClassName", Harmless),
    ("cluster.scanners", "credentials", On(Removed, ProtectionEnds, "scanners get the nodes' credentials, which can write to the bucket")),
    ("cluster.scanners.credentials", "mode roleArn azureClientId gcpServiceAccount", Harmless),
    ("cluster.scanners.credentials.secretKeys", "accessKeyId accountKey secretAccessKey serviceAccountKey sessionToken", Harmless),
    ("cluster.scanners.credentials.secretRef cluster.scanners.tlsSecretRef", "name", Harmless),
    ("cluster.scanners.podTemplate", "spec", Harmless),
    ("cluster.scanners.scaleDown", "stabilization", Harmless),
    ("cluster.scanners.serviceAccount", "annotations create name", Harmless),

    // The bucket and the backup.
    ("cluster.storage", "type", On(Leaves("Filesystem"), Note, "the blocks move into the bucket, which cannot be reverted")),
    ("cluster.storage", "s3 gcs azure restoreFrom", Harmless),
    ("cluster.storage", "type prefix credentials", MAY_LOSE_BUCKET),
    ("cluster.storage", "recovery", On(Leaves("Automatic"), ProtectionEnds, "lost volumes are no longer rebuilt from the bucket without a command")),
    ("cluster.storage.s3", "bucket endpoint region forcePathStyle kmsKeyId", MAY_LOSE_BUCKET),
    ("cluster.storage.gcs", "bucket", MAY_LOSE_BUCKET),
    ("cluster.storage.azure", "account container endpoint", MAY_LOSE_BUCKET),
    ("cluster.storage.credentials", "mode roleArn azureClientId gcpServiceAccount", MAY_LOSE_BUCKET),
    ("cluster.storage.credentials.secretKeys", "accessKeyId accountKey secretAccessKey serviceAccountKey sessionToken", MAY_LOSE_BUCKET),
    ("cluster.storage.credentials.secretRef", "name", MAY_LOSE_BUCKET),
    ("cluster.storage.tls.caConfigMapRef", "key name", MAY_LOSE_BUCKET),
    ("cluster", "backup", On(Removed, ProtectionEnds, "the nodes make no more snapshots")),
    ("cluster.backup", "interval retention", Derived),
    ("cluster.backup", "maxAge restore verifyPeriod", Harmless),
    ("cluster.backup", "suspended", On(Becomes("true"), ProtectionEnds, "the nodes make no more snapshots")),
    ("cluster.backup", "takeOver", On(Any, Unjudged, "the nodes may expire the snapshots of another cluster")),
    ("cluster.backup.storage", "type prefix s3 gcs azure credentials role", MAY_LOSE_BACKUP),
    ("cluster.backup.storage.s3", "bucket endpoint region forcePathStyle kmsKeyId", MAY_LOSE_BACKUP),
    ("cluster.backup.storage.gcs", "bucket", MAY_LOSE_BACKUP),
    ("cluster.backup.storage.azure", "account container endpoint", MAY_LOSE_BACKUP),
    ("cluster.backup.storage.role", "arn externalId", MAY_LOSE_BACKUP),
    ("cluster.backup.storage.credentials.secretKeys", "accessKeyId accountKey secretAccessKey serviceAccountKey sessionToken", MAY_LOSE_BACKUP),
    ("cluster.backup.storage.credentials.secretRef", "name", MAY_LOSE_BACKUP),

    // Retention, limits and redaction are judged by the limits that each tenant ends up with.
    ("cluster.retention tenant.retention", "default erase keep keepPercent maxBytes thinAfter", Derived),
    ("cluster.retention", "deleteGrace maxBytesPerTenant maximum", Derived),
    ("cluster.retention.archive tenant.retention.archive", "enabled maxAge maxBytes maxTraces", Derived),
    ("cluster.limits.savedQueries tenant.limits.savedQueries config.limits.defaults.saved_queries", "id name query since views", Harmless),
    ("cluster.limits cluster.limits.maximum tenant.limits", "ingestBurstBytes ingestBytesPerSecond maxLiveTraces maxTraceBytes queryConcurrency", Derived),
    ("cluster.limits tenant.limits", "maxSearchRange redactDisabled", Derived),
    ("cluster.limits.sampling tenant.limits.sampling", "percent spansPerSecond", Derived),
    ("cluster.limits.samplingStrategies tenant.limits.samplingStrategies", "operation percent service tracesPerSecond", Derived),
    ("cluster.limits", "redactKeySecretName", On(Replaced, AccessEnds, "without the former key, searches no longer find the values that it has hashed")),
    ("cluster.limits.redact tenant.limits.redact config.limits.defaults.redact", "attribute name named pattern with", Derived),
    ("cluster.limits.prices", "cacheWrite cachedInput input model output", Derived),
    ("cluster.limits.classification tenant.limits.classification", "failureCodes healthChecks notHealthChecks successCodes", Derived),
    ("cluster.limits.classification.rules tenant.limits.classification.rules config.limits.defaults.classification.rules", "name", Derived),
    ("cluster.limits.classification.rules.match tenant.limits.classification.rules.match config.limits.defaults.classification.rules.match", "attributes error event group kind name scope service", Derived),
    ("cluster.limits.classification.rules.set tenant.limits.classification.rules.set", "failed operation operationAttribute peer peerAttribute peerType role", Derived),

    // Tenants and access.
    ("cluster.auth", "mode", On(Leaves("Header"), AccessEnds, "the spans of all tenants but single-tenant can no longer be read")),
    ("cluster.auth.tenancy", "namespaceSelector", Derived),
    ("cluster.auth.tenancy", "mode", On(Becomes("Strict"), AccessEnds, "the senders of tenants without a TracingTenant are refused")),
    ("cluster.auth.tenancy", "mode", On(Leaves("Strict"), ProtectionEnds, "senders can create tenants")),
    ("cluster.auth.tenancy", "maxTenants", MAY_REFUSE_SPANS),
    ("cluster.auth.tenancy", "adopt", On(GainsItem, ProtectionEnds, "another namespace gets the existing spans of a tenant")),
    ("cluster.auth.access", "mode senderNamespaceSelector issuers", Derived),
    ("cluster.auth.access.grants tenant.access.grants", "hide name remoteClusters resource roles spans", Derived),
    ("cluster.auth.access.grants", "tenants tenantsFrom", Derived),
    ("cluster.auth.access.grants.certificate", "dns uri", Derived),
    ("cluster.auth.access.grants.jwt tenant.access.grants.jwt tenant.access.readers", "claims issuer subject", Derived),
    ("cluster.auth.access.issuers", "issuer name", Derived),
    ("cluster.auth.access.issuers", "audiences", On(LosesItem, AccessEnds, "JWTs for a removed audience are refused")),
    ("cluster.auth.access.issuers", "jwksUrl tokenHeader caConfigMapRef", MAY_REFUSE_JWTS),
    ("cluster.auth.access.issuers", "trustEmails", On(Becomes("true"), ProtectionEnds, "grants accept addresses that are not verified")),
    ("cluster.auth.access.issuers", "trustEmails", On(Leaves("true"), AccessEnds, "grants refuse addresses that are not verified")),
    ("cluster.auth.access.issuers", "signIn", On(Removed, AccessEnds, "users can no longer sign in to the web UI")),
    ("cluster.auth.access.issuers.signIn", "clientId clientSecretName scopes tokenUrl", MAY_REFUSE_JWTS),
    ("cluster.auth.access.issuers.caConfigMapRef", "key name", MAY_REFUSE_JWTS),
    ("cluster.clientTls", "mode", Derived),
    ("cluster.clientTls", "plaintext", On(Becomes("Refuse"), AccessEnds, "clients that connect without TLS are refused")),
    ("cluster.clientTls", "plaintext", On(Leaves("Refuse"), ProtectionEnds, "clients may send spans and tokens without TLS")),
    ("cluster.clientTls.issuerRef", "kind name", Derived),
    ("cluster.clientTls.secretRef cluster.clientTls.caSecretRef", "name", Derived),
    ("cluster.clientTls.clientCaRef", "key name", Derived),
    ("tenant", "tenantId", Derived),
    ("tenant", "deletionPolicy", On(Becomes("Delete"), ProtectionEnds, "deleting the resource will delete its spans")),
    ("tenant.clusterRef", "name namespace", Derived),
    ("tenant.access", "serviceAccounts", Derived),

    // The ways by which clients reach the nodes.
    ("cluster.receivers.otlp.grpc cluster.receivers.otlp.http cluster.receivers.jaeger cluster.receivers.xray cluster.receivers.zipkin cluster.query.jaeger cluster.query.zipkin", "enabled", CLOSES_PORT),
    ("cluster.receivers.otlp.grpc cluster.receivers.otlp.http", "port", MOVES_ADDRESS),
    ("cluster.receivers.otlp.http", "allowedOrigins", Derived),
    ("cluster.receivers.jaeger", "udp", On(Leaves("true"), AccessEnds, "the port closes for its clients")),
    ("cluster.receivers.jaeger cluster.receivers.xray", "tenant", Derived),
    ("cluster.exposure", "preferSameZone", Harmless),
    ("cluster.exposure.service", "type", On(SwitchedOff("LoadBalancer"), AccessEnds, "the clients of the load balancer lose their address")),
    ("cluster.exposure.service", "type", On(Becomes("ClusterIP"), AccessEnds, "clients outside Kubernetes lose their address")),
    ("cluster.exposure.service", "annotations loadBalancerClass", On(Any, Unjudged, "a load balancer may get another address, or admit other clients")),
    ("cluster.exposure.service", "loadBalancerSourceRanges", On(Narrowed, AccessEnds, "the load balancer admits fewer clients")),
    ("cluster.exposure.service", "loadBalancerSourceRanges", On(Removed, ProtectionEnds, "the load balancer admits every client")),
    ("cluster.exposure.ingress cluster.exposure.gateway cluster.exposure.route", "enabled", On(SwitchedOff("true"), AccessEnds, "clients outside Kubernetes lose their address")),
    ("cluster.exposure.ingress cluster.exposure.gateway", "queries", On(Leaves("true"), AccessEnds, "readers outside Kubernetes lose their address")),
    ("cluster.exposure.ingress", "host", MOVES_ADDRESS),
    ("cluster.exposure.ingress", "annotations className tlsSecretName", On(Any, Unjudged, "the Ingress may admit other clients")),
    ("cluster.exposure.gateway", "hostnames", On(Narrowed, AccessEnds, "clients lose their address")),
    ("cluster.exposure.gateway", "parentRefs", On(Removed, AccessEnds, "the clients of a Gateway lose their address")),
    ("cluster.exposure.gateway.parentRefs", "name namespace sectionName", On(Any, AccessEnds, "the clients of a Gateway may lose their address")),
    ("cluster.exposure.route", "otlpGrpcHost otlpHttpHost queryHost", MOVES_ADDRESS),
    ("cluster.exposure.networkPolicy", "enabled", On(SwitchedOff("true"), ProtectionEnds, "every pod can reach all ports of the nodes")),
    ("cluster.exposure.networkPolicy", "enabled", On(Becomes("true"), Unjudged, "the NetworkPolicy may block clients, or connections of the nodes")),
    ("cluster.exposure.networkPolicy", "ingestFrom queryFrom", On(Narrowed, AccessEnds, "the NetworkPolicy may admit fewer clients")),
    ("cluster.exposure.networkPolicy", "ingestFrom queryFrom", On(Removed, ProtectionEnds, "the NetworkPolicy admits every client")),
    ("cluster.exposure.networkPolicy", "extraIngress", On(LosesItem, AccessEnds, "the NetworkPolicy may admit fewer clients")),
    ("cluster.exposure.networkPolicy", "extraEgress", On(LosesItem, Unjudged, "the nodes may no longer reach a service that they need")),

    // Grafana's data sources are the way by which most readers come.
    ("cluster.grafana", "discoverCorrelations publicUrl", Harmless),
    ("cluster.grafana", "api", On(Removed, AccessEnds, "a Grafana loses its data sources")),
    ("cluster.grafana.api", "url orgId", MAY_LOSE_GRAFANA),
    ("cluster.grafana.api.caConfigMapRef cluster.grafana.api.tokenSecretRef", "key name", Harmless),
    ("cluster.grafana.correlations tenant.grafana.correlations", "logsDatasourceUid metricsDatasourceUid profilesDatasourceUid serviceMapDatasourceUid", Harmless),
    ("cluster.grafana.dashboards", "folder labels mode", Harmless),
    ("cluster.grafana.datasource tenant.grafana", "enabled", Derived),
    ("cluster.grafana.datasource", "perTenant uid", Derived),
    ("cluster.grafana.datasource", "url", MAY_LOSE_GRAFANA),
    ("cluster.grafana.datasource", "editable isDefault jsonData name", Harmless),
    ("cluster.grafana.operator cluster.grafana.sidecar", "enabled", On(Becomes("Never"), AccessEnds, "a Grafana loses its data sources")),
    ("cluster.grafana.operator cluster.grafana.sidecar", "enabled", On(Leaves("Always"), Unjudged, "Grafana may lose its data sources")),
    ("cluster.grafana.operator", "allowCrossNamespaceImport", On(Leaves("true"), AccessEnds, "a Grafana in another namespace loses its data sources")),
    ("cluster.grafana.operator", "instanceSelector", MAY_LOSE_GRAFANA),
    ("cluster.grafana.operator", "resyncPeriod", Harmless),
    ("cluster.grafana.sidecar", "kind label labelValue namespace", MAY_LOSE_GRAFANA),
    ("tenant", "displayName", Harmless),
    ("tenant.grafana", "name", Harmless),

    // Metrics, notifications and links are made from spans, and change none.
    ("cluster.remoteClusters", "timeout", LIMITS_QUERIES),
    ("cluster.remoteClusters", "localName", On(Replaced, AccessEnds, "requests that name this cluster are refused")),
    ("cluster.remoteClusters", "clusters", On(Removed, AccessEnds, "readers lose a remote cluster")),
    ("cluster.remoteClusters.clusters", "name calledServices", Harmless),
    ("cluster.remoteClusters.clusters", "url localTenant tenant", CHANGES_REMOTE_CLUSTER),
    ("cluster.remoteClusters.clusters.tokenSecretRef cluster.remoteClusters.clusters.caConfigMapRef", "key name", CHANGES_REMOTE_CLUSTER),
    ("cluster.remoteClusters.clusters", "allowPlaintext", On(Becomes("true"), ProtectionEnds, "a token and spans may travel without TLS")),
    ("cluster.links", "name pages url", Harmless),
    ("cluster.rollouts tenant.rollouts", "workloads", Harmless),
    ("cluster.observability", "logFormat logLevel", Harmless),
    ("cluster.observability.podMonitor cluster.observability.serviceMonitor cluster.observability.prometheusRule", "enabled", On(Becomes("Never"), Note, "Prometheus loses metrics or alerts of the nodes")),
    ("cluster.observability.podMonitor cluster.observability.serviceMonitor cluster.observability.prometheusRule", "labels", Harmless),
    ("cluster.observability.serviceMonitor", "interval", Harmless),
    ("cluster.observability.prometheusRule", "disabledAlerts runbook", Harmless),
    ("cluster.incidents", "enabled", On(Becomes("false"), Note, "the nodes no longer detect incidents on a timer")),
    ("cluster.incidents", "externalUrl", Harmless),
    ("cluster.incidents", "receivers", On(Removed, Note, "a receiver gets no more notifications")),
    ("cluster.incidents.receivers", "environments headerSecretRefs headers labels name namespaces optIn secretName services tenants topics type", Harmless),
    ("cluster.incidents.receivers.bearerTokenSecretRef cluster.incidents.receivers.tls.caConfigMapRef", "key name", Harmless),
    ("cluster.incidents.receivers.tls.secretRef", "name", Harmless),
    ("tenant.incidents", "receivers", On(LosesItem, Note, "a receiver gets no more notifications")),
    ("cluster.spanMetrics tenant.spanMetrics", "enabled", On(Becomes("Never"), Note, "the metrics from spans end")),
    ("cluster.spanMetrics tenant.spanMetrics", "remoteWrite", On(Removed, Note, "a receiver gets no more metrics from spans")),
    ("cluster.spanMetrics tenant.spanMetrics", "dimensions maxLabelSets processors", Harmless),
    ("cluster.spanMetrics", "histograms interval scrape tenantLabel tenantTargets", Harmless),
    ("cluster.spanMetrics.remoteWrite tenant.spanMetrics.remoteWrite", "headerSecretRefs message name url", Harmless),
    ("cluster.spanMetrics.remoteWrite.basicAuth tenant.spanMetrics.remoteWrite.basicAuth", "username", Harmless),
    ("cluster.spanMetrics.remoteWrite.basicAuth.passwordSecretRef cluster.spanMetrics.remoteWrite.bearerTokenSecretRef cluster.spanMetrics.remoteWrite.tls.caConfigMapRef", "key name", Harmless),
    ("tenant.spanMetrics.remoteWrite.basicAuth.passwordSecretRef tenant.spanMetrics.remoteWrite.bearerTokenSecretRef tenant.spanMetrics.remoteWrite.tls.caConfigMapRef", "key name", Harmless),
    ("cluster.spanMetrics.remoteWrite.sigv4 tenant.spanMetrics.remoteWrite.sigv4", "region", Harmless),
    ("cluster.spanMetrics.remoteWrite.tls.secretRef tenant.spanMetrics.remoteWrite.tls.secretRef", "name", Harmless),

    // The annotations with which users command the operator.
    ("annotations", "paused restart renew-token revoke-token", Derived),
    ("annotations", "renew-ca retire", Harmless),
    ("annotations", "finalize", On(Any, Note, "the version can no longer be rolled back once it is finalized")),
    ("annotations", "accept-volume-loss", On(Becomes("true"), ProtectionEnds, "hibernation may lose the volumes")),
    ("annotations", "force-remove", On(Any, DataDeleted, "the spans that only the named node has")),
    ("annotations", "rebuild-from-bucket", On(Any, DataDeleted, "the spans that are not in the bucket yet")),

    // The nodes' settings, whether they come from the spec or from `spec.config`.
    ("config", "access cluster incidents links node remote_clusters tenancy", Reserved),
    ("config", "backup", Derived),
    ("config.backup", "restore retention role storage suspended take_over verify_period", Reserved),
    ("config.backup", "interval", On(Raised, ProtectionEnds, "the newest snapshot lacks more spans")),
    ("config.storage", "azure ca_file filesystem gcs prefix s3 type", Reserved),
    ("config.storage", "move_from read_cache", Harmless),
    ("config.storage", "connect_timeout request_timeout retries_max retry_budget", On(Lowered, Unjudged, "requests to a slow bucket may fail")),
    ("config.storage", "probe", On(Leaves("true"), ProtectionEnds, "a node is ready without having reached its bucket")),
    ("config.listen", "admin http otlp_grpc otlp_http peer tls", Reserved),
    ("config.listen", "connection_age_max shutdown_grace", Harmless),
    ("config.listen", "body_rate_grace connections_max header_timeout http2_streams_max inflate_ratio_max request_bytes_max request_wire_bytes_max", MAY_REFUSE_SPANS),
    ("config.listen", "body_rate_min", On(Raised, Unjudged, "slow senders lose spans")),
    ("config.listen", "allowed_hosts", On(GainsItem, Unjudged, "the nodes may serve more clients without a token")),
    ("config.listen config.receivers.zipkin", "allowed_origins", On(LosesItem, AccessEnds, "the browsers of a removed origin are refused")),
    ("config.receivers", "jaeger xray zipkin", Derived),
    ("config.receivers", "log_events", On(Leaves("true"), AccessEnds, "the senders of OTLP logs are refused")),
    ("config.receivers.zipkin", "address", Derived),
    ("config.receivers.jaeger", "grpc http udp_binary udp_compact", Derived),
    ("config.receivers.xray", "tcp udp", Derived),
    ("config.receivers.jaeger config.receivers.xray", "tenant", On(Replaced, AccessEnds, "the spans of this port go to another tenant")),
    ("config.receivers.xray", "rate reservoir", On(Lowered, Unjudged, "senders sample fewer traces")),
    ("config.receivers.jaeger.sampling", "http", Derived),
    ("config.receivers.jaeger.sampling", "rate", On(Lowered, Unjudged, "senders sample fewer traces")),
    ("config.receivers.jaeger.sampling", "strategies_file", On(Any, Unjudged, "senders may sample fewer traces")),
    ("config.receivers.jaeger.sampling", "anonymous", On(Becomes("true"), ProtectionEnds, "samplers need no token")),
    ("config.receivers.jaeger.sampling", "anonymous", On(Leaves("true"), AccessEnds, "samplers without a token are refused")),
    ("config.limits", "delete_tenants tenant_holders tenants", Reserved),
    ("config.limits", "retention_bytes_max", Derived),
    ("config.limits", "redact_key_file", On(Replaced, AccessEnds, "without the former key, searches no longer find the values that it has hashed")),
    ("config.limits", "suspended_tenants", On(GainsItem, AccessEnds, "the spans of a tenant are refused until its TracingTenant is valid")),
    ("config.limits.defaults", "erase keep keep_percent redact_disabled retention retention_bytes_max thin_after", Derived),
    ("config.limits.defaults", "attribute_key_bytes_max attribute_value_bytes_max attributes_max events_max ingest_burst ingest_rate links_max live_traces_max trace_bytes_max trace_spans_max", MAY_REFUSE_SPANS),
    ("config.limits.defaults", "archive_enabled", On(Becomes("true"), ProtectionEnds, "readers may keep traces beyond the retention")),
    ("config.limits.defaults", "archive_age_max", On(Tightened, DataDeleted, "archived traces beyond the lower age")),
    ("config.limits.defaults", "archive_bytes_max archive_traces_max", Harmless),
    ("config.limits.defaults", "attribute_oversize", On(Becomes("reject"), Unjudged, "spans with a long attribute are refused")),
    ("config.limits.defaults", "exemplars_max metrics_range_max metrics_series_max search_limit_max search_range_max spans_per_spanset_max tag_names_max tag_values_bytes_max", LIMITS_QUERIES),
    ("config.limits.defaults", "queries_concurrent_max queries_memory_max queries_queued_max query_bytes_max query_join_steps_max query_memory_max query_samples_max query_spans_max query_time_max", LIMITS_QUERIES),
    ("config.limits.defaults", "trim_trace_ids", Harmless),
    ("config.limits.defaults.sampling", "percent spans_per_second", Derived),
    ("config.limits.defaults.sampling_strategies", "operation percent service traces_per_second", Derived),
    ("config.limits.defaults.prices", "cache_write cached_input input model output", Derived),
    ("config.limits.defaults.classification", "failure_codes health_checks not_health_checks success_codes", Derived),
    ("config.limits.defaults.classification.rules.set", "failed operation operation_attribute peer peer_attribute peer_type role", Derived),
    ("config.shards", "count follow_nodes", Harmless),
    ("config.replication", "batch_bytes linger tick", Harmless),
    ("config.wal", "scrub_rate segment_bytes", Harmless),
    ("config.wal", "quota_bytes", On(Lowered, Note, "the log fills sooner while the bucket is down")),
    ("config.wal", "scrub_interval", On(Becomes("0s"), ProtectionEnds, "the nodes no longer look for damage in their logs")),
    ("config.flush", "tail_bytes", Harmless),
    ("config.flush", "stop_timeout", On(Lowered, ProtectionEnds, "stopping nodes may leave spans on their volumes alone")),
    ("config.flush", "tail_age", On(Raised, ProtectionEnds, "spans stay on the volumes alone for longer")),
    ("config.compaction", "block_bytes_max input_blocks_max interval job_memory jobs_max row_group_spans window", Harmless),
    ("config.compaction", "enabled", On(Leaves("true"), Unjudged, "blocks are no longer merged, so queries may fail as they pile up")),
    ("config.retention", "interval", Harmless),
    ("config.retention", "delete_grace large_drop_wait orphan_age", On(Lowered, ProtectionEnds, WEAKENS_DELETION)),
    ("config.retention", "clock_jump_max drops_per_run_max", On(Raised, ProtectionEnds, WEAKENS_DELETION)),
    ("config.query", "jaeger zipkin", Derived),
    ("config.query", "recent_window search_limit share_after spans_per_spanset threads ui_logs_url", Harmless),
    ("config.query", "compare_requests_max concurrent_max expression_bytes_max metrics_intervals_max metrics_timeout response_bytes_max search_timeout tag_timeout trace_timeout", LIMITS_QUERIES),
    ("config.query", "mcp_enabled ui_enabled", On(Leaves("true"), AccessEnds, "readers lose this interface")),
    ("config.query", "mcp_origins", On(LosesItem, AccessEnds, "the browsers of a removed origin are refused")),
    ("config.query", "path_prefix", MOVES_ADDRESS),
    ("config.query.jaeger", "address grpc", Derived),
    ("config.query.zipkin", "autocomplete_keys lookback", Harmless),
    ("config.scanners", "certificate_name cores_max", Reserved),
    ("config.scanners", "spans_min", Harmless),
    ("config.memory", "heads in_flight in_flight_per_shard", MAY_REFUSE_SPANS),
    ("config.memory", "queries", LIMITS_QUERIES),
    ("config.memory", "block_cache column_cache span_metrics summaries", Harmless),
    ("config.log", "format level queries_slower_than repeats_per_minute", Harmless),
    ("config.self_tracing", "endpoint", Harmless),
    ("config.span_metrics", "tenants", Reserved),
    ("config.span_metrics", "external_labels interval tenant_label", Harmless),
    ("config.span_metrics.remote_write", "bearer_file header_files headers message name url", Harmless),
    ("config.span_metrics.remote_write.basic", "password_file username", Harmless),
    ("config.span_metrics.remote_write.sigv4", "access_key_id_file region secret_access_key_file", Harmless),
    ("config.span_metrics.remote_write.tls", "ca_file certificate_file key_file", Harmless),
    ("config.span_metrics.defaults", "dry_run exemplar_label histograms label_sets_max late_max processors span_names stale_after", Harmless),
    ("config.span_metrics.defaults.host_info", "host_identifiers metric_name", Harmless),
    ("config.span_metrics.defaults.service_graphs config.span_metrics.defaults.span_metrics", "dimensions enable_tracestate_span_multiplier filter_policies histogram_buckets span_multiplier_key", Harmless),
    ("config.span_metrics.defaults.service_graphs", "database_name_attributes enable_client_server_prefix enable_messaging_system_latency_histogram enable_virtual_node_label max_items peer_attributes wait workers", Harmless),
    ("config.span_metrics.defaults.span_metrics", "enable_instance_label enable_target_info target_info_excluded_dimensions", Harmless),
    ("config.span_metrics.defaults.span_metrics.dimension_mappings", "join name source_labels", Harmless),
    ("config.span_metrics.defaults.span_metrics.intrinsic_dimensions", "service span_kind span_name status_code status_message", Harmless),
];

/// The table by the paths of its fields.
struct Index {
    classes: HashMap<String, Vec<Class>>,
    sections: BTreeSet<&'static str>,
}

static INDEX: LazyLock<Index> = LazyLock::new(|| {
    let mut classes = HashMap::<String, Vec<Class>>::new();
    let mut sections = BTreeSet::new();
    for (paths, names, class) in TABLE {
        for section in paths.split(' ') {
            sections.insert(section);
            sections.extend(section.match_indices('.').map(|(end, _)| &section[..end]));
            for name in names.split(' ') {
                classes.entry(format!("{section}.{name}")).or_default().push(*class);
            }
        }
    }
    Index { classes, sections }
});

/// The classes of the field at a path such as `cluster.storage.s3.endpoint`; empty if it has none.
pub fn classes_of(path: &str) -> &'static [Class] {
    INDEX.classes.get(path).map_or(&[], Vec::as_slice)
}

/// Whether the table has fields below this path.
pub fn is_section(path: &str) -> bool {
    INDEX.sections.contains(path)
}

/// The paths of all fields with a class, in any order.
pub fn paths() -> impl Iterator<Item = &'static str> {
    INDEX.classes.keys().map(String::as_str)
}
