//! Owner-only permissions for the node's directories and files, because spans hold user data.
//!
//! Invariants: paths created here are private to their owner regardless of the umask; existing ones keep their mode.
//! The WAL creates its own files (`wal::RealVfs`); objects of a local object store follow the umask, but are in a
//! directory created here.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// Creates the directory and its parents; succeeds if it exists.
pub fn folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIR_MODE).create(path)
}

/// Creates a file for writing; fails if it exists.
pub fn new_file(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(FILE_MODE)
        .open(path)
}

/// Creates or overwrites a file with `bytes`.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(FILE_MODE)
        .open(path)?;
    file.write_all(bytes)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn new_paths_are_private_and_existing_ones_keep_their_mode() {
        let dir = tempfile::tempdir().unwrap();
        let (outer, inner) = (dir.path().join("a"), dir.path().join("a/b"));
        folder(&inner).unwrap();
        assert_eq!((mode(&outer), mode(&inner)), (0o700, 0o700));
        let (new, written) = (inner.join("new"), inner.join("written"));
        new_file(&new).unwrap();
        assert!(new_file(&new).is_err());
        write(&written, b"x").unwrap();
        assert_eq!((mode(&new), mode(&written)), (0o600, 0o600));
        for narrow in [0o400, 0o750] {
            fs::set_permissions(&outer, Permissions::from_mode(narrow | 0o100)).unwrap();
            folder(&outer).unwrap();
            assert_eq!(mode(&outer), narrow | 0o100);
        }
        write(&written, b"y").unwrap();
        assert_eq!(fs::read(&written).unwrap(), b"y");
    }
}
