//! Builds the tools written in Go, as one Go module.
//!
//! Built separately, each would compile its own versions of gRPC, protobuf, OpenTelemetry and the Kubernetes client. In
//! one module, Go selects a single version of each dependency: the newest that any of the programs requires. Linux
//! distributions do the same. Only the Collector is built separately.
//!
//! [`install`] takes one program or many. Many together take less time, and one failing build does not block the
//! others.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

use super::{COMPLETE, Tool, cache_root, run};

/// The linker strips debug information, so the compiler need not generate it.
const NO_DEBUG_INFORMATION: &str = "-gcflags=all=-dwarf=false";
/// containerd without the snapshotters that need C, Prometheus without service discovery.
const TAGS: &str = "-tags=no_btrfs,no_devmapper,no_zfs,remove_all_sd";

const KUBERNETES: &str = "1.36.3";
/// Kubernetes' staging modules: its `go.mod` refers to them by local path, and they are published separately.
const KUBERNETES_STAGED: &str = "api apiextensions-apiserver apimachinery apiserver cli-runtime client-go cloud-provider \
    cluster-bootstrap code-generator component-base component-helpers controller-manager cri-api cri-client cri-streaming \
    csi-translation-lib dynamic-resource-allocation endpointslice externaljwt kms kube-aggregator kube-controller-manager \
    kube-proxy kube-scheduler kubectl kubelet metrics mount-utils pod-security-admission sample-apiserver \
    sample-cli-plugin sample-controller streaming";

/// CoreDNS with only the plugins in the Corefile of [`crate::kube`]. The upstream program also links every cloud's
/// client.
const COREDNS: &str = r#"package main

import (
	"github.com/coredns/coredns/coremain"
	_ "github.com/coredns/coredns/plugin/bind"
	_ "github.com/coredns/coredns/plugin/errors"
	_ "github.com/coredns/coredns/plugin/kubernetes"
)

func main() {
	coremain.Run()
}
"#;

const COLLECTOR: &str = "0.161.0";
/// The Collector's components, as a manifest for its builder.
const COLLECTOR_MANIFEST: &str = "dist:
  name: otelcol
  description: Collector of the end-to-end suite
  output_path: ./build
  version: 0.161.0
receivers:
  - gomod: go.opentelemetry.io/collector/receiver/otlpreceiver v0.161.0
processors:
  - gomod: go.opentelemetry.io/collector/processor/batchprocessor v0.161.0
exporters:
  - gomod: go.opentelemetry.io/collector/exporter/otlpexporter v0.161.0
  - gomod: go.opentelemetry.io/collector/exporter/otlphttpexporter v0.161.0
  - gomod: go.opentelemetry.io/collector/exporter/debugexporter v0.161.0
extensions:
  - gomod: github.com/open-telemetry/opentelemetry-collector-contrib/extension/bearertokenauthextension v0.161.0
providers:
  - gomod: go.opentelemetry.io/collector/confmap/provider/envprovider v1.67.0
  - gomod: go.opentelemetry.io/collector/confmap/provider/fileprovider v1.67.0
";

/// A program written in Go.
struct Program {
    /// The program's Go module and its version.
    module: &'static str,
    version: &'static str,
    /// The packages to build; each program is named after the last part of its package's path.
    packages: &'static [&'static str],
}

/// `None` for tools that are built in another way.
fn program(tool: Tool) -> Option<Program> {
    let (module, version, packages): (_, _, &[&str]) = match tool {
        Tool::Telemetrygen => (
            "github.com/open-telemetry/opentelemetry-collector-contrib/cmd/telemetrygen",
            COLLECTOR,
            &["github.com/open-telemetry/opentelemetry-collector-contrib/cmd/telemetrygen"],
        ),
        // MinIO tags releases by date, which Go does not accept as versions.
        Tool::Minio => (
            "github.com/minio/minio",
            "0.0.0-20260212201848-7aac2a2c5b7c",
            &["github.com/minio/minio"],
        ),
        Tool::FakeGcs => (
            "github.com/fsouza/fake-gcs-server",
            "1.56.1",
            &["github.com/fsouza/fake-gcs-server"],
        ),
        Tool::Etcd => ("go.etcd.io/etcd/server/v3", "3.6.16", &["go.etcd.io/etcd/server/v3"]),
        Tool::KubeApiserver => (
            "k8s.io/kubernetes",
            KUBERNETES,
            &["k8s.io/kubernetes/cmd/kube-apiserver"],
        ),
        Tool::KubeControllers => (
            "k8s.io/kubernetes",
            KUBERNETES,
            &["k8s.io/kubernetes/cmd/kube-controller-manager"],
        ),
        Tool::KubeScheduler => (
            "k8s.io/kubernetes",
            KUBERNETES,
            &["k8s.io/kubernetes/cmd/kube-scheduler"],
        ),
        Tool::Kubelet => ("k8s.io/kubernetes", KUBERNETES, &["k8s.io/kubernetes/cmd/kubelet"]),
        Tool::KubeProxy => ("k8s.io/kubernetes", KUBERNETES, &["k8s.io/kubernetes/cmd/kube-proxy"]),
        Tool::Helm => ("helm.sh/helm/v3", "3.22.0", &["helm.sh/helm/v3/cmd/helm"]),
        // containerd's releases track Kubernetes: the next one needs a newer CRI than this kubelet has.
        Tool::Containerd => (
            "github.com/containerd/containerd/v2",
            "2.3.8",
            &[
                "github.com/containerd/containerd/v2/cmd/containerd",
                "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2",
                "github.com/containerd/containerd/v2/cmd/ctr",
            ],
        ),
        Tool::CoreDns => ("github.com/coredns/coredns", "1.14.7", &["./coredns"]),
        // Prometheus 3.N has module version 0.3NN.
        Tool::Prometheus => (
            "github.com/prometheus/prometheus",
            "0.314.0",
            &["github.com/prometheus/prometheus/cmd/prometheus"],
        ),
        _ => return None,
    };
    Some(Program {
        module,
        version,
        packages,
    })
}

/// Whether [`install`] builds this tool.
pub(super) fn is_program(tool: Tool) -> bool {
    program(tool).is_some()
}

/// The version of a tool that [`install`] builds.
pub(super) fn version(tool: Tool) -> &'static str {
    program(tool).map_or("", |program| program.version)
}

/// Builds programs and puts each into `bin` of its folder.
///
/// Errors: the first build failure. The other programs are still installed.
pub(super) fn install(wanted: &[(Tool, PathBuf)]) -> anyhow::Result<()> {
    let dir = cache_root()?.join("go-programs");
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let lock = File::create(dir.join("lock"))?;
    lock.lock().context("cannot lock the module")?;
    let built = dir.join("bin");
    if built.exists() {
        fs::remove_dir_all(&built)?;
    }
    let tools: Vec<Tool> = wanted.iter().map(|(tool, _)| *tool).collect();
    let outcome = build(&dir, &tools);
    for (tool, folder) in wanted {
        move_to_cache(*tool, &built, folder)?;
    }
    outcome
}

fn build(dir: &Path, tools: &[Tool]) -> anyhow::Result<()> {
    fs::write(dir.join("go.mod"), module(tools))?;
    if tools.contains(&Tool::CoreDns) {
        fs::create_dir_all(dir.join("coredns"))?;
        fs::write(dir.join("coredns/main.go"), COREDNS)?;
    }
    let packages: Vec<&str> = tools
        .iter()
        .filter_map(|tool| program(*tool))
        .flat_map(|program| program.packages.iter().copied())
        .collect();
    go_build(dir, &packages)
}

/// The `go.mod` for `tools`, with Kubernetes' modules of one release.
fn module(tools: &[Tool]) -> String {
    let mut text = "module vivace.local/programs\n\ngo 1.26.0\n\ngodebug default=go1.26\n\n".to_owned();
    for program in tools.iter().filter_map(|tool| program(*tool)) {
        text.push_str(&format!("require {} v{}\n", program.module, program.version));
    }
    let staged = KUBERNETES.strip_prefix("1.").unwrap_or(KUBERNETES);
    for name in KUBERNETES_STAGED.split_whitespace() {
        text.push_str(&format!("replace k8s.io/{name} => k8s.io/{name} v0.{staged}\n"));
    }
    text
}

/// Builds the Collector with its own builder, because its many modules must all be of one release.
pub(super) fn install_collector(dir: &Path) -> anyhow::Result<()> {
    fs::write(dir.join("manifest.yaml"), COLLECTOR_MANIFEST)?;
    let builder = format!("go.opentelemetry.io/collector/cmd/builder@v{COLLECTOR}");
    run(
        dir,
        "go",
        &["install", "-trimpath", NO_DEBUG_INFORMATION, "-ldflags=-s -w", &builder],
    )?;
    let builder = dir.join("bin/builder");
    run(dir, &builder.to_string_lossy(), &["--config", "manifest.yaml"])
}

fn go_build(dir: &Path, packages: &[&str]) -> anyhow::Result<()> {
    let linker = format!("-ldflags=-s -w -X k8s.io/component-base/version.gitVersion=v{KUBERNETES}");
    let mut arguments = vec![
        "build",
        "-mod=mod",
        "-trimpath",
        TAGS,
        NO_DEBUG_INFORMATION,
        &linker,
        "-o",
        "bin/",
    ];
    arguments.extend(packages);
    run(dir, "go", &arguments)
}

/// Moves the built programs into the tool's folder and marks it complete. Does nothing if one of them is missing.
fn move_to_cache(tool: Tool, built: &Path, folder: &Path) -> anyhow::Result<()> {
    let Some(program) = program(tool) else {
        bail!("{} is built in another way", tool.name());
    };
    let names: Vec<&str> = program.packages.iter().map(|package| name_of(package)).collect();
    if !names.iter().all(|name| built.join(name).is_file()) {
        return Ok(());
    }
    fs::create_dir_all(folder.join("bin"))?;
    for name in names {
        let file_name = if tool == Tool::Etcd { "etcd" } else { name };
        fs::rename(built.join(name), folder.join("bin").join(file_name))?;
    }
    fs::write(folder.join(COMPLETE), tool.version())?;
    Ok(())
}

/// Go's name for the program of a package: the last part of its path that is not a version.
fn name_of(package: &str) -> &str {
    let is_version = |part: &&str| part.strip_prefix('v').is_some_and(|n| n.parse::<u32>().is_ok());
    package.rsplit('/').find(|part| !is_version(part)).unwrap_or(package)
}
