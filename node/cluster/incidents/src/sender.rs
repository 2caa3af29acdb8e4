//! Sends one message to one receiver.
//!
//! The address and the token are read from their files for each message, and redirects are not followed. An error has neither the
//! address nor text from the receiver, which may repeat it.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use model::TenantId;
use object_store_client::read_secret;
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Url};
use settings::NodeSettings;
use settings::incidents::{NotificationReceiver, ReceiverType};

use crate::journal::Status;
use crate::message::Message;
use crate::record::Record;

const TIMEOUT: Duration = Duration::from_secs(10);
const ALERTS_PATH: &str = "/api/v2/alerts";

#[derive(Debug, Clone)]
pub struct Sender {
    pub(crate) receiver: NotificationReceiver,
    external_url: String,
}

impl Sender {
    /// One for each receiver of the settings.
    pub fn all(settings: &NodeSettings) -> Vec<Self> {
        let scheme = if settings.listen.tls.is_some() { "https" } else { "http" };
        let own_url = || format!("{scheme}://localhost:{}", settings.listen.http.port());
        let external_url = settings.incidents.external_url.clone().unwrap_or_else(own_url);
        let sender = |receiver: &NotificationReceiver| Self {
            receiver: receiver.clone(),
            external_url: external_url.clone(),
        };
        settings.incidents.receivers.iter().map(sender).collect()
    }

    pub fn name(&self) -> &str {
        &self.receiver.name
    }

    /// Sends an incident that says that it is a test. `now` is in unix seconds.
    #[boxed::future]
    pub async fn send_test(&self, now: u64) -> anyhow::Result<()> {
        let mut record = Record {
            id: format!("{now}-test"),
            start: now,
            ..Record::default()
        };
        record.cause.service = "vivace-test".to_owned();
        record.cause.message = "this is a test message from vivace notify".to_owned();
        self.send(&Message {
            tenant: &TenantId::single(),
            record: &record,
            status: Status::Firing,
            now,
        })
        .await
    }

    pub(crate) async fn send(&self, message: &Message<'_>) -> anyhow::Result<()> {
        let receiver = self.receiver.clone();
        let request = process::blocking::call(move || request_to(&receiver)).await?;
        let body = message.body(self.receiver.r#type, &self.external_url).to_string();
        let response = request
            .header(CONTENT_TYPE, "application/json")
            .body(body)
            .send()
            .await
            .map_err(|error| {
                anyhow!(match error.is_timeout() {
                    true => "no answer in time",
                    false => "cannot connect: check the address, its certificate and the network policy",
                })
            })?;
        ensure!(response.status().is_success(), "the answer was {}", response.status());
        Ok(())
    }
}

/// Messages are rare, so each has a client of its own, with the present certificates.
fn request_to(receiver: &NotificationReceiver) -> anyhow::Result<RequestBuilder> {
    let url = Url::parse(read_secret(&receiver.url_file)?.trim())
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url = url.with_context(|| {
        format!(
            "{} must hold one URL that begins with https:// or http://",
            receiver.url_file.display()
        )
    })?;
    if receiver.r#type == ReceiverType::Alertmanager {
        let path = format!(
            "{}{ALERTS_PATH}",
            url.path().trim_end_matches('/').trim_end_matches(ALERTS_PATH)
        );
        url.set_path(&path);
    }
    let mut client = Client::builder()
        .user_agent(concat!("vivace/", env!("CARGO_PKG_VERSION")))
        .redirect(Policy::none())
        .timeout(TIMEOUT);
    if let Some(file) = &receiver.ca_file {
        client = client.tls_certs_only(reqwest::Certificate::from_pem_bundle(read_secret(file)?.as_bytes())?);
    }
    let request = client.build()?.post(url);
    Ok(match &receiver.bearer_file {
        Some(file) => request.bearer_auth(read_secret(file)?),
        None => request,
    })
}
