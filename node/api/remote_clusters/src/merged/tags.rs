//! Unites the names and values of attributes that the clusters suggest, and adds the label of the source.

use std::collections::BTreeSet;

use model::Scope;
use query::ast::Expr;
use query::field::{PRECEDENCE, scope_word};
use query::source::TimeRange;
use query::source_label::{SOURCE_KEY, is_source};
use query::tags::TagValues;
use query::value::Static;

use super::SeveralClusters;
use crate::Question;
use crate::protocol::question::Tags;
use crate::sources::off_runtime;
use backend::api_error::ApiError;
use backend::querier::{TagsAnswer, TagsQuery, ValuesAnswer, ValuesQuery};

fn tags_of(source: &str, subject: String, filter: Option<&Expr>, window: Option<TimeRange>, count_max: usize) -> Tags {
    Tags {
        subject,
        filter: filter.map(|filter| format!("{{ {} }}", filter.for_source(source))),
        window: window.map(Into::into),
        count_max: count_max as u64,
    }
}

impl SeveralClusters {
    pub(super) async fn merged_names(&self, query: TagsQuery) -> Result<TagsAnswer, ApiError> {
        let question_for = |name: &str| {
            let scope = query.scope.map(scope_word).unwrap_or_default().to_owned();
            Question::TagNames(tags_of(
                name,
                scope,
                query.filter.as_ref(),
                query.window,
                query.names_max,
            ))
        };
        let mut inquiry = self.sources.inquiry(self.search_timeout);
        let replies = inquiry.ask_all(question_for).await?;
        let mut answer = TagsAnswer {
            scopes: Vec::new(),
            is_truncated: replies.iter().any(|(_, reply)| reply.is_truncated),
            stats: inquiry.finish().0,
        };
        for scope in query.scope.map_or(PRECEDENCE.to_vec(), |scope| vec![scope]) {
            let lists = replies.iter().flat_map(|(_, reply)| &reply.names);
            let of_scope = lists.filter(|(own, _)| *own == scope).flat_map(|(_, names)| names);
            let mut names = BTreeSet::from_iter(of_scope.map(String::as_str));
            names.extend((scope == Scope::Resource).then_some(SOURCE_KEY));
            answer.is_truncated |= names.len() > query.names_max;
            let kept = names.into_iter().take(query.names_max).map(str::to_owned);
            answer.scopes.push((scope, kept.collect()));
        }
        Ok(answer)
    }

    pub(super) async fn merged_values(&self, query: ValuesQuery) -> Result<ValuesAnswer, ApiError> {
        if is_source(&query.field) {
            let names = BTreeSet::from_iter(self.sources.list.iter().map(|source| source.name.as_str()));
            return Ok(ValuesAnswer {
                is_truncated: names.len() > query.values_max,
                values: names.into_iter().take(query.values_max).map(Static::str).collect(),
                ..ValuesAnswer::default()
            });
        }
        let question_for = |name: &str| {
            let field = query.field.to_string();
            Question::TagValues(tags_of(
                name,
                field,
                query.filter.as_ref(),
                query.window,
                query.values_max,
            ))
        };
        let mut inquiry = self.sources.inquiry(self.search_timeout);
        let replies = inquiry.ask_all(question_for).await?;
        let stats = inquiry.finish().0;
        let uniting = off_runtime(replies, &self.sources, move |replies| {
            let mut united = TagValues::new(query.values_max);
            let mut is_truncated = false;
            for (_, reply) in replies {
                is_truncated |= reply.is_truncated;
                reply.values.into_iter().for_each(|value| united.add(value));
            }
            is_truncated |= united.is_truncated();
            let mut values = united.into_list();
            is_truncated |= values.truncate_to(query.bytes_max);
            Ok(ValuesAnswer {
                values,
                stats,
                is_truncated,
            })
        });
        uniting.await
    }
}
