//! `vivace fsck --absent`: searches the object store for secrets, also where a listing shows nothing.
//!
//! | store | unfinished uploads | former versions and deleted objects |
//! |---|---|---|
//! | a folder | read | none |
//! | S3 | listed; their parts cannot be read | listed and read |
//! | Google, Azure | unknown | unknown |
//!
//! Data that is known to exist and was not read fails the command. So does a place that cannot even be listed,
//! unless the caller has checked it otherwise (`--allow-unchecked`).

use std::io::{ErrorKind, Write};
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use futures::TryStreamExt as _;
use settings::NodeSettings;
use settings::storage::StorageType;
use shard::recovery::fsck::absence::{SecretSearch, object_holds, objects_holding};
use shard::store::Store;
use shard::store::incomplete_uploads::{IncompleteUpload, UNFINISHED_MAX};
use tokio::io::AsyncReadExt as _;

use crate::query::time::instant;
use object_store_client::{folder, prefix, versions};
use telemetry::error_chain;

#[derive(Default)]
struct Findings {
    objects: u64,
    holding: Vec<String>,
    /// Data that exists and cannot be read.
    unread: Vec<String>,
    /// Places that may hold data and cannot be listed.
    unseen: Vec<String>,
}

/// The characters at which Unicode breaks a line.
const LINE_ENDS: [char; 7] = ['\n', '\r', '\u{b}', '\u{c}', '\u{85}', '\u{2028}', '\u{2029}'];
const BYTE_ORDER_MARK: char = '\u{feff}';

/// The lines of a file of secrets. A misread secret would match nothing and so pass; hence lines are trimmed, also of the
/// byte order marks of concatenated files, and a line with another invisible character is refused.
fn secrets_of(text: &str) -> Result<Vec<String>> {
    let is_padding = |character: char| character.is_whitespace() || character == BYTE_ORDER_MARK;
    let mut secrets = Vec::new();
    for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(LINE_ENDS)) {
        let secret = line.trim_matches(is_padding);
        if let Some(invisible) = secret.chars().find(|character| is_invisible(*character)) {
            bail!(
                "line {number} has the invisible character U+{:04X}: save the file as UTF-8 without it. If the secret \
                 has it too, search for the longest part without it",
                u32::from(invisible)
            );
        }
        if !secret.is_empty() {
            secrets.push(secret.to_owned());
        }
    }
    Ok(secrets)
}

fn is_invisible(character: char) -> bool {
    let has_no_width = matches!(
        character,
        '\u{ad}' | '\u{200b}'..='\u{200d}' | '\u{2060}' | BYTE_ORDER_MARK
    );
    has_no_width || (quoting::terminal::is_hidden(character) && character != '\t')
}

/// Checks that no object contains a line of `file`.
pub(super) async fn prove(
    settings: &NodeSettings,
    store: &Store,
    file: &Path,
    allows_unchecked: bool,
    out: &mut (dyn Write + Send),
) -> Result<()> {
    let lines = secrets_of(&settings::read_text(file)?).with_context(|| file.display().to_string())?;
    let secrets = Vec::from_iter(lines.iter().map(String::as_bytes));
    ensure!(!secrets.is_empty(), "{} is empty", file.display());
    // Listed first: an upload that finishes meanwhile is an object by the time it is missed.
    let uploads = store.unfinished().await;
    let mut found = Findings::default();
    (found.objects, found.holding) = objects_holding(store, &secrets).await?;
    match settings.storage.r#type {
        StorageType::Filesystem => found.read_uploads(&folder(settings), uploads?, &secrets).await?,
        StorageType::S3 => {
            found.list_uploads(uploads, store).await;
            found.read_versions(settings, store, &secrets).await?;
        }
        StorageType::GCS => found.unseen.push(
            "soft-deleted objects (Google keeps them for 7 days by default), former versions and unfinished uploads; \
             `gcloud storage ls` lists the first with --soft-deleted, the second with --all-versions"
                .to_owned(),
        ),
        StorageType::Azure => found.unseen.push(
            "soft-deleted blobs, former versions, snapshots, and the blocks of unfinished uploads (Azure keeps those for \
             7 days); `az storage blob list --include dsv` lists the first three"
                .to_owned(),
        ),
    }
    found.report(file, allows_unchecked, out)
}

impl Findings {
    async fn read_uploads(
        &mut self,
        root: &Path,
        uploads: Vec<(String, IncompleteUpload)>,
        secrets: &[&[u8]],
    ) -> Result<()> {
        if uploads.len() >= UNFINISHED_MAX {
            self.unread
                .push(format!("the unfinished uploads after the first {UNFINISHED_MAX}"));
        }
        let mut piece = vec![0; 1 << 20];
        for (_, upload) in uploads {
            let mut file = match tokio::fs::File::open(root.join(&upload.id)).await {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                file => file.with_context(|| format!("cannot read {}", upload.id))?,
            };
            self.objects += 1;
            let mut search = SecretSearch::new(secrets);
            while let length @ 1.. = file.read(&mut piece).await? {
                if search.finds_in_next(&piece[..length]) {
                    self.holding.push(format!("{} (unfinished upload)", upload.id));
                    break;
                }
            }
        }
        Ok(())
    }

    /// Records the uploads that were unfinished before the objects were read, and still are.
    async fn list_uploads(&mut self, before: shard::Result<Vec<(String, IncompleteUpload)>>, store: &Store) {
        match (before, store.unfinished().await) {
            (Ok(before), Ok(after)) => {
                for (key, upload) in after.iter().filter(|upload| before.contains(upload)) {
                    let begun = instant(upload.begun_unix_nanos);
                    self.unread.push(format!("{key} (unfinished upload, begun at {begun})"));
                }
            }
            (Err(error), _) | (_, Err(error)) => self.unseen.push(format!(
                "unfinished uploads, which need s3:ListBucketMultipartUploads: {}",
                error_chain(&error)
            )),
        }
    }

    async fn read_versions(&mut self, settings: &NodeSettings, store: &Store, secrets: &[&[u8]]) -> Result<()> {
        let Some(versions) = versions::open(&settings.storage)? else {
            return Ok(());
        };
        let mut versions = versions.former(prefix(settings));
        loop {
            let (path, version) = match versions.try_next().await {
                Ok(Some(version)) => version,
                Ok(None) => return Ok(()),
                Err(error) => {
                    self.unseen
                        .push(format!("former versions, which need s3:ListBucketVersions: {error}"));
                    return Ok(());
                }
            };
            let name = format!("{path} (former version {version})");
            match object_holds(store, &path, Some(version), secrets).await {
                Ok(holds) => {
                    self.objects += u64::from(holds.is_some());
                    self.holding.extend(holds.unwrap_or(false).then_some(name));
                }
                // The cause is rarely this one version, so the others are not tried.
                Err(error) => {
                    self.unread.push(format!(
                        "{name} and later ones, which need s3:GetObjectVersion: {}",
                        error_chain(&error)
                    ));
                    return Ok(());
                }
            }
        }
    }

    fn report(&self, file: &Path, allows_unchecked: bool, out: &mut (dyn Write + Send)) -> Result<()> {
        let (objects, file) = (self.objects, file.display());
        for (label, lines) in [
            ("", &self.holding),
            ("not read: ", &self.unread),
            ("not checked: ", &self.unseen),
        ] {
            lines.iter().try_for_each(|line| writeln!(out, "{label}{line}"))?;
        }
        let count = self.holding.len();
        ensure!(count == 0, "{count} of {objects} objects hold a line of {file}");
        ensure!(
            self.unread.is_empty(),
            "what was not read may hold a line of {file}. An upload that is running ends within minutes; one that a crash \
             left is deleted after retention.orphan_age, or can be aborted now"
        );
        ensure!(
            allows_unchecked || self.unseen.is_empty(),
            "none of {objects} objects holds a line of {file}, but what was not checked may. Grant the missing right, or \
             check those places yourself and pass --allow-unchecked"
        );
        let scope = if self.unseen.is_empty() {
            ""
        } else {
            "; this proves nothing about what was not checked"
        };
        Ok(writeln!(
            out,
            "none of {objects} objects holds a line of {file}{scope}"
        )?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<Vec<String>> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, bytes)?;
        secrets_of(&settings::read_text(file.path())?)
    }

    fn utf16(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn every_line_end_and_encoding_gives_the_same_secrets() {
        for end in ["\n", "\r", "\r\n", "\n\r", "\u{85}", "\u{2028}", " \n\u{feff}"] {
            let text = format!("\u{feff}one{end}twö\tparts{end}");
            for bytes in [text.as_bytes(), &utf16(&text)] {
                assert_eq!(read(bytes).unwrap(), ["one", "twö\tparts"], "{end:?}");
            }
        }
    }

    #[test]
    fn a_file_that_may_be_misread_is_refused() {
        let invisible = ["one\u{feff}two", "one\u{200b}", "one\u{1a}"].map(Vec::from);
        // The second has no zero byte, and is valid UTF-8.
        let without_mark = ["one", "пароль"].map(utf16);
        for bytes in invisible.iter().chain(&without_mark) {
            assert!(read(bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn an_unchecked_place_is_no_proof() {
        let found = Findings {
            unseen: vec!["former versions".to_owned()],
            ..Findings::default()
        };
        let report = |allows_unchecked| found.report(Path::new("secrets"), allows_unchecked, &mut Vec::new());
        assert!(report(false).is_err() && report(true).is_ok());
    }
}
