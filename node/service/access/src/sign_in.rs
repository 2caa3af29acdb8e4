//! Sign-in to the web UI with OpenID Connect: the node's half of the authorization code flow with PKCE.
//!
//! The page asks where to send the browser ([`Access::authorization_url`]), and hands in the code that it comes back with
//! ([`Access::redeem`]). The node exchanges the code for an ID token, so the page talks to no other origin, the provider
//! needs no CORS, and a client secret stays on the node. The page then presents that token like any JWT. `state`, `nonce`
//! and the PKCE verifier live in the browser's tab: nodes keep no session, and each request may reach another node.
//!
//! Both calls need no credential. Invariants:
//! - codes and the client secret go only to the issuer's own origin, or to `sign_in.token_url`;
//! - discovery runs at most once per [`RETRY_INTERVAL`], and at most [`EXCHANGES_MAX`] exchanges run at a time;
//! - the browser is only sent to an https URL, or to the issuer's own origin.

use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, Url};
use serde::Deserialize;
use settings::{IssuerSettings, SignInSettings};
use tokio::sync::{Mutex, Semaphore};

use super::Access;
use super::keys::{IssuerKeys, client, discover, quoted, read, read_body};
use api_error::{ApiError, Kind};
use telemetry::request_error;

/// How long the outcome of discovery is cached after a success, and after a failure.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(600);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Concurrent requests to one issuer's token endpoint.
const EXCHANGES_MAX: usize = 8;
const DESCRIPTION_CHARS_MAX: usize = 400;

/// The sign-in state of one issuer.
pub(super) struct Provider {
    /// The last discovery, with the monotonic time until which it is used.
    discovered: Mutex<Option<(Duration, Result<Endpoints, String>)>>,
    exchanges: Semaphore,
}

impl Default for Provider {
    fn default() -> Self {
        Self {
            discovered: Mutex::default(),
            exchanges: Semaphore::new(EXCHANGES_MAX),
        }
    }
}

#[derive(Clone)]
struct Endpoints {
    authorization: Url,
    token: Url,
    http: Client,
}

/// An authorization code, with the values that bind it to the tab that asked for it.
#[derive(Deserialize)]
pub struct AuthorizationCode {
    /// The name in `access.issuers`.
    issuer: String,
    code: String,
    code_verifier: String,
    redirect_uri: String,
}

impl AuthorizationCode {
    /// The beginning of a provider's message, without the code and its verifier, which it may quote.
    fn removed_from(&self, message: &str) -> String {
        let secrets = [&self.code, &self.code_verifier]
            .into_iter()
            .filter(|secret| !secret.is_empty());
        let message = secrets.fold(message.to_owned(), |message, secret| message.replace(secret, "…"));
        message.chars().take(DESCRIPTION_CHARS_MAX).collect()
    }
}

impl std::fmt::Debug for AuthorizationCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Without the code and its verifier, which together buy a token.
        f.debug_struct("AuthorizationCode")
            .field("issuer", &self.issuer)
            .finish_non_exhaustive()
    }
}

impl Access {
    /// The names of the issuers that people can sign in with, each with its claim `iss`.
    pub fn sign_in_issuers(&self) -> Vec<(String, String)> {
        let issuers = self.issuers();
        let offered = issuers.iter().filter(|issuer| issuer.settings.sign_in.is_some());
        offered
            .map(|issuer| (issuer.name.clone(), issuer.settings.issuer.clone()))
            .collect()
    }

    /// The authorization request for an issuer, to which the page adds `redirect_uri`, `state`, `nonce` and the PKCE
    /// challenge.
    pub async fn authorization_url(&self, name: &str) -> Result<String, ApiError> {
        let (issuer, settings) = self.sign_in_issuer(name)?;
        let mut url = self.endpoints(&issuer, &settings).await?.authorization;
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &settings.client_id)
            .append_pair("scope", &settings.scopes.join(" "));
        Ok(url.into())
    }

    /// Exchanges a code for an ID token. The token is verified when it is presented, not here.
    pub async fn redeem(&self, code: &AuthorizationCode) -> Result<String, ApiError> {
        #[derive(Default, Deserialize)]
        struct Answer {
            id_token: Option<String>,
            error: Option<String>,
            error_description: Option<String>,
        }
        let (issuer, settings) = self.sign_in_issuer(&code.issuer)?;
        let Ok(_permit) = issuer.provider.exchanges.try_acquire() else {
            let message = format!("too many sign-ins at once, more than {EXCHANGES_MAX}: try again");
            return Err(ApiError::new(Kind::Throttled, message));
        };
        let Endpoints { token, http, .. } = self.endpoints(&issuer, &settings).await?;
        let failed = |problem: String| unavailable(&issuer, &problem);
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", &code.code),
            ("code_verifier", &code.code_verifier),
            ("redirect_uri", &code.redirect_uri),
        ];
        // Beside the header, Okta takes this field for a second credential.
        if settings.client_secret_file.is_none() {
            fields.insert(1, ("client_id", &settings.client_id));
        }
        let mut request = http
            .post(token)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form(&fields));
        if let Some(file) = &settings.client_secret_file {
            let secret = read(file).map_err(failed)?;
            // RFC 6749, 2.3.1: both are form-encoded before they go into the header.
            let [user, password] = [settings.client_id.as_str(), String::from_utf8_lossy(&secret).trim()]
                .map(|text| form(&[("", text)]).split_off(1));
            request = request.basic_auth(user, Some(password));
        }
        let response = request.send().await.map_err(request_error).map_err(failed)?;
        let status = response.status();
        let body = read_body(response).await.map_err(failed)?;
        let answer: Answer = serde_json::from_slice(&body).unwrap_or_default();
        match (answer.id_token, answer.error) {
            (Some(token), None) if status.is_success() => Ok(token),
            (_, Some(error)) if !status.is_server_error() => {
                let description = code.removed_from(&answer.error_description.unwrap_or_default());
                let problem = format!("{}: {description}", quoted(&error));
                tracing::warn!(target: "access", issuer = issuer.name, problem, "a sign-in was refused");
                let message = format!("{} has refused the sign-in: {}", issuer.name, quoted(&error));
                Err(ApiError::new(Kind::Rejected, message))
            }
            _ => Err(failed(format!(
                "its answer was {} and has no ID token",
                status.as_u16()
            ))),
        }
    }

    fn sign_in_issuer(&self, name: &str) -> Result<(Arc<IssuerKeys>, SignInSettings), ApiError> {
        let issuer = self.issuers().into_iter().find(|issuer| issuer.name == name);
        let found = issuer.and_then(|issuer| issuer.settings.sign_in.clone().map(|settings| (issuer, settings)));
        found.ok_or_else(|| ApiError::new(Kind::NotFound, "access.issuers has no such issuer with sign_in"))
    }

    async fn endpoints(&self, issuer: &IssuerKeys, settings: &SignInSettings) -> Result<Endpoints, ApiError> {
        let mut discovered = issuer.provider.discovered.lock().await;
        let now = self.clock.monotonic();
        let outcome = match discovered.as_ref().filter(|(until, _)| now < *until) {
            Some((_, outcome)) => outcome.clone(),
            None => {
                // If this request is dropped while it waits, the attempt still counts against the rate.
                *discovered = Some((now + RETRY_INTERVAL, Err("discovery was interrupted".to_owned())));
                let outcome = find_endpoints(&issuer.settings, settings).await;
                let interval = outcome.as_ref().map_or(RETRY_INTERVAL, |_| DISCOVERY_INTERVAL);
                *discovered = Some((self.clock.monotonic() + interval, outcome.clone()));
                outcome
            }
        };
        outcome.map_err(|problem| unavailable(issuer, &problem))
    }
}

async fn find_endpoints(issuer: &IssuerSettings, settings: &SignInSettings) -> Result<Endpoints, String> {
    let http = client(issuer.ca_file.clone()).await?;
    let document = discover(&http, &issuer.issuer).await?;
    let authorization = Url::parse(&document.authorization_endpoint)
        .ok()
        .filter(|url| url.scheme() == "https" || document.own_url(url.as_str()).is_some())
        .ok_or("its discovery document has no authorization_endpoint with https")?;
    let token = match &settings.token_url {
        Some(url) => Url::parse(url).ok(),
        None => document.own_url(&document.token_endpoint),
    };
    let token = token.ok_or_else(|| {
        let found = quoted(&document.token_endpoint);
        format!("its token endpoint is on another host: set sign_in.token_url, {found}")
    })?;
    Ok(Endpoints {
        authorization,
        token,
        http,
    })
}

/// Logs the problem, which may name files and internal hosts, and keeps it from the anonymous caller.
fn unavailable(issuer: &IssuerKeys, problem: &str) -> ApiError {
    tracing::warn!(target: "access", issuer = issuer.name, problem, "a sign-in has failed");
    let message = format!("the node cannot sign in with {}: its log says why", issuer.name);
    ApiError::new(Kind::Unavailable, message)
}

/// Encodes pairs as `application/x-www-form-urlencoded`.
fn form(pairs: &[(&str, &str)]) -> String {
    let url = Url::parse_with_params("form:", pairs).expect("a scheme alone is a URL");
    url.query().unwrap_or_default().to_owned()
}
