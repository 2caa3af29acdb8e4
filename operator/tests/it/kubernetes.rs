//! A fake Kubernetes API server with the features that the operator needs: list by label and field, apply, replace and delete,
//! with uids, resource versions, finalizers, owner references and terminating namespaces. The only controller is the
//! garbage collector, so a StatefulSet gets no pods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use crds::TracingCluster;
use kube::runtime::events::{Recorder, Reporter};
use serde_json::{Value, json};
use tokio::sync::RwLock;
use vivace_operator::admin::{TIMEOUT, standalone};
use vivace_operator::api;
use vivace_operator::cluster::Environment;
use vivace_operator::context::{Context, Counters};
use vivace_operator::controller::reconcile;
use vivace_operator::parsed::ParsedResource;

use crate::objects::environment;

/// Group and version, namespace, resource, name: `("apps/v1", "a", "statefulsets", "x")`.
type Key = (String, String, String, String);

#[derive(Debug, Default)]
struct Store {
    objects: BTreeMap<Key, Value>,
    events: Vec<Value>,
    /// Write counter, from which uids, resource versions and timestamps are derived.
    count: u64,
    requests: u64,
    /// Resources that the operator is forbidden to list.
    forbidden: BTreeSet<String>,
    /// The users whom a SubjectAccessReview allows everything.
    privileged: BTreeSet<String>,
}

/// A request's parsed path.
struct Target {
    key: Key,
    is_status: bool,
}

impl Target {
    fn of(path: &str) -> Self {
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let (group, rest) = match parts[0] {
            "api" => (parts[1].to_owned(), &parts[2..]),
            _ => (format!("{}/{}", parts[1], parts[2]), &parts[3..]),
        };
        let (namespace, rest) = match rest {
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
            rest => ("", rest),
        };
        let text = |index: usize| rest.get(index).copied().unwrap_or_default().to_owned();
        Self {
            key: (group, namespace.to_owned(), text(0), text(1)),
            is_status: rest.get(2) == Some(&"status"),
        }
    }
}

fn refusal(code: StatusCode, message: &str) -> (StatusCode, String) {
    let reason = match code {
        StatusCode::NOT_FOUND => "NotFound",
        StatusCode::FORBIDDEN => "Forbidden",
        _ => "Conflict",
    };
    let status =
        json!({"kind": "Status", "status": "Failure", "reason": reason, "message": message, "code": code.as_u16()});
    (code, status.to_string())
}

pub(crate) fn merge(into: &mut Value, from: &Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                if value.is_null() {
                    into.remove(key);
                } else {
                    merge(into.entry(key).or_insert(Value::Null), value);
                }
            }
        }
        (into, from) => *into = from.clone(),
    }
}

/// The selectors of a list request.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Selectors {
    label_selector: String,
    field_selector: String,
}

impl Selectors {
    fn matches(&self, object: &Value) -> bool {
        let label = |key: &str| object["metadata"]["labels"][key].as_str();
        let field = |path: &str| object.pointer(&format!("/{}", path.replace('.', "/")))?.as_str();
        is_selected(&self.label_selector, label) && is_selected(&self.field_selector, field)
    }
}

/// Whether values match a selector such as `a=b,c!=d,e`, or one set such as `a in (b,c)`.
fn is_selected<'a>(selector: &str, value_of: impl Fn(&str) -> Option<&'a str>) -> bool {
    if let Some((key, set)) = selector.split_once(" in (") {
        let mut values = set.trim_end_matches(')').split(',');
        return values.any(|value| value_of(key) == Some(value));
    }
    let mut terms = selector.split(',').filter(|term| !term.is_empty());
    terms.all(|term| match (term.split_once("!="), term.split_once('=')) {
        (Some((key, value)), _) => value_of(key) != Some(value),
        (_, Some((key, value))) => value_of(key) == Some(value),
        _ => term
            .strip_prefix('!')
            .map_or(value_of(term).is_some(), |key| value_of(key).is_none()),
    })
}

impl Store {
    fn stamp(&mut self, object: &mut Value) {
        self.count += 1;
        object["metadata"]["resourceVersion"] = self.count.to_string().into();
    }

    fn create(&mut self, key: Key, mut object: Value) -> (StatusCode, String) {
        let namespace = ("v1".to_owned(), String::new(), "namespaces".to_owned(), key.1.clone());
        let is_terminating = |found: &Value| !found["metadata"]["deletionTimestamp"].is_null();
        if self.objects.get(&namespace).is_some_and(is_terminating) {
            let why = format!(
                "unable to create new content in namespace {} because it is being terminated",
                key.1
            );
            let details = json!({"causes": [{"reason": "NamespaceTerminating"}]});
            let status =
                json!({"status": "Failure", "reason": "Forbidden", "message": why, "code": 403, "details": details});
            return (StatusCode::FORBIDDEN, status.to_string());
        }
        self.stamp(&mut object);
        let metadata = &mut object["metadata"];
        metadata["name"] = key.3.clone().into();
        if !key.1.is_empty() {
            metadata["namespace"] = key.1.clone().into();
        }
        metadata["uid"] = format!("uid-{}", self.count).into();
        metadata["creationTimestamp"] = format!("2026-11-22T00:{:02}:{:02}Z", self.count / 60, self.count % 60).into();
        let response = object.to_string();
        self.objects.insert(key, object);
        (StatusCode::CREATED, response)
    }

    fn list(&self, key: &Key, selectors: &Selectors) -> String {
        let found = self.objects.iter().filter(|((group, namespace, resource, _), object)| {
            *group == key.0
                && (key.1.is_empty() || *namespace == key.1)
                && *resource == key.2
                && selectors.matches(object)
        });
        let items: Vec<&Value> = found.map(|(_, object)| object).collect();
        json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": "1"}, "items": items}).to_string()
    }

    /// Removes deleted objects that have no finalizers, and their dependents. Objects orphaned earlier stay, as with a
    /// lagging garbage collector.
    fn collect_garbage(&mut self) {
        let is_gone = |object: &Value| {
            let finalizers = object["metadata"]["finalizers"].as_array();
            !object["metadata"]["deletionTimestamp"].is_null() && finalizers.is_none_or(Vec::is_empty)
        };
        let mut gone: BTreeSet<String> = BTreeSet::new();
        loop {
            let is_owned = |object: &Value| {
                let owners = object["metadata"]["ownerReferences"].as_array();
                owners.is_some_and(|owners| owners.iter().any(|owner| gone.contains(&owner["uid"].to_string())))
            };
            let is_collectable =
                |(key, object): &(&Key, &Value)| key.2 != "namespaces" && (is_gone(object) || is_owned(object));
            let collectable: Vec<Key> = self
                .objects
                .iter()
                .filter(is_collectable)
                .map(|(key, _)| key.clone())
                .collect();
            if collectable.is_empty() {
                return;
            }
            for key in collectable {
                let object = self.objects.remove(&key).unwrap();
                gone.insert(object["metadata"]["uid"].to_string());
            }
        }
    }

    fn respond(
        &mut self,
        method: &Method,
        target: Target,
        selectors: &Selectors,
        is_apply: bool,
        body: &str,
    ) -> (StatusCode, String) {
        self.requests += 1;
        let Target { mut key, is_status } = target;
        let mut sent: Value = serde_json::from_str(body).unwrap_or_default();
        if *method == Method::POST {
            if key.2 == "events" {
                sent["metadata"]["namespace"] = key.1.into();
                self.events.push(sent);
                return (StatusCode::CREATED, body.to_owned());
            }
            if key.2 == "subjectaccessreviews" {
                if self.forbidden.contains(&key.2) {
                    return refusal(StatusCode::FORBIDDEN, "denied");
                }
                sent["status"] = json!({"allowed": self.privileged.contains(sent["spec"]["user"].as_str().unwrap())});
                return (StatusCode::CREATED, sent.to_string());
            }
            key.3 = sent["metadata"]["name"].as_str().unwrap().to_owned();
            return match self.objects.contains_key(&key) {
                true => refusal(StatusCode::CONFLICT, "exists"),
                false => self.create(key, sent),
            };
        }
        if (key.3.is_empty() || *method == Method::PATCH) && self.forbidden.contains(&key.2) {
            return refusal(StatusCode::FORBIDDEN, "denied");
        }
        if key.3.is_empty() {
            return (StatusCode::OK, self.list(&key, selectors));
        }
        let Some(found) = self.objects.get(&key).cloned() else {
            return match is_apply && sent["metadata"]["uid"].is_null() {
                true => self.create(key, sent),
                false => refusal(StatusCode::NOT_FOUND, "not found"),
            };
        };
        let expected = if *method == Method::DELETE {
            &sent["preconditions"]
        } else {
            &sent["metadata"]
        };
        for part in ["uid", "resourceVersion"] {
            if !expected[part].is_null() && expected[part] != found["metadata"][part] {
                return refusal(StatusCode::CONFLICT, &format!("another {part}"));
            }
        }
        let mut changed = found.clone();
        match *method {
            Method::GET => return (StatusCode::OK, found.to_string()),
            Method::DELETE => changed["metadata"]["deletionTimestamp"] = "2026-11-23T00:00:00Z".into(),
            Method::PUT if is_status => changed["status"] = sent["status"].take(),
            Method::PUT => changed = sent,
            _ if is_status => merge(&mut changed["status"], &sent["status"]),
            _ => merge(&mut changed, &sent),
        }
        self.stamp(&mut changed);
        let response = changed.to_string();
        self.objects.insert(key, changed);
        self.collect_garbage();
        (StatusCode::OK, response)
    }
}

/// An API server and an operator.
pub(crate) struct Kubernetes {
    store: Arc<Mutex<Store>>,
    context: Arc<Context>,
}

impl Kubernetes {
    pub(crate) async fn new() -> Self {
        Self::with(environment()).await
    }

    pub(crate) async fn with(environment: Environment) -> Self {
        let store = Arc::new(Mutex::new(Store::default()));
        let respond = async |State(store): State<Arc<Mutex<Store>>>,
                             method: Method,
                             uri: Uri,
                             Query(selectors): Query<Selectors>,
                             headers: HeaderMap,
                             body: String| {
            let is_apply = headers
                .get("content-type")
                .is_some_and(|kind| kind.as_bytes().starts_with(b"application/apply"));
            let target = Target::of(uri.path());
            store
                .lock()
                .unwrap()
                .respond(&method, target, &selectors, is_apply, &body)
        };
        let server = Router::new().fallback(respond).with_state(store.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, server).into_future());
        let client = api::client(kube::Config::new(url.parse().unwrap())).unwrap();
        let reporter = Reporter {
            controller: "tracing-operator".to_owned(),
            instance: Some("test".to_owned()),
        };
        let context = Context {
            client: client.clone(),
            environment,
            recorder: Recorder::new(client, reporter),
            served: RwLock::default(),
            nodes: standalone::client(TIMEOUT).unwrap(),
            counters: Counters::default(),
            demand_probes: Default::default(),
            stores: Default::default(),
        };
        Self {
            store,
            context: Arc::new(context),
        }
    }

    /// Parses a path such as `apps/v1/a/statefulsets/x`.
    fn key(path: &str) -> Key {
        let mut parts = path.rsplitn(4, '/').map(str::to_owned);
        let (name, resource, namespace) = (parts.next().unwrap(), parts.next().unwrap(), parts.next().unwrap());
        (parts.next().unwrap(), namespace, resource, name)
    }

    /// Creates or updates an object, as a user would.
    pub(crate) fn put(&self, path: &str, object: Value) {
        let (mut store, key) = (self.store.lock().unwrap(), Self::key(path));
        match store.objects.get(&key).cloned() {
            None => drop(store.create(key, object)),
            Some(mut found) => {
                merge(&mut found, &object);
                store.stamp(&mut found);
                store.objects.insert(key, found);
            }
        }
    }

    pub(crate) fn delete(&self, path: &str) {
        let target = Target {
            key: Self::key(path),
            is_status: false,
        };
        self.store
            .lock()
            .unwrap()
            .respond(&Method::DELETE, target, &Selectors::default(), false, "");
    }

    pub(crate) fn get(&self, path: &str) -> Option<Value> {
        self.store.lock().unwrap().objects.get(&Self::key(path)).cloned()
    }

    /// The settings that a cluster's nodes would read.
    pub(crate) fn settings(&self, namespace: &str, name: &str) -> settings::NodeSettings {
        let map = self.get(&format!(
            "v1/{namespace}/configmaps/{}",
            vivace_operator::names::config(name)
        ));
        serde_saphyr::from_str(map.unwrap()["data"]["node.yaml"].as_str().unwrap()).unwrap()
    }

    pub(crate) fn context(&self) -> &Context {
        &self.context
    }

    pub(crate) fn shared_context(&self) -> Arc<Context> {
        Arc::clone(&self.context)
    }

    /// Forbids listing and patching these resources, and allows all others.
    pub(crate) fn forbid(&self, resources: &[&str]) {
        let resources = resources.iter().map(|resource| (*resource).to_owned());
        self.store.lock().unwrap().forbidden = resources.collect();
    }

    /// Lets these ServiceAccounts, as `namespace:name`, read all Secrets, and no others.
    pub(crate) fn privilege(&self, accounts: &[&str]) {
        let users = accounts
            .iter()
            .map(|account| format!("system:serviceaccount:{account}"));
        self.store.lock().unwrap().privileged = users.collect();
    }

    /// Every object, as resource and name.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        let store = self.store.lock().unwrap();
        let names = store
            .objects
            .keys()
            .map(|(.., resource, name)| format!("{resource}/{name}"));
        names.collect()
    }

    /// The recorded events.
    pub(crate) fn events(&self) -> Vec<Value> {
        self.store.lock().unwrap().events.clone()
    }

    pub(crate) fn requests(&self) -> u64 {
        self.store.lock().unwrap().requests
    }

    pub(crate) fn writes(&self) -> u64 {
        self.store.lock().unwrap().count
    }

    /// Reconciles a cluster the given number of times.
    pub(crate) async fn runs(&self, namespace: &str, name: &str, times: u32) {
        let path = format!("tracing.vivace.dev/v1alpha1/{namespace}/tracingclusters/{name}");
        for _ in 0..times {
            let Some(resource) = self.get(&path) else { return };
            let ParsedResource::<TracingCluster> { resource, .. } = serde_json::from_value(resource).unwrap();
            // A failed run is retried, as in a real cluster.
            let run = Box::pin(reconcile(Arc::new(resource), Arc::clone(&self.context)));
            if let Err(error) = run.await {
                println!("{name}: {error}");
            }
            let status = self.get(&path).map(|resource| resource["status"].clone());
            if let Some(status) = status.filter(|status| !status.is_null()) {
                crate::fixture::check(&serde_json::from_value(status).unwrap());
            }
        }
    }

    /// Status, reason and message of a condition; empty strings if it is absent.
    pub(crate) fn condition(&self, namespace: &str, name: &str, kind: &str) -> (String, String, String) {
        let path = format!("tracing.vivace.dev/v1alpha1/{namespace}/tracingclusters/{name}");
        let status = self.get(&path).unwrap_or_default()["status"].take();
        let conditions = status["conditions"].as_array().cloned().unwrap_or_default();
        let found = conditions
            .into_iter()
            .find(|condition| condition["type"] == kind)
            .unwrap_or_default();
        let text = |field: &str| found[field].as_str().unwrap_or_default().to_owned();
        (text("status"), text("reason"), text("message"))
    }
}
