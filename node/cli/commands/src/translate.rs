//! `vivace translate`: reads another system's configuration, and prints Vivace's with a report on each key.
//!
//! The translation is `tempo_config`'s. This module reads the files and chooses the exit status.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{Args, Subcommand, ValueEnum};
use tempo_config::{KeyTranslation, Target};

/// The output is valid, but lacks the effect of some keys. 1 is a failure without output, and 2 a wrong command line.
const EXIT_UNSUPPORTED: i32 = 3;

#[derive(Debug, Subcommand)]
pub enum TranslateCommand {
    /// Translate a tempo.yaml or the values of Tempo's Helm charts. Exits with 3 if some keys are unsupported.
    Tempo(TempoArgs),
}

#[derive(Debug, Clone, Args)]
pub struct TempoArgs {
    /// A tempo.yaml, a ConfigMap that holds one, or values of the chart tempo or tempo-distributed, also within Flux's
    /// HelmRelease or Argo CD's Application
    #[arg(value_name = "FILE")]
    pub config: PathBuf,
    /// The per-tenant overrides, which per_tenant_override_config names
    #[arg(long, value_name = "FILE")]
    pub overrides: Option<PathBuf>,
    /// What to print [default: resources for Helm values, else settings]
    #[arg(long, value_enum, value_name = "FORM")]
    pub to: Option<Form>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Form {
    /// A node's settings file
    Settings,
    /// A TracingCluster and its TracingTenants
    Resources,
}

/// Writes the YAML to `out` and the report to `report`, and returns the exit status.
pub fn command(command: TranslateCommand, out: &mut dyn Write, report: &mut dyn Write) -> anyhow::Result<i32> {
    let TranslateCommand::Tempo(args) = command;
    let config = read(&args.config)?;
    let overrides = args.overrides.as_deref().map(read).transpose()?;
    let target = args.to.map(|form| match form {
        Form::Settings => Target::Settings,
        Form::Resources => Target::Resources,
    });
    let translation = tempo_config::translate(&config, overrides.as_deref(), target)
        .with_context(|| format!("cannot translate {}", args.config.display()))?;
    out.write_all(translation.yaml.as_bytes())?;
    out.flush()?;
    report.write_all(translation.report.to_string().as_bytes())?;
    let is_complete = translation.report.count(KeyTranslation::Unsupported) == 0;
    Ok(if is_complete { 0 } else { EXIT_UNSUPPORTED })
}

fn read(path: &Path) -> anyhow::Result<String> {
    // The message already has its cause, which a chain would repeat.
    settings::read_text(path).map_err(|error| anyhow::anyhow!("{error}"))
}

#[cfg(test)]
mod tests {
    //! Tests of the command's streams and exit status.

    use super::*;

    #[test]
    fn unsupported_keys_change_the_exit_status_but_not_the_output() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, expected) in [("target: all", 0), ("target: all\nunheard_of: 1", EXIT_UNSUPPORTED)] {
            std::fs::write(&file, text).unwrap();
            let args = TempoArgs {
                config: file.path().to_owned(),
                overrides: None,
                to: None,
            };
            let mut out = Vec::new();
            let mut report = Vec::new();
            assert_eq!(
                command(TranslateCommand::Tempo(args), &mut out, &mut report).unwrap(),
                expected
            );
            settings::parse(std::str::from_utf8(&out).unwrap()).unwrap();
            assert!(report.starts_with(b"unnecessary  target"));
        }
    }
}
