//! Tests the rules on the traces of `testdata/traces.txt`, whose header explains their notation.

mod origins;
mod own_rules;

use std::convert::Infallible;

use model::key_pattern::KeyPattern;
use proptest::prelude::*;

use super::*;

const TRACES: &str = include_str!("../testdata/traces.txt");
const KINDS: [&str; 6] = ["unspecified", "internal", "server", "client", "producer", "consumer"];

fn cases() -> impl Iterator<Item = Vec<&'static str>> {
    TRACES
        .split("\n\n")
        .map(|case| case.lines().filter(|line| !line.starts_with('#')).collect())
}

/// The values that a line gives for a key.
fn values_in(line: &str, wanted: &str) -> Vec<String> {
    let words = line.split(" => ").next().unwrap().split('\'').nth(2).unwrap();
    let pairs = words
        .split_whitespace()
        .map(|word| word.split_once('=').unwrap_or((word, "")));
    pairs
        .filter(|(key, _)| *key == wanted)
        .map(|(_, value)| value.replace('+', " "))
        .collect()
}

fn nanos_in(line: &str, key: &str, default_millis: f64) -> u64 {
    let millis = values_in(line, key).first().map(|millis| millis.parse().unwrap());
    (millis.unwrap_or(default_millis) * 1e6) as u64
}

fn texts_in(line: &str, attribute: Attribute<'_>) -> Vec<String> {
    match attribute.source {
        Source::Span(key) | Source::Event(key) => values_in(line, key),
        Source::StatusMessage => values_in(line, "ERROR"),
        Source::EventName => values_in(line, "event"),
        Source::EventTime => vec![nanos_in(line, "at", 0.0).to_string()],
    }
}

/// The span of a line, without its parent and its facts.
fn span_of(classifier: &mut Classifier, line: &str) -> Span {
    let parts = Vec::from_iter(line.split('\''));
    let (service, kind) = parts[0].trim().split_once(' ').unwrap();
    let values = |key| values_in(line, key);
    let has = |word| !values(word).is_empty();
    Span {
        trace: values("trace").first().map_or(0, |trace| trace.parse().unwrap()),
        service: classifier.service(&[Some(ValueRef::String(service.as_bytes()))]),
        name: classifier.name(parts[1].as_bytes()),
        library: classifier.library(values("scope").concat().as_bytes()),
        start_unix_nanos: nanos_in(line, "start", 0.0),
        duration_nanos: nanos_in(line, "lasts", 100.0),
        kind: KINDS.iter().position(|known| *known == kind).unwrap() as u8,
        status: if has("ERROR") { ERROR } else { has("OK").into() },
        is_root: !line.starts_with(' ') && !has("ORPHAN"),
        has_links: has("LINKS"),
        ..Span::default()
    }
}

/// How some lines are classified.
#[derive(Clone)]
struct Setup {
    overrides: Overrides,
    extent: Extent,
    /// Shuffles the span attributes of each pass. With 0 they are given in order, if the pass needs them.
    seed: u64,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            overrides: Overrides::default(),
            extent: Extent::All,
            seed: 0,
        }
    }
}

struct Classified {
    classifier: Classifier,
    spans: Vec<Span>,
    verdicts: Vec<SpanClassification>,
}

impl Setup {
    fn with(overrides: Overrides) -> Self {
        Self {
            overrides,
            ..Self::default()
        }
    }

    fn classify(&self, lines: &[&str]) -> Classified {
        let mut classifier = Classifier::new(Rules::new(&self.overrides).into());
        let depth = |line: &str| line.len() - line.trim_start().len();
        let mut spans = Vec::from_iter(lines.iter().enumerate().map(|(at, line)| {
            let parent = lines[..at].iter().rposition(|above| depth(above) < depth(line));
            Span {
                parent: parent.map_or(NO_PARENT, |parent| parent as u32),
                ..span_of(&mut classifier, line)
            }
        }));
        let Ok(()) = classifier.read(&mut spans, self.extent, |pass| {
            let mut attributes = pass.attributes().to_vec();
            attributes.sort_by_key(|attribute| match attribute.source {
                Source::Span(key) if self.seed != 0 => {
                    twox_hash::XxHash3_64::oneshot_with_seed(self.seed, key.as_bytes())
                }
                _ => u64::MAX,
            });
            for attribute in attributes {
                if self.seed == 0 && !pass.needs(attribute) {
                    continue;
                }
                for (position, line) in (0..).zip(lines) {
                    for text in texts_in(line, attribute) {
                        pass.value(position, attribute, ValueRef::String(text.as_bytes()));
                    }
                }
            }
            Ok::<_, Infallible>(())
        });
        Classified {
            verdicts: classifier.classify(&spans),
            classifier,
            spans,
        }
    }

    fn verdicts(&self, lines: &[&str]) -> Vec<String> {
        let Classified {
            classifier,
            spans,
            verdicts,
        } = self.classify(lines);
        spans
            .iter()
            .zip(&verdicts)
            .map(|(span, verdict)| describe(&classifier, span, verdict))
            .collect()
    }

    #[track_caller]
    fn check(&self, lines: &[&str]) {
        assert_eq!(self.verdicts(lines), expected(lines), "{lines:#?}");
    }
}

fn describe(classifier: &Classifier, span: &Span, verdict: &SpanClassification) -> String {
    let mut parts = vec![verdict.role.word().to_owned()];
    parts.extend(verdict.entry.map(|entry| entry.word().to_owned()));
    parts.extend(
        (verdict.operation.text != span.name.text).then(|| format!("as {}", classifier.text(verdict.operation.text))),
    );
    parts.extend(
        verdict
            .call
            .map(|call| match call.other.filter(|_| call.peer != Peer::Consumed) {
                Some(callee) => format!("to {}", classifier.service_name(callee)),
                None => {
                    let peer = peer_label(call.peer, classifier.text(call.name), classifier.text(call.detail));
                    format!("{} {peer}", call.peer.word()).trim().to_owned()
                }
            }),
    );
    let caller = verdict.caller.filter(|_| verdict.stands_for_call);
    parts.extend(caller.map(|caller| format!("from {}", classifier.service_name(caller))));
    parts.extend(verdict.failure.map(|failure| failure.to_string()));
    parts.join(", ")
}

fn expected<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    lines
        .iter()
        .map(|line| line.split_once(" => ").map_or("detail", |(_, verdict)| verdict))
        .collect()
}

#[test]
fn traces_get_their_verdicts() {
    for lines in cases() {
        Setup::default().check(&lines);
    }
}

#[test]
fn a_span_that_may_fail_has_an_error_status_or_a_sign() {
    let overrides = Overrides {
        failure_codes: vec!["404".to_owned(), "NOT_FOUND".to_owned()],
        ..Overrides::default()
    };
    for setup in [Setup::default(), Setup::with(overrides)] {
        for line in cases().flatten() {
            let Classified {
                mut classifier, spans, ..
            } = setup.classify(&[&line.replace(" ERROR", " IGNORED")]);
            let rules = Arc::clone(classifier.rules());
            let mut signs = Attribute::all(&rules, Extent::All)
                .into_iter()
                .filter(|one| one.has_failure_signs());
            let has_sign = signs.any(|attribute| {
                let is_sign = |text: &String| classifier.is_sign(attribute, ValueRef::String(text.as_bytes()));
                texts_in(line, attribute).iter().any(is_sign)
            });
            assert!(has_sign || !spans[0].may_fail(&rules), "{line}");
        }
    }
}

#[test]
fn only_the_rows_with_a_failing_code_are_signs() {
    use model::column::{ColumnView, Rows, Values};

    let rules = Rules::default();
    let is_status = |attribute: &Attribute<'_>| attribute.key() == Some("http.status_code");
    let status = Attribute::all(&rules, Extent::Requests)
        .into_iter()
        .find(is_status)
        .unwrap();
    let column = ColumnView {
        rows: Rows::Sparse(&[1, 4, 6, 9]),
        values: Values::Int(&[200, 503, 404, 500]),
    };
    assert_eq!(Classifier::new(Arc::default()).failure_signs(status, column), [4, 9]);
}

#[test]
fn each_pattern_of_a_library_has_a_trace() {
    let names = Vec::from_iter(cases().flatten().filter_map(|line| line.split('\'').nth(1)));
    let scopes = Vec::from_iter(TRACES.split_whitespace().filter_map(|word| word.strip_prefix("scope=")));
    for Rule { conditions, .. } in libraries::rules() {
        for (patterns, texts) in [(&conditions.names, &names), (&conditions.scopes, &scopes)] {
            for pattern in patterns {
                assert!(
                    texts
                        .iter()
                        .any(|text| KeyPattern::new(pattern).matches(text.as_bytes())),
                    "{pattern}"
                );
            }
        }
    }
}

#[test]
fn a_call_without_a_statement_takes_that_of_its_preparation_or_its_outer_layer() {
    let lines = [
        "a server 'GET /a'",
        "  a client 'PDO::prepare' scope=io.opentelemetry.contrib.php.pdo lasts=1 db.system=mysql",
        "  a client 'PDOStatement::execute' scope=io.opentelemetry.contrib.php.pdo start=2 lasts=1 db.system=mysql",
        "  a client 'PDO::commit' scope=io.opentelemetry.contrib.php.pdo start=4 lasts=1 db.system=mysql",
        "  a client 'save' scope=orm start=6 db.system=mysql",
        "    a client 'query' scope=driver start=7 db.system=mysql",
    ];
    let verdicts = Setup::default().classify(&lines).verdicts;
    let lenders = Vec::from_iter(verdicts.iter().map(|verdict| verdict.statement_at));
    assert_eq!(lenders, [None, None, Some(1), None, None, Some(4)]);
}

#[test]
fn only_a_second_library_is_a_duplicate_and_only_queued_work_is_detached() {
    let lines = [
        "a server 'ingress' component=proxy",
        "  a server 'GET'",
        "    a server 'GET /a' scope=router",
        "      a consumer 'process'",
        "      a internal 'job' start=5000",
        "      a producer 'send' messaging.destination=jobs",
        "        a consumer 'process'",
    ];
    let verdicts = Setup::default().classify(&lines).verdicts;
    let positions =
        |holds: fn(&SpanClassification) -> bool| Vec::from_iter((0..lines.len()).filter(|at| holds(&verdicts[*at])));
    assert_eq!(positions(|verdict| verdict.is_duplicate), [2]);
    assert_eq!(positions(|verdict| verdict.is_detached), [4, 6]);
}

/// The spans of the test data in random trees.
fn any_trace() -> impl Strategy<Value = Vec<String>> {
    let line = (0..4_usize, prop::sample::select(Vec::from_iter(cases().flatten())));
    prop::collection::vec(line.prop_map(|(depth, line)| " ".repeat(depth) + line.trim()), 1..12)
}

proptest! {
    #[test]
    fn the_order_of_attributes_does_not_matter(lines in any_trace(), seed in 1_u64..) {
        let lines = Vec::from_iter(lines.iter().map(String::as_str));
        for setup in [Setup::default(), own_rules::setup()] {
            prop_assert_eq!(Setup { seed, ..setup.clone() }.verdicts(&lines), setup.verdicts(&lines));
        }
    }

    #[test]
    fn requests_do_not_depend_on_the_attributes_of_peers(lines in any_trace()) {
        let lines = Vec::from_iter(lines.iter().map(String::as_str));
        let requests = |extent| {
            let is_peer = |part: &&str| part.starts_with("consumes") || part.starts_with("from ");
            let without_peer = |verdict: &str| String::from_iter(verdict.split(", ").filter(|part| !is_peer(part)));
            let all = Setup { extent, ..own_rules::setup() }.verdicts(&lines);
            Vec::from_iter(all.iter().map(|verdict| verdict.starts_with("request").then(|| without_peer(verdict))))
        };
        prop_assert_eq!(requests(Extent::Requests), requests(Extent::All));
    }
}
