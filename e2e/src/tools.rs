//! Third-party programs for the tests, at pinned versions, installed once into a cache outside the repository.
//!
//! The cache is `$XDG_CACHE_HOME/vivace` (or `~/.cache/vivace`), one folder per tool and version, complete when it
//! holds [`COMPLETE`]. Installing takes minutes of both cores, so a test never starts it by itself: it uses an
//! installed tool and is skipped otherwise. `cargo run --bin tools` installs everything, as `.ci/run` does; with
//! [`INSTALL`]`=1` in the environment a test installs missing tools.
//!
//! Only package registries are used, through their ordinary clients. A tool that its registry lacks is [`Unavailable`],
//! not an error. The module `go` builds the programs written in Go.

mod go;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};

use crate::skip::Unavailable;

/// Environment variable: install a missing tool on first use.
pub const INSTALL: &str = "VIVACE_E2E_INSTALL";
/// The marker file of a complete installation.
pub const COMPLETE: &str = "complete";

/// Longer than the slowest installation on two busy cores.
const INSTALL_SECONDS_MAX: &str = "1500";

/// Debian packages that a Kubernetes node needs, with libraries that the host may lack. They are unpacked, not
/// installed.
const NODE_PACKAGES: &[&str] = &[
    "runc",
    "containernetworking-plugins",
    "nftables",
    "libnftables1",
    "libnftnl11",
    "libjansson4",
    "libmnl0",
    "libseccomp2",
];

/// A third-party program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Tool {
    /// OpenTelemetry Collector with the OTLP receiver, batch processor, both OTLP exporters, the debug exporter and the
    /// bearer token extension.
    Collector,
    /// The Collector project's load generator.
    Telemetrygen,
    /// Azure Blob Storage in memory; the path is its script, to be run by `node`.
    Azurite,
    /// An in-memory mock of AWS, including S3; the path is a Python interpreter that has the module `moto.server`.
    Moto,
    /// A Python interpreter with pyarrow and duckdb.
    Readers,
    /// MinIO's server: S3 on a disk.
    Minio,
    /// An in-memory Google Cloud Storage, with the JSON API and part of the XML API.
    FakeGcs,
    Etcd,
    KubeApiserver,
    /// kube-controller-manager: StatefulSets, garbage collection, endpoints.
    KubeControllers,
    Helm,
    KubeScheduler,
    Kubelet,
    KubeProxy,
    /// The container runtime; its shim and `ctr` are in the same directory.
    Containerd,
    CoreDns,
    /// runc, the CNI plugins and nft, as Debian packages them, unpacked; the path is runc's.
    NodePrograms,
    /// Debian's Prometheus, which supports only remote write 1.0.
    PackagedPrometheus,
    /// Prometheus without service discovery.
    Prometheus,
}

impl Tool {
    /// All tools, those that install quickly first.
    pub const ALL: [Self; 19] = [
        Self::PackagedPrometheus,
        Self::Readers,
        Self::Moto,
        Self::Azurite,
        Self::FakeGcs,
        Self::Telemetrygen,
        Self::Collector,
        Self::Minio,
        Self::Etcd,
        Self::KubeApiserver,
        Self::KubeControllers,
        Self::Helm,
        Self::KubeScheduler,
        Self::Kubelet,
        Self::KubeProxy,
        Self::Containerd,
        Self::CoreDns,
        Self::NodePrograms,
        Self::Prometheus,
    ];

    /// The display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Collector => "otelcol",
            Self::Telemetrygen => "telemetrygen",
            Self::Azurite => "azurite",
            Self::Moto => "moto",
            Self::Readers => "parquet-readers",
            Self::Minio => "minio",
            Self::FakeGcs => "fake-gcs-server",
            Self::Etcd => "etcd",
            Self::KubeApiserver => "kube-apiserver",
            Self::KubeControllers => "kube-controller-manager",
            Self::Helm => "helm",
            Self::KubeScheduler => "kube-scheduler",
            Self::Kubelet => "kubelet",
            Self::KubeProxy => "kube-proxy",
            Self::Containerd => "containerd",
            Self::CoreDns => "coredns",
            Self::NodePrograms => "node-programs",
            Self::PackagedPrometheus => "packaged-prometheus",
            Self::Prometheus => "prometheus",
        }
    }

    /// The pinned version, which is also the cache key. These versions install with the toolchains named in the manual;
    /// try a newer version before pinning it.
    pub fn version(self) -> &'static str {
        match self {
            // The number after the plus counts changes to the list of components.
            Self::Collector => "0.161.0+4",
            Self::Azurite => "3.37.0",
            Self::Moto => "5.2.5",
            Self::Readers => "pyarrow-26.0.1-duckdb-2.0.0",
            // The distribution's versions suffice: no recent features of runc or CNI are used.
            Self::NodePrograms | Self::PackagedPrometheus => "packaged",
            _ => go::version(self),
        }
    }

    /// The program to start, installing it first if it is not cached and that is allowed.
    pub fn obtain(self) -> Result<PathBuf, Unavailable> {
        let dir = self.dir()?;
        if dir.join(COMPLETE).is_file() {
            return Ok(dir.join(self.program()));
        }
        if std::env::var_os(INSTALL).is_none_or(|value| value != "1") {
            return Err(Unavailable(format!(
                "{} {} is not installed; `cargo run --bin tools` installs it",
                self.name(),
                self.version()
            )));
        }
        self.install()
    }

    /// Whether the tool is compiled locally. That takes minutes, and less for several at once
    /// ([`Tool::build_together`]).
    pub fn is_built_here(self) -> bool {
        go::is_program(self)
    }

    /// Builds those of `tools` that are missing.
    ///
    /// Errors: the first failure; [`Tool::install`] retries each missing tool on its own.
    pub fn build_together(tools: &[Self]) -> anyhow::Result<()> {
        let mut missing = Vec::new();
        for tool in tools.iter().filter(|tool| tool.is_built_here()) {
            let dir = tool.dir()?;
            if !dir.join(COMPLETE).is_file() {
                missing.push((*tool, dir));
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        go::install(&missing)
    }

    /// Installs the tool under a file lock unless it is cached, and returns the path of its program.
    pub fn install(self) -> Result<PathBuf, Unavailable> {
        let dir = self.dir()?;
        let what = format!("{} {}", self.name(), self.version());
        self.install_into(&dir)
            .map_err(|error| Unavailable::because(&what, error))?;
        Ok(dir.join(self.program()))
    }

    fn dir(self) -> Result<PathBuf, Unavailable> {
        Ok(cache_root()?.join(self.name()).join(self.version()))
    }

    fn program(self) -> &'static str {
        match self {
            Self::Collector => "build/otelcol",
            Self::Telemetrygen => "bin/telemetrygen",
            Self::Azurite => "node_modules/azurite/dist/src/blob/main.js",
            Self::Moto | Self::Readers => "venv/bin/python",
            Self::Minio => "bin/minio",
            Self::FakeGcs => "bin/fake-gcs-server",
            Self::Etcd => "bin/etcd",
            Self::KubeApiserver => "bin/kube-apiserver",
            Self::KubeControllers => "bin/kube-controller-manager",
            Self::Helm => "bin/helm",
            Self::KubeScheduler => "bin/kube-scheduler",
            Self::Kubelet => "bin/kubelet",
            Self::KubeProxy => "bin/kube-proxy",
            Self::Containerd => "bin/containerd",
            Self::CoreDns => "bin/coredns",
            Self::NodePrograms => "usr/sbin/runc",
            Self::PackagedPrometheus => "usr/bin/prometheus",
            Self::Prometheus => "bin/prometheus",
        }
    }

    fn install_into(self, dir: &Path) -> anyhow::Result<()> {
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let lock = File::create(dir.join("lock"))?;
        lock.lock().context("cannot lock the cache")?;
        if dir.join(COMPLETE).is_file() {
            return Ok(());
        }
        match self {
            Self::Collector => go::install_collector(dir)?,
            Self::NodePrograms => install_debian(dir, NODE_PACKAGES)?,
            Self::PackagedPrometheus => install_debian(dir, &["prometheus"])?,
            Self::Azurite => {
                let package = format!("azurite@{}", self.version());
                // Azurite declares a newer Node.js than Debian's but runs on it. The blob service needs none of its
                // optional native modules.
                run(
                    dir,
                    "npm",
                    &[
                        "install",
                        "--no-audit",
                        "--no-fund",
                        "--ignore-scripts",
                        "--prefix",
                        ".",
                        &package,
                    ],
                )?;
            }
            Self::Moto => install_python(dir, &[&format!("moto[s3,server]=={}", self.version())])?,
            Self::Readers => install_python(dir, &["pyarrow==26.0.1", "duckdb==2.0.0"])?,
            _ => go::install(&[(self, dir.to_path_buf())])?,
        }
        let program = dir.join(self.program());
        if !program.exists() {
            bail!("the installation succeeded but {} is missing", program.display());
        }
        fs::write(dir.join(COMPLETE), self.version())?;
        Ok(())
    }
}

/// The cache directory.
pub fn cache_root() -> Result<PathBuf, Unavailable> {
    let set = |name: &str| {
        std::env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    let cache = set("XDG_CACHE_HOME").or_else(|| Some(set("HOME")?.join(".cache")));
    Ok(cache
        .ok_or_else(|| Unavailable("neither XDG_CACHE_HOME nor HOME is set".to_owned()))?
        .join("vivace"))
}

/// Unpacks Debian packages without installing them. On a fresh machine this first updates apt's package lists, which
/// needs root.
fn install_debian(dir: &Path, packages: &[&str]) -> anyhow::Result<()> {
    let mut arguments = vec!["download", "-q"];
    arguments.extend_from_slice(packages);
    if run(dir, "apt-get", &arguments).is_err() {
        run(dir, "apt-get", &["update", "-q"])?;
        run(dir, "apt-get", &arguments)?;
    }
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            run(dir, "dpkg-deb", &["-x", &path.to_string_lossy(), "."])?;
        }
    }
    Ok(())
}

fn install_python(dir: &Path, packages: &[&str]) -> anyhow::Result<()> {
    run(dir, "python3", &["-m", "venv", "venv"])?;
    let mut arguments = vec!["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];
    arguments.extend_from_slice(packages);
    run(dir, &dir.join("venv/bin/python").to_string_lossy(), &arguments)
}

/// Runs one installer at low priority and with a timeout; its output goes to `install.log`.
fn run(dir: &Path, program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let log = File::options()
        .create(true)
        .append(true)
        .open(dir.join("install.log"))?;
    let status = Command::new("nice")
        .args(["-n", "10", "timeout", INSTALL_SECONDS_MAX, program])
        .args(arguments)
        .current_dir(dir)
        .env("GOBIN", dir.join("bin"))
        .env("CGO_ENABLED", "0")
        .env("GOFLAGS", "-buildvcs=false")
        // A module that needs a newer Go fails instead of downloading a toolchain.
        .env("GOTOOLCHAIN", "local")
        // Less frequent garbage collection cuts the compile time by a fifth.
        .env("GOGC", "400")
        .env("GOMEMLIMIT", "1536MiB")
        .stdin(std::process::Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .status()
        .with_context(|| format!("cannot run {program}"))?;
    if status.success() {
        return Ok(());
    }
    let log = fs::read_to_string(dir.join("install.log")).unwrap_or_default();
    let last = log
        .lines()
        .rev()
        .find(|line| !line.trim().is_empty())
        .unwrap_or("no output");
    bail!("{program} {}: {status}: {last}", arguments.first().unwrap_or(&""))
}
