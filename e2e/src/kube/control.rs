//! A Kubernetes control plane (etcd, kube-apiserver, controllers) as plain processes. It can also run the operator as a
//! process, for tests without images.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use super::isolation::MACHINES_MAX;
use super::{Kube, charts, condition, documents, kubelet_client, machine};
use crate::process::{Process, free_addr};
use crate::tools::Tool;

/// The administrator's token.
const ADMINISTRATOR: &str = "administrator-of-the-tests";
/// The API server's certificate, below the control plane's folder.
pub(super) const API_CA: &str = "apiserver/apiserver.crt";
/// How long each component may take to start on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(240);

/// The control plane; its processes are killed on drop.
#[derive(Debug)]
pub struct ControlPlane {
    /// A client with administrator rights.
    pub kube: Kube,
    /// The API server's CA file, for other kubeconfigs.
    pub ca: PathBuf,
    pub release: Release,
    /// Further flags of the operators that start from now on.
    pub operator_flags: Vec<String>,
    processes: Vec<Process>,
}

/// One end of the supported versions of Kubernetes.
#[derive(Debug, Clone, Copy)]
pub enum Release {
    Oldest,
    Newest,
}

impl Release {
    /// The release that `VIVACE_KUBERNETES` names, or `usual`.
    fn chosen(usual: Self) -> anyhow::Result<Self> {
        match std::env::var("VIVACE_KUBERNETES").as_deref() {
            Ok("oldest") => Ok(Self::Oldest),
            Ok("newest") => Ok(Self::Newest),
            Ok(other) => anyhow::bail!("VIVACE_KUBERNETES is oldest or newest, not {other}"),
            Err(_) => Ok(usual),
        }
    }

    /// This release's build of a program of Kubernetes.
    pub(super) fn program(self, tool: Tool) -> anyhow::Result<PathBuf> {
        match self {
            Self::Oldest => Ok(Tool::OldestApiserver.obtain()?.with_file_name(tool.name())),
            Self::Newest => tool.obtain(),
        }
    }
}

/// The kind of workload that the control plane serves.
#[derive(Debug, Clone, Copy)]
enum PodRuntime {
    /// Pods are processes on loopback, bound by the emulated kubelet.
    Processes,
    /// Pods are containers that reach the API server at this address. A real scheduler binds them.
    Containers(Ipv4Addr),
}

/// Static tokens, each with its user and group.
pub(super) const TOKENS: [(&str, &str, &str); 3] = [
    (ADMINISTRATOR, "admin", "system:masters"),
    ("scheduler-of-the-tests", "system:kube-scheduler", ""),
    ("proxy-of-the-tests", "system:kube-proxy", ""),
];

impl ControlPlane {
    /// Starts a control plane for pods that are processes, with its files in `dir`.
    pub async fn start(dir: &Path) -> anyhow::Result<Self> {
        Self::start_for(dir, PodRuntime::Processes).await
    }

    /// Starts a control plane for a real node, whose pods reach it at this host address.
    pub async fn start_for_pods(dir: &Path, address: Ipv4Addr) -> anyhow::Result<Self> {
        Self::start_for(dir, PodRuntime::Containers(address)).await
    }

    async fn start_for(dir: &Path, runtime: PodRuntime) -> anyhow::Result<Self> {
        // The two kinds of tests cover both ends of the supported versions.
        let release = Release::chosen(match runtime {
            PodRuntime::Processes => Release::Oldest,
            PodRuntime::Containers(_) => Release::Newest,
        })?;
        let (etcd, apiserver) = (Tool::Etcd.obtain()?, release.program(Tool::KubeApiserver)?);
        let controllers = release.program(Tool::KubeControllers)?;
        let token = ADMINISTRATOR;
        let tokens = TOKENS.map(|(token, user, group)| format!("{token},{user},{user},{group}\n"));
        let kubelets = (0..MACHINES_MAX).map(machine::name);
        let kubelets = kubelets.map(|name| format!("{name},system:node:{name},{name},system:nodes\n"));
        std::fs::write(
            dir.join("tokens.csv"),
            String::from_iter(tokens.into_iter().chain(kubelets)),
        )?;
        let key = rcgen::KeyPair::generate()?;
        std::fs::write(dir.join("accounts.key"), key.serialize_pem())?;
        std::fs::write(dir.join("accounts.pub"), key.public_key_pem())?;
        let (peer, client, secure) = (free_addr()?, free_addr()?, free_addr()?);

        let mut command = Command::new(etcd);
        command
            .arg(format!("--data-dir={}", dir.join("etcd").display()))
            .arg(format!("--listen-client-urls=http://{client}"))
            .arg(format!("--advertise-client-urls=http://{client}"))
            .arg(format!("--listen-peer-urls=http://{peer}"))
            .arg(format!("--initial-advertise-peer-urls=http://{peer}"))
            .arg(format!("--initial-cluster=default=http://{peer}"))
            .arg("--unsafe-no-fsync");
        let mut etcd = Process::start("etcd", command, dir).await?;
        etcd.wait_for_port(client, START_TIMEOUT).await?;

        let certificates = dir.join("apiserver");
        let mut command = Command::new(apiserver);
        command
            .arg(format!("--etcd-servers=http://{client}"))
            .arg(format!("--cert-dir={}", certificates.display()))
            .arg(format!("--secure-port={}", secure.port()))
            .arg(format!("--token-auth-file={}", dir.join("tokens.csv").display()))
            .arg(format!(
                "--service-account-key-file={}",
                dir.join("accounts.pub").display()
            ))
            .arg(format!(
                "--service-account-signing-key-file={}",
                dir.join("accounts.key").display()
            ))
            .arg("--service-account-issuer=https://kubernetes.default.svc")
            .arg("--service-cluster-ip-range=10.96.0.0/16")
            .arg("--authorization-mode=Node,RBAC");
        match runtime {
            PodRuntime::Processes => command
                .args(["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1"])
                // A loopback address cannot be an endpoint of the Service "kubernetes".
                .arg("--endpoint-reconciler-type=none"),
            PodRuntime::Containers(address) => {
                kubelet_client::make(dir)?;
                let file = |name: &str| dir.join(name).display().to_string();
                command
                    .arg("--bind-address=0.0.0.0")
                    .arg(format!("--advertise-address={address}"))
                    .arg("--enable-admission-plugins=NodeRestriction")
                    .arg("--kubelet-preferred-address-types=InternalIP")
                    .args(["--kubelet-client-certificate", &file(kubelet_client::CERTIFICATE)])
                    .args(["--kubelet-client-key", &file(kubelet_client::KEY)])
            }
        };
        let mut apiserver = Process::start("kube-apiserver", command, dir).await?;
        apiserver.wait_for_port(secure, START_TIMEOUT).await?;
        let ca = dir.join(API_CA);
        // The API server's self-signed certificate is for its advertised address.
        let url = match runtime {
            PodRuntime::Processes => format!("https://{secure}"),
            PodRuntime::Containers(address) => format!("https://{address}:{}", secure.port()),
        };
        let kube = Kube::new(&url, token, &ca)?;
        apiserver
            .until(START_TIMEOUT, "be ready", async || {
                kube.call(Method::GET, "/readyz", "application/json", None)
                    .await
                    .is_ok_and(|(status, _)| status.is_success())
            })
            .await?;

        kube.kubeconfig(dir, "administrator", token, &ca)?;
        let config = kube.kubeconfig(dir, "controllers", token, &ca)?;
        let mut command = Command::new(controllers);
        command
            .arg(format!("--kubeconfig={}", config.display()))
            .arg(format!("--authentication-kubeconfig={}", config.display()))
            .arg(format!("--authorization-kubeconfig={}", config.display()))
            .arg(format!(
                "--service-account-private-key-file={}",
                dir.join("accounts.key").display()
            ))
            .arg(format!("--root-ca-file={}", ca.display()))
            .arg("--leader-elect=false")
            // The default twenty requests a second are for large clusters.
            .args(["--kube-api-qps=200", "--kube-api-burst=400"])
            .arg("--horizontal-pod-autoscaler-sync-period=2s")
            .arg("--secure-port=0");
        match runtime {
            // No kubelet reports the node's health, which must not cause evictions.
            PodRuntime::Processes => {
                command.arg("--controllers=*,-node-lifecycle-controller,-cloud-node-lifecycle-controller");
            }
            PodRuntime::Containers(_) => {
                command.arg("--use-service-account-credentials=true");
            }
        }
        let controllers = Process::start("kube-controller-manager", command, dir).await?;
        kube.until(START_TIMEOUT, "the default ServiceAccount", async || {
            Ok(kube
                .get("/api/v1/namespaces/default/serviceaccounts/default")
                .await?
                .is_some())
        })
        .await?;
        let mut processes = vec![controllers, apiserver, etcd];
        if let PodRuntime::Containers(_) = runtime {
            processes.insert(0, scheduler(&kube, release, dir, &ca).await?);
        }
        Ok(Self {
            kube,
            ca,
            release,
            operator_flags: Vec::new(),
            processes,
        })
    }

    /// Applies `install.yaml` unchanged and waits for its CRDs.
    pub async fn install_unchanged(&self) -> anyhow::Result<()> {
        for object in documents(&std::fs::read_to_string(charts().join("install.yaml"))?)? {
            self.kube.apply(&object).await?;
        }
        self.wait_for_crds().await
    }

    /// Waits until our CRDs are established.
    pub async fn wait_for_crds(&self) -> anyhow::Result<()> {
        for name in ["tracingclusters", "tracingtenants"] {
            let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}.tracing.vivace.dev");
            self.kube
                .until(START_TIMEOUT, "an established CRD", async || {
                    let found = self.kube.get(&path).await?.unwrap_or_default();
                    Ok(condition(&found, "Established").0 == "True")
                })
                .await?;
        }
        Ok(())
    }

    /// Applies `install.yaml` and scales its Deployment to zero, for tests that run the operator as a process.
    pub async fn install(&self) -> anyhow::Result<()> {
        self.install_unchanged().await?;
        let deployment = "/apis/apps/v1/namespaces/tracing-system/deployments/vivace-operator";
        self.kube.merge(deployment, json!({"spec": {"replicas": 0}})).await?;
        Ok(())
    }

    /// Starts an operator with the chart's ServiceAccount and waits until it is the leader. Returns the process and its
    /// URL.
    pub async fn start_operator(&self, bin: &Path, name: &str, dir: &Path) -> anyhow::Result<(Process, String)> {
        self.start_operator_as(["tracing-system", "vivace-operator"], "", bin, name, dir)
            .await
    }

    /// Starts an operator with the given ServiceAccount (namespace and name). It watches the `watched` namespaces, or
    /// all if that is empty.
    pub async fn start_operator_as(
        &self,
        [namespace, account]: [&str; 2],
        watched: &str,
        bin: &Path,
        name: &str,
        dir: &Path,
    ) -> anyhow::Result<(Process, String)> {
        let token = self.kube.token(namespace, account).await?;
        let config = self.kube.kubeconfig(dir, name, &token, &self.ca)?;
        let mut command = Command::new(bin);
        command
            .env("KUBECONFIG", config)
            .env("POD_NAMESPACE", namespace)
            .env("POD_NAME", name)
            .args(["--listen", "127.0.0.1:0", "--node-image", "vivace"]);
        command.args(&self.operator_flags);
        if !watched.is_empty() {
            command.env("WATCH_NAMESPACES", watched);
        }
        let mut operator = Process::start(name, command, dir).await?;
        let address = operator
            .line(START_TIMEOUT, |line| {
                line.strip_prefix("listening http ").map(str::to_owned)
            })
            .await?;
        operator
            .line(START_TIMEOUT, |line| (line == "leading").then_some(()))
            .await?;
        Ok((operator, format!("http://{address}")))
    }

    /// Kills the components, each before those it depends on.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        for process in &mut self.processes {
            process.kill().await?;
        }
        Ok(())
    }
}

async fn scheduler(kube: &Kube, release: Release, dir: &Path, ca: &Path) -> anyhow::Result<Process> {
    let config = kube.kubeconfig(dir, "scheduler", TOKENS[1].0, ca)?;
    let administrator = kube.kubeconfig(dir, "administrator", ADMINISTRATOR, ca)?;
    let mut command = Command::new(release.program(Tool::KubeScheduler)?);
    command
        .arg(format!("--kubeconfig={}", config.display()))
        .arg(format!("--authentication-kubeconfig={}", administrator.display()))
        .arg(format!("--authorization-kubeconfig={}", administrator.display()))
        .args(["--leader-elect=false", "--secure-port=0"]);
    Process::start("kube-scheduler", command, dir).await
}
