//! Translates Grafana Tempo's configuration, or the values of its Helm charts or releases, into node settings or custom resources.
//!
//! ```
//! let translation = tempo_config::translate("compactor: {compaction: {block_retention: 720h}}", None, None).unwrap();
//! let settings = settings::parse(&translation.yaml).unwrap();
//! assert_eq!(settings.limits.defaults.retention, settings::Period::days(30));
//! ```
//!
//! `input` flattens every form of input into `keys`, under the paths of a `tempo.yaml`. One module for each subject then
//! writes settings into a `draft` and gives its keys a [`KeyTranslation`], and `leftovers` judges the other keys. `resources`
//! rearranges the finished settings for Kubernetes.
//!
//! **Always holds:** the settings pass [`settings::parse`]; every leaf key has a line in the [`Report`]; no retention is
//! shorter than Tempo's; the storage does not overlap Tempo's; only the values of known keys that hold no secret are
//! copied, and errors quote nothing. **Not here:** files and the environment, so `${VARIABLE}` is never expanded.

mod access;
mod chart;
mod conversion;
mod differences;
mod draft;
mod filters;
#[doc(hidden)]
pub mod fuzzing;
mod gitops;
mod input;
mod keys;
mod leftovers;
mod overrides;
mod rate;
mod remote_write;
mod report;
mod resources;
mod retention;
mod server;
mod storage;
mod template;
mod yaml;

pub use report::{KeyTranslation, Line, Report};
pub use retention::RETENTION_LONGEST;

use draft::Translator;

/// The form of the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// A node's settings file.
    Settings,
    /// A TracingCluster and its TracingTenants.
    Resources,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Translation {
    pub yaml: String,
    pub report: Report,
}

/// Why there is no translation. No message quotes the input, which may hold secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "{file} is not valid YAML at line {line}: look for wrong indentation, a repeated key or an unrendered template"
    )]
    Syntax { file: &'static str, line: u64 },
    #[error("{file} is larger than {limit}", limit = yaml::TEXT_BYTES_MAX)]
    TooLarge { file: &'static str },
    #[error("{file} has a key of more than {limit} bytes", limit = keys::PATH_BYTES_MAX)]
    KeyTooLong { file: &'static str },
    #[error(
        "the configuration is not a tempo.yaml, one ConfigMap with a tempo.yaml, the values of a Tempo chart, or a HelmRelease or Application of one"
    )]
    NotTempo,
    #[error("the manifests have several releases of Tempo: translate one at a time")]
    SeveralReleases,
    #[error("the overrides are not a file with the one key \"overrides\", or a ConfigMap that holds overrides.yaml")]
    NotOverrides,
    #[error("useExternalConfig is set, so Tempo does not use these values: translate its tempo.yaml instead")]
    ExternalConfig,
    #[error("the translated settings are not valid, which is a bug in Vivace: {fields}")]
    InvalidOutput { fields: String },
}

/// Translates `config` with the per-tenant `overrides`. Without a `target`, Helm values become resources, and anything
/// else becomes settings.
pub fn translate(config: &str, overrides: Option<&str>, target: Option<Target>) -> Result<Translation, Error> {
    let input = input::read(config, overrides)?;
    let usual_target = match input.is_chart {
        true => Target::Resources,
        false => Target::Settings,
    };
    let mut translator = Translator::new(input.keys, target.unwrap_or(usual_target), input.notes);
    server::translate(&mut translator);
    storage::translate(&mut translator, input.unread);
    remote_write::translate(&mut translator);
    let tenants = overrides::translate(&mut translator);
    retention::translate(&mut translator, &tenants, input.unread);
    leftovers::judge(&mut translator.keys);
    let access_mode = access::translate(&mut translator);
    differences::note(&mut translator);

    let settings = translator.draft.settings();
    let settings_yaml = yaml::print(&settings);
    if let Err(error) = settings::parse(&settings_yaml) {
        let fields: Vec<_> = error.problems().iter().map(|problem| problem.field.as_str()).collect();
        return Err(Error::InvalidOutput {
            fields: fields.join(", "),
        });
    }
    let yaml = match translator.target {
        Target::Settings => settings_yaml,
        Target::Resources => {
            let documents: Vec<_> = resources::of(settings, access_mode, &mut translator)
                .iter()
                .map(yaml::print)
                .collect();
            documents.join("---\n")
        }
    };
    let report = Report {
        lines: translator.keys.into_lines(),
        notes: translator.notes,
    };
    Ok(Translation { yaml, report })
}
