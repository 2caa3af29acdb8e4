//! Tests which tokens the nodes accept, given grants and Secrets.

use jiff::ToSpan as _;

use super::*;

const SHOP: &str = "shop/trt-shop-write";
const BANK: &str = "bank/trt-bank-write";

fn grant(secret_id: &str) -> Grant {
    let (namespace, secret) = secret_id.split_once('/').unwrap();
    Grant {
        namespace: namespace.to_owned(),
        secret: secret.to_owned(),
        name: WRITE.to_owned(),
        owner: OwnerReference {
            kind: "TracingTenant".to_owned(),
            uid: format!("uid of {namespace}"),
            ..OwnerReference::default()
        },
        is_kept: false,
        tenants: vec![namespace.to_owned()],
        roles: vec![Role::Write],
        restriction: Restriction::default(),
        renew: None,
        revoke: None,
    }
}

/// A ledger over several reconciliations. Tokens are numbered in the order of their creation.
struct Scenario {
    ledger: Ledger,
    grants: Vec<Grant>,
    found: BTreeMap<String, ExistingSecret>,
    now: Timestamp,
    generated: u32,
}

fn token(number: u32) -> Token {
    Token::of(&format!("{number:040}")).unwrap()
}

impl Scenario {
    fn of(secret_ids: &[&str]) -> Self {
        Self {
            ledger: Ledger::default(),
            grants: secret_ids.iter().map(|secret_id| grant(secret_id)).collect(),
            found: BTreeMap::new(),
            now: Timestamp::UNIX_EPOCH,
            generated: 0,
        }
    }

    fn update(&mut self) -> BTreeMap<String, TokenProblem> {
        let generated = &mut self.generated;
        let mut fresh = || {
            *generated += 1;
            token(*generated)
        };
        self.ledger.update(&self.grants, &self.found, self.now, &mut fresh)
    }

    /// One reconciliation, followed by all nodes loading the policy.
    fn reconcile(&mut self) -> BTreeMap<String, TokenProblem> {
        let problems = self.update();
        let before = self.ledger.settings(AccessMode::Required, &self.grants).hash();
        for grant in &self.grants {
            let secret_id = grant.secret_id();
            if matches!(
                self.found.get(&secret_id),
                Some(ExistingSecret::Foreign(_) | ExistingSecret::Taken)
            ) {
                continue;
            }
            let published = self.ledger.token_for_secret(&secret_id, true).cloned();
            self.found.insert(secret_id.clone(), ExistingSecret::Own(published));
            self.ledger.mark_published(&secret_id, self.now);
        }
        let after = self.ledger.settings(AccessMode::Required, &self.grants).hash();
        assert_eq!(before, after, "publishing a token must not change the policy");
        problems
    }

    /// Numbers of the tokens that nodes accept for a grant.
    fn accepted(&self, secret_id: &str) -> Vec<u32> {
        let settings = self.ledger.settings(AccessMode::Required, &self.grants);
        let grant = settings.grants.iter().find(|grant| grant.name == secret_id);
        let digests = grant.map(|grant| grant.token_sha256.clone()).unwrap_or_default();
        let number = |digest| (0..100).find(|number| token(*number).digest() == digest).unwrap();
        digests.into_iter().map(number).collect()
    }

    fn published(&self, secret_id: &str) -> Option<ExistingSecret> {
        self.found.get(secret_id).cloned()
    }
}

#[test]
fn nodes_accept_a_token_before_it_is_published() {
    let mut scenario = Scenario::of(&[SHOP]);
    scenario.update();
    assert_eq!(scenario.accepted(SHOP), [1]);
    assert_eq!(scenario.ledger.token_for_secret(SHOP, false), None);
    assert!(!scenario.ledger.is_settled(SHOP));
    scenario.reconcile();
    assert_eq!(scenario.published(SHOP), Some(ExistingSecret::Own(Some(token(1)))));
    let before = scenario.ledger.clone();
    scenario.reconcile();
    assert!(scenario.ledger == before && scenario.ledger.is_settled(SHOP));
}

#[test]
fn a_replaced_token_stays_valid_for_a_week() {
    let mut scenario = Scenario::of(&[SHOP]);
    scenario.reconcile();
    scenario.grants[0].renew = Some("a".to_owned());
    scenario.update();
    assert_eq!(
        (scenario.accepted(SHOP), scenario.ledger.usable(SHOP)),
        (vec![2, 1], Some(&token(1)))
    );
    // The week begins when the new token is published.
    scenario.now += 240.hours();
    scenario.reconcile();
    scenario.reconcile();
    assert_eq!(scenario.accepted(SHOP), [2, 1]);
    scenario.now += 167.hours();
    scenario.reconcile();
    assert_eq!(scenario.accepted(SHOP), [2, 1]);
    scenario.now += 1.hours();
    scenario.reconcile();
    assert_eq!(scenario.accepted(SHOP), [2]);
}

/// Nodes can then report the expiry time to the client, and name the grant in their log and metrics.
#[test]
fn an_expired_token_is_recognised_for_a_month_if_the_ledger_has_capacity() {
    let mut scenario = Scenario::of(&[SHOP]);
    let former = |scenario: &Scenario| {
        let settings = scenario.ledger.settings(AccessMode::Required, &scenario.grants);
        let mut grants = settings.grants.into_iter();
        let grant = grants.find(|grant| grant.name == format!("{SHOP}:former"))?;
        Some((grant.token_sha256, grant.expires))
    };
    scenario.reconcile();
    scenario.grants[0].renew = Some("a".to_owned());
    scenario.reconcile();
    assert_eq!(former(&scenario), None);
    scenario.now += 168.hours();
    let ended = Some((vec![token(1).digest()], Some(scenario.now)));
    scenario.reconcile();
    assert_eq!((scenario.accepted(SHOP), former(&scenario)), (vec![2], ended.clone()));
    scenario.now += 719.hours();
    scenario.reconcile();
    assert_eq!(former(&scenario), ended);
    // Valid tokens take priority.
    let (ledger, now) = (scenario.ledger.clone(), scenario.now);
    let others = (1..GRANTS_MAX).map(|index| grant(&format!("other/{index}")));
    scenario.grants.extend(others);
    scenario.update();
    assert_eq!(former(&scenario), None);
    scenario.grants.truncate(1);
    (scenario.ledger, scenario.now) = (ledger, now + 1.hours());
    scenario.reconcile();
    assert_eq!((scenario.accepted(SHOP), former(&scenario)), (vec![2], None));
}

#[test]
fn revocation_drops_replaced_tokens_and_with_a_renewal_the_current_one() {
    let mut scenario = Scenario::of(&[SHOP]);
    scenario.reconcile();
    scenario.grants[0].renew = Some("a".to_owned());
    scenario.reconcile();
    scenario.grants[0].revoke = Some("a".to_owned());
    scenario.reconcile();
    assert_eq!(scenario.accepted(SHOP), [2]);
    // Each annotation value takes effect once.
    scenario.grants[0].renew = Some("b".to_owned());
    scenario.reconcile();
    assert_eq!(scenario.accepted(SHOP), [3, 2]);
    (scenario.grants[0].renew, scenario.grants[0].revoke) = (Some("c".to_owned()), Some("c".to_owned()));
    scenario.reconcile();
    assert_eq!(scenario.accepted(SHOP), [4]);
    assert_eq!(scenario.published(SHOP), Some(ExistingSecret::Own(Some(token(4)))));
}

#[test]
fn deleting_a_secret_issues_a_new_token() {
    let mut scenario = Scenario::of(&[SHOP]);
    scenario.reconcile();
    scenario.found.clear();
    scenario.reconcile();
    assert_eq!(scenario.accepted(SHOP), [2, 1]);
}

#[test]
fn tokens_survive_a_lost_ledger_but_not_a_recreated_tenant() {
    let mut scenario = Scenario::of(&[SHOP]);
    scenario.reconcile();
    scenario.ledger = Ledger::default();
    scenario.reconcile();
    assert_eq!(scenario.accepted(SHOP), [1]);
    // A new resource of the same name finds the Secret of its predecessor.
    scenario.grants[0].owner.uid = "another".to_owned();
    scenario.found.insert(SHOP.to_owned(), ExistingSecret::Left);
    scenario.reconcile();
    assert_eq!(scenario.accepted(SHOP), [2]);
    scenario.grants.clear();
    scenario.reconcile();
    assert_eq!(scenario.ledger, Ledger::default());
}

/// The resource is deleted and recreated, and its volumes and Secrets were retained.
#[test]
fn a_recreated_cluster_keeps_its_tokens() {
    let mut scenario = Scenario::of(&[SHOP]);
    scenario.grants[0].owner.kind = "TracingCluster".to_owned();
    scenario.reconcile();
    scenario.grants[0].renew = Some("a".to_owned());
    scenario.reconcile();
    scenario.grants[0].owner.uid = "another".to_owned();
    scenario.grants[0].renew = None;
    scenario.reconcile();
    // The replaced token is still accepted too, because its week is not over.
    assert_eq!((scenario.accepted(SHOP), scenario.generated), (vec![2, 1], 2));
}

#[test]
fn user_supplied_tokens_are_adopted() {
    let mut scenario = Scenario::of(&[SHOP]);
    let foreign = |number| ExistingSecret::Foreign(Some(token(number)));
    scenario.found.insert(SHOP.to_owned(), foreign(50));
    assert_eq!(scenario.reconcile(), BTreeMap::new());
    assert!(scenario.accepted(SHOP) == [50] && scenario.ledger.is_settled(SHOP));
    scenario.found.insert(SHOP.to_owned(), foreign(51));
    scenario.grants[0].renew = Some("not ours to do".to_owned());
    scenario.reconcile();
    assert_eq!(scenario.accepted(SHOP), [51, 50]);
    scenario.found.insert(SHOP.to_owned(), ExistingSecret::Foreign(None));
    assert_eq!(scenario.reconcile(), [(SHOP.to_owned(), TokenProblem::Unusable)].into());
    assert_eq!((scenario.accepted(SHOP), scenario.generated), (vec![51, 50], 0));
    // Nodes reject settings that list a digest twice.
    scenario.found.insert(SHOP.to_owned(), foreign(50));
    scenario.reconcile();
    assert_eq!(scenario.accepted(SHOP), [50, 51]);
}

#[test]
fn a_token_copied_from_another_grant_is_rejected() {
    let mut scenario = Scenario::of(&[SHOP]);
    scenario.reconcile();
    // The copying grant is first in the list, but the other grant had the token first.
    scenario.grants.insert(0, grant(BANK));
    scenario
        .found
        .insert(BANK.to_owned(), ExistingSecret::Foreign(Some(token(1))));
    assert_eq!(
        scenario.reconcile(),
        [(BANK.to_owned(), TokenProblem::Duplicate)].into()
    );
    assert_eq!((scenario.accepted(BANK), scenario.accepted(SHOP)), (vec![], vec![1]));
    // A replaced token still belongs to its grant.
    scenario.grants[1].renew = Some("a".to_owned());
    scenario.reconcile();
    assert_eq!(
        scenario.reconcile(),
        [(BANK.to_owned(), TokenProblem::Duplicate)].into()
    );
}

#[test]
fn a_full_ledger_is_small_enough_for_a_secret() {
    let long = |index: usize| format!("{}/trt-{index:060}-write", "n".repeat(40));
    let secret_ids: Vec<String> = (0..=GRANTS_MAX).map(long).collect();
    let mut scenario = Scenario::of(&secret_ids.iter().map(String::as_str).collect::<Vec<_>>());
    let mut fresh = Token::random;
    let problems = scenario
        .ledger
        .update(&scenario.grants, &scenario.found, scenario.now, &mut fresh);
    assert_eq!(problems, [(long(GRANTS_MAX), TokenProblem::TooMany)].into());
    let ledger = serde_json::to_vec(&scenario.ledger).unwrap().len();
    let settings = settings::NodeSettings {
        access: Some(scenario.ledger.settings(AccessMode::Required, &scenario.grants)),
        ..settings::NodeSettings::default()
    };
    let settings = settings.to_yaml().len();
    assert!(ledger < 1 << 20 && settings < 1 << 20, "{ledger} {settings}");
}
