//! Rearranges translated settings into a TracingCluster and its TracingTenants.
//!
//! A setting moves to the field that the resource has for it, or else stays in `spec.config`. A TracingTenant has no such
//! field, so a tenant's other settings are unsupported. The resources are JSON here, because a node's crates do not depend
//! on `crds`; that crate's tests admit them.
//!
//! **Always holds:** `spec.config` has no setting that the operator reserves, and the report names the new places.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use settings::listen::SINGLE_TENANT;

use crate::draft::{Translator, get, put, take};
use crate::keys::{Outcome, join, leaves, name_of, segment};
use crate::report::KeyTranslation;
use crate::{remote_write, server};

/// The Secret that the user fills with Tempo's secrets.
pub(crate) const SECRET: &str = "vivace-credentials";
const API_VERSION: &str = "tracing.vivace.dev/v1alpha1";
const CLUSTER: &str = "vivace";
const TENANT_ID_BYTES_MAX: usize = 64;
/// Leaves room for a suffix within the 63 characters of a label.
const NAME_BYTES_MAX: usize = 50;
const LIVE_TRACES_MAX: u64 = 100_000_000;
const ADDRESSES: [&str; 3] = ["listen.http", "listen.otlp_grpc", "listen.otlp_http"];
const GROUPS: [&str; 3] = ["span-metrics", "service-graphs", "host-info"];

struct Field {
    setting: &'static str,
    /// Below `spec`.
    field: &'static str,
    /// `None` if the field cannot hold the value.
    convert: fn(&Value) -> Option<Value>,
}

const fn field(setting: &'static str, field: &'static str, convert: fn(&Value) -> Option<Value>) -> Field {
    Field {
        setting,
        field,
        convert,
    }
}

#[rustfmt::skip]
const CLUSTER_FIELDS: &[Field] = &[
    field("tenancy.multitenancy_enabled", "auth.mode", |is_on| Some(json!(if is_on == true { "Header" } else { "None" }))),
    field("log.level", "observability.logLevel", same),
    field("log.format", "observability.logFormat", same),
    field("listen.allowed_origins", "receivers.otlp.http.allowedOrigins", same),
    field("receivers.jaeger.grpc", "receivers.jaeger.enabled", enabled),
    field("receivers.jaeger.http", "receivers.jaeger.enabled", enabled),
    field("receivers.jaeger.udp_compact", "receivers.jaeger.udp", enabled),
    field("receivers.jaeger.udp_binary", "receivers.jaeger.udp", enabled),
    field("receivers.zipkin.address", "receivers.zipkin.enabled", enabled),
    field("query.jaeger.address", "query.jaeger.enabled", enabled),
    field("storage.type", "storage.type", same),
    field("storage.prefix", "storage.prefix", same),
    field("storage.s3.bucket", "storage.s3.bucket", same),
    field("storage.s3.region", "storage.s3.region", same),
    field("storage.s3.endpoint", "storage.s3.endpoint", same),
    field("storage.s3.kms_key_id", "storage.s3.kmsKeyId", same),
    field("storage.s3.virtual_hosted_style", "storage.s3.forcePathStyle", |is_virtual| Some(json!(is_virtual == false))),
    field("storage.gcs.bucket", "storage.gcs.bucket", same),
    field("storage.azure.account", "storage.azure.account", same),
    field("storage.azure.container", "storage.azure.container", same),
    field("span_metrics.tenant_label", "spanMetrics.tenantLabel", same),
    field("span_metrics.interval", "spanMetrics.interval", whole_seconds),
    field(remote_write::SETTING, "spanMetrics.remoteWrite", |all| Some(all.as_array()?.iter().map(receiver).collect())),
];

/// Below `limits.defaults` or a tenant's limits. Both resources have these fields.
#[rustfmt::skip]
const LIMIT_FIELDS: &[Field] = &[
    field("retention", "retention.default", same),
    field("ingest_rate", "limits.ingestBytesPerSecond", quantity),
    field("ingest_burst", "limits.ingestBurstBytes", quantity),
    field("trace_bytes_max", "limits.maxTraceBytes", quantity),
    field("search_range_max", "limits.maxSearchRange", whole_seconds),
    field("live_traces_max", "limits.maxLiveTraces", |count| Some(json!(count.as_u64()?.min(LIVE_TRACES_MAX)))),
];

/// Likewise for span metrics.
#[rustfmt::skip]
const GENERATOR_FIELDS: &[Field] = &[
    field("processors", "spanMetrics.processors", groups),
    field("label_sets_max", "spanMetrics.maxLabelSets", same),
    field("span_metrics.dimensions", "spanMetrics.dimensions", distinct),
];

/// The new place of each setting that has left the settings, by its path or that of its section.
type Places = BTreeMap<String, String>;

pub(crate) fn is_tenant_id(name: &str) -> bool {
    let is_plain = name
        .chars()
        .all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
    is_plain && name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.len() <= TENANT_ID_BYTES_MAX
}

pub(crate) fn of(mut settings: Value, access_mode: Option<&str>, translator: &mut Translator) -> Vec<Value> {
    for outcome in translator.keys.outcomes_mut() {
        let address = get(&settings, &outcome.setting);
        if address.and_then(|address| server::has_unusual_port(&outcome.setting, address)) == Some(true) {
            *outcome = Outcome::unsupported("the operator's Services have the standard port: change the clients");
        }
    }
    let mut places = Places::new();
    let tenants = tenants(&mut settings, &mut places, translator);
    let mut spec = json!({});
    move_fields(&mut settings, "", CLUSTER_FIELDS, &mut spec, &mut places);
    // A cluster's `Never` would also switch off the metrics of its tenants, so an empty list then stays in `spec.config`.
    let has_generating_tenant = tenants
        .iter()
        .any(|tenant| get(tenant, "spec.spanMetrics.enabled") == Some(&json!("Always")));
    if !has_generating_tenant || get(&settings, "span_metrics.defaults.processors") != Some(&json!([])) {
        move_switch(&mut settings, "defaults", &mut spec, &mut places);
    }
    move_scope(&mut settings, "defaults", &mut spec, &mut places);
    let has_named_tenant = tenants.iter().any(|tenant| tenant["spec"]["tenantId"] != SINGLE_TENANT);
    if has_named_tenant && spec["auth"]["mode"] != "Header" {
        translator
            .note("Multitenancy is off, so the operator accepts the TracingTenants only with spec.auth.mode: Header.");
    }
    if let Some(mode) = access_mode {
        put(&mut spec, "auth.access.mode", json!(mode));
    }
    if get(&spec, "receivers.jaeger.udp").is_some() {
        put(&mut spec, "receivers.jaeger.enabled", json!(true));
    }
    if spec["storage"]["type"] == "Filesystem" {
        spec["size"] = json!("demo");
        translator.note(
            "Blocks in a folder allow one node, so spec.size is demo. For production, name a bucket in spec.storage.",
        );
    } else {
        put(&mut spec, "storage.credentials.secretRef.name", json!(SECRET));
        translator.note(format!(
            "Create the Secret {SECRET} with the bucket's credentials, or set spec.storage.credentials.mode."
        ));
    }
    // The operator chooses folders, addresses and the files of credentials.
    for section in ["node", "storage"].into_iter().chain(ADDRESSES) {
        take(&mut settings, section);
    }
    places.insert("storage".to_owned(), "spec.storage.credentials".to_owned());
    if settings != json!({}) {
        spec["config"] = settings;
    }
    for outcome in translator
        .keys
        .outcomes_mut()
        .filter(|outcome| !outcome.setting.is_empty())
    {
        relocate(outcome, &places);
    }
    let cluster =
        json!({"apiVersion": API_VERSION, "kind": "TracingCluster", "metadata": {"name": CLUSTER}, "spec": spec});
    [vec![cluster], tenants].concat()
}

fn tenants(settings: &mut Value, places: &mut Places, translator: &mut Translator) -> Vec<Value> {
    let sections = ["limits.tenants", "span_metrics.tenants"];
    let entries = sections
        .iter()
        .filter_map(|section| get(settings, section)?.as_object());
    let ids: BTreeSet<String> = entries.flat_map(|entries| entries.keys().cloned()).collect();
    let mut resources = Vec::new();
    for (index, id) in ids.iter().enumerate() {
        let scope = join("tenants", &segment(id));
        let mut spec = json!({"clusterRef": {"name": CLUSTER}, "tenantId": id});
        move_switch(settings, &scope, &mut spec, places);
        move_scope(settings, &scope, &mut spec, places);
        take(settings, &join("limits", &scope));
        let rest = take(settings, &join("span_metrics", &scope)).unwrap_or_default();
        let lost: Vec<_> = leaves(&rest, "")
            .into_iter()
            .flatten()
            .map(|leaf| name_of(&leaf.path))
            .collect();
        if !lost.is_empty() && get(&spec, "spanMetrics.enabled") != Some(&json!("Never")) {
            translator.note(format!(
                "Unlike in Tempo, the tenant {id} gets the cluster's {}.",
                lost.join(", ")
            ));
        }
        let metadata = json!({"name": resource_name(id, index)});
        resources.push(json!({"apiVersion": API_VERSION, "kind": "TracingTenant", "metadata": metadata, "spec": spec}));
    }
    resources
}

/// The id if it is a valid name. A changed name ends with `.INDEX`, which keeps it apart from all others.
fn resource_name(id: &str, index: usize) -> String {
    let lower = id.to_ascii_lowercase().replace(['.', '_'], "-");
    let name = lower[..lower.len().min(NAME_BYTES_MAX)].trim_end_matches('-');
    if name == id {
        name.to_owned()
    } else {
        format!("{name}.{index}")
    }
}

/// Derives `spanMetrics.enabled` from the processors of `defaults` or of `tenants.ID`.
fn move_switch(settings: &mut Value, scope: &str, spec: &mut Value, places: &mut Places) {
    let processors = format!("span_metrics.{scope}.processors");
    match get(settings, &processors).and_then(Value::as_array).map(Vec::is_empty) {
        Some(true) => {
            take(settings, &processors);
            put(spec, "spanMetrics.enabled", json!("Never"));
            places.insert(processors, "spec.spanMetrics.enabled".to_owned());
        }
        Some(false) => put(spec, "spanMetrics.enabled", json!("Always")),
        None => {}
    }
}

/// Moves the limits and span metrics of `defaults` or of `tenants.ID`.
fn move_scope(settings: &mut Value, scope: &str, spec: &mut Value, places: &mut Places) {
    move_fields(settings, &join("limits", scope), LIMIT_FIELDS, spec, places);
    move_fields(settings, &join("span_metrics", scope), GENERATOR_FIELDS, spec, places);
}

fn move_fields(settings: &mut Value, section: &str, fields: &[Field], spec: &mut Value, places: &mut Places) {
    for field in fields {
        let setting = join(section, field.setting);
        if let Some(value) = get(settings, &setting).and_then(field.convert) {
            take(settings, &setting);
            put(spec, field.field, value);
            places.insert(setting, join("spec", field.field));
        }
    }
}

fn relocate(outcome: &mut Outcome, places: &Places) {
    let setting = outcome.setting.as_str();
    let section = setting.split('.').next().unwrap_or_default();
    if let Some(place) = places.get(setting).or_else(|| places.get(section)) {
        if section == "receivers" && outcome.verdict == KeyTranslation::Translated {
            outcome.remark = "on the protocol's standard port".to_owned();
        }
        outcome.setting.clone_from(place);
    } else if ADDRESSES.contains(&setting) {
        outcome.setting.clear();
        if outcome.verdict == KeyTranslation::Translated {
            outcome.remark = "the operator's Services have this port".to_owned();
        }
    } else if setting.split('.').nth(1) == Some("tenants") {
        *outcome = Outcome::unsupported("a TracingTenant has no field for this value");
    } else {
        outcome.setting = join("spec.config", setting);
    }
}

fn same(value: &Value) -> Option<Value> {
    Some(value.clone())
}

fn enabled(_: &Value) -> Option<Value> {
    Some(json!(true))
}

fn whole_seconds(period: &Value) -> Option<Value> {
    let text = period.as_str()?;
    let has_fraction = ["ms", "us", "ns"].iter().any(|unit| text.contains(unit));
    (!has_fraction).then(|| period.clone())
}

/// A size as a Kubernetes quantity, which has at most 12 digits here.
fn quantity(size: &Value) -> Option<Value> {
    let text = size.as_str()?.replace("KB", "k").replace('B', "");
    (text.bytes().filter(u8::is_ascii_digit).count() <= 12).then(|| json!(text))
}

/// The resources' lists are sets, and an empty one means the default.
fn distinct(list: &Value) -> Option<Value> {
    let items = list.as_array().filter(|items| !items.is_empty())?;
    let first_ones = items
        .iter()
        .enumerate()
        .filter(|(index, item)| !items[..*index].contains(item));
    Some(first_ones.map(|(_, item)| item.clone()).collect())
}

fn groups(processors: &Value) -> Option<Value> {
    let is_group = |name: &Value| GROUPS.iter().any(|group| name == group);
    processors
        .as_array()?
        .iter()
        .all(is_group)
        .then(|| distinct(processors))?
}

fn receiver(settings: &Value) -> Value {
    let reference =
        |file: &Value| json!({"name": SECRET, "key": file.as_str().and_then(|path| path.rsplit('/').next())});
    let mut receiver = json!({});
    for name in ["name", "url", "message", "sigv4"] {
        if let Some(value) = settings.get(name) {
            receiver[name] = value.clone();
        }
    }
    if let Some(basic) = settings.get("basic") {
        receiver["basicAuth"] =
            json!({"username": basic["username"], "passwordSecretRef": reference(&basic["password_file"])});
    }
    if let Some(file) = settings.get("bearer_file") {
        receiver["bearerTokenSecretRef"] = reference(file);
    }
    for (header, file) in settings["header_files"].as_object().into_iter().flatten() {
        receiver["headerSecretRefs"][header] = reference(file);
    }
    receiver
}
