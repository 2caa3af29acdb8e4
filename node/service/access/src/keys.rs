//! Issuers' keys (OIDC discovery, JWKS): fetching, caching and key rotation.
//!
//! Owns [`IssuerKeys`], and [`refresh_keys`], the only task that fetches keys. They are read from a file, from a configured URL, or
//! from the URL in the issuer's discovery document.
//!
//! Invariants:
//! - only configured hosts are contacted: redirects are not followed, and a discovery document may only name a URL of
//!   its own origin;
//! - regardless of the tokens presented, an issuer's keys are fetched at most once per [`REFETCH_MIN`];
//! - after a failed fetch the previous keys stay valid for [`KEYS_VALID_FOR`]. They are cached in the data directory,
//!   so they survive a restart; an unreadable cache file is ignored.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use jiff::{SignedDuration, Timestamp};
use model::Clock;
use parking_lot::Mutex;
use process::blocking;
use reqwest::{Client, Url, redirect};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use settings::IssuerSettings;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::Access;
use super::jwks::{BYTES_MAX, KeySet};
use super::jwt::LEEWAY;
use super::sign_in::Provider;
use telemetry::request_error;

/// How often an issuer's keys are fetched; a key file is polled every [`POLL_INTERVAL`].
const FETCH_INTERVAL: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum interval between two fetches from an issuer.
const REFETCH_MIN: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long keys stay valid after they were fetched.
const KEYS_VALID_FOR: SignedDuration = SignedDuration::from_hours(24);
/// How far a key file may lag behind its issuer, since the process that writes it may be down. Equal to a token's
/// maximum lifetime, so that no token is rejected for a key that is not in the file yet.
const FILE_LAG_MAX: SignedDuration = SignedDuration::from_hours(24);
/// Maximum number of requests that wait for a key, and how long each waits.
const WAITING_MAX: usize = 64;
const KEY_TIMEOUT: Duration = Duration::from_secs(2);
const NOTICE: &str = "issuers";
const FOLDER: &str = "issuer-keys";
const VERSION: u32 = 1;

/// One issuer with its keys.
pub(super) struct IssuerKeys {
    pub(super) name: String,
    pub(super) settings: IssuerSettings,
    pub(super) provider: Provider,
    known: ArcSwapOption<FetchedKeys>,
    /// The cache of the last fetched keys; `None` if the keys are read from `jwks_file`.
    cache_file: Option<PathBuf>,
    refresh: Mutex<RefreshState>,
    /// Notified when a fetch has ended.
    fetched: watch::Sender<()>,
    waiting: Semaphore,
    /// Wakes [`refresh_keys`].
    wake: Arc<Notify>,
    clock: Arc<dyn Clock>,
}

impl std::fmt::Debug for IssuerKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IssuerKeys")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(super) struct FetchedKeys {
    pub(super) keys: Arc<KeySet>,
    json: Vec<u8>,
    /// When their fetch began.
    as_of: Timestamp,
}

/// The state of key refreshes; times are monotonic.
#[derive(Debug, Default)]
struct RefreshState {
    started_at: Option<Duration>,
    is_running: bool,
    is_wanted: bool,
    /// Why the last fetch has failed.
    problem: Option<String>,
}

/// The format of the cache file in the data directory.
#[derive(Serialize, Deserialize)]
struct StoredKeys<'j> {
    version: u32,
    fetched_at: Timestamp,
    #[serde(borrow)]
    jwks: &'j RawValue,
}

impl IssuerKeys {
    /// Starts with the keys that are available without a network request.
    pub(super) fn new(name: &str, settings: &IssuerSettings, access: &Access) -> Self {
        let now = access.now();
        let source = [&settings.issuer, settings.jwks_url.as_ref().unwrap_or(&settings.issuer)].map(String::as_str);
        let id = twox_hash::XxHash3_64::oneshot(source.join("\n").as_bytes());
        let is_fetched = settings.jwks_file.is_none();
        let issuer = Self {
            name: name.to_owned(),
            settings: settings.clone(),
            provider: Provider::default(),
            known: ArcSwapOption::empty(),
            cache_file: is_fetched.then(|| access.data_dir.join(FOLDER).join(format!("{id:016x}.json"))),
            refresh: Mutex::default(),
            fetched: watch::Sender::new(()),
            waiting: Semaphore::new(WAITING_MAX),
            wake: Arc::clone(&access.wake),
            clock: Arc::clone(&access.clock),
        };
        match &issuer.cache_file {
            None => issuer.read_jwks_file(now),
            Some(file) => issuer.known.store(load_stored(file).map(Arc::new)),
        }
        issuer
    }

    /// Calls `inspect` with the keys, if they are still valid.
    pub(super) fn with_keys<T>(&self, now: Timestamp, inspect: impl FnOnce(&FetchedKeys) -> T) -> Option<T> {
        let known = self.known.load();
        let known = known.as_ref()?;
        let is_current = self.cache_file.is_none() || now.duration_since(known.as_of).abs() < KEYS_VALID_FOR;
        is_current.then(|| inspect(known))
    }

    /// Whether these keys are too recent for a token's unknown key to be a newly rotated one. The token is valid from
    /// `not_before` and was presented at `now`.
    pub(super) fn rules_out_new_key(&self, known: &FetchedKeys, not_before: Option<Timestamp>, now: Timestamp) -> bool {
        let as_of = match self.cache_file {
            Some(_) => known.as_of,
            // The key may be in the file that could not be read.
            None if self.refresh.lock().problem.is_some() => return false,
            None => now.saturating_sub(FILE_LAG_MAX).unwrap_or(Timestamp::MIN),
        };
        as_of >= now || not_before.is_some_and(|not_before| as_of.duration_since(not_before) > LEEWAY)
    }

    /// Requests a new fetch of the keys and waits for it, within the limits on rate, waiters and time.
    pub(super) async fn refresh_and_wait(&self) {
        let Ok(_permit) = self.waiting.try_acquire() else {
            return;
        };
        let mut fetched = self.fetched.subscribe();
        {
            let mut refresh = self.refresh.lock();
            refresh.is_wanted = true;
            let is_soon = refresh.is_running
                || refresh
                    .started_at
                    .is_none_or(|started_at| self.since(started_at) >= REFETCH_MIN);
            if self.cache_file.is_none() || !is_soon {
                return;
            }
        }
        self.wake.notify_one();
        let _ = tokio::time::timeout(KEY_TIMEOUT, fetched.changed()).await;
    }

    fn since(&self, monotonic: Duration) -> Duration {
        self.clock.monotonic().saturating_sub(monotonic)
    }

    /// Whether a fetch is due. If so, marks it as running, and the caller must perform it.
    fn try_start_fetch(&self) -> bool {
        let mut refresh = self.refresh.lock();
        let pause = match (&self.cache_file, refresh.is_wanted || refresh.problem.is_some()) {
            (None, _) => POLL_INTERVAL,
            (Some(_), true) => REFETCH_MIN,
            (Some(_), false) => FETCH_INTERVAL,
        };
        let is_due = !refresh.is_running
            && refresh
                .started_at
                .is_none_or(|started_at| self.since(started_at) >= pause);
        if is_due {
            refresh.started_at = Some(self.clock.monotonic());
            (refresh.is_running, refresh.is_wanted) = (true, false);
        }
        is_due
    }

    async fn fetch(&self, now: Timestamp) {
        if let Some(file) = self.settings.jwks_file.clone() {
            let json = blocking::call(move || read(&file)).await;
            self.finish_fetch(json.and_then(|json| self.install(json, now)));
        } else {
            let json = download(&self.settings).await;
            let outcome = json.and_then(|json| self.install(json, now));
            if let (Ok(()), Some(file)) = (&outcome, &self.cache_file)
                && let Err(error) = self.write(file).await
            {
                tracing::warn!(target: "access", issuer = self.name, %error, "keys cannot be kept in the data directory");
            }
            self.finish_fetch(outcome);
        }
    }

    fn read_jwks_file(&self, now: Timestamp) {
        if let Some(file) = &self.settings.jwks_file {
            self.finish_fetch(read(file).and_then(|json| self.install(json, now)));
        }
    }

    fn install(&self, json: Vec<u8>, now: Timestamp) -> Result<(), String> {
        let known = self.known.load();
        let same = known.as_ref().filter(|known| known.json == json);
        let keys = match same {
            Some(known) => Arc::clone(&known.keys),
            None => Arc::new(KeySet::parse(&json)?),
        };
        if same.is_none() {
            tracing::info!(target: "access", issuer = self.name, "new keys of an issuer are in effect");
        }
        self.known.store(Some(Arc::new(FetchedKeys { keys, json, as_of: now })));
        Ok(())
    }

    fn finish_fetch(&self, outcome: Result<(), String>) {
        let mut refresh = self.refresh.lock();
        refresh.is_running = false;
        let problem = outcome.err();
        if let Some(problem) = problem
            .as_ref()
            .filter(|problem| refresh.problem.as_ref() != Some(problem))
        {
            tracing::error!(target: "access", issuer = self.name, problem, "cannot fetch an issuer's keys; the former ones stay valid for a day");
        }
        refresh.problem = problem;
    }

    async fn write(&self, file: &Path) -> anyhow::Result<()> {
        let Some(known) = self.known.load_full() else {
            return Ok(());
        };
        let stored = serde_json::to_vec(&StoredKeys {
            version: VERSION,
            fetched_at: known.as_of,
            jwks: serde_json::from_slice(&known.json)?,
        })?;
        let new = file.with_extension("new");
        tokio::fs::create_dir_all(file.parent().unwrap_or(file)).await?;
        tokio::fs::write(&new, stored).await?;
        Ok(tokio::fs::rename(&new, file).await?)
    }

    /// The last fetch error, as a notice for operators.
    pub(super) fn problem(&self) -> Option<String> {
        let refresh = self.refresh.lock();
        let problem = refresh.problem.as_ref()?;
        Some(format!("no keys of issuer {}: {problem}", self.name))
    }

    /// When the keys were fetched.
    pub(super) fn as_of(&self) -> Option<Timestamp> {
        self.known.load().as_ref().map(|known| known.as_of)
    }
}

/// Fetches keys until stopped.
pub async fn refresh_keys(access: Arc<Access>, stop: CancellationToken) {
    let mut fetches = JoinSet::new();
    loop {
        for issuer in access.issuers() {
            if issuer.try_start_fetch() {
                let (access, now) = (Arc::clone(&access), access.now());
                fetches.spawn(async move {
                    issuer.fetch(now).await;
                    access.report_fetch_errors();
                    issuer.fetched.send_replace(());
                });
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = access.wake.notified() => access.report_fetch_errors(),
            Some(_) = fetches.join_next() => {}
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

impl Access {
    /// Reports at `/status` the issuers whose keys cannot be fetched.
    fn report_fetch_errors(&self) {
        let problems: Vec<_> = self.issuers().iter().filter_map(|issuer| issuer.problem()).collect();
        self.notices
            .set(NOTICE, (!problems.is_empty()).then(|| problems.join("; ")));
    }
}

/// The keys that an earlier process stored in the data directory.
fn load_stored(file: &Path) -> Option<FetchedKeys> {
    let text = std::fs::read(file).ok()?;
    let stored: StoredKeys<'_> = serde_json::from_slice(&text).ok()?;
    let json = stored.jwks.get().as_bytes().to_vec();
    (stored.version == VERSION).then_some(())?;
    Some(FetchedKeys {
        keys: Arc::new(KeySet::parse(&json).ok()?),
        json,
        as_of: stored.fetched_at,
    })
}

pub(super) fn read(file: &Path) -> Result<Vec<u8>, String> {
    use std::io::Read as _;
    let failed = |error: std::io::Error| format!("cannot read {}: {error}", file.display());
    let mut text = Vec::new();
    let file = std::fs::File::open(file).map_err(failed)?;
    // Reading one extra byte detects a file that is too large.
    file.take(BYTES_MAX as u64 + 1).read_to_end(&mut text).map_err(failed)?;
    Ok(text)
}

async fn download(settings: &IssuerSettings) -> Result<Vec<u8>, String> {
    let http = client(settings.ca_file.clone()).await?;
    let url = match &settings.jwks_url {
        Some(address) => parse_url(address)?,
        None => {
            let document = discover(&http, &settings.issuer).await?;
            let url = document.own_url(&document.jwks_uri);
            url.ok_or_else(|| {
                format!(
                    "its keys are on another host: set jwks_url, {}",
                    quoted(&document.jwks_uri)
                )
            })?
        }
    };
    get(&http, url).await
}

/// An issuer's discovery document. Issuers for machines, such as Kubernetes, have no endpoints.
#[derive(Deserialize)]
pub(super) struct Discovery {
    issuer: String,
    jwks_uri: String,
    #[serde(default)]
    pub(super) authorization_endpoint: String,
    #[serde(default)]
    pub(super) token_endpoint: String,
}

impl Discovery {
    /// Parses a URL of the document; `None` unless it has the issuer's origin.
    pub(super) fn own_url(&self, text: &str) -> Option<Url> {
        let origin = Url::parse(&self.issuer).ok()?.origin();
        Url::parse(text).ok().filter(|url| url.origin() == origin)
    }
}

pub(super) async fn discover(http: &Client, issuer: &str) -> Result<Discovery, String> {
    let address = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let json = get(http, parse_url(&address)?).await?;
    let found: Discovery =
        serde_json::from_slice(&json).map_err(|_| "its discovery document cannot be read".to_owned())?;
    if found.issuer != issuer {
        return Err(format!("its discovery document belongs to {}", quoted(&found.issuer)));
    }
    Ok(found)
}

fn parse_url(text: &str) -> Result<Url, String> {
    Url::parse(text).map_err(|_| "its address is no URL".to_owned())
}

/// Quotes and truncates external text for a message.
pub(super) fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(200).collect::<String>())
}

async fn get(http: &Client, url: Url) -> Result<Vec<u8>, String> {
    let response = http.get(url).send().await.map_err(request_error)?;
    if response.status() != reqwest::StatusCode::OK {
        let hint = if response.status().is_redirection() {
            ": redirects are not followed"
        } else {
            ""
        };
        return Err(format!("its answer was {}{hint}", response.status().as_u16()));
    }
    read_body(response).await
}

pub(super) async fn read_body(mut response: reqwest::Response) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(request_error)? {
        body.extend_from_slice(&chunk);
        if body.len() > BYTES_MAX {
            return Err("its answer has more than 256 KiB".to_owned());
        }
    }
    Ok(body)
}

pub(super) async fn client(ca_file: Option<PathBuf>) -> Result<Client, String> {
    blocking::call(move || build_client(ca_file.as_deref())).await
}

/// The proxy in `HTTPS_PROXY`, for issuers outside the cluster that `NO_PROXY` does not name.
fn egress_proxy() -> Result<reqwest::Proxy, String> {
    let mut variables = ["HTTPS_PROXY", "https_proxy"].into_iter();
    let address = variables.find_map(|name| std::env::var(name).ok().filter(|address| !address.is_empty()));
    let with_scheme = |address: String| {
        if address.contains("://") {
            address
        } else {
            format!("http://{address}")
        }
    };
    // The address may hold a password, so the error does not quote it.
    let proxy = address.map(|address| Url::parse(&with_scheme(address))).transpose();
    let proxy = proxy.map_err(|_| "HTTPS_PROXY is not a URL")?;
    let choose = move |url: &Url| proxy.clone().filter(|_| is_outside_cluster(url));
    Ok(reqwest::Proxy::custom(choose).no_proxy(reqwest::NoProxy::from_env()))
}

fn is_outside_cluster(url: &Url) -> bool {
    let is_inside = |name: &str| !name.contains('.') || name.ends_with(".svc") || name.ends_with(".cluster.local");
    url.scheme() == "https" && url.domain().is_some_and(|name| !is_inside(name))
}

/// Reads `ca_file`, or else the system's authorities.
fn build_client(ca_file: Option<&Path>) -> Result<Client, String> {
    let mut builder = Client::builder()
        .user_agent(concat!("vivace/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .no_proxy()
        .proxy(egress_proxy()?)
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(RESPONSE_TIMEOUT);
    if let Some(file) = ca_file {
        let authorities = reqwest::Certificate::from_pem_bundle(&read(file)?).map_err(request_error)?;
        builder = builder.tls_certs_only(authorities);
    }
    builder.build().map_err(request_error)
}

#[cfg(test)]
mod tests;
