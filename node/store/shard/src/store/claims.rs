//! Creates an object once, also in a store that ignores conditional writes: single-decree Paxos over listings.
//!
//! ```text
//! <key>.claims/<round>-<claimant>.prepare    empty
//! <key>.claims/<round>-<claimant>.accept     the content that this ballot proposes
//! ```
//! Invariants, which docs/development/design/ownership.md proves:
//! - All claimants that write the key write the same bytes, however late. No clock is involved.
//! - Claims are deleted only after the key was written, and a claimant reads the key after each listing.
//! - The claims of a crashed claimant block nobody.
//!
//! The store's reads and listings must see the writes that were complete when they began. A listing may still show deleted
//! claims ([`super::listing`]).

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use seeded_bugs::SeededBug;
use twox_hash::XxHash3_64;

use super::Store;
use crate::error::{Error, Result};

const FOLDER_ENDING: &str = ".claims";
/// Rivals outbid each other only if their pauses happen to end together.
const ROUNDS_MAX: u32 = 12;
/// The longest pause after the first round. It doubles up to [`PAUSE_MAX`].
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    round: u64,
    claimant: u128,
    is_accept: bool,
}

impl Claim {
    fn key(self, claimed: &str) -> String {
        let phase = if self.is_accept { "accept" } else { "prepare" };
        format!("{claimed}{FOLDER_ENDING}/{}-{:032x}.{phase}", self.round, self.claimant)
    }

    /// The claimed key and the claim; `None` unless `key` is exactly that of a claim.
    fn parse(key: &str) -> Option<(&str, Self)> {
        let (folder, name) = key.rsplit_once('/')?;
        let (ballot, phase) = name.split_once('.')?;
        let (round, claimant) = ballot.split_once('-')?;
        let claim = Self {
            round: round.parse().ok()?,
            claimant: u128::from_str_radix(claimant, 16).ok()?,
            is_accept: phase == "accept",
        };
        let claimed = folder.strip_suffix(FOLDER_ENDING)?;
        (claim.key(claimed) == key).then_some((claimed, claim))
    }

    fn outbids(self, other: Self) -> bool {
        (self.round, self.claimant) > (other.round, other.claimant)
    }
}

/// The key that is claimed, if `key` is that of a claim.
pub fn claimed_key(key: &str) -> Option<&str> {
    Claim::parse(key).map(|(claimed, _)| claimed)
}

/// The state of a key after a listing.
enum Survey {
    Created(Bytes),
    Claimed(Vec<Claim>),
}

/// Creates `key` unless it exists, and returns its content: `content`, or a rival's. `claimant` is random, and new for each call.
///
/// Errors: those of the store, and [`Error::Claim`]. Errors, cancel: `content` may still become the key's.
#[boxed::future]
pub async fn create_once(store: &Store, key: &str, content: Bytes, claimant: u128) -> Result<Bytes> {
    let mut pause_max = PAUSE_FIRST;
    for attempt in 0..ROUNDS_MAX {
        if let Some(created) = run_ballot(store, key, &content, claimant).await? {
            return Ok(created);
        }
        let random = XxHash3_64::oneshot_with_seed(attempt.into(), &claimant.to_le_bytes());
        tokio::time::sleep(pause_max * u32::from(random as u8) / 255).await;
        pause_max = PAUSE_MAX.min(pause_max * 2);
    }
    Err(failure(store, key, "others keep claiming it: try again"))
}

/// `None` if a rival has outbid this ballot.
async fn run_ballot(store: &Store, key: &str, content: &Bytes, claimant: u128) -> Result<Option<Bytes>> {
    let former_round = match survey(store, key).await? {
        Survey::Created(created) => return Ok(Some(created)),
        Survey::Claimed(claims) => claims.iter().map(|claim| claim.round).max(),
    };
    let prepare = Claim {
        round: former_round.unwrap_or(0).saturating_add(1),
        claimant,
        is_accept: false,
    };
    let claims = match write_claim(store, key, prepare, Bytes::new()).await? {
        Survey::Created(created) => return Ok(Some(created)),
        Survey::Claimed(claims) if claims.iter().any(|claim| claim.outbids(prepare)) => return Ok(None),
        Survey::Claimed(claims) => claims,
    };
    let accepted = claims.into_iter().filter(|claim| claim.is_accept).max();
    let proposal = match accepted.filter(|_| !seeded_bugs::is(SeededBug::IgnoresAcceptedClaim)) {
        Some(accepted) => store.get_optional(&accepted.key(key)).await?,
        None => Some(content.clone()),
    };
    // The winner has deleted that claim, so the next survey finds the key.
    let Some(proposal) = proposal else { return Ok(None) };
    let accept = Claim {
        is_accept: true,
        ..prepare
    };
    match write_claim(store, key, accept, proposal.clone()).await? {
        Survey::Created(created) => return Ok(Some(created)),
        Survey::Claimed(claims) if claims.iter().any(|claim| claim.outbids(accept)) => return Ok(None),
        Survey::Claimed(_) => {}
    }
    // The condition also keeps out a writer that makes no claims.
    let created = match store.create(key, proposal.clone()).await? {
        true => proposal,
        false => store.get(key).await?,
    };
    remove(store, key).await;
    Ok(Some(created))
}

async fn write_claim(store: &Store, key: &str, claim: Claim, content: Bytes) -> Result<Survey> {
    // Not `Store::upload`, whose verification would fail if the winner has deleted the claim.
    let path = store.path(&claim.key(key));
    let put = store.inner.put(&path, content.into()).await;
    put.map_err(Error::store(super::CREATE, &path))?;
    match survey(store, key).await? {
        Survey::Claimed(claims) if !claims.contains(&claim) => Err(failure(
            store,
            key,
            "a listing lacks an object that was just written: the store must be strongly consistent",
        )),
        survey => Ok(survey),
    }
}

async fn survey(store: &Store, key: &str) -> Result<Survey> {
    let claims = list(store, key).await?;
    let created = store.get_optional(key).await?;
    Ok(created.map_or(Survey::Claimed(claims), Survey::Created))
}

async fn list(store: &Store, key: &str) -> Result<Vec<Claim>> {
    let listed: Vec<_> = store.list(&format!("{key}{FOLDER_ENDING}")).try_collect().await?;
    let claims = listed.iter().filter_map(|(listed, _)| Claim::parse(listed));
    Ok(claims.filter(|(of, _)| *of == key).map(|(_, claim)| claim).collect())
}

/// Deletes the claims of a key that the caller has written. It stops at an error: those that are left have no effect.
pub async fn remove(store: &Store, key: &str) {
    for claim in list(store, key).await.unwrap_or_default() {
        if store.delete(&claim.key(key)).await.is_err() {
            break;
        }
    }
}

fn failure(store: &Store, key: &str, why: &'static str) -> Error {
    let path = store.path(key).to_string();
    Error::Claim { path, why }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use futures::future::join_all;
    use proptest::prelude::*;

    use super::*;
    use crate::fixture::faults::FaultyStore;

    const KEY: &str = "a/key.json";

    fn unconditional() -> (Arc<FaultyStore>, Store) {
        let bucket = Arc::new(FaultyStore::default());
        *bucket.ignores_conditions.lock() = true;
        (Arc::clone(&bucket), Store::new(bucket, "p".into()))
    }

    fn content_of(claimant: u128) -> Bytes {
        claimant.to_string().into()
    }

    proptest! {
        /// Each write takes its own time, and a claimant may be cancelled at any.
        #[test]
        fn racing_claimants_agree_and_a_later_one_is_not_blocked(
            delays in prop::collection::vec(prop_oneof![0..20_u64, 0..5_000_u64], 0..40),
            lifetimes in prop::collection::vec(prop_oneof![0..60_u64, Just(1_000_000)], 2..5),
        ) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
            let (bucket, store) = unconditional();
            bucket.put_delays.lock().extend(delays.into_iter().map(Duration::from_millis));
            let store = &store;
            let contents = runtime.unwrap().block_on(async {
                let racers = (1..).zip(lifetimes).map(|(claimant, millis)| {
                    let creating = create_once(store, KEY, content_of(claimant), claimant);
                    tokio::time::timeout(Duration::from_millis(millis), creating)
                });
                let mut contents: BTreeSet<Bytes> = join_all(racers).await.into_iter().flatten().flatten().collect();
                contents.insert(create_once(store, KEY, content_of(0), 0).await.unwrap());
                contents.insert(store.get(KEY).await.unwrap());
                contents
            });
            prop_assert_eq!(contents.len(), 1, "{:?}", contents);
        }

        #[test]
        fn only_the_key_of_a_claim_is_parsed(round: u64, claimant: u128, is_accept: bool, ending in "[-+./0a]{1,3}") {
            let claim = Claim { round, claimant, is_accept };
            let (key, other) = (claim.key(KEY), claim.key(KEY) + &ending);
            prop_assert_eq!(Claim::parse(&key), Some((KEY, claim)));
            prop_assert_eq!(claimed_key(&other), None);
        }
    }

    #[tokio::test]
    async fn an_abandoned_ballot_is_outbid_and_cleaned_up() {
        let (bucket, store) = unconditional();
        let abandoned = Claim {
            round: 7,
            claimant: u128::MAX,
            is_accept: false,
        };
        store.upload(&abandoned.key(KEY), Bytes::new()).await.unwrap();
        assert_eq!(create_once(&store, KEY, content_of(1), 1).await.unwrap(), content_of(1));
        assert_eq!(bucket.keys(), ["p/a/key.json"]);
    }

    #[tokio::test]
    async fn a_store_whose_listings_lag_is_refused() {
        let (bucket, store) = unconditional();
        *bucket.lists_nothing.lock() = true;
        let error = create_once(&store, KEY, content_of(1), 1).await.unwrap_err();
        assert!(error.to_string().contains("strongly consistent"), "{error}");
        assert_eq!(store.get_optional(KEY).await.unwrap(), None);
    }
}
