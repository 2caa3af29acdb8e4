//! Tests which tokens the nodes accept, given grants and Secrets.

use jiff::ToSpan as _;

use super::*;

const SHOP: &str = "shop/trt-shop-write";
const BANK: &str = "bank/trt-bank-write";

fn grant(place: &str) -> Grant {
    let (namespace, secret) = place.split_once('/').unwrap();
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
        renew: None,
        revoke: None,
    }
}

/// One operator over time. Tokens are numbered as they are made.
struct Scenario {
    ledger: Ledger,
    grants: Vec<Grant>,
    found: BTreeMap<String, ExistingSecret>,
    now: Timestamp,
    made: u32,
}

fn token(number: u32) -> Token {
    Token::of(&format!("{number:040}")).unwrap()
}

impl Scenario {
    fn of(places: &[&str]) -> Self {
        Self {
            ledger: Ledger::default(),
            grants: places.iter().map(|place| grant(place)).collect(),
            found: BTreeMap::new(),
            now: Timestamp::UNIX_EPOCH,
            made: 0,
        }
    }

    fn update(&mut self) -> BTreeMap<String, TokenProblem> {
        let made = &mut self.made;
        let mut fresh = || {
            *made += 1;
            token(*made)
        };
        self.ledger.update(&self.grants, &self.found, self.now, &mut fresh)
    }

    /// One reconciliation, followed by all nodes loading the policy.
    fn look(&mut self) -> BTreeMap<String, TokenProblem> {
        let problems = self.update();
        let before = self.ledger.settings(AccessMode::Required, &self.grants).hash();
        for grant in &self.grants {
            let place = grant.secret_id();
            if matches!(
                self.found.get(&place),
                Some(ExistingSecret::Foreign(_) | ExistingSecret::Taken)
            ) {
                continue;
            }
            let shown = self.ledger.shown(&place, true).cloned();
            self.found.insert(place.clone(), ExistingSecret::Own(shown));
            self.ledger.mark_published(&place, self.now);
        }
        let after = self.ledger.settings(AccessMode::Required, &self.grants).hash();
        assert_eq!(before, after, "handing out a token is no new policy");
        problems
    }

    /// Numbers of the tokens that nodes take from a grant.
    fn taken(&self, place: &str) -> Vec<u32> {
        let settings = self.ledger.settings(AccessMode::Required, &self.grants);
        let grant = settings.grants.iter().find(|grant| grant.name == place);
        let digests = grant.map(|grant| grant.token_sha256.clone()).unwrap_or_default();
        let number = |digest| (0..100).find(|number| token(*number).digest() == digest).unwrap();
        digests.into_iter().map(number).collect()
    }

    fn shown(&self, place: &str) -> Option<ExistingSecret> {
        self.found.get(place).cloned()
    }
}

#[test]
fn nodes_accept_a_token_before_it_is_published() {
    let mut story = Scenario::of(&[SHOP]);
    story.update();
    assert_eq!(story.taken(SHOP), [1]);
    assert_eq!(story.ledger.shown(SHOP, false), None);
    assert!(!story.ledger.is_settled(SHOP));
    story.look();
    assert_eq!(story.shown(SHOP), Some(ExistingSecret::Own(Some(token(1)))));
    let before = story.ledger.clone();
    story.look();
    assert!(story.ledger == before && story.ledger.is_settled(SHOP));
}

#[test]
fn a_replaced_token_stays_valid_for_a_week() {
    let mut story = Scenario::of(&[SHOP]);
    story.look();
    story.grants[0].renew = Some("a".to_owned());
    story.update();
    assert_eq!(
        (story.taken(SHOP), story.ledger.usable(SHOP)),
        (vec![2, 1], Some(&token(1)))
    );
    // The week begins when the new one is handed out.
    story.now += 240.hours();
    story.look();
    story.look();
    assert_eq!(story.taken(SHOP), [2, 1]);
    story.now += 167.hours();
    story.look();
    assert_eq!(story.taken(SHOP), [2, 1]);
    story.now += 1.hours();
    story.look();
    assert_eq!(story.taken(SHOP), [2]);
}

/// A client with an ended token is told when it ended, and the nodes' log and metrics name the grant.
#[test]
fn a_token_that_has_ended_is_known_for_a_month_if_there_is_room() {
    let mut story = Scenario::of(&[SHOP]);
    let former = |story: &Scenario| {
        let settings = story.ledger.settings(AccessMode::Required, &story.grants);
        let mut grants = settings.grants.into_iter();
        let grant = grants.find(|grant| grant.name == format!("{SHOP}:former"))?;
        Some((grant.token_sha256, grant.expires))
    };
    story.look();
    story.grants[0].renew = Some("a".to_owned());
    story.look();
    assert_eq!(former(&story), None);
    story.now += 168.hours();
    let ended = Some((vec![token(1).digest()], Some(story.now)));
    story.look();
    assert_eq!((story.taken(SHOP), former(&story)), (vec![2], ended.clone()));
    story.now += 719.hours();
    story.look();
    assert_eq!(former(&story), ended);
    // Valid tokens take priority.
    let (ledger, now) = (story.ledger.clone(), story.now);
    let others = (1..GRANTS_MAX).map(|index| grant(&format!("other/{index}")));
    story.grants.extend(others);
    story.update();
    assert_eq!(former(&story), None);
    story.grants.truncate(1);
    (story.ledger, story.now) = (ledger, now + 1.hours());
    story.look();
    assert_eq!((story.taken(SHOP), former(&story)), (vec![2], None));
}

#[test]
fn revoking_ends_former_tokens_and_with_a_renewal_all_of_them() {
    let mut story = Scenario::of(&[SHOP]);
    story.look();
    story.grants[0].renew = Some("a".to_owned());
    story.look();
    story.grants[0].revoke = Some("a".to_owned());
    story.look();
    assert_eq!(story.taken(SHOP), [2]);
    // Each value counts once.
    story.grants[0].renew = Some("b".to_owned());
    story.look();
    assert_eq!(story.taken(SHOP), [3, 2]);
    (story.grants[0].renew, story.grants[0].revoke) = (Some("c".to_owned()), Some("c".to_owned()));
    story.look();
    assert_eq!(story.taken(SHOP), [4]);
    assert_eq!(story.shown(SHOP), Some(ExistingSecret::Own(Some(token(4)))));
}

#[test]
fn deleting_a_secret_issues_a_new_token() {
    let mut story = Scenario::of(&[SHOP]);
    story.look();
    story.found.clear();
    story.look();
    assert_eq!(story.taken(SHOP), [2, 1]);
}

#[test]
fn tokens_outlive_the_ledger_and_not_their_resource() {
    let mut story = Scenario::of(&[SHOP]);
    story.look();
    story.ledger = Ledger::default();
    story.look();
    assert_eq!(story.taken(SHOP), [1]);
    // Another resource of the same name; the Secret of the former one is still there.
    story.grants[0].owner.uid = "another".to_owned();
    story.found.insert(SHOP.to_owned(), ExistingSecret::Left);
    story.look();
    assert_eq!(story.taken(SHOP), [2]);
    story.grants.clear();
    story.look();
    assert_eq!(story.ledger, Ledger::default());
}

/// The resource is deleted and applied again, and its volumes and Secrets have stayed.
#[test]
fn a_cluster_that_comes_back_has_the_tokens_that_its_clients_have() {
    let mut story = Scenario::of(&[SHOP]);
    story.grants[0].owner.kind = "TracingCluster".to_owned();
    story.look();
    story.grants[0].renew = Some("a".to_owned());
    story.look();
    story.grants[0].owner.uid = "another".to_owned();
    story.grants[0].renew = None;
    story.look();
    // The former one too: its week is not over.
    assert_eq!((story.taken(SHOP), story.made), (vec![2, 1], 2));
}

#[test]
fn user_supplied_tokens_are_adopted() {
    let mut story = Scenario::of(&[SHOP]);
    let foreign = |number| ExistingSecret::Foreign(Some(token(number)));
    story.found.insert(SHOP.to_owned(), foreign(50));
    assert_eq!(story.look(), BTreeMap::new());
    assert!(story.taken(SHOP) == [50] && story.ledger.is_settled(SHOP));
    story.found.insert(SHOP.to_owned(), foreign(51));
    story.grants[0].renew = Some("not ours to do".to_owned());
    story.look();
    assert_eq!(story.taken(SHOP), [51, 50]);
    story.found.insert(SHOP.to_owned(), ExistingSecret::Foreign(None));
    assert_eq!(story.look(), [(SHOP.to_owned(), TokenProblem::Unusable)].into());
    assert_eq!((story.taken(SHOP), story.made), (vec![51, 50], 0));
    // Nodes refuse settings in which a digest stands twice.
    story.found.insert(SHOP.to_owned(), foreign(50));
    story.look();
    assert_eq!(story.taken(SHOP), [50, 51]);
}

#[test]
fn a_token_copied_from_another_grant_is_rejected() {
    let mut story = Scenario::of(&[SHOP]);
    story.look();
    // Comes first in the list, and second with the token.
    story.grants.insert(0, grant(BANK));
    story
        .found
        .insert(BANK.to_owned(), ExistingSecret::Foreign(Some(token(1))));
    assert_eq!(story.look(), [(BANK.to_owned(), TokenProblem::Duplicate)].into());
    assert_eq!((story.taken(BANK), story.taken(SHOP)), (vec![], vec![1]));
    // A replaced token still belongs to its grant.
    story.grants[1].renew = Some("a".to_owned());
    story.look();
    assert_eq!(story.look(), [(BANK.to_owned(), TokenProblem::Duplicate)].into());
}

#[test]
fn a_full_ledger_is_small_enough_for_a_secret() {
    let long = |index: usize| format!("{}/trt-{index:060}-write", "n".repeat(40));
    let places: Vec<String> = (0..=GRANTS_MAX).map(long).collect();
    let mut story = Scenario::of(&places.iter().map(String::as_str).collect::<Vec<_>>());
    let mut fresh = Token::random;
    let problems = story.ledger.update(&story.grants, &story.found, story.now, &mut fresh);
    assert_eq!(problems, [(long(GRANTS_MAX), TokenProblem::TooMany)].into());
    let ledger = serde_json::to_vec(&story.ledger).unwrap().len();
    let settings = settings::NodeSettings {
        access: Some(story.ledger.settings(AccessMode::Required, &story.grants)),
        ..settings::NodeSettings::default()
    };
    let settings = settings.to_yaml().len();
    assert!(ledger < 1 << 20 && settings < 1 << 20, "{ledger} {settings}");
}
