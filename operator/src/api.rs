//! The Kubernetes API client, with a timeout and without retries, and the requests that several steps make.

use std::fmt::Debug;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::http::header::USER_AGENT;
use axum::http::{HeaderValue, Request};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{ConfigMap, ObjectReference, Secret};
use k8s_openapi::{ByteString, NamespaceResourceScope};
use kube::api::{Api, ListParams, PatchParams, PostParams};
use kube::client::{Body, ClientBuilder};
use kube::runtime::events::{Event, Recorder};
use kube::{Client, Config, Error, Resource};
use serde_json::Value;
use tower::{BoxError, Service};

use crate::names;
use crate::parsed::{ParsedResource, StandIn};

/// Timeout until the response headers arrive. A busy server may take seconds; the next reconciliation retries.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A client without retries. The library retries status 429 with backoff, but an eviction that a disruption budget
/// refuses has that status too, and would block the reconciliation for minutes.
pub fn client(mut config: Config) -> Result<Client, Error> {
    config.default_retry = false;
    // The API server takes the user agent for the field manager of a write that names none.
    config
        .headers
        .push((USER_AGENT, HeaderValue::from_static(names::MANAGER)));
    let limited = tower::layer::layer_fn(ResponseTimeout);
    Ok(ClientBuilder::try_from(config)?.with_layer(&limited).build())
}

/// Times out unanswered requests. Watches may be quiet for as long as nothing changes.
#[derive(Debug, Clone)]
struct ResponseTimeout<S>(S);

impl<S> Service<Request<Body>> for ResponseTimeout<S>
where
    S: Service<Request<Body>, Response: 'static, Error: Into<BoxError>, Future: Send + 'static>,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<S::Response, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
        let method = request.method().clone();
        let response = self.0.call(request).map(|response| response.map_err(Into::into));
        if is_watch {
            return response.boxed();
        }
        let within = tokio::time::timeout(RESPONSE_TIMEOUT, response.boxed());
        let late = || BoxError::from(format!("the API server did not answer within {RESPONSE_TIMEOUT:?}"));
        // The client's buffer makes the call on its own task, and the reconciliation polls this future.
        Box::pin(async move {
            // The path is left out, because it may name a tenant.
            let span = self_tracing::Span::client("kubernetes").with_name("http.request.method", method);
            span.record(within.await.unwrap_or_else(|_| Err(late())))
        })
    }
}

/// Lists objects in all namespaces, or in `namespace` alone if RBAC forbids that. Unreadable ones are left out.
pub async fn list_visible<K>(client: &Client, namespace: &str, params: &ListParams) -> Result<Vec<K>, Error>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + StandIn + Debug,
{
    let list = match Api::<ParsedResource<K>>::all(client.clone()).list(params).await {
        Err(Error::Api(status)) if status.code == 403 => Api::namespaced(client.clone(), namespace).list(params).await,
        other => other,
    };
    Ok(list?.into_iter().filter_map(ParsedResource::readable).collect())
}

/// The value of one key of a Secret; `None` if the Secret or the key does not exist.
pub(crate) async fn secret_value(
    client: &Client,
    namespace: &str,
    name: &str,
    key: &str,
) -> Result<Option<ByteString>, Error> {
    let api = Api::<Secret>::namespaced(client.clone(), namespace);
    Ok(api.get_opt(name).await?.and_then(|secret| secret.data?.remove(key)))
}

/// The value of one key of a ConfigMap; `None` if the ConfigMap or the key does not exist.
pub(crate) async fn config_map_value(
    client: &Client,
    namespace: &str,
    name: &str,
    key: &str,
) -> Result<Option<String>, Error> {
    let api = Api::<ConfigMap>::namespaced(client.clone(), namespace);
    Ok(api.get_opt(name).await?.and_then(|map| map.data?.remove(key)))
}

/// Parameters of a merge patch under the operator's field manager.
pub(crate) fn patch_params() -> PatchParams {
    PatchParams {
        field_manager: Some(names::MANAGER.to_owned()),
        ..PatchParams::default()
    }
}

/// Parameters of a create or replace request under the operator's field manager.
pub(crate) fn post_params() -> PostParams {
    PostParams {
        field_manager: Some(names::MANAGER.to_owned()),
        ..PostParams::default()
    }
}

/// Publishes an event, best effort.
pub(crate) async fn publish_event(recorder: &Recorder, event: &Event, about: &ObjectReference) {
    if let Err(error) = recorder.publish(event, about).await {
        tracing::debug!(%error, "an event could not be written");
    }
}

/// Adds null for obsolete stored fields, which a merge patch would otherwise keep.
pub(crate) fn add_nulls(patch: &mut Value, stored: &Value) {
    if let (Value::Object(patch), Value::Object(stored)) = (patch, stored) {
        for (key, former) in stored {
            add_nulls(patch.entry(key).or_insert(Value::Null), former);
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests which unanswered requests time out.

    use tower::service_fn;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_time_out_and_watches_do_not() {
        for (path, ends) in [("/api/v1/pods", true), ("/api/v1/pods?limit=5&watch=true", false)] {
            let silent = service_fn(async |_: Request<Body>| std::future::pending::<Result<(), BoxError>>().await);
            let request = Request::get(path).body(Body::empty()).unwrap();
            let pending = ResponseTimeout(silent).call(request);
            let ended = tokio::time::timeout(Duration::from_secs(120), pending).await;
            assert_eq!(ended.is_ok_and(|response| response.is_err()), ends, "{path}");
        }
    }
}
