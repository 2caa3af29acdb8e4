//! Rotation of S3 credentials: keys are read from their files for each request.
//!
//! A mounted Secret changes while the node runs, and temporary keys expire. Nothing is cached for a time, so all clients
//! of a node change keys together. Invariants: if a file cannot be read within a second, the previous keys stay in
//! effect; keys are never logged.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use process::blocking::LastKnown;

use super::read_secret;

#[derive(Debug, Clone)]
pub(super) struct Files {
    pub(super) id: PathBuf,
    pub(super) secret: PathBuf,
    pub(super) token: Option<PathBuf>,
}

pub(super) struct KeyFiles {
    files: Arc<Files>,
    keys: LastKnown<Arc<AwsCredential>>,
    is_unreadable: Arc<AtomicBool>,
}

impl KeyFiles {
    /// Errors: a file that cannot be read.
    pub(super) fn open(files: Files) -> anyhow::Result<Self> {
        Ok(Self {
            keys: LastKnown::new(Arc::new(read(&files)?)),
            files: Arc::new(files),
            is_unreadable: Arc::default(),
        })
    }

    async fn current(&self) -> Arc<AwsCredential> {
        let (files, is_unreadable) = (Arc::clone(&self.files), Arc::clone(&self.is_unreadable));
        let reload = move || {
            let keys = read(&files);
            let was_unreadable = is_unreadable.swap(keys.is_err(), Ordering::Relaxed);
            if let (Err(error), false) = (&keys, was_unreadable) {
                tracing::warn!("cannot reload the object store's keys; keeping the former ones: {error:#}");
            }
            keys.ok().map(Arc::new)
        };
        self.keys.refresh(reload).await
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

    fn get_credential<'a, 'f>(&'a self) -> BoxFuture<'f, object_store::Result<Arc<AwsCredential>>>
    where
        'a: 'f,
        Self: 'f,
    {
        Box::pin(async { Ok(self.current().await) })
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

    #[tokio::test]
    async fn keys_are_reloaded_at_once_and_kept_when_their_files_vanish() {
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
        let current = async || {
            let keys = keys.current().await;
            format!("{} {} {:?}", keys.key_id, keys.secret_key, keys.token)
        };
        assert_eq!(current().await, r#"i1 s1 Some("t1")"#);
        write(["i2", "new-secret", "t2"]);
        assert_eq!(current().await, r#"i2 new-secret Some("t2")"#);
        std::fs::remove_file(&token).unwrap();
        assert_eq!(current().await, r#"i2 new-secret Some("t2")"#);
        assert!(!format!("{keys:?}").contains("new-secret"), "{keys:?}");
    }

    #[tokio::test]
    async fn hung_key_files_leave_the_former_keys_in_effect() {
        let folder = tempfile::tempdir().unwrap();
        let [id, secret] = ["id", "secret"].map(|name| folder.path().join(name));
        for path in [&id, &secret] {
            std::fs::write(path, "former").unwrap();
        }
        let files = Files {
            id: id.clone(),
            secret,
            token: None,
        };
        let keys = KeyFiles::open(files).unwrap();
        // Reading a named pipe hangs until its writer closes it.
        std::fs::remove_file(&id).unwrap();
        assert!(
            std::process::Command::new("mkfifo")
                .arg(&id)
                .status()
                .unwrap()
                .success()
        );
        assert_eq!(keys.get_credential().await.unwrap().key_id, "former");
        std::fs::write(&id, "late").unwrap();
    }
}
