//! Tag names and tag values, in both versions of Tempo's API.

use http::HeaderMap;
use query::field::{Field, scope_from_word};

use crate::api::answer::{self, EncodedAnswer, ResponseFormat};
use crate::api::params::{self, Params, TagScope, refuse};
use crate::api::run::Api;
use backend::api_error::ApiError;
use backend::querier::{TagsAnswer, ValuesAnswer};

impl Api {
    pub(crate) async fn tags_v1(&self, headers: &HeaderMap, query: Option<&str>) -> Result<EncodedAnswer, ApiError> {
        let (answer, scope) = self.tag_names(headers, query).await?;
        answer::tags_v1(&answer, scope == TagScope::Intrinsic, ResponseFormat::of(headers))
    }

    pub(crate) async fn tags_v2(&self, headers: &HeaderMap, query: Option<&str>) -> Result<EncodedAnswer, ApiError> {
        let (answer, scope) = self.tag_names(headers, query).await?;
        answer::tags_v2(
            &answer,
            !matches!(scope, TagScope::Only(_)),
            ResponseFormat::of(headers),
        )
    }

    pub(crate) async fn values_v1(
        &self,
        name: &str,
        headers: &HeaderMap,
        query: Option<&str>,
    ) -> Result<EncodedAnswer, ApiError> {
        self.values(field_v1(name), headers, query, answer::values_v1).await
    }

    pub(crate) async fn values_v2(
        &self,
        name: &str,
        headers: &HeaderMap,
        query: Option<&str>,
    ) -> Result<EncodedAnswer, ApiError> {
        self.values(field_v2(name)?, headers, query, answer::values_v2).await
    }

    async fn tag_names(&self, headers: &HeaderMap, query: Option<&str>) -> Result<(TagsAnswer, TagScope), ApiError> {
        let caller = self.caller_of_clusters(headers)?;
        let params = params::parse_tags(&Params::parse(query)?, &self.rules(&caller))?;
        let scope = params.scope;
        Ok((self.run_tags(&caller, params, None).await?, scope))
    }

    async fn values(
        &self,
        field: Field,
        headers: &HeaderMap,
        query: Option<&str>,
        encode: fn(&ValuesAnswer, ResponseFormat) -> Result<EncodedAnswer, ApiError>,
    ) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller_of_clusters(headers)?;
        let format = ResponseFormat::of(headers);
        let params = params::parse_values(&Params::parse(query)?, &self.rules(&caller))?;
        let answer = self.run_values(&caller, field, params, None).await?;
        self.run_encoder(answer.values.bytes(), move || encode(&answer, format))
            .await
    }
}

/// Parses a tag name of the v1 API, which has unscoped attributes and its own names for a few intrinsics.
pub(super) fn field_v1(name: &str) -> Field {
    let intrinsic = match name {
        "root.name" => Some("rootName"),
        "root.service.name" => Some("rootServiceName"),
        "status.code" => Some("status"),
        "name" | "status" | "kind" | "duration" | "rootName" | "rootServiceName" | "traceDuration"
        | "statusMessage" => Some(name),
        _ => None,
    };
    match intrinsic.and_then(query::field::Intrinsic::from_bare) {
        Some(which) => Field::intrinsic(which),
        None => Field::attribute(None, name),
    }
}

/// Parses a tag name of the v2 API: a TraceQL field, or a scope and an unquoted key that TraceQL would need in quotes,
/// as clients assemble it from a tags response.
pub(crate) fn field_v2(name: &str) -> Result<Field, ApiError> {
    query::parse_field(name).or_else(|error| {
        if let Some((word, key)) = name.split_once('.')
            && (scope_from_word(word).is_some() || (word.is_empty() && !key.is_empty()))
        {
            return Ok(Field::attribute(scope_from_word(word), key));
        }
        let name = params::excerpt(name);
        Err(refuse(format!(
            "tag name is not valid intrinsic or scoped attribute: {name}: {error}"
        )))
    })
}
