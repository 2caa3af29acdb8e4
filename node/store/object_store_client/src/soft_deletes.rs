//! Lists the softly deleted objects of a bucket at Google or a container at Azure, with the time until which each is kept.
//!
//! Both listings need only the right to list objects. The policy of the bucket would need another right, and would not tell how
//! long the objects stay that were deleted under an earlier policy.

use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use http::StatusCode;
use jiff::fmt::rfc2822::DateTimeParser;
use jiff::{SignedDuration, Timestamp};
use object_store::azure::{AzureAuthorizer, AzureConfigKey, AzureCredentialProvider};
use object_store::client::{HttpClient, HttpConnector as _, HttpRequest, HttpRequestBody, ReqwestConnector};
use object_store::gcp::GcpCredentialProvider;
use object_store::path::Path;
use object_store::{Error, Result};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use settings::storage::{StorageSettings, StorageType};
use shard::store::versions::{SoftDeleted, SoftDeletes};

use super::{clouds, missing};

const GOOGLE_URL: &str = "https://storage.googleapis.com";
const DAY_SECONDS: i64 = 24 * 3_600;

#[derive(Debug, Clone)]
struct Lister {
    client: HttpClient,
    /// The URL of the listing, with the part of its query that all pages share.
    url: String,
    cloud: Cloud,
}

#[derive(Debug, Clone)]
enum Cloud {
    Google(GcpCredentialProvider),
    Azure {
        credentials: AzureCredentialProvider,
        account: String,
    },
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Page {
    objects: Vec<SoftDeleted>,
    /// The token of the next page.
    next: Option<String>,
}

/// `None` for a store without soft delete. Sends no request.
///
/// Errors: as for [`super::open`].
pub fn open(storage: &StorageSettings) -> anyhow::Result<Option<Arc<dyn SoftDeletes>>> {
    let (url, cloud) = match storage.r#type {
        StorageType::Filesystem | StorageType::S3 => return Ok(None),
        StorageType::GCS => {
            let section = storage.gcs.as_ref().ok_or_else(|| missing("gcs"))?;
            let (bucket, server) = clouds::gcs_with_url(storage, section, &clouds::environment())?;
            let server = server.as_deref().unwrap_or(GOOGLE_URL).trim_end_matches('/');
            let url = format!("{server}/storage/v1/b/{}/o?softDeleted=true", section.bucket);
            (url, Cloud::Google(Arc::clone(bucket.credentials())))
        }
        StorageType::Azure => {
            let section = storage.azure.as_ref().ok_or_else(|| missing("azure"))?;
            let builder = clouds::azure_builder(storage, section)?;
            let is_set = |key| builder.get_config_value(&key).is_some_and(|value| value != "false");
            // With these variables the client chooses a server of its own.
            if is_set(AzureConfigKey::UseEmulator) || is_set(AzureConfigKey::UseFabricEndpoint) {
                return Ok(None);
            }
            let account = section.account.clone();
            let server = builder.get_config_value(&AzureConfigKey::Endpoint);
            let server = server.unwrap_or_else(|| format!("https://{account}.blob.core.windows.net"));
            let (server, container) = (server.trim_end_matches('/'), &section.container);
            let url = format!("{server}/{container}?restype=container&comp=list&include=deleted");
            let credentials = Arc::clone(builder.build()?.credentials());
            (url, Cloud::Azure { credentials, account })
        }
    };
    // The store's own client has checked that plain HTTP is allowed.
    let client = ReqwestConnector::default().connect(&clouds::client(storage, url.starts_with("http://"))?)?;
    Ok(Some(Arc::new(Lister { client, url, cloud })))
}

impl SoftDeletes for Lister {
    fn list(&self, below: Path) -> BoxStream<'static, Result<SoftDeleted>> {
        let pages = stream::try_unfold(Some((self.clone(), below, None::<String>)), |next| async move {
            let Some((lister, below, token)) = next else {
                return Ok::<_, Error>(None);
            };
            let page = lister.page(&below, token.as_deref()).await?;
            let next = page.next.map(|token| (lister, below, Some(token)));
            Ok(Some((stream::iter(page.objects).map(Ok::<_, Error>), next)))
        });
        pages.try_flatten().boxed()
    }
}

impl Lister {
    async fn page(&self, below: &Path, token: Option<&str>) -> Result<Page> {
        let response = self
            .client
            .execute(self.request(below, token).await?)
            .await
            .map_err(failed)?;
        let status = response.status();
        let body = response.into_body().bytes().await.map_err(failed)?;
        match status {
            _ if status.is_success() => match self.cloud {
                Cloud::Google(_) => google_page(&body),
                Cloud::Azure { .. } => azure_page(&body, Timestamp::now()),
            },
            // Google answers 400 for a bucket without soft delete, and an emulator may lack the route.
            StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED if token.is_none() => {
                Ok(Page::default())
            }
            StatusCode::FORBIDDEN if token.is_none() => {
                tracing::warn!(
                    "the bucket refuses to list softly deleted objects, so an erasure does not wait for them"
                );
                Ok(Page::default())
            }
            _ => Err(failed(format!("the listing was answered with {status}"))),
        }
    }

    async fn request(&self, below: &Path, token: Option<&str>) -> Result<HttpRequest> {
        let token_name = match self.cloud {
            Cloud::Google(_) => "pageToken",
            Cloud::Azure { .. } => "marker",
        };
        let prefix = (!below.as_ref().is_empty()).then(|| format!("{below}/"));
        let parameters = [("prefix", prefix.as_deref()), (token_name, token)].into_iter();
        let parameters = parameters
            .filter_map(|(name, value)| Some(format!("&{name}={}", utf8_percent_encode(value?, NON_ALPHANUMERIC))));
        let mut request = http::Request::get(format!("{}{}", self.url, String::from_iter(parameters)))
            .body(HttpRequestBody::empty())
            .map_err(failed)?;
        match &self.cloud {
            Cloud::Google(credentials) => {
                let bearer = format!("Bearer {}", credentials.get_credential().await?.bearer);
                let mut bearer = http::HeaderValue::try_from(bearer).map_err(failed)?;
                bearer.set_sensitive(true);
                request.headers_mut().insert(http::header::AUTHORIZATION, bearer);
            }
            Cloud::Azure { credentials, account } => {
                let credential = credentials.get_credential().await?;
                AzureAuthorizer::new(&credential, account).try_authorize(&mut request)?;
            }
        }
        Ok(request)
    }
}

fn failed(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic {
        store: "soft delete",
        source: source.into(),
    }
}

/// `None` for a name that no node can have written.
fn soft_deleted(name: &str, deleted: Timestamp, kept_until: Timestamp) -> Option<SoftDeleted> {
    Some(SoftDeleted {
        path: Path::parse(name).ok()?,
        deleted_unix_nanos: u64::try_from(deleted.as_nanosecond()).unwrap_or(0),
        kept_until_unix_nanos: u64::try_from(kept_until.as_nanosecond()).unwrap_or(u64::MAX),
    })
}

/// Reads a response of `objects.list`. An emulator that ignores the parameter lists live objects, which lack both times.
fn google_page(body: &[u8]) -> Result<Page> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Objects {
        items: Option<Vec<Object>>,
        next_page_token: Option<String>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Object {
        name: String,
        soft_delete_time: Option<Timestamp>,
        hard_delete_time: Option<Timestamp>,
    }
    let listed: Objects = serde_json::from_slice(body).map_err(failed)?;
    let objects = listed.items.into_iter().flatten();
    let objects = objects.filter_map(|one| soft_deleted(&one.name, one.soft_delete_time?, one.hard_delete_time?));
    Ok(Page {
        objects: objects.collect(),
        next: listed.next_page_token.filter(|token| !token.is_empty()),
    })
}

/// Reads a response of `List Blobs`, which has the live blobs too.
fn azure_page(body: &[u8], now: Timestamp) -> Result<Page> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct EnumerationResults {
        blobs: Blobs,
        next_marker: Option<String>,
    }
    #[derive(Deserialize)]
    struct Blobs {
        #[serde(default, rename = "Blob")]
        blobs: Vec<Blob>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Blob {
        name: String,
        properties: Properties,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Properties {
        deleted_time: Option<String>,
        remaining_retention_days: Option<u16>,
    }
    let listed: EnumerationResults = quick_xml::de::from_reader(body).map_err(failed)?;
    let mut objects = Vec::new();
    for Blob { name, properties } in listed.blobs.blobs {
        let Some(deleted) = properties.deleted_time else {
            continue;
        };
        let deleted = DateTimeParser::new().parse_timestamp(&deleted).map_err(failed)?;
        // A blob is kept for whole days from its deletion, and the remaining days are rounded down.
        let begun_days = now.duration_since(deleted).as_secs().max(0) / DAY_SECONDS + 1;
        let days = begun_days + i64::from(properties.remaining_retention_days.unwrap_or(0));
        let kept_until = deleted.checked_add(SignedDuration::from_secs(days * DAY_SECONDS));
        objects.extend(soft_deleted(&name, deleted, kept_until.map_err(failed)?));
    }
    Ok(Page {
        objects,
        next: listed.next_marker.filter(|marker| !marker.is_empty()),
    })
}

#[cfg(test)]
mod tests;
