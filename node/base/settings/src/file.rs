//! Loading the configuration file: decoding, parsing, validation and the check of secret files.
//!
//! Three steps, each of which reports its own problems: [`parse`] reads the text and runs [`NodeSettings::validate`],
//! [`check_secret_files`] checks the files that hold secrets, [`load`] does both for a path, [`read`] only the first.
//!
//! A file is UTF-8, or begins with a byte order mark that says otherwise: Windows PowerShell's `>` writes UTF-16.

use std::path::Path;

use encoding_rs::{Encoding, UTF_8};

use crate::problem::{Problem, Problems, SettingsError};
use crate::{ByteSize, NodeSettings, shape};

/// Larger files are refused unread: ten thousand tenants with every limit overridden fit in 10 MiB.
const FILE_BYTES_MAX: ByteSize = ByteSize::mib(16);
/// An S3 or Azure key is under 200 bytes, the JSON key of a Google service account under 3 KiB.
const SECRET_BYTES_MAX: u64 = 64 << 10;

/// Reads settings from YAML text and validates them. Text without any setting gives the defaults.
pub fn parse(text: &str) -> Result<NodeSettings, SettingsError> {
    let settings = shape::read(text).map_err(SettingsError::Invalid)?;
    settings.validate()?;
    Ok(settings)
}

/// Reads, validates and checks the secret files that the settings name.
pub fn load(path: &Path) -> Result<NodeSettings, SettingsError> {
    let settings = read(path)?;
    check_secret_files(&settings)?;
    Ok(settings)
}

/// Reads and validates, for callers that do not need every secret file: a missing one is not an error.
pub fn read(path: &Path) -> Result<NodeSettings, SettingsError> {
    parse(&read_text(path)?)
}

/// Reads a text file as UTF-8, or in the encoding of its byte order mark.
pub fn read_text(path: &Path) -> Result<String, SettingsError> {
    let failed = |source| SettingsError::Read {
        path: path.to_owned(),
        source,
    };
    let invalid = |message| {
        let field = String::new();
        SettingsError::Invalid(vec![Problem { field, message }])
    };
    if std::fs::metadata(path).map_err(failed)?.len() > FILE_BYTES_MAX.0 {
        return Err(invalid(format!("{} is larger than {FILE_BYTES_MAX}", path.display())));
    }
    let bytes = std::fs::read(path).map_err(failed)?;
    decode(&bytes).map_err(|message| invalid(format!("{}: {message}", path.display())))
}

/// The text of a file without its byte order mark.
fn decode(bytes: &[u8]) -> Result<String, String> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let text = bytes.get(mark..).unwrap_or_default();
    if let Some(decoded) = encoding.decode_without_bom_handling_and_without_replacement(text) {
        // YAML never contains a zero byte, but in UTF-16 every second byte of ASCII text is zero.
        return match decoded.contains('\0') {
            false => Ok(decoded.into_owned()),
            true => Err("is not text, or is UTF-16 without a byte order mark: save it as UTF-8".to_owned()),
        };
    }
    if encoding != UTF_8 {
        return Err(format!(
            "has the byte order mark of {} but is not valid in that encoding: save it as UTF-8",
            encoding.name()
        ));
    }
    let intact = std::str::from_utf8(text).map_or_else(|error| error.valid_up_to(), str::len);
    let line = text.iter().take(intact).filter(|byte| **byte == b'\n').count() + 1;
    Err(format!("line {line} is not UTF-8: save the file as UTF-8"))
}

/// Every secret file must exist, be a non-empty regular file, and not be world-readable.
pub fn check_secret_files(settings: &NodeSettings) -> Result<(), SettingsError> {
    let mut problems = Problems::default();
    for (field, path) in settings
        .storage
        .secret_files()
        .into_iter()
        .chain(settings.cluster.secret_files())
        .chain(settings.listen.secret_files())
    {
        if let Err(message) = check_secret_file(path) {
            problems.add(field, format!("{}: {message}", path.display()));
        }
    }
    problems.into_result()
}

fn check_secret_file(path: &Path) -> Result<(), String> {
    let metadata = std::fs::metadata(path).map_err(|error| error.to_string())?;
    if !metadata.is_file() {
        return Err("is not a file".to_owned());
    }
    if metadata.len() == 0 {
        return Err("is empty".to_owned());
    }
    if metadata.len() > SECRET_BYTES_MAX {
        return Err(format!(
            "is larger than {}, so it is not a key",
            ByteSize(SECRET_BYTES_MAX)
        ));
    }
    if is_world_readable(&metadata) {
        let message = "is readable by everyone: chmod o-r it; where it comes from a Secret of Kubernetes, set the volume's \
                       defaultMode to 0440 and the pod's fsGroup";
        return Err(message.to_owned());
    }
    Ok(())
}

#[cfg(unix)]
fn is_world_readable(metadata: &std::fs::Metadata) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    metadata.permissions().mode() & 0o004 != 0
}

#[cfg(not(unix))]
fn is_world_readable(_: &std::fs::Metadata) -> bool {
    false
}
