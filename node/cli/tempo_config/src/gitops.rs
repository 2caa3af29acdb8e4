//! Finds Tempo's Helm release among manifests: Flux's HelmRelease, or Argo CD's Application or ApplicationSet.
//!
//! **Always holds:** a field that brings in values from elsewhere is named in [`Release::unread`]. If it names the one value
//! that it replaces, that value becomes a placeholder.

use serde_json::{Value, json};

use crate::chart::{Chart, Identity};
use crate::draft::{get, put};
use crate::keys::PATH_BYTES_MAX;
use crate::{Error, yaml};

const FLUX_ELSEWHERE: [&str; 4] = [
    "spec.valuesFrom",
    "spec.chart.spec.valuesFiles",
    "spec.chart.spec.valuesFile",
    // A post-renderer can patch Tempo's ConfigMap and flags.
    "spec.postRenderers",
];
const ARGO_ELSEWHERE: [&str; 3] = ["helm.valueFiles", "helm.fileParameters", "plugin"];
/// Charts whose names have `tempo`, and that do not run it.
const OTHER_CHARTS: [&str; 2] = ["tempo-operator", "tempo-vulture"];

#[derive(Debug)]
pub(crate) struct Release {
    /// A mapping.
    pub values: Value,
    pub identity: Identity,
    /// The paths of the fields that may change the values.
    pub unread: Vec<String>,
}

/// A chart and the place of its values, in a manifest.
struct Source<'a> {
    /// The last part of the chart's name, path or URL.
    name: &'a str,
    /// Flux's manifest, or one source of Argo CD's.
    fields: &'a Value,
    tool: Tool,
    version: Option<&'a str>,
    /// The field that names the chart, if that has default values of its own, as in a Git repository.
    own_values: Option<String>,
}

enum Tool {
    Flux,
    /// With the path of the source.
    Argo(String),
}

/// `None` if no manifest installs Tempo.
pub(crate) fn find(documents: &[Value]) -> Result<Option<Release>, Error> {
    let mut sources = Vec::new();
    for document in documents {
        match document["kind"].as_str() {
            Some("HelmRelease") => sources.push(flux_source(document, documents)),
            Some("Application") => sources.extend(argo_sources(document, "spec")),
            Some("ApplicationSet") => sources.extend(argo_sources(document, "spec.template.spec")),
            _ => {}
        }
    }
    let is_known = |source: &Source<'_>| Chart::named(source.name).is_some() && source.own_values.is_none();
    let has_known = sources.iter().any(is_known);
    sources.retain(|source| {
        if has_known {
            is_known(source)
        } else {
            source.may_run_tempo()
        }
    });
    match &sources[..] {
        [] => Ok(None),
        [source] => source.release().map(Some),
        _ => Err(Error::SeveralReleases),
    }
}

fn text<'a>(tree: &'a Value, path: &str) -> Option<&'a str> {
    get(tree, path)?.as_str()
}

fn last_part(path: &str) -> &str {
    path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
}

fn flux_source<'a>(release: &'a Value, documents: &'a [Value]) -> Source<'a> {
    let source = |name, version, own_values: Option<&str>| Source {
        name: last_part(name),
        fields: release,
        tool: Tool::Flux,
        version,
        own_values: own_values.map(str::to_owned),
    };
    if let Some(chart) = text(release, "spec.chart.spec.chart") {
        let is_published = text(release, "spec.chart.spec.sourceRef.kind").is_none_or(|kind| kind == "HelmRepository");
        let own_values = (!is_published || Chart::named(chart).is_none()).then_some("spec.chart.spec.chart");
        return source(chart, text(release, "spec.chart.spec.version"), own_values);
    }
    let reference = &release["spec"]["chartRef"];
    let is_referenced =
        |other: &&Value| other["kind"] == reference["kind"] && other["metadata"]["name"] == reference["name"];
    let repository = documents.iter().find(is_referenced);
    let url = repository.and_then(|repository| text(repository, "spec.url"));
    let is_published =
        reference["kind"] == "OCIRepository" && url.is_none_or(|url| Chart::named(last_part(url)).is_some());
    let version = repository.and_then(|repository| text(repository, "spec.ref.tag"));
    // The name of a reference says nothing about which of the two charts it has.
    let is_named_tempo = [&reference["name"], &release["metadata"]["name"]]
        .iter()
        .any(|name| name.as_str().is_some_and(is_tempos_name));
    let name = url.unwrap_or(if is_named_tempo { "either-tempo" } else { "" });
    source(name, version, (!is_published).then_some("spec.chartRef"))
}

fn argo_sources<'a>(application: &'a Value, spec: &str) -> Vec<Source<'a>> {
    // Argo CD ignores `source` beside `sources`.
    let several = get(application, &format!("{spec}.sources")).and_then(Value::as_array);
    let located: Vec<(String, &Value)> = match several.filter(|several| !several.is_empty()) {
        Some(several) => Vec::from_iter((0..).map(|index| format!("{spec}.sources.{index}")).zip(several)),
        None => {
            let path = format!("{spec}.source");
            Vec::from_iter(get(application, &path).map(|source| (path, source)))
        }
    };
    let of_charts = located
        .into_iter()
        .filter(|(_, source)| source.get("chart").or(source.get("helm")).is_some());
    let source = |(path, fields): (String, &'a Value)| {
        let of_oci = text(fields, "repoURL").filter(|url| url.starts_with("oci://"));
        let published = text(fields, "chart").or(of_oci).map(last_part);
        let field = if published.is_some() { "chart" } else { "path" };
        Source {
            name: published.or(text(fields, "path").map(last_part)).unwrap_or_default(),
            fields,
            version: text(fields, "targetRevision"),
            own_values: (published.and_then(Chart::named).is_none()).then(|| format!("{path}.{field}")),
            tool: Tool::Argo(path),
        }
    };
    of_charts.map(source).collect()
}

fn is_tempos_name(name: &str) -> bool {
    name.contains("tempo") && !name.contains("temporal") && !OTHER_CHARTS.contains(&name)
}

impl Source<'_> {
    /// By its name, or as an umbrella chart.
    fn may_run_tempo(&self) -> bool {
        let has_section = |values: Value| values["tempo"].is_object() || values["tempo-distributed"].is_object();
        is_tempos_name(self.name) || self.inline_values().is_ok_and(has_section)
    }

    fn inline_values(&self) -> Result<Value, Error> {
        let inline = match self.tool {
            Tool::Flux => get(self.fields, "spec.values"),
            // `valuesObject` replaces `values` as a whole.
            Tool::Argo(_) => (get(self.fields, "helm.valuesObject").filter(|object| !object.is_null()))
                .or_else(|| get(self.fields, "helm.values")),
        };
        let values = match inline {
            Some(Value::String(text)) => yaml::parse(text, "the text of the release's values")?.pop(),
            other => other.filter(|values| !values.is_null()).cloned(),
        };
        let values = values.unwrap_or_else(|| json!({}));
        values.is_object().then_some(values).ok_or(Error::NotTempo)
    }

    fn release(&self) -> Result<Release, Error> {
        let mut values = self.inline_values()?;
        let is_set = |field: &&&str| get(self.fields, field).is_some_and(|value| !yaml::is_empty(value));
        let mut unread = Vec::from_iter(self.own_values.clone());
        match &self.tool {
            Tool::Flux => unread.extend(FLUX_ELSEWHERE.iter().filter(is_set).map(|field| (*field).to_owned())),
            Tool::Argo(path) => {
                unread.extend(
                    ARGO_ELSEWHERE
                        .iter()
                        .filter(is_set)
                        .map(|field| format!("{path}.{field}")),
                );
                let parameters = get(self.fields, "helm.parameters").and_then(Value::as_array);
                for (index, parameter) in parameters.into_iter().flatten().enumerate() {
                    match typed(parameter) {
                        Some((name, value)) => put(&mut values, name, value),
                        None => unread.push(format!("{path}.helm.parameters.{index}")),
                    }
                }
            }
        }
        let (list, path_field) = match self.tool {
            Tool::Flux => ("spec.valuesFrom", "targetPath"),
            Tool::Argo(_) => ("helm.fileParameters", "name"),
        };
        let entries = get(self.fields, list).and_then(Value::as_array).into_iter().flatten();
        for path in entries.filter_map(|entry| plain_path(entry, path_field)) {
            put(&mut values, path, json!(yaml::PLACEHOLDER));
        }
        let chart = Chart::named(self.name).filter(|_| self.own_values.is_none());
        Ok(Release {
            values,
            identity: Identity::new(chart, self.version),
            unread,
        })
    }
}

/// The path of a value in this field, unless it has an index or an escape.
fn plain_path<'a>(entry: &'a Value, field: &str) -> Option<&'a str> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    text(entry, field).filter(|path| path.len() <= PATH_BYTES_MAX && path.chars().all(is_plain))
}

/// A parameter as Helm's `--set` reads it; `None` for one with a list, an index or an escape.
fn typed(parameter: &Value) -> Option<(&str, Value)> {
    let name = plain_path(parameter, "name")?;
    let value = match &parameter["value"] {
        Value::String(text) if text.starts_with('{') => return None,
        Value::String(text) if parameter["forceString"] != true => match text.as_str() {
            "null" => Value::Null,
            "true" | "false" => json!(text == "true"),
            _ => text.parse::<i64>().map_or_else(|_| json!(text), Value::from),
        },
        other => other.clone(),
    };
    Some((name, value))
}
