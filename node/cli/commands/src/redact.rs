//! `vivace redact try`: a dry run of rules on the newest stored traces.
//!
//! The traces are read like any query's and the rules run here, so a reader learns nothing that its grant does not show.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use futures::StreamExt as _;
use model::proto::Fields;
use redaction::{Hit, Keys, Redactor};
use settings::listen::SINGLE_TENANT;

use super::api_client::ApiClient;
use crate::connect::ConnectArgs;

const CONCURRENT_LOOKUPS: usize = 4;
const EXAMPLE_CHARS_MAX: usize = 100;
/// Places that are listed for one rule.
const PLACES_MAX: usize = 20;

#[derive(Debug, Clone, Args)]
pub struct RedactArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Clone, Subcommand)]
enum Action {
    /// Show what each rule would change in the newest traces; changes nothing
    Try {
        /// A node's settings, a TracingCluster or TracingTenant, or a file with redact alone
        file: PathBuf,
        /// A TraceQL search for the traces
        #[arg(long, default_value = "{ }")]
        query: String,
        /// How far back traces are searched
        #[arg(long, default_value = "1h")]
        since: String,
        /// The number of traces
        #[arg(long, default_value_t = 1_000)]
        limit: u32,
        /// Address of a node's query port
        #[arg(long, env = "VIVACE_QUERY_URL", default_value = "http://127.0.0.1:3200")]
        url: String,
        /// The tenant, where there are several
        #[arg(long, env = "VIVACE_TENANT")]
        tenant: Option<String>,
        #[command(flatten)]
        connect: ConnectArgs,
    },
}

/// One rule's hits by place, each with the first result.
type Places = BTreeMap<String, (u64, String)>;

/// Runs the command and prints its result on `out`.
#[boxed::future(?Send)]
pub async fn command(args: RedactArgs, out: &mut dyn std::io::Write) -> anyhow::Result<()> {
    let Action::Try {
        file,
        query,
        since,
        limit,
        url,
        tenant,
        connect,
    } = args.action;
    let rules = settings::redaction::read(&file, tenant.as_deref().unwrap_or(SINGLE_TENANT))?;
    // Without the nodes' key, a hash is shown as its prefix.
    let redactor = Redactor::new(&rules, Keys::default()).map_err(anyhow::Error::msg)?;
    let node = ApiClient::new(&url, tenant, &connect)?;
    let parameters = [
        ("q", query),
        ("since", since),
        ("limit", limit.to_string()),
        ("spss", "1".to_owned()),
    ];
    let found = node.get("/api/search", &parameters, "application/json").await?;
    let answer: serde_json::Value = serde_json::from_slice(&found.body).context("the search's answer is not JSON")?;
    let ids = answer["traces"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|trace| trace["traceID"].as_str());
    let paths = Vec::from_iter(ids.map(|id| format!("/api/v2/traces/{id}")));
    let lookups = paths.iter().map(|path| node.get(path, &[], "application/protobuf"));
    let mut traces = futures::stream::iter(Vec::from_iter(lookups)).buffered(CONCURRENT_LOOKUPS);
    let (mut places, mut missing) = (vec![Places::new(); rules.len()], found.missing);
    while let Some(fetched) = traces.next().await.transpose()? {
        missing = missing.or(fetched.missing);
        // The first field of the response is the trace.
        if let Some(trace) = Fields::new(&fetched.body)
            .next_field()?
            .filter(|field| field.number == 1)
        {
            redactor.request(trace.bytes()?, |hit| count(&redactor, hit, &mut places[hit.rule]))?;
        }
    }
    writeln!(out, "In {} traces:", paths.len())?;
    for ((label, rule), places) in redactor.labels().zip(&rules).zip(places) {
        let hits: u64 = places.values().map(|(hits, _)| hits).sum();
        writeln!(out, "{label}, with {}: {hits} values", rule.with)?;
        let mut places = Vec::from_iter(places);
        places.sort_by_key(|(_, (hits, _))| std::cmp::Reverse(*hits));
        for (place, (hits, example)) in places.iter().take(PLACES_MAX) {
            writeln!(out, "{hits:>9}  {}{example}", quoting::terminal::line(place))?;
        }
        if places.len() > PLACES_MAX {
            writeln!(out, "{:>9}  and {} more places", "", places.len() - PLACES_MAX)?;
        }
    }
    missing.map_or(Ok(()), |missing| anyhow::bail!("some spans were not read: {missing}"))
}

fn count(redactor: &Redactor, hit: Hit<'_>, places: &mut Places) {
    let example = hit.result.map(|result| {
        let start: String = String::from_utf8_lossy(result)
            .chars()
            .take(EXAMPLE_CHARS_MAX)
            .collect();
        format!("  {start:?}")
    });
    // A key may hold a secret too.
    let place = redactor.text(&hit.place.to_string());
    places.entry(place).or_insert((0, example.unwrap_or_default())).0 += 1;
}
