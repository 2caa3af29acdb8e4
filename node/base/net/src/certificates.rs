//! Hot reload of TLS certificates, keys and CAs from files, for certificate rotation without a restart.
//!
//! Owns [`FromFiles`], a value built from such files, and [`watch`], which polls them. Files are compared by content,
//! because mounted Secrets are updated by swapping symlinks. Unusable files leave the previous value in effect, and
//! [`report`] warns of them: the previous certificate will expire, and then no client can connect. [`expiry`] warns
//! ahead of that.

pub mod expiry;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_util::sync::CancellationToken;

use process::{blocking, sleep_unless_stopped};
use telemetry::error_chain;
use telemetry::metrics::{CertificateLabels, Metrics};
use telemetry::notice::Notices;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Why certificates cannot be loaded, or the other side's was refused.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {path}")]
    Read { path: String, source: std::io::Error },
    #[error("{path} holds no usable PEM")]
    Pem {
        path: String,
        source: rustls::pki_types::pem::Error,
    },
    #[error("certificates cannot be used")]
    Unusable(#[from] rustls::Error),
    #[error("no certificate authority to verify clients with")]
    Verifier(#[source] rustls::server::VerifierBuilderError),
    #[error("{0:?} is not a DNS name")]
    Name(String),
    #[error("handshake failed")]
    Handshake(#[source] std::io::Error),
    #[error("the peer's certificate is not for {0}")]
    OtherName(String),
}

/// A value built from files, with their contents. An empty path means no file, and has empty contents.
#[expect(missing_debug_implementations, reason = "it holds private keys")]
pub struct FromFiles<T, const N: usize> {
    paths: [PathBuf; N],
    current: ArcSwap<LoadedFromFiles<T, N>>,
}

#[expect(missing_debug_implementations, reason = "it holds private keys")]
pub struct LoadedFromFiles<T, const N: usize> {
    pub value: T,
    pub files: [Vec<u8>; N],
}

impl<T, const N: usize> FromFiles<T, N> {
    pub fn load(
        paths: [PathBuf; N],
        build: impl FnOnce(&[Vec<u8>; N]) -> Result<T, TlsError>,
    ) -> Result<Self, TlsError> {
        let files = read_all(&paths)?;
        let value = build(&files)?;
        Ok(Self {
            paths,
            current: ArcSwap::from_pointee(LoadedFromFiles { value, files }),
        })
    }

    /// Reads the files again, and returns whether the value changed.
    ///
    /// Errors: the previous value stays in effect.
    pub fn reload(&self, build: impl FnOnce(&[Vec<u8>; N]) -> Result<T, TlsError>) -> Result<bool, TlsError> {
        let files = read_all(&self.paths)?;
        if files == self.current.load().files {
            return Ok(false);
        }
        let value = build(&files)?;
        self.current.store(Arc::new(LoadedFromFiles { value, files }));
        Ok(true)
    }

    pub fn current(&self) -> Guard<Arc<LoadedFromFiles<T, N>>> {
        self.current.load()
    }
}

/// Polls the files that a setting names until stopped.
pub async fn watch(
    setting: &'static str,
    reload: impl Fn() -> Result<bool, TlsError> + Clone + Send + 'static,
    metrics: Arc<Metrics>,
    notices: Arc<Notices>,
    stop: CancellationToken,
) {
    while let Some(reloaded) = stop.run_until_cancelled(blocking::call(reload.clone())).await {
        report(setting, reloaded, &metrics, &notices);
        if !sleep_unless_stopped(POLL_INTERVAL, &stop).await {
            return;
        }
    }
}

/// Reports the result of a reload: once in the log, and in a gauge and at `/status` for as long as a failure lasts.
pub fn report(setting: &'static str, reloaded: Result<bool, TlsError>, metrics: &Metrics, notices: &Notices) {
    let labels = CertificateLabels { setting };
    let is_stale = i64::from(reloaded.is_err());
    metrics.certificates_stale.get_or_create(&labels).set(is_stale);
    let notice = match reloaded {
        Ok(false) => None,
        Ok(true) => {
            tracing::info!(setting, "certificates were read again and are in effect");
            None
        }
        Err(error) => Some(format!(
            "new certificates cannot be used, and connections will fail when the former ones expire: {}",
            error_chain(&error)
        )),
    };
    if let Some(notice) = &notice
        && notices.of(setting, 0).as_ref() != Some(notice)
    {
        tracing::error!("{setting}: {notice}");
    }
    notices.set(setting, notice);
}

fn read_all<const N: usize>(paths: &[PathBuf; N]) -> Result<[Vec<u8>; N], TlsError> {
    let mut files = [const { Vec::new() }; N];
    for (file, path) in files.iter_mut().zip(paths) {
        if !path.as_os_str().is_empty() {
            *file = read_file(path)?;
        }
    }
    Ok(files)
}

pub fn read_file(path: &Path) -> Result<Vec<u8>, TlsError> {
    let failed = |source| TlsError::Read {
        path: path.display().to_string(),
        source,
    };
    if std::fs::metadata(path).map_err(failed)?.len() > FILE_BYTES_MAX {
        return Err(failed(std::io::ErrorKind::FileTooLarge.into()));
    }
    std::fs::read(path).map_err(failed)
}

/// The certificates in a file.
pub fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    certificates.map_err(invalid_pem(path))
}

/// The CA certificates in a file.
pub fn authorities(path: &Path, pem: &[u8]) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(path, pem)? {
        roots.add(authority)?;
    }
    Ok(Arc::new(roots))
}

/// A certificate chain and its key; each with the path of its file.
pub fn identity(
    certificate: (&Path, &[u8]),
    key: (&Path, &[u8]),
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let chain = certificates(certificate.0, certificate.1)?;
    Ok((chain, PrivateKeyDer::from_pem_slice(key.1).map_err(invalid_pem(key.0))?))
}

fn invalid_pem(path: &Path) -> impl FnOnce(rustls::pki_types::pem::Error) -> TlsError {
    let path = path.display().to_string();
    move |source| TlsError::Pem { path, source }
}
