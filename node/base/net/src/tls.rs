//! TLS termination on the client ports, with plaintext on the same ports if the settings allow it.
//!
//! Owns [`ClientTls`]. Supports TLS 1.2 and 1.3. ALPN offers HTTP/2 first on every port, because gRPC requires it. The
//! first byte distinguishes a TLS handshake from plain HTTP. Where plaintext is refused, the client gets an HTTP error,
//! since it would not understand a TLS alert.
//!
//! If the settings name client CAs, a client may present a certificate (mTLS). Session resumption is then disabled: a
//! resuming client presents no certificate, so its earlier one would stay valid for ever.
//!
//! Invariants: unusable files leave the previous certificates in effect; connections keep the certificate that they
//! started with. Out of scope: certificates between nodes (`peer::tls`).

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use rustls::ServerConfig;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use settings::ClientTlsSettings;
use settings::listen::Plaintext;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use crate::certificates::expiry::{CertificateFile, Usage};
use crate::certificates::{FromFiles, TlsError, authorities, identity};
use crate::client_identity::ClientCertificate;
use crate::grpc;
use crate::plaintext::PlaintextGate;
use api_error::{ApiError, Kind};

/// The first byte of a TLS connection: the record type of a handshake.
const HANDSHAKE: u8 = 0x16;
const ALPN: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// A client connection, encrypted or not.
pub(super) type Socket = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// An accepted connection, after its TLS handshake if it has one.
pub(super) struct Accepted<S> {
    pub(super) socket: S,
    /// The connection's requests are refused, because they are plaintext.
    pub(super) is_refused: bool,
    /// `None` over TLS.
    pub(super) gate: Option<PlaintextGate>,
    pub(super) certificate: Option<ClientCertificate>,
    /// Notified when the CAs that verified the certificate are replaced.
    pub(super) authorities: Option<watch::Receiver<()>>,
}

impl<S> Accepted<S> {
    /// A connection on a port without TLS.
    pub(super) fn plain(socket: S) -> Self {
        Self {
            socket,
            is_refused: false,
            gate: None,
            certificate: None,
            authorities: None,
        }
    }
}

/// The current TLS configuration of the client ports.
pub struct ClientTls {
    settings: ClientTlsSettings,
    config: FromFiles<Arc<ServerConfig>, 3>,
    /// Notified when the client CAs change.
    authorities: watch::Sender<()>,
}

impl std::fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientTls")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl ClientTls {
    /// Reads the files.
    pub fn load(settings: &ClientTlsSettings) -> Result<Self, TlsError> {
        Ok(Self {
            config: FromFiles::load(paths(settings), |files| build(settings, files))?,
            settings: settings.clone(),
            authorities: watch::Sender::new(()),
        })
    }

    /// Reads the files again, and returns whether the configuration changed.
    ///
    /// Errors: the previous configuration stays in effect.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let [.., previous] = self.config.current().files.clone();
        let is_new = self.config.reload(|files| build(&self.settings, files))?;
        if self.config.current().files[2] != previous {
            self.authorities.send_replace(());
        }
        Ok(is_new)
    }

    /// The certificates in effect, which may be older than their files.
    pub fn certificate_files(&self) -> Vec<CertificateFile> {
        let [chain_path, _, ca_path] = paths(&self.settings);
        let current = self.config.current();
        let [chain, _, ca] = &current.files;
        vec![
            CertificateFile::parse("listen.tls.certificate_file", Usage::Chain, &chain_path, chain),
            CertificateFile::parse("listen.tls.client_ca_file", Usage::Authorities, &ca_path, ca),
        ]
    }

    /// Performs the TLS handshake, if the client begins one, within `time_max`.
    ///
    /// Errors: the handshake failed or timed out; the connection is closed.
    pub(super) async fn accept(&self, stream: TcpStream, time_max: Duration) -> io::Result<Accepted<Socket>> {
        let handshake = async {
            let mut first = [0];
            if stream.peek(&mut first).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if first != [HANDSHAKE] {
                return Ok(Accepted {
                    is_refused: self.settings.plaintext == Plaintext::Refuse,
                    ..Accepted::plain(Either::Left(stream))
                });
            }
            // Subscribe first, so that a change during the handshake is not missed.
            let authorities = self.authorities.subscribe();
            let acceptor = TlsAcceptor::from(Arc::clone(&self.config.current().value));
            let stream = acceptor.accept(stream).await?;
            let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            Ok(Accepted {
                certificate: presented.and_then(ClientCertificate::read),
                socket: Either::Right(Box::new(stream)),
                is_refused: false,
                gate: None,
                authorities: Some(authorities),
            })
        };
        tokio::time::timeout(time_max, handshake).await?
    }
}

/// The paths of the files, in the order in which [`build`] takes their contents.
fn paths(settings: &ClientTlsSettings) -> [PathBuf; 3] {
    let authorities = settings.client_ca_file.clone().unwrap_or_default();
    [
        settings.certificate_file.clone(),
        settings.key_file.clone(),
        authorities,
    ]
}

fn build(settings: &ClientTlsSettings, [certificate, key, ca]: &[Vec<u8>; 3]) -> Result<Arc<ServerConfig>, TlsError> {
    let (chain, key) = identity((&settings.certificate_file, certificate), (&settings.key_file, key))?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?;
    let mut config = match &settings.client_ca_file {
        None => builder.with_no_client_auth().with_single_cert(chain, key)?,
        Some(path) => {
            let verifier = WebPkiClientVerifier::builder_with_provider(authorities(path, ca)?, provider);
            let verifier = verifier.allow_unauthenticated().build().map_err(TlsError::Verifier)?;
            let mut config = builder
                .with_client_cert_verifier(verifier)
                .with_single_cert(chain, key)?;
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            config
        }
    };
    config.alpn_protocols = ALPN.map(<[u8]>::to_vec).into();
    Ok(Arc::new(config))
}

/// The error for a plaintext request on a port that requires TLS. Over gRPC it is retryable, so a user who corrects
/// the address in time loses no spans.
pub(super) fn plaintext_error<B>(request: &Request<B>) -> ApiError {
    let kind = match grpc::is_call(request.headers()) {
        true => Kind::Unavailable,
        false => Kind::Rejected,
    };
    ApiError::new(kind, "this port speaks TLS: use https")
}
