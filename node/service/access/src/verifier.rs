//! Verifies JWTs and caches the valid ones.
//!
//! Owns [`Verifier`], one for each policy: the cache is dropped with it. Only successes are cached, by the digest of
//! the token, until the token or a grant ends or the issuer's keys change.
//!
//! A token that cannot be verified now gets a retryable error, because exporters drop spans on 401.

use std::collections::HashSet;
use std::sync::Arc;

use jiff::Timestamp;
use quick_cache::sync::Cache;
use settings::Grant;

use super::denial::Denial;
use super::identity::Identity;
use super::jwks::KeySet;
use super::jwt::{Claims, EMAIL, Fault, LEEWAY, Signature, UnverifiedJwt, remove_unverified_email};
use super::keys::IssuerKeys;
use super::policy::ActiveGrant;

/// Capacity of the cache of verified tokens.
const CACHED_MAX: usize = 4_096;

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) issuers: Vec<Arc<IssuerKeys>>,
    /// The names of the issuers that have a grant which depends on the claim `email`.
    email_issuers: HashSet<String>,
    verified: Cache<[u8; 32], Arc<VerifiedJwt>>,
}

#[derive(Debug)]
struct VerifiedJwt {
    identity: Arc<Identity>,
    issuer: Arc<IssuerKeys>,
    /// The keys that verified the token.
    keys: Arc<KeySet>,
}

impl Verifier {
    pub(super) fn new(issuers: Vec<Arc<IssuerKeys>>, grants: &[Grant]) -> Self {
        let by_email = grants.iter().filter(|grant| grant.uses_claim(EMAIL));
        let proofs = by_email.filter_map(|grant| grant.jwt.as_ref());
        Self {
            issuers,
            email_issuers: proofs.map(|proof| proof.issuer.clone()).collect(),
            verified: Cache::new(CACHED_MAX),
        }
    }

    /// The cached identity for this token, if still valid.
    pub(super) fn cached(&self, digest: &[u8; 32], now: Timestamp) -> Option<Arc<Identity>> {
        let verified = self.verified.get(digest)?;
        let has_same_keys = verified
            .issuer
            .with_keys(now, |known| Arc::ptr_eq(&known.keys, &verified.keys));
        (has_same_keys == Some(true) && verified.identity.is_valid(now)).then(|| Arc::clone(&verified.identity))
    }

    /// Verifies a JWT and caches its identity. `grants` returns the matching grants for an issuer's name and the
    /// claims.
    pub(super) async fn verify(
        &self,
        token: &str,
        digest: [u8; 32],
        now: Timestamp,
        grants: impl FnOnce(&str, &Claims) -> Vec<Arc<ActiveGrant>>,
    ) -> Result<Arc<Identity>, Denial> {
        let token = UnverifiedJwt::parse(token).map_err(Denial::Invalid)?;
        let mut issuers = self.issuers.iter();
        let issuer = issuers.find(|issuer| token.issuer() == Some(&issuer.settings.issuer));
        let issuer = issuer.ok_or(Denial::Invalid("JWT: access.issuers does not name its issuer"))?;
        let keys = verify_signature(&token, issuer, now).await?;
        token.check(&issuer.settings, now).map_err(|fault| match fault {
            Fault::Audience => Denial::Invalid("JWT: it is for another audience"),
            Fault::Lifetime => Denial::Invalid("JWT: its lifetime exceeds a day"),
            Fault::Future => Denial::Invalid("JWT: it is not valid yet"),
            Fault::Early => Denial::Unverifiable("JWT: it becomes valid shortly, which suggests clock skew"),
            Fault::Expired(end) => Denial::Expired(end),
        })?;
        let until = token.expires().saturating_add(LEEWAY).unwrap_or(Timestamp::MAX);
        let mut claims = token.into_claims();
        // This does not depend on the address, so a refusal does not reveal which addresses have a grant.
        let has_untrusted_email =
            remove_unverified_email(&mut claims, &issuer.settings) && self.email_issuers.contains(&issuer.name);
        let subject = claims
            .get("sub")
            .and_then(|subject| subject.as_str())
            .unwrap_or_default();
        let grants = grants(&issuer.name, &claims);
        if grants.is_empty() && has_untrusted_email {
            return Err(Denial::UntrustedEmail(subject.to_owned()));
        }
        let mut identity = Identity::new(subject, grants, until, now)?;
        identity.has_untrusted_email = has_untrusted_email;
        let mut names = ["email", "preferred_username"].into_iter();
        identity.user_name = names.find_map(|name| Some(claims.get(name)?.as_str()?.to_owned()));
        let identity = Arc::new(identity);
        let verified = VerifiedJwt {
            identity: Arc::clone(&identity),
            issuer: Arc::clone(issuer),
            keys,
        };
        self.verified.insert(digest, Arc::new(verified));
        Ok(identity)
    }
}

/// Verifies the signature and returns the key set used. An unknown key may be a new one, so the keys are fetched again,
/// unless the token is older than the known ones.
async fn verify_signature(
    token: &UnverifiedJwt<'_>,
    issuer: &IssuerKeys,
    now: Timestamp,
) -> Result<Arc<KeySet>, Denial> {
    for is_last in [false, true] {
        let outcome = issuer.with_keys(now, |known| {
            let signature = token.signature(&known.keys);
            let rules_out_new_key = issuer.rules_out_new_key(known, token.not_before(), now);
            (signature, rules_out_new_key, Arc::clone(&known.keys))
        });
        match outcome {
            Some((Signature::Valid, _, keys)) => return Ok(keys),
            Some((Signature::Invalid, ..)) => return Err(Denial::Invalid("JWT: its signature is wrong")),
            Some((Signature::UnknownKey, true, _)) => {
                return Err(Denial::Invalid(
                    "JWT: its issuer does not publish the key that has signed it",
                ));
            }
            _ if is_last => {}
            _ => issuer.refresh_and_wait().await,
        }
    }
    Err(Denial::Unverifiable("JWT: the key that has signed it is not known yet"))
}
