//! Reads the documents of files, folders and standard input as Flux and Argo CD do.
//!
//! Both tools descend into hidden folders, do not follow links to folders, and build a folder that has a kustomization instead of
//! reading its files. A file that either tool applies is read. **Always holds:** a file that one of them would apply or render is
//! never skipped in silence.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::Value;
use serde_saphyr::budget::EnforcingPolicy;

use super::gitops::Tool;

const KUSTOMIZATIONS: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];
/// Neither tool applies files with these extensions, but a step before them may render one.
const TEMPLATES: [&str; 8] = ["cue", "gotmpl", "j2", "jinja", "jinja2", "template", "tmpl", "tpl"];
/// Flux leaves these files and folders out of a repository's artifact by default.
const IGNORED_BY_FLUX: [&str; 12] = [
    ".circleci",
    ".drone.yml",
    ".flux.yaml",
    ".github",
    ".gitlab-ci.yml",
    ".goreleaser.yml",
    ".sops.yaml",
    ".travis.yml",
    "appveyor.yml",
    "cloudbuild.yaml",
    "codeship-services.yml",
    "codeship-steps.yml",
];
/// Argo CD skips a file that has this text anywhere.
const IGNORED_BY_ARGO_CD: &str = "+argocd:skip-file-rendering";
pub(super) const RENDER_FIRST: &str =
    "render it first, and pipe the output of helm template, kustomize build or flux build to -f -";

/// One object of a file.
#[derive(Debug)]
pub(super) struct Document {
    pub(super) object: Value,
    /// The file or the kustomization, for messages.
    pub(super) source: String,
    /// The tool that does not apply this file.
    pub(super) ignored_by: Option<Tool>,
}

#[derive(Debug, Default)]
pub(super) struct Files {
    pub(super) documents: Vec<Document>,
    /// The text of each `.sourceignore`, by which Flux leaves out further files.
    pub(super) ignore_files: Vec<String>,
}

pub(super) fn read(paths: &[PathBuf]) -> anyhow::Result<Files> {
    let mut files = Files::default();
    for path in paths {
        if path.is_dir() {
            files.add_folder(path, None)?;
            continue;
        }
        let is_input = path == "-";
        let text = settings::read_text(if is_input { Path::new("/dev/stdin") } else { path })?;
        let source = match is_input {
            true => "standard input".to_owned(),
            false => path.display().to_string(),
        };
        // A renderer that fails before a pipe leaves it empty.
        let is_pipe = is_input || !path.is_file();
        ensure!(!is_pipe || !text.trim().is_empty(), "{source} is empty");
        files.add(parse(&text).with_context(|| source.clone())?, &source, None);
    }
    Ok(files)
}

impl Files {
    fn add(&mut self, objects: Vec<Value>, source: &str, ignored_by: Option<Tool>) {
        for mut object in objects {
            let is_list = object["kind"].as_str().is_none_or(|kind| kind.ends_with("List"));
            match object.get_mut("items").filter(|_| is_list).map(Value::take) {
                Some(Value::Array(items)) => self.add(items, source, ignored_by),
                _ if let Value::Array(items) = object => self.add(items, source, ignored_by),
                _ => self.documents.push(Document {
                    object,
                    source: source.to_owned(),
                    ignored_by,
                }),
            }
        }
    }

    fn add_folder(&mut self, folder: &Path, ignored_by: Option<Tool>) -> anyhow::Result<()> {
        let source = folder.display().to_string();
        if KUSTOMIZATIONS.iter().any(|name| folder.join(name).is_file()) {
            let objects = kustomize(folder).and_then(|text| parse(&text));
            self.add(objects.with_context(|| source.clone())?, &source, ignored_by);
            return Ok(());
        }
        ensure!(
            !folder.join("Chart.yaml").is_file(),
            "{source} is a Helm chart: {RENDER_FIRST}"
        );
        let entries = folder.read_dir().and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let mut entries = entries.with_context(|| format!("cannot read {source}"))?;
        entries.sort_by_key(std::fs::DirEntry::file_name);
        for entry in entries {
            let name = entry.file_name();
            let is_excluded = IGNORED_BY_FLUX.iter().any(|excluded| name == *excluded);
            let ignored_by = ignored_by.or(is_excluded.then_some(Tool::Flux));
            if name == ".sourceignore" {
                self.ignore_files.push(settings::read_text(&entry.path())?);
            } else if !entry.file_type()?.is_dir() {
                self.add_file(&entry.path(), ignored_by)?;
            } else if name != ".git" {
                self.add_folder(&entry.path(), ignored_by)?;
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: &Path, ignored_by: Option<Tool>) -> anyhow::Result<()> {
        let source = path.display().to_string();
        let extension = path.extension().and_then(|text| text.to_str()).unwrap_or_default();
        let is_template = TEMPLATES.contains(&extension) || extension == "jsonnet";
        if !is_template && !["yaml", "yml", "json"].contains(&extension) {
            return Ok(());
        }
        let text = settings::read_text(path)?;
        let is_marked = text.contains(IGNORED_BY_ARGO_CD);
        if is_template {
            // Argo CD evaluates Jsonnet, which can take the group's name from another file.
            let may_matter = extension == "jsonnet" || text.contains(crds::GROUP);
            ensure!(is_marked || !may_matter, "{source} is a template: {RENDER_FIRST}");
            return Ok(());
        }
        let objects = match parse(&text) {
            Ok(objects) => objects,
            // One tool skips such a file, and the other applies nothing from it.
            Err(_) if is_marked || ignored_by.is_some() => return Ok(()),
            Err(error) => return Err(error.context(source)),
        };
        let ignored_by = match (is_marked, ignored_by.is_some() || extension == "json") {
            (true, true) => return Ok(()),
            (true, false) => Some(Tool::ArgoCd),
            (false, true) => Some(Tool::Flux),
            (false, false) => None,
        };
        self.add(objects, &source, ignored_by);
        Ok(())
    }
}

/// kubectl has the same builder as both tools. Without options it runs no plugins, and reads no files outside a kustomization.
fn kustomize(folder: &Path) -> anyhow::Result<String> {
    let output = Command::new("kubectl").args(["kustomize", "--"]).arg(folder).output();
    let output = output.with_context(|| format!("cannot run kubectl kustomize: {RENDER_FIRST}"))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        bail!(
            "kubectl kustomize has failed: {}; if it needs options, {RENDER_FIRST}",
            reason.trim()
        );
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// The documents of a stream of JSON or YAML.
fn parse(text: &str) -> anyhow::Result<Vec<Value>> {
    // JSON objects may follow each other without the separator that YAML needs.
    if let Ok(objects) = serde_json::Deserializer::from_str(text).into_iter().collect() {
        return Ok(objects);
    }
    let options = serde_saphyr::options! {
        // A snippet of the file could show a Secret.
        with_snippet: false,
        // The output of kustomize may have thousands of documents.
        budget_scope: EnforcingPolicy::PerDocument,
    };
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| match text.contains("{{") {
        true => anyhow!("{error}; if it is a template, {RENDER_FIRST}"),
        false => anyhow!("{error}"),
    })
}
