//! A block's `meta.json`: its format, its times, and which attributes have columns of their own.

use anyhow::{Result, ensure};
use jiff::Timestamp;
use serde::Deserialize;

/// Previews of vParquet5 are not supported, because their layout differs from the release.
const FORMATS: [&str; 3] = ["vParquet3", "vParquet4", "vParquet5"];

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BlockMeta {
    format: String,
    pub(super) start_time: Timestamp,
    pub(super) end_time: Timestamp,
    dedicated_columns: Option<Vec<DedicatedColumn>>,
}

/// Early versions of Tempo wrote the long member names.
#[derive(Debug, Deserialize)]
struct DedicatedColumn {
    #[serde(alias = "s")]
    scope: Option<String>,
    #[serde(alias = "n")]
    name: String,
    #[serde(alias = "t")]
    r#type: Option<String>,
    #[serde(alias = "o", default)]
    options: Vec<String>,
}

impl BlockMeta {
    pub(super) fn check_format(&self) -> Result<()> {
        ensure!(
            FORMATS.contains(&self.format.as_str()),
            "format {:?} is not one of {}",
            self.format,
            FORMATS.join(", ")
        );
        Ok(())
    }

    /// The dedicated columns of a scope, as column path and attribute key. The n-th entry of a scope and type has column n.
    pub(super) fn dedicated_columns(&self, scope: &str) -> Vec<(String, &str)> {
        let mut columns = Vec::new();
        for (value_type, stem) in [("string", "String"), ("int", "Int")] {
            let entries = self.dedicated_columns.iter().flatten().filter(|entry| {
                entry.scope.as_deref().unwrap_or("span") == scope
                    && entry.r#type.as_deref().unwrap_or("string") == value_type
                    && (entry.options.is_empty() || self.format == "vParquet5")
            });
            columns.extend(
                entries
                    .zip(1..)
                    .map(|(entry, number)| (format!("DedicatedAttributes.{stem}{number:02}"), entry.name.as_str())),
            );
        }
        columns
    }
}
