//! `kubectl tracing`: the kubectl plugin for TracingClusters. It needs only the user's own access to Kubernetes.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::{Parser, Subcommand, ValueEnum};
use crds::cluster::access::AccessMode;
use crds::cluster::client_tls::{ClientPlaintext, ClientTlsMode};
use crds::cluster::security::AuthMode;
use crds::{TracingCluster, TracingTenant};
use futures::{AsyncBufReadExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::{ConfigMap, Event, PersistentVolumeClaim, Pod};
use kube::api::{Api, ApiResource, DynamicObject, ListParams, LogParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt as _};
use quoting::{shell, terminal};
use serde::Serialize;
use serde_json::{Value, json};
use vivace_operator::cluster::tenants::tenant_id;
use vivace_operator::names;
use vivace_operator::objects::client_tls::{CA_KEY, Hosts};
use vivace_operator::observe::lookup::tenants_of;
use vivace_operator::plugin::connect::Encryption;
use vivace_operator::plugin::copy::CopyOptions;
use vivace_operator::plugin::kubeconfig::KubeFlags;
use vivace_operator::plugin::trial::QueryAccess;
use vivace_operator::plugin::{self, flush_wait};
use vivace_operator::preview::Preview;

/// Default number of log lines per node.
const TAIL: i64 = 100;

/// Owns the fields that the plugin writes, and is named in a conflict of server-side apply.
const FIELD_MANAGER: &str = "kubectl-tracing";

fn patch_params() -> PatchParams {
    PatchParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PatchParams::default()
    }
}

#[derive(Debug, Parser)]
#[command(
    name = "kubectl-tracing",
    bin_name = "kubectl tracing",
    version,
    about = "Inspects and operates TracingClusters"
)]
struct Args {
    /// Namespace [default: that of the context]
    #[arg(short, long, global = true)]
    namespace: Option<String>,
    #[command(flatten)]
    kube: KubeFlags,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    output: Output,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    Table,
    Json,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show conditions (problems first), the running operation and the nodes
    Status { cluster: String },
    /// Forward a local port to the web UI, and open it in a browser that is signed in as a reader
    Open {
        /// TracingCluster, or TracingTenant where that has several
        name: String,
        /// Print the address that signs in, and start no browser
        #[arg(long)]
        no_browser: bool,
    },
    /// Wait for a cluster and send it a web shop's traces with an incident, from a Job
    Demo {
        /// TracingCluster, or TracingTenant where that has several
        name: String,
        /// As for `vivace load`
        #[arg(long, value_name = "SERVICE=FAULT", default_value = "payment=slow-pod")]
        incident: String,
    },
    /// Print a client's configuration; it refers to Secrets and shows no token
    Connect {
        /// TracingTenant, or TracingCluster where that has a single tenant
        tenant: String,
        /// Kind of client
        #[arg(long = "for", value_enum)]
        client: plugin::connect::Client,
    },
    /// Print the values that lead from Grafana's logs and exemplars to the traces
    Grafana {
        cluster: String,
        #[command(flatten)]
        options: plugin::grafana::Options,
    },
    /// Preview an edit: the pods that restart, and the volumes, tokens and data that end. Changes nothing, and exits with 3
    /// if anything is destroyed
    Diff {
        /// Manifests with TracingClusters or TracingTenants: a file, a folder, or - for standard input
        #[arg(short = 'f', long = "filename", value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// Show nodes and shards
    Ring { cluster: String },
    /// List the cluster's TracingTenants with their effective retention, ingest limit and readiness
    Tenants { cluster: String },
    /// Show the spans and bytes of a cluster's tenants; for one tenant also by attribute, service and span name
    Usage {
        /// TracingTenant or TracingCluster
        name: String,
    },
    /// Show how long spans are kept, or set it: `retention main 30d`
    Retention {
        /// With --try a TracingTenant, or a TracingCluster with a single tenant [default: the resource in FILE]
        #[arg(required_unless_present = "rules")]
        cluster: Option<String>,
        period: Option<String>,
        /// Show which share of the newest blocks each rule in this manifest would keep or erase; changes nothing
        #[arg(long = "try", value_name = "FILE", conflicts_with = "period")]
        rules: Option<PathBuf>,
    },
    /// Mark this pod to be removed by the next scale-down
    Drain { cluster: String, pod: String },
    /// Restart every node, one by one
    Restart { cluster: String },
    /// Pause reconciliation until `resume`
    Pause { cluster: String },
    /// Resume reconciliation
    Resume { cluster: String },
    /// Stop every node and keep volumes and bucket, until `wake`
    Hibernate { cluster: String },
    /// Start the nodes of a hibernated cluster
    Wake { cluster: String },
    /// Rebuild a cluster from its bucket after all volumes were lost; with --as, create a second cluster from copies of
    /// its blocks
    Restore {
        cluster: String,
        /// Name of the new cluster
        #[arg(long = "as", value_name = "NAME")]
        beside: Option<String>,
        /// The new cluster is for a drill: deleting it also deletes its volumes and its copies in the bucket
        #[arg(long, requires = "beside")]
        drill: bool,
        /// Begin with a snapshot of the cluster's backup instead of its bucket
        #[arg(long, requires = "beside", value_name = "SNAPSHOT", num_args = 0..=1, default_missing_value = "latest")]
        from_backup: Option<String>,
        /// Copy at once, without waiting for the cluster to flush its recent spans to the bucket
        #[arg(long, requires = "beside")]
        no_wait: bool,
        /// Ignore the catalog checkpoint in the bucket; for condition Stalled with reason CatalogDamaged
        #[arg(long, conflicts_with = "beside")]
        without_root: bool,
        /// Take the prefix even from a running cluster, which then refuses spans; for reason PrefixInUse
        #[arg(long, conflicts_with = "beside")]
        force: bool,
    },
    /// Show the logs of all nodes, merged by time
    Logs {
        cluster: String,
        /// Show only this pod's log
        pod: Option<String>,
        /// Stream new lines
        #[arg(short, long)]
        follow: bool,
        /// Show the logs of the previous containers
        #[arg(short, long, conflicts_with = "follow")]
        previous: bool,
        /// Show only lines newer than this: 10m, 2h
        #[arg(long)]
        since: Option<String>,
        /// Last lines of each node [default: 100, all with --since]
        #[arg(long)]
        tail: Option<i64>,
    },
    /// Print a support report, with bucket and host names redacted
    Report { cluster: String },
}

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let args = Args::parse();
    let client = args
        .kube
        .config()
        .await
        .and_then(|config| Ok(Client::try_from(config)?))
        .context("cannot configure the Kubernetes client; check the kubeconfig and its context")?;
    let namespace = args
        .namespace
        .clone()
        .unwrap_or_else(|| client.default_namespace().to_owned());
    let session = Session {
        clusters: Api::namespaced(client.clone(), &namespace),
        client,
        namespace,
        output: args.output,
        kube: args.kube,
    };
    // Logs, conditions and reports quote text from spans and servers.
    match Box::pin(session.run(args.command)).await {
        Ok((text, status)) => {
            print!("{}", terminal::lines(&text));
            Ok(status)
        }
        Err(error) => bail!("{}", terminal::lines(&format!("{error:?}"))),
    }
}

struct Session {
    client: Client,
    clusters: Api<TracingCluster>,
    namespace: String,
    output: Output,
    kube: KubeFlags,
}

impl Session {
    async fn run(&self, command: Command) -> anyhow::Result<(String, ExitCode)> {
        let mut status = ExitCode::SUCCESS;
        let text = match command {
            Command::Diff { files } => {
                let previews = Box::pin(plugin::diff::run(&self.client, &self.namespace, &files)).await?;
                if previews.values().any(Preview::is_destructive) {
                    status = plugin::diff::DESTRUCTIVE.into();
                }
                self.render(&previews, || plugin::diff::text(&previews))?
            }
            Command::Status { cluster } => {
                let cluster = self.get(&cluster).await?;
                self.render(&cluster.status, || plugin::status(&cluster))?
            }
            Command::Open { name, no_browser } => Box::pin(self.open(&name, !no_browser)).await?,
            Command::Demo { name, incident } => {
                let (target, _) = self.target(&name).await?;
                let clusters = Api::namespaced(self.client.clone(), &target.namespace);
                plugin::demo::wait_until_ready(&clusters, &target.cluster).await?;
                // A cluster that was starting had no certificate authority yet.
                let (target, access) = self.target(&name).await?;
                let report = plugin::demo::run(self.client.clone(), &target, &access, &incident).await?;
                format!("{report}kubectl tracing open {name} -n {} shows them\n", self.namespace)
            }
            Command::Connect { tenant, client } => {
                let (target, access) = self.target(&tenant).await?;
                if access.is_open {
                    let cluster = target.cluster;
                    bail!(
                        "{cluster} requires no tokens: `kubectl tracing status {cluster}` shows where spans and queries go"
                    );
                }
                plugin::connect::text(&target, client)
            }
            Command::Grafana { cluster, options } => plugin::grafana::text(&self.get(&cluster).await?, &options)?,
            Command::Ring { cluster } => {
                let cluster = self.get(&cluster).await?;
                let status = cluster.status.clone().unwrap_or_default();
                let ring = json!({"members": status.members, "raft": status.raft, "ring": status.ring});
                self.render(&ring, || plugin::ring(&cluster))?
            }
            Command::Tenants { cluster } => {
                let found = tenants_of(&self.client, &cluster, &self.namespace).await?;
                self.render(&found, || plugin::tenants(&found))?
            }
            Command::Usage { name } => {
                let report = Box::pin(self.usage(&name)).await?;
                self.render(&report, || usage::text::report(&report, plugin::usage::ROWS))?
            }
            Command::Retention {
                cluster,
                rules: Some(file),
                ..
            } => {
                let name = cluster.map_or_else(|| plugin::trial::resource_name(&file), Ok)?;
                let (target, access) = self.target(&name).await?;
                plugin::trial::run(self.client.clone(), &target, &access, &file).await?
            }
            Command::Retention { cluster, period, .. } => self.retention(&cluster.unwrap_or_default(), period).await?,
            Command::Drain { cluster, pod } => {
                let pods = Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
                let found = pods.get(&pod).await?;
                if found.labels().get(names::CLUSTER) != Some(&cluster) {
                    bail!("{pod} is no node of {cluster}");
                }
                let patch = json!({"metadata": {"annotations": {names::RETIRE: "true"}}});
                pods.patch(&pod, &patch_params(), &Patch::Merge(&patch)).await?;
                format!("{pod} is removed by the next scale-down: lower spec.replicas\n")
            }
            Command::Restart { cluster } => {
                let now = jiff::Timestamp::now().to_string();
                self.annotate(&cluster, names::RESTART, Some(now)).await?;
                format!("every node of {cluster} is restarted, one by one\n")
            }
            Command::Pause { cluster } => {
                self.annotate(&cluster, names::PAUSED, Some("true".to_owned())).await?;
                format!("{cluster} is paused\n")
            }
            Command::Resume { cluster } => {
                self.annotate(&cluster, names::PAUSED, None).await?;
                format!("{cluster} is resumed\n")
            }
            Command::Hibernate { cluster } => {
                self.patch(&cluster, json!({"spec": {"hibernated": true}})).await?;
                format!("the nodes of {cluster} stop; volumes and bucket stay until kubectl tracing wake {cluster}\n")
            }
            Command::Wake { cluster } => {
                self.patch(&cluster, json!({"spec": {"hibernated": false}})).await?;
                format!("the nodes of {cluster} start\n")
            }
            Command::Restore {
                cluster,
                beside: Some(name),
                drill,
                from_backup,
                no_wait,
                ..
            } => {
                let options = CopyOptions {
                    is_drill: drill,
                    snapshot: from_backup,
                };
                Box::pin(self.restore_as(&cluster, &name, &options, no_wait)).await?
            }
            Command::Restore {
                cluster,
                beside: None,
                without_root,
                force,
                ..
            } => self.restore(&cluster, without_root, force).await?,
            Command::Logs {
                cluster,
                pod,
                follow,
                previous,
                since,
                tail,
            } => {
                let since_seconds = match &since {
                    Some(period) => Some(i64::try_from(crds::Period::new(period).duration()?.as_secs())?),
                    None => None,
                };
                let params = LogParams {
                    container: Some(names::CONTAINER.to_owned()),
                    follow,
                    previous,
                    since_seconds,
                    tail_lines: tail.or(since.is_none().then_some(TAIL)),
                    timestamps: !follow,
                    ..LogParams::default()
                };
                self.logs(&cluster, pod, params).await?
            }
            Command::Report { cluster } => serde_json::to_string_pretty(&self.report(&cluster).await?)? + "\n",
        };
        Ok((text, status))
    }

    fn render(&self, value: &impl Serialize, table: impl FnOnce() -> String) -> anyhow::Result<String> {
        Ok(match self.output {
            Output::Table => table(),
            Output::Json => serde_json::to_string_pretty(value)? + "\n",
        })
    }

    async fn get(&self, name: &str) -> anyhow::Result<TracingCluster> {
        let found = self.clusters.get_opt(name).await?;
        found.with_context(|| format!("there is no TracingCluster {name} in {}: try -n", self.namespace))
    }

    /// Serves the web UI until the process ends. A user who may not read the token still gets the page.
    async fn open(&self, name: &str, wants_browser: bool) -> anyhow::Result<String> {
        let (namespace, cluster, token) = match self.target(name).await {
            Ok((target, access)) => {
                let token = plugin::trial::read_token(self.client.clone(), &target, &access).await;
                (target.namespace, target.cluster, token)
            }
            // A cluster with several tenants has no read token of its own.
            Err(error) => match self.clusters.get_opt(name).await? {
                Some(cluster) => {
                    let is_open = cluster.spec.auth.access_mode() == AccessMode::Open;
                    (
                        self.namespace.clone(),
                        name.to_owned(),
                        if is_open { Ok(None) } else { Err(error) },
                    )
                }
                None => return Err(error),
            },
        };
        // A team may be unable to read its tenant's cluster.
        let clusters = Api::<TracingCluster>::namespaced(self.client.clone(), &namespace);
        let plaintext = clusters
            .get(&cluster)
            .await
            .map(|cluster| cluster.spec.client_tls.plaintext);
        let scheme = if matches!(plaintext, Ok(ClientPlaintext::Refuse)) {
            "https"
        } else {
            "http"
        };
        let token = token.inspect_err(|error| eprintln!("the browser is not signed in: {error:#}"));
        plugin::open::open(
            self.kube.kubectl(),
            &namespace,
            &cluster,
            scheme,
            token.ok().flatten().as_deref(),
            wants_browser,
        )?;
        Ok(String::new())
    }

    /// The usage of a TracingTenant or TracingCluster. One tenant's comes from a node, if one can be reached.
    async fn usage(&self, name: &str) -> anyhow::Result<usage::Report> {
        let (tenants, now) = (
            Api::<TracingTenant>::namespaced(self.client.clone(), &self.namespace),
            jiff::Timestamp::now(),
        );
        let mut report = match tenants.get_opt(name).await? {
            Some(tenant) => plugin::usage::from_statuses(None, &[tenant], now),
            None => {
                let cluster = self.get(name).await?;
                let tenants = tenants_of(&self.client, name, &self.namespace).await?;
                let report = plugin::usage::from_statuses(Some(&cluster), &tenants, now);
                if cluster.spec.auth.mode == AuthMode::Header {
                    return Ok(report);
                }
                report
            }
        };
        let (target, access) = self.target(name).await?;
        match plugin::usage::from_node(self.client.clone(), &target, &access).await {
            Ok(detailed) => report = detailed,
            Err(error) => report.missing.push(format!(
                "these are the totals of the status, because no node was reached: {error:#}"
            )),
        }
        Ok(report)
    }

    /// Resolves a TracingTenant, or a TracingCluster that has tokens of its own, by name.
    async fn target(&self, name: &str) -> anyhow::Result<(plugin::connect::Target, QueryAccess)> {
        let tenants = Api::<TracingTenant>::namespaced(self.client.clone(), &self.namespace);
        let tenant = tenants.get_opt(name).await?;
        let reference = tenant.as_ref().map(|tenant| &tenant.spec.cluster_ref);
        let namespace = reference.and_then(|reference| reference.namespace.clone());
        let namespace = namespace.unwrap_or_else(|| self.namespace.clone());
        let cluster = reference.map_or(name, |reference| &reference.name);
        let clusters = Api::<TracingCluster>::namespaced(self.client.clone(), &namespace);
        let found = match clusters.get_opt(cluster).await {
            // A team may have read access only to its own namespace.
            Err(kube::Error::Api(status)) if status.code == 403 && tenant.is_some() => None,
            found => Some(found?.with_context(|| {
                format!("there is no TracingTenant {name} and no TracingCluster {cluster} in {namespace}: try -n")
            })?),
        };
        let access = found
            .as_ref()
            .and_then(|cluster| cluster.status.as_ref()?.access.as_ref());
        let has_own_tokens = access.is_some_and(|access| !access.secrets.is_empty());
        let spec = found.map(|cluster| cluster.spec);
        let auth = spec.as_ref().map(|spec| &spec.auth);
        let is_open = auth.is_some_and(|auth| auth.access_mode() == AccessMode::Open);
        let has_tenants = auth.is_none_or(|auth| auth.mode == AuthMode::Header);
        if has_tenants && tenant.is_none() && !has_own_tokens {
            bail!(
                "{cluster} has several tenants: name a TracingTenant, `kubectl tracing tenants {}` shows them",
                shell::word(cluster)
            );
        }
        let of_tenant = tenant.as_ref().filter(|_| has_tenants);
        let (beside, authority) = match of_tenant {
            Some(_) => (&self.namespace, names::tenant_ca(name)),
            None => (&namespace, names::cluster_ca(cluster)),
        };
        let authority = Api::<ConfigMap>::namespaced(self.client.clone(), beside)
            .get_opt(&authority)
            .await?;
        let mode = spec.as_ref().map(|spec| spec.client_tls.mode);
        let encryption = match (&authority, mode) {
            (Some(_), _) => Encryption::Own,
            (None, Some(ClientTlsMode::Secret | ClientTlsMode::CertManager)) => Encryption::Known,
            _ => Encryption::None,
        };
        let access = QueryAccess {
            kube: self.kube.clone(),
            tenant_id: of_tenant.map(tenant_id),
            authority: authority.and_then(|authority| authority.data?.remove(CA_KEY)),
            is_open,
        };
        let otlp = spec.map(|spec| spec.receivers.otlp).unwrap_or_default();
        let target = plugin::connect::Target {
            hosts: Hosts::of(cluster, &namespace, mode.unwrap_or_default()),
            encryption,
            cluster: cluster.to_owned(),
            namespace,
            otlp_http: otlp.http.port,
            only_grpc: (!otlp.http.enabled).then_some(otlp.grpc.port),
            tenant: of_tenant.map(|_| (self.namespace.clone(), name.to_owned())),
        };
        Ok((target, access))
    }

    /// Sets a cluster's retention, or shows it.
    async fn retention(&self, cluster: &str, period: Option<String>) -> anyhow::Result<String> {
        if let Some(period) = period {
            self.patch(cluster, json!({"spec": {"retention": {"default": period}}}))
                .await?;
            return Ok(format!(
                "spans of {cluster} are kept for {period}; nodes apply this within a minute\n"
            ));
        }
        let effective = self.get(cluster).await?.status.and_then(|status| status.effective);
        let retention = effective
            .and_then(|effective| effective.retention)
            .unwrap_or_else(|| "unknown".to_owned());
        self.render(&json!({"retention": retention}), || format!("{retention}\n"))
    }

    async fn patch(&self, name: &str, patch: Value) -> anyhow::Result<()> {
        self.clusters
            .patch(name, &patch_params(), &Patch::Merge(&patch))
            .await?;
        if let Some(spec) = patch.get("spec") {
            eprintln!(
                "If {name} is applied from Git, write spec: {spec} there too. Otherwise Argo CD or Flux reverts this, and kubectl \
                 apply --server-side reports a conflict with {FIELD_MANAGER} until it is run with --force-conflicts."
            );
        }
        Ok(())
    }

    async fn annotate(&self, name: &str, key: &str, value: Option<String>) -> anyhow::Result<()> {
        self.patch(name, json!({"metadata": {"annotations": {key: value}}}))
            .await
    }

    /// Creates a cluster that starts with copies of the blocks of `source`.
    async fn restore_as(
        &self,
        source: &str,
        name: &str,
        options: &CopyOptions,
        no_wait: bool,
    ) -> anyhow::Result<String> {
        let cluster = self.get(source).await?;
        let copy = plugin::copy::restored_copy(&cluster, name, options).map_err(anyhow::Error::msg)?;
        let notes = plugin::copy::notes(&copy);
        let wait = format!("kubectl wait trc/{name} --for=condition=Restored --timeout=1h");
        let copy = serde_json::from_value(plugin::copy::written(&copy))?;
        let kind = ApiResource::erase::<TracingCluster>(&());
        let clusters = Api::<DynamicObject>::namespaced_with(self.client.clone(), &self.namespace, &kind);
        // A taken name or a missing permission should fail before the wait.
        let params = |dry_run| PostParams {
            dry_run,
            field_manager: Some(FIELD_MANAGER.to_owned()),
        };
        clusters.create(&params(true), &copy).await?;
        if options.snapshot.is_some() {
            clusters.create(&params(false), &copy).await?;
            return Ok(format!(
                "{name} restores the backup of {source} and starts: {wait}\n{notes}"
            ));
        }

        let skipped = no_wait.then(|| "--no-wait was given".to_owned());
        let mut problem = flush_wait::obstacle(&cluster).or(skipped);
        if problem.is_none() {
            let seconds = flush_wait::duration(&cluster).as_secs();
            eprintln!(
                "waiting {seconds} s for {source} to flush its recent spans to the bucket (--no-wait skips this)"
            );
            problem = flush_wait::wait(&cluster, async || self.get(source).await).await?;
        }
        clusters.create(&params(false), &copy).await?;
        Ok(format!(
            "{name} copies the blocks of {source} and starts: {wait}\n{notes}{}",
            flush_wait::summary(source, problem.as_deref())
        ))
    }

    /// Approves a rebuild from the bucket, if the cluster is waiting for that.
    async fn restore(&self, name: &str, without_root: bool, force: bool) -> anyhow::Result<String> {
        let cluster = self.get(name).await?;
        let status = cluster.status.clone().unwrap_or_default();
        let stalled = status.conditions.iter().find(|condition| condition.type_ == "Stalled");
        let reason = stalled.map_or("", |stalled| stalled.reason.as_str());
        if let Some(stalled) = stalled.filter(|_| reason == "PrefixInUse" && !force) {
            bail!("{}", stalled.message);
        }
        if !["VolumesLost", "CatalogDamaged", "PrefixInUse"].contains(&reason) {
            bail!(
                "{name} does not wait to be restored: that is for a cluster whose volumes are all lost, and then condition Stalled says \
                 VolumesLost. To restore its blocks into another cluster beside it: kubectl tracing restore {name} --as NAME"
            );
        }
        let founder = names::founder(name, &cluster.spec.topology.zones);
        let claims = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), &self.namespace);
        let claim = claims.get(&names::claim(&founder)).await?;
        let rest = if without_root { names::REBUILD_WITHOUT_ROOT } else { "" };
        let force = if force { names::REBUILD_FORCE } else { "" };
        let value = format!("{}{rest}{force}", claim.uid().unwrap_or_default());
        self.annotate(name, names::REBUILD, Some(value)).await?;
        Ok(format!(
            "{name} is being rebuilt from its bucket: kubectl wait trc/{name} --for=condition=Ready --timeout=10m\n"
        ))
    }

    /// The merged logs of a cluster's nodes. With `follow`, lines are printed as they arrive instead.
    async fn logs(&self, cluster: &str, only: Option<String>, params: LogParams) -> anyhow::Result<String> {
        let pods = Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
        let nodes = ListParams::default().labels(&names::nodes_selector(cluster));
        let found = pods.list(&nodes).await?.items;
        let mut found: Vec<String> = found.iter().map(|pod| pod.name_any()).collect();
        found.retain(|pod| only.as_ref().is_none_or(|only| only == pod));
        if found.is_empty() {
            bail!(
                "there is no such pod of {cluster} in {}: kubectl tracing ring {cluster} shows its nodes",
                self.namespace
            );
        }
        if params.follow {
            let width = found.iter().map(String::len).max().unwrap_or(0);
            let (pods, params) = (&pods, &params);
            let all = found.iter().map(|pod| async move {
                let mut lines = pods.log_stream(pod, params).await?.lines();
                while let Some(line) = lines.try_next().await? {
                    println!("{pod:<width$}  {}", terminal::line(&line));
                }
                anyhow::Ok(())
            });
            futures::future::try_join_all(all).await?;
            return Ok(String::new());
        }
        let logs = plugin::logs::read(found, |pod| {
            let (pods, params) = (&pods, &params);
            async move { pods.logs(&pod, params).await }
        })
        .await;
        Ok(plugin::logs::merged(&logs))
    }

    async fn report(&self, name: &str) -> anyhow::Result<Value> {
        let cluster = self.get(name).await?;
        let pods = Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
        let pods = pods
            .list(&ListParams::default().labels(&names::list_selector(name)))
            .await?;
        let events = Api::<Event>::namespaced(self.client.clone(), &self.namespace);
        let events = events
            .list(&ListParams::default().fields(&format!("involvedObject.name={name}")))
            .await?;
        Ok(plugin::report::report(&cluster, &pods.items, &events.items))
    }
}
