//! Sends one message to one receiver.
//!
//! The address and the credentials are read from their files for each message, and redirects are not followed.

use std::io;
use std::path::Path;
use std::time::Duration;

use model::TenantId;
use object_store_client::read_secret;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, Identity, Response, Url};
use settings::NodeSettings;
use settings::incidents::{NotificationReceiver, ReceiverType, Topic};

use crate::failure::Failure;
use crate::message::{Message, Origin};
use crate::record::Record;
use crate::routing::{Status, Subject};

const TIMEOUT: Duration = Duration::from_secs(10);
const ALERTS_PATH: &str = "/api/v2/alerts";
/// No known error code is longer.
const ANSWER_BYTES_MAX: usize = 100;
/// The seconds after which a test alert ends. Alertmanager drops one that ends within its `group_wait`, by default 30 seconds.
const TEST_ALERT_LIFETIME: u64 = 60;

#[derive(Debug, Clone)]
pub struct Sender {
    pub(crate) receiver: NotificationReceiver,
    pub(crate) origin: Origin,
}

impl Sender {
    /// One for each receiver of the settings.
    pub fn all(settings: &NodeSettings) -> Vec<Self> {
        let scheme = if settings.listen.tls.is_some() { "https" } else { "http" };
        let own_url = || format!("{scheme}://localhost:{}", settings.listen.http.port());
        let origin = Origin {
            external_url: settings.incidents.external_url.clone().unwrap_or_else(own_url),
            cluster: settings.node.cluster.clone(),
        };
        let sender = |receiver: &NotificationReceiver| Self {
            receiver: receiver.clone(),
            origin: origin.clone(),
        };
        settings.incidents.receivers.iter().map(sender).collect()
    }

    pub fn name(&self) -> &str {
        &self.receiver.name
    }

    /// Sends an incident that says that it is a test, and ends it. `now` is in unix seconds.
    #[boxed::future]
    pub async fn send_test(&self, namespace: Option<&str>, now: u64) -> Result<(), Failure> {
        let mut record = Record {
            id: format!("{now}-test"),
            start: now,
            end: Some(now),
            ..Record::default()
        };
        record.cause.namespace = namespace.unwrap_or_default().to_owned();
        record.cause.service = "vivace-test".to_owned();
        record.cause.message = "this is a test message from vivace notify".to_owned();
        let mut message = Message {
            tenant: &TenantId::single(),
            topic: Topic::Incidents,
            record: &record,
            subjects: &[Subject::of_cause(&record)],
            status: Status::Firing,
            expires: now + TEST_ALERT_LIFETIME,
        };
        self.send(&message, now).await?;
        if self.receiver.r#type == ReceiverType::Alertmanager {
            return Ok(());
        }
        message.status = Status::Resolved;
        self.send(&message, now).await
    }

    /// `now` is in unix seconds.
    pub(crate) async fn send(&self, message: &Message<'_>, now: u64) -> Result<(), Failure> {
        self.post(message.bodies(&self.receiver, &self.origin), now).await
    }

    pub(crate) async fn post(&self, bodies: Vec<serde_json::Value>, now: u64) -> Result<(), Failure> {
        let receiver = self.receiver.clone();
        let (client, endpoint) = process::blocking::call(move || {
            let endpoint = Endpoint::read(&receiver)?;
            Ok((endpoint.client()?, endpoint))
        })
        .await?;
        for body in bodies {
            let request = client.post(endpoint.url.clone()).headers(endpoint.headers.clone());
            let sent = request.body(body.to_string()).send().await;
            let mut response = sent.map_err(|error| Failure::of_transport(&error))?;
            if !response.status().is_success() {
                let answer = start_of_body(&mut response).await;
                return Err(Failure::of_answer(response.status(), response.headers(), &answer, now));
            }
        }
        Ok(())
    }
}

async fn start_of_body(response: &mut Response) -> Vec<u8> {
    let mut body = Vec::new();
    while body.len() <= ANSWER_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend_from_slice(&chunk);
    }
    body
}

/// The content of a receiver's files. It has secrets, so it is not `Debug`.
pub(crate) struct Endpoint {
    url: Url,
    headers: HeaderMap,
    authorities: Option<Vec<Certificate>>,
    identity: Option<Identity>,
}

impl Endpoint {
    /// Blocks.
    pub(crate) fn read(receiver: &NotificationReceiver) -> Result<Self, Failure> {
        let certificate_and_key = receiver.certificate_file.as_deref().zip(receiver.key_file.as_deref());
        Ok(Self {
            url: read_url(receiver)?,
            headers: read_headers(receiver)?,
            authorities: receiver.ca_file.as_deref().map(read_authorities).transpose()?,
            identity: certificate_and_key
                .map(|(certificate, key)| read_identity(certificate, key))
                .transpose()?,
        })
    }

    /// Messages are rare, so each has a client of its own, with the present certificates. Blocks.
    fn client(&self) -> Result<Client, Failure> {
        let mut builder = Client::builder()
            .user_agent(concat!("vivace/", env!("CARGO_PKG_VERSION")))
            .redirect(Policy::none())
            .timeout(TIMEOUT);
        if let Some(authorities) = self.authorities.clone() {
            builder = builder.tls_certs_only(authorities);
        }
        if let Some(identity) = self.identity.clone() {
            builder = builder.identity(identity);
        }
        let unusable = |_| Failure::of_file("a CA, the client certificate or its key", "cannot be used for TLS");
        builder.build().map_err(unusable)
    }
}

fn read(setting: &str, path: &Path) -> Result<String, Failure> {
    read_secret(path).map_err(|error| {
        let kind = error.downcast_ref().map_or(io::ErrorKind::Other, io::Error::kind);
        match kind {
            io::ErrorKind::NotFound => Failure::of_file(setting, "names no existing file"),
            _ => Failure::of_file(setting, &format!("cannot be read: {kind}")),
        }
    })
}

fn read_url(receiver: &NotificationReceiver) -> Result<Url, Failure> {
    let mut url = Url::parse(read("url_file", &receiver.url_file)?.trim())
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or_else(|| Failure::of_file("url_file", "must hold one URL that begins with https:// or http://"))?;
    if receiver.r#type == ReceiverType::Alertmanager {
        let prefix = url.path().trim_end_matches('/').trim_end_matches(ALERTS_PATH);
        url.set_path(&format!("{prefix}{ALERTS_PATH}"));
    }
    Ok(url)
}

fn read_headers(receiver: &NotificationReceiver) -> Result<HeaderMap, Failure> {
    let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    let mut add = |setting: &str, name: &str, text: &str| {
        let (Ok(name), Ok(mut value)) = (HeaderName::try_from(name), HeaderValue::try_from(text)) else {
            return Err(Failure::of_file(setting, "must hold one line of text"));
        };
        value.set_sensitive(true);
        headers.insert(name, value);
        Ok(())
    };
    for (name, text) in &receiver.headers {
        add(&format!("headers.{name}"), name, text)?;
    }
    for (name, file) in &receiver.header_files {
        let setting = format!("header_files.{name}");
        add(&setting, name, &read(&setting, file)?)?;
    }
    if let Some(file) = &receiver.bearer_file {
        let token = read("bearer_file", file)?;
        add("bearer_file", AUTHORIZATION.as_str(), &format!("Bearer {token}"))?;
    }
    Ok(headers)
}

fn read_authorities(file: &Path) -> Result<Vec<Certificate>, Failure> {
    Certificate::from_pem_bundle(read("ca_file", file)?.as_bytes())
        .ok()
        .filter(|authorities| !authorities.is_empty())
        .ok_or_else(|| Failure::of_file("ca_file", "must hold certificates as PEM"))
}

fn read_identity(certificate: &Path, key: &Path) -> Result<Identity, Failure> {
    let pem = format!(
        "{}\n{}\n",
        read("certificate_file", certificate)?,
        read("key_file", key)?
    );
    Identity::from_pem(pem.as_bytes()).map_err(|_| {
        Failure::of_file(
            "certificate_file and key_file",
            "must hold a certificate and its key as PEM",
        )
    })
}

#[cfg(test)]
mod tests;
