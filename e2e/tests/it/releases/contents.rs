//! Compares a node's answers with the spans that a fixture's release was sent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use serde_json::Value;
use vivace_e2e::client::{FoundTrace, Otlp, Reply, Tempo, hex};
use vivace_e2e::releases::{
    ARCHIVE_NOTE, DROPPED_KEY, FAILING, Feature, HASHED_KEY, HASHED_VALUE, Member, Place, REDACTED, Release, SAMPLED,
    SAVED_QUERY, THINNED,
};
use vivace_e2e::shop::of_service;
use vivace_e2e::spans::{FullSpan, content_hash, flatten, text};

const DAY_SECONDS: u64 = 86_400;
/// How long answers may be partial or refused after a start.
const PATIENCE: Duration = Duration::from_secs(120);
/// The most traces of a tenant that are looked up by id. Searches and counts cover the others.
const LOOKUPS_MAX: usize = 60;

/// One tenant of a fixture.
struct Tenant<'a> {
    name: &'a str,
    reader: Tempo,
    recorded_unix_seconds: u64,
    has_summaries: bool,
    archived_trace: Option<&'a str>,
    sent: Vec<FullSpan>,
}

/// The answer was wrong, and did not say so. Asking again would hide that.
#[derive(Debug)]
struct Wrong(String);

impl std::fmt::Display for Wrong {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

fn expect<T: PartialEq + std::fmt::Debug>(what: &str, found: &T, expected: &T) -> Result<()> {
    ensure!(
        found == expected,
        Wrong(format!("{what}: {found:?} instead of {expected:?}"))
    );
    Ok(())
}

/// Asserts that the node has exactly the spans of these `places`, and the incident.
pub(super) async fn assert_contents(release: &Release, member: &Member, places: &[Place]) {
    let deadline = Instant::now() + PATIENCE;
    while let Err(error) = check_contents(release, member, places).await {
        let may_pass = !error.is::<Wrong>() && Instant::now() < deadline;
        assert!(may_pass, "{}: {error:#}", release.folder.display());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    member.node.assert_no_panic().unwrap();
}

async fn check_contents(release: &Release, member: &Member, places: &[Place]) -> Result<()> {
    for name in release.tenants() {
        let sent = places.iter().flat_map(|place| release.sent(name, *place).unwrap());
        let tenant = Tenant {
            name,
            reader: Tempo::new(&member.node.http_url(), Some(name))?,
            recorded_unix_seconds: release.manifest.recorded_unix_seconds,
            // The releases without thinning have no summaries either.
            has_summaries: release.has(Feature::Thinning),
            archived_trace: release.manifest.archived_trace.as_deref().filter(|_| name == THINNED),
            sent: flatten(sent.collect()),
        };
        tenant.check().await.context(name.to_owned())?;
    }
    if let Some(id) = &release.manifest.incident {
        let reader = Tempo::new(&member.node.http_url(), Some(FAILING))?;
        let record: Value = reader.json("/api/incidents", &[("id", id)]).await?;
        let has_cause = record.to_string().contains("checkout");
        expect("the incident names its service", &has_cause, &true)?;
    }
    Ok(())
}

fn has_failed(span: &Span) -> bool {
    span.status
        .as_ref()
        .is_some_and(|status| status.code == StatusCode::Error as i32)
}

/// A span as redaction leaves it, but for its hash.
fn without_secrets(mut full: FullSpan) -> FullSpan {
    let attributes = &mut full.span.attributes;
    attributes.retain(|attribute| ![DROPPED_KEY, HASHED_KEY].contains(&&*attribute.key));
    full
}

impl Tenant<'_> {
    async fn check(&self) -> Result<()> {
        self.check_traces().await?;
        self.check_search("{ }", |_| true).await?;
        self.check_search("{ status = error }", has_failed).await?;
        let order = text("order.id", "order0");
        let is_order = |span: &Span| span.attributes.contains(&order);
        self.check_search(r#"{ span.order.id = "order0" }"#, is_order).await?;
        if self.name == REDACTED {
            let by_hash = format!(r#"{{ span.{HASHED_KEY} = "{HASHED_VALUE}" }}"#);
            self.check_search(&by_hash, |_| true).await?;
            let dropped = format!("{{ span.{DROPPED_KEY} != nil }}");
            self.check_search(&dropped, |_| false).await?;
        }
        if let Some(trace_id) = self.archived_trace {
            self.check_saved_work(trace_id).await?;
        }
        if self.name == SAMPLED {
            let estimate = self.count("{ } | count_over_time()").await?;
            expect("the estimated count", &estimate, &(2.0 * self.sent.len() as f64))?;
        }
        // Summaries also count the spans that thinning has removed. The attribute makes the last query a scan.
        if self.has_summaries {
            self.check_count("{ }", |_| true).await?;
            self.check_count("{ status = error }", has_failed).await?;
        }
        if self.name != THINNED {
            self.check_count("{ span.absent = nil }", |_| true).await?;
        }
        Ok(())
    }

    fn is_kept(&self, span: &Span) -> bool {
        self.name != THINNED || has_failed(span)
    }

    async fn check_saved_work(&self, trace_id: &str) -> Result<()> {
        let saved: Value = self.reader.json("/api/saved", &[]).await?;
        expect(
            "the saved query",
            &saved["queries"][0]["query"].as_str(),
            &Some(SAVED_QUERY),
        )?;
        let parameters = [("kind", "traces"), ("trace", trace_id)];
        let archive: Value = self.reader.json("/api/saved", &parameters).await?;
        expect(
            "the note of the archived trace",
            &archive["traces"][0]["note"].as_str(),
            &Some(ARCHIVE_NOTE),
        )
    }

    async fn check_traces(&self) -> Result<()> {
        let mut traces = BTreeMap::<[u8; 16], Vec<&FullSpan>>::new();
        for full in &self.sent {
            traces.entry(full.span.trace_id[..].try_into()?).or_default().push(full);
        }
        let step = traces.len().div_ceil(LOOKUPS_MAX);
        for (id, sent) in traces.into_iter().step_by(step) {
            let answer = self.reader.trace(id).await?;
            ensure!(answer.partial.is_none(), "partial: {:?}", answer.partial);
            let found = flatten(answer.resource_spans);
            expect(
                "a secret is stored",
                &format!("{found:?}").contains(HASHED_VALUE),
                &false,
            )?;
            let hashes = |spans: Vec<FullSpan>| {
                let mut hashes = Vec::from_iter(spans.into_iter().map(|full| content_hash(&without_secrets(full))));
                hashes.sort_unstable();
                hashes
            };
            let is_archived = self.archived_trace == Some(&hex(&id));
            let kept = sent
                .into_iter()
                .filter(|full| is_archived || self.is_kept(&full.span))
                .cloned();
            expect(&format!("trace {}", hex(&id)), &hashes(found), &hashes(kept.collect()))?;
        }
        Ok(())
    }

    /// Whole days around all spans, as seconds.
    fn range(&self) -> [String; 2] {
        let day = self.recorded_unix_seconds / DAY_SECONDS;
        [day - 4, day + 2].map(|day| (day * DAY_SECONDS).to_string())
    }

    async fn check_search(&self, query: &str, matches: impl Fn(&Span) -> bool) -> Result<()> {
        let [start, end] = self.range();
        let parameters = [("start", &*start), ("end", &*end), ("limit", "1000")];
        let answer = self.reader.search(query, &parameters).await?;
        ensure!(answer.status.is_none(), "{query} is partial");
        let spans = self.sent.iter().map(|full| &full.span);
        let expected = spans.filter(|span| self.is_kept(span) && matches(span));
        expect(
            query,
            &BTreeSet::from_iter(answer.traces.iter().map(FoundTrace::full_id)),
            &expected.map(|span| hex(&span.trace_id)).collect(),
        )
    }

    async fn check_count(&self, filter: &str, matches: impl Fn(&Span) -> bool) -> Result<()> {
        let query = format!("{filter} | count_over_time() with(extrapolate=false)");
        let expected = self.sent.iter().filter(|full| matches(&full.span)).count();
        expect(&query, &self.count(&query).await?, &(expected as f64))
    }

    async fn count(&self, query: &str) -> Result<f64> {
        let [start, end] = self.range();
        let parameters = [("q", query), ("start", &*start), ("end", &*end)];
        let answer: Value = self.reader.json("/api/metrics/query", &parameters).await?;
        ensure!(
            answer["status"] != "PARTIAL",
            "{query} is partial: {}",
            answer["message"]
        );
        Ok(answer["series"][0]["value"].as_f64().unwrap_or_default())
    }
}

/// Asserts that a new span gets the recorded retention and redaction.
pub(super) async fn assert_policies(release: &Release, member: &Member) {
    if !release.has(Feature::Redaction) {
        return;
    }
    let start = (SystemTime::UNIX_EPOCH.elapsed().unwrap() - Duration::from_secs(200 * DAY_SECONDS)).as_nanos() as u64;
    let span = Span {
        trace_id: vec![7; 16],
        span_id: vec![7; 8],
        name: "beyond the default retention".to_owned(),
        start_time_unix_nano: start,
        end_time_unix_nano: start + 1,
        attributes: vec![text(DROPPED_KEY, "0815"), text(HASHED_KEY, HASHED_VALUE)],
        ..Span::default()
    };
    let request = ExportTraceServiceRequest {
        resource_spans: vec![of_service("checkout", vec![span])],
    };
    let mut sender = Otlp::http(&member.node.otlp_http_url(), Some(REDACTED)).unwrap();
    let what = format!("an accepted span in {}", release.folder.display());
    crate::fixture::eventually(&what, 30, async || {
        sender.export(request.clone()).await == Reply::Accepted
    })
    .await;
    let reader = Tempo::new(&member.node.http_url(), Some(REDACTED)).unwrap();
    let found = format!("{:?}", reader.trace([7; 16]).await.unwrap());
    assert!(
        found.contains(HASHED_KEY) && !found.contains(HASHED_VALUE) && !found.contains(DROPPED_KEY),
        "{}: {found}",
        release.folder.display()
    );
}
