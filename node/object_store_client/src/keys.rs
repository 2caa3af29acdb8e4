//! Rotation of S3 credentials: keys are read from their files for each request.
//!
//! A mounted Secret changes while the node runs, and temporary keys expire. Nothing is cached for a time, so all clients
//! of a node change keys together. Invariants: if a file cannot be read, the previous keys stay in effect; keys are
//! never logged.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;

use super::read_secret;

#[derive(Debug, Clone)]
pub(super) struct Files {
    pub(super) id: PathBuf,
    pub(super) secret: PathBuf,
    pub(super) token: Option<PathBuf>,
}

pub(super) struct KeyFiles {
    files: Files,
    last_read: Mutex<Arc<AwsCredential>>,
    is_unreadable: AtomicBool,
}

impl KeyFiles {
    /// Errors: a file that cannot be read.
    pub(super) fn open(files: Files) -> anyhow::Result<Self> {
        Ok(Self {
            last_read: Mutex::new(Arc::new(read(&files)?)),
            files,
            is_unreadable: AtomicBool::new(false),
        })
    }

    fn current(&self) -> Arc<AwsCredential> {
        let keys = read(&self.files);
        let was_unreadable = self.is_unreadable.swap(keys.is_err(), Ordering::Relaxed);
        match keys {
            Ok(keys) => {
                let keys = Arc::new(keys);
                *self.last_read.lock() = Arc::clone(&keys);
                keys
            }
            Err(error) => {
                if !was_unreadable {
                    tracing::warn!("cannot reload the object store's keys; keeping the former ones: {error:#}");
                }
                Arc::clone(&self.last_read.lock())
            }
        }
    }
}

fn read(files: &Files) -> anyhow::Result<AwsCredential> {
    Ok(AwsCredential {
        key_id: read_secret(&files.id)?,
        secret_key: read_secret(&files.secret)?,
        token: files.token.as_deref().map(read_secret).transpose()?,
    })
}

impl CredentialProvider for KeyFiles {
    type Credential = AwsCredential;

    // Three files of a few bytes: handing them to another thread would take longer than reading them.
    fn get_credential<'a, 'f>(&'a self) -> BoxFuture<'f, object_store::Result<Arc<AwsCredential>>>
    where
        'a: 'f,
        Self: 'f,
    {
        let keys = self.current();
        Box::pin(async { Ok(keys) })
    }
}

impl fmt::Debug for KeyFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    //! Tests of key reloading.

    use super::*;

    #[test]
    fn keys_are_reloaded_at_once_and_kept_when_their_files_vanish() {
        let folder = tempfile::tempdir().unwrap();
        let [id, secret, token] = ["id", "secret", "token"].map(|name| folder.path().join(name));
        let write = |keys: [&str; 3]| {
            for (path, key) in [&id, &secret, &token].into_iter().zip(keys) {
                std::fs::write(path, format!("{key}\n")).unwrap();
            }
        };
        write(["i1", "s1", "t1"]);
        let files = Files {
            id: id.clone(),
            secret: secret.clone(),
            token: Some(token.clone()),
        };
        let keys = KeyFiles::open(files).unwrap();
        let current = || {
            let keys = keys.current();
            format!("{} {} {:?}", keys.key_id, keys.secret_key, keys.token)
        };
        assert_eq!(current(), r#"i1 s1 Some("t1")"#);
        write(["i2", "s2", "t2"]);
        assert_eq!(current(), r#"i2 s2 Some("t2")"#);
        std::fs::remove_file(&token).unwrap();
        assert_eq!(current(), r#"i2 s2 Some("t2")"#);
        assert!(!format!("{keys:?}").contains("s2"), "{keys:?}");
    }
}
