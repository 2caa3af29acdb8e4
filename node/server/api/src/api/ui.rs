//! Serves the web UI: the HTML document at `/`, its files at `/ui/REVISION/FILE`, and its settings at `/api/status/ui`.
//! The files are in the crate `ui`.

use ::http::header::CACHE_CONTROL;
use ::http::{HeaderMap, HeaderValue};

use super::Api;
use super::answer::EncodedAnswer;
use super::status::json_page;
use crate::api_error::{ApiError, Kind};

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

    /// The settings that the page needs, with the limits of the caller's tenant.
    pub(super) fn ui_settings(&self, headers: &HeaderMap) -> Result<EncodedAnswer, ApiError> {
        let limits = self.caller(headers)?.limits;
        Ok(json_page(&serde_json::json!({
            "logs_url": self.settings.query.ui_logs_url,
            "search_range_max_seconds": limits.searched_range().duration().as_secs(),
            "metrics_range_max_seconds": limits.metrics_range_max.duration().as_secs(),
        })))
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
