//! An emulated Kubernetes node that runs each of our pods as a plain process with its own loopback address.
//!
//! The emulation covers the scheduler and kubelet as far as the operator observes them. It binds pods, assigns addresses from
//! 127.0.0.0/8, keeps their ConfigMap and Secret files current, probes readiness, reports status, and terminates
//! deleted pods gracefully. A PersistentVolumeClaim is a directory that outlives its pod. There is no DNS: each pod
//! name has a fixed address, which replaces its host name in arguments, environment and ConfigMaps.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::Kube;
use super::reflector::Reflector;
use crate::base64;
use crate::process::Process;
use crate::subnet::Subnet;

/// Name of the one node.
const NODE: &str = "here";
const SYNC_INTERVAL: Duration = Duration::from_millis(150);
/// A ready pod is probed, and has its files refreshed, less often.
const SYNC_READY_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before an exited container is restarted.
const BACK_OFF: Duration = Duration::from_secs(2);
/// A node that waits for its peers has bound its port but does not respond yet.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The emulated node; it stops on drop.
#[derive(Debug)]
pub struct Kubelet {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Kubelet {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.task.abort();
    }
}

#[derive(Debug)]
struct Running {
    name: String,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    uid: String,
    ip: String,
    process: Option<Process>,
    is_ready: Option<bool>,
    probed_at: tokio::time::Instant,
    since: String,
    termination: Option<Termination>,
    /// The container's last termination state.
    last_state: Value,
    /// Restarts so far.
    restarts: u32,
}

/// How a container terminated.
#[derive(Debug)]
struct Termination {
    is_success: bool,
    message: String,
    at: tokio::time::Instant,
}

impl Termination {
    fn state(&self) -> Value {
        let (code, reason) = if self.is_success {
            (0, "Completed")
        } else {
            (1, "Error")
        };
        json!({"terminated": {"exitCode": code, "message": self.message, "reason": reason}})
    }
}

impl Kubelet {
    /// Registers the node and starts running pods with the binary `bin`.
    pub async fn start(kube: Kube, dir: PathBuf, bin: PathBuf) -> anyhow::Result<Self> {
        let node = json!({
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {"name": NODE, "labels": {"kubernetes.io/hostname": NODE, "topology.kubernetes.io/zone": "a"}},
        });
        kube.apply(&node).await?;
        // Tests run concurrently and all pods use the same ports, so each kubelet gets its own address range.
        let subnet = Subnet::reserve()?;
        let stop = Arc::new(AtomicBool::new(false));
        let mut kubelet = SyncLoop {
            api_pods: Reflector::start(kube.clone(), "/api/v1/pods", ""),
            kube,
            dir,
            bin,
            pods: BTreeMap::new(),
            subnet,
            addresses: BTreeMap::new(),
        };
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            while !stopped.load(Ordering::Relaxed) {
                if let Err(error) = kubelet.sync().await {
                    eprintln!("kubelet: {error:#}");
                }
                tokio::time::sleep(SYNC_INTERVAL).await;
            }
        });
        Ok(Self { stop, task })
    }
}

struct SyncLoop {
    kube: Kube,
    /// The pods of all namespaces.
    api_pods: Reflector,
    dir: PathBuf,
    bin: PathBuf,
    pods: BTreeMap<String, Running>,
    /// The second octet of the pods' addresses.
    subnet: Subnet,
    /// Pod addresses by namespace and pod name.
    addresses: BTreeMap<(String, String), String>,
}

impl SyncLoop {
    async fn sync(&mut self) -> anyhow::Result<()> {
        let found = self.api_pods.objects();
        // Force-deleted pods are killed before their successors reuse their addresses.
        self.pods
            .retain(|_, running| found.iter().any(|pod| pod["metadata"]["uid"] == running.uid));
        for pod in &found {
            let (name, namespace) = (text(&pod["metadata"]["name"]), text(&pod["metadata"]["namespace"]));
            let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
            if !pod["metadata"]["deletionTimestamp"].is_null() {
                self.terminate_pod(&path, pod).await?;
            } else if pod["spec"]["nodeName"].is_null() && self.is_cordoned().await? {
                // The pod stays pending, as with a real scheduler.
            } else if pod["spec"]["nodeName"].is_null() {
                let binding = json!({
                    "apiVersion": "v1", "kind": "Binding", "metadata": {"name": name},
                    "target": {"apiVersion": "v1", "kind": "Node", "name": NODE},
                });
                // The pod may be terminating by now.
                let _ = self.kube.create(&format!("{path}/binding"), binding).await;
            } else if self.is_due(&path) && self.write_files(&namespace, pod).await? {
                self.sync_pod(&path, pod).await?;
            }
        }
        Ok(())
    }

    async fn is_cordoned(&self) -> anyhow::Result<bool> {
        let node = self.kube.get(&format!("/api/v1/nodes/{NODE}")).await?;
        Ok(node.is_some_and(|node| node["spec"]["unschedulable"] == true))
    }

    fn is_due(&self, path: &str) -> bool {
        let running = self.pods.get(path);
        running
            .is_none_or(|running| running.is_ready != Some(true) || running.probed_at.elapsed() >= SYNC_READY_INTERVAL)
    }

    fn pod_dir(&self, namespace: &str, pod: &Value) -> PathBuf {
        self.dir
            .join("pods")
            .join(namespace)
            .join(text(&pod["metadata"]["name"]))
    }

    /// Writes the pod's mounted files; returns whether all their sources exist.
    async fn write_files(&mut self, namespace: &str, pod: &Value) -> anyhow::Result<bool> {
        if self.volume(namespace, pod).await?.is_none() {
            return Ok(false);
        }
        let pod_dir = self.pod_dir(namespace, pod);
        for volume in pod["spec"]["volumes"].as_array().into_iter().flatten() {
            let target = pod_dir.join(text(&volume["name"]));
            let (kind, name, is_secret) = if volume["configMap"].is_object() {
                ("configmaps", text(&volume["configMap"]["name"]), false)
            } else if volume["secret"].is_object() {
                ("secrets", text(&volume["secret"]["secretName"]), true)
            } else {
                continue;
            };
            let Some(found) = self
                .kube
                .get(&format!("/api/v1/namespaces/{namespace}/{kind}/{name}"))
                .await?
            else {
                // An optional Secret's files appear once it exists.
                if volume["secret"]["optional"] == true {
                    continue;
                }
                return Ok(false);
            };
            std::fs::create_dir_all(&target)?;
            for (key, value) in found["data"].as_object().into_iter().flatten() {
                let bytes = if is_secret {
                    base64::decode(value.as_str().unwrap_or_default()).context("a Secret that is not base64")?
                } else {
                    let text = self.localize(namespace, pod, value.as_str().unwrap_or_default());
                    text.into_bytes()
                };
                write(&target.join(key), &bytes)?;
            }
        }
        Ok(true)
    }

    /// The pod's data directory; `None` while its claim does not exist. A claim with a new UID gets an empty directory.
    async fn volume(&self, namespace: &str, pod: &Value) -> anyhow::Result<Option<PathBuf>> {
        let name = text(&pod["metadata"]["name"]);
        let folder = self.dir.join("claims").join(namespace).join(format!("data-{name}"));
        let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
        if let Some(volume) = volumes.find(|volume| volume["persistentVolumeClaim"].is_object()) {
            let claim = text(&volume["persistentVolumeClaim"]["claimName"]);
            let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{claim}");
            let Some(claim) = self.kube.get(&path).await? else {
                return Ok(None);
            };
            let mark = folder.with_extension("claim");
            let uid = text(&claim["metadata"]["uid"]);
            if !std::fs::read_to_string(&mark).is_ok_and(|known| known == uid) {
                if folder.exists() {
                    std::fs::remove_dir_all(&folder)?;
                }
                std::fs::create_dir_all(&folder)?;
                std::fs::write(&mark, uid)?;
            }
        }
        Ok(Some(folder))
    }

    /// Rewrites the container paths, host names and listen addresses in `original` to their equivalents on this
    /// machine.
    fn localize(&mut self, namespace: &str, pod: &Value, original: &str) -> String {
        let pod_dir = self.pod_dir(namespace, pod);
        let name = text(&pod["metadata"]["name"]);
        let claim = self.dir.join("claims").join(namespace).join(format!("data-{name}"));
        let ip = self.address(namespace, &name);
        let original = original
            .replace("/var/lib/vivace", &claim.display().to_string())
            .replace("/etc/vivace/", &format!("{}/", pod_dir.display()))
            .replace("0.0.0.0", &ip)
            .replace("[::]", &ip);
        let is_hostname_char = |letter: char| letter.is_ascii_alphanumeric() || letter == '-' || letter == '.';
        let words = original.split_inclusive(|letter| !is_hostname_char(letter));
        let mut localized = String::new();
        for word in words {
            let (host, end) = word.split_at(word.trim_end_matches(|letter| !is_hostname_char(letter)).len());
            match host
                .strip_suffix(&format!(".{namespace}.svc"))
                .and_then(|host| host.split_once('.'))
            {
                // `peers` is the name in the peer certificates, not a pod.
                Some((pod, _)) if pod != "peers" => localized.push_str(&self.address(namespace, pod)),
                _ => localized.push_str(host),
            }
            localized.push_str(end);
        }
        localized
    }

    fn address(&mut self, namespace: &str, pod: &str) -> String {
        let next = self.addresses.len() + 1;
        let address = || format!("127.{}.{}.{}", self.subnet.number, next / 250, next % 250 + 1);
        let key = (namespace.to_owned(), pod.to_owned());
        self.addresses.entry(key).or_insert_with(address).clone()
    }

    /// A container's environment. Only literal values and the `metadata.name` field reference are supported.
    fn environment(&mut self, namespace: &str, pod: &Value, container: &Value) -> Vec<(String, String)> {
        let mut variables: Vec<(String, String)> = Vec::new();
        for variable in container["env"].as_array().into_iter().flatten() {
            let mut value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => text(&pod["metadata"]["name"]),
                _ => text(&variable["value"]),
            };
            for (name, known) in &variables {
                value = value.replace(&format!("$({name})"), known);
            }
            let value = self.localize(namespace, pod, &value);
            variables.push((text(&variable["name"]), value));
        }
        variables
    }

    async fn sync_pod(&mut self, path: &str, pod: &Value) -> anyhow::Result<()> {
        let namespace = text(&pod["metadata"]["namespace"]);
        let uid = text(&pod["metadata"]["uid"]);
        if self.pods.get(path).is_none_or(|running| running.uid != uid) {
            let container = &pod["spec"]["containers"][0];
            let environment = self.environment(&namespace, pod, container);
            let arguments = container["args"].as_array().into_iter().flatten();
            let arguments: Vec<String> = arguments
                .map(|argument| self.localize(&namespace, pod, &text(argument)))
                .collect();
            let name = text(&pod["metadata"]["name"]);
            std::fs::create_dir_all(self.dir.join("claims").join(&namespace).join(format!("data-{name}")))?;
            let mut command = Command::new(&self.bin);
            command.args(&arguments).envs(environment.clone());
            let logs = self.dir.join("logs");
            std::fs::create_dir_all(&logs)?;
            let known = format!("{namespace}-{name}");
            let process = Process::start(&known, command, &logs).await?;
            let running = Running {
                name: known,
                arguments,
                environment,
                uid,
                ip: self.address(&namespace, &name),
                process: Some(process),
                is_ready: None,
                probed_at: tokio::time::Instant::now(),
                since: now(),
                termination: None,
                last_state: json!({}),
                restarts: 0,
            };
            self.pods.insert(path.to_owned(), running);
        }
        let running = self.pods.get_mut(path).context("the pod was inserted above")?;
        if let Some(process) = &mut running.process
            && let Ok(status) = process.wait_for_exit(Duration::from_millis(1)).await
        {
            let last: Vec<String> = process.lines().into_iter().rev().take(5).collect();
            running.termination = Some(Termination {
                is_success: status.success(),
                message: format!("{status}: {}", last.into_iter().rev().collect::<Vec<_>>().join("\n")),
                at: tokio::time::Instant::now(),
            });
            running.process = None;
            running.is_ready = None;
        }
        // A failed process is restarted; a successful one only under restartPolicy Always.
        let should_restart = |termination: &Termination| {
            let runs_to_completion = pod["spec"]["restartPolicy"] != "Always";
            !(runs_to_completion && termination.is_success) && termination.at.elapsed() > BACK_OFF
        };
        if running.termination.as_ref().is_some_and(should_restart) {
            let mut command = Command::new(&self.bin);
            command.args(&running.arguments).envs(running.environment.clone());
            running.process = Some(Process::start(&running.name, command, &self.dir.join("logs")).await?);
            running.restarts += 1;
            running.last_state = running
                .termination
                .take()
                .map_or(json!({}), |termination| termination.state());
            running.is_ready = None;
        }
        let is_encrypted = pod["spec"]["containers"][0]["readinessProbe"]["httpGet"]["scheme"] == "HTTPS";
        let scheme = if is_encrypted { "https" } else { "http" };
        let probe = format!("{scheme}://{}:3200/ready", running.ip);
        let request = probing_client()?.get(&probe).send();
        let is_ready = running.process.is_some()
            && tokio::time::timeout(PROBE_TIMEOUT, request)
                .await
                .is_ok_and(|response| response.is_ok_and(|response| response.status().is_success()));
        running.probed_at = tokio::time::Instant::now();
        if running.is_ready == Some(is_ready) {
            return Ok(());
        }
        if running.is_ready.is_some_and(|was| was != is_ready) || running.is_ready.is_none() {
            running.since = now();
        }
        running.is_ready = Some(is_ready);
        let condition = |kind: &str, holds: bool| json!({"type": kind, "status": if holds { "True" } else { "False" }, "lastTransitionTime": running.since});
        let state = match &running.termination {
            None => json!({"running": {"startedAt": running.since}}),
            Some(termination) => termination.state(),
        };
        let runs_to_completion = pod["spec"]["restartPolicy"] != "Always";
        let phase = match &running.termination {
            Some(termination) if runs_to_completion && termination.is_success => "Succeeded",
            _ => "Running",
        };
        let status = json!({"status": {
            "phase": phase,
            "hostIP": "127.0.0.1",
            "podIP": running.ip,
            "podIPs": [{"ip": running.ip}],
            "startTime": running.since,
            "conditions": [condition("PodScheduled", true), condition("Initialized", true), condition("ContainersReady", is_ready), condition("Ready", is_ready)],
            "containerStatuses": [{
                "name": pod["spec"]["containers"][0]["name"], "image": pod["spec"]["containers"][0]["image"], "imageID": "", "ready": is_ready,
                "restartCount": running.restarts, "started": true, "state": state,
                "lastState": running.last_state,
            }],
        }});
        self.kube.merge(&format!("{path}/status"), status).await?;
        Ok(())
    }

    async fn terminate_pod(&mut self, path: &str, pod: &Value) -> anyhow::Result<()> {
        if let Some(mut running) = self.pods.remove(path)
            && let Some(process) = &mut running.process
        {
            process.terminate(STOP_TIMEOUT).await?;
        }
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}});
        // The pod may have been deleted or replaced by now.
        let _ = self.kube.delete(path, options).await;
        Ok(())
    }
}

/// Accepts every certificate, as a kubelet does, because no certificate names a pod's address.
fn probing_client() -> reqwest::Result<reqwest::Client> {
    let builder = reqwest::Client::builder().no_proxy();
    builder.tls_danger_accept_invalid_certs(true).build()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn now() -> String {
    let now = jiff::Timestamp::now();
    jiff::Timestamp::from_second(now.as_second()).unwrap_or(now).to_string()
}

/// Replaces a file atomically if its content differs. The file is not world-readable, which a node requires of secrets.
fn write(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    if std::fs::read(path).is_ok_and(|found| found == bytes) {
        return Ok(());
    }
    let temporary = path.with_extension("fresh");
    std::fs::write(&temporary, bytes)?;
    std::fs::set_permissions(&temporary, std::fs::Permissions::from_mode(0o440))?;
    std::fs::rename(&temporary, path)?;
    Ok(())
}
