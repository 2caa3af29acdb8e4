//! Lists incomplete multipart uploads in stores that do not clean them up themselves.
//!
//! | store | left by a crash | removed by |
//! |---|---|---|
//! | S3 | parts, which no listing shows | the collector, through [`Bucket`]; or a lifecycle rule |
//! | a folder | files whose names end in `#` and a number | the collector, through [`Folder`] |
//! | Google | parts, as in S3 | a lifecycle rule |
//! | Azure | blocks that belong to no blob | Azure, after a week |

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::BoxFuture;
use object_store::aws::{AmazonS3, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpConnector as _, HttpRequestBody, ReqwestConnector};
use object_store::multipart::MultipartStore as _;
use object_store::path::Path as ObjectPath;
use object_store::signer::{SignedUrlOptions, Signer as _};
use object_store::{Error, Result};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use settings::NodeSettings;
use settings::storage::{StorageSettings, StorageType};
use shard::store::incomplete_uploads::{IncompleteUpload, UNFINISHED_MAX, Uploads};

use super::{clouds, folder, missing, role};

/// Validity of the signed URL for one page of a listing.
const SIGNED_URL_VALIDITY: Duration = Duration::from_secs(300);
const ERROR_BYTES_MAX: usize = 2_000;

/// The lister of unfinished uploads; `None` for stores that have none.
///
/// Errors: as for [`super::open`].
pub fn unfinished(settings: &NodeSettings) -> anyhow::Result<Option<Arc<dyn Uploads>>> {
    unfinished_as(settings, None)
}

/// [`unfinished`] with the credentials of an assumed `role`.
pub(super) fn unfinished_as(
    settings: &NodeSettings,
    role: Option<&AwsCredentialProvider>,
) -> anyhow::Result<Option<Arc<dyn Uploads>>> {
    let storage = &settings.storage;
    Ok(match storage.r#type {
        StorageType::Filesystem => Some(Arc::new(Folder(folder(settings)))),
        StorageType::S3 => Some(Arc::new(Bucket::open(storage, role)?)),
        StorageType::GCS | StorageType::Azure => None,
    })
}

/// An S3 bucket. [`object_store`] can sign the listing request and abort uploads, but cannot list them.
#[derive(Debug, Clone)]
pub(super) struct Bucket {
    bucket: AmazonS3,
    client: HttpClient,
}

/// `ListMultipartUploadsResult`, of which there may be many pages.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Page {
    is_truncated: bool,
    next_key_marker: Option<String>,
    next_upload_id_marker: Option<String>,
    #[serde(rename = "Upload")]
    uploads: Vec<Upload>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Upload {
    key: String,
    upload_id: String,
    initiated: jiff::Timestamp,
}

fn failed(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic {
        store: "S3",
        source: source.into(),
    }
}

impl Bucket {
    pub(super) fn open(storage: &StorageSettings, role: Option<&AwsCredentialProvider>) -> anyhow::Result<Self> {
        let section = storage.s3.as_ref().ok_or_else(|| missing("s3"))?;
        Ok(Self {
            bucket: role::apply(clouds::s3_builder(storage, section, &clouds::environment())?, role).build()?,
            client: ReqwestConnector::default().connect(&clouds::client(storage, section.allow_http)?)?,
        })
    }

    /// One page of the listing of `uploads` or `versions`. `after` has a key and the value of `marker`.
    pub(super) async fn page<T: DeserializeOwned>(
        &self,
        (listing, marker): (&str, &str),
        below: &ObjectPath,
        after: Option<(String, String)>,
    ) -> Result<T> {
        let mut query = vec![(listing, String::new())];
        if !below.as_ref().is_empty() {
            query.push(("prefix", format!("{below}/")));
        }
        if let Some((key, id)) = after {
            query.extend([("key-marker", key), (marker, id)]);
        }
        let body = self.send(http::Method::GET, &ObjectPath::default(), query).await?;
        quick_xml::de::from_reader(&body[..]).map_err(failed)
    }

    /// Sends a request without a body, and returns that of the response.
    pub(super) async fn send(
        &self,
        method: http::Method,
        path: &ObjectPath,
        query: Vec<(&str, String)>,
    ) -> Result<Vec<u8>> {
        let options = SignedUrlOptions::new().with_query(query);
        let url = self
            .bucket
            .signed_url_opts(method.clone(), path, SIGNED_URL_VALIDITY, &options)
            .await?;
        let request = http::Request::builder()
            .method(method)
            .uri(url.as_str())
            .body(HttpRequestBody::empty());
        let response = self.client.execute(request.map_err(failed)?).await.map_err(failed)?;
        let status = response.status();
        let body = response.into_body().bytes().await.map_err(failed)?;
        let source = format!(
            "{status}: {}",
            String::from_utf8_lossy(&body[..body.len().min(ERROR_BYTES_MAX)])
        );
        match status {
            http::StatusCode::NOT_IMPLEMENTED => Err(Error::NotSupported { source: source.into() }),
            _ if status.is_success() => Ok(body.into()),
            _ => Err(failed(source)),
        }
    }
}

impl Uploads for Bucket {
    fn unfinished<'a>(&'a self, below: &'a ObjectPath) -> BoxFuture<'a, Result<Vec<IncompleteUpload>>> {
        Box::pin(async move {
            let (mut found, mut after) = (Vec::new(), None);
            loop {
                let page: Page = self.page(("uploads", "upload-id-marker"), below, after.take()).await?;
                for upload in page.uploads {
                    found.push(IncompleteUpload {
                        path: ObjectPath::parse(upload.key)?,
                        id: upload.upload_id,
                        begun_unix_nanos: u64::try_from(upload.initiated.as_nanosecond()).unwrap_or(0),
                    });
                }
                match page.next_key_marker {
                    Some(key) if page.is_truncated && found.len() < UNFINISHED_MAX => {
                        after = Some((key, page.next_upload_id_marker.unwrap_or_default()));
                    }
                    _ => return Ok(found),
                }
            }
        })
    }

    fn abort_upload<'a>(&'a self, upload: &'a IncompleteUpload) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match self.bucket.abort_multipart(&upload.path, &upload.id).await {
                Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(error),
            }
        })
    }
}

/// A local directory: [`object_store`] writes `NAME#1` and renames it, and its listings omit such files.
#[derive(Debug)]
struct Folder(PathBuf);

impl Uploads for Folder {
    fn unfinished<'a>(&'a self, below: &'a ObjectPath) -> BoxFuture<'a, Result<Vec<IncompleteUpload>>> {
        let root = self.0.clone();
        let below = below.clone();
        Box::pin(async move {
            let find = move || {
                let mut found = Vec::new();
                let start = below.parts().fold(root.clone(), |path, part| path.join(part.as_ref()));
                find_unfinished(&root, &start, &mut found).map(|()| found)
            };
            let found = tokio::task::spawn_blocking(find).await.map_err(failed)?;
            found.map_err(failed)
        })
    }

    fn abort_upload<'a>(&'a self, upload: &'a IncompleteUpload) -> BoxFuture<'a, Result<()>> {
        let file = self.0.join(&upload.id);
        Box::pin(async move {
            match tokio::fs::remove_file(file).await {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(failed(error)),
                _ => Ok(()),
            }
        })
    }
}

fn find_unfinished(root: &Path, folder: &Path, found: &mut Vec<IncompleteUpload>) -> std::io::Result<()> {
    let entries = match std::fs::read_dir(folder) {
        // Nothing was stored yet, or the directory was removed when it became empty.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            find_unfinished(root, &path, found)?;
            continue;
        }
        let Some(unfinished) = path.strip_prefix(root).ok().and_then(Path::to_str) else {
            continue;
        };
        let Some((object, number)) = unfinished.rsplit_once('#') else {
            continue;
        };
        let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
        let Some(path) = ObjectPath::parse(object).ok().filter(|_| is_number) else {
            continue;
        };
        if found.len() == UNFINISHED_MAX {
            return Ok(());
        }
        // The time of the last write stands in for the start of the upload, and is never earlier.
        let written = match entry.metadata() {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            metadata => metadata?.modified()?,
        };
        let age = written.duration_since(UNIX_EPOCH).unwrap_or_default();
        found.push(IncompleteUpload {
            path,
            id: unfinished.to_owned(),
            begun_unix_nanos: u64::try_from(age.as_nanos()).unwrap_or(u64::MAX),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    //! Tests of listing incomplete uploads, in a directory and on a mock S3 server.

    use object_store::{ObjectStoreExt as _, PutPayload};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn an_incomplete_upload_in_a_directory_is_listed_and_removed() {
        let folder = tempfile::tempdir().unwrap();
        let mut settings = settings::parse("storage: {prefix: a/b}").unwrap();
        settings.node.data_dir = folder.path().to_owned();
        let uploads = unfinished(&settings).unwrap().unwrap();
        let prefix = crate::prefix(&settings);
        assert!(uploads.unfinished(&prefix).await.unwrap().is_empty());
        let store = crate::open(&settings).unwrap();
        let key = ObjectPath::from("a/b/blocks/t%2Ax/1.parquet");
        store.put(&key, PutPayload::from("whole")).await.unwrap();
        let path = ObjectPath::from("a/b/blocks/t%2Ax/2.parquet");
        let mut upload = store.put_multipart(&path).await.unwrap();
        upload.put_part(PutPayload::from("part")).await.unwrap();
        // Simulates a crash: the upload is neither completed nor aborted.
        std::mem::forget(upload);
        let found = uploads.unfinished(&prefix).await.unwrap();
        assert_eq!(found.iter().map(|found| &found.path).collect::<Vec<_>>(), [&path]);
        assert!(found[0].begun_unix_nanos > 1_700_000_000_000_000_000);
        uploads.abort_upload(&found[0]).await.unwrap();
        uploads.abort_upload(&found[0]).await.unwrap();
        assert!(uploads.unfinished(&prefix).await.unwrap().is_empty());
        assert!(store.get(&key).await.is_ok());
    }

    #[tokio::test]
    async fn all_pages_of_a_buckets_listing_are_read() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let page = |number: u32, more: &str| {
            format!(
                "<?xml version=\"1.0\"?><ListMultipartUploadsResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
                 <Bucket>b</Bucket><KeyMarker></KeyMarker>{more}<Upload><Key>p/blocks/t%2Ax/{number}</Key>\
                 <UploadId>id&amp;{number}</UploadId><StorageClass>STANDARD</StorageClass>\
                 <Initiated>2026-01-0{number}T00:00:00.000Z</Initiated></Upload></ListMultipartUploadsResult>"
            )
        };
        let more = "<IsTruncated>true</IsTruncated><NextKeyMarker>k/1</NextKeyMarker>\
                    <NextUploadIdMarker>id&amp;1</NextUploadIdMarker>";
        let responses = [page(1, more), page(2, "<IsTruncated>false</IsTruncated>")];
        let server = tokio::spawn(async move {
            let mut request_lines = Vec::new();
            for body in responses {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
                }
                let head = format!(
                    "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
                    body.len()
                );
                stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
                let request = String::from_utf8(request).unwrap();
                request_lines.push(request.lines().next().unwrap().to_owned());
            }
            request_lines
        });
        let folder = tempfile::tempdir().unwrap();
        let key = folder.path().join("key");
        std::fs::write(&key, "k").unwrap();
        let text = format!(
            "storage: {{type: S3, s3: {{bucket: b, endpoint: '{endpoint}', allow_http: true, access_key_id_file: '{0}', \
             secret_access_key_file: '{0}'}}}}",
            key.display()
        );
        let uploads = unfinished(&settings::parse(&text).unwrap()).unwrap().unwrap();
        let found = uploads.unfinished(&ObjectPath::from("p")).await.unwrap();
        let found: Vec<_> = found
            .iter()
            .map(|found| (found.path.as_ref(), found.id.as_str()))
            .collect();
        assert_eq!(found, [("p/blocks/t%2Ax/1", "id&1"), ("p/blocks/t%2Ax/2", "id&2")]);
        let request_lines = server.await.unwrap();
        assert!(
            request_lines[0].starts_with("GET /b/?") && request_lines[0].contains("uploads=&prefix=p%2F"),
            "{}",
            request_lines[0]
        );
        assert!(
            request_lines[1].contains("key-marker=k%2F1&upload-id-marker=id%261"),
            "{}",
            request_lines[1]
        );
    }
}
