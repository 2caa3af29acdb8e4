//! Lists and deletes the former versions of objects in an S3 bucket with versioning, where a deleted object stays readable.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use serde::Deserialize;
use settings::storage::{StorageSettings, StorageType};
use shard::store::versions::Versions;

use super::uploads::Bucket;

/// `ListVersionsResult`, in which versions and delete markers alternate.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Page {
    is_truncated: bool,
    next_key_marker: Option<String>,
    next_version_id_marker: Option<String>,
    #[serde(rename = "$value")]
    entries: Vec<Entry>,
}

#[derive(Debug, Deserialize)]
enum Entry {
    #[serde(rename_all = "PascalCase")]
    Version {
        key: String,
        version_id: String,
        is_latest: bool,
    },
    #[serde(other)]
    Other,
}

/// `None` for a store other than S3.
///
/// Errors: as for [`super::open`].
pub fn open(storage: &StorageSettings) -> anyhow::Result<Option<Arc<dyn Versions>>> {
    Ok(match storage.r#type {
        StorageType::S3 => Some(Arc::new(Bucket::open(storage, None)?)),
        StorageType::Filesystem | StorageType::GCS | StorageType::Azure => None,
    })
}

impl Versions for Bucket {
    fn former(&self, below: Path) -> BoxStream<'static, object_store::Result<(Path, String)>> {
        let pages = stream::try_unfold(Some((self.clone(), below, None)), |next| async move {
            let Some((bucket, below, after)) = next else {
                return Ok::<_, object_store::Error>(None);
            };
            let page: Page = bucket.page(("versions", "version-id-marker"), &below, after).await?;
            let key = page.next_key_marker.filter(|_| page.is_truncated);
            let next = key.map(|key| {
                (
                    bucket,
                    below,
                    Some((key, page.next_version_id_marker.unwrap_or_default())),
                )
            });
            let former: Vec<object_store::Result<_>> = page.entries.into_iter().filter_map(Entry::former).collect();
            Ok(Some((stream::iter(former), next)))
        });
        pages.try_flatten().boxed()
    }

    fn delete<'a>(&'a self, path: &'a Path, version: &'a str) -> BoxFuture<'a, object_store::Result<()>> {
        let query = vec![("versionId", version.to_owned())];
        Box::pin(async move { self.send(http::Method::DELETE, path, query).await.map(drop) })
    }
}

impl Entry {
    fn former(self) -> Option<object_store::Result<(Path, String)>> {
        match self {
            Self::Version {
                key,
                version_id,
                is_latest: false,
            } => Some(Path::parse(key).map(|path| (path, version_id)).map_err(Into::into)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_between_delete_markers_are_found_and_current_ones_are_not() {
        let entry = |kind: &str, key: &str, is_latest: bool| {
            format!(
                "<{kind}><Key>{key}</Key><VersionId>v</VersionId><IsLatest>{is_latest}</IsLatest><Owner><ID>1</ID></Owner></{kind}>"
            )
        };
        let xml = format!(
            "<ListVersionsResult><Name>b</Name><Prefix/><NextKeyMarker>c</NextKeyMarker><MaxKeys>5</MaxKeys>{}{}{}{}{}\
             <IsTruncated>true</IsTruncated><EncodingType/></ListVersionsResult>",
            entry("DeleteMarker", "a", true),
            entry("Version", "a", false),
            entry("Version", "b", true),
            entry("DeleteMarker", "c", true),
            entry("Version", "c", false),
        );
        let page: Page = quick_xml::de::from_str(&xml).unwrap();
        assert!(page.is_truncated && page.next_key_marker.as_deref() == Some("c"));
        let former = page.entries.into_iter().filter_map(Entry::former);
        assert_eq!(
            former.map(|version| version.unwrap().0.to_string()).collect::<Vec<_>>(),
            ["a", "c"]
        );
    }
}
