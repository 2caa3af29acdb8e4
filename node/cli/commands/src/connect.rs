//! Credentials and TLS verification for every command that calls a node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use clap::Args;
use http::HeaderValue;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use crate::server_verifier::ServerVerifier;
use access::credential::TOKEN_BYTES_MIN;
use net::certificates::{certificates, read_file};

const FILE_BYTES_MAX: u64 = 8 << 10;

/// The flags for credentials and TLS, shared by these commands.
#[derive(Debug, Clone, Default, Args)]
pub struct ConnectArgs {
    /// File with the token, for nodes that require one
    #[arg(long, env = "VIVACE_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// PEM: the CA that signed the node's certificate, or that certificate if it is self-signed; for https [default:
    /// the system's CAs]
    #[arg(long, env = "VIVACE_CA_FILE", value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}

/// The TLS configuration of a connection that is opened without a client library.
#[derive(Debug, Clone)]
pub struct Encryption {
    pub config: Arc<ClientConfig>,
    /// The name that the node's certificate must match.
    pub name: ServerName<'static>,
}

impl ConnectArgs {
    /// The `Authorization` header value, marked as sensitive so that `Debug` output omits it.
    pub fn authorization(&self) -> anyhow::Result<Option<HeaderValue>> {
        self.token_file.as_deref().map(authorization).transpose()
    }

    /// An HTTP client that trusts the given CA.
    pub fn client(&self, builder: reqwest::ClientBuilder) -> anyhow::Result<reqwest::Client> {
        let Some(path) = &self.ca_file else {
            return Ok(builder.build()?);
        };
        let mut config = trusting(path)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(builder.tls_backend_preconfigured(config).build()?)
    }

    /// The TLS configuration for connections to `host`, with the ALPN id `protocol`.
    pub fn encryption(&self, host: &str, protocol: &str) -> anyhow::Result<Encryption> {
        let path = self.ca_file.as_deref();
        let path = path.context("https needs --ca-file, the authority that has signed the node's certificate")?;
        let mut config = trusting(path)?;
        config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
        Ok(Encryption {
            config: Arc::new(config),
            name: ServerName::try_from(host.to_owned())?,
        })
    }
}

/// A client configuration that trusts the CAs in the file, also as self-signed server certificates.
fn trusting(path: &Path) -> anyhow::Result<ClientConfig> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = ServerVerifier::new(certificates(path, &read_file(path)?)?, Arc::clone(&provider))?;
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

fn authorization(path: &Path) -> anyhow::Result<HeaderValue> {
    let shown = path.display();
    let length = std::fs::metadata(path)
        .with_context(|| format!("cannot read {shown}"))?
        .len();
    anyhow::ensure!(
        length <= FILE_BYTES_MAX,
        "{shown} is larger than {FILE_BYTES_MAX} bytes, so it cannot be a token"
    );
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {shown}"))?;
    let token = text.trim();
    anyhow::ensure!(
        token.len() >= TOKEN_BYTES_MIN && token.bytes().all(|byte| byte.is_ascii_graphic()),
        "{shown} holds no token: one word of {TOKEN_BYTES_MIN} characters or more is expected"
    );
    let mut value = HeaderValue::from_str(&format!("Bearer {token}"))?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    //! Tests of reading a token file.

    use super::*;

    #[test]
    fn a_token_is_read_from_a_file_and_not_printed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            let args = ConnectArgs {
                token_file: Some(path.clone()),
                ..ConnectArgs::default()
            };
            args.authorization()
        };
        let token = "vvt_0123456789abcdefghijABCDEFGHIJ0123456789abc";
        let value = read(&format!("{token}\n")).unwrap().unwrap();
        assert_eq!(value, format!("Bearer {token}"));
        assert!(!format!("{value:?}").contains("0123"));
        for wrong in ["", "short", &format!("{token} {token}")] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
        assert!(ConnectArgs::default().authorization().unwrap().is_none());
    }
}
