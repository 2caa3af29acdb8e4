//! Temporary keys of an AWS role, from `AssumeRole` of STS. [`object_store`] assumes a role only with a web identity.
//!
//! The request is signed with the keys or the identity that the bucket's settings give. Keys are never logged.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpConnector as _, HttpRequestBody, ReqwestConnector};
use object_store::{CredentialProvider, Error, Result};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use settings::backup::RoleSettings;
use settings::storage::StorageSettings;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::clouds::{self, Environment};
use super::missing;

/// The longest session of a role that another role assumes.
const SESSION: Duration = Duration::from_secs(3_600);
const RENEWAL: Duration = Duration::from_secs(SESSION.as_secs() / 2);
const DEFAULT_REGION: &str = "us-east-1";

pub(super) struct AssumedRole {
    own: AwsCredentialProvider,
    client: HttpClient,
    endpoint: String,
    region: String,
    /// The request's body.
    form: String,
    session: Mutex<Option<Session>>,
}

struct Session {
    keys: Arc<AwsCredential>,
    begun: Instant,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    assume_role_result: Assumed,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Assumed {
    credentials: Keys,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Keys {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
}

pub(super) fn apply(builder: AmazonS3Builder, role: Option<&AwsCredentialProvider>) -> AmazonS3Builder {
    match role {
        Some(role) => builder.with_credentials(Arc::clone(role)),
        None => builder,
    }
}

fn failed(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic {
        store: "STS",
        source: source.into(),
    }
}

impl AssumedRole {
    /// STS is at its address for the bucket's region, or at `AWS_ENDPOINT_URL_STS`.
    pub(super) fn provider(
        role: &RoleSettings,
        storage: &StorageSettings,
        environment: &Environment,
    ) -> anyhow::Result<AwsCredentialProvider> {
        let s3 = storage.s3.as_ref().ok_or_else(|| missing("s3"))?;
        let builder = clouds::s3_builder(storage, s3, environment)?;
        let region = builder.get_config_value(&AmazonS3ConfigKey::Region);
        let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        let endpoint = builder.get_config_value(&AmazonS3ConfigKey::StsEndpoint);
        let endpoint = endpoint.unwrap_or_else(|| format!("https://sts.{region}.amazonaws.com"));
        let encoded = |value| utf8_percent_encode(value, NON_ALPHANUMERIC);
        let mut form = format!(
            "Action=AssumeRole&Version=2011-06-15&RoleSessionName=vivace-backup&DurationSeconds={}&RoleArn={}",
            SESSION.as_secs(),
            encoded(&role.arn)
        );
        form.extend(role.external_id.iter().map(|id| format!("&ExternalId={}", encoded(id))));
        Ok(Arc::new(Self {
            own: Arc::clone(builder.build()?.credentials()),
            client: ReqwestConnector::default().connect(&clouds::client(storage, endpoint.starts_with("http://"))?)?,
            endpoint,
            region,
            form,
            session: Mutex::default(),
        }))
    }

    async fn assume(&self) -> Result<AwsCredential> {
        let request = http::Request::post(&self.endpoint).header("content-type", "application/x-www-form-urlencoded");
        let mut request = request.body(HttpRequestBody::from(self.form.clone())).map_err(failed)?;
        let own = self.own.get_credential().await?;
        AwsAuthorizer::new(&own, "sts", &self.region).try_authorize(&mut request, None)?;
        let response = self.client.execute(request).await.map_err(failed)?;
        let status = response.status();
        let body = response.into_body().bytes().await.map_err(failed)?;
        if !status.is_success() {
            let answer = String::from_utf8_lossy(&body);
            return Err(failed(format!(
                "backup.role cannot be assumed; its trust policy must name this identity and external id ({status}: {answer})"
            )));
        }
        // The parser's error could quote a key.
        let response: Response = quick_xml::de::from_reader(&body[..]).map_err(|_| failed("the answer has no keys"))?;
        let keys = response.assume_role_result.credentials;
        Ok(AwsCredential {
            key_id: keys.access_key_id,
            secret_key: keys.secret_access_key,
            token: Some(keys.session_token),
        })
    }
}

#[async_trait]
impl CredentialProvider for AssumedRole {
    type Credential = AwsCredential;

    /// If a renewal fails, the former keys are used until they expire.
    async fn get_credential(&self) -> Result<Arc<AwsCredential>> {
        let mut session = self.session.lock().await;
        let younger_than = |age, session: &Option<Session>| {
            let session = session.as_ref().filter(|session| session.begun.elapsed() < age)?;
            Some(Arc::clone(&session.keys))
        };
        if let Some(keys) = younger_than(RENEWAL, &session) {
            return Ok(keys);
        }
        let begun = Instant::now();
        match self.assume().await {
            Ok(keys) => {
                let keys = Arc::new(keys);
                Ok(Arc::clone(&session.insert(Session { keys, begun }).keys))
            }
            Err(error) => younger_than(SESSION, &session).ok_or(error),
        }
    }
}

impl fmt::Debug for AssumedRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AssumedRole").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const KEYS: &str = "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>temporary</AccessKeyId>\
        <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken></Credentials></AssumeRoleResult></AssumeRoleResponse>";

    #[tokio::test]
    async fn a_role_is_assumed_once_with_the_own_keys_and_a_refusal_names_the_trust_policy() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let server = tokio::spawn(async move {
            let mut request = Vec::new();
            for (status, body) in [("403 Forbidden", "<Code>AccessDenied</Code>"), ("200 OK", KEYS)] {
                let (mut stream, _) = listener.accept().await.unwrap();
                request.clear();
                while !request.ends_with(b"&ExternalId=a%26b") {
                    assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
                }
                let length = body.len();
                let response =
                    format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}");
                stream.write_all(response.as_bytes()).await.unwrap();
            }
            String::from_utf8(request).unwrap()
        });
        let text = "backup: {storage: {type: S3, s3: {bucket: b, region: eu-north-1}}, role: {arn: 'arn:r', external_id: a&b}}";
        let backup = settings::parse(text).unwrap().backup.unwrap();
        let environment = [
            ("AWS_ACCESS_KEY_ID", "own"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_ENDPOINT_URL_STS", &endpoint),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let role = AssumedRole::provider(backup.role.as_ref().unwrap(), &backup.storage, &environment).unwrap();

        let refusal = role.get_credential().await.unwrap_err().to_string();
        assert!(refusal.contains("trust policy"), "{refusal}");
        assert_eq!(role.get_credential().await.unwrap().key_id, "temporary");
        let request = server.await.unwrap();
        assert!(
            request.contains("Credential=own/") && request.contains("/eu-north-1/sts/"),
            "{request}"
        );
        assert_eq!(role.get_credential().await.unwrap().token.as_deref(), Some("t"));
    }
}
