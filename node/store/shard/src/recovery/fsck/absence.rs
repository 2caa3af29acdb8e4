//! Verifies an erasure: proves that some byte strings occur nowhere in the object store, without trusting the catalog,
//! indexes or queries.
//!
//! A node compresses only with zstd, and stores strings contiguously. So the search needs no knowledge of formats: it
//! scans the raw bytes, and decompresses wherever a zstd frame seems to begin.
//!
//! A word index has only hashes. It holds a secret if it has all its words for one row group, unless the object with that row
//! group is there and lacks the secret: then the words are those of other values.

use std::collections::BTreeSet;

use catalog::{ObjectId, WORD_INDEX_PREFIX};
use futures::TryStreamExt as _;
use memchr::memmem;
use object_store::GetOptions;
use object_store::path::Path;
use zstd::stream::raw::{Decoder, Operation as _};

use super::absent_words::Version;
use crate::error::{Error, Result};
use crate::store::Store;

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Reads every object below the prefix. Returns the number of objects, and the keys of those that contain any of
/// `secrets`.
///
/// A merge may replace an object before it is read, under a key that the listing has passed. So the prefix is listed
/// again, until a further listing has no new object that vanishes.
#[boxed::future]
pub async fn objects_holding(store: &Store, secrets: &[&[u8]]) -> Result<(u64, Vec<String>)> {
    let (mut seen, mut objects, mut holding) = (BTreeSet::new(), 0, Vec::new());
    let (mut lists_again, mut clean, mut indexes) = (true, BTreeSet::new(), Vec::new());
    for listing in 0.. {
        if !std::mem::replace(&mut lists_again, listing == 0) {
            break;
        }
        let mut listed = store.list_unconfirmed("");
        while let Some((key, meta)) = listed.try_next().await? {
            if !seen.insert(key.clone()) {
                continue;
            }
            let found = search(store, &meta.location, None, secrets).await?;
            objects += u64::from(found.is_some());
            match found {
                None => lists_again = true,
                Some(Found::Bytes) => holding.push(key),
                Some(Found::WordsOf(holders)) => indexes.push((key, holders)),
                Some(Found::Nothing) => clean.extend(Store::object_of_key(&key)),
            }
        }
    }
    indexes.retain(|(_, holders)| !holders.is_subset(&clean));
    holding.extend(indexes.into_iter().map(|(key, _)| key));
    Ok((objects, holding))
}

#[derive(PartialEq, Eq)]
enum Found {
    Nothing,
    Bytes,
    /// A word index has the words of a secret for these objects.
    WordsOf(BTreeSet<ObjectId>),
}

/// Whether an object, or a former version of it, contains any of `secrets`; `None` if it does not exist.
#[boxed::future]
pub async fn object_holds(
    store: &Store,
    path: &Path,
    version: Option<String>,
    secrets: &[&[u8]],
) -> Result<Option<bool>> {
    let found = search(store, path, version, secrets).await?;
    Ok(found.map(|found| found != Found::Nothing))
}

async fn search(store: &Store, path: &Path, version: Option<String>, secrets: &[&[u8]]) -> Result<Option<Found>> {
    let read = async {
        let (mut search, options) = (
            SecretSearch::new(secrets),
            GetOptions::new().with_version(version.clone()),
        );
        let (mut parts, mut bytes) = (store.inner().get_opts(path, options).await?.into_stream(), 0);
        while let Some(part) = parts.try_next().await? {
            bytes += part.len() as u64;
            if search.finds_in_next(&part) {
                return Ok((Found::Bytes, bytes));
            }
        }
        Ok((Found::Nothing, bytes))
    };
    let is_word_index =
        path.as_ref().starts_with(store.path(WORD_INDEX_PREFIX).as_ref()) && path.extension() == Some("index");
    match read.await {
        Ok((Found::Nothing, bytes)) if is_word_index => {
            let (store, path) = (std::sync::Arc::clone(store.inner()), path.clone());
            let holders = Version { store, path, version }.holders(bytes, secrets).await?;
            Ok(holders.map(|holders| {
                if holders.is_empty() {
                    Found::Nothing
                } else {
                    Found::WordsOf(holders)
                }
            }))
        }
        Ok((found, _)) => Ok(Some(found)),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(source) => Err(Error::store("read", path)(source)),
    }
}

/// Searches one stream of bytes, piece by piece.
pub struct SecretSearch<'a> {
    secrets: &'a [&'a [u8]],
    /// The last bytes of the stream so far.
    window: Vec<u8>,
    /// The zstd frames that continue in the next piece, each with the last bytes of its output so far.
    frames: Vec<(Decoder<'static>, Vec<u8>)>,
}

impl std::fmt::Debug for SecretSearch<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretSearch").finish_non_exhaustive()
    }
}

impl<'a> SecretSearch<'a> {
    pub fn new(secrets: &'a [&'a [u8]]) -> Self {
        Self {
            secrets,
            window: Vec::new(),
            frames: Vec::new(),
        }
    }

    /// Whether a secret ends in the next piece of the stream, plain or compressed.
    pub fn finds_in_next(&mut self, piece: &[u8]) -> bool {
        if slide(&mut self.window, piece, self.secrets) {
            return true;
        }
        let fresh = &self.window[(self.window.len() - piece.len()).saturating_sub(ZSTD_MAGIC.len() - 1)..];
        let decoder = || Decoder::new().expect("a decoder without a dictionary needs only memory");
        let started = memmem::find_iter(fresh, &ZSTD_MAGIC).map(|at| ((decoder(), Vec::new()), &fresh[at..]));
        let continued = std::mem::take(&mut self.frames).into_iter().map(|frame| (frame, piece));
        let mut plain = vec![0; 128 << 10];
        for ((mut decoder, mut window), mut input) in continued.chain(started) {
            // An error means that the magic bytes did not start a real frame.
            while let Ok(status) = decoder.run_on_buffers(input, &mut plain) {
                if slide(&mut window, &plain[..status.bytes_written], self.secrets) {
                    return true;
                }
                input = &input[status.bytes_read..];
                if status.remaining == 0 {
                    break;
                }
                if input.is_empty() && status.bytes_written < plain.len() {
                    self.frames.push((decoder, window));
                    break;
                }
            }
        }
        false
    }
}

/// Advances `window` to `piece`, keeping enough bytes for a secret that spans both; returns whether it holds a secret.
fn slide(window: &mut Vec<u8>, piece: &[u8], secrets: &[&[u8]]) -> bool {
    let overlap = secrets
        .iter()
        .map(|secret| secret.len())
        .fold(ZSTD_MAGIC.len(), usize::max);
    window.drain(..window.len().saturating_sub(overlap));
    window.extend_from_slice(piece);
    secrets.iter().any(|secret| memmem::find(window, secret).is_some())
}
