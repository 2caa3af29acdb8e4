//! Tests a tenant's rules and lists.

use super::*;

fn texts(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_owned()).collect()
}

fn rule(name: &str, when: impl FnOnce(&mut Conditions), then: impl FnOnce(&mut Effects)) -> Rule {
    let mut rule = Rule {
        name: name.to_owned(),
        ..Rule::default()
    };
    when(&mut rule.conditions);
    then(&mut rule.effects);
    rule
}

/// A rule for the spans that have the attribute `set` with its name.
fn on_tag(name: &str, then: impl FnOnce(&mut Effects)) -> Rule {
    rule(
        name,
        |when| _ = when.attributes.insert("set".to_owned(), texts(&[name])),
        then,
    )
}

pub(super) fn setup() -> Setup {
    let role = |name, role| on_tag(name, move |then| then.role = Some(role));
    let copied = |key: &str| Some(RuleText::Attribute(key.to_owned()));
    let rules = vec![
        role("request", RuleRole::Request),
        role("call", RuleRole::Call),
        role("probe", RuleRole::HealthCheck),
        role("detail", RuleRole::Detail),
        role("connection", RuleRole::Connection),
        role("poll", RuleRole::Poll),
        on_tag("jobs", |then| then.operation = copied("job")),
        on_tag("peers", |then| then.peer = copied("http.route")),
        on_tag("cache", |then| {
            then.peer = Some(RuleText::Fixed("cache".to_owned()));
            then.peer_type = Some(PeerType::Database);
        }),
        on_tag("queue", |then| {
            then.peer = copied("topic");
            then.peer_type = Some(PeerType::Queue);
        }),
        rule(
            "coupons",
            |when| when.errors = texts(&["*CouponExpired*"]),
            |then| then.failed = Some(false),
        ),
        rule(
            "gave-up",
            |when| when.events = texts(&["gave up"]),
            |then| then.failed = Some(true),
        ),
        rule(
            "all-conditions",
            |when| {
                *when = Conditions {
                    services: texts(&["sh*"]),
                    scopes: texts(&["router"]),
                    names: texts(&["GET /a", "GET /b"]),
                    kinds: vec![SERVER],
                    attributes: [("x".to_owned(), texts(&["1"])), ("y".to_owned(), texts(&["*"]))].into(),
                    ..Conditions::default()
                }
            },
            |then| then.operation = Some(RuleText::Fixed("ruled".to_owned())),
        ),
    ];
    Setup::with(Overrides {
        rules,
        ..Overrides::default()
    })
}

#[test]
fn a_span_must_meet_every_condition() {
    setup().check(&[
        "shop server 'GET /b' scope=router x=1 y=z => request, root, as ruled",
        "cart server 'GET /b' scope=router x=1 y=z => request, root",
        "shop server 'GET /b' scope=other x=1 y=z => request, root",
        "shop server 'GET /c' scope=router x=1 y=z => request, root",
        "shop internal 'GET /b' scope=router x=1 y=z => request, root",
        "shop server 'GET /b' scope=router x=2 y=z => request, root",
        "shop server 'GET /b' scope=router x=1 => request, root",
    ]);
}

#[test]
fn a_rule_sets_any_role_wherever_the_span_lies() {
    setup().check(&[
        "a server 'GET /healthz' set=request => request, root",
        "  a internal 'job' set=request set=jobs job=mail event=exception at=100 => request, as mail, ended with an exception",
        "  a internal 'fetch' set=call url.full=http://api/a => call, host api",
        "    a client 'GET' server.address=api",
        "  a client 'find' db.system=pg => call, database pg",
        "    a client 'preload' set=call db.system=pg => call, database pg",
        "  a client 'save' set=detail db.system=pg",
        "  a client 'open' set=connection server.address=db",
        "  a client 'open' set=connection ERROR server.address=db => call, host db, error status",
        "  a client 'pg.connect' set=call db.system=pg => call, database pg",
        "a server 'GET' => health_check, as GET /a",
        "  a server 'GET /a' set=probe",
        "a server 'GET /a' set=request => request, root",
        "  a server 'GET /a' set=request",
        "a internal 'tick' set=poll",
        "a internal 'tick' set=poll messaging.message.id=7 => request, root, consumes",
        "a client 'job' ORPHAN set=request => request, orphan",
    ]);
}

#[test]
fn a_rule_names_a_peer() {
    setup().check(&[
        "a client 'GET' set=peers http.route=pay server.address=10.0.0.7:81 server.port=82 => call, host pay",
        "a client 'GET' set=peers server.address=api => call, host api",
        "a client 'get' set=cache => call, database cache",
        "a client 'emit' set=queue topic=orders messaging.destination=q17 => call, produces orders",
    ]);
}

#[test]
fn an_expected_error_fails_no_span_that_only_passes_it_on() {
    setup().check(&[
        "a server 'POST /a' ERROR http.status_code=500 => request, root",
        "  a internal 'middleware' ERROR",
        "    a internal 'handler' ERROR event=exception exception.type=shop.CouponExpired",
        "  a internal 'http send' http.status_code=500 => detail, HTTP 500",
        "a server 'POST /a' ERROR event=exception exception.type=TypeError => request, root, error status",
        "  a internal 'handler' ERROR=CouponExpired",
        "a server 'POST /a' ERROR => request, root, error status",
        "  a internal 'check' ERROR=CouponExpired",
        "  a internal 'pay' ERROR => detail, error status",
        "a client 'GET' error.type=CouponExpired => call, to b",
        "  b server 'GET /b' http.status_code=200 event=gave+up => request, root, matches a rule",
    ]);
}

#[test]
fn a_verdict_names_its_rules() {
    let mut setup = setup();
    setup.overrides.success_codes = texts(&["501"]);
    let Classified {
        classifier, verdicts, ..
    } = setup.classify(&[
        "a server 'POST /a' ERROR",
        "  a internal 'handler' ERROR=CouponExpired",
        "  a internal 'job' set=request set=detail set=jobs",
        "  a client 'pg.connect'",
        "  a client 'GET' http.status_code=501",
        "  a internal 'step'",
    ]);
    let names = Vec::from_iter(verdicts.iter().map(|verdict| classifier.rule_names(verdict).join(", ")));
    let expected = [
        "server-span (built-in), expected-error (built-in)",
        "coupons",
        "request, jobs",
        "connections (built-in)",
        "success_codes, outgoing-span (built-in)",
        "",
    ];
    assert_eq!(names, expected);
}

#[test]
fn the_id_follows_the_effect_of_rules_and_not_their_names() {
    let id_after = |change: fn(&mut Vec<Rule>)| {
        let mut overrides = setup().overrides;
        change(&mut overrides.rules);
        Rules::new(&overrides).id()
    };
    let id = id_after(|_| {});
    assert_eq!(id_after(|rules| rules[0].name.push('x')), id);
    assert_ne!(id_after(|rules| rules.swap(0, 1)), id);
    assert_ne!(id_after(|rules| rules[0].effects.failed = Some(false)), id);
    assert_ne!(Rules::default().id(), id);
}

#[test]
fn the_most_rules_fit_beside_the_built_in_ones_and_more_are_ignored() {
    let with_conditions = |count: usize| {
        let attributes = (0..count).map(|key| (format!("k{key}"), texts(&["*"])));
        rule(
            "wide",
            |when| when.attributes = attributes.collect(),
            |then| then.failed = Some(true),
        )
    };
    let mut rules = vec![with_conditions(conventions::RULE_CONDITIONS_MAX), with_conditions(1)];
    rules.resize(
        200,
        rule(
            "other",
            |when| when.names = texts(&["other"]),
            |then| then.failed = Some(true),
        ),
    );
    Setup::with(Overrides {
        rules,
        ..Overrides::default()
    })
    .check(&[
        "a server 'GET /a' k0=1 => request, root",
        "a server 'HTTP /a' scope=opentelemetry.instrumentation.asgi url.scheme=ws",
    ]);
}

#[test]
fn lists_override_health_checks_and_codes() {
    let overrides = Overrides {
        health_checks: texts(&["GET /status*", "JOB Ping"]),
        not_health_checks: texts(&["GET /ping", "* /status/orders"]),
        failure_codes: texts(&["429", "NOT_FOUND"]),
        success_codes: texts(&["501"]),
        rules: Vec::new(),
    };
    assert_ne!(Rules::new(&overrides).id(), Rules::default().id());
    Setup::with(overrides).check(&[
        "a server 'GET /status' => health_check",
        "a internal 'JOB Ping' scope=OpenTelemetry.Instrumentation.Hangfire => health_check",
        "a server 'GET /status/orders' => request, root",
        "a server 'GET /ping' user_agent.original=kube-probe/1.31 => request, root",
        "a server 'GET /a' http.status_code=429 => request, root, HTTP 429",
        "a server 'A/Get' rpc.grpc.status_code=5 => request, root, gRPC NOT_FOUND",
        "a client 'GET' ERROR http.status_code=501 => call, to b",
        "  b server 'GET /a' ERROR http.status_code=501 => request, root",
    ]);
}
