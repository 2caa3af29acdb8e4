//! The objects below `catalog/saved/TENANT/`: `index.json`, and `ID.otlp.zst` for each archived copy.

use std::collections::BTreeSet;

use backend::api_error::{ApiError, Kind};
use bytes::Bytes;
use futures::TryStreamExt as _;
use model::TenantId;
use percent_encoding::percent_decode_str;
use shard::recovery::backup::sealed_json;
use shard::store::{SAVED_FOLDER, SAVED_INDEX, Store, Tag};

use super::index::{FORMAT, Index};

const COPY_SUFFIX: &str = ".otlp.zst";

#[derive(Debug, Clone)]
pub(crate) struct Files {
    store: Store,
}

/// An index, and the version of its file.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) index: Index,
    file: Option<(Bytes, Tag)>,
}

fn folder(tenant: &TenantId) -> String {
    format!("{SAVED_FOLDER}/{}", tenant.path_segment())
}

fn index_key(tenant: &TenantId) -> String {
    format!("{}/{SAVED_INDEX}", folder(tenant))
}

fn copy_key(tenant: &TenantId, id: &str) -> String {
    format!("{}/{id}{COPY_SUFFIX}", folder(tenant))
}

/// The tenant of one of these objects, and its id if it is a copy; `None` for any other key.
pub(crate) fn parse_key(key: &str) -> Option<(TenantId, Option<&str>)> {
    let (segment, name) = key.strip_prefix(SAVED_FOLDER)?.strip_prefix('/')?.split_once('/')?;
    let tenant = TenantId::new(&percent_decode_str(segment).decode_utf8().ok()?).ok()?;
    let id = name.strip_suffix(COPY_SUFFIX).filter(|id| !id.contains('/'));
    (id.is_some() || name == SAVED_INDEX).then_some((tenant, id))
}

/// The error names keys, so only the log gets it.
fn unavailable(error: shard::Error) -> ApiError {
    tracing::warn!(
        error = search::error::chain(&error),
        "a request for saved work has failed"
    );
    ApiError::new(
        Kind::Unavailable,
        "the bucket with the saved queries and archived traces is unavailable",
    )
}

impl Files {
    pub(crate) fn new(store: Store) -> Self {
        Self { store }
    }

    pub(crate) async fn load(&self, tenant: &TenantId) -> Result<Loaded, ApiError> {
        let key = index_key(tenant);
        let Some(file) = self.store.get_tagged(&key).await.map_err(unavailable)? else {
            return Ok(Loaded::default());
        };
        let index = sealed_json::decode::<Index>(&file.0).filter(|index| index.format == FORMAT);
        let index = index.ok_or_else(|| {
            let message = format!("{key} in the bucket is damaged: an administrator can restore it from a backup");
            ApiError::new(Kind::Internal, message)
        })?;
        Ok(Loaded {
            index,
            file: Some(file),
        })
    }

    /// Errors: the outcome is unknown, or another writer has changed the file since it was loaded.
    pub(crate) async fn replace(&self, tenant: &TenantId, loaded: &Loaded, next: &Index) -> Result<(), ApiError> {
        let key = index_key(tenant);
        if !next.needs_file() {
            return self.store.delete(&key).await.map_err(unavailable);
        }
        let replacing = self
            .store
            .replace(&key, loaded.file.as_ref(), sealed_json::encode(next));
        match replacing.await.map_err(unavailable)? {
            true => Ok(()),
            false => Err(ApiError::new(
                Kind::Unavailable,
                "another change was stored first; try again",
            )),
        }
    }

    /// `None` if the object is missing.
    pub(crate) async fn read_copy(&self, tenant: &TenantId, id: &str) -> Result<Option<Bytes>, ApiError> {
        self.store
            .get_optional(&copy_key(tenant, id))
            .await
            .map_err(unavailable)
    }

    pub(crate) async fn write_copy(&self, tenant: &TenantId, id: &str, object: Bytes) -> Result<(), ApiError> {
        let uploaded = self.store.upload(&copy_key(tenant, id), object).await;
        uploaded.map(drop).map_err(unavailable)
    }

    /// Deletes the copies that `index` does not name. No copy of the tenant may be uploaded meanwhile.
    pub(crate) async fn delete_unnamed(&self, tenant: &TenantId, index: &Index) -> Result<(), ApiError> {
        let named = BTreeSet::from_iter(index.traces.iter().map(|trace| trace.id.as_str()));
        for key in self.keys(&folder(tenant)).await? {
            if matches!(parse_key(&key), Some((_, Some(id))) if !named.contains(id)) {
                self.store.delete(&key).await.map_err(unavailable)?;
            }
        }
        Ok(())
    }

    pub(crate) async fn tenants(&self) -> Result<BTreeSet<TenantId>, ApiError> {
        let keys = self.keys(SAVED_FOLDER).await?;
        Ok(keys.iter().filter_map(|key| Some(parse_key(key)?.0)).collect())
    }

    async fn keys(&self, folder: &str) -> Result<Vec<String>, ApiError> {
        let listed = self.store.list_unconfirmed(folder).map_ok(|(key, _)| key);
        listed.try_collect().await.map_err(unavailable)
    }
}
