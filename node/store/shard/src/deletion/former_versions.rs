//! Deletes the former versions that may hold a tenant's erased traces, in a bucket with versioning, and finds how long a
//! bucket with soft delete keeps such copies.
//!
//! Invariant: only versions of the tenant's incidents and saved work, and of objects with its spans or indexes go, and of those
//! objects only the ones that the catalog has forgotten. So the versions that a rebuild or a repair may need stay.

use catalog::CatalogView;
use futures::{StreamExt as _, TryStreamExt as _};
use model::TenantId;
use object_store::GetOptions;
use object_store::path::Path;

use crate::error::{Error, Result};
use crate::store::{INCIDENTS_FOLDER, Store, object_of};

/// Each may read a whole object.
const VERSIONS_IN_FLIGHT: usize = 2;

#[derive(Debug, PartialEq, Eq)]
enum Owner {
    Tenant,
    /// Only the object's footer tells.
    Shared,
    Other,
}

fn owner_of(key: &str, tenant: &TenantId, view: &CatalogView, id_millis_max: u64) -> Owner {
    let segment = tenant.path_segment();
    let is_replaced = object_of(key).is_some_and(|id| id.0.unix_millis() <= id_millis_max && !view.knows_object(id));
    match key.split('/').collect::<Vec<_>>()[..] {
        [INCIDENTS_FOLDER, name]
            if name.strip_suffix(".json").and_then(|stem| stem.split('=').next()) == Some(&*segment) =>
        {
            Owner::Tenant
        }
        ["catalog", "saved", folder, _] if folder == segment => Owner::Tenant,
        ["l0", _, _] | ["blocks", "tenants=several", _] if is_replaced => Owner::Shared,
        [_, folder, _] if is_replaced && folder.rsplit('=').next() == Some(&*segment) => Owner::Tenant,
        _ => Owner::Other,
    }
}

/// Objects that were named after `id_millis_max` hold no erased trace.
///
/// Errors: a version may be left. A bucket without versioning may refuse the listing. Cancel: the next call continues.
#[boxed::future]
pub async fn delete(store: &Store, view: &CatalogView, tenant: &TenantId, id_millis_max: u64) -> Result<()> {
    let Some(versions) = store.versions() else {
        return Ok(());
    };
    let prefix = store.path("");
    let mut listed = versions
        .former(prefix.clone())
        .map_err(Error::store("list the versions of", &prefix));
    let first = match listed.try_next().await {
        Err(Error::Store {
            source: object_store::Error::NotSupported { .. },
            ..
        }) => return Ok(()),
        Err(_) if !has_versioning(store).await? => return Ok(()),
        first => first?,
    };
    let delete_one = |(path, version): (Path, String)| async move {
        let key = Path::from_iter(path.parts().skip(store.path("").parts().count()));
        let may_hold = match owner_of(key.as_ref(), tenant, view, id_millis_max) {
            Owner::Shared => has_section(store, &path, &version, tenant).await?,
            owner => owner == Owner::Tenant,
        };
        if may_hold {
            let deleted = versions.delete(&path, &version).await;
            deleted.map_err(Error::store("delete a version of", &path))?;
        }
        Ok(())
    };
    // A page goes on from its last version, so that one must still exist.
    let all: Vec<_> = futures::stream::iter(first.map(Ok)).chain(listed).try_collect().await?;
    let all = futures::stream::iter(all).map(Ok);
    all.try_for_each_concurrent(VERSIONS_IN_FLIGHT, delete_one).await
}

/// The time until which the bucket keeps softly deleted objects that may hold the tenant's erased traces; `None` if it lists
/// none. Objects that were deleted after `deleted_by_unix_nanos` hold no erased trace.
///
/// Errors: the listing has failed.
#[boxed::future]
pub async fn soft_deleted_until(
    store: &Store,
    view: &CatalogView,
    tenant: &TenantId,
    deleted_by_unix_nanos: u64,
) -> Result<Option<u64>> {
    let Some(soft_deletes) = store.soft_deletes() else {
        return Ok(None);
    };
    let prefix = store.path("");
    let mut listed = soft_deletes
        .list(prefix.clone())
        .map_err(Error::store("list the softly deleted objects of", &prefix));
    let mut until = None;
    while let Some(object) = listed.try_next().await? {
        let key = Path::from_iter(object.path.parts().skip(prefix.parts().count()));
        // A softly deleted object cannot be read, so one that tenants share may always hold the traces.
        let may_hold = owner_of(key.as_ref(), tenant, view, u64::MAX) != Owner::Other;
        if may_hold && object.deleted_unix_nanos <= deleted_by_unix_nanos {
            until = until.max(Some(object.kept_until_unix_nanos));
        }
    }
    Ok(until)
}

/// Whether the store has given the newest checkpoint a version id, which takes no further right to see.
async fn has_versioning(store: &Store) -> Result<bool> {
    let roots: Vec<_> = store.list("catalog/roots").try_collect().await?;
    let Some((_, newest)) = roots.iter().max_by_key(|(_, meta)| meta.last_modified) else {
        return Ok(false);
    };
    let head = store
        .inner()
        .get_opts(&newest.location, GetOptions::new().with_head(true))
        .await;
    let head = head.map_err(Error::store("read", &newest.location))?;
    Ok(head.meta.version.is_some_and(|version| version != "null"))
}

/// A version without a readable footer may have any tenant's spans.
async fn has_section(store: &Store, path: &Path, version: &str, tenant: &TenantId) -> Result<bool> {
    let options = GetOptions::new().with_version(Some(version));
    let read = async { store.inner().get_opts(path, options).await?.bytes().await };
    let bytes = read.await.map_err(Error::store("read a version of", path))?;
    let sections = block::sections(&path.as_ref().into(), &bytes).ok();
    Ok(sections.is_none_or(|sections| sections.iter().any(|section| section.tenant == *tenant)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::future::BoxFuture;
    use futures::stream::BoxStream;
    use parking_lot::Mutex;

    use super::*;
    use crate::fixture::{Fixture, START, tenant};
    use crate::store::versions::Versions;

    /// Every object of a store without versioning, as if it had been deleted.
    #[derive(Debug)]
    struct Listed(Mutex<Vec<Path>>);

    impl Versions for Listed {
        fn former(&self, _: Path) -> BoxStream<'static, object_store::Result<(Path, String)>> {
            futures::stream::iter(self.0.lock().clone())
                .map(|path| Ok((path, "1".to_owned())))
                .boxed()
        }

        fn delete<'a>(&'a self, path: &'a Path, _: &'a str) -> BoxFuture<'a, object_store::Result<()>> {
            self.0.lock().retain(|listed| listed != path);
            Box::pin(async { Ok(()) })
        }
    }

    #[tokio::test]
    async fn only_versions_that_may_hold_the_tenants_traces_are_deleted() {
        let fixture = Fixture::new();
        let [a, b] = ["a*", "b"].map(tenant);
        let mut flushed = Vec::new();
        for tenants in [&[&a, &b][..], &[&b], &[&a]] {
            let sections = Vec::from_iter(tenants.iter().map(|tenant| (*tenant, &[(1, 1, START)][..])));
            let block = fixture.flush(&sections).await[0];
            let view = fixture.view();
            flushed.push(view.object(view.block(block).unwrap().object).unwrap().path.to_string());
        }
        let view = fixture.view();
        let live = view.only(view.blocks_of(&a).last());
        let [old, new] =
            [START / 1_000_000, u64::from(u32::MAX) << 12].map(|millis| model::BlockId::from_parts(millis, 1));
        let going = [
            flushed[0].clone(),
            Store::merged_key(&a, catalog::ObjectId(old)),
            Store::imported_key(&a, catalog::ObjectId(old)),
            Store::word_index_key(&a, old),
            "incidents/a%2A.json".to_owned(),
            "incidents/a%2A=archive.json".to_owned(),
            "catalog/saved/a%2A/index.json".to_owned(),
        ];
        let staying = [
            flushed[1].clone(),
            flushed[2].clone(),
            Store::merged_key(&b, catalog::ObjectId(old)),
            Store::merged_key(&a, catalog::ObjectId(new)),
            "blocks/a%2A/notes.txt".to_owned(),
            "incidents/b.json".to_owned(),
            "catalog/saved/b/index.json".to_owned(),
            crate::store::POLICIES_KEY.to_owned(),
        ];
        let paths = |keys: &[String]| Vec::from_iter(keys.iter().map(|key| fixture.store.path(key)));
        let listed = Arc::new(Listed(Mutex::new([paths(&going), paths(&staying)].concat())));
        let store = fixture.store.clone().with_versions(Some(listed.clone()));
        delete(&store, &live, &a, new.unix_millis() - 1).await.unwrap();
        assert_eq!(*listed.0.lock(), paths(&staying));
    }
}
