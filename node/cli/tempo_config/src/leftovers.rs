//! Judges the keys that no setting comes from: the reason why each is unnecessary, or the advice for an unsupported one.
//!
//! **Always holds:** a key with a value is unnecessary only if a row here says so, and a row says so only of what tunes Tempo's
//! internals or its pods, and changes nothing for senders and readers. A key without a row stays unsupported.

use std::sync::LazyLock;

use regex::Regex;

use crate::conversion::{duration, text};
use crate::keys::{Keys, Outcome};
use crate::report::KeyTranslation::{self, Translated, Unnecessary, Unsupported};
use crate::yaml::is_empty;

struct Row {
    verdict: KeyTranslation,
    remark: &'static str,
    /// Paths in [`Keys`], separated by spaces. Each covers the keys below it. `*` stands for any characters, `{a,b}` for
    /// either word, `[aA]` for either letter, and `ENTRY` for an entry of the overrides.
    patterns: &'static str,
}

const fn row(verdict: KeyTranslation, remark: &'static str, patterns: &'static str) -> Row {
    Row {
        verdict,
        remark,
        patterns,
    }
}

/// The first match counts.
#[rustfmt::skip]
const ROWS: &[Row] = &[
    row(Unsupported, "set listen.tls, or spec.clientTls, which covers all client ports",
        "server.{http,grpc}_tls_config server.tls_* distributor.receivers.*.tls"),
    row(Unsupported, "receive it with an OpenTelemetry Collector", "distributor.receivers.{kafka,opencensus}"),
    row(Unsupported, "forward spans with an OpenTelemetry Collector", "distributor.forwarders ENTRY.forwarders"),
    row(Unsupported, "see vivace usage", "distributor.{usage,cost_attribution} ENTRY.cost_attribution"),
    row(Unsupported, "Vivace logs no spans", "distributor.log_{received,discarded}_* distributor.metric_received_spans"),
    row(Unsupported, "overrides that were set through Tempo's API are not read", "overrides.user_configurable_overrides"),
    row(Unsupported, "Vivace limits live traces for each shard", "ENTRY.ingestion.max_global_traces_per_user"),
    row(Unsupported, "give the tenant a remote_write of its own", "ENTRY.metrics_generator.remote_write_headers"),
    row(Unsupported, "all tenants have the same interval", "ENTRY.metrics_generator.collection_interval"),
    row(Unsupported, "Vivace does not relabel: use filter_policies and dimensions", "*.write_relabel_configs"),
    row(Unsupported, "Vivace verifies certificates: trust the CA instead", "*insecure_skip_verify"),
    row(Unsupported, "Vivace queries no other store", "querier.trace_by_id.external"),
    row(Unsupported, "set the identity in the environment, or in spec.storage.credentials",
        "storage.trace.azure.{use_managed_identity,use_federated_token,user_assigned_id} chart.serviceAccount.annotations"),
    row(Unsupported, "give the clients Vivace's tokens", "chart.gateway.basicAuth"),
    row(Unsupported, "Vivace has no gateway: set spec.exposure, spec.clientTls and spec.auth",
        "chart.gateway.nginxConfig.{*Snippet,file,ssl,tlsSecretName}"),
    row(Unsupported, "set spec.exposure", "chart.{ingress,route,networkPolicy} chart.*.{ingress,route} \
         chart.*service.{annotations,loadBalancer*,type,nodePort,external*,additionalPorts} distributor.receivers.*.port"),
    row(Unsupported, "set spec.podTemplate", "chart.*{podAnnotations,podLabels}"),
    row(Unsupported, "set spec.serviceAccount", "chart.serviceAccount.name"),
    row(Unsupported, "set spec.image", "chart.*{[rR]egistry,[pP]ullSecrets}"),
    row(Unsupported, "set spec.autoscaling", "chart.*.autoscaling.enabled"),
    row(Unsupported, "set storage.ca_file, or spec.storage.tls.caConfigMapRef", "storage.trace.s3.tls_ca_path"),
    row(Unsupported, "name the dual-stack endpoint", "storage.trace.s3.enable_dual_stack"),
    row(Unsupported, "Vivace has metrics and alerts of its own for its objectives", "query_frontend.*_slo"),
    row(Unsupported, "Vivace's answers have the newest spans too", "query_frontend.query_end_cutoff"),
    row(Unsupported, "TraceQL metrics count spans of every kind: add kind = server to the queries", "*.filter_server_spans"),
    row(Unsupported, "probe /ready on the HTTP port", "internal_server"),
    row(Unsupported, "set spec.observability", "chart.{serviceMonitor,metaMonitoring,prometheusRule}"),
    row(Unsupported, "set spec.nodeSelector, spec.tolerations or spec.topology",
        "chart.*{nodeSelector,tolerations,affinity,topologySpreadConstraints,zoneAwareReplication}"),
    row(Unsupported, "Vivace deploys no object store: keep MinIO running", "chart.minio"),
    row(Unsupported, "flags and environment variables are not read", "chart.*extra{Args,Env,EnvFrom}"),
    row(Unsupported, "set spec.persistence", "chart.*persistence.{size,storageClass*}"),

    row(Translated, "gRPC queries are served on the HTTP port", "server.grpc_listen_{address,port}"),

    row(Unnecessary, "every node runs all components",
        "target distributor.{ring,override_ring_key,extend_writes} compactor.{ring,override_ring_key} \
         ingester ingester_client metrics_generator_client live_store live_store_client \
         block_builder partition_ring_live_store \
         backend_scheduler backend_scheduler_client \
         backend_worker.{backend_scheduler_addr,backoff,ring,finish_*,override_ring_key} \
         querier metrics_generator.{enabled,ring,ring_mode,override_ring_key,instance_id} \
         ENTRY.ingestion.tenant_shard_size ENTRY.metrics_generator.{ring_size,forwarder}"),
    row(Unnecessary, "nodes replicate their own log and membership", "memberlist ingest distributor.kafka_config"),
    row(Unnecessary, "nodes have their own caches", "cache storage.trace.{cache*,background_cache,memcached,redis} chart.memcached*"),
    row(Unnecessary, "Vivace has its own block format and catalog",
        "storage.trace.{block,wal,pool,search,blocklist_poll*,empty_tenant_deletion_*} ENTRY.storage"),
    row(Unnecessary, "Vivace plans its own compaction",
        "{compactor,backend_worker,ENTRY}.compaction.{compaction_*,compacted_block_retention,max_*,retention_concurrency} \
         compactor.compaction.{v2_*,chunk_size_bytes,flush_size_bytes,iterator_buffer_size}"),
    row(Unnecessary, "Vivace plans its own queries",
        "query_frontend.{max_retries,max_batch_size,response_consumers,weights} \
         query_frontend.*.{concurrent_jobs,target_bytes_per_job,*_shards,*_per_shard,query_backend_after,query_ingesters_until} \
         query_frontend.*.{interval,hedge_*} ENTRY.read.{max_blocks_per_tag_values_query,unsafe_query_hints}"),
    row(Unnecessary, "TraceQL metrics need no processor",
        "*metrics_generator.processor.local_blocks metrics_generator.{traces_storage,traces_query_storage}"),
    row(Unnecessary, "Vivace buffers metrics in its own way",
        "metrics_generator.storage.{path,wal,remote_write_flush_deadline} *.service_graphs.{max_items,workers} \
         *.remote_write.*.{name,queue_config,metadata_config,remote_timeout}"),
    row(Unnecessary, "Vivace's client for the object store does not need it",
        "storage.trace.{s3,gcs,azure}.{hedge_*,*buffer*,part_size,list_blocks_concurrency,retry_*,max_retries} \
         storage.trace.s3.{forcepathstyle,bucket_lookup_type,native_aws_auth_enabled}"),
    row(Unnecessary, "HTTP and gRPC share one port, with Vivace's own limits",
        "server.{grpc_server_*,http_server_*_timeout,graceful_shutdown_timeout} \
         distributor.receivers.*.{include_metadata,keepalive}"),
    row(Unnecessary, "Tempo reads this key only from overrides.defaults", "tenants.*.ingestion.rate_strategy"),
    row(Unnecessary, "Vivace reloads its settings, and has one form of them",
        "overrides.{per_tenant_override_period,enable_legacy_overrides}"),
    row(Unnecessary, "Vivace sends no usage reports", "usage_report"),
    row(Unnecessary, "Vivace always offers it", "stream_over_http_enabled"),
    row(Unnecessary, "the operator sizes the pods: choose spec.size",
        "chart.*{replicas,resources,autoscaling,persistence,memBallastSizeMbs} memory"),
    row(Unnecessary, "the operator makes the pods and Services",
        "chart.*{[iI]mage,Probe,[sS]ecurityContext,[lL]abels,[aA]nnotations,[sS]trategy} \
         chart.*{Override,podDisruptionBudget,maxUnavailable,minReadySeconds} \
         chart.*{service,serviceDiscovery,appProtocol,terminationGracePeriodSeconds,revisionHistoryLimit,RetentionPolicy} \
         chart.*.{repository,registry,tag,pullPolicy,pullSecrets} chart.{serviceAccount,rbac,gateway,tempo.memberlist} \
         chart.global.{clusterDomain,dns*} chart.{configStorageType,external*} \
         chart.{ingester,distributor,querier,compactor,blockBuilder,liveStore,backendScheduler,backendWorker}.enabled"),
];

/// Switches that are unnecessary when they are on, because Vivace always behaves that way.
const ALWAYS_ON: &str = "*.send_exemplars *.send_native_histograms *.remote_write_add_org_id_header \
    query_frontend.multi_tenant_queries_enabled ENTRY.ingestion.retry_info_enabled search_enabled metrics_generator_enabled";
/// Keys that are unnecessary when they are false or 0.
const OFF_BY_DEFAULT: &str = "*.enabled *insecure* *.use_managed_identity *.use_federated_token *.signature_v2 \
    distributor.log_* chart.useExternalConfig *_slo *.query_end_cutoff *.filter_server_spans *.enable_dual_stack \
    internal_server.enable chart.gateway.nginxConfig.ssl compactor.disabled *.max_global_traces_per_user";
/// Keys that switch something on by their presence.
const ON_WHEN_EMPTY: &str = "distributor.receivers.{kafka,opencensus}$ *.remote_write.*.sigv4$";
/// The endings of keys, each with a value that asks for nothing special.
const USUAL_VALUES: [(&str, &str); 4] = [
    ("service.type", "ClusterIP"),
    ("egistry", "docker.io"),
    ("otlp.protocols.grpc.port", "4317"),
    ("otlp.protocols.http.port", "4318"),
];

pub(crate) fn judge(keys: &mut Keys) {
    for path in keys.pending() {
        if let Some(outcome) = outcome_of(keys, &path) {
            keys.judge(&path, outcome);
        }
    }
}

fn outcome_of(keys: &Keys, path: &str) -> Option<Outcome> {
    let value = keys.value(path).filter(|value| !is_empty(value));
    let text = value.and_then(text).unwrap_or_default();
    let is_off = text == "false" || value.and_then(duration).is_some_and(|duration| duration.is_zero());
    let is_usual = |(ending, usual): &(&str, &str)| path.ends_with(ending) && text == *usual;
    if value.is_none() && !MATCHERS.on_when_empty.is_match(path) {
        return Some(Outcome::unnecessary("has no value"));
    } else if text == "true" && MATCHERS.always_on.is_match(path) {
        return Some(Outcome::unnecessary("Vivace always does this"));
    } else if is_off && MATCHERS.off_by_default.is_match(path) {
        return Some(Outcome::unnecessary("is switched off"));
    } else if USUAL_VALUES.iter().any(is_usual) {
        return Some(Outcome::unnecessary("is the default"));
    }
    let mut rows = ROWS.iter().zip(&MATCHERS.rows);
    let (row, _) = rows.find(|(_, matcher)| matcher.is_match(path))?;
    Some(Outcome {
        verdict: row.verdict,
        ..Outcome::unnecessary(row.remark)
    })
}

struct Matchers {
    rows: Vec<Regex>,
    always_on: Regex,
    off_by_default: Regex,
    on_when_empty: Regex,
}

static MATCHERS: LazyLock<Matchers> = LazyLock::new(|| Matchers {
    rows: ROWS.iter().map(|row| compile(row.patterns)).collect(),
    always_on: compile(ALWAYS_ON),
    off_by_default: compile(OFF_BY_DEFAULT),
    on_when_empty: compile(ON_WHEN_EMPTY),
});

fn compile(patterns: &str) -> Regex {
    let alternatives = patterns
        .replace('.', r"\.")
        .replace('*', ".*")
        .replace('{', "(?:")
        .replace('}', ")")
        .replace([',', ' '], "|")
        .replace("ENTRY", r"(?:overrides\.defaults|tenants\.[^.]+)");
    Regex::new(&format!(r"^(?:{alternatives})(?:\.|$)")).expect("the patterns are valid")
}
