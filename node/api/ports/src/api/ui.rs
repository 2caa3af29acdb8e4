//! Serves the web UI: the HTML document at `/`, its files at `/ui/REVISION/FILE`, its settings at `/api/status/ui`, and
//! its sign-in at `/api/sign-in`. The files are in the crate `ui`.

mod links;
mod trace_file;

use ::http::header::CACHE_CONTROL;
use ::http::{HeaderMap, HeaderValue};

use crate::api::answer::EncodedAnswer;
use crate::api::answer::plain::json_page;
use crate::api::params::{Params, price_list, refuse};
use crate::api::run::Api;
use backend::api_error::{ApiError, Kind};

/// A file never changes under its revision.
const IMMUTABLE: HeaderValue = HeaderValue::from_static("public, max-age=31536000, immutable");
/// The document names the revision, so browsers must revalidate it on every load.
const NO_CACHE: HeaderValue = HeaderValue::from_static("no-cache");
const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");

impl Api {
    pub(super) fn ui_document(&self) -> Result<EncodedAnswer, ApiError> {
        self.check_ui()?;
        Ok(encode(ui::document(), NO_CACHE))
    }

    /// During a rolling upgrade, one node's document may request its files from another. That node serves its own
    /// files, which must not be cached under the requested revision.
    pub(super) fn ui_file(&self, revision: &str, name: &str) -> Result<EncodedAnswer, ApiError> {
        self.check_ui()?;
        let file = ui::file(name).ok_or_else(|| ApiError::new(Kind::NotFound, "the web UI has no such file"))?;
        let is_immutable = revision == ui::revision() && !ui::is_from_disk();
        Ok(encode(file, if is_immutable { IMMUTABLE } else { NO_STORE }))
    }

    /// The settings that the page needs, with the limits of the caller's tenant and the grants of its view.
    pub(super) fn ui_settings(&self, headers: &HeaderMap) -> Result<EncodedAnswer, ApiError> {
        let caller = self.local_caller(headers)?;
        let clusters = self.readable_clusters(&caller, headers)?;
        let limits = caller.limits;
        let tenants = Vec::from_iter(caller.tenants.iter().map(|tenant| tenant.as_str()));
        let mut settings = serde_json::json!({
            "view": caller.view_grants,
            "thinned_before_ms": caller.tenants.iter().filter_map(|tenant| self.querier.thinned_until(tenant)).max().map(|until| until / 1_000_000),
            "retention": limits.retention.to_string(),
            "thin_after": limits.thins_after().map(|after| after.to_string()),
            "prices": price_list::for_page(&caller.prices),
            "logs_url": self.settings.query.ui_logs_url,
            "links": links::for_page(&self.context.links.load(), &self.context.span_metrics.load(), &tenants, self.tenancy.is_multitenant()),
            "search_range_max_seconds": limits.searched_range().duration().as_secs(),
            "metrics_range_max_seconds": limits.metrics_range_max.duration().as_secs(),
        });
        if clusters.len() > 1 {
            settings["clusters"] = clusters.into_iter().map(|cluster| cluster.name).collect();
        }
        Ok(json_page(&settings))
    }

    /// With `issuer`, the URL at which a user signs in; without, the issuers that offer it.
    pub(super) async fn sign_in(&self, query: Option<&str>) -> Result<EncodedAnswer, ApiError> {
        self.check_ui()?;
        Ok(json_page(&match Params::parse(query)?.get("issuer") {
            Some(name) => serde_json::json!({"url": self.access.authorization_url(name).await?}),
            None => {
                let issuers = self.access.sign_in_issuers().into_iter();
                let issuers = issuers.map(|(name, issuer)| serde_json::json!({"name": name, "issuer": issuer}));
                serde_json::json!({"issuers": issuers.collect::<Vec<_>>()})
            }
        }))
    }

    pub(super) async fn sign_in_token(&self, body: &[u8]) -> Result<EncodedAnswer, ApiError> {
        self.check_ui()?;
        let code = serde_json::from_slice(body)
            .map_err(|_| refuse("the body must have the strings issuer, code, code_verifier and redirect_uri"))?;
        Ok(json_page(
            &serde_json::json!({"id_token": self.access.redeem(&code).await?}),
        ))
    }

    fn check_ui(&self) -> Result<(), ApiError> {
        if self.settings.query.ui_enabled {
            return Ok(());
        }
        let message = "the web UI is disabled: query.ui_enabled is false";
        Err(ApiError::new(Kind::NotFound, message))
    }
}

fn encode(file: ui::File, caching: HeaderValue) -> EncodedAnswer {
    let mut encoded = EncodedAnswer::new(file.bytes, file.content_type);
    for &(name, value) in ui::HEADERS {
        encoded.headers.insert(name, HeaderValue::from_static(value));
    }
    encoded.headers.insert(CACHE_CONTROL, caching);
    encoded
}
