//! Grafana data sources and dashboards, as objects for grafana-operator or for the sidecar.
//!
//! Owns [`Datasource`], which provisioning through Grafana's HTTP API uses too. **Always holds:** a data source has the
//! same uid with every provisioning method, so that dashboards survive a change of method; header values come from a
//! Secret; `$` is escaped as `$$` only in provisioning files, where Grafana expands `$NAME` from its environment.
//!
//! The keys of jsonData are those of Grafana's page on provisioning the Tempo data source.

mod naming;
pub(crate) mod operator;

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::access::{AccessMode, JwtProof, Restriction};
use crds::cluster::grafana::{Correlations, DashboardsMode, SidecarKind};
use crds::cluster::observability::When;
use crds::cluster::security::AuthMode;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::core::ObjectMeta;
use serde_json::{Map, Value, json};
use settings::span_metrics::HistogramKind;

use super::client_tls::{self, ClientCa};
use super::sidecar::{self, DASHBOARD_LABEL, DASHBOARDS, DATASOURCES};
use super::{DiscoveredKinds, ObjectInputs, OptionalObjects, config_map_of, dashboard, metadata, opaque_secret};
use crate::cluster::{Cluster, owner};
use crate::ledger::READ;
use crate::names;
use crate::names::KUBERNETES;
use crate::token::Token;

/// When this annotation changes, the object is deleted and recreated.
pub const IMMUTABLE: &str = "tracing.vivace.dev/immutable";

/// Key in jsonData with a prefix of the token's digest.
pub(crate) const TOKEN: &str = "vivaceToken";
/// The largest average size of the provisioning files: a quarter of what a Secret holds.
const FILE_BYTES: usize = 256 << 10;
/// The end of a token's key in our Secret.
const TOKEN_KEY_SUFFIX: &str = "-authorization";

/// One data source.
#[derive(Debug, Clone, PartialEq)]
pub struct Datasource {
    /// The tenant whose spans the data source shows; `None` unless there is one data source per tenant.
    pub tenant: Option<String>,
    /// The grant whose view the data source shows.
    pub grant: Option<String>,
    pub uid: String,
    pub name: String,
    pub url: String,
    pub is_default: bool,
    pub editable: bool,
    /// Unescaped: Grafana's own variables (`$__tags`) have one `$`.
    pub json_data: Map<String, Value>,
    /// The token that Grafana presents, if the nodes require one.
    pub token: Option<Token>,
    /// The CA that Grafana trusts, if it uses TLS.
    pub ca: Option<ClientCa>,
}

impl Datasource {
    /// Whether the token is sent as the basic auth password instead of a header. Before version 13, Grafana streams
    /// over TLS only with basic auth; early 13.x versions stream over plaintext only without it.
    pub(crate) fn has_basic_auth(&self) -> bool {
        self.token.is_some() && self.ca.is_some()
    }

    /// The secure fields that Grafana reads from our Secret.
    fn secrets(&self) -> Vec<SecretField> {
        let mut secrets = Vec::new();
        let mut header = |name: &'static str, key: String, value: String| {
            // Grafana counts headers from 1, and stops at the first number that is missing.
            let number = secrets.len() + 1;
            secrets.push(SecretField {
                header: Some((format!("httpHeaderName{number}"), name)),
                field: format!("httpHeaderValue{number}"),
                key,
                value,
            });
        };
        if let Some(tenant) = &self.tenant {
            header("X-Scope-OrgID", self.uid.clone(), tenant.clone());
        }
        let key = format!("{}{TOKEN_KEY_SUFFIX}", self.uid);
        match &self.token {
            Some(token) if self.has_basic_auth() => secrets.push(SecretField {
                header: None,
                field: "basicAuthPassword".to_owned(),
                key,
                value: token.as_str().to_owned(),
            }),
            Some(token) => header("Authorization", key, format!("Bearer {}", token.as_str())),
            None => {}
        }
        secrets
    }

    /// The CA of the nodes' certificate. It is public, but Grafana expects it in `secureJsonData`.
    pub(crate) fn authority(&self) -> Option<&str> {
        self.ca.as_ref()?.0.as_deref()
    }

    /// The data source's `secureJsonData`.
    pub(crate) fn secure_json_data(&self) -> Map<String, Value> {
        let secrets = self.secrets().into_iter();
        let secrets = secrets.map(|secret| (secret.field, json!(secret.value)));
        let authority = self.authority().map(|pem| ("tlsCACert".to_owned(), json!(pem)));
        secrets.chain(authority).collect()
    }

    /// The fields that are the same for all three ways of provisioning.
    pub(crate) fn common_fields(&self) -> Value {
        let mut fields = json!({
            "name": self.name,
            "type": "tempo",
            "access": "proxy",
            "url": self.url,
            "isDefault": self.is_default,
            "jsonData": self.json_data,
        });
        if self.has_basic_auth() {
            fields["basicAuth"] = json!(true);
            // Nodes check only the password.
            fields["basicAuthUser"] = json!("token");
        }
        fields
    }

    /// The data source without its token, for objects that are not secret.
    fn without_token(&self) -> Self {
        let mut public = self.clone();
        let headers = self.secrets().into_iter().filter_map(|secret| secret.header);
        for (field, _) in headers.filter(|(_, name)| *name == "Authorization") {
            public.json_data.remove(&field);
        }
        public.token = None;
        public
    }
}

/// One entry of a data source's `secureJsonData`.
struct SecretField {
    /// For a header: the jsonData field that holds the header's name, and that name.
    header: Option<(String, &'static str)>,
    /// Field of secureJsonData.
    field: String,
    /// Key in our Secret.
    key: String,
    value: String,
}

/// The default uid of a data source. It must never change, because dashboards refer to it.
pub fn uid(namespace: &str, cluster: &str, tenant: Option<&str>) -> String {
    let text = format!("{namespace}/{cluster}/{}", tenant.unwrap_or("*"));
    format!("trc-{:032x}", twox_hash::XxHash3_128::oneshot(text.as_bytes()))
}

/// The desired data sources: one, or one per tenant in a multi-tenant cluster, and one for each grant with a view.
pub fn datasources(cluster: &Cluster, given: &ObjectInputs) -> Vec<Datasource> {
    let wanted = &cluster.spec.grafana.datasource;
    let ca = given.client_ca.as_ref();
    let url = client_tls::query_url(cluster, ca);
    let name = wanted
        .name
        .clone()
        .unwrap_or_else(|| format!("{}/{}", cluster.namespace, cluster.name));
    let make = |tenant: Option<&str>,
                view: Option<&GrantView<'_>>,
                token: (&str, String),
                name: String,
                correlations: &Correlations| {
        let series = MetricSeries::of(cluster, tenant);
        let uid = match (&wanted.uid, tenant, view) {
            (_, _, Some(_)) => uid(
                &cluster.namespace,
                &cluster.name,
                Some(&format!("{}/{}/{}", tenant.unwrap_or("*"), token.0, token.1)),
            ),
            (Some(uid), None, None) => uid.clone(),
            (_, tenant, None) => uid(&cluster.namespace, &cluster.name, tenant),
        };
        let mut overlay = wanted.json_data.clone();
        if let Some(view) = view {
            // The user's identity would replace a token, and with it the view.
            overlay.insert("oauthPassThru".to_owned(), json!(view.forwards_identity));
        }
        let mut source = Datasource {
            uid,
            name,
            url: url.clone(),
            is_default: wanted.is_default && tenant.is_none() && view.is_none(),
            editable: wanted.editable,
            json_data: json_data(correlations, &overlay, tenant.is_some(), series),
            tenant: tenant.map(str::to_owned),
            grant: view.map(|view| view.name.to_owned()),
            token: given.tokens.get(&format!("{}/{}", token.0, token.1)).cloned(),
            ca: ca.cloned(),
        };
        if source.token.is_some() {
            let headers = source.secrets().into_iter().filter_map(|secret| secret.header);
            source
                .json_data
                .extend(headers.map(|(field, name)| (field, json!(name))));
        }
        if source.authority().is_some() {
            source.json_data.insert("tlsAuthWithCACert".to_owned(), json!(true));
        }
        source
    };
    let correlations = &cluster.spec.grafana.correlations;
    let is_multitenant = cluster.spec.auth.mode == AuthMode::Header;
    let mut sources = Vec::new();
    if !is_multitenant || !wanted.per_tenant {
        let token = (cluster.namespace.as_str(), names::cluster_token(&cluster.name, READ));
        sources.push(make(None, None, token, name.clone(), correlations));
    }
    for verdict in cluster.tenants.active() {
        let shown = verdict.display_name.as_deref().unwrap_or(&verdict.tenant_id);
        let name = naming::of_tenant(&name, verdict.grafana.name.as_deref(), shown);
        let correlations = with_defaults_of(&verdict.grafana.correlations, correlations);
        let tenant = is_multitenant.then_some(verdict.tenant_id.as_str());
        let token = |grant| (verdict.namespace.as_str(), names::tenant_token(&verdict.name, grant));
        if is_multitenant && wanted.per_tenant && verdict.grafana.enabled {
            sources.push(make(tenant, None, token(READ), name.clone(), &correlations));
        }
        for view in verdict
            .grants
            .iter()
            .filter_map(|grant| GrantView::of(&grant.name, grant.jwt.as_ref(), &grant.restriction))
        {
            sources.push(make(
                tenant,
                Some(&view),
                token(view.name),
                format!("{name} ({})", view.name),
                &correlations,
            ));
        }
    }
    let grants = cluster.spec.auth.access.iter().flat_map(|access| &access.grants);
    for grant in grants.filter(|grant| grant.certificate.is_none()) {
        let Some(view) = GrantView::of(&grant.name, grant.jwt.as_ref(), &grant.restriction) else {
            continue;
        };
        let mut tenants = Vec::from_iter(grant.tenants.iter().map(|tenant| Some(tenant.as_str())));
        if tenants.contains(&Some(settings::access::ANY_TENANT)) {
            tenants = cluster
                .tenants
                .active()
                .map(|verdict| Some(verdict.tenant_id.as_str()))
                .collect();
        }
        for tenant in tenants
            .into_iter()
            .chain(grant.tenants.is_empty().then_some(None))
            .collect::<BTreeSet<_>>()
        {
            let token = (
                cluster.namespace.as_str(),
                names::cluster_token(&cluster.name, view.name),
            );
            let shown = tenant.map_or_else(|| name.clone(), |tenant| format!("{name}: {tenant}"));
            sources.push(make(
                tenant,
                Some(&view),
                token,
                format!("{shown} ({})", view.name),
                correlations,
            ));
        }
    }
    // Without a credential a data source would show everything, or nothing, under the name of a view.
    let is_enforced = cluster.spec.auth.access_mode() != AccessMode::Open;
    let has_credential = |source: &Datasource| source.token.is_some() || source.json_data["oauthPassThru"] == true;
    sources.retain(|source| source.grant.is_none() || (is_enforced && has_credential(source)));
    naming::make_distinct(&mut sources);
    sources
}

/// A grant with a view that Grafana can use.
struct GrantView<'a> {
    name: &'a str,
    /// Whether Grafana sends its user's JWT instead of a token.
    forwards_identity: bool,
}

impl<'a> GrantView<'a> {
    fn of(name: &'a str, jwt: Option<&JwtProof>, restriction: &Restriction) -> Option<Self> {
        let is_for_pods = jwt.is_some_and(|jwt| jwt.issuer == KUBERNETES);
        (restriction.has_view() && !is_for_pods).then_some(Self {
            name,
            forwards_identity: jwt.is_some(),
        })
    }
}

/// The form of the series in Grafana's trace-to-metrics queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MetricSeries {
    /// Native histograms only. If this cluster generates no metrics, the external generator usually makes classic ones.
    is_native: bool,
}

impl MetricSeries {
    fn of(cluster: &Cluster, tenant: Option<&str>) -> Self {
        let settings = &cluster.settings.span_metrics;
        let tenant = tenant.unwrap_or(settings::listen::SINGLE_TENANT);
        // Scraped metrics use the text format, which has no native histograms.
        let is_sent = !settings.remote_write_of(tenant).is_empty();
        Self {
            is_native: is_sent && settings.of(tenant).histograms == HistogramKind::Native,
        }
    }

    /// The 95th percentile of durations.
    fn latency(self) -> &'static str {
        if self.is_native {
            "histogram_quantile(0.95, sum(rate(traces_spanmetrics_latency{$__tags}[5m])))"
        } else {
            "histogram_quantile(0.95, sum by (le) (rate(traces_spanmetrics_latency_bucket{$__tags}[5m])))"
        }
    }
}

/// The tenant's correlations, with the cluster's where it names none.
fn with_defaults_of(own: &Correlations, cluster: &Correlations) -> Correlations {
    let pick = |own: &Option<String>, cluster: &Option<String>| own.clone().or_else(|| cluster.clone());
    Correlations {
        logs_datasource_uid: pick(&own.logs_datasource_uid, &cluster.logs_datasource_uid),
        metrics_datasource_uid: pick(&own.metrics_datasource_uid, &cluster.metrics_datasource_uid),
        profiles_datasource_uid: pick(&own.profiles_datasource_uid, &cluster.profiles_datasource_uid),
        service_map_datasource_uid: pick(&own.service_map_datasource_uid, &cluster.service_map_datasource_uid),
    }
}

fn json_data(
    correlations: &Correlations,
    overlay: &Map<String, Value>,
    has_header: bool,
    series: MetricSeries,
) -> Map<String, Value> {
    // With `traceQuery.timeShiftEnabled`, an id outside the time picker's range would not be found. Grafana 13.1 and 13.2
    // show a streamed instant query as "No data".
    let mut data = json!({
        "nodeGraph": {"enabled": true},
        "streamingEnabled": {"search": true, "metrics": false},
    });
    // Logs and profiles call this label `service_name`; span metrics call it `service`.
    let service = json!([{"key": "service.name", "value": "service_name"}]);
    if let Some(uid) = &correlations.logs_datasource_uid {
        data["tracesToLogsV2"] = json!({
            "datasourceUid": uid,
            "spanStartTimeShift": "-5m",
            "spanEndTimeShift": "5m",
            "tags": service,
            "filterByTraceID": true,
            "filterBySpanID": false,
        });
    }
    if let Some(uid) = &correlations.metrics_datasource_uid {
        data["tracesToMetrics"] = json!({
            "datasourceUid": uid,
            "spanStartTimeShift": "-5m",
            "spanEndTimeShift": "5m",
            "tags": [{"key": "service.name", "value": "service"}, {"key": "name", "value": "span_name"}],
            "queries": [
                {"name": "Request rate", "query": "sum(rate(traces_spanmetrics_calls_total{$__tags}[5m]))"},
                {
                    "name": "Failed requests",
                    "query": "sum(rate(traces_spanmetrics_calls_total{$__tags,status_code=\"STATUS_CODE_ERROR\"}[5m]))",
                },
                {"name": "Latency, 95th percentile", "query": series.latency()},
            ],
        });
    }
    if let Some(uid) = &correlations.profiles_datasource_uid {
        data["tracesToProfiles"] = json!({
            "datasourceUid": uid,
            "tags": service,
            "profileTypeId": "process_cpu:cpu:nanoseconds:cpu:nanoseconds",
        });
    }
    let map = correlations.service_map_datasource_uid.as_ref();
    if let Some(uid) = map.or(correlations.metrics_datasource_uid.as_ref()) {
        data["serviceMap"] = json!({"datasourceUid": uid});
        if series.is_native {
            // By default the service graph queries classic buckets.
            data["serviceMap"]["histogramType"] = json!("native");
        }
    }
    if has_header {
        data["httpHeaderName1"] = json!("X-Scope-OrgID");
    }
    let Value::Object(mut data) = data else {
        unreachable!("jsonData is built as an object");
    };
    data.extend(overlay.iter().map(|(key, value)| {
        let mut value = value.clone();
        each_text(&mut value, &|text| with_variables(text, "$"));
        (key.clone(), value)
    }));
    // Grafana does not forward the user's identity while it streams.
    if overlay.get("oauthPassThru") == Some(&json!(true)) && !overlay.contains_key("streamingEnabled") {
        data.insert(
            "streamingEnabled".to_owned(),
            json!({"search": false, "metrics": false}),
        );
    }
    data
}

/// Replaces every string in `value`, except for keys.
fn each_text(value: &mut Value, replace: &dyn Fn(&str) -> String) {
    match value {
        Value::String(text) => *text = replace(text),
        Value::Array(items) => items.iter_mut().for_each(|item| each_text(item, replace)),
        Value::Object(fields) => fields.values_mut().for_each(|field| each_text(field, replace)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Replaces the `$` or `$$` (as in a provisioning file) before each of Grafana's own variables (`$__tags`,
/// `${__span.name}`) with `dollar`.
fn with_variables(text: &str, dollar: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        let (before, from) = rest.split_at(at);
        out.push_str(before);
        let name = from.strip_prefix("$$").unwrap_or(&from[1..]);
        if name.starts_with("__") || name.starts_with("{__") {
            out.push_str(dollar);
        } else {
            out.push_str(&from[..from.len() - name.len()]);
        }
        rest = name;
    }
    out.push_str(rest);
    out
}

/// The Secret with the data sources' header values and passwords; `None` if there are none.
pub(super) fn headers(cluster: &Cluster, datasources: &[Datasource]) -> Option<Secret> {
    let secrets = datasources.iter().flat_map(Datasource::secrets);
    let data: Vec<_> = secrets.map(|secret| (secret.key, secret.value)).collect();
    (!data.is_empty()).then(|| opaque_secret(metadata(cluster, headers_name(cluster)), data))
}

fn headers_name(cluster: &Cluster) -> String {
    format!("{}-grafana", cluster.name)
}

/// Objects for grafana-operator and for the sidecar. Returns the Secrets and ConfigMaps among them.
pub(super) fn build(
    cluster: &Cluster,
    datasources: &[Datasource],
    given: &ObjectInputs,
    optional: &mut OptionalObjects<'_>,
) -> (Vec<Secret>, Vec<ConfigMap>) {
    let mut secrets: Vec<Secret> = Vec::new();
    let mut config_maps = Vec::new();
    if optional.wants(
        cluster.spec.grafana.operator.enabled,
        DiscoveredKinds::GRAFANA_DATASOURCE,
    ) {
        secrets.extend(headers(cluster, datasources));
        for source in datasources {
            operator::add_datasource(cluster, source, given, optional);
        }
    }
    let sidecar = &cluster.spec.grafana.sidecar;
    if let Some(namespace) = given
        .sidecars
        .for_datasources(cluster)
        .filter(|_| !datasources.is_empty())
    {
        let is_public = sidecar.kind == SidecarKind::ConfigMap;
        let public = datasources.iter().filter(|_| is_public).map(Datasource::without_token);
        let public: Vec<Datasource> = public.collect();
        let shown = if is_public { &public } else { datasources };
        let files = provisioning_files(shown, &cluster.spec.grafana.datasource.json_data);
        for (number, file) in files.into_iter().enumerate() {
            // A dot cannot be part of another cluster's name.
            let suffix = if number == 0 {
                String::new()
            } else {
                format!(".{number}")
            };
            let stem = format!("{}-{}{suffix}", cluster.namespace, cluster.name);
            let labels = [(sidecar.label.clone(), sidecar.label_value.clone())].into();
            let metadata = ObjectMeta {
                name: Some(format!("{stem}-{DATASOURCES}")),
                ..sidecar_metadata(cluster, namespace, DATASOURCES, labels)
            };
            let data = [(format!("{stem}.yaml"), file)];
            match sidecar.kind {
                SidecarKind::Secret => secrets.push(opaque_secret(metadata, data)),
                SidecarKind::ConfigMap => config_maps.push(config_map_of(metadata, data)),
            }
        }
    }

    let dashboards = &cluster.spec.grafana.dashboards;
    let by_operator = match dashboards.mode {
        DashboardsMode::Disabled | DashboardsMode::ConfigMap => false,
        DashboardsMode::Auto => given.served.has(DiscoveredKinds::GRAFANA_DASHBOARD),
        DashboardsMode::GrafanaDashboard => optional.wants(When::Always, DiscoveredKinds::GRAFANA_DASHBOARD),
    };
    let found = given.sidecars.for_dashboards(cluster);
    let for_sidecar = match dashboards.mode {
        DashboardsMode::Disabled | DashboardsMode::GrafanaDashboard => None,
        DashboardsMode::Auto => found.filter(|_| !by_operator || given.sidecars.of_dashboards().next().is_some()),
        DashboardsMode::ConfigMap => found.or(Some(sidecar::home(cluster))),
    };
    if by_operator {
        operator::add_dashboard(cluster, optional);
    }
    if let Some(namespace) = for_sidecar {
        let mut labels = dashboards.labels.clone();
        labels.insert(DASHBOARD_LABEL.to_owned(), "1".to_owned());
        let mut metadata = sidecar_metadata(cluster, namespace, DASHBOARDS, labels);
        let folder = dashboards.folder.clone();
        metadata
            .annotations
            .get_or_insert_default()
            .insert("grafana_folder".to_owned(), folder);
        let key = format!("{}-{}.json", cluster.namespace, cluster.name);
        config_maps.push(config_map_of(metadata, [(key, dashboard::json(cluster))]));
    }
    (secrets, config_maps)
}

/// Metadata of an object for the sidecar. In another namespace the object has no owner reference, and is found by its
/// labels.
fn sidecar_metadata(cluster: &Cluster, namespace: &str, content: &str, labels: BTreeMap<String, String>) -> ObjectMeta {
    let mut all = names::labels(&cluster.name);
    all.insert(names::NAMESPACE.to_owned(), cluster.namespace.clone());
    all.extend(labels);
    ObjectMeta {
        name: Some(sidecar::name(cluster, content)),
        owner_references: (namespace == cluster.namespace).then(|| vec![owner(cluster)]),
        annotations: (namespace != cluster.namespace).then(names::unpruned),
        namespace: Some(namespace.to_owned()),
        labels: Some(all),
        ..ObjectMeta::default()
    }
}

/// The provisioning files, each small enough for one object. A data source's uid selects its file, so an edit rewrites only one.
fn provisioning_files(datasources: &[Datasource], overlay: &Map<String, Value>) -> Vec<String> {
    let whole = provisioning(datasources, overlay);
    let count = whole.len().div_ceil(FILE_BYTES).next_power_of_two();
    if count == 1 {
        return vec![whole];
    }
    let mut files = vec![Vec::new(); count];
    for source in datasources {
        let hash = twox_hash::XxHash3_128::oneshot(source.uid.as_bytes()) as usize;
        files[hash % count].push(source.clone());
    }
    files.iter().map(|sources| provisioning(sources, overlay)).collect()
}

/// Grafana's provisioning file. Data sources removed from it are pruned from Grafana.
///
/// Only `overlay`, which the cluster's owner writes, may refer to Grafana's environment variables. Other strings are
/// escaped, because tenants can choose some of them.
fn provisioning(datasources: &[Datasource], overlay: &Map<String, Value>) -> String {
    let literal = |text: &str| text.replace('$', "$$");
    let sources: Vec<Value> = datasources
        .iter()
        .map(|source| {
            let mut json_data = source.json_data.clone();
            for (key, value) in &mut json_data {
                if overlay.contains_key(key) {
                    each_text(value, &|text| with_variables(text, "$$"));
                } else {
                    each_text(value, &literal);
                }
            }
            let mut entry = source.common_fields();
            entry["name"] = json!(literal(&source.name));
            entry["uid"] = json!(source.uid);
            entry["editable"] = json!(source.editable);
            entry["jsonData"] = json_data.into();
            let mut secure = Value::Object(source.secure_json_data());
            each_text(&mut secure, &literal);
            if secure != json!({}) {
                entry["secureJsonData"] = secure;
            }
            entry
        })
        .collect();
    let file = json!({"apiVersion": 1, "prune": true, "datasources": sources});
    serde_saphyr::to_string(&file).expect("a provisioning file is plain data")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oauth_pass_through_disables_streaming() {
        let [on, off] = [true, false].map(|is_on| json!({"search": is_on, "metrics": is_on}));
        let usual = json!({"search": true, "metrics": false});
        for (overlay, wanted) in [
            (json!({}), &usual),
            (json!({"oauthPassThru": false}), &usual),
            (json!({"oauthPassThru": true}), &off),
            (json!({"oauthPassThru": true, "streamingEnabled": on}), &on),
        ] {
            let series = MetricSeries { is_native: false };
            let data = json_data(&Correlations::default(), overlay.as_object().unwrap(), false, series);
            assert_eq!(data["streamingEnabled"], *wanted, "{overlay}");
        }
    }

    #[test]
    fn grafana_variables_are_escaped_only_for_provisioning_files() {
        for (text, once, twice) in [
            ("up{$__tags}", "up{$__tags}", "up{$$__tags}"),
            ("up{$$__tags}", "up{$__tags}", "up{$$__tags}"),
            (
                "${__span.name} $${__trace.name}",
                "${__span.name} ${__trace.name}",
                "$${__span.name} $${__trace.name}",
            ),
            (
                "$HOME ${HOME} 5$ $$x $$",
                "$HOME ${HOME} 5$ $$x $$",
                "$HOME ${HOME} 5$ $$x $$",
            ),
        ] {
            assert_eq!(
                (with_variables(text, "$"), with_variables(text, "$$")),
                (once.to_owned(), twice.to_owned())
            );
        }
    }
}
