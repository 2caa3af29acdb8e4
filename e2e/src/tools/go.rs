//! Compiles the tools written in Go of which no ready build exists.

use std::fs;
use std::path::Path;

use super::run;

/// The linker strips debug information, so the compiler need not generate it.
const NO_DEBUG_INFORMATION: &str = "-gcflags=all=-dwarf=false";

const COLLECTOR: &str = "0.165.0";
/// The Collector's components, as a manifest for its builder.
const COLLECTOR_MANIFEST: &str = "dist:
  name: otelcol
  description: Collector of the end-to-end suite
  output_path: ./build
  version: 0.165.0
receivers:
  - gomod: go.opentelemetry.io/collector/receiver/otlpreceiver v0.165.0
processors:
  - gomod: go.opentelemetry.io/collector/processor/batchprocessor v0.165.0
  - gomod: github.com/open-telemetry/opentelemetry-collector-contrib/processor/filterprocessor v0.165.0
exporters:
  - gomod: go.opentelemetry.io/collector/exporter/otlpexporter v0.165.0
  - gomod: go.opentelemetry.io/collector/exporter/otlphttpexporter v0.165.0
  - gomod: go.opentelemetry.io/collector/exporter/debugexporter v0.165.0
extensions:
  - gomod: github.com/open-telemetry/opentelemetry-collector-contrib/extension/bearertokenauthextension v0.165.0
providers:
  - gomod: go.opentelemetry.io/collector/confmap/provider/envprovider v1.71.0
  - gomod: go.opentelemetry.io/collector/confmap/provider/fileprovider v1.71.0
";

/// Builds the main package in `folder` of a module into `bin`. `go install` would refuse a module that has `replace`
/// directives, so the module becomes the dependency of an empty one.
pub(super) fn install(dir: &Path, module: &str, version: &str, folder: &str) -> anyhow::Result<()> {
    let manifest = format!("module vivace.local/program\n\ngo 1.27.0\n\nrequire {module} v{version}\n");
    fs::write(dir.join("go.mod"), manifest)?;
    let package = format!("{module}{folder}");
    let arguments = [
        "build",
        "-mod=mod",
        "-trimpath",
        // Prometheus without service discovery.
        "-tags=remove_all_sd",
        NO_DEBUG_INFORMATION,
        "-ldflags=-s -w",
        "-o",
        "bin/",
        &package,
    ];
    run(dir, "go", &arguments)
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

/// Builds Flux's controllers from one module, so that they share their dependencies, and copies their CRDs.
pub(super) fn install_flux(dir: &Path) -> anyhow::Result<()> {
    // The controllers need this revision of go-digest, and a dependency's own `replace` is ignored.
    const MANIFEST: &str = "module vivace.local/program
go 1.27.0
require github.com/fluxcd/source-controller v1.10.3
require github.com/fluxcd/kustomize-controller v1.10.3
require github.com/fluxcd/helm-controller v1.7.3
replace github.com/opencontainers/go-digest => github.com/opencontainers/go-digest v1.0.1-0.20231025023718-d50d2fec9c98
";
    fs::write(dir.join("go.mod"), MANIFEST)?;
    let script = format!(
        "mkdir -p bin/crds
        for module in github.com/fluxcd/{{source,kustomize,helm}}-controller; do
          go build -mod=mod -trimpath {NO_DEBUG_INFORMATION} '-ldflags=-s -w' -o bin/ $module
          cp -f \"$(go list -m -f '{{{{.Dir}}}}' $module)\"/config/crd/bases/* bin/crds/
        done"
    );
    run(dir, "bash", &["-ec", &script])
}
