//! Third-party programs for the tests, installed once into a cache outside the repository.
//!
//! The cache is `$XDG_CACHE_HOME/vivace` (or `~/.cache/vivace`), one folder per [`Package`] and version, complete when it
//! holds [`COMPLETE`]. `cargo run --bin tools` fills it; a test only looks there, and fails if its tool is missing.
//!
//! Ready builds from Debian and conda-forge are used wherever they exist; the module `go` compiles the rest. Only package
//! registries are used, through their ordinary clients.

mod go;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};

/// The marker file of a complete installation.
pub const COMPLETE: &str = "complete";

/// Longer than the slowest installation on two busy cores.
const INSTALL_SECONDS_MAX: &str = "1500";

/// Debian packages that a Kubernetes node needs, with libraries that the host may lack.
const NODE_PACKAGES: &[&str] = &[
    "containerd",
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
    /// OpenTelemetry Collector with the OTLP receiver, the batch and filter processors, both OTLP exporters, the debug exporter and the
    /// bearer token extension.
    Collector,
    /// The Collector project's load generator.
    Telemetrygen,
    /// Azure Blob Storage in memory; the path is its script, to be run by `node`.
    Azurite,
    /// An OpenID Connect provider; the path is its module, to be imported by a script.
    OidcProvider,
    /// An in-memory mock of AWS, including S3; the path is a Python interpreter that has the module `moto.server`.
    Moto,
    /// A Python interpreter with pyarrow and duckdb.
    Readers,
    /// A Python interpreter with OpenTelemetry's SDK.
    PythonSdk,
    /// MinIO's server: S3 on a disk.
    Minio,
    /// An in-memory Google Cloud Storage, with the JSON API and part of the XML API.
    FakeGcs,
    Etcd,
    KubeApiserver,
    /// kube-controller-manager: StatefulSets, garbage collection, endpoints.
    KubeControllers,
    /// Of the oldest Kubernetes that the chart allows; its other programs are in the same directory.
    OldestApiserver,
    Helm,
    Kubectl,
    /// The version of Lua in which Argo CD's health checks are written.
    Lua,
    KubeScheduler,
    Kubelet,
    KubeProxy,
    /// The container runtime; its shim and `ctr` are in the same directory.
    Containerd,
    CoreDns,
    /// runc, the CNI plugins and nft; the path is runc's.
    NodePrograms,
    /// Debian's Prometheus, which supports only remote write 1.0.
    PackagedPrometheus,
    /// Prometheus without service discovery.
    Prometheus,
    /// Checks the dependencies against `deny.toml`.
    CargoDeny,
    /// Flux's source-controller; its other controllers and the folder `crds` are in the same directory.
    Flux,
}

/// A unit of installation, which several tools may share.
#[derive(Debug, Clone, Copy)]
pub struct Package {
    pub name: &'static str,
    /// The pinned version, which is also the cache key. Debian's packages have the distribution's version.
    pub version: &'static str,
    source: Source,
}

#[derive(Debug, Clone, Copy)]
enum Source {
    /// These packages, unpacked and not installed.
    Debian(&'static [&'static str]),
    /// This package of conda-forge, in `env`.
    Conda(&'static str),
    /// These requirements, in `venv`.
    Python(&'static [&'static str]),
    /// The npm package of the same name.
    Npm,
    /// This Go module's main package, compiled into `bin`.
    Go { module: &'static str, folder: &'static str },
    /// Compiled by the Collector's own builder.
    CollectorBuilder,
    /// Flux's controllers, compiled together into `bin`.
    Flux,
}

impl Tool {
    /// The usual tools: ready builds, which install in about two minutes.
    pub const DEFAULT: [Self; 17] = [
        Self::Etcd,
        Self::KubeApiserver,
        Self::KubeControllers,
        Self::OldestApiserver,
        Self::KubeScheduler,
        Self::Kubelet,
        Self::KubeProxy,
        Self::Containerd,
        Self::CoreDns,
        Self::NodePrograms,
        Self::Helm,
        Self::Kubectl,
        Self::Lua,
        Self::Minio,
        Self::PackagedPrometheus,
        Self::Readers,
        Self::OidcProvider,
    ];

    /// The tools that few suites need. The last five are compiled, for minutes each.
    pub const FULL: [Self; 9] = [
        Self::PythonSdk,
        Self::CargoDeny,
        Self::Moto,
        Self::Azurite,
        Self::FakeGcs,
        Self::Telemetrygen,
        Self::Collector,
        Self::Prometheus,
        Self::Flux,
    ];

    /// The display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Collector => "otelcol",
            Self::Telemetrygen => "telemetrygen",
            Self::Azurite => "azurite",
            Self::OidcProvider => "oidc-provider",
            Self::Moto => "moto",
            Self::Readers => "parquet-readers",
            Self::PythonSdk => "python-sdk",
            Self::Minio => "minio",
            Self::FakeGcs => "fake-gcs-server",
            Self::Etcd => "etcd",
            Self::KubeApiserver => "kube-apiserver",
            Self::OldestApiserver => "oldest-kube-apiserver",
            Self::KubeControllers => "kube-controller-manager",
            Self::Helm => "helm",
            Self::Kubectl => "kubectl",
            Self::Lua => "lua",
            Self::KubeScheduler => "kube-scheduler",
            Self::Kubelet => "kubelet",
            Self::KubeProxy => "kube-proxy",
            Self::Containerd => "containerd",
            Self::CoreDns => "coredns",
            Self::NodePrograms => "node-programs",
            Self::PackagedPrometheus => "packaged-prometheus",
            Self::Prometheus => "prometheus",
            Self::CargoDeny => "cargo-deny",
            Self::Flux => "flux",
        }
    }

    /// The package that contains the tool. Try a newer version before pinning it.
    pub fn package(self) -> Package {
        let go = |module, folder| Source::Go { module, folder };
        let mut name = self.name();
        let (version, source) = match self {
            Self::KubeApiserver | Self::KubeControllers | Self::KubeScheduler | Self::Kubelet | Self::KubeProxy => {
                name = "kubernetes";
                ("1.34.3", Source::Conda("kubernetes-server"))
            }
            Self::OldestApiserver => {
                name = "kubernetes";
                ("1.31.4", Source::Conda("kubernetes-server"))
            }
            Self::Containerd | Self::NodePrograms => {
                name = "container-runtime";
                ("packaged", Source::Debian(NODE_PACKAGES))
            }
            Self::Etcd => ("packaged", Source::Debian(&["etcd-server"])),
            // Only some distributions package promtool by itself. Unlike a name, a pattern of apt may match nothing.
            Self::PackagedPrometheus => ("packaged", Source::Debian(&["prometheus", "?exact-name(promtool)"])),
            Self::Lua => ("packaged", Source::Debian(&["lua5.1"])),
            Self::Helm => ("4.2.0", Source::Conda("kubernetes-helm")),
            Self::Kubectl => ("1.34.3", Source::Conda("kubernetes-client")),
            Self::CoreDns => ("1.8.4", Source::Conda("coredns")),
            Self::Minio => ("2025.01.20.14.49.07", Source::Conda("minio-server")),
            Self::CargoDeny => ("0.19.0", Source::Conda("cargo-deny")),
            Self::Azurite => ("3.38.0", Source::Npm),
            Self::OidcProvider => ("9.17.0", Source::Npm),
            Self::Moto => ("5.2.7", Source::Python(&["moto[s3,server]==5.2.7"])),
            Self::Readers => (
                "pyarrow-27.0.0-duckdb-2.0.1",
                Source::Python(&["pyarrow==27.0.0", "duckdb==2.0.1"]),
            ),
            Self::PythonSdk => (
                "1.46.2",
                Source::Python(&[
                    "opentelemetry-sdk==1.46.2",
                    "opentelemetry-exporter-otlp-proto-http==1.46.2",
                ]),
            ),
            // The number after the plus counts changes to the list of components.
            Self::Collector => ("0.165.0+5", Source::CollectorBuilder),
            Self::Telemetrygen => (
                "0.161.0",
                go(
                    "github.com/open-telemetry/opentelemetry-collector-contrib/cmd/telemetrygen",
                    "",
                ),
            ),
            Self::Flux => ("1.10.3-helm-1.7.3", Source::Flux),
            Self::FakeGcs => ("1.56.1", go("github.com/fsouza/fake-gcs-server", "")),
            // Prometheus 3.N has module version 0.3NN.
            Self::Prometheus => ("0.314.0", go("github.com/prometheus/prometheus", "/cmd/prometheus")),
        };
        Package { name, version, source }
    }

    /// The program to start.
    ///
    /// Errors: it is not in the cache; the message has the command that installs it.
    pub fn obtain(self) -> anyhow::Result<PathBuf> {
        let dir = self.package().dir()?;
        if !dir.join(COMPLETE).is_file() {
            bail!("{0} is not installed: run `cargo run --bin tools -- {0}`", self.name());
        }
        Ok(dir.join(self.program()))
    }

    /// Installs the tool's package under a file lock unless it is cached, and returns the path of the program.
    pub fn install(self) -> anyhow::Result<PathBuf> {
        let package = self.package();
        let dir = package.dir()?;
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let lock = File::create(dir.join("lock"))?;
        lock.lock().context("cannot lock the cache")?;
        let program = dir.join(self.program());
        if !dir.join(COMPLETE).is_file() {
            package.install_into(&dir)?;
            if !program.exists() {
                bail!("the installation succeeded but {} is missing", program.display());
            }
            fs::write(dir.join(COMPLETE), package.version)?;
        }
        Ok(program)
    }

    fn program(self) -> PathBuf {
        let name = self.name().trim_start_matches("oldest-");
        match (self, self.package().source) {
            (Self::NodePrograms, _) => "usr/sbin/runc".into(),
            (Self::PackagedPrometheus, _) => "usr/bin/prometheus".into(),
            (Self::Lua, _) => "usr/bin/lua5.1".into(),
            (Self::OidcProvider, _) => "node_modules/oidc-provider/lib/index.js".into(),
            (_, Source::Debian(_)) => Path::new("usr/bin").join(name),
            (_, Source::Conda(_)) => Path::new("env/bin").join(name),
            (_, Source::Python(_)) => "venv/bin/python".into(),
            (_, Source::Npm) => "node_modules/azurite/dist/src/blob/main.js".into(),
            (_, Source::Go { .. }) => Path::new("bin").join(name),
            (_, Source::Flux) => "bin/source-controller".into(),
            (_, Source::CollectorBuilder) => Path::new("build").join(name),
        }
    }
}

impl Package {
    fn dir(self) -> anyhow::Result<PathBuf> {
        Ok(cache_root()?.join(self.name).join(self.version))
    }

    fn install_into(self, dir: &Path) -> anyhow::Result<()> {
        match self.source {
            Source::Debian(packages) => install_debian(dir, packages),
            Source::Conda(package) => install_conda(dir, &format!("{package}={}", self.version)),
            Source::Python(requirements) => install_python(dir, requirements),
            Source::Npm => {
                // Azurite declares a newer Node.js than Debian's but runs on it. The blob service needs none of its
                // optional native modules.
                let options = [
                    "install",
                    "--no-audit",
                    "--no-fund",
                    "--ignore-scripts",
                    "--prefix",
                    ".",
                ];
                let package = format!("{}@{}", self.name, self.version);
                run(dir, "npm", &[&options[..], &[package.as_str()]].concat())
            }
            Source::Go { module, folder } => go::install(dir, module, self.version, folder),
            Source::CollectorBuilder => go::install_collector(dir),
            Source::Flux => go::install_flux(dir),
        }
    }
}

/// The cache directory.
pub fn cache_root() -> anyhow::Result<PathBuf> {
    let set = |name: &str| {
        std::env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    let cache = set("XDG_CACHE_HOME").or_else(|| Some(set("HOME")?.join(".cache")));
    Ok(cache.context("neither XDG_CACHE_HOME nor HOME is set")?.join("vivace"))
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

fn install_conda(dir: &Path, package: &str) -> anyhow::Result<()> {
    if Command::new("micromamba").arg("--version").output().is_err() {
        bail!(
            "micromamba is not on the PATH. It is one file: install it as the Mamba project's manual describes, or with \
             `conda install -c conda-forge micromamba`"
        );
    }
    let prefix = dir.join("env");
    // An interrupted installation leaves a folder that micromamba refuses.
    if prefix.exists() {
        fs::remove_dir_all(&prefix)?;
    }
    let prefix = prefix.to_string_lossy();
    run(
        dir,
        "micromamba",
        &["create", "-q", "-y", "-p", &prefix, "-c", "conda-forge", package],
    )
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
