//! A local JWT issuer that gives scripted answers and records its requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;

/// When the clock of a server begins.
pub(crate) const NOW: i64 = 1_700_000_000;

/// A key for signatures, by its name.
pub(crate) struct SigningKey {
    name: String,
    key: EcdsaKeyPair,
}

impl SigningKey {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            key: EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap(),
        }
    }

    /// A token with these claims.
    pub(crate) fn sign(&self, claims: &Value) -> String {
        let header = json!({"alg": "ES256", "kid": self.name});
        let [header, claims] = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let message = format!("{header}.{claims}");
        let signature = self.key.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

/// The public parts, as they are published.
pub(crate) fn key_set(keys: &[&SigningKey]) -> String {
    let keys = keys.iter().map(|key| {
        let point = key.key.public_key().as_ref();
        let [x, y] = [&point[1..33], &point[33..]].map(|number| URL_SAFE_NO_PAD.encode(number));
        json!({"kty": "EC", "crv": "P-256", "alg": "ES256", "kid": key.name, "x": x, "y": y})
    });
    json!({"keys": keys.collect::<Vec<_>>()}).to_string()
}

#[derive(Clone)]
pub(crate) struct Issuer {
    pub(crate) url: String,
    /// Status, with further header lines, and body by path.
    answers: Arc<Mutex<BTreeMap<String, (String, String)>>>,
    asked: Arc<Mutex<Vec<String>>>,
}

impl Issuer {
    pub(crate) async fn start(tls: Option<Arc<rustls::ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let issuer = Self {
            url: format!("{scheme}://{}", listener.local_addr().unwrap()),
            answers: Arc::default(),
            asked: Arc::default(),
        };
        let served = issuer.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                match &tls {
                    None => served.serve(stream).await,
                    Some(tls) => {
                        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::clone(tls));
                        if let Ok(stream) = acceptor.accept(stream).await {
                            served.serve(stream).await;
                        }
                    }
                }
            }
        });
        issuer
    }

    /// One request, one answer.
    async fn serve(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            match stream.read_u8().await {
                Ok(byte) => head.push(byte),
                Err(_) => return,
            }
        }
        let path = String::from_utf8(head).unwrap().split(' ').nth(1).unwrap().to_owned();
        let answer = self.answers.lock().get(&path).cloned();
        let (status, body) = answer.unwrap_or_else(|| ("503 Away".to_owned(), String::new()));
        self.asked.lock().push(path);
        let length = body.len();
        let answer = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
        let _ = stream.write_all(answer.as_bytes()).await;
        let _ = stream.shutdown().await;
    }

    /// From now on. The status may have header lines behind it.
    pub(crate) fn answer(&self, path: &str, status: &str, body: impl Into<String>) {
        self.answers
            .lock()
            .insert(path.to_owned(), (status.to_owned(), body.into()));
    }

    /// The discovery document, and the keys that it leads to.
    pub(crate) fn publish(&self, keys: &[&SigningKey]) {
        let document = json!({"issuer": self.url, "jwks_uri": format!("{}/keys", self.url)});
        self.answer("/.well-known/openid-configuration", "200 OK", document.to_string());
        self.answer("/keys", "200 OK", key_set(keys));
    }

    /// Answers 503 to everything.
    pub(crate) fn go_away(&self) {
        self.answers.lock().clear();
    }

    /// The paths that were asked for since the last time.
    pub(crate) fn asked(&self) -> Vec<String> {
        std::mem::take(&mut self.asked.lock())
    }

    /// Claims of a token issued at `seconds` of a server's clock.
    pub(crate) fn claims(&self, seconds: i64) -> Value {
        let begins = NOW + seconds;
        json!({"iss": self.url, "aud": "vivace", "sub": "ann", "iat": begins, "exp": begins + 86_400, "teams": ["shop"]})
    }
}
