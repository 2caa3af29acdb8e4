//! An S3 client that adapts its writes to the bucket's refusals. A refused write is repeated here.
//!
//! - It sends checksums once the bucket has demanded one, as a default retention of Object Lock does. Not every S3-compatible
//!   store takes them. A multipart upload fails once, and its caller begins another.
//! - It leaves out a kind of condition that the store does not implement. Callers must expect a store to ignore conditions anyway.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use futures::TryFutureExt as _;
use futures::stream::BoxStream;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};

use crate::advice::{demands_checksum, is_not_implemented};

pub(super) struct AdaptiveS3(Arc<Clients>);

struct Clients {
    builder: AmazonS3Builder,
    plain: AmazonS3,
    with_checksums: OnceLock<AmazonS3>,
    lacks_if_none_match: AtomicBool,
    lacks_if_match: AtomicBool,
}

impl AdaptiveS3 {
    pub(super) fn new(builder: AmazonS3Builder) -> Result<Self> {
        let plain = builder.clone().build()?;
        Ok(Self(Arc::new(Clients {
            builder,
            plain,
            with_checksums: OnceLock::new(),
            lacks_if_none_match: AtomicBool::new(false),
            lacks_if_match: AtomicBool::new(false),
        })))
    }
}

impl Clients {
    fn current(&self) -> &AmazonS3 {
        self.with_checksums.get().unwrap_or(&self.plain)
    }

    /// Switches to checksums if the error demands them, and returns whether it does.
    fn switch_on(&self, error: &Error) -> bool {
        let is_demanded = demands_checksum(error);
        if is_demanded
            && self.with_checksums.get().is_none()
            && let Ok(client) = self.builder.clone().with_checksum_algorithm(Checksum::SHA256).build()
            && self.with_checksums.set(client).is_ok()
        {
            tracing::info!("the bucket demands checksums; sending them from now on");
        }
        is_demanded
    }

    async fn put(&self, location: &Path, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        match self.current().put_opts(location, payload.clone(), opts.clone()).await {
            Err(error) if self.switch_on(&error) => self.current().put_opts(location, payload, opts).await,
            result => result,
        }
    }
}

#[async_trait]
impl ObjectStore for AdaptiveS3 {
    async fn put_opts(&self, location: &Path, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        let lacks_condition = match opts.mode {
            PutMode::Overwrite => return self.0.put(location, payload, opts).await,
            PutMode::Create => &self.0.lacks_if_none_match,
            PutMode::Update(_) => &self.0.lacks_if_match,
        };
        if !lacks_condition.load(Ordering::Relaxed) {
            match self.0.put(location, payload.clone(), opts.clone()).await {
                Err(error) if is_not_implemented(&error) => lacks_condition.store(true, Ordering::Relaxed),
                result => return result,
            }
        }
        let mode = PutMode::Overwrite;
        self.0.put(location, payload, PutOptions { mode, ..opts }).await
    }

    async fn put_multipart_opts(&self, location: &Path, opts: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        let parts = self.0.current().put_multipart_opts(location, opts).await?;
        Ok(Box::new(Upload {
            parts,
            store: Self(Arc::clone(&self.0)),
        }))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.0.plain.get_opts(location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.0.plain.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.plain.list(prefix)
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.plain.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.0.plain.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.0.current().copy_opts(from, to, options).await
    }
}

impl fmt::Display for AdaptiveS3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.plain)
    }
}

// The builder may hold keys.
impl fmt::Debug for AdaptiveS3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

#[derive(Debug)]
struct Upload {
    parts: Box<dyn MultipartUpload>,
    store: AdaptiveS3,
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let clients = Arc::clone(&self.store.0);
        Box::pin(self.parts.put_part(data).inspect_err(move |error| {
            clients.switch_on(error);
        }))
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.parts.complete().await
    }

    async fn abort(&mut self) -> Result<()> {
        self.parts.abort().await
    }
}

#[cfg(test)]
mod tests {
    use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
    use object_store::{ClientOptions, ObjectStoreExt as _};

    use super::*;

    /// A bucket that demands checksums, or refuses them.
    #[derive(Debug, Clone)]
    struct Bucket {
        is_locked: bool,
    }

    impl HttpConnector for Bucket {
        fn connect(&self, _: &ClientOptions) -> Result<HttpClient> {
            Ok(HttpClient::new(self.clone()))
        }
    }

    #[async_trait]
    impl HttpService for Bucket {
        async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
            let (status, body) = match request.headers().contains_key("x-amz-checksum-sha256") {
                _ if request.method() == "POST" => (200, "<Result><UploadId>1</UploadId></Result>"),
                false if self.is_locked => (400, "<Code>InvalidRequest</Code><Message>no Content-MD5</Message>"),
                true if !self.is_locked => (400, "<Code>InvalidArgument</Code>"),
                _ => (200, ""),
            };
            let response = http::Response::builder().status(status).header("etag", "1");
            Ok(response.body(body.to_owned().into()).unwrap())
        }
    }

    #[tokio::test]
    async fn checksums_go_only_to_a_bucket_that_demands_them() {
        for is_locked in [false, true] {
            let builder = AmazonS3Builder::new()
                .with_bucket_name("b")
                .with_http_connector(Bucket { is_locked });
            let builder = builder.with_access_key_id("id").with_secret_access_key("key");
            let (store, key) = (AdaptiveS3::new(builder.clone()).unwrap(), Path::from("a"));
            store.put(&key, "x".into()).await.unwrap();
            let store = AdaptiveS3::new(builder).unwrap();
            for is_refused in [is_locked, false] {
                let mut upload = store.put_multipart(&key).await.unwrap();
                assert_eq!(upload.put_part("x".into()).await.is_err(), is_refused);
            }
        }
    }
}
