//! `kubectl tracing diff`: previews what Flux, Argo CD or kubectl would do to the running clusters with a set of manifests.
//!
//! `files` reads the documents, `revision` picks the objects that concern a cluster, and `stored` reads their counterparts from
//! Kubernetes. `change` derives the objects after the sync, by the rules of `gitops` and `admission`. `clusters` gives each
//! affected cluster to [`crate::preview`], and `text` prints the results.
//!
//! **Always holds:** nothing is written, and no Secret is read from Kubernetes. Input that cannot be read fails the command, and a
//! check that cannot run is named in the output.

mod admission;
mod change;
mod clusters;
mod files;
mod gitops;
mod revision;
mod stored;
mod text;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::ensure;
use kube::Client;

use self::admission::Admitter;
use self::change::Change;
use self::revision::Revision;
use super::session::Session;
use crate::preview::Preview;

/// The exit status of a destructive edit. An error has 1, and a wrong argument 2.
const DESTRUCTIVE: u8 = 3;

#[derive(Debug, Clone, Default, clap::Args)]
pub struct Options {
    /// The manifests after the change: a file, a folder with its subfolders, or - for standard input. A folder with a
    /// kustomization.yaml is built with `kubectl kustomize`; pipe in the output of `helm template`
    #[arg(short = 'f', long = "filename", value_name = "PATH", required = true)]
    pub files: Vec<PathBuf>,
    /// The same manifests before the change, such as a checkout of the target branch. Deleted objects and changed Secrets are
    /// previewed only with this option
    #[arg(long, value_name = "PATH")]
    pub base: Vec<PathBuf>,
    /// Need only the rights of the ClusterRole view: check the schema locally instead of by a dry run, and name the skipped checks
    #[arg(long)]
    pub read_only: bool,
}

/// The namespace of the manifests that name none.
#[derive(Debug, Clone, Copy)]
pub enum DefaultNamespace<'a> {
    Given(&'a str),
    /// A GitOps tool has a target namespace of its own, so this one is a guess.
    OfContext(&'a str),
}

/// The result of the command.
#[derive(Debug)]
pub struct Report {
    /// The clusters that the files name or affect, by `namespace/name`.
    pub previews: BTreeMap<String, Preview>,
    /// The checks that could not run.
    pub skipped: Vec<String>,
}

impl Report {
    pub fn is_destructive(&self) -> bool {
        self.previews.values().any(Preview::is_destructive)
    }
}

impl Session {
    pub async fn diff(&self, options: &Options) -> anyhow::Result<(String, ExitCode)> {
        let namespace = match self.is_namespace_given {
            true => DefaultNamespace::Given(&self.namespace),
            false => DefaultNamespace::OfContext(&self.namespace),
        };
        let report = Box::pin(run(&self.client, namespace, options)).await?;
        let status = match report.is_destructive() {
            true => DESTRUCTIVE.into(),
            false => ExitCode::SUCCESS,
        };
        Ok((self.render(&report.previews, || report.to_string())?, status))
    }
}

pub async fn run(client: &Client, namespace: DefaultNamespace<'_>, options: &Options) -> anyhow::Result<Report> {
    let (DefaultNamespace::Given(default) | DefaultNamespace::OfContext(default)) = namespace;
    let head = Revision::of(files::read(&options.files)?, default)?;
    let base = match options.base.is_empty() {
        true => None,
        false => Some(Revision::of(files::read(&options.base)?, default)?),
    };
    ensure!(
        !head.is_empty() || base.as_ref().is_some_and(|base| !base.is_empty()),
        "the files have no TracingCluster, TracingTenant or Namespace"
    );
    let revisions = Vec::from_iter(base.iter().chain([&head]));
    let stored = Box::pin(stored::read(client, &revisions)).await?;
    if let DefaultNamespace::OfContext(_) = namespace {
        revisions
            .iter()
            .try_for_each(|one| one.check_namespaces(&stored.objects))?;
    }
    let admitter = match options.read_only {
        true => Admitter::Local,
        false => Admitter::DryRun(client),
    };
    let change = Box::pin(Change::of(stored, &head, base.as_ref(), admitter)).await?;

    let previews = Box::pin(clusters::previews(client, &change)).await?;
    Ok(Report {
        previews,
        skipped: change.skipped,
    })
}
