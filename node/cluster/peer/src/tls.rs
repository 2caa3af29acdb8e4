//! Mutual TLS (mTLS) between nodes: TLS 1.3, both sides present a certificate, and it must be for the name that all
//! peers share. A scanner presents one for a name of its own, which gives it the [`Role`] of a scanner on the peer port, and
//! nothing on the admin port.
//!
//! Invariants: a certificate from an unknown authority, or for another name, is refused before any byte of
//! [`super::hello`] is read. A reload does not affect open connections.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ServerConfig};
use settings::PeerTlsSettings;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Duplex;
use super::hello::Role;
use net::certificates::expiry::{CertificateFile, Usage};
use net::certificates::{FromFiles, TlsError, authorities, certificates, identity};

/// The ALPN protocol id, which keeps other TLS clients out.
const ALPN: &[u8] = b"vivace-peer/1";

/// The certificates in effect.
pub struct PeerTls {
    settings: PeerTlsSettings,
    name: ServerName<'static>,
    loaded: FromFiles<Loaded, 3>,
}

struct Loaded {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    /// The admin port's configuration, without [`ALPN`].
    admin: Arc<ServerConfig>,
}

impl std::fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerTls")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// Hashes by which a certificate manager can tell which files are in effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileHashes {
    pub certificate: String,
    pub authorities: String,
}

impl PeerTls {
    /// Loads the certificate, its key and the CA file.
    pub fn load(settings: &PeerTlsSettings) -> Result<Self, TlsError> {
        let name = ServerName::try_from(settings.peer_name.clone());
        Ok(Self {
            name: name.map_err(|_| TlsError::Name(settings.peer_name.clone()))?,
            loaded: FromFiles::load(paths(settings), |files| build(settings, files))?,
            settings: settings.clone(),
        })
    }

    /// Reloads the files; returns whether the configuration changed.
    ///
    /// Errors: a file is unreadable or invalid; the previous configuration stays in effect.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.loaded.reload(|files| build(&self.settings, files))
    }

    /// The hashes of the loaded files' raw contents.
    pub fn hashes(&self) -> FileHashes {
        let loaded = self.loaded.current();
        let [certificate, _, authorities] = &loaded.files;
        let hash = |file: &[u8]| format!("{:016x}", twox_hash::XxHash3_64::oneshot(file));
        FileHashes {
            certificate: hash(certificate),
            authorities: hash(authorities),
        }
    }

    /// The certificates in effect, which may be older than their files.
    pub fn certificate_files(&self) -> Vec<CertificateFile> {
        let settings = &self.settings;
        let loaded = self.loaded.current();
        let [chain, _, ca] = &loaded.files;
        vec![
            CertificateFile::parse(
                "cluster.tls.certificate_file",
                Usage::Chain,
                &settings.certificate_file,
                chain,
            ),
            CertificateFile::parse("cluster.tls.ca_file", Usage::Authorities, &settings.ca_file, ca),
        ]
    }

    pub(super) async fn connect(&self, socket: Box<dyn Duplex>) -> Result<Box<dyn Duplex>, TlsError> {
        let connector = TlsConnector::from(Arc::clone(&self.loaded.current().value.client));
        let stream = connector.connect(self.name.clone(), socket).await;
        Ok(Box::new(stream.map_err(TlsError::Handshake)?))
    }

    /// Accepts a connection to the admin port. As between peers, the client must present a node's certificate; other
    /// certificates of the same authority are refused.
    pub async fn accept_admin(&self, socket: impl Duplex + 'static) -> Result<Box<dyn Duplex>, TlsError> {
        let config = Arc::clone(&self.loaded.current().value.admin);
        Ok(self.accept_as(config, socket, None).await?.0)
    }

    /// Accepts a node, or a scanner whose certificate is for `scanner_name`.
    pub(super) async fn accept(
        &self,
        socket: Box<dyn Duplex>,
        scanner_name: Option<&str>,
    ) -> Result<(Box<dyn Duplex>, Role), TlsError> {
        let config = Arc::clone(&self.loaded.current().value.server);
        self.accept_as(config, socket, scanner_name).await
    }

    async fn accept_as(
        &self,
        config: Arc<ServerConfig>,
        socket: impl Duplex + 'static,
        scanner_name: Option<&str>,
    ) -> Result<(Box<dyn Duplex>, Role), TlsError> {
        let stream = TlsAcceptor::from(config).accept(socket).await;
        let stream = stream.map_err(TlsError::Handshake)?;
        // The verifier checks a client certificate's issuer, not its name.
        let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let is_for = |name: &str| leaf.is_some_and(|leaf| covers(leaf, name));
        let peer_name = &self.settings.peer_name;
        let role = match scanner_name {
            _ if is_for(peer_name) => Role::Node,
            Some(name) if is_for(name) => Role::Scanner,
            Some(name) => return Err(TlsError::OtherName(format!("{peer_name}, nor for {name}"))),
            None => return Err(TlsError::OtherName(peer_name.clone())),
        };
        Ok((Box::new(stream), role))
    }

    /// Whether the certificate in effect has the rights of a node.
    pub fn is_of_node(&self) -> bool {
        let chain = certificates(&self.settings.certificate_file, &self.loaded.current().files[0]);
        let chain = chain.unwrap_or_default();
        chain.first().is_some_and(|leaf| covers(leaf, &self.settings.peer_name))
    }
}

fn covers(leaf: &CertificateDer<'_>, name: &str) -> bool {
    let (Ok(leaf), Ok(name)) = (webpki::EndEntityCert::try_from(leaf), ServerName::try_from(name)) else {
        return false;
    };
    leaf.verify_is_valid_for_subject_name(&name).is_ok()
}

/// The TLS files, in the order that [`build`] expects.
fn paths(settings: &PeerTlsSettings) -> [PathBuf; 3] {
    [&settings.certificate_file, &settings.key_file, &settings.ca_file].map(Clone::clone)
}

fn build(settings: &PeerTlsSettings, [certificate, key, ca]: &[Vec<u8>; 3]) -> Result<Loaded, TlsError> {
    let (chain, key) = identity((&settings.certificate_file, certificate), (&settings.key_file, key))?;
    let roots = authorities(&settings.ca_file, ca)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let versions = &[&rustls::version::TLS13];
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
        .build()
        .map_err(TlsError::Verifier)?;
    let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.clone(), key.clone_key())?;
    let admin = server.clone();
    server.alpn_protocols = vec![ALPN.to_vec()];
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)?;
    client.alpn_protocols = vec![ALPN.to_vec()];
    Ok(Loaded {
        client: Arc::new(client),
        server: Arc::new(server),
        admin: Arc::new(admin),
    })
}
