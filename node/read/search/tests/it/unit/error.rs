//! Tests of `vivace_search::error`.

use block::{RangeReader as _, StoreReader};
use object_store::local::LocalFileSystem;
use std::sync::Arc;
use vivace_search::error::chain;

/// Reads a missing and a truncated file from a local folder.
#[tokio::test]
async fn errors_name_the_key_and_no_local_path() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("blocks")).unwrap();
    std::fs::write(folder.path().join("blocks/short"), b"abc").unwrap();
    let reader = StoreReader::new(Arc::new(LocalFileSystem::new_with_prefix(folder.path()).unwrap()));
    for (key, expected) in [
        (
            "blocks/gone",
            "block: block blocks/gone: reading bytes 10..20: No such file or directory (os error 2)",
        ),
        (
            "blocks/short",
            "block: block blocks/short: end of object at byte 3 is corrupt",
        ),
    ] {
        let error = reader
            .read(&Arc::from(key), std::slice::from_ref(&(10..20)))
            .await
            .unwrap_err();
        assert_eq!(chain(&shard::Error::from(error)), expected);
    }
}
