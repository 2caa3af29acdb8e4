//! `kubectl tracing connect`: prints a client's configuration. It refers to Secrets by name and never shows their
//! contents. It takes only the key `token` from a token's Secret, because a user's own Secret has no other. Every configuration
//! uses TLS, unless the cluster has none.

mod remote_cluster;

use anyhow::bail;
use clap::ValueEnum;
use crds::cluster::client_tls::ClientTlsMode;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use quoting::shell;

use super::session::Session;
use super::target::{Encryption, QueryAccess, Target};
use crate::ledger::{METRICS, READ, WRITE};
use crate::names;
use crate::objects::client_tls::{CA_KEY, CLIENT_FOLDER};
use crate::objects::token;

/// A kind of client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Client {
    /// An OpenTelemetry Collector that sends spans
    Collector,
    /// A program with an OpenTelemetry SDK
    Sdk,
    /// Grafana, by grafana-operator
    Grafana,
    /// Prometheus, which scrapes the nodes
    Prometheus,
    /// Queries by hand
    Curl,
    /// Another Vivace cluster, whose queries are to cover this one
    Cluster,
}

impl Session {
    pub async fn connect(&self, tenant: &str, client: Client) -> anyhow::Result<String> {
        let (mut target, access) = self.target(tenant).await?;
        if access.is_open && client != Client::Cluster {
            let cluster = target.cluster;
            bail!("{cluster} requires no tokens: `kubectl tracing status {cluster}` shows where spans and queries go");
        }
        if target.encryption == Encryption::None {
            target.encryption = self.future_encryption(&target, access.client_tls).await;
        }
        Ok(text(&target, &access, client))
    }

    /// The encryption of a target that has no ConfigMap with a CA. A configuration outlasts the start of its cluster, so a CA that
    /// is still to come counts.
    async fn future_encryption(&self, target: &Target, mode: Option<ClientTlsMode>) -> Encryption {
        match mode {
            Some(ClientTlsMode::Disabled) => Encryption::None,
            Some(_) => Encryption::Own,
            None => {
                // A team that may not read the cluster has the address in its own namespace.
                let (namespace, name) = target.secret(&names::sdk_settings(WRITE));
                let secret = Api::<Secret>::namespaced(self.client.clone(), namespace)
                    .get(&name)
                    .await;
                match secret.ok().and_then(|secret| secret.data?.remove(token::ENDPOINT)) {
                    Some(endpoint) if endpoint.0.starts_with(b"https:") => Encryption::Known,
                    Some(_) => Encryption::None,
                    None => Encryption::Own,
                }
            }
        }
    }
}

/// The configuration snippet for `client`.
fn text(target: &Target, access: &QueryAccess, client: Client) -> String {
    let snippet = match client {
        Client::Sdk => sdk(target),
        Client::Collector => collector(target),
        Client::Grafana => grafana(target),
        Client::Prometheus => prometheus(target),
        Client::Curl => curl(target),
        Client::Cluster => remote_cluster::text(target, access),
    };
    match target.encryption {
        Encryption::None => format!(
            "# The token travels in plain text until the cluster has spec.clientTls.mode: SelfSigned.\n{snippet}"
        ),
        Encryption::Known | Encryption::Own => snippet,
    }
}

/// The pod spec snippet that mounts a token, and the private CA if there is one.
fn mount(target: &Target, secret: &str, authority: &str) -> String {
    let authority = format!(", {{configMap: {{name: {authority}}}}}");
    format!(
        "  - volumeMounts: [{{name: vivace, mountPath: {CLIENT_FOLDER}, readOnly: true}}]
volumes:
  - {{name: vivace, projected: {{sources: [{{secret: {{name: {secret}, items: [{{key: token, path: token}}]}}}}{}]}}}}
",
        target.for_authority(&authority)
    )
}

fn ingest(target: &Target) -> String {
    format!("{}://{}:{}", target.scheme(), target.hosts.ingest, target.otlp_http)
}

fn sdk(target: &Target) -> String {
    let (namespace, secret) = target.secret(&names::sdk_settings(WRITE));
    let authority = format!(
        "    volumeMounts: [{{name: vivace, mountPath: {CLIENT_FOLDER}, readOnly: true}}]
volumes:
  - {{name: vivace, secret: {{secretName: {secret}}}}}
"
    );
    format!(
        "# In the spec of a pod in {namespace}. It sends to {scheme}://{host}.
containers:
  - envFrom: [{{secretRef: {{name: {secret}}}}}]
{authority}",
        scheme = target.scheme(),
        host = target.hosts.ingest,
        authority = target.for_authority(&authority)
    )
}

fn collector(target: &Target) -> String {
    let (namespace, secret) = target.secret(WRITE);
    let authority = format!(", tls: {{ca_file: {CLIENT_FOLDER}/{CA_KEY}}}");
    format!(
        "# The Collector's configuration. It needs the extension bearertokenauth, which otelcol-contrib and otelcol-k8s have.
extensions:
  bearertokenauth/vivace: {{filename: {CLIENT_FOLDER}/token}}
exporters:
  otlphttp/vivace: {{endpoint: \"{url}\", auth: {{authenticator: bearertokenauth/vivace}}{authority}}}
service:
  extensions: [bearertokenauth/vivace]
  pipelines:
    traces: {{exporters: [otlphttp/vivace]}} # with your receivers
---
# In the spec of its pod, in {namespace}.
containers:
{mount}",
        url = ingest(target),
        authority = target.for_authority(&authority),
        mount = mount(target, &secret, &target.authority())
    )
}

fn grafana(target: &Target) -> String {
    let (namespace, secret) = target.secret(READ);
    let url = format!("{}://{}:{}", target.scheme(), target.hosts.query, names::QUERY);
    let streaming = "streamingEnabled: {search: true, metrics: false}";
    // As in the operator's data sources: Grafana's streaming needs a header without TLS, and basic auth with TLS.
    let (field, value, how, json_data) = match target.encryption {
        Encryption::None => (
            "httpHeaderValue1",
            "Bearer ${token}",
            "",
            format!("httpHeaderName1: Authorization, {streaming}"),
        ),
        Encryption::Known => ("basicAuthPassword", "${token}", BASIC_AUTH, streaming.to_owned()),
        Encryption::Own => (
            "basicAuthPassword",
            "${token}",
            BASIC_AUTH,
            format!("tlsAuthWithCACert: true, {streaming}"),
        ),
    };
    let map = target.authority();
    let from = format!(
        "    - targetPath: secureJsonData.tlsCACert
      valueFrom: {{configMapKeyRef: {{name: {map}, key: {CA_KEY}}}}}
"
    );
    format!(
        "# Only where spec.grafana of the TracingCluster does not make the data source already.
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaDatasource
metadata: {{name: {secret}, namespace: {namespace}}}
spec:
  instanceSelector: {{matchLabels: {{dashboards: grafana}}}}
  allowCrossNamespaceImport: true
  valuesFrom:
    - targetPath: secureJsonData.{field}
      valueFrom: {{secretKeyRef: {{name: {secret}, key: token}}}}
{from}  datasource:
    name: {secret}
    type: tempo
    access: proxy
    url: {url}
{how}    jsonData: {{{json_data}}}
    secureJsonData: {{{field}: \"{value}\"{authority}}}
",
        from = target.for_authority(&from),
        authority = target.for_authority(", tlsCACert: \"${ca.crt}\"")
    )
}

const BASIC_AUTH: &str = "    basicAuth: true
    basicAuthUser: token
";

fn prometheus(target: &Target) -> String {
    let Target { cluster, namespace, .. } = target;
    // Pods are scraped by their addresses, which are in no certificate.
    let name = format!("server_name: {}", target.hosts.query);
    let tls = match target.encryption {
        Encryption::None => String::new(),
        Encryption::Known => format!("    scheme: https\n    tls_config: {{{name}}}\n"),
        Encryption::Own => {
            format!("    scheme: https\n    tls_config: {{ca_file: {CLIENT_FOLDER}/{CA_KEY}, {name}}}\n")
        }
    };
    format!(
        "# Only where there is no Prometheus operator: it is given a ServiceMonitor. In prometheus.yml:
scrape_configs:
  - job_name: {cluster}
{tls}    authorization: {{credentials_file: {CLIENT_FOLDER}/token}}
    kubernetes_sd_configs: [{{role: pod, namespaces: {{names: [{namespace}]}}}}]
    relabel_configs:
      - {{action: keep, source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance], regex: {cluster}}}
      - {{action: keep, source_labels: [__meta_kubernetes_pod_container_port_number], regex: \"{port}\"}}
---
# In the spec of its pod, in {namespace}.
containers:
{mount}",
        port = names::QUERY,
        mount = mount(
            target,
            &names::cluster_token(cluster, METRICS),
            &names::cluster_ca(cluster)
        )
    )
}

fn curl(target: &Target) -> String {
    // A TracingTenant names its cluster in free text, which its reader may not be allowed to look up.
    let namespace = shell::word(&target.namespace);
    let service = shell::word(&format!("service/{}", names::query(&target.cluster)));
    let (read_in, read) = target.secret(READ);
    let [read_in, read, map] = [read_in, &read, &target.authority()].map(shell::word);
    let port = names::QUERY;
    // The certificate may not be valid for localhost, so curl keeps the Service's name and uses `--connect-to`.
    let (url, options) = match target.encryption {
        Encryption::None => (format!("http://localhost:{port}"), String::new()),
        Encryption::Known | Encryption::Own => {
            let authority = format!(
                " --cacert <(kubectl get configmap -n {read_in} {map} -o go-template='{{{{index .data \"{CA_KEY}\"}}}}')"
            );
            let authority = target.for_authority(&authority);
            (
                shell::word(&format!("https://{}:{port}", target.hosts.query)),
                format!(" --connect-to ::localhost:{port}{authority}"),
            )
        }
    };
    format!(
        "# In another terminal: kubectl port-forward -n {namespace} {service} {port}
kubectl get secret -n {read_in} {read} -o go-template='header = \"Authorization: Bearer {{{{.data.token | base64decode}}}}\"' |
  curl --config -{options} {url}/api/search
"
    )
}

#[cfg(test)]
mod tests {
    //! Tests that each client's configuration is valid YAML and refers to the right Secret.

    use serde_json::Value;

    use super::*;
    use crate::objects::client_tls::Hosts;

    #[test]
    fn the_name_of_a_cluster_adds_no_command() {
        let (cluster, namespace) = ("main\nid #", "a; id");
        let target = Target {
            cluster: cluster.to_owned(),
            namespace: namespace.to_owned(),
            hosts: Hosts::of(cluster, namespace, ClientTlsMode::SelfSigned),
            otlp_http: 4318,
            encryption: Encryption::Known,
            tenant: Some(("web".to_owned(), "shop".to_owned())),
        };
        let text = text(&target, &QueryAccess::default(), Client::Curl);
        assert_eq!(text.lines().count(), 3, "{text}");
        assert!(text.contains(" -n 'a; id' $'service/main\\012id #"), "{text}");
    }

    #[test]
    fn each_client_configuration_refers_to_its_own_secret() {
        let of = |encryption: Encryption, tenant: Option<(&str, &str)>| Target {
            cluster: "main".to_owned(),
            namespace: "tracing".to_owned(),
            hosts: Hosts::of("main", "tracing", ClientTlsMode::SelfSigned),
            otlp_http: 4318,
            encryption,
            tenant: tenant.map(|(namespace, name)| (namespace.to_owned(), name.to_owned())),
        };
        for (client, of_tenant, of_cluster) in [
            (Client::Sdk, "trt-shop-write-sdk", "trc-main-write-sdk"),
            (Client::Collector, "trt-shop-write", "trc-main-write"),
            (Client::Grafana, "trt-shop-read", "trc-main-read"),
            (Client::Prometheus, "trc-main-metrics", "trc-main-metrics"),
            (Client::Curl, "trt-shop-read", "trc-main-read"),
            (Client::Cluster, "trt-shop-read", "trc-main-read"),
        ] {
            let encryptions = [Encryption::None, Encryption::Known, Encryption::Own].into_iter();
            let targets = encryptions.flat_map(|encryption| {
                let of_tenant = (of(encryption, Some(("web", "shop"))), of_tenant);
                [of_tenant, (of(encryption, None), of_cluster)]
            });
            for (target, secret) in targets {
                let text = text(&target, &QueryAccess::default(), client);
                assert!(text.contains(secret), "{text}");
                let is_encrypted = target.encryption != Encryption::None;
                let uses_https = text.contains("https:") || text.contains("scheme: https");
                assert_eq!(uses_https, is_encrypted);
                assert_eq!(text.contains("plain text"), !is_encrypted);
                let mounts_ca = text.contains(if client == Client::Sdk { CLIENT_FOLDER } else { CA_KEY });
                assert_eq!(mounts_ca, target.encryption == Encryption::Own, "{text}");
                if ![Client::Curl, Client::Cluster].contains(&client) {
                    for document in text.split("---\n") {
                        let parsed: Value = serde_saphyr::from_str(document).unwrap();
                        assert!(parsed.is_object(), "{document}");
                    }
                }
            }
        }
    }
}
