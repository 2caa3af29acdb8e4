//! A search that `vivace query` sends again and again, for an expectation or for `--follow`.

use std::time::Duration;

use settings::Period;
use tokio::time::Instant;

use super::{DEFAULT_SINCE, JSON, Operation, Output, PROTOBUF, QueryArgs, Screen, indented, print, request};
use crate::api_client::{ApiClient, Fetched};

pub(super) struct RepeatedSearch<'a> {
    node: &'a ApiClient,
    search: Operation,
    args: &'a QueryArgs,
    begun: Instant,
}

impl<'a> RepeatedSearch<'a> {
    /// Errors: the words are neither a search, nor a trace id, nor a text to find.
    pub(super) fn new(node: &'a ApiClient, words: &[String], args: &'a QueryArgs) -> anyhow::Result<Self> {
        let search = match Operation::of(words, false)? {
            Operation::Search(query) => Operation::Search(query),
            Operation::Trace(id) => Operation::Search(format!("{{ trace:id = \"{id}\" }}")),
            Operation::Words(text) => match query::shorthand::filter_of(&text) {
                _ if args.substring => Operation::Text(text),
                Some(filter) => Operation::Search(filter),
                None => Operation::Words(query::shorthand::unquoted(&text).unwrap_or(&text).to_owned()),
            },
            _ => anyhow::bail!(
                "--expect, --wait-for and --follow need a search, such as '{{ status = error }}' or '{{ }} | count() > 5'"
            ),
        };
        Ok(Self {
            node,
            search,
            args,
            begun: Instant::now(),
        })
    }

    /// The length of a relative range. The range keeps its start, so that no match leaves it during a wait.
    pub(super) fn range_length(&self) -> Duration {
        let since = self.args.since.unwrap_or(DEFAULT_SINCE);
        since.duration().saturating_add(self.begun.elapsed())
    }

    /// Asks about the range of the arguments, in their output format.
    pub(super) async fn ask(&self) -> anyhow::Result<Fetched> {
        let args = QueryArgs {
            since: Some(whole_seconds(self.range_length())),
            ..self.args.clone()
        };
        self.ask_with(&args).await
    }

    pub(super) async fn ask_with(&self, args: &QueryArgs) -> anyhow::Result<Fetched> {
        let (path, parameters) = request(&self.search, args);
        let accept = if args.output == Output::Json { JSON } else { PROTOBUF };
        self.node.get(&path, &parameters, accept).await
    }

    pub(super) fn text_of(&self, answer: Fetched) -> anyhow::Result<String> {
        match self.args.output {
            Output::Json => Ok(indented(&answer.body)),
            Output::Text => print(&self.search, answer, Screen::detect()),
        }
    }
}

pub(super) fn whole_seconds(length: Duration) -> Period {
    Period::secs(length.as_secs_f64().round().max(1.0) as u64)
}
