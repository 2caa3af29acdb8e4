//! The tests of the translation, in one program. The operator's tests admit and validate the resources.
#![allow(clippy::unwrap_used, reason = "a test panics on any error")]

mod charts;
mod config;
mod corpus;
mod filters;
mod gitops;
mod properties;
mod rates;
mod retention;

use settings::NodeSettings;
use tempo_config::{KeyTranslation, Report, Target};

struct Translated {
    settings: NodeSettings,
    yaml: String,
    report: Report,
}

fn translated(config: &str, overrides: Option<&str>) -> Translated {
    let translation = tempo_config::translate(config, overrides, Some(Target::Settings)).unwrap();
    Translated {
        settings: settings::parse(&translation.yaml).unwrap(),
        yaml: translation.yaml,
        report: translation.report,
    }
}

fn keys_with(report: &Report, verdict: KeyTranslation) -> Vec<&str> {
    let lines = report.lines.iter().filter(|line| line.verdict == verdict);
    lines.map(|line| line.key.as_str()).collect()
}
